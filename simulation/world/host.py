"""A simulated host: a machine with a process that can exit and restart."""

import random
from collections.abc import Callable
from typing import Any, Protocol

import msgspec

from mesos_actor.actors.actor import ActorLike
from mesos_actor.protocol.errors import ConfigError, DiskFull, StorageError
from mesos_actor.protocol.ids import Address, Node, Principal, address, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.ports import Port
from mesos_actor.raft.files import Files
from mesos_actor.runtime.actor_system import Factory
from mesos_actor.runtime.supervisor import INTENSITY, RestartType, Supervisor
from mesos_actor.simulation.world.kernel import Kernel
from mesos_actor.simulation.world.machine import Machine
from mesos_actor.simulation.world.plan import FAILED
from mesos_actor.simulation.world.process import Process, ProcessOver

NEVER_US = 1 << 62
"""A time that no run reaches, until which a hung process is paused."""
RESERVE = 30
"""The number of syncs that still succeed on a full disk. Small enough that some plans exhaust the reserve."""
type PortFactory = Callable[[], Port]


# One process's view of a simulated replica's directory. A sync takes time, and may fail or crash the host.
#
# File operations of a process that has ended have no effect. The plan gives each sync a fate, as for the actors' disk.
# With `()` the host crashes before the sync and leaves a torn write. With `(200000,)` the sync takes that many
# microseconds longer and blocks the process.


class SimFiles:
    """The simulated implementation of `Files`, the directory in which a Raft replica stores its log and snapshots."""

    def __init__(self, host: Machine, process: Process) -> None:
        self._host = host
        self._process = process
        self._disk = host.files
        self._rng = random.Random(f"{host.kernel.seed}/{host.name}/{host.incarnation}/files")

    def names(self) -> list[str]:
        return self._disk.names()

    def read(self, name: str) -> bytes:
        return self._disk.read(name)

    def append(self, name: str, data: bytes) -> None:
        self._live()
        self._disk.append(name, data)

    def sync(self) -> None:
        self._wait()
        self._disk.sync()

    def replace(self, name: str, data: bytes) -> None:
        self._wait()
        self._disk.replace(name, data)

    def rename(self, name: str, new_name: str) -> None:
        self.replace(new_name, self.read(name))
        self.remove(name)

    def truncate(self, name: str, size_bytes: int) -> None:
        self._live()
        self._disk.truncate(name, size_bytes)

    def remove(self, name: str) -> None:
        self._live()
        self._disk.remove(name)

    def mark(self, data: bytes) -> None:
        self._live()
        self._disk.mark(data)

    def marked(self) -> bytes:
        return self._disk.marked()

    def close(self) -> None:
        """The directory stays with the host."""

    def _live(self) -> None:
        if self._process.over:
            raise ProcessOver

    def _wait(self) -> None:
        """Simulate the duration of a sync. Raises ProcessOver if the process dies during it."""
        self._live()
        host = self._host
        kernel = self._host.kernel
        fate = host.next_sync()
        if fate == FAILED:
            host.begin_again_later()
            raise StorageError("the disk: cannot be written: [Errno 5] Input/output error")
        if not fate:
            self._disk.tear(self._rng)
            self._process.die_at_disk()
            raise ProcessOver
        now_us = max(kernel.schedule.now_us, host.paused_until_us)
        host.paused_until_us = now_us + kernel.settings.sync_us + fate[0]
        host.keep_busy(host.slow_sync_us)


class OnStuck(Protocol):
    """The type of a callback that freezes or resumes the launcher of a simulated agent's machine."""

    def __call__(self, *, stuck: bool, waits_for_disk: bool = False) -> None: ...


