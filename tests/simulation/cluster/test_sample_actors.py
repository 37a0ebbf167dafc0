"""The sample program of drawn plans does not take a rightful refusal for a fault."""

import pytest

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster.workload import UseActors
from mesos_actor.simulation.runs.trial import ClusterShape, Trial, play
from mesos_actor.simulation.world.faults import FullDisk


@pytest.mark.slow
@pytest.mark.parametrize("start_s", [2, 14])
def test_it_spawns_again_once_the_masters_disk_has_space(start_s: int) -> None:
    full_disk = FullDisk("master", SECOND_US, 20 * SECOND_US)
    trial = Trial(
        shape=ClusterShape(masters=1, agents=1), work=(UseActors(start_s * SECOND_US, calls=2),), faults=(full_disk,)
    )

    assert play(trial).error is None
