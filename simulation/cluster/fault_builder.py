"""The fault API for tests: `sim.faults.drop("master-0", fw, nth=2)`, `sim.faults.crash("agent-1", at_s=4)`."""

import re
from collections.abc import Sequence

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.simulation.world import faults
from mesos_actor.simulation.world.faults import LAUNCH_FATES, AnyFault, LaunchFate
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.plan import SeededPlan, with_hosts
from mesos_actor.simulation.world.world import World

type Who = str | Host | SimMaster | SimAgent | SimFramework | Framework
"""A host in a fault: its name, such as `master-0` or `master0`, or the simulated master, agent or framework on it."""

_TO_COME = re.compile(r"agent\d+|framework\d+|agent\d+-executor\d+")
"""The names of hosts that may start later."""
_AGENT = re.compile(r"agent\d+")
_ENDING = (faults.Crash, faults.Stop, faults.FullDisk, faults.DieAtSync, faults.FailSync)


def host_name(spelling: str, *, has_one_master: bool) -> str:
    """Return the world's name for a host: `agent-1` is `agent1`, and `master`, `master0` and `master-0` are one."""
    name = re.sub(r"\b(master|agent|framework|executor|program)-(?=\d)", r"\1", spelling)
    if name in ("master", "master0"):
        return "master" if has_one_master else "master0"
    return name


