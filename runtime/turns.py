"""The message loop: each turn handles messages, commits their records, and only then sends.

A **turn** handles at most `turn_messages` timers and as many messages, or fewer if they are slow. It commits all their
Persists in one transaction, releases the Sends that waited for it, and flushes ports and transport. One sync and one
frame per peer thus serve up to 64 messages, and no state is visible to others before it is durable. See commits.py.
"""

import random
import time
from abc import abstractmethod
from collections import deque
from collections.abc import Callable, Mapping
from heapq import heapify, heappop, heappush
from typing import Any, TypeVarTuple

import msgspec
from msgspec import Struct

from mesos_actor.actors.actor import Send
from mesos_actor.actors.wall_clock import WallClock
from mesos_actor.protocol.errors import ConfigError, InternalError, MesosActorError, StorageError, Unavailable
from mesos_actor.protocol.ids import Address, Node, Principal, actor_of, address, local, node_of
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ownership import LOCAL, TRUSTED
from mesos_actor.protocol.ports import Batching, LinkListener, Port, Urgent
from mesos_actor.protocol.senders import UserBacklog
from mesos_actor.runtime.actor_system import ActorSystem, Cell
from mesos_actor.runtime.clock_watch import ClockWatch
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.supervisor import Supervisor
from mesos_actor.transport.transport import Regulated, Transport

MIN_SWEEP = 1_024
"""The least size of the timer heap at which outdated entries are removed."""

type Entry = tuple[int, int, Cell, str]
"""An entry of the timer heap: `(due in monotonic microseconds, mark, cell, name)`. Marks are unique, so cells are never
compared.
"""


class Timers:
    """The timer heap for all actors of a process.

    Arming a timer gives it a new mark. Re-arming or cancelling only discards the old mark, and an entry with an
    outdated mark is skipped when due. Outdated entries are removed once they make up most of the heap.
    """

    __slots__ = ("_heap", "_mark", "_swept_length")

    def __init__(self) -> None:
        self._heap: list[Entry] = []
        self._mark = 0
        self._swept_length = MIN_SWEEP

    def __len__(self) -> int:
        return len(self._heap)

    def arm(self, cell: Cell, name: str, due_us: int) -> None:
        """Schedule a timer and store its new mark in `cell.timers[name]`."""
        self._mark += 1
        cell.timers[name] = self._mark
        heappush(self._heap, (due_us, self._mark, cell, name))
        if len(self._heap) > 2 * self._swept_length:
            self._sweep()

    def next_due_us(self) -> int | None:
        """When the next active timer is due; None if there is none."""
        while self._heap:
            due_us, mark, cell, name = self._heap[0]
            if cell.timers.get(name) == mark:
                return due_us
            heappop(self._heap)
        return None

    def may_be_due(self, now_us: int) -> bool:
        """False if no timer is due. Quicker than `pop_due`, because it also counts outdated entries."""
        if not self._heap:
            return False
        due_us, _, _, _ = self._heap[0]
        return due_us <= now_us

    def pop_due(self, now_us: int) -> Entry | None:
        """Pop the earliest active timer that is due. Its mark stays in its cell."""
        due_us = self.next_due_us()
        if due_us is not None and due_us <= now_us:
            return heappop(self._heap)
        return None

    def _sweep(self) -> None:
        self._heap = [
            (due_us, mark, cell, name) for due_us, mark, cell, name in self._heap if cell.timers.get(name) == mark
        ]
        heapify(self._heap)
        self._swept_length = max(MIN_SWEEP, len(self._heap))


Arguments = TypeVarTuple("Arguments")


class RuntimeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of the message loop."""

    turn_messages: int = 64
    """Timers and messages handled before the next commit (32 gained 11 to 28 % over 1)."""
    turn_ms: int = 25
    """After this time a turn takes no further timer or message, because Raft's heartbeats wait for its end."""
    wake_ms: int = 10
    """How long turns run before yielding to sockets, other timers and coroutines."""
    slow_handler_ms: int = 100
    """A handler that took longer is named in the log."""
    commit_thread: bool = False
    """Whether an SqliteStore is synced on a thread, while the loop handles further messages."""
    commit_lingers: bool = True
    """With the thread: whether a commit that no message waits for is delayed briefly (see commits.py)."""
    max_inbox: int = 1_000_000
    """Messages queued in this process. With a transport.Regulated, remote messages wait in the transport. Other
    transports may fill the inbox to this limit; then the newest message is dropped and counted (links may lose
    messages). Local messages may fill it to twice the limit; then an InternalError terminates the process, because
    actors that flood each other never stop."""
    max_urgent: int = 10_000
    """Messages waiting for urgent ports; past it the newest is dropped and counted."""
    max_held: int = 1_000_000
    """Messages held for a commit. Above it, the loop waits for a slow disk, and a full disk terminates the process."""
    drain_ms: int = 5_000
    """How long a graceful stop may take before actors are ended without their `on_stop`."""


class PortCell:
    """The runtime state of one port (an actor's I/O adapter)."""

    __slots__ = ("flush", "hears_of_links", "name", "port", "started", "urgent")

    def __init__(self, name: str, port: Port) -> None:
        self.name = name
        self.port = port
        self.urgent = isinstance(port, Urgent) and port.urgent
        self.hears_of_links = isinstance(port, LinkListener)
        self.flush = port.on_flush if isinstance(port, Batching) else None
        self.started = False


class LostLink(Struct, eq=False):
    """An inbox entry that notifies an actor or a listening port of the lost link with `node`."""

    cell: Cell | PortCell
    node: Node


_NO_MESSAGE = Refused(reason="link-lost", text="")
"""The placeholder message in a LostLink's inbox entry."""
type _Target = Cell | PortCell | LostLink


