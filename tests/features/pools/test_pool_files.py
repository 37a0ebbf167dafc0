"""A mistake in a pool's file is refused, with its key."""

from typing import Any

import pytest

from mesos_actor.features.pools.spec import read_pool
from mesos_actor.protocol.errors import InvalidInput
from tests.features.pools.pool_cluster import FILE


@pytest.mark.parametrize(
    ("change", "start"),
    [
        ({"name": "Spot hosts"}, "name:"),
        ({"min": 4}, "min:"),
        ({"max": 10**30}, "max:"),
        ({"resources": "cpus:2"}, "resources:"),
        ({"attributes": "pool:other"}, "attributes:"),
        ({"idle_time": "0s"}, "idle_time:"),
        ({"boot_timeout": "soon"}, "boot_timeout:"),
        ({"idle_tme": "1m"}, "idle_tme: unknown key"),
        ({"commands": None}, "a pool needs exactly one provider"),
        ({"commands": {"launch": "up"}}, "commands.terminate: is missing"),
        ({"commands": {"launch": "up", "terminate": " "}}, "commands.terminate: is empty"),
    ],
)
def test_a_mistake_is_refused(change: dict[str, Any], start: str) -> None:
    with pytest.raises(InvalidInput, match=f"^{start}"):
        read_pool(FILE | change)
