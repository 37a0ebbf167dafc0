"""Drawn updates and rollbacks of a scheduler, with crashes: no task is cut short, and no outdated executor stays."""

import multiprocessing
import random
from concurrent.futures import ProcessPoolExecutor

import pytest

from mesos_actor import TaskState
from mesos_actor.testing import cluster
from tests.actors.sleepers import NewSleeper, Owner, Sleeper
from tests.simulation.planted.bugs import OF_EXECUTORS, Bug
from tests.simulation.planted.search import plant

SEEDS = range(8)
UPDATES = 5


def find_harm(seed: int) -> str:
    """Play the run of a seed. Returns what its author would complain of; empty if nothing."""
    rng = random.Random(seed)
    sim = cluster(agents=2, seed=seed)
    owner = sim.spawn(lambda: Owner(rng.choice((Sleeper, NewSleeper)), rng.uniform(0, 5), rng.uniform(5, 60)))
    sim.faults.crash(rng.choice(("master-0", "agent-0")), at_s=rng.uniform(5, 70), restart_after_s=1)
    for _ in range(UPDATES):
        sim.run(rng.uniform(3, 20))
        owner.crash()
        owner.start()
    sim.run(100)

    started = {status.task_id for status in owner.statuses if status.state is TaskState.RUNNING}
    finished = {status.task_id for status in owner.statuses if status.state is TaskState.FINISHED}
    assert started
    if started - finished:
        return "a task was cut short"

    executor_id = owner.framework.worker.executor_id
    current = {status.container_id for status in owner.statuses if status.executor_id == executor_id}
    if any(host.up and name not in current for name, host in sim.executor_hosts.items()):
        return "an outdated executor stays"
    return ""


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_drawn_updates_do_no_harm(seed: int) -> None:
    assert find_harm(seed) == ""


@pytest.mark.slow
@pytest.mark.parametrize("bug", OF_EXECUTORS, ids=lambda bug: bug.name)
def test_a_planted_bug_does_harm(bug: Bug) -> None:
    context = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, context, initializer=plant, initargs=(bug,)) as planted:
        assert any(planted.map(find_harm, SEEDS))