class MessageLoop(ActorSystem):
    """The loop that queues and delivers the messages of one process's actors and ports. See the module docstring."""

    def __init__(self, log: Log, supervisor: Supervisor, settings: RuntimeSettings) -> None:
        super().__init__(supervisor)
        self.settings = settings
        self.log = log
        self.counts = {"dead_letters": 0, "dropped": 0, "send_failures": 0, "slow_handlers": 0}
        """Totals of lost messages and slow handlers, for metrics."""
        self.transport: Transport | None = None
        #: the transport, if it supports backpressure
        self._regulated: Regulated | None = None
        #: a handler that takes longer is logged
        self._long_ns = settings.slow_handler_ms * 1_000_000
        self._turn_ns = settings.turn_ms * 1_000_000
        self._clock_watch = ClockWatch(self._log_clock_jump)
        #: added to the monotonic clock, it gives a wall clock that never goes back
        self._offset_us = self._clock_watch.origin_us
        self._seeds = random.SystemRandom()
        self._timers = Timers()
        #: (recipient, sender, principal, cause, message); plain tuples, because one is made for every message
        self._inbox: deque[tuple[_Target, Address, Principal, str, Message]] = deque()
        #: a time, and how many of the messages that were in the inbox then are still there
        self._marked_ns = 0
        self._marked_messages = 0
        #: the queue for urgent ports
        self._urgent: deque[tuple[PortCell | LostLink, Address, Principal, str, Message]] = deque()
        #: actor or port name -> its cell
        self._names: dict[str, Cell | PortCell] = {}
        #: every address of a local actor or port -> its cell
        self._routes: dict[Address, Cell | PortCell] = {}
        #: ports in the order in which they were added
        self._ports: list[PortCell] = []
        #: ports that had a message in this turn
        self._to_flush: list[PortCell] = []
        self._failure: MesosActorError | None = None
        self._stopping = False
        #: whether a turn is scheduled
        self._scheduled = False

    @abstractmethod
    def _schedule(self) -> None:
        """Schedule a turn, unless one is already scheduled."""

    @abstractmethod
    def _commit(self) -> bool:
        """Advance the commit of Persists, and release the Sends that are safe. Returns False after a storage error."""

    # -- incoming messages ----------------------------------------------------------------------------------------

    def post(self, actor: str, message: Message, *, sender: str = "post", cause: str = "") -> None:
        """Queue a local message from `/<sender>` for an actor or port. Call only from the loop's thread. Raises
        Unavailable if the mailbox does not exist or the inbox is full."""
        target = self._names.get(actor)
        if target is None or self._stopping or not self._running:
            raise Unavailable(f"actor {actor!r}: does not run in this process")
        if len(self._inbox) >= self.settings.max_inbox:
            raise Unavailable(f"actor {actor!r}: {len(self._inbox)} messages wait already; try again later")
        self._inbox.append((target, local(sender), LOCAL, cause, message))
        self._schedule()

    def queued(self) -> tuple[int, int]:
        """Return the numbers of remote and of local messages that wait in this process's queues."""
        local_count = sum(
            principal == LOCAL for queue in (self._inbox, self._urgent) for _, _, principal, _, _ in queue
        )
        return len(self._inbox) + len(self._urgent) - local_count, local_count

    def _deliver(self, actor: str, sender: Address, principal: Principal, cause: str, message: Message) -> None:
        target = self._names.get(actor)
        if self._stopping or self._failure is not None:
            self.counts["dropped"] += 1
        elif target is None:
            self._dead_letter(actor, sender, cause, message)
            self._schedule()
        elif isinstance(target, PortCell) and target.urgent and principal in TRUSTED:
            # Only trusted peers get here, so a client cannot fill the queue that Raft depends on.
            if len(self._urgent) < self.settings.max_urgent:
                self._urgent.append((target, sender, principal, cause, message))
                self._schedule()
            else:
                self._drop(actor, sender, cause, message)
        elif len(self._inbox) >= self.settings.max_inbox:
            self._drop(actor, sender, cause, message)
        else:
            self._inbox.append((target, sender, principal, cause, message))
            if not self._scheduled:
                self._schedule()

    def _drop(self, actor: str, sender: Address, cause: str, message: Message) -> None:
        self.counts["dropped"] += 1
        count = self.counts["dropped"]
        if count.bit_count() == 1:  # log only the 1st, 2nd, 4th, 8th ... drop, to avoid flooding the log
            fields = {"sender": sender, "kind": type(message).__name__, "count": count}
            self._log("warning", "inbox_full", fields, actor, cause)

    def _link_lost(self, node: Node) -> None:
        listening: list[Cell | PortCell] = [cell for cell in self._ports if cell.hears_of_links]
        # The news is queued like a message, so that it comes after what the link has delivered.
        for cell in [*listening, *self.cells.values()]:
            waiting = self._urgent if isinstance(cell, PortCell) and cell.urgent else self._inbox
            waiting.append((LostLink(cell, node), Address(""), LOCAL, "", _NO_MESSAGE))
        self._schedule()

    # -- turns ----------------------------------------------------------------------------------------------------

    def _fire_due(self) -> None:
        started_us = time.monotonic_ns() // 1_000
        if not self._timers.may_be_due(started_us):
            return

        for _ in range(self.settings.turn_messages):
            entry = self._timers.pop_due(started_us)
            if entry is None or not self._running:
                return
            _, mark, cell, name = entry
            before_ns = time.monotonic_ns()
            self._fire(cell, name, mark)
            after_ns = time.monotonic_ns()
            self._check_slow(cell, f"timer {name}", after_ns - before_ns)
            if after_ns > started_us * 1_000 + self._turn_ns:
                return

    def _turn(self) -> None:
        """Run one turn."""
        # Raft's messages go first. Behind a long inbox its heartbeats would be late, and a busy leader be deposed.
        while self._urgent:
            self._handle_rare_entry(*self._urgent.popleft())

        if self._inbox:
            self._handle_messages(min(self.settings.turn_messages, len(self._inbox)))
            if not self._inbox and not self._stopping:
                self._fire_due()  # so that an update and the offer of the freed resources leave in one frame
        self._finish_turn()

    def _handle_messages(self, count: int) -> None:
        """Handle the inbox's first entries. This is the hot loop: any work here adds to the cost of every message."""
        inbox = self._inbox
        routes = self._routes
        monotonic_ns = time.monotonic_ns
        slow_ns = self._long_ns
        offset_us = self._offset_us
        started_ns = monotonic_ns()
        deadline_ns = started_ns + self._turn_ns
        if self._marked_messages <= 0:
            self._marked_ns = started_ns
            self._marked_messages = len(inbox)

        for _ in range(count):
            if started_ns > deadline_ns:
                break
            self._marked_messages -= 1
            target, sender, principal, cause, message = inbox.popleft()
            if not isinstance(target, Cell):
                self._handle_rare_entry(target, sender, principal, cause, message)
                continue

            actor = target.actor
            if actor is None:
                self._dead_letter(target.spec.name, sender, cause, message)
                continue

            ctx = target.ctx
            ctx.principal = principal
            ctx.cause = cause
            ctx.now_us = started_ns // 1_000 + offset_us
            try:
                actor.on_message(ctx, sender, message)
                effects = ctx.effects
                if effects:
                    # The usual case, one Send that waits for no commit, is routed here without further calls.
                    first = effects[0]
                    if len(effects) > 1 or type(first) is not Send or target.holding:
                        self._apply_effects(target, effects)
                    elif first.to in routes:
                        inbox.append((routes[first.to], target.address, LOCAL, cause, first.message))
                    else:
                        self._send_unrouted(target.spec.name, target.address, cause, first.to, first.message)
                    effects.clear()
            except Exception as error:  # noqa: BLE001 whatever it was, it is the actor's failure
                self._crashed(target, error)
                if not self._running:
                    break

            ended_ns = monotonic_ns()
            if ended_ns - started_ns > slow_ns:
                self._check_slow(target, type(message).__name__, ended_ns - started_ns)
            started_ns = ended_ns

    def _handle_rare_entry(
        self, target: PortCell | LostLink, sender: Address, principal: Principal, cause: str, message: Message
    ) -> None:
        cell = target.cell if isinstance(target, LostLink) else target
        if isinstance(cell, Cell):
            assert isinstance(target, LostLink)
            self._lose_link(cell, target.node)
            return
        if cell not in self._to_flush:
            self._to_flush.append(cell)

        port = cell.port
        if not isinstance(target, LostLink):
            self._guarded(cell.name, port.on_message, sender, cause, principal, message)
        elif isinstance(port, LinkListener):
            self._guarded(cell.name, port.on_link_lost, target.node)

    def _finish_turn(self) -> None:
        """Commit, release the held Sends, then flush."""
        if not self._commit():
            return

        ports = self._to_flush
        self._to_flush = []
        for cell in ports:
            if cell.flush is not None:
                self._guarded(cell.name, cell.flush)

        if self.transport is not None:
            self.transport.flush()
        if len(self._inbox) > 2 * self.settings.max_inbox:
            self._fail(InternalError(f"{len(self._inbox)} messages wait in this process: its actors flood each other"))

    def _guarded(self, name: str, call: Callable[[*Arguments], object], *arguments: *Arguments) -> None:
        """Call a port or a caller's function. Exceptions are logged; a StorageError terminates the process."""
        try:
            call(*arguments)
        except StorageError as error:
            self._fail(error)
        except Exception as error:  # noqa: BLE001 a port has no supervisor: see ports.py
            self._log("error", "port_failed", {"error": error}, name, "")

    def _check_slow(self, cell: Cell, what: str, took_ns: int) -> None:
        if took_ns > self.settings.slow_handler_ms * 1_000_000:
            self.counts["slow_handlers"] += 1
            fields = {"handler": what, "took_ms": took_ns // 1_000_000}
            self._log("warning", "slow_handler", fields, cell.spec.name, "")

    # -- outgoing messages and dead letters -----------------------------------------------------------------------

    def _send_from(self, name: str, sender: Address, cause: str, to: Address, message: Message) -> None:
        """Route a message from the local actor or port `name` to any address."""
        target = self._routes.get(to)
        if target is not None:
            self._inbox.append((target, sender, LOCAL, cause, message))
        else:
            self._send_unrouted(name, sender, cause, to, message)

    def _send_unrouted(self, name: str, sender: Address, cause: str, to: Address, message: Message) -> None:
        """Like `_send_from`, for an address that is not in `_routes`."""
        node = to.rpartition("/")[0]
        transport = self.transport
        if not node or (transport is not None and node == transport.node):
            self._dead_letter(actor_of(to), sender, cause, message)
        elif transport is None:
            self._dead_letter(to, sender, cause, message)
        else:
            try:
                transport.send(to, name, cause, message)
            except MesosActorError as error:
                self.counts["send_failures"] += 1
                fields = {"to": to, "kind": type(message).__name__, "text": str(error)}
                self._log("error", "send_failed", fields, name, cause)

    def _dead_letter(self, name: str, sender: Address, cause: str, message: Message) -> None:
        """Handle a message for an unknown mailbox. A remote sender gets a refusal."""
        if self._ending and not node_of(sender):
            return  # expected between local actors during shutdown

        self.counts["dead_letters"] += 1
        kind = type(message).__name__
        is_late = name in self.cells and not self.alive()  # its last actor has ended, so the process is about to
        # Another process cannot know that an actor has just ended, as a job's scheduler does with its job.
        level = "info" if is_late or node_of(sender) else "warning"
        self._log(level, "dead_letter", {"to": name, "kind": kind, "sender": sender}, "", cause)
        # A refusal is never refused, or two processes could send them back and forth for ever.
        if node_of(sender) and self.transport is not None and not isinstance(message, Refused):
            text = f"there is no actor {name!r} in {self._node()}"
            self.transport.send(sender, name, cause, Refused(reason="unknown-actor", text=text, about=kind))

    # -- ActorSystem's abstract methods --------------------------------------------------------------------------------

    def _node(self) -> Node:
        if self.transport is None:
            return Node("")
        return self.transport.node

    def _now_us(self) -> int:
        return time.monotonic_ns() // 1_000 + self._offset_us

    def _backlog_us(self) -> int:
        now_ns = time.monotonic_ns()
        in_inbox_ns = now_ns - self._marked_ns if self._marked_messages > 0 else 0
        in_transport_us = 0 if self._regulated is None else self._regulated.backlog_us()
        return max(in_inbox_ns // 1_000, in_transport_us)

    def _user_backlog(self) -> UserBacklog:
        return UserBacklog() if self._regulated is None else self._regulated.user_backlog()

    def wall_clock(self) -> WallClock:
        return self._clock_watch.look()

    def _log_clock_jump(self, by_us: int) -> None:
        text = "the host's clock was set, or the host has slept; timeouts and time limits are not affected"
        self.log.event("warning", "clock_jumped", {"by_s": round(by_us / 1_000_000), "text": text})

    def _rng(self, name: str, incarnation: int) -> random.Random:
        return random.Random(self._seeds.getrandbits(64))

    def _sometimes(self, name: str) -> Callable[[str], bool]:
        return lambda _site: False

    def _route(self, cell: Cell, cause: str, to: Address, message: Message) -> None:
        target = self._routes.get(to)
        if target is not None:
            self._inbox.append((target, cell.address, LOCAL, cause, message))
        else:
            self._send_unrouted(cell.spec.name, cell.address, cause, to, message)

    def _arm(self, cell: Cell, name: str, delay_us: int) -> None:
        self._timers.arm(cell, name, time.monotonic_ns() // 1_000 + delay_us)

    def _watch(self, node: Node) -> None:
        if self.transport is not None:
            self.transport.watch(node)

    def _log(self, level: str, event: str, fields: Mapping[str, Any], actor: str, cause: str) -> None:
        self.log.event(level, event, fields, actor=actor, cause=cause)

    def _added(self, cell: Cell) -> None:
        self._names[cell.spec.name] = cell
        self._add_routes(cell.spec.name, cell)

    def _add_routes(self, name: str, target: Cell | PortCell) -> None:
        self._routes[local(name)] = target
        if self.transport is not None:
            self._routes[address(self.transport.node, name)] = target

    def _ended(self, cell: Cell) -> None:
        name = cell.spec.name
        del self._names[name]
        for route in [route for route, target in self._routes.items() if target is cell]:
            del self._routes[route]

    def _check_name(self, name: str) -> None:
        super()._check_name(name)
        if name in self._names:
            raise ConfigError(f"actor {name!r}: this name is taken in this process; choose another")
