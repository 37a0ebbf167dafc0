"""Plays the steps of a workload that add, drain and end hosts."""

from collections.abc import Iterator
from functools import partial

from mesos_actor.features.pools.spec import read_pool
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages import hosts
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.operations import ChangeResources, MoveVolume
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import reserve
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cloud import Weather
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.world.agent_ports import passes_by_default
from mesos_actor.simulation.world.health import Spell


class Hosts:
    """The player of those steps of a workload that add, drain and end simulated hosts."""

    def __init__(self, sim: Stage) -> None:
        self._sim = sim
        self._gone: set[int] = set()
        self._pools: list[tuple[str, OperationId]] = []
        self._removed: set[str] = set()
        self._is_watching = False
        self._has_set_weather = False

    def do(self, step: workload.OfHosts) -> None:
        """Carry out one step."""
        match step:
            case workload.AddAgent():
                self._add(step)
            case workload.DrainAgent():
                self._drain(step)
            case workload.RebootHost():
                agent = self._agent(step.agent)
                if agent is not None and not agent.settings.ephemeral:
                    agent.reboot(step.down_us / 1_000_000)
            case workload.MarkGone():
                self._write_off(step.agent)
            case workload.PlanMaintenance():
                self._plan_maintenance(step)
            case workload.FailProbes():
                self._fail_probes(step)
            case workload.FallSick():
                self._fall_sick(step)
            case workload.EndHost():
                self._end_host(step.notice_ms)
            case workload.ApplyPool():
                self._watch_ephemeral_hosts()
                pool = read_pool(step.file)
                request = self._sim.clients.ask(lambda operation_id: hosts.ApplyPool(operation_id, pool))
                self._removed.discard(pool.name)
                self._pools.append((pool.name, request))
            case workload.RemovePool():
                self._remove_pools()
            case workload.ReserveResources():
                self._reserve(step)
            case workload.MoveVolume():
                self._move(step)
            case workload.SetWeather():
                self._has_set_weather = True
                self._sim.cloud.weather = Weather(
                    boot_s=self._sim.cloud.weather.boot_s,
                    life_s=step.life_s,
                    refused_share=step.refused_share,
                    unanswered_share=step.unanswered_share,
                    dead_share=step.dead_share,
                    throttled_share=step.throttled_share,
                )

    def wind_up(self) -> None:
        """Let the provider work again, and remove the pools."""
        if self._has_set_weather:
            self._sim.cloud.weather = Weather(boot_s=self._sim.cloud.weather.boot_s)
        self._remove_pools()

    def still_rented(self) -> Iterator[str]:
        """Yield the names of the machines that still cost money, although their pool was removed."""
        return (name for name, instance in self._sim.cloud.running.items() if instance.pool.name in self._removed)

    def _remove_pools(self) -> None:
        while self._pools:
            self._remove_pool(*self._pools.pop())

    def _remove_pool(self, name: str, applied: OperationId) -> None:
        self._removed.add(name)
        clients = self._sim.clients
        clients.ask(lambda operation_id: hosts.RemovePool(operation_id, name) if clients.answer(applied) else None)

    def _agent(self, number: int) -> SimAgent | None:
        agents = self._sim.agents
        return agents[number % len(agents)] if agents else None

    def _add(self, step: workload.AddAgent) -> None:
        sim = self._sim
        resources = f"cpus:{step.cpus};mem:1024;ports:[1000-1099]"
        if step.lasts_us is None:
            sim.add_agent(resources, settings=sim.agent_settings)
            return
        self._watch_ephemeral_hosts()
        settings = {**sim.agent_settings, "ephemeral": True, "ends_us": sim.world.now_us + step.lasts_us}
        sim.add_agent(resources, settings=settings, invited=True)

    def _watch_ephemeral_hosts(self) -> None:
        """An ephemeral agent cannot be restarted, and its tasks end with it (docs/reference/hosts.md)."""

        def watch(agent: SimAgent) -> None:
            def switch_off(_kind: str) -> None:
                agent.host.gone = True
                agent.host.retired = True  # or the end of the fault would start the agent again
                self._sim.world.schedule.after(0, lambda: agent.crash(machine=True))

            if agent.settings.ephemeral:
                agent.host.when_down = switch_off

        if not self._is_watching:
            self._is_watching = True
            self._sim.when_agent_added.append(watch)

    def _end_host(self, notice_ms: int) -> None:
        sim = self._sim
        agent = next((agent for agent in sim.agents if agent.settings.ephemeral and agent.up), None)
        if agent is None:
            return

        def end() -> None:
            if agent.settings.hostname in sim.cloud.running:
                sim.cloud.end(agent.settings.hostname)
            agent.crash(machine=True)

        if notice_ms:
            agent.host.post("agent", hosts.HostEnding("spot", notice_ms))
        sim.world.schedule.after(notice_ms * 1_000, end)

    def _drain(self, step: workload.DrainAgent) -> None:
        """Cordon or drain the agent, unless it is down, and uncordon it later."""
        agent = self._agent(step.agent)
        if agent is None or not (agent_id := agent.agent_id):
            return
        clients = self._sim.clients
        drain = hosts.Drain(deadline_ms=step.deadline_ms, force=step.force) if step.evicts else None
        request = clients.ask(lambda operation_id: hosts.CordonAgent(operation_id, agent_id, "", drain))
        end_us = self._sim.world.now_us + step.lasts_us

        def uncordon(operation_id: OperationId) -> Message | None:
            is_due = self._sim.world.now_us >= end_us and clients.answer(request) is not None
            return hosts.UncordonAgent(operation_id, agent_id) if is_due else None

        clients.ask(uncordon)

    def _plan_maintenance(self, step: workload.PlanMaintenance) -> None:
        agent = self._agent(step.agent)
        if agent is None:
            return
        when = Unavailability((self._sim.world.now_us + step.in_us) * 1_000, step.lasts_us * 1_000)
        window = hosts.MaintenanceWindow((hosts.MachineId(agent.settings.hostname),), when)
        self._sim.clients.ask(lambda operation_id: hosts.ChangeMaintenance(operation_id, "add", (window,)))

    def _reserve(self, step: workload.ReserveResources) -> None:
        agent = self._agent(step.agent)
        if agent is not None and (agent_id := agent.agent_id):
            operation = reserve(Resources.parse(f"cpus:{step.cpus}"), step.role)
            self._sim.clients.ask(lambda operation_id: ChangeResources(operation_id, agent_id, (operation,)))

    def _move(self, step: workload.MoveVolume) -> None:
        agents = [agent for agent in self._sim.agents if agent.agent_id]
        for number, agent in enumerate(agents):
            for role, volume_id in agent.actor.resources.volumes:
                if volume_id == step.volume_id:
                    target = agents[(number + step.hops) % len(agents)].agent_id
                    request = partial(MoveVolume, role=role, volume_id=volume_id, source=agent.agent_id, target=target)
                    self._sim.clients.ask(request)
                    return

    def _fail_probes(self, step: workload.FailProbes) -> None:
        """Let the probes of one agent fail or hang for a time."""
        agent = self._agent(step.agent)
        if agent is None:
            return

        def probes(_request: object) -> bool | None:
            return None if step.hangs else False

        def recover() -> None:
            if agent.probes is probes:
                agent.probes = passes_by_default

        agent.probes = probes
        self._sim.world.kernel.trace.happened("fault", agent.name, detail=f"the probes of {agent.name} fail")
        self._sim.world.schedule.after(step.lasts_us, recover)

    def _fall_sick(self, step: workload.FallSick) -> None:
        agent = self._agent(step.agent)
        if agent is not None and agent.health.has_check:
            now_us = self._sim.world.now_us
            agent.health.spells.append(Spell(now_us, now_us + step.lasts_us, step.hangs))

    def _write_off(self, number: int) -> None:
        """Mark an agent gone, unless it is the last one, which is needed to finish the work."""
        agents = self._sim.agents
        number %= max(1, len(agents))
        if len(agents) - len(self._gone) < 2 or number in self._gone or not agents[number].agent_id:
            return
        self._gone.add(number)
        agent_id = agents[number].agent_id
        agents[number].host.gone = True
        self._sim.clients.ask(lambda operation_id: MarkAgentGone(operation_id, agent_id))
