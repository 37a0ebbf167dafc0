"""The lasting secrets of `env_file`: equal values share a name, and they stay as long as their owner has a job."""

from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import PutSecret, SecretValue
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.passed_variables import LASTING_PREFIX
from mesos_actor.testing import SimCluster, cluster
from tests.features.jobs.job_cluster import ask, data_of, rows, submit


def put(sim: SimCluster, name: str, value: bytes, user: str = "ann") -> str:
    request = PutSecret(OperationId(name), Role("*"), SecretValue(LASTING_PREFIX + name, value))
    return data_of(ask(sim, request, user)).removeprefix(LASTING_PREFIX)


def stored(sim: SimCluster) -> set[str]:
    return {row["name"].removeprefix(LASTING_PREFIX) for row in rows(sim, "secrets", "cluster")}


def test_only_an_owners_equal_values_share_a_name_also_under_the_next_leader() -> None:
    sim = cluster(agents=0)
    assert put(sim, "first", b"A=1") == "first"
    sim.masters[0].crash()
    sim.masters[0].start()
    sim.run(400)

    assert put(sim, "again", b"A=1") == "first"
    assert put(sim, "other", b"A=2") == "other"
    assert put(sim, "of-bob", b"A=1", "bob") == "of-bob"
    assert stored(sim) == {"first", "other", "of-bob"}


def test_values_stay_while_their_owner_has_a_job() -> None:
    sim = cluster(agents=0)
    put(sim, "of-ann", b"A=1")
    put(sim, "of-bob", b"A=1", "bob")
    job = submit(sim, "service", {"name": "web", "command": ["true"], "instances": 0}, "ann")
    sim.run(2_000)
    assert stored(sim) == {"of-ann"}

    data_of(ask(sim, Teardown(job, operation_id=OperationId("end")), "ann"))
    sim.run(120)
    assert stored(sim) == set()
