"""The simulation loop: runs real actors deterministically in one thread, on virtual time, with faults as data.

    world = World(Plan({("master-0", "agent-1", 3): ()}), seed=1)
    master = world.add_host("master-0", node="tcp://10.0.0.1:5050", principal="cluster")
    master.spawn("master", lambda: Master(...)).start()
    world.run(30 * SECOND_US)

A run is determined by its setup, seed and plan; equal values of `world.digest` mean equal runs. Nothing depends on
string hashes, the real clock or sockets.
"""

from collections.abc import Callable, Iterable
from heapq import heappop
from typing import Any

from mesos_actor.protocol.errors import ConfigError, StorageError
from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.simulation.world import faults
from mesos_actor.simulation.world.callbacks import CallbackLog
from mesos_actor.simulation.world.faults import AnyFault, Timed, hosts_of
from mesos_actor.simulation.world.guards import guarded
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.kernel import Kernel, WorldSettings
from mesos_actor.simulation.world.plan import RESERVED, Plan
from mesos_actor.simulation.world.schedule import START_US
from mesos_actor.simulation.world.trace import OFTEN, Event

SNAPSHOT = "snapshot-"
"""The prefix of the names of the registry's snapshot files."""
MAX_STEPS_AT_ONCE = 1_000_000
"""Maximum steps without virtual time advancing. More indicates a bug in the simulated code; raise instead of
hanging."""
NEEDS_TRACE = "keeps_trace: invariants would see no event without the trace; keep it, or switch them off"
"""The error text for invariants in a world that keeps no trace."""
TAIL = 3
"""The number of recent informative events in the text of NotReached."""
TAIL_COLUMNS = 110
"""The width to which each event in the text of NotReached is cut."""
Invariant = Callable[["World", Event], None]
"""A function that checks a property after each event. Raises InvariantViolation. Checks only what the event affected: a
full check each time costs 7 times as much.
"""


class InvariantViolation(AssertionError):
    """The error for a violated invariant: a property that must hold after every event of a simulation."""


class NotReached(AssertionError):
    """The error for a condition that `until` has not reached in time. The text ends with the last lines of the trace,
    without periodic events.
    """


def _refuse_random(fault: faults.RandomFaults) -> None:
    raise ConfigError("faults are drawn for a cluster; give this plan to `cluster`, not to a bare World")


