"""Which launches may still start."""

import pytest

from mesos_actor.isolation.pipeline.leases import Leases
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer, Lease
from mesos_actor.protocol.messages.values import Command
from mesos_actor.protocol.resources.bundle import Resources

LAUNCH = LaunchContainer(ContainerId("c"), FrameworkId("f"), Command(("true",)), Resources(), lease=Lease(1, 100))


@pytest.mark.parametrize(
    ("renewal", "now_us", "may_start"),
    [
        (None, 99, True),
        (None, 100, False),
        (Lease(1, 500, renewed_us=10), 499, True),
        (Lease(1, 500, renewed_us=10), 500, False),
        (Lease(2, 500, renewed_us=10), 99, False),
        (Lease(1, 50, renewed_us=10), 50, False),
        (Lease(2, 50, renewed_us=10), 20, False),
    ],
)
@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_launch_starts_only_within_a_lease_of_its_own_admission(
    renewal: Lease | None, now_us: int, may_start: bool, is_overtaken: bool
) -> None:
    leases = Leases()
    for lease in (renewal, LAUNCH.lease) if is_overtaken else (LAUNCH.lease, renewal):
        leases.note(lease)

    assert (leases.start_error(LAUNCH, now_us) is None) == may_start
