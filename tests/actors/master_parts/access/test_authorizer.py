"""Which messages are change requests, and what their lines in the audit log say."""

import pytest

from mesos_actor.protocol.ids import OperationId, Principal
from mesos_actor.protocol.messages.access import AccessTable
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.jobs import StoredJob
from mesos_actor.protocol.messages.scheduler import Subscribe, Teardown
from mesos_actor.protocol.messages.values import FrameworkInfo
from tests.actors.master_world import World


def audited(world: World) -> list[str]:
    return [line.order.split()[0] for line in world.master.cluster.audit.lines(None, ())]


@pytest.mark.parametrize(
    ("principal", "data", "expected"),
    [
        ("ann", b'{"do":"locate"}', []),
        ("eve", b'{"do":"locate"}', ["Locate"]),
        ("ann", b'{"do":"stop"}', ["Stop"]),
        ("ann", b'{"do":"locate","do":"stop"}', ["Stop"]),
        pytest.param("ann", b'{"do":"spawn","code":"%s"}' % (b"x" * 50_000), ["Spawn"], id="long"),
    ],
)
def test_only_an_owners_lookup_of_actors_is_not_audited(principal: str, data: bytes, expected: list[str]) -> None:
    world = World()
    framework = world.framework(principal="ann")
    world.master.cluster.frameworks[framework].job = StoredJob("actors", "digest", 0)

    world.deliver("peer:c/client", Instruct(OperationId("o"), framework, data), principal)

    assert audited(world) == expected


@pytest.mark.parametrize(("sender", "expected"), [("f", []), ("before", ["Teardown"]), ("after", ["Teardown"])])
def test_a_teardown_is_a_change_request_unless_the_framework_ends_itself(sender: str, expected: list[str]) -> None:
    world = World()
    _, framework, _ = map(world.framework, ("before", "f", "after"))

    world.deliver(f"peer:{sender}/framework", Teardown(framework))

    assert audited(world) == expected


@pytest.mark.parametrize(("sender", "expected"), [("cluster", "ann"), ("eve", "eve")])
def test_only_a_gateway_subscribes_in_the_name_of_another(sender: str, expected: str) -> None:
    world = World()
    world.master.cluster.access.load(AccessTable(enforced=True))

    world.deliver("peer:f/framework", Subscribe(FrameworkInfo("f", principal=Principal("ann"))), sender)

    assert [line.principal for line in world.master.cluster.audit.lines(None, ())] == [expected]