class Host(Machine):
    """A simulated host, whose process can exit, crash and restart. Create one with `World.add_host`, add actors and
    ports, and then call `start`.
    """

    def __init__(self, kernel: Kernel, name: str, node: str, principal: Principal, number: int) -> None:
        """Create a host. `number` is how many hosts the world had before."""
        super().__init__(kernel, name, principal)
        self.process: Process | None = None
        self.told_to_stop = False
        """Whether its latest process was sent SIGTERM, and so exits without finishing its work."""
        self.retired = False
        """Whether it has finished its work. If so, `World.calm` does not restart it."""
        self.gone = False
        """Whether it has failed permanently. If so, `World.calm` does not restart it."""
        self.when_disk_changed: Callable[[], None] | None = None
        """Called when its disk is full, or has space again."""
        self.when_power_lost: Callable[[], None] | None = None
        """Called when its machine loses power."""
        self.when_copied: Callable[[], object] | None = None
        """Called to start another machine from a copy of its disk."""
        self.when_stuck: OnStuck | None = None
        """Called to freeze or resume its launcher."""
        self.when_down: Callable[[str], None] | None = None
        """Called when a process ends, with `exit`, `failed`, `crash`, or `waits` (no disk space to start)."""
        self.restart_intensity = INTENSITY
        """Strategy, intensity and period in microseconds, for its next process."""
        self._fixed_node = Node(node)
        #: an unreachable time, unique to this host, until which a hung process is paused
        self._never_us = NEVER_US + number
        #: the clock offset to apply when the next process starts
        self._next_skew_us: int | None = None
        #: name -> (factory, whether it is durable, its restart type), in start order
        self._actors: dict[str, tuple[Factory, bool, RestartType]] = {}
        #: name -> (factory, whether it outlives the process)
        self._ports: dict[str, tuple[PortFactory, bool]] = {}
        #: name -> the port that outlives processes, with its outlet
        self._survivors: dict[str, tuple[Port, SimOutlet]] = {}

    # -- what it is -----------------------------------------------------------------------------------------------

    @property
    def up(self) -> bool:
        """Whether a process is running on it."""
        return self.process is not None

    @property
    def node(self) -> Node:
        """The node name of its process. Without a fixed name each process gets a new `peer:<hex>`, like a real process
        that only connects out."""
        if self._fixed_node:
            return self._fixed_node
        number = random.Random(f"{self.name}/{self.incarnation}").getrandbits(64)
        return Node(f"peer:{number:016x}")

    def address(self, actor: str) -> Address:
        """Where others find `actor`."""
        return address(self.node, actor)

    def actor(self, name: str) -> ActorLike:
        """Return the running actor. Raises LookupError when the host is down or the actor has ended.

        Args:
            name: The name of its mailbox.
        """
        cell = self.process.cells.get(name) if self.process else None
        if cell is None or cell.actor is None:
            raise LookupError(f"{self.name}: actor {name!r} does not run")
        return cell.actor

    def port(self, name: str) -> Port:
        """Return a port. A surviving port is available even while the process is down. Raises LookupError.

        Args:
            name: The name of its mailbox.
        """
        if name in self._survivors:
            return self._survivors[name][0]
        if self.process is None or name not in self.process.ports:
            raise LookupError(f"{self.name}: port {name!r} does not run")
        return self.process.ports[name]

    # -- set-up ---------------------------------------------------------------------------------------------------

    def spawn(self, name: str, factory: Factory, *, durable: bool = False, restart: RestartType = "transient") -> Host:
        """Like Runtime.spawn. Returns the host for chaining.

        Args:
            name: The name of its mailbox.
            factory: Makes it anew for each process.
            durable: Whether the actor's records are stored.
            restart: When the supervisor restarts it: `permanent`, `transient` or `temporary`.
        """
        if name in self._actors or name in self._ports:
            raise ConfigError(f"actor {name!r}: this name is taken on {self.name}; choose another")
        self._actors[name] = (factory, durable, restart)
        if self.process is not None:
            self.process.spawn(name, factory, durable=durable, restart=restart)
            self.process._finish()
        return self

    def add_port(self, name: str, factory: PortFactory, *, survives: bool = False) -> Host:
        """As Runtime.add_port, with a factory. `survives`: the object is made once and outlives crashes of the process,
        as a launcher does: its `call_later` goes on, what it sends meanwhile is lost, and `start` is called again with
        the same outlet for each new process. Only `crash(machine=True)` ends it.

        Args:
            name: The name of its mailbox.
            factory: Makes it anew for each process.
            survives: Whether it outlives crashes of the process.
        """
        if self.process is not None:
            raise ConfigError(f"port {name!r}: ports are added before the process starts")
        if name in self._actors or name in self._ports:
            raise ConfigError(f"port {name!r}: this name is taken on {self.name}; choose another")
        self._ports[name] = (factory, survives)
        return self

    # -- life -----------------------------------------------------------------------------------------------------

    def start(self) -> Host:
        """Start a process, if none runs."""
        if self.process is not None:
            return self
        self.incarnation += 1
        self.failure = None
        self.told_to_stop = False
        if self._next_skew_us is not None:
            self.skew_us, self._next_skew_us = self._next_skew_us, None
        process = self.process = Process(self, Supervisor(self.restart_intensity), self.node)
        self.kernel.nodes[process.node] = self.name
        self.kernel.trace.happened("start", self.name, detail=f"{self.incarnation} {self.node}")
        for name, (factory, survives) in self._ports.items():
            try:
                process.ports[name] = self._start_port(name, factory, survives)
            except ProcessOver:
                return self
            except DiskFull:
                if self.process is process:
                    self._down("waits")  # a real process waits for disk space and retries
                    self.begin_again_later()
                return self
            except (ConfigError, StorageError) as error:
                if self.process is process:
                    self.failure = error
                    self._down("failed")
                return self
        for name, (make, durable, restart) in self._actors.items():
            process.spawn(name, make, durable=durable, restart=restart)
        process.begin()
        return self

    def crash(self, *, keep_unsynced: int = 0, machine: bool = False) -> None:
        """kill -9, or with `machine` a power cut, which ends surviving ports too. Only the first `keep_unsynced`
        unsynced batches survive."""
        if self.process is not None:
            self._down("crash", keep_unsynced)
        if machine:
            for _, outlet in self._survivors.values():
                outlet.over = True
            self._survivors.clear()
            if self.when_power_lost is not None:
                self.when_power_lost()

    def open_files(self) -> Files:
        """Return the current process's view of `files`, for port factories."""
        assert self.process is not None
        return SimFiles(self, self.process)

    def stop(self) -> None:
        """SIGTERM: `on_stop` everywhere; the process ends a little later."""
        if self.process is not None:
            self.told_to_stop = True
            self.process.stop()

    def pause(self, duration_us: int) -> None:
        """Freeze the process for `duration_us`, as in a garbage collection or a stopped VM. Events that arrive
        meanwhile are handled afterwards, in order."""
        self.paused_until_us = max(self.paused_until_us, self.kernel.schedule.now_us + duration_us)
        self.kernel.trace.happened("pause", self.name, detail=str(duration_us))
        self._stand_still()

    def hang(self) -> None:
        """Freeze the process until `wake`."""
        self.paused_until_us = self._never_us
        self.kernel.trace.happened("pause", self.name, detail="hangs")
        self._stand_still()

    def _stand_still(self) -> None:
        life = self.process
        since_us = self.kernel.schedule.now_us
        self.kernel.network.stands_still(
            self.node, lambda after_us: self.process is life and self.paused_until_us > since_us + after_us
        )

    def wake(self) -> None:
        """Resume a hung process."""
        if self.paused_until_us == self._never_us:
            self.paused_until_us = 0
            self.kernel.schedule.hurry(self._never_us)

    def fill_disk(self, full: bool) -> None:
        """Fill the disk, leaving only the reserve. With False, free it again.

        Args:
            full: Whether the disk is full from now on.
        """
        self.disk_full = self.files.full = full
        self.files.full_at_sync ^= full  # every other time, fail only at the sync, like a network file system
        self.reserve = self.files.reserve = RESERVE if full else 0
        if self.when_disk_changed is not None:
            self.when_disk_changed()

    def set_clock(self, offset_us: int, drift_ppm: int = 0) -> None:
        """Offset the clock from true time and make it gain `drift_ppm` parts per million. A backward step is deferred
        until the process restarts.

        Args:
            offset_us: Microseconds that the clock is ahead; negative: behind.
            drift_ppm: Microseconds that it gains each second.
        """
        now_us = self.kernel.schedule.now_us
        off_us = self.clock_us() - now_us
        self.clock_was_set = True
        if self.process is not None and offset_us < off_us:
            self.skew_us = off_us
            self._next_skew_us = offset_us
        else:
            self.skew_us = offset_us
            self._next_skew_us = None
        self.drift_ppm = drift_ppm
        self._drift_since_us = now_us

    def recover(self) -> None:
        """End slowness and the clock's drift, free the disk, and restart the process unless it has ended for good."""
        self.wake()
        self.slowness.clear()
        if self.drift_ppm:
            self.skew_us = self.clock_us() - self.kernel.schedule.now_us
            self.drift_ppm = 0
        if self.disk_full:
            self.fill_disk(full=False)
        self._begin_again()

    def post(self, actor: str, message: Message, cause: str = "") -> None:
        """Put a message into a mailbox of this host, as sent by `/post` of its own process.

        Args:
            actor: The actor's name.
            message: The message.
            cause: The id of the request that led to it, for the trace.
        """
        if self.process is None:
            raise ConfigError(f"{self.name}: is down; start it before posting to {actor!r}")
        self.process.send_from("post", local("post"), cause, local(actor), message)

    def _down(self, kind: str, keep_unsynced: int = 0) -> None:
        process = self.process
        if process is not None:
            lost = self.disk.written - self.disk.synced
            self.process = None
            process.end(keep_unsynced)
            self.wake()
            self.paused_until_us = 0
            self.kernel.trace.happened(kind, self.name, detail=f"lost {max(0, lost - keep_unsynced)}")
            if self.when_down is not None:
                self.when_down(kind)
            if self.kernel.plan.calm and self.told_to_stop and not self.retired:
                self.kernel.schedule.after(self.kernel.settings.restart_us, self.start)

    def process_over(self, kind: str, *, again: bool = False) -> None:
        self._down(kind)
        if again:
            self.begin_again_later()

    def begin_again_later(self) -> None:
        self.kernel.schedule.after(self.kernel.settings.restart_us, self._begin_again)

    def _begin_again(self) -> None:
        if self.incarnation and not (self.retired or self.gone):
            self.start()

    def _start_port(self, name: str, factory: PortFactory, survives: bool) -> Port:
        if survives and name in self._survivors:
            port, outlet = self._survivors[name]
        else:
            port = factory()
            outlet = SimOutlet(self, None if survives else self.process, name)
            if survives:
                self._survivors[name] = (port, outlet)
        port.start(outlet)
        return port


