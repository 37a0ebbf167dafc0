"""What operators request."""

from mesos_actor.protocol.ids import OperationId, Role, TaskId
from mesos_actor.protocol.messages.clients import KillByOperator, MarkAgentGone, SetRoleWeight
from mesos_actor.protocol.messages.scheduler import Teardown
from tests.actors.master_world import World


def test_the_log_says_who_sent_a_request() -> None:
    world = World()
    framework, agent_id = world.run()
    requests = (
        KillByOperator(OperationId("k"), TaskId("t")),
        SetRoleWeight(OperationId("w"), Role("ads"), 2_000),
        Teardown(framework, OperationId("f")),
        MarkAgentGone(OperationId("a"), agent_id),
    )
    for request in requests:
        world.deliver("peer:cli/client", request, principal="cluster")

    told = {line.event: line.fields["principal"] for line in world.logs if line.event.endswith("_by_order")}
    assert told == dict.fromkeys(
        ("killed_by_order", "weight_by_order", "torn_down_by_order", "gone_by_order"), "cluster"
    )


def test_a_framework_that_ends_itself_was_not_asked_to() -> None:
    world = World()
    framework = world.framework()
    world.deliver("peer:f/framework", Teardown(framework, OperationId("f")))

    assert "framework_removed" in {line.event for line in world.logs}
    assert not [line for line in world.logs if line.event.endswith("_by_order")]
