"""What one principal can make the leader hold and write."""

import pytest

from mesos_actor.actors.master_parts.access import secrets
from mesos_actor.actors.master_parts.access.auditor import MAX_OPERATOR_WRITES
from mesos_actor.protocol.audit import MAX_OWN_LINES
from mesos_actor.protocol.ids import OperationId, Role
from mesos_actor.protocol.messages.access import PutSecret, SecretValue
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.protocol.messages.registry import AppendAudit
from mesos_actor.protocol.messages.scheduler import Refused
from tests.actors.master_world import World

CLIENT = "peer:c/client"


def audit_writes(world: World) -> int:
    return sum(isinstance(one.command, AppendAudit) for one in world.master.led.registry.pending.all())


@pytest.mark.slow
def test_a_flood_of_refused_requests_has_one_write_and_bounded_lines() -> None:
    world = World()
    world.registry_answers = False
    for number in range(2 * MAX_OWN_LINES + 1):
        world.deliver(CLIENT, SetRoleWeight(OperationId(str(number)), Role("r"), 1), "eve")

    assert audit_writes(world) == 1 and not world.master.led.auditor.open
    assert len(world.master.cluster.audit.unwritten["eve"]) <= MAX_OWN_LINES


def test_an_operators_lines_do_not_wait_for_each_other_and_a_retry_adds_none() -> None:
    world = World()
    world.registry_answers = False
    for number in (*range(MAX_OPERATOR_WRITES + 4), 0, 1):
        world.deliver(CLIENT, SetRoleWeight(OperationId(str(number)), Role("r"), 1))

    assert audit_writes(world) == MAX_OPERATOR_WRITES
    assert len(world.master.cluster.audit.lines(None, ())) == MAX_OPERATOR_WRITES + 4


@pytest.mark.slow
def test_secrets_need_keys_and_few_may_wait_for_the_registry() -> None:
    world, value = World(), SecretValue("db", b"x")
    world.deliver(CLIENT, PutSecret(OperationId("first"), Role("r"), value), "eve")
    assert "--insecure" in world.one(CLIENT, Refused).text

    world.master.cluster.secrets.keys, world.registry_answers = lambda: [b"key"], False
    for number in range(secrets.MAX_PENDING + 1):
        world.deliver(CLIENT, PutSecret(OperationId(str(number)), Role("r"), value), "eve")
    assert world.one(CLIENT, Refused).reason == "full"