class Faults:
    """The API with which a test adds faults to the plan of a running simulated cluster. Times are virtual seconds since
    the start; counts start at 0.

    Every method raises ConfigError, with a suggested fix, for an unknown host, a time in the past, or a position that
    already has a fault. During a replay nothing is added.

    Example:
        sim.faults.crash("agent0", at_s=5, restart_after_s=60, machine=True)

    Args:
        world: The cluster's world.
        frameworks: Its frameworks, so that a fault can name one by its instance.
    """

    def __init__(self, world: World, frameworks: Sequence[SimFramework]) -> None:
        self._world = world
        self._frameworks = frameworks
        self.fixed = False
        """True during a replay: the test's faults are already in the file, or were found not to matter."""
        world.on_miss = self._refuse_if_impossible

    def add(self, *added: AnyFault) -> None:
        """Add faults given as values from `mesos_actor.testing.faults`.

        Args:
            added: The faults.
        """
        for fault in added if not self.fixed else ():
            self._world.add_fault(with_hosts(fault, self._spelled))

    def unmet(self) -> tuple[AnyFault, ...]:
        """Return the faults that have not occurred yet."""
        return self._world.plan.unmet()

    def check(self) -> None:
        """Raise ConfigError if a fault could never have struck, so that the test has proved less than it says.

        `sim.check`, `sim.settle` and the end of a pytest test call this. A fault that the run was merely too short for
        is no error; `unmet` lists those.
        """
        for fault in self.unmet():
            self._refuse_if_impossible(fault)

    def _refuse_if_impossible(self, fault: AnyFault) -> None:
        if not self._world.plan.must_strike:
            return
        obstacle = self._obstacle(fault)
        if obstacle:
            self._world.plan.must_strike = False  # once is enough, also for a test that expects the error
            raise ConfigError(f"the fault '{fault.text()}' cannot strike: {obstacle}")

    def _obstacle(self, fault: AnyFault) -> str:
        hosts = self._world.hosts
        for name in faults.hosts_of(fault):
            if name not in hosts:
                return f"there is no host {name}; there are {', '.join(sorted(hosts))}"

        if isinstance(fault, faults.LinkFault) and not self._world.plan.asked(fault):
            return "no message has gone that way; choose a link that is in use"
        if isinstance(fault, faults.Launch | faults.Copy | faults.Stuck) and hosts[fault.host].when_stuck is None:
            return f"{fault.host} is no agent"
        if isinstance(fault, faults.BitRot) and not hosts[fault.host].files.names():
            return f"{fault.host} has no registry; choose a master"
        if isinstance(fault, faults.Counted) and isinstance(self._world.plan, SeededPlan):
            return ""  # chances apply to every disk, so this is no mistake of the test
        if isinstance(fault, _ENDING) and not hosts[fault.host].restartable:
            return f"{fault.host} runs one object, which cannot restart; give `sim.spawn` a class or a function"
        return ""

    # -- messages ----------------------------------------------------------------------------------------------------

    def drop(self, source: Who, destination: Who, *, nth: int) -> None:
        """Drop the `nth` message of this link.

        Args:
            source: The host that sends.
            destination: The host that receives.
            nth: Which one, counted from 0.
        """
        self.add(faults.Drop(self.host(source), self.host(destination), nth))

    def duplicate(self, source: Who, destination: Who, *, nth: int, after_s: float = 0.0) -> None:
        """Deliver the `nth` message a second time, `after_s` later.

        Args:
            source: The host that sends.
            destination: The host that receives.
            nth: Which one, counted from 0.
            after_s: Seconds between the two copies.
        """
        self.add(faults.Duplicate(self.host(source), self.host(destination), nth, (0, _us("after_s", after_s))))

    def delay(self, source: Who, destination: Who, *, nth: int, by_s: float) -> None:
        """Delay the `nth` message, and with it those that follow.

        Args:
            source: The host that sends.
            destination: The host that receives.
            nth: Which one, counted from 0.
            by_s: By how many seconds.
        """
        self.add(faults.Delay(self.host(source), self.host(destination), nth, _us("by_s", by_s)))

    def reorder(self, source: Who, destination: Who, *, nth: int, by_s: float) -> None:
        """Delay the `nth` message and let later ones overtake it.

        Args:
            source: The host that sends.
            destination: The host that receives.
            nth: Which one, counted from 0.
            by_s: By how many seconds.
        """
        self.add(faults.Reorder(self.host(source), self.host(destination), nth, _us("by_s", by_s)))

    def cut(
        self, one: Who, other: Who, *, at_s: float = 0.0, for_s: float | None = None, one_way: bool = False
    ) -> None:
        """Partition two hosts for `for_s` or until `calm`. With `one_way`, drop only messages from `one` to `other`.

        Args:
            one: The first host.
            other: The second host.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds. None: until `calm`.
            one_way: Whether only one direction is cut.
        """
        self.add(
            faults.Cut(self.host(one), self.host(other), self._not_past(at_s), _us_or_none("for_s", for_s), one_way)
        )

    def isolate(self, who: Who, *, at_s: float = 0.0, for_s: float | None = None, one_way: bool = False) -> None:
        """Partition a host from all others. With `one_way`, drop only its incoming messages.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds. None: until `calm`.
            one_way: Whether only one direction is cut.
        """
        self.add(faults.Isolate(self.host(who), self._not_past(at_s), _us_or_none("for_s", for_s), one_way))

    def stall(self, source: Who, destination: Who, *, at_s: float = 0.0, for_s: float | None = None) -> None:
        """Hold messages from `source` to `destination` for `for_s` or until `calm`, then deliver them in order.

        Args:
            source: The host that sends.
            destination: The host that receives.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds. None: until `calm`.
        """
        lasts_us = _us_or_none("for_s", for_s)
        self.add(faults.Stall(self.host(source), self.host(destination), self._not_past(at_s), lasts_us))

    def break_links(self, one: Who, other: Who, *, at_s: float) -> None:
        """Reset the connections between two hosts.

        Args:
            one: The first host.
            other: The second host.
            at_s: When, in virtual seconds since the start.
        """
        self.add(faults.Break(self.host(one), self.host(other), _us("at_s", at_s)))

    # -- processes and machines --------------------------------------------------------------------------------------

    def crash(
        self,
        who: Who,
        *,
        at_s: float = 0.0,
        restart_after_s: float | None = None,
        machine: bool = False,
        keep_unsynced: int = 0,
    ) -> None:
        """Kill a process with SIGKILL (`machine`: a power cut). Without `restart_after_s` it never restarts.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            at_s: When, in virtual seconds since the start.
            restart_after_s: Seconds until a new process starts.
            machine: Whether the whole machine loses its power, with its containers.
            keep_unsynced: How many batches of writes survive although they were not synced.
        """
        self._can_end(who)
        restart_us = _us_or_none("restart_after_s", restart_after_s)
        self.add(faults.Crash(self.host(who), self._not_past(at_s), restart_us, machine, keep_unsynced))

    def stop(self, who: Who, *, at_s: float, restart_after_s: float) -> None:
        """Stop a process with SIGTERM and restart it later.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            at_s: When, in virtual seconds since the start.
            restart_after_s: Seconds until a new process starts.
        """
        self._can_end(who)
        self.add(faults.Stop(self.host(who), _us("at_s", at_s), _us("restart_after_s", restart_after_s)))

    def pause(self, who: Who, *, at_s: float = 0.0, for_s: float | None = None) -> None:
        """Freeze a process for `for_s` or until `calm`, for example to make a framework unresponsive.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds. None: until `calm`.
        """
        self.add(faults.Pause(self.host(who), self._not_past(at_s), _us_or_none("for_s", for_s)))

    def slow(
        self, who: Who, *, sync_s: float = 0.0, handler_s: float = 0.0, at_s: float = 0.0, for_s: float | None = None
    ) -> None:
        """Make a host's disk or processor slow, for `for_s` or until `calm`.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            sync_s: How many seconds longer each sync takes.
            handler_s: For how many seconds each message keeps the process busy.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds. None: until `calm`.
        """
        costs_us = _us("sync_s", sync_s), _us("handler_s", handler_s)
        self.add(faults.Slow(self.host(who), self._not_past(at_s), _us_or_none("for_s", for_s), *costs_us))

    def clock(self, who: Who, *, offset_s: float = 0.0, drift_ppm: int = 0, at_s: float = 0.0) -> None:
        """Offset a host's clock by `offset_s` and make it gain `drift_ppm` parts per million.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            offset_s: Seconds that the clock is ahead; negative: behind.
            drift_ppm: Microseconds that it gains each second.
            at_s: When, in virtual seconds since the start.
        """
        if not -500_000 <= drift_ppm <= 500_000:
            raise ConfigError(f"drift_ppm {drift_ppm}: must be within 500000 millionths of the true rate")
        self.add(faults.Clock(self.host(who), self._not_past(at_s), round(offset_s * SECOND_US), drift_ppm))

    def copy(self, agent: Who, *, at_s: float) -> None:
        """Start another machine from a clone of the agent's disk.

        Args:
            agent: A simulated agent, or the name of its host.
            at_s: When, in virtual seconds since the start.
        """
        self.add(faults.Copy(self.host(agent), _us("at_s", at_s)))

    def stop_launcher(self, agent: Who, *, at_s: float, for_s: float | None = None) -> None:
        """Freeze the agent's launcher for `for_s` or until `calm`. The agent wakes it after two minutes.

        Args:
            agent: A simulated agent, or the name of its host.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds. None: until `calm`.
        """
        self.add(faults.Stuck(self.host(agent), _us("at_s", at_s), _us_or_none("for_s", for_s)))

    # -- what other people do ----------------------------------------------------------------------------------------

    def kill_task(self, agent: Who, *, at_s: float, nth: int = 0) -> None:
        """Let an operator kill one of the tasks on the agent's host.

        Args:
            agent: A simulated agent, or the name of its host.
            at_s: When, in virtual seconds since the start.
            nth: Any number; it chooses the task.
        """
        self.add(faults.Kill(self.host(agent), _us("at_s", at_s), nth))

    def drain(self, agent: Who, *, at_s: float, for_s: float) -> None:
        """Let an operator drain the agent's host by force, and uncordon it after `for_s`.

        Args:
            agent: A simulated agent, or the name of its host.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds.
        """
        self.add(faults.Drain(self.host(agent), _us("at_s", at_s), _us("for_s", for_s)))

    def maintain(self, agent: Who, *, at_s: float, for_s: float, notice_s: float = 0) -> None:
        """Let an operator announce maintenance, and drain the agent's host without force after the notice.

        Args:
            agent: A simulated agent, or the name of its host.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds the host is drained.
            notice_s: Seconds from the announcement to the drain. 0: the drain is not announced.
        """
        self.add(faults.Maintain(self.host(agent), _us("at_s", at_s), _us("for_s", for_s), _us("notice_s", notice_s)))

    def unreserve(self, agent: Who, *, at_s: float, destroys_volumes: bool = False) -> None:
        """Let an operator end the tasks on the agent's host, and release what your frameworks have reserved there.

        Args:
            agent: A simulated agent, or the name of its host.
            at_s: When, in virtual seconds since the start.
            destroys_volumes: Whether their volumes are destroyed too.
        """
        self.add(faults.Unreserve(self.host(agent), _us("at_s", at_s), destroys_volumes))

    def preempt(self, agent: Who, *, at_s: float, for_s: float) -> None:
        """Let a job with a guarantee take all cpus of the agent's host for `for_s`.

        Args:
            agent: A simulated agent, or the name of its host.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds.
        """
        self.add(faults.Preempt(self.host(agent), _us("at_s", at_s), _us("for_s", for_s)))

    # -- disks and containers ----------------------------------------------------------------------------------------

    def crash_at_sync(self, who: Who, *, nth: int) -> None:
        """Crash the host before its `nth` sync completes, and restart it.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            nth: Which one, counted from 0.
        """
        self._can_end(who)
        self.add(faults.DieAtSync(self.host(who), nth))

    def slow_sync(self, who: Who, *, nth: int, by_s: float) -> None:
        """Delay the host's `nth` sync by `by_s`.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            nth: Which one, counted from 0.
            by_s: By how many seconds.
        """
        self.add(faults.SlowSync(self.host(who), nth, _us("by_s", by_s)))

    def fail_sync(self, who: Who, *, nth: int) -> None:
        """Fail the host's `nth` sync. The process exits and is restarted.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            nth: Which one, counted from 0.
        """
        self._can_end(who)
        self.add(faults.FailSync(self.host(who), nth))

    def fill_disk(self, who: Who, *, at_s: float, for_s: float | None = None) -> None:
        """Fill the host's disk.

        Args:
            who: A host's name, or the simulated master, agent or framework on it.
            at_s: When, in virtual seconds since the start.
            for_s: For how many seconds. None: until `calm`.
        """
        self._can_end(who)
        self.add(faults.FullDisk(self.host(who), _us("at_s", at_s), _us_or_none("for_s", for_s)))

    def rot(self, master: Who, *, at_s: float, restart_after_s: float, place: int = 0) -> None:
        """Kill a master, flip one bit of its registry on disk, and restart it.

        Args:
            master: A simulated master, or the name of its host.
            at_s: When, in virtual seconds since the start.
            restart_after_s: Seconds until a new process starts.
            place: Any number; it chooses the bit.
        """
        self._can_end(master)
        restart_us = _us("restart_after_s", restart_after_s)
        self.add(faults.BitRot(self.host(master), _us("at_s", at_s), restart_us, place))

    def launch(self, agent: Who, *, nth: int, fate: LaunchFate) -> None:
        """Set the fate of the agent's `nth` container: fail, oom, lost_exit, unknown_exit, hang, die.

        Args:
            agent: A simulated agent, or the name of its host.
            nth: Which one, counted from 0.
            fate: What happens to the container.
        """
        if fate not in LAUNCH_FATES:
            raise ConfigError(f"fate {fate!r} of a launch: must be one of {', '.join(LAUNCH_FATES)}")
        host = self.host(agent)
        if _AGENT.fullmatch(host) is None:
            raise ConfigError(f"agent {host!r} of a launch: containers are launched on agents, as agent-0")
        self.add(faults.Launch(host, nth, fate))

    def sometimes(self, site: str, *, nth: int) -> None:
        """Take the rare branch `site`, one of `faults.SITES`, the `nth` time it is reached."""
        self.add(faults.Sometimes(site, nth))

    # -- names -------------------------------------------------------------------------------------------------------

    def host(self, who: Who) -> str:
        """The name of the host that `who` means."""
        if isinstance(who, Framework):
            for mine in self._frameworks:
                if mine.is_running(who):
                    return mine.name
            raise ConfigError(
                f"{type(who).__name__}: this framework is not in the cluster; add it by `sim.spawn` first"
            )
        if not isinstance(who, str):
            return who.name
        hosts = self._world.hosts
        plain = host_name(who, has_one_master="master" in hosts)
        for name in (who, plain):
            if name in hosts:
                return name
        if _TO_COME.fullmatch(plain):
            return plain
        raise ConfigError(f"host {who!r}: there is none; there are {', '.join(sorted(hosts))}")

    def _spelled(self, name: str) -> str:
        hosts = self._world.hosts
        return name if name in hosts else host_name(name, has_one_master="master" in hosts)

    def _can_end(self, who: Who) -> None:
        host = self._world.hosts.get(self.host(who))
        if host is not None and not host.restartable:
            raise ConfigError(
                f"{host.name}: its framework is one object, which serves one process; give `sim.spawn` its class, or a "
                "function that makes one, to let that process end and be followed by another"
            )

    def _not_past(self, at_s: float) -> int:
        return max(_us("at_s", at_s), self._world.elapsed_us) if at_s == 0 else _us("at_s", at_s)


def _us(name: str, seconds: float) -> int:
    if not 0 <= seconds < 1e9:
        raise ConfigError(f"{name} {seconds}: must be a number of virtual seconds, not less than 0")
    return round(seconds * SECOND_US)


def _us_or_none(name: str, seconds: float | None) -> int | None:
    return None if seconds is None else _us(name, seconds)
