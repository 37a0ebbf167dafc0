"""Assembles the record of one simulated cluster for the judge, from its processes, requests and faults."""

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.agent_parts.gpu_use import describe_cards
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.hosts import HostEnding
from mesos_actor.simulation.checks.base import ClusterInvariant
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cloud import Instance
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.masters import SimRestore
from mesos_actor.simulation.judge.record import (
    NEVER,
    Host,
    Record,
    Rental,
    Request,
    Restore,
    Sickness,
    Stop,
    VolumeCopy,
)
from mesos_actor.simulation.recorder.ledger import Ledger, ports_of, seconds_of
from mesos_actor.simulation.recorder.requests import Requests
from mesos_actor.simulation.recorder.troubles import Troubles
from mesos_actor.simulation.world.schedule import START_US
from mesos_actor.simulation.world.trace import Event


class Recorder:
    """The recorder of a simulated cluster's processes, requests and faults, for the judge. Create it before the cluster
    has an agent.
    """

    def __init__(self, sim: SimCluster) -> None:
        self._sim = sim
        settings = sim.master_settings
        silence_ms = (settings.max_missed_pings - 2) * settings.ping_interval_ms
        record = Record(
            end_s=0,
            epoch_s=START_US / SECOND_US,
            ephemeral_timeout_s=settings.ephemeral_timeout_ms / 1_000,
            short_outage_s=min(silence_ms, settings.reregister_window_ms / 2) / 1_000,
            outage_window_s=settings.outage_window_ms / 1_000,
            reregister_window_s=settings.reregister_window_ms / 1_000,
            quarantine_s=settings.quarantine_ms / 1_000,
            preemption_min_age_s=settings.preemption_min_age_ms / 1_000,
            preemption_max_grace_s=settings.preemption_max_grace_ms / 1_000,
            overdue_after_s=settings.overdue_after_ms / 1_000,
        )
        self.ledger = Ledger(sim)
        self.requests = Requests(sim, record)
        self.troubles = Troubles(sim)
        self._since_s: dict[str, float] = {}
        self._notices_s: dict[str, float] = {}
        sim.when_agent_added.append(lambda agent: self._since_s.update({agent.name: sim.now_s}))
        sim.world.listen(HostEnding, self._note_notice)

    def _note_notice(self, host: str, message: Message) -> None:
        assert isinstance(message, HostEnding)
        ends_s = self._sim.now_s + message.left_ms / 1_000
        self._notices_s[host] = min(ends_s, self._notices_s.get(host, NEVER))

    def read(self) -> Record:
        """Return the record up to now."""
        sim = self._sim
        troubles = self.troubles.read()
        processes = self.ledger.read()
        arrivals = (arrival for agent in sim.agents for arrival in agent.arrivals)
        return replace(
            self.requests.read(),
            end_s=sim.now_s,
            processes=processes,
            held_capacities=self.ledger.read_held_capacities(processes),
            launches=list(self.ledger.launches),
            checkpoint_sites=self.ledger.read_checkpoint_sites(),
            image_waits=self.ledger.read_image_waits(),
            hosts=[self._host_of(agent) for agent in sim.agents],
            guests=sim.guests,
            troubles=troubles,
            volume_copies=[VolumeCopy(made.original, made.copy, seconds_of(made.began_us)) for made in arrivals],
            sicknesses=[sickness for agent in sim.agents for sickness in _sicknesses_of(agent)],
            rentals=[_rental_of(instance) for instance in sim.cloud.instances],
            restores=[self._restore_of(restore) for restore in sim.masters[0].restores],
        )

    def _restore_of(self, restore: SimRestore) -> Restore:
        lost_s = seconds_of(restore.imported_us)
        releases = (request for request in self.requests.releases() if request.done_s > lost_s)
        return Restore(seconds_of(restore.backup_us), lost_s, next(releases, Request(sent_s=NEVER)))

    def _host_of(self, agent: SimAgent) -> Host:
        settings = agent.settings
        readings = agent.health.readings
        of_gpus = describe_cards(readings.cards.values() if readings else ())
        attributes = {attribute.name: attribute.value for attribute in (*of_gpus, *settings.attributes)}
        return Host(
            name=agent.name,
            amounts=settings.resources.scalars(),
            ports=frozenset(ports_of(settings.resources)),
            attributes=attributes | {"hostname": settings.hostname, "isolation": settings.isolation},
            is_ephemeral=settings.ephemeral,
            since_s=self._since_s[agent.name],
            ends_s=min(seconds_of(settings.ends_us or None), self._notices_s.get(agent.name, NEVER)),
            gone_s=self.troubles.gone_s.get(agent.name, NEVER),
            quit_s=self.troubles.quit_s.get(agent.name, NEVER),
            stops=tuple(Stop(seconds_of(stop.start_us), seconds_of(stop.power_off_us)) for stop in agent.stops),
            remembered_ends=settings.max_completed_tasks - settings.max_completed_tasks // 10,
            gpu_losses_s=tuple(map(seconds_of, agent.health.gpu_losses_us)),
            refusals=tuple((line, seconds_of(time_us)) for line, time_us in agent.checkpoints.refusals.values()),
            keeps_files_s=settings.gc_delay_ms / 1_000,
        )


def _sicknesses_of(agent: SimAgent) -> list[Sickness]:
    notice_s = (agent.settings.health_check_interval_ms + agent.settings.health_check_timeout_ms) / 1_000
    return [
        Sickness(agent.name, seconds_of(spell.start_us), seconds_of(spell.end_us), notice_s)
        for spell in agent.health.spells
    ]


def _rental_of(instance: Instance) -> Rental:
    return Rental(
        pool=instance.pool.name,
        host="" if instance.agent is None else instance.agent.name,
        start_s=seconds_of(instance.since_us),
        end_s=seconds_of(instance.ended_us),
        is_lost=instance.ended_us is not None and not instance.is_terminated,
    )


class TroubleWatch(ClusterInvariant):
    """A pseudo-invariant that makes the recorder poll the simulated cluster once a second, and whenever a process or a
    link has changed. It has no name, because it finds no violation itself.
    """

    looks_at = (
        "timer batch",
        "start",
        "exit",
        "failed",
        "crash",
        "waits",
        "pause",
        "cut",
        "heal",
        "stall",
        "break",
        "fault",
    )

    def __init__(self, sim: SimCluster, recorder: Recorder) -> None:
        super().__init__(sim)
        self._recorder = recorder

    def look(self, event: Event) -> None:
        troubles = self._recorder.troubles
        if event.kind == "timer":
            self._recorder.requests.look()
        elif event.kind == "break":
            troubles.note_moment(event.host)
        elif event.kind == "exit" and (agent := self.agent_on(event.host)):
            troubles.note_exit(agent)
        troubles.look()
