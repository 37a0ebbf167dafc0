"""What an operator reads when a plan for a reservation cannot be made."""

import pytest

from mesos_actor.actors.reservations.plans import select
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.bundle import Resources


def test_asking_for_more_than_is_unused_names_both_sizes() -> None:
    with pytest.raises(InvalidInput, match=r"mem:2GiB is more than is unused there \(mem:512MiB\)"):
        select(Resources.of(cpus=1, mem=512), Resources.of(mem=2048))
