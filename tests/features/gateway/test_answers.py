"""A bug or an unusual row in a read ends at most that request."""

import json

import pytest
from msgspec.structs import replace

from mesos_actor.features.gateway.answers import JSON
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredState
from mesos_actor.protocol.ids import AgentId, FrameworkId, Principal, Role, TaskId
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.http import HttpChunks, HttpResponse
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import Changes, FrameworkRow, TaskRow
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from tests.features.gateway.gateway_cluster import Cluster

LAB, EVE, TASKS = FrameworkId("lab-1"), Principal("eve"), 20
TABLE = AccessTable((AccessRule(EVE, roles=(Role("lab"),)), AccessRule("alice", roles=(Role("ads"),))), enforced=True)


def task(number: int) -> TaskRow:
    history = ((number, "STAGING", "", ""),)
    ids = LAB, TaskId(f"t{number}"), AgentId("a"), Role("lab")
    return TaskRow(number, *ids, TaskState.STAGING, Resources.of(mem=1), history)


def state_of(cluster: Cluster) -> MirroredState:
    return cluster.gateway.feed.mirror.state


def gateway() -> Cluster:
    """A gateway with an access table, whose mirror has eve's tasks."""
    state = state_of(cluster := Cluster())
    state.access.load(TABLE)
    state.put_framework(FrameworkRow(LAB, FrameworkInfo("x", roles=(Role("lab"),), principal=EVE)))
    for number in range(TASKS):
        state.put_task(task(number))
    return cluster


def begin(cluster: Cluster, what: str) -> int:
    if what.startswith("/"):
        return cluster.begin(what, principal=EVE)
    body = json.dumps({"type": what}).encode()
    return cluster.begin("/api/v1", body, "POST", EVE, content_type=JSON)


def answers(cluster: Cluster) -> dict[int, HttpResponse]:
    return {one.exchange: one for one in cluster.to_http if isinstance(one, HttpResponse)}


def change(cluster: Cluster, *added: TaskRow, removed: tuple[int, ...] = ()) -> None:
    mirror = cluster.gateway.feed.mirror
    changes = Changes(mirror.question.operation_id, mirror.question.term, 0, tasks=added, no_tasks=removed)
    cluster._turn(cluster.gateway._tell, mirror.apply(changes))


@pytest.mark.parametrize("what", ["GET_STATE", "/state", "SUBSCRIBE", "event"])
def test_a_bug_in_a_read_ends_only_that_request(what: str) -> None:
    cluster = gateway()
    faulty = replace(task(TASKS), name=object())  # no encoder takes it
    if what != "event":
        state_of(cluster).put_task(faulty)
    exchange = begin(cluster, what.replace("event", "SUBSCRIBE"))
    if what == "event":
        change(cluster, faulty)

    last = [one for one in cluster.to_http if isinstance(one, HttpChunks | HttpResponse)][-1]
    assert last.exchange == exchange
    assert last.last if isinstance(last, HttpChunks) else last.status == 500
    assert cluster.gateway.streams.open == {} and cluster.ask("/health").status == 200


@pytest.mark.parametrize("what", ["GET_STATE", "/state", "/frameworks", "/state-summary"])
def test_a_framework_of_mesos_api_may_have_no_role(what: str) -> None:
    cluster = gateway()
    state_of(cluster).put_framework(FrameworkRow(LAB, FrameworkInfo("x", roles=(), principal=EVE, capabilities=())))
    exchange = begin(cluster, what)

    assert answers(cluster)[exchange].status == 200
