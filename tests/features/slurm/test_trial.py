"""The estimate for `--test-only`."""

import msgspec
import pytest

from mesos_actor.features.slurm.listing import TRIAL_QUERY, Place
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import rows
from tests.features.slurm.simulated import FOREVER, listed, sbatch, slurm_cluster


def minutes_to_start(sim: SimCluster, principal: str, nice: int = 0) -> int:
    sim.run(1)
    demand = Demand(Role("*"), Resources.of(cpus=2, mem=64), count=1, time_limit_ms=600_000)
    (row,) = rows(sim, TRIAL_QUERY, principal, demand=msgspec.json.encode(demand).decode(), nice=str(nice))

    place = msgspec.convert(row, Place)
    assert place.start_us and len(place.hosts) == 1
    return round((place.start_us - sim.world.now_us) / 60e6)


@pytest.mark.slow
def test_a_trial_takes_its_place_in_the_queue_and_leaves_no_trace() -> None:
    sim = slurm_cluster(lambda _: FOREVER)
    assert minutes_to_start(sim, "ann") == 0

    for _ in range(6):
        sbatch(sim, "-c 2 -t 10")
    sim.run(3)
    before = listed(sim)

    assert minutes_to_start(sim, "ann") == 30
    assert minutes_to_start(sim, "ann", nice=-1) == 10
    assert minutes_to_start(sim, "bob") == 10
    assert listed(sim) == before
    sim.check()
