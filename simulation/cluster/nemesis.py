"""The nemesis (Jepsen's word): a fault injector that watches a running simulated cluster, and draws random faults for
the events that it sees.

A list of faults that is drawn beforehand knows neither the hosts nor the moments that matter. So each fault here is
drawn at an **occasion**, and strikes at once:

    a message leaves, a disk syncs, a container starts    that very one is lost, late or fails
    a host has handled a message                          the host fails, with or without what it has just written
    a random time                                         any host fails
    a task has started                                    a little later an operator or another team takes it away

Occasions are sorted by what happens to whom, such as "a framework gets an update FINISHED". A run arms a few sorts,
each for its n-th occurrence, with n drawn on a logarithmic scale. Thus a rare message is struck as often as a frequent
one, and a test of one second as hard as one of a minute. The messages of a recovery are sorts of their own, which is
how a second fault comes to strike during the recovery from the first.
"""

import random
from collections.abc import Hashable
from typing import Literal

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.ids import Address, node_of
from mesos_actor.protocol.messages.agents import RunTasks
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.evictions import reserved_by_frameworks
from mesos_actor.simulation.world import faults
from mesos_actor.simulation.world.faults import DISK, ISOLATION, SOMETIMES, Counted, Key, RandomFaults, Timed
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.trace import HUMBLE, Event
from mesos_actor.simulation.world.world import World

type HostKind = Literal["master", "agent", "framework", "executor", "program"]

ARMING_CHANCE: dict[HostKind, float] = {
    "master": 0.03,
    "agent": 0.1,
    "framework": 0.25,
    "executor": 0.15,
    "program": 0.2,
}
"""The probability that a sort of occasion is armed with a fault, by the kind of host. An author's code runs on the last
three, and masters have many sorts.
"""
INTENSITIES = (0.3, 0.6, 1.0)
"""The factors by one of which each run scales ARMING_CHANCE. A gentle run has faults left for its later part."""
LAUNCH_CHANCE = 0.4
"""The probability that container launches are armed with a fault."""
REARMING_CHANCE = 0.4
"""The probability that a sort of occasion is armed again after its fault has struck."""
MAX_NTH = 24
"""The latest occurrence of an occasion for which a fault is armed."""
MEAN_GAPS_S = (4, 12, 40)
"""The choices for a run's mean time between two faults at random times."""
SHORT_US = (50_000, 300_000, SECOND_US)
"""The durations of outages that are too short for any timeout."""
LATE_US = (10_000, 200_000, 2 * SECOND_US)
"""The choices for the delay of a late message or a slow sync."""
ALL_WRITES = 1_000
"""A value of `keep_unsynced` with which all unsynced writes survive a crash."""
MAX_EVICTIONS = 3
"""The most evictions in one run."""
EVICTION_DELAYS_US = (1, 20_000, 300_000, 2 * SECOND_US)
"""The choices for the time from a task's start until an eviction."""
EVICTION_LENGTHS_US = (3 * SECOND_US, 10 * SECOND_US)
"""The choices for the duration of an eviction."""
NOTICES_US = (0, 2 * SECOND_US, 10 * SECOND_US)
"""The choices for the time from the announcement of a maintenance until its drain."""
MAINTENANCE_LENGTHS_US = (3 * SECOND_US, 20 * SECOND_US, 40 * SECOND_US)
"""The choices for the duration of a maintenance. The shortest ends while a framework still moves its work."""

_OF_MESSAGES = ("drop", "drop", "duplicate", "delay", "reorder")
_OF_ANY_HOST: dict[str, float] = {"cut": 1, "isolate": 2, "stall": 1, "break": 1, "pause": 1, "clock": 0.3}
_WEIGHTS: dict[HostKind, dict[str, float]] = {
    "master": _OF_ANY_HOST | {"crash": 8, "lose": 1, "stop": 1, "full": 1},
    "agent": _OF_ANY_HOST | {"crash": 12, "lose": 4, "isolate": 5, "stop": 1, "full": 1, "copy": 0.3, "stuck": 1},
    "framework": _OF_ANY_HOST | {"crash": 14, "stop": 1, "full": 1},
    "executor": {"crash": 6, "pause": 2, "break": 1},
    "program": _OF_ANY_HOST,
}
"""The faults that can strike each kind of host, with their weights. Crashes weigh most, because they make programs lose
state.
"""


