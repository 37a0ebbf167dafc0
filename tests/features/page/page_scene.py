"""Teams and a service for the tests of the web page."""

from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import ask

SHOP = {"name": "shop", "role": "web", "instances": 2, "command": ["sleep", "9000"], "cpus": 1}


def make_teams(sim: SimCluster) -> None:
    rules = [
        AccessRule(name, users=(":agent",), roles=(Role(role),)) for name, role in (("ann", "web"), ("bob", "ads"))
    ]
    ask(sim, ChangeAccess(OperationId("teams"), tuple(rules)), "cluster")
