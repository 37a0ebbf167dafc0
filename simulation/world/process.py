"""One simulated process: the same ActorSystem as under the real runtime, on virtual time."""

import heapq
import itertools
import random
from collections.abc import Callable, Mapping
from typing import Any

from mesos_actor.protocol.errors import ConfigError, MesosActorError, StorageError
from mesos_actor.protocol.ids import Address, Node, Principal, node_of
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ownership import LOCAL
from mesos_actor.protocol.ports import Port
from mesos_actor.runtime.actor_system import ActorSystem, Cell, Write
from mesos_actor.runtime.supervisor import Supervisor
from mesos_actor.simulation.world.machine import Machine
from mesos_actor.simulation.world.network import split_address
from mesos_actor.simulation.world.plan import FAILED
from mesos_actor.simulation.world.trace import ABBREVIATIONS, abbreviated
from mesos_actor.transport.codec import decode_message, encode_message

SPACE_RETRY_US = 200_000
"""Retry interval for syncs while the disk is full."""
LOCAL_HOP_US = 10
"""Latency of a message within a process. Nonzero, so that actors that flood each other still advance the clock."""
LAST_WORDS_US = 10_000
"""How long a graceful stop gives each actor's last messages before the next one stops."""


class ProcessOver(Exception):
    """The exception that aborts a call during which the simulated process has died."""


def is_dead_timer(arguments: tuple[Any, ...]) -> bool:
    """Whether a scheduled call is an actor's timer that was cancelled or set again, or whose actor has ended."""
    match arguments:
        case (_, (Cell() as cell, str(name), int(mark))):  # see `Process._arm`
            return cell.timers.get(name) != mark
    return False