class World:
    """A deterministic simulation of a set of hosts, with their network, virtual time and faults. With
    `tolerate_failures`, an actor that raises is restarted by its supervisor, as in production, and recorded in
    `failures`; without, the run stops with ActorFailed.

    Args:
        plan: The faults. None: there are none.
        seed: Determines every random choice.
        settings: The speed of the network and the disks.
        invariants: Functions that are called after every event.
        tolerate_failures: Whether an actor that raises is restarted, as in production. Otherwise the run stops with
            ActorFailed.
    """

    def __init__(
        self,
        plan: Plan | None = None,
        *,
        seed: int = 0,
        settings: WorldSettings | None = None,
        invariants: Iterable[Invariant] = (),
        tolerate_failures: bool = False,
    ) -> None:
        self.invariants: list[Invariant] = list(invariants)
        self.kernel = Kernel(
            plan or Plan(), seed, settings or WorldSettings(), self.invariants, tolerate_failures=tolerate_failures
        )
        """The state shared with the hosts. World's attributes of the same names refer to the kernel's."""
        if self.invariants and not self.kernel.settings.keeps_trace:
            raise ConfigError(NEEDS_TRACE)
        self.plan = self.kernel.plan
        self.seed = seed
        self.schedule = self.kernel.schedule
        self.network = self.kernel.network
        self.nodes = self.kernel.nodes
        self.failures = self.kernel.failures
        self.logs = self.kernel.trace.logs
        self.hosts: dict[str, Host] = {}
        self.violation: Exception | None = None
        """The error that stopped the run, so that later phases can avoid reporting another."""
        self.on_miss: Callable[[Timed], None] = lambda fault: None
        """Called for a timed fault that was due and had no effect."""
        self.on_random: Callable[[faults.RandomFaults], None] = _refuse_random
        """Starts to draw faults. Only a cluster knows enough of its hosts for that."""
        self.on_eviction: Callable[[faults.Eviction], bool] = lambda fault: False
        """Sends the requests of an eviction, and returns whether there was something to evict. A cluster sets it."""
        self.callbacks = CallbackLog(self.schedule)
        """What the callbacks of frameworks and executors got."""
        self._arrange(self.plan.timed)

    # -- set-up ---------------------------------------------------------------------------------------------------

    def add_host(self, name: str, *, node: str = "", principal: str = "cluster") -> Host:
        """Add a host called `name`, not yet started. `node` is `tcp://host:port`, or empty for a process that only
        connects out; `principal` is the identity of its key: `cluster`, `executor:<container id>`, a user's name."""
        if not name or name in RESERVED or name in self.hosts:
            raise ConfigError(f"host {name!r}: must be a new name, not empty and none of {', '.join(sorted(RESERVED))}")
        if node and not node.startswith("tcp://"):
            raise ConfigError(f"node {node!r} of host {name!r}: must be tcp://host:port, or empty")
        host = self.hosts[name] = Host(self.kernel, name, node, Principal(principal), len(self.hosts))
        return host

    def listen(self, kind: type[Message], told: Callable[[str, Message], None]) -> None:
        """Call `told(host, message)` for each message of this class that an actor or port sends, even if it is lost.

        Args:
            kind: The class of the messages.
            told: Gets the sender's host and the message.
        """
        self.kernel.listeners.setdefault(kind, []).append(told)

    # -- time -----------------------------------------------------------------------------------------------------

    @property
    def now_us(self) -> int:
        """The true time, in microseconds since 1970."""
        return self.schedule.now_us

    @property
    def elapsed_us(self) -> int:
        """Microseconds since the start."""
        return self.schedule.now_us - START_US

    def step(self) -> bool:
        """Run the next scheduled call. Returns False if there is none."""
        schedule = self.schedule
        if not schedule.heap:
            return False
        schedule.now_us, _, call, args = heappop(schedule.heap)
        try:
            call(*args)
            trace = self.kernel.trace
            if fresh := trace.fresh:  # invariants see events only after all their effects have been applied
                trace.fresh = []
                for event in fresh:
                    for invariant in self.invariants:
                        invariant(self, event)
        except AssertionError as error:
            self.violation = error
            raise
        return True

    def run(self, duration_us: int) -> None:
        """Run for `duration_us` of virtual time."""
        end_us = self.schedule.now_us + duration_us
        self._run(end_us, None)
        self.schedule.now_us = end_us

    def until(self, reached: Callable[[], bool], within_us: int) -> None:
        """Run until `reached()` is true after some event. Raises NotReached when it is not within this time.

        Args:
            reached: The condition, which is checked after every event.
            within_us: The most virtual microseconds to run for.
        """
        end_us = self.schedule.now_us + within_us
        if not reached() and not self._run(end_us, reached):
            self.schedule.now_us = end_us
            events = (event for event in self.history() if event.tells and event.kind != "link_lost")
            last = [event for event in events if type(event.message).__name__ not in OFTEN][-TAIL:]
            tail = "\n".join(event.line()[:TAIL_COLUMNS] for event in last)
            __tracebackhide__ = True  # pytest shows the test's line, and not this one
            raise NotReached(f"not reached within {within_us / 1e6:g} s of virtual time; the last events:\n{tail}")

    @guarded()
    def _run(self, end_us: int, reached: Callable[[], bool] | None) -> bool:
        schedule = self.schedule
        heap = schedule.heap
        trace = self.kernel.trace
        steps = 0
        last_us = schedule.now_us
        before = trace.events
        while heap and heap[0][0] <= end_us:
            self.step()
            if reached is not None and trace.events != before:
                before = trace.events
                if reached():
                    return True
            if schedule.now_us != last_us:
                steps = 0
                last_us = schedule.now_us
            else:
                steps += 1
                if steps > MAX_STEPS_AT_ONCE:
                    raise InvariantViolation(f"{steps} steps and the clock still says {self.elapsed_us} us")
        return False

    # -- faults ---------------------------------------------------------------------------------------------------

    def add_fault(self, fault: AnyFault) -> None:
        """Add a fault to the plan. Raises ConfigError if it is invalid or lies in the past.

        Args:
            fault: A value of `mesos_actor.testing.faults`.
        """
        if isinstance(fault, Timed) and fault.at_us < self.elapsed_us:
            at_s = fault.at_us / 1e6
            now_s = self.elapsed_us / 1e6
            raise ConfigError(f"{fault.kind} at {at_s:g} s: it is {now_s:g} s already; choose a later time")
        if not isinstance(fault, Timed) and (passed := self.plan.asked(fault)) > fault.nth:
            raise ConfigError(f"nth {fault.nth} of {fault.kind}: {passed} have passed already; choose a later one")
        self.plan.add(fault)
        if isinstance(fault, Timed):
            self._arrange([fault])

    def cut(self, one: str, other: str, *, one_way: bool = False) -> None:
        """Drop messages from host `one` to `other`, and in the reverse direction unless `one_way`."""
        self.kernel.trace.happened("cut", one, detail=f"{'to' if one_way else 'and'} {other}")
        self.network.cut(one, other, one_way=one_way)

    def heal(self, one: str | None = None, other: str | None = None) -> None:
        """Undo the cuts between two hosts; or all of them, and all stalls.

        Args:
            one: The first host.
            other: The second host.
        """
        self.kernel.trace.happened("heal", one or "", detail=other or "all")
        self.network.heal(one, other)

    def stall(self, source: str, destination: str, lasts_us: int | None = None) -> None:
        """Hold messages from one host to another for `lasts_us`, or until all links are healed.

        Args:
            source: The host that sends.
            destination: The host that receives.
            lasts_us: For how many microseconds. None: until `heal` or `calm`.
        """
        self.kernel.trace.happened("stall", source, detail=f"to {destination}")
        self.network.stall(source, destination, lasts_us)

    def break_links(self, one: str, other: str) -> None:
        """Reset the connections between two hosts; both sides are notified, and may open new ones at once.

        Args:
            one: The first host.
            other: The second host.
        """
        self.kernel.trace.happened("break", one, detail=f"and {other}")
        self.network.break_links(one, other)

    def calm(self) -> None:
        """End all faults: disable the plan, heal partitions, and restart hosts that are down or stopping, unless they
        are `retired` or permanently gone. Clock offsets remain. All requested work must now complete in bounded
        time."""
        self.plan.calm = True
        self.heal()
        for host in list(self.hosts.values()):
            host.recover()

    def _arrange(self, timed: Iterable[Timed]) -> None:
        """Schedule timed faults. Those already due are injected next."""
        for fault in timed:
            self.schedule.first_at(max(self.schedule.now_us, START_US + fault.at_us), self._begin, fault)

    def _begin(self, fault: Timed) -> None:
        """Inject the fault, unless faults have ended or its hosts do not exist yet."""
        if self.plan.calm:
            return
        if isinstance(fault, faults.RandomFaults):
            self.plan.timed.remove(fault)
            self.on_random(fault)
            return

        names = hosts_of(fault)
        if any(name not in self.hosts for name in names) or not self._strike(fault, self.hosts[names[0]]):
            self.on_miss(fault)
            return
        self.plan.met[fault] = None
        self.kernel.trace.happened("fault", names[0], detail=fault.text())
        lasts_us = getattr(fault, "lasts_us", None)
        if lasts_us is None and isinstance(fault, faults.Crash | faults.Stop | faults.BitRot):
            lasts_us = fault.restart_after_us
        if lasts_us is not None:
            self.schedule.after(lasts_us, self._undo, fault)

    def _strike(self, fault: Timed, host: Host) -> bool:
        """Apply the fault and return whether it had an effect."""
        match fault:
            case faults.Cut(one, other):
                self.cut(one, other, one_way=fault.one_way)
            case faults.Isolate():
                self._isolate(host, one_way=fault.one_way)
            case faults.Stall(source, destination):
                self.stall(source, destination, fault.lasts_us)
            case faults.Break(one, other):
                self.break_links(one, other)
            case faults.Crash() if host.up and host.restartable:
                host.gone = host.gone or fault.restart_after_us is None
                host.crash(keep_unsynced=fault.keep_unsynced, machine=fault.machine)
            case faults.Stop() if host.up and host.restartable:
                host.stop()
            case faults.Pause() if host.up:
                host.hang() if fault.lasts_us is None else host.pause(fault.lasts_us)
            case faults.Slow():
                host.slowness.append(fault)
            case faults.FullDisk() if host.restartable:
                host.fill_disk(full=True)
            case faults.BitRot() if host.up and host.restartable and host.files.names():
                host.crash()
                host.files.rot(fault.place)
            case faults.Clock():
                host.set_clock(fault.offset_us, fault.drift_ppm)
            case faults.Copy() if host.when_copied is not None and host.incarnation:
                host.when_copied()
            case faults.Stuck() if host.when_stuck is not None and host.incarnation:
                host.when_stuck(stuck=True, waits_for_disk=fault.waits_for_disk)
            case faults.Kill() | faults.Drain() | faults.Preempt() | faults.Maintain() | faults.Unreserve():
                return self.on_eviction(fault)
            case _:
                return False
        return True

    def _isolate(self, host: Host, *, one_way: bool) -> None:
        for other in self._others(host):
            self.cut(other, host.name, one_way=one_way)

    def _undo(self, fault: Timed) -> None:
        host = self.hosts[hosts_of(fault)[0]]
        match fault:
            case faults.Cut(one, other):
                self.heal(one, other)
            case faults.Isolate():
                for other in self._others(host):
                    self.heal(host.name, other)
            case faults.Crash() | faults.Stop():
                if not host.retired:
                    host.start()
            case faults.BitRot():
                host.start()
                refused = not host.up and isinstance(host.failure, StorageError)
                if refused or (host.files.rotten or ("",))[0].startswith(SNAPSHOT):
                    host.files.heal()  # as an operator would; a skipped snapshot may be needed later
                if refused:
                    host.start()
            case faults.Slow() if fault in host.slowness:
                host.slowness.remove(fault)
            case faults.FullDisk():
                host.fill_disk(full=False)
            case faults.Stuck() if host.when_stuck is not None:
                host.when_stuck(stuck=False)
            case _:
                return

    def _others(self, host: Host) -> list[str]:
        return [name for name in self.hosts if name != host.name]

    # -- what happened --------------------------------------------------------------------------------------------

    @property
    def events(self) -> int:
        """The number of events so far."""
        return self.kernel.trace.events

    @property
    def digest(self) -> str:
        """A hash of all events so far."""
        return self.kernel.trace.digest

    def history(self) -> list[Event]:
        """The newest events, oldest first."""
        return list(self.kernel.trace.newest)

    def trace(self) -> list[str]:
        """The newest events, one line each."""
        return [event.line() for event in self.kernel.trace.newest]

    def logged(self, event: str) -> list[dict[str, Any]]:
        """The log lines of this event.

        Args:
            event: The event's name.
        """
        return [line for line in self.logs if line["event"] == event]
