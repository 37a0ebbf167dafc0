"""Teams with secrets under three simulated masters."""

from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import PutSecret, SecretValue
from mesos_actor.testing import SimCluster, cluster
from tests.simulation.cluster.competing_teams import set_teams

YEAR_MS = 365 * 24 * 3_600_000


def secret(name: str, role: str = "lab") -> PutSecret:
    return PutSecret(OperationId(name), Role(role), SecretValue(name, b"x"))


def three_masters(**settings: int) -> SimCluster:
    sim = cluster(agents=0, masters=3, master=settings)
    set_teams(sim)
    return sim