class Process(ActorSystem):
    """One simulated process with its actors. It ends by a crash, by `stop`, when its last actor has ended, or when its
    supervisor gives up.
    """

    def __init__(self, host: Machine, supervisor: Supervisor, node: Node) -> None:
        super().__init__(supervisor)
        self.host = host
        self.over = False
        self.ports: dict[str, Port] = {}
        self._kernel = host.kernel
        self._schedule = host.kernel.schedule
        self.node = node
        self._mark = 0
        self._bereft = False
        """Whether an actor has stopped permanently; it may have been the last one."""
        #: actor -> the number of the last batch it wrote
        self._last_batch: dict[str, int] = {}
        #: a heap of (batch, number, cell, cause, to, message): sent by number once that batch is synced
        self._held: list[tuple[int, int, Cell, str, Address, Message]] = []
        self._held_numbers = itertools.count()
        #: whether something is to be synced when the disk has space
        self._waits_for_space = False
        #: local messages on their way
        self._in_flight = 0
        self.transport = host.kernel.network.attach(host.name, node, host.principal, self._deliver, self._link_lost)

    # -- life -----------------------------------------------------------------------------------------------------

    def begin(self) -> None:
        """Start the actors; the ports have been started."""
        self._start_all()
        self._finish()

    def end(self, keep_unsynced: int = 0) -> None:
        """Terminate immediately, losing unsynced data."""
        self.over = True
        self._running = False
        for cell in self.cells.values():
            self._discard(cell)
        self.transport._queue.clear()
        self._kernel.network.detach(self.transport)
        self.host.disk.crash(keep_unsynced)
        self.host.files.crash()

    def stop(self) -> None:
        """Stop gracefully: call `on_stop` in reverse start order, allowing time for each actor's last messages."""
        self._ending = True
        self._stop_next(list(self.cells.values()))

    def _stop_next(self, left: list[Cell]) -> None:
        if self._in_flight or self.host.disk.written > self.host.disk.synced:
            self._after(LAST_WORDS_US, self._stop_next, left)
        elif left:
            cell = left.pop()
            self._kernel.trace.happened("stop", self.host.name, cell.spec.name)
            self._stop(cell)
            self._finish()
            self._after(LAST_WORDS_US, self._stop_next, left)
        else:
            for name, port in reversed(list(self.ports.items())):
                self.guarded(name, port.close)  # a disk fault here may kill the process
            if not self.over:
                self.transport.close()
                self.host.process_over("exit")

    def _after(self, delay_us: int, call: Callable[..., None], *args: Any) -> None:
        self._schedule.after(delay_us, self._enter, call, args)

    def _enter(self, call: Callable[..., None], args: tuple[Any, ...]) -> None:
        """Deliver an event to the process. If the process has ended, drop it; if it is paused, queue it in order."""
        if self.over:
            return
        if self._schedule.now_us < self.host.paused_until_us:
            self._schedule.at(self.host.paused_until_us, self._enter, call, args)
            return
        call(*args)

    def _finish(self) -> None:
        """The end of a turn."""
        if self.over:
            return
        self.transport.flush()
        if self._bereft and self._running and not self._ending and not self.alive():
            self._ending = True
            self._stop_next([])

    # -- messages in ----------------------------------------------------------------------------------------------

    def _deliver(self, name: str, sender: Address, principal: Principal, cause: str, message: Message) -> None:
        if self._ending:
            return  # like a real process, accept no remote messages during shutdown
        self._enter(self._receive_from, (name, sender, principal, cause, message))

    def _receive_from(self, name: str, sender: Address, principal: Principal, cause: str, message: Message) -> None:
        cell = self.cells.get(name)
        if cell is not None and cell.actor is not None:
            self._kernel.trace.happened("message", self.host.name, name, sender, cause, message)
            cell.ctx.principal = principal
            self._call(cell, cause, cell.actor.on_message, sender, message)
        elif (port := self.ports.get(name)) is not None:
            self._kernel.trace.happened("message", self.host.name, name, sender, cause, message)
            self.guarded(name, port.on_message, sender, cause, principal, message)
            self._flush_port(name, port)
        else:
            self._dead_letter(name, sender, cause, message)
        self._finish()
        if self.host.slowness and not self.over:
            self.host.keep_busy(self.host.slow_handler_us)

    def guarded(self, name: str, call: Callable[..., object], *args: Any) -> None:
        """Call into a port. A StorageError ends the process; any other error is a bug in the port."""
        if self.over:
            return
        try:
            call(*args)
        except ProcessOver:
            return
        except StorageError as error:
            self.host.failure = error
            self._log("error", "process_failing", {"kind": "StorageError", "text": str(error)}, name, "")
            self.host.process_over("failed")
        except AssertionError:
            raise
        except Exception as error:  # noqa: BLE001 whatever it was, it is the port's failure
            self._kernel.actor_failed(self.host.name, name, error)

    def _arrive_locally(self, name: str, sender: Address, cause: str, data: bytes) -> None:
        self._in_flight -= 1
        self._receive_from(name, sender, LOCAL, cause, decode_message(data))

    def _dead_letter(self, name: str, sender: Address, cause: str, message: Message) -> None:
        kind = type(message).__name__
        if self._ending and not node_of(sender):
            return
        self._log("warning", "dead_letter", {"to": name, "kind": kind, "sender": sender}, "", cause)
        if node_of(sender) and not isinstance(message, Refused):
            text = f"there is no actor {name!r} in {self.node}"
            self.transport.send(sender, name, cause, Refused(reason="unknown-actor", text=text, about=kind))

    def _link_lost(self, node: Node) -> None:
        if not self._ending:
            self._enter(self._lose_links, (node,))

    def _flush_port(self, name: str, port: Port) -> None:
        on_flush = getattr(port, "on_flush", None)  # `isinstance` with a Protocol is slow
        if on_flush is not None:
            self.guarded(name, on_flush)

    def _lose_links(self, node: Node) -> None:
        self._kernel.trace.happened("link_lost", self.host.name, "", detail=node)
        for name, port in self.ports.items():
            if on_link_lost := getattr(port, "on_link_lost", None):
                self.guarded(name, on_link_lost, node)
                self._flush_port(name, port)
        for cell in list(self.cells.values()):
            self._lose_link(cell, node)
        self._finish()

    def _timer_due(self, cell: Cell, name: str, mark: int) -> None:
        if cell.actor is not None and cell.timers.get(name) == mark and not self._ending:
            self._kernel.trace.happened("timer", self.host.name, cell.spec.name, detail=name)
            self._fire(cell, name, mark)
            self._finish()

    # -- messages out ---------------------------------------------------------------------------------------------

    def send_from(self, name: str, sender: Address, cause: str, to: Address, message: Message) -> None:
        """Send a message from the local actor or port `name`."""
        node, actor = split_address(to)
        if type(message) in self._kernel.listeners or type(message) in ABBREVIATIONS:
            self._tell_listeners(message)
        if node and node != self.node:
            self.transport.refused = ""
            self.transport.send(to, name, cause, message)
            if self.transport.refused:
                fields = {"to": to, "kind": type(message).__name__, "text": self.transport.refused}
                self._log("error", "send_failed", fields, name, cause)
        else:
            self._in_flight += 1
            self._after(LOCAL_HOP_US, self._arrive_locally, actor, sender, cause, encode_message(message))

    def _tell_listeners(self, message: Message) -> None:
        for part in (message, *abbreviated(message)):
            for told in self._kernel.listeners.get(type(part), ()):
                told(self.host.name, part)

    def _route(self, cell: Cell, cause: str, to: Address, message: Message) -> None:
        self.send_from(cell.spec.name, cell.address, cause, to, message)

    def _hold(self, cell: Cell, cause: str, to: Address, message: Message) -> None:
        heapq.heappush(
            self._held, (self._last_batch[cell.spec.name], next(self._held_numbers), cell, cause, to, message)
        )

    # -- the disk -------------------------------------------------------------------------------------------------

    def _load(self, name: str) -> Mapping[str, Record]:
        return self.host.disk.load(name)

    def _persist(self, cell: Cell, writes: list[Write]) -> None:
        disk = self.host.disk
        batch = disk.write(writes)
        cell.holding = True
        self._last_batch[cell.spec.name] = batch
        fate = self.host.next_sync()
        sync_us = self._kernel.settings.sync_us
        if self.host.disk_full and not self.host.reserve:
            if not self._waits_for_space:
                self._waits_for_space = True
                self._after(SPACE_RETRY_US, self._try_again)
            return
        self.host.reserve -= self.host.disk_full
        if not fate:
            self._schedule.after(sync_us // 2, self.die_at_disk)
            return
        if fate == FAILED:
            self._schedule.after(sync_us, self._refused_by_disk)
            return
        # As in a real group commit, the batch joins a slow sync that has not begun yet.
        slow_us = self.host.slow_sync_us
        if disk.free_at_us > self._schedule.now_us + sync_us + slow_us and slow_us:
            disk.free_at_us += fate[0]
        else:
            disk.free_at_us = max(self._schedule.now_us, disk.free_at_us) + sync_us + slow_us + fate[0]
        self._schedule.at(disk.free_at_us, self._synced, batch)

    def die_at_disk(self) -> None:
        """Crash the host during a sync, and restart it."""
        if not self.over:
            self.host.process_over("crash", again=True)

    def _refused_by_disk(self) -> None:
        """A sync has failed: as in production, the process ends."""
        if not self.over:
            text = f"the disk of {self.host.name}: cannot be written: [Errno 5] Input/output error"
            self.host.failure = StorageError(text)
            self.host.process_over("failed", again=True)

    def _try_again(self) -> None:
        """Retry the syncs that failed on a full disk, if there is space now."""
        if self.host.disk_full:
            self._after(SPACE_RETRY_US, self._try_again)
            return
        self._waits_for_space = False
        disk = self.host.disk
        disk.free_at_us = max(self._schedule.now_us, disk.free_at_us) + self._kernel.settings.sync_us
        self._schedule.at(disk.free_at_us, self._synced, disk.written)

    def _synced(self, batch: int) -> None:
        """Complete a sync. This also happens while the process is paused; it is notified when it resumes."""
        if not self.over:
            self.host.disk.sync(batch)
            self._enter(self._release, (batch,))

    def _release(self, batch: int) -> None:
        self._kernel.trace.happened("synced", self.host.name, "", detail=str(batch))
        for cell in self.cells.values():
            if cell.holding and self._last_batch[cell.spec.name] <= batch:
                cell.holding = False
        due = []
        while self._held and self._held[0][0] <= batch:
            due.append(heapq.heappop(self._held)[1:])
        for item in sorted(due):
            self._route(*item[1:])
        self._finish()

    # -- what ActorSystem leaves open ----------------------------------------------------------------------------------

    def _node(self) -> Node:
        return self.node

    def _now_us(self) -> int:
        return self.host.clock_us()

    def _rng(self, name: str, incarnation: int) -> random.Random:
        return random.Random(f"{self._kernel.seed}/{self.host.name}/{name}/{self.host.incarnation}/{incarnation}")

    def _sometimes(self, name: str) -> Callable[[str], bool]:
        return self._kernel.plan.sometimes

    def _arm(self, cell: Cell, name: str, delay_us: int) -> None:
        self._mark += 1
        cell.timers[name] = self._mark
        self._after(self.host.true_us(delay_us), self._timer_due, cell, name, self._mark)

    def _watch(self, node: Node) -> None:
        self.transport.watch(node)

    def _log(self, level: str, event: str, fields: Mapping[str, Any], actor: str, cause: str) -> None:
        self._kernel.trace.log(self.host.name, level, event, fields, actor, cause)

    def _on_crash(self, cell: Cell, error: Exception) -> None:
        self._kernel.actor_failed(self.host.name, cell.spec.name, error)

    def _fail(self, error: MesosActorError) -> None:
        self.host.failure = error
        if isinstance(error, StorageError):
            self._after(0, self.host.process_over, "failed")
        else:
            self._after(0, self.stop)

    def _added(self, cell: Cell) -> None:
        """Nothing to do: mailboxes are found by name."""

    def _ended(self, cell: Cell) -> None:
        self._bereft = True

    def _check_name(self, name: str) -> None:
        super()._check_name(name)
        if name in self.ports:
            raise ConfigError(f"actor {name!r}: this name is taken in this process; choose another")
