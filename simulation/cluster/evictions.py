"""Injects evictions: faults in which an operator or another team takes a task away, by the requests that they would
really send.
"""

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.clients import KillByOperator
from mesos_actor.protocol.messages.hosts import ChangeMaintenance, MachineId, MaintenanceWindow
from mesos_actor.protocol.messages.operations import ChangeResources
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.resources.operations import destroy_volume, unreserve
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.agents import FAULT_VARIABLE, SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.world import faults

RIVAL = "rival"
"""The user, and the prefix of the role, for whom tasks are preempted."""
CLEARING_US = 5 * SECOND_US
"""How long an operator waits for the tasks to end, before releasing their reservations."""


def evict(sim: SimCluster, fault: faults.Eviction) -> bool:
    """Send the fault's requests. Returns False if its host has no registered agent, or nothing to take away."""
    agent = next((agent for agent in sim.agents if agent.name == fault.host), None)
    if agent is None or not agent.agent_id:
        return False

    if isinstance(fault, faults.Kill):
        return _kill(sim, agent, fault.nth)
    if isinstance(fault, faults.Unreserve):
        return _unreserve(sim, agent, fault.destroys_volumes)
    if isinstance(fault, faults.Maintain):
        _maintain(sim, agent, fault)
    elif isinstance(fault, faults.Drain):
        sim.play([workload.DrainAgent(0, sim.agents.index(agent), fault.lasts_us, force=True)])
    else:
        sim.play(_claim(agent, sim.world.elapsed_us + fault.lasts_us))
    return True


def _kill(sim: SimCluster, agent: SimAgent, nth: int) -> bool:
    runs = [run for run in agent.actor.workload.runs() if not run.stream.terminal]
    if runs:
        run = runs[nth % len(runs)]
        sim.clients.ask(lambda operation_id: KillByOperator(operation_id, run.task.task_id, run.framework_id))
    return bool(runs)


def _maintain(sim: SimCluster, agent: SimAgent, fault: faults.Maintain) -> None:
    def drain() -> None:
        if not sim.world.plan.calm:
            sim.play([workload.DrainAgent(0, sim.agents.index(agent), fault.lasts_us)])

    sim.world.schedule.after(fault.notice_us, drain)
    if not fault.notice_us:
        return

    start_us = sim.world.now_us + fault.notice_us
    machines = (MachineId(agent.settings.hostname),)
    window = MaintenanceWindow(machines, Unavailability(start_us * 1_000, fault.lasts_us * 1_000))
    announcement = sim.clients.ask(lambda operation_id: ChangeMaintenance(operation_id, "add", (window,)))

    def withdraw(operation_id: OperationId) -> ChangeMaintenance | None:
        is_due = sim.world.now_us >= start_us + fault.lasts_us and sim.clients.answer(announcement) is not None
        return ChangeMaintenance(operation_id, "cancel", machines=machines) if is_due else None

    sim.clients.ask(withdraw)


def reserved_by_frameworks(sim: SimCluster, host: str) -> Resources:
    """Return the volumes and the dynamic reservations that the roles of running frameworks have on this host."""
    agent = next(agent for agent in sim.agents if agent.name == host)
    if not agent.up:
        return Resources()
    resources = agent.actor.resources
    roles = {role for mine in sim.frameworks if mine.up for role in mine.framework.roles}
    changed = resources.total.without(resources.declared)
    return total(changed.reserved(role) for role in sorted(roles))


def _unreserve(sim: SimCluster, agent: SimAgent, destroys_volumes: bool) -> bool:
    agent_id = agent.agent_id
    reserved = reserved_by_frameworks(sim, agent.name)
    volumes = reserved.volumes()
    operations = [destroy_volume(volumes)] if volumes and destroys_volumes else []
    if reserved != volumes:
        operations.append(unreserve(reserved - volumes))
    if not operations:
        return False

    due_us = sim.world.now_us + CLEARING_US

    def release(operation_id: OperationId) -> ChangeResources | None:
        is_due = due_us <= sim.world.now_us < due_us + CLEARING_US and not sim.world.plan.calm
        return ChangeResources(operation_id, agent_id, tuple(operations)) if is_due else None

    sim.play([workload.DrainAgent(0, sim.agents.index(agent), 2 * CLEARING_US, force=True)])
    sim.clients.ask(release)
    return True


def _claim(agent: SimAgent, end_us: int) -> list[workload.AnyStep]:
    role = f"{RIVAL}-{end_us}"
    cpus = agent.settings.resources.millicpus() / 1_000
    task = {
        "name": "all",
        "command": ["sleep", str(end_us // SECOND_US + 1)],
        "env": {FAULT_VARIABLE: "preempt"},
        "cpus": cpus,
        "mem": 0,
        "constraints": [f"hostname=={agent.settings.hostname}"],
    }
    return [
        workload.SetQuota(0, role, guarantee_cpus=cpus),
        workload.RunJob(0, {"name": role, "role": role, "task": [task]}, RIVAL),
        workload.CancelJob(end_us, role),
        workload.SetQuota(end_us, role),
    ]