class Nemesis:
    """A fault injector that draws and injects the faults of one `RandomFaults` while a simulated cluster runs."""

    def __init__(self, sim: SimCluster, request: RandomFaults) -> None:
        self._sim = sim
        self._world = sim.world
        self._request = request
        self._evictions = [kind for kind in request.kinds if kind in faults.EVICTIONS]
        self._rng = random.Random(
            f"{request.seed} {tuple(kind for kind in request.kinds if kind in faults.BREAKDOWNS)}"
        )
        # Its own generator, so that a run's breakdowns are the same with and without evictions until the first one.
        self._eviction_rng = random.Random(f"{request.seed} evictions")
        self._evictions_left = self._eviction_rng.randint(1, MAX_EVICTIONS) if self._evictions else 0
        self._starts_until_eviction = int(MAX_NTH ** self._eviction_rng.random() ** 2)
        self._faults_left = request.max_faults
        self._mean_gap_us = self._rng.choice(MEAN_GAPS_S) * SECOND_US
        self._intensity = self._rng.choice(INTENSITIES)
        #: Sort of occasion -> its occurrences until the next fault; not positive if it is not armed.
        self._countdowns: dict[Hashable, int] = {}
        #: Host -> the host that has last sent it a message.
        self._peers: dict[str, str] = {}
        self._last_fault_us = -1
        self._must_strand = request.strands_a_task

    def start(self) -> None:
        """Begin to watch the cluster."""
        self._world.plan.before_lookup.append(self._on_lookup)
        self._world.invariants.append(self._on_event)
        self._wait_for_a_random_time()
        self._sim.when_calm.append(self._check_sizes)
        self._sim.final_checks.append(self._check_sizes)

    def _check_sizes(self) -> None:
        for name in ("masters", "agents"):
            wanted = getattr(self._request, name) or 0
            present = len(getattr(self._sim, name))
            if wanted > present:
                raise ConfigError(f"fault_plans({name}={wanted}): the cluster has {present}; leave the argument out")

    # -- occasions ----------------------------------------------------------------------------------------------------

    @property
    def _is_active(self) -> bool:
        if self._faults_left <= 0 or self._world.plan.calm:
            return False
        return self._world.elapsed_us < self._request.at_us + self._request.lasts_us

    def _is_due(self, sort: Hashable, arming_chance: float) -> bool:
        """Count an occasion, and return whether a fault strikes at it."""
        if sort not in self._countdowns:
            self._arm(sort, arming_chance * self._intensity)
        self._countdowns[sort] -= 1
        if self._countdowns[sort] != 0:
            return False
        self._arm(sort, REARMING_CHANCE)
        return True

    def _arm(self, sort: Hashable, chance: float) -> None:
        self._countdowns[sort] = 0
        if self._rng.random() < chance:
            self._countdowns[sort] = int(MAX_NTH ** self._rng.random())

    def _on_event(self, _world: World, event: Event) -> None:
        if event.kind != "message" or not self._is_active:
            return
        sender = self._world.nodes.get(node_of(Address(event.sender)), event.host)
        if sender != event.host:
            self._peers[event.host] = sender

        host_kind = self._kind_of(event.host) if event.tells else None
        if host_kind is None:
            return
        if self._must_strand and host_kind == "agent" and isinstance(event.message, RunTasks):
            self._strand(event.host)
            return
        if self._evictions_left and host_kind == "agent" and isinstance(event.message, RunTasks):
            self._count_start(event.host)

        host = self._world.hosts[event.host]
        is_writing = host.disk.written > host.disk.synced
        # A crash finds most while a write is not on disk yet.
        weight = 2 if is_writing else 0.5
        chance = ARMING_CHANCE[host_kind] * weight
        if self._is_due((host_kind, _subject_of(event), is_writing), chance):
            self._strike_host(host, host_kind)

    def _strand(self, agent: str) -> None:
        """Cut the agent off until its new task is unreachable. Chance alone seldom does that: the outage must meet a
        task, and outlast the pings."""
        self._must_strand = False
        self._faults_left -= 1
        self._last_fault_us = self._world.elapsed_us + 1
        self._world.add_fault(faults.Isolate(agent, self._last_fault_us, round(1.3 * self._unreachable_us())))

    def _unreachable_us(self) -> int:
        settings = self._sim.master_settings
        return (settings.max_missed_pings + 1) * settings.ping_interval_ms * 1_000

    def _count_start(self, agent: str) -> None:
        self._starts_until_eviction -= 1
        if self._starts_until_eviction > 0:
            return

        kinds = [kind for kind in self._evictions if kind != "unreserve" or reserved_by_frameworks(self._sim, agent)]
        if not kinds:
            return

        rng = self._eviction_rng
        self._starts_until_eviction = int(MAX_NTH ** rng.random() ** 2)
        self._evictions_left -= 1
        self._faults_left -= 1
        at_us = self._world.elapsed_us + rng.choice(EVICTION_DELAYS_US)
        lasts_us = rng.choice(EVICTION_LENGTHS_US)
        by_kind: dict[str, Timed] = {
            "kill": faults.Kill(agent, at_us, rng.randrange(MAX_NTH)),
            "drain": faults.Drain(agent, at_us, lasts_us),
            "preempt": faults.Preempt(agent, at_us, lasts_us),
            "maintain": faults.Maintain(agent, at_us, rng.choice(MAINTENANCE_LENGTHS_US), rng.choice(NOTICES_US)),
            "unreserve": faults.Unreserve(agent, at_us, destroys_volumes=rng.random() < 0.5),
        }
        self._world.add_fault(by_kind[rng.choice(kinds)])

    def _wait_for_a_random_time(self) -> None:
        gap_us = round(self._rng.expovariate(1) * self._mean_gap_us)
        self._world.schedule.after(gap_us, self._on_random_time)

    def _on_random_time(self) -> None:
        if not self._is_active:
            return
        targets: list[tuple[Host, HostKind]] = [
            (host, kind) for host in self._world.hosts.values() if host.up and (kind := self._kind_of(host.name))
        ]
        leader = self._sim.leading_host()
        if leader is not None and len(self._sim.masters) > 1 and self._kind_of(leader.name):
            targets.append((leader.host, "master"))  # once more: few notice the loss of a follower
        if targets:
            self._strike_host(*self._rng.choice(targets))
        self._wait_for_a_random_time()

    def _on_lookup(self, key: Key) -> None:
        first, second, nth = key
        plan = self._world.plan
        if first == SOMETIMES or not self._is_active or key in plan.fates or key in plan.words:
            return

        if first == ISOLATION:
            fault = self._draw_for_launch(second, nth)
        elif first == DISK:
            fault = self._draw_for_sync(second, nth)
        else:
            fault = self._draw_for_message(first, second, nth)
        if fault is not None:
            self._faults_left -= 1
            plan.add(fault)

    # -- faults of one message, sync or launch ------------------------------------------------------------------------

    def _draw_for_launch(self, agent: str, nth: int) -> Counted | None:
        if "launch" in self._request.kinds and self._kind_of(agent) and self._is_due(ISOLATION, LAUNCH_CHANCE):
            return faults.Launch(agent, nth, self._rng.choice(faults.LAUNCH_FATES))
        return None

    def _draw_for_sync(self, host: str, nth: int) -> Counted | None:
        host_kind = self._kind_of(host)
        if "sync" not in self._request.kinds or host_kind is None:
            return None
        if not self._is_due((DISK, host_kind), 2 * ARMING_CHANCE[host_kind]):
            return None

        choices: list[Counted] = [faults.SlowSync(host, nth, self._rng.choice(LATE_US))]
        if self._world.hosts[host].restartable:
            choices += [faults.DieAtSync(host, nth), faults.FailSync(host, nth)]
        return self._rng.choice(choices)

    def _draw_for_message(self, source: str, destination: str, nth: int) -> Counted | None:
        # The frame is encoded already, so the message is known by the event that has caused it.
        cause = self._world.kernel.trace.newest[-1]
        if cause.kind == "port_timer" or type(cause.message).__name__ in HUMBLE:
            return None
        kinds = [kind for kind in _OF_MESSAGES if kind in self._request.kinds]
        source_kind = self._kind_of(source)
        destination_kind = self._kind_of(destination)
        if not kinds or source_kind is None or destination_kind is None:
            return None
        chance = (ARMING_CHANCE[source_kind] + ARMING_CHANCE[destination_kind]) / 2
        if not self._is_due((source_kind, destination_kind, _subject_of(cause)), chance):
            return None

        late_us = self._rng.choice(LATE_US)
        by_kind: dict[str, Counted] = {
            "drop": faults.Drop(source, destination, nth),
            "duplicate": faults.Duplicate(source, destination, nth, (0, late_us)),
            "delay": faults.Delay(source, destination, nth, late_us),
            "reorder": faults.Reorder(source, destination, nth, late_us),
        }
        return by_kind[self._rng.choice(kinds)]

    # -- faults of a host ---------------------------------------------------------------------------------------------

    def _strike_host(self, host: Host, host_kind: HostKind) -> None:
        """Add a fault for the next microsecond, which is before any sync that has begun is done."""
        at_us = self._world.elapsed_us + 1
        if not host.up or at_us == self._last_fault_us or self._faults_left <= 0:
            return
        possible = self._possible_faults(host, host_kind, at_us)
        weights = {
            kind: weight
            for kind, weight in _WEIGHTS[host_kind].items()
            if kind in possible and kind in self._request.kinds
        }
        if not weights:
            return

        (kind,) = self._rng.choices(list(weights), list(weights.values()))
        self._faults_left -= 1
        self._last_fault_us = at_us
        self._world.add_fault(possible[kind])

    def _possible_faults(self, host: Host, host_kind: HostKind, at_us: int) -> dict[str, Timed]:
        rng = self._rng
        name = host.name
        lasts_us = self._draw_outage_us(host_kind)
        is_one_way = rng.random() < 0.3
        possible: dict[str, Timed] = {
            "isolate": faults.Isolate(name, at_us, lasts_us, is_one_way),
            "pause": faults.Pause(name, at_us, lasts_us),
            # A real process counts on a monotonic clock, and sees a step only after its restart, as it does these.
            "clock": faults.Clock(name, at_us, rng.choice((-1_000, -30)) * SECOND_US, drift_ppm=200),
            "copy": faults.Copy(name, at_us),
            "stuck": faults.Stuck(name, at_us, lasts_us),
        }

        peer = self._peers.get(name)
        if peer is not None and self._kind_of(peer):
            source, destination = rng.sample((name, peer), 2)
            possible["cut"] = faults.Cut(source, destination, at_us, lasts_us, is_one_way)
            possible["stall"] = faults.Stall(source, destination, at_us, lasts_us)
            possible["break"] = faults.Break(source, destination, at_us)

        if host.restartable:
            is_power_cut = host_kind == "agent" and rng.random() < 0.6
            possible["crash"] = faults.Crash(name, at_us, lasts_us, is_power_cut, rng.choice((0, ALL_WRITES)))
            possible["stop"] = faults.Stop(name, at_us, lasts_us)
            possible["full"] = faults.FullDisk(name, at_us, lasts_us)
        if self._can_spare(host_kind):
            possible["lose"] = faults.Crash(name, at_us, machine=True)
        return possible

    def _can_spare(self, host_kind: HostKind) -> bool:
        """Whether half of the agents, or a majority of the masters, would remain after one more is lost for good."""
        if host_kind == "agent":
            originals = [agent for agent in self._sim.agents if "-copy" not in agent.name]
            return sum(agent.host.gone for agent in originals) < len(originals) // 2
        masters = self._sim.masters
        # A group that is still forming needs every master.
        is_formed = all(master.up and master.replica.state != "founding" for master in masters if not master.host.gone)
        return is_formed and sum(master.host.gone for master in masters) < (len(masters) - 1) // 2

    def _draw_outage_us(self, host_kind: HostKind) -> int:
        """Return a short time, or one just below or above a timeout."""
        unreachable_us = self._unreachable_us()
        roll = self._rng.random()
        if roll < 0.4:
            return self._rng.choice(SHORT_US)

        timeout_us = unreachable_us
        if host_kind != "agent" or roll < 0.7:
            # An outage far beyond the time of faults would only be ended by `calm`, or outlast the test's patience.
            reachable_us = [time_us for time_us in self._timeouts_us() if 0 < time_us <= self._request.lasts_us]
            timeout_us = self._rng.choice(sorted({unreachable_us, *reachable_us}))
        return round(timeout_us * self._rng.choice((0.8, 0.97, 1.03, 1.2)))

    def _timeouts_us(self) -> list[int]:
        sim = self._sim
        timeouts_ms = [
            sim.registry_settings.timing.election_max_ms,
            sim.master_settings.offer_timeout_ms,
            sim.master_settings.reregister_window_ms,
        ]
        for agent in sim.agents:
            settings = agent.settings
            timeouts_ms += [
                settings.update_retry_ms,
                settings.executor_registration_timeout_ms,
                settings.executor_reregistration_timeout_ms,
            ]
        timeouts_ms += [round(mine.framework.failover_timeout_s * 1_000) for mine in sim.frameworks if mine.up]

        network = self._world.network.settings
        timeouts_us = [network.silence_us, network.connect_timeout_us, *(time_ms * 1_000 for time_ms in timeouts_ms)]
        if "program0" in self._world.hosts:
            timeouts_us.append(sim.user_actors.tenure_us)
        return timeouts_us

    def _kind_of(self, name: str) -> HostKind | None:
        """Return what runs on a host; None for one that is spared, as are the clients that a workload starts."""
        sim = self._sim
        request = self._request
        if any(master.name == name for master in sim.masters[: request.masters]):
            return "master"
        if any(agent.name == name for agent in sim.agents[: request.agents]):
            return "agent"
        if any(framework.name == name for framework in sim.frameworks[: request.frameworks]):
            return "framework"

        machine, _, _ = name.rpartition("-executor")
        if machine and self._kind_of(machine):
            return "executor"
        return "program" if name.startswith("program") else None


def _subject_of(event: Event) -> str:
    """Return what an event is about, without its ids: `timer`, `Offers`, `Update FINISHED`."""
    if event.message is None:
        return event.kind
    state = getattr(getattr(event.message, "status", None), "state", "")
    return f"{type(event.message).__name__} {state}"
