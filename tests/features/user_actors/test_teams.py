"""Actors under an enforced access table, on a simulated cluster."""

import pytest

from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.jobs import ReadJob
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask
from tests.features.user_actors.samples import Ledger


@pytest.fixture
def teams() -> SimCluster:
    sim = cluster()
    rules = (
        AccessRule("ada", roles=(Role("ads"),), users=(":agent",)),
        AccessRule("wendy", roles=(Role("web"),), users=(":agent",)),
    )
    ask(sim, ChangeAccess(OperationId("teams"), rules, enforced=True), "cluster")
    return sim


def test_a_team_cannot_reach_the_actors_of_another(teams: SimCluster) -> None:
    ledger = teams.actors(role="ads").spawn(Ledger, name="books")
    assert ledger.ask(Ledger.append, 1).result() == 1
    (job,) = teams.leader.cluster.frameworks

    other = teams.actors(role="web", principal="wendy")
    with pytest.raises(NotFound):
        other.lookup("books")
    other.stop("books")
    payloads = (b'{"do": "show"}', b'{"do":"locate"}', b'{"do":"stop","token":"t","names":["books"]}')
    requests = [Instruct(OperationId(f"request-{n}"), job, data) for n, data in enumerate(payloads)]
    for request in (*requests, ReadJob(OperationId("read"), job, 0)):
        answer = ask(teams, request, "wendy")
        assert isinstance(answer, OperationResult | Refused)
        assert answer.reason == "unauthorized"

    assert ledger.ask(Ledger.append, 2).result() == 2


def test_a_refused_spawn_leaves_nothing_to_close(teams: SimCluster) -> None:
    actors = teams.actors(role="web")
    with pytest.raises(InvalidInput, match="may not use the role 'web'"):
        actors.spawn(Ledger)

    actors.close()