class SimOutlet:
    """The simulated `ports.Outlet`, through which a port sends messages and sets timers. It is bound to one process, or
    to the host for a port that survives crashes.
    """

    def __init__(self, host: Host, process: Process | None, name: str) -> None:
        self.name = name
        self.rng = random.Random(f"{host.kernel.seed}/{host.name}/{name}/{host.incarnation}/port")
        self.over = False
        """The machine it ran on was switched off."""
        self.now_us = host.clock_us if process is None else self._clock_after_syncs_us
        self._schedule = host.kernel.schedule
        self._address = local(name)
        self._host = host
        self._process = process

    @property
    def node(self) -> Node:
        return self._host.node

    def _clock_after_syncs_us(self) -> int:
        """A slow sync returns at once here, and pauses the process afterwards. The port must see that time pass."""
        host = self._host
        is_blocked = host.busy_until_us == host.paused_until_us > self._schedule.now_us
        return host.clock_us() + (host.busy_until_us - self._schedule.now_us if is_blocked else 0)

    def send(self, to: Address, message: Message, cause: str = "") -> None:
        process = self._process or self._host.process
        if process is None or process.over or self.over:
            return
        host = self._host
        if self._schedule.now_us < host.paused_until_us and self._process is not None:
            # The process is blocked in a call such as a sync, so send after that call returns.
            self._schedule.at(host.paused_until_us, self._send_now, process, to, message, cause)
        else:
            self._send_now(process, to, message, cause)

    def _send_now(self, process: Process, to: Address, message: Message, cause: str) -> None:
        if not process.over:
            process.send_from(self.name, self._address, cause, to, message)
            process.transport.flush()

    def call_later(self, delay_us: int, fn: Callable[[], None]) -> SimTimer:
        timer = SimTimer(fn)
        self._schedule.after(self._host.true_us(max(0, delay_us)), self._due, timer)
        return timer

    def log(self, event: str, level: str = "info", **fields: Any) -> None:
        self._host.kernel.trace.log(self._host.name, level, event, fields, self.name, "")

    def _due(self, timer: SimTimer) -> None:
        if self.over or timer.fn is None or (self._process is not None and self._process.over):
            return
        paused_until_us = self._host.paused_until_us if self._process is not None else 0
        if self._schedule.now_us < paused_until_us:
            self._schedule.at(paused_until_us, self._due, timer)
            return
        fn, timer.fn = timer.fn, None
        self._host.kernel.trace.happened("port_timer", self._host.name, self.name)
        if self._process is not None:
            self._process.guarded(self.name, fn)
        else:
            fn()


class SimTimer(msgspec.Struct, eq=False):
    """The handle of a simulated port's timer, which can cancel the timer. It implements `ports.TimerHandle`."""

    fn: Callable[[], None] | None

    def cancel(self) -> None:
        self.fn = None
