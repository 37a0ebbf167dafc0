"""Records the faults (troubles) around a simulated cluster, whether a fault plan has caused them or a test by hand."""

import math
from itertools import combinations, starmap

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.messages.health import rest_us
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cloud import Weather
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.judge.outages import LASTING_S, RECOVERY_S
from mesos_actor.simulation.judge.record import NEVER, Trouble, TroubleKind
from mesos_actor.simulation.recorder.ledger import seconds_of
from mesos_actor.simulation.world.agent_ports import passes_by_default
from mesos_actor.simulation.world.host import Host

FIRST_ELECTION_S = 3
"""The time within which a new cluster's first election does not count as a trouble."""
SLOW_DISK_US = 3 * SECOND_US
"""The duration of a write above which its host counts as in trouble."""
SLOW_HANDLER_US = SECOND_US
"""The time for each message above which a host counts as frozen, and not only as slow."""
MERGED_S = 5
"""The largest gap between two faulty messages of one host that count as one trouble."""


class Troubles:
    """A recorder of the periods in which faults affect one simulated cluster. Call `look` whenever such a period may
    have begun or ended.
    """

    def __init__(self, sim: SimCluster) -> None:
        self.gone_s: dict[str, float] = {}
        """Agent's host -> when it was switched off for good."""
        self.quit_s: dict[str, float] = {}
        """Lasting host -> `Host.quit_s`."""
        self._sim = sim
        self._all: list[Trouble] = []
        self._open: dict[tuple[TroubleKind, str, bool], Trouble] = {}
        self._last_message: dict[str, Trouble] = {}
        self._slow: dict[str, Trouble] = {}
        self._boots: dict[str, str] = {}
        self._term = 0
        self._looked_s = 0.0
        #: The majorities of the masters that work and reach each other, and since when these have been the same.
        self._majorities: list[tuple[str, ...]] = []
        self._majorities_since_s = 0.0

        network = sim.world.network
        tell_kernel = network.on_fault

        def on_fault(source: str, destination: str, frame: bytes) -> None:
            tell_kernel(source, destination, frame)
            self._note_message(source)
            self._note_message(destination)

        network.on_fault = on_fault

    def _note_message(self, host: str) -> None:
        now_s = self._sim.now_s
        last = self._last_message.get(host)
        if last is None or last.end_s < now_s - MERGED_S:
            last = self._last_message[host] = Trouble(TroubleKind.MESSAGE, host, now_s)
            self._all.append(last)
        last.end_s = now_s

    def note_exit(self, agent: SimAgent) -> None:
        """An ephemeral agent that has left in order is no trouble."""
        if agent.settings.ephemeral:
            self.gone_s.setdefault(agent.name, self._sim.now_s)
        elif not agent.host.told_to_stop and all(stop.power_off_us < self._sim.world.now_us for stop in agent.stops):
            self.quit_s[agent.name] = self._sim.now_s

    def note_moment(self, host: str) -> None:
        """Note a trouble that is over at once, such as a connection that was reset."""
        is_agent = any(agent.name == host for agent in self._sim.agents)
        kind, host = (TroubleKind.AWAY, host) if is_agent else (TroubleKind.LEADER, "")
        self._all.append(Trouble(kind, host, self._sim.now_s, self._sim.now_s))

    def look(self) -> None:
        """Open and close troubles by the present state of the world."""
        sim = self._sim
        leader = sim.leading_host()
        sound = self._find_sound_masters()
        masters = sound or [master.name for master in sim.masters if master.up]
        if leader and (leader.name in sound or not sound):
            masters = [leader.name]
        for agent in sim.agents:
            if agent.name not in self.gone_s:
                self._look_at_agent(agent, masters)

        for host in sim.world.hosts.values():
            if host.slowness or host.name in self._slow:
                self._look_at_speed(host)

        term = leader.newest_term if leader else self._term
        if self._term not in (0, term) and not sound:
            self._all.append(Trouble(TroubleKind.LEADER, "", self._looked_s, sim.now_s))
        self._term = term
        self._looked_s = sim.now_s

        programs = [mine.host for mine in sim.frameworks if not mine.ended and mine.host.incarnation]
        programs += leader.schedulers.running.values() if leader and leader.name in masters else ()
        is_led = leader is not None and self._works(leader.host, []) and self._has_majority(leader.name)
        lacks_leader = not is_led and not sound
        self._set(TroubleKind.LEADER, "", lacks_leader or not all(self._works(host, masters) for host in programs))
        weather = sim.cloud.weather
        # A host that dies, or never boots, is a matter of that one host.
        working = Weather(boot_s=weather.boot_s, life_s=weather.life_s, dead_share=weather.dead_share)
        working.throttled_share = weather.throttled_share  # a pool repeats such calls, so they excuse nothing
        self._set(TroubleKind.PROVIDER, "", weather != working)

    def _find_sound_masters(self) -> list[str]:
        """Return the masters that have long been able to lead beside a fault of the others. The want of a leader is
        then no excuse. Returns none if there is no such fault."""
        masters = self._sim.masters
        if len(masters) < 3:
            return []

        network = self._sim.world.network
        working = [master.name for master in masters if self._works(master.host, [])]
        size = len(masters) // 2 + 1
        majorities = list(combinations(working, size))
        if network.has_cuts:
            majorities = [names for names in majorities if not any(starmap(network.is_cut, combinations(names, 2)))]
        if majorities != self._majorities:
            self._majorities = majorities
            self._majorities_since_s = self._sim.now_s

        is_lasting = self._sim.now_s >= self._majorities_since_s + LASTING_S - RECOVERY_S
        if not is_lasting or len(majorities) == math.comb(len(masters), size):
            return []
        return [name for name in working if any(name in names for names in majorities)]

    def _has_majority(self, leader: str) -> bool:
        masters = self._sim.masters
        return 2 * sum(self._works(master.host, [leader]) for master in masters) > len(masters)

    def _look_at_agent(self, agent: SimAgent, masters: list[str]) -> None:
        name = agent.name
        now_s = self._sim.now_s
        is_lost = not agent.host.up and (agent.host.gone or agent.settings.ephemeral)
        is_silent = not self._answers(agent.host, masters) or not agent.up or agent.does_launcher_wait_for_disk
        is_hampered = agent.host.disk_full or agent.is_launcher_stuck
        self._set(TroubleKind.AWAY, name, is_silent and not is_lost)
        self._set(TroubleKind.AWAY, name, is_hampered and not is_silent, is_heard=True)
        self._set(TroubleKind.LAUNCH, name, agent.probes is not passes_by_default and not is_lost)
        if is_lost:
            self.gone_s[name] = now_s
            self._all.append(Trouble(TroubleKind.LOSS, name, now_s, now_s))
        elif self._boots.get(name, "") != agent.survivors.boot_id:
            self._boots[name] = agent.survivors.boot_id
            self._all.append(Trouble(TroubleKind.AWAY, name, self._looked_s, now_s, is_power_cut=True))

    def _look_at_speed(self, host: Host) -> None:
        costs_s = (host.slow_sync_us / SECOND_US, host.slow_handler_us / SECOND_US)
        known = self._slow.get(host.name)
        if known is not None and (known.sync_s, known.handler_s) != costs_s:
            self._slow.pop(host.name).end_s = self._sim.now_s
        if host.slowness and host.name not in self._slow:
            sync_s, handler_s = costs_s
            trouble = Trouble(TroubleKind.SLOW, host.name, self._sim.now_s, sync_s=sync_s, handler_s=handler_s)
            self._slow[host.name] = trouble
            self._all.append(trouble)

    def _works(self, host: Host, peers: list[str]) -> bool:
        return self._answers(host, peers) and not host.disk_full

    def _answers(self, host: Host, peers: list[str]) -> bool:
        world = self._sim.world
        is_frozen = host.paused_until_us > max(world.now_us, host.busy_until_us) + world.kernel.settings.sync_us * 10
        is_frozen |= host.slow_handler_us > SLOW_HANDLER_US or host.slow_sync_us > SLOW_DISK_US
        is_cut = world.network.has_cuts and any(world.network.is_cut(host.name, peer) for peer in peers)
        waits_for_space = host.disk_full and not host.reserve and host.disk.written > host.disk.synced
        is_disk_stuck = waits_for_space or host.disk.free_at_us > world.now_us + SLOW_DISK_US + host.slow_sync_us
        return host.up and not (is_frozen or is_cut or is_disk_stuck)

    def _set(self, kind: TroubleKind, host: str, is_there: bool, *, is_heard: bool = False) -> None:
        key = (kind, host, is_heard)
        if is_there and key not in self._open:
            self._open[key] = Trouble(kind, host, self._sim.now_s, is_heard=is_heard)
            self._all.append(self._open[key])
        elif not is_there and key in self._open:
            self._open.pop(key).end_s = self._sim.now_s

    def _rests_of(self, host: str) -> list[Trouble]:
        """A rest begins when the host is back, which is at the end of the absence that has the power cut."""
        absences = [trouble for trouble in self._all if (trouble.kind, trouble.host) == (TroubleKind.AWAY, host)]
        boots_us = []
        rests = []
        for cut in (trouble for trouble in absences if trouble.is_power_cut):
            back_s = max(absence.end_s for absence in absences if absence.start_s <= cut.end_s)
            if back_s == NEVER:
                break
            boots_us.append(round(back_s * SECOND_US))
            if length_us := rest_us(boots_us):
                rests.append(Trouble(TroubleKind.REST, host, back_s, back_s + length_us / SECOND_US))
        return rests

    def read(self) -> list[Trouble]:
        """Return all troubles up to now, in the order of their starts."""
        self.look()
        troubles = [trouble for trouble in self._all if not _is_first_election(trouble)]
        for agent in self._sim.agents:
            troubles += self._rests_of(agent.name)
            times_s = map(seconds_of, agent.survivors.spoilt_us)
            troubles += (Trouble(TroubleKind.LAUNCH, agent.name, time_s, time_s) for time_s in times_s)
            for wait in agent.survivors.images.waits:
                troubles.append(
                    Trouble(TroubleKind.PULL, agent.name, seconds_of(wait.start_us), seconds_of(wait.seen_us))
                )
        if any(host.clock_was_set for host in self._sim.world.hosts.values()):
            troubles.append(Trouble(TroubleKind.CLOCK, "", 0, NEVER))
        return sorted(troubles, key=lambda trouble: trouble.start_s)


def _is_first_election(trouble: Trouble) -> bool:
    """A new cluster has no leader in its first moments. That is no failure, from which it would have to recover."""
    return trouble.kind is TroubleKind.LEADER and trouble.end_s < FIRST_ELECTION_S
