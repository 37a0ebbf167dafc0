"""Checks and sidecars under drawn faults."""

import random

import pytest

from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.specs.services import service_spec
from mesos_actor.simulation.build import cluster
from tests.repetitions import seeds
from tests.simulation.chaos import LaunchesToo, blows, chances, strike

CHECK = {"tcp": True, "port": 80, "consecutive_failures": 2}
POD = {
    "name": "pod",
    "cpus": 0.1,
    "instances": 2,
    "max_agent_losses": 0,
    "readiness_check": CHECK,
    "health_check": CHECK,
    "sidecar": [{"name": "side", "shell": "sleep 100000", "health_check": CHECK}],
}


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(daily=1, total=3))
def test_after_faults_exactly_the_wanted_groups_run_and_are_ready(seed: int) -> None:
    rng = random.Random(seed)
    sim = cluster(2, seed=seed, plan=LaunchesToo(seed, chances(rng)), master={"offer_timeout_ms": 5_000})
    service = sim.add_framework(lambda: Service(service_spec({**POD, "shell": "sleep 100000"})))
    work = batch_spec({"name": "b", "task": [{**POD, "shell": "sleep 9", "retries": 100}]})
    batch = sim.add_framework(lambda: Batch(work))
    results = [True, True, True, False, None]
    for agent in sim.agents:
        agent.probes = lambda _: rng.choice(results)

    strike(sim, blows(rng, list(sim.world.hosts), rng.randrange(12)))
    results[:] = [True]
    sim.calm()
    sim.run(30)

    def is_settled() -> bool:
        state = service.framework.state
        running = sorted(run.task.task_id for agent in sim.agents for run in agent.actor.workload.runs())
        wanted = sorted(task_id + ending for task_id in state.by_task for ending in ("", ":side"))
        return batch.ended and state.ready == 2 and running == wanted

    sim.until(is_settled, 1_200)
    assert batch.framework.state.outcome == "finished"
