"""Carries out the faults in which other people take a task away, by the orders that those people would give."""

from __future__ import annotations

from ...actors.actor import SECOND_US
from ...protocol.messages.clients import KillByOperator
from ..world import faults
from . import workload
from .agents import FAULT_VARIABLE, SimAgent
from .cluster import SimCluster

RIVAL = "rival"
"""The user, and the prefix of the role, for whom tasks are preempted."""


def evict(sim: SimCluster, fault: faults.Eviction) -> bool:
    """Give the fault's orders. Returns False if its host has no registered agent, or no task to kill."""
    agent = next((agent for agent in sim.agents if agent.name == fault.host), None)
    if agent is None or not agent.agent_id:
        return False

    if isinstance(fault, faults.Kill):
        return _kill(sim, agent, fault.nth)
    if isinstance(fault, faults.Drain):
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
