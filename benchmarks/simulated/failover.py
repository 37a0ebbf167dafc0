"""Simulates the failover of a large cluster, with every master's measured CPU time added to its virtual clock.

    python -m benchmarks.simulated.failover [--agents 50000] [--tasks-per-agent 10] [--frameworks 10]

Three real masters serve the agents of emulated_agents.py, which search for the leader and retry as real agents do. The
tasks are put into the agents directly, and the first leader learns of them by a re-registration. scale_world.py lists
the other models. `registry.py reregister` measures the same with real processes.
"""

from __future__ import annotations

import argparse
import gc
import sys
from typing import NamedTuple

from benchmarks.cluster.emulated_agents import EmulatedAgent
from benchmarks.simulated.scale_world import AGENTS_A_HOST, EACH, Charged
from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import FrameworkId, Role, TaskId
from mesos_actor.protocol.messages.values import TaskReport
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.cluster import SimCluster

LIMIT_S = 120
STEP_S = 0.05


class Suppressed(Framework):
    """A framework that wants no offers."""

    failover_timeout_s = 3_600

    def on_start(self) -> None:
        self.suppress()


class BusyAgent(EmulatedAgent):
    """An emulated agent that has the tasks in `given` once it has joined."""

    given: tuple[TaskReport, ...] = ()

    def on_new_term(self, ctx: Context) -> None:
        if not self.held:
            self.held = {task.task_id: task for task in self.given}
            self.registration.find_leader(ctx, at_once=True)


class Failover(NamedTuple):
    """The figures from the leader's crash until the last agent has registered with the next leader."""

    took_s: float
    leader_cpu_s: float
    requests_per_agent: float
    known_tasks: int


def add_agents(sim: SimCluster, count: int, tasks_per_agent: int, owners: list[FrameworkId]) -> None:
    masters = tuple(master.address for master in sim.masters)
    for number, first in enumerate(range(0, count, AGENTS_A_HOST)):
        host = sim.world.add_host(f"agents{number}", node=f"tcp://10.1.{number // 250}.{number % 250}:5051")
        for n in range(first, min(count, first + AGENTS_A_HOST)):
            agent = BusyAgent(masters, f"agent{n}", count, hold=True)
            agent.given = tuple(
                TaskReport(owners[n % len(owners)], TaskId(f"t{n}-{k}"), EACH, Role("*"), TaskState.RUNNING)
                for k in range(tasks_per_agent)
            )
            host.spawn(agent.name, lambda agent=agent: agent, durable=True)  # type: ignore[misc]
        host.start()
        sim.run(STEP_S)


def measure(agents: int, tasks_per_agent: int, frameworks: int) -> Failover:
    """Crash the leader of such a cluster. Raises RuntimeError if the agents are not back within `LIMIT_S`."""
    sim = cluster(agents=0, masters=3, seed=0, invariants=False)
    sim.world.kernel.trace.happened = lambda *_, **__: None  # type: ignore[method-assign]
    for _ in range(frameworks):
        sim.add_framework(Suppressed)
    sim.run(5)
    add_agents(sim, agents, tasks_per_agent, list(sim.leader.cluster.frameworks))
    sim.run(1 + MasterSettings().ping_interval_ms / 1_000)
    old, began_s = sim.leading_host(), sim.now_s
    assert old is not None
    old.crash()
    charged = [Charged(sim.world, one.host.process) for one in sim.masters if one.up and one.host.process]
    EmulatedAgent.registered.clear()
    EmulatedAgent.attempts = 0
    while (back := max(EmulatedAgent.registered.values(), default=0)) < agents:
        if sim.now_s - began_s > LIMIT_S:
            raise RuntimeError(f"{back} agents are back after {LIMIT_S} s and {EmulatedAgent.attempts} requests")
        sim.run(STEP_S)
    tasks = sum(len(framework.tasks) for framework in sim.leader.cluster.frameworks.values())
    leader_cpu_s = max(one.spent_us for one in charged) / SECOND_US
    return Failover(sim.now_s - began_s, leader_cpu_s, EmulatedAgent.attempts / agents, tasks)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--agents", type=int, default=50_000)
    parser.add_argument("--tasks-per-agent", type=int, default=10)
    parser.add_argument("--frameworks", type=int, default=10)
    options = parser.parse_args()
    gc.disable()  # a master would be charged for the objects of the whole simulation
    result = measure(options.agents, options.tasks_per_agent, options.frameworks)
    print(
        f"{options.agents:,} agents with {result.known_tasks:,} tasks are back {result.took_s:.1f} s after the crash; "
        f"the new leader's CPU {result.leader_cpu_s:.1f} s; {result.requests_per_agent:.2f} requests for each agent; "
        f"leaders since the crash: {len(EmulatedAgent.registered)}"
    )
    if result.known_tasks != options.agents * options.tasks_per_agent:
        sys.exit("the new leader does not know all tasks")


if __name__ == "__main__":
    main()
