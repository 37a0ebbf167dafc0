"""Whatever one team's frameworks send, while processes crash: the invariants hold, and all tasks are counted."""

import random
from functools import partial

import pytest

from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.simulation import build
from mesos_actor.simulation.world.commands import Run, run_of
from mesos_actor.testing import SimCluster, cluster
from tests.actors.master_parts.scheduling.quotas import quota
from tests.fuzz.wild_framework import EXECUTORS, STUBBORN, WildExecutor, WildFramework
from tests.repetitions import thorough
from tests.simulation.checks.sharing_scene import set_quotas, submit
from tests.simulation.cluster.competing_teams import set_teams

HOST = "cpus:4;mem:4096;disk:10000;gpus:2;ports:[31000-31099]"
BY_TASK_ID = ("gangs-are-whole", "gangs-know-their-peers", "groups-share-their-fate")
"""Invariants that assume well-formed gangs and groups, whose ids and names are not used again."""
LAB_QUOTAS = ((), (quota("lab", "cpus:4;mem:4096", "cpus:9"),), (quota("lab/a", "cpus:2"),))


def run(launch: LaunchContainer) -> Run:
    return Run(duration_us=None, ignores_term=True) if launch.command.argv == (STUBBORN,) else run_of(launch)


def uncounted(sim: SimCluster) -> set[str]:
    """The launches that agents run, and for which the leader counts no resources."""
    frameworks, found = sim.leader.cluster.frameworks, set[str]()
    for agent in sim.agents:
        for one in agent.actor.workload.runs():
            if not one.stream.terminal and one.framework_id in frameworks:
                task = frameworks[one.framework_id].tasks.get(one.task.task_id)
                if task is None or not task.held or task.agent_id != agent.agent_id:
                    found.add(one.stream.run_id)
    return found


def play(seed: int) -> None:
    rng = random.Random(seed)
    sim = cluster(
        agents=3,
        masters=rng.choice((1, 3)),
        resources=HOST,
        seed=seed,
        runs=run,
        master={"preemption_max_grace_ms": 3_000},
        agent={"oversubscription_permille": rng.choice((0, 800))},
    )
    set_teams(sim)
    set_quotas(sim, quota("ads", "cpus:4;mem:4096"), *rng.choice(LAB_QUOTAS))
    for name in EXECUTORS:
        sim.add_executor(name, WildExecutor)
    for number in range(3):
        host = sim.world.add_host(f"wild{number}", principal="eve")
        host.spawn("wild", partial(WildFramework, sim, 10 * seed + number)).start()
    for step in range(9):
        if step % 3 == 0:
            submit(sim, 2, 1, "ads", by="ann", cpus=rng.choice((1, 2, 3)))
        sim.run(3)
        if (leader := sim.leading()) is not None:
            leader.check()
        if (victim := rng.choice((sim.leading_host(), rng.choice(sim.agents), None, None, None))) is not None:
            victim.crash()
            sim.run(0.5)
            victim.start()
    sim.run(12)
    before = uncounted(sim)
    sim.run(2)

    assert not before & uncounted(sim)
    assert len(sim.leader.cluster.agent_at) == len(sim.agents)


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, *thorough([0, *range(2, 60)])])
def test_random_messages_of_a_team_break_no_invariant(monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr(build, "INVARIANTS", [one for one in build.INVARIANTS if one.name not in BY_TASK_ID])

    play(seed)
