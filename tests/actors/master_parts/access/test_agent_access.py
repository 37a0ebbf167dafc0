"""What an agent adds to the resources of a team's container."""

import pytest

from mesos_actor.actors.agent_parts.agent_access import with_team_defaults
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.resources.bundle import Resources
from tests.protocol.access_rules import ACCESS

SETTINGS = AgentSettings(
    hostname="h", masters=(), resources=Resources.of(cpus=4, mem=1_000, disk=100_000), isolation="linux"
)


@pytest.mark.parametrize(
    ("owner", "access", "disk"), [("alice", ACCESS, 10_000), ("olga", ACCESS, 0), ("alice", Access(), 0)]
)
def test_only_a_teams_task_is_given_a_share_of_the_disk(owner: str, access: Access, disk: int) -> None:
    resources = with_team_defaults(Resources.of(cpus=1, mem=100), owner, access, SETTINGS)

    assert resources.disk_bytes() == disk << 20
