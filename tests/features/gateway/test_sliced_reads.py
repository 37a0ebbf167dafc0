"""Large answers among several teams: built in slices, from the state of one moment."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from mesos_actor.features.gateway import pieces, slice_turns, sliced_reads
from mesos_actor.features.gateway.answers import JSON
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredState
from mesos_actor.features.mesos_api.encoding.media_types import PROTOBUF
from mesos_actor.features.mesos_api.master import event_streams
from mesos_actor.protocol.ids import AgentId, FrameworkId, Principal, Role, TaskId
from mesos_actor.protocol.messages.access import AccessRule, AccessTable
from mesos_actor.protocol.messages.http import HttpChunks, HttpResponse
from mesos_actor.protocol.messages.values import FrameworkInfo
from mesos_actor.protocol.messages.watching import Changes, FrameworkRow, TaskRow
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from tests.features.gateway.gateway_cluster import Cluster
from tests.features.mesos_api.agent.http_scene import Scene, on_executor, sleeper

LAB, EVE, TASKS = FrameworkId("lab-1"), Principal("eve"), 20
TABLE = AccessTable((AccessRule(EVE, roles=(Role("lab"),)), AccessRule("alice", roles=(Role("ads"),))), enforced=True)


@pytest.fixture(autouse=True)
def small_slices() -> Iterator[None]:
    """A slice encodes about three tasks."""
    with patch.object(pieces, "STEP_COST", 64), patch.object(sliced_reads, "SLICE_COST", 1_000):
        yield


def task(number: int) -> TaskRow:
    history = ((number, "STAGING", "", ""),)
    ids = LAB, TaskId(f"t{number}"), AgentId("a"), Role("lab")
    return TaskRow(number, *ids, TaskState.STAGING, Resources.of(mem=1), history)


def state_of(cluster: Cluster) -> MirroredState:
    return cluster.gateway.feed.mirror.state


def gateway() -> Cluster:
    """A gateway among teams, whose mirror has eve's tasks."""
    state = state_of(cluster := Cluster())
    cluster.leads = False
    state.access.load(TABLE)
    state.put_framework(FrameworkRow(LAB, FrameworkInfo("x", roles=(Role("lab"),), principal=EVE)))
    for number in range(TASKS):
        state.put_task(task(number))
    return cluster


def begin(cluster: Cluster, what: str, principal: str = EVE, accept: str = JSON) -> int:
    if what.startswith("/"):
        return cluster.begin(what, principal=principal)
    body = json.dumps({"type": what}).encode()
    return cluster.begin("/api/v1", body, "POST", principal, content_type=JSON, accept=accept)


def run_slices(cluster: Cluster, timer: str = sliced_reads.TIMER) -> int:
    """Run all slices, and return their number."""
    count = 0
    while cluster.timers.pop(timer, None):
        cluster._turn("on_timer", timer)
        count += 1
    return count


def answers(cluster: Cluster) -> dict[int, HttpResponse]:
    return {one.exchange: one for one in cluster.to_http if isinstance(one, HttpResponse)}


def change(cluster: Cluster, *added: TaskRow, removed: tuple[int, ...] = ()) -> None:
    mirror = cluster.gateway.feed.mirror
    changes = Changes(mirror.question.operation_id, mirror.term, 0, tasks=added, no_tasks=removed)
    cluster._turn("_tell", mirror.take(changes))


@pytest.mark.parametrize("accept", [JSON, PROTOBUF])
@pytest.mark.parametrize("what", ["GET_STATE", "/state?jsonp=f", "/tasks?order=asc"])
def test_a_large_answer_takes_many_slices_and_shows_the_moment_of_its_start(what: str, accept: str) -> None:
    alone = gateway()
    state_of(alone).access.load(AccessTable())
    exchange = begin(alone, what, accept=accept)
    cluster = gateway()
    with patch.object(sliced_reads, "MAX_JOINED_BYTES", 100):
        begin(cluster, what, accept=accept)
        change(cluster, task(TASKS), removed=(TASKS - 1,))
        assert run_slices(cluster) > 2

    assert b"".join(answers(cluster)[exchange].blocks) == answers(alone)[exchange].body != b""


def test_teams_take_turns_and_one_teams_reads_wait_for_each_other() -> None:
    cluster = gateway()
    first, gone, second = (begin(cluster, "GET_STATE") for _ in range(3))
    others = begin(cluster, "GET_STATE", "alice")
    cluster.hang_up(gone)
    with patch.object(sliced_reads, "MAX_READS_PER_TEAM", 2):
        refused = begin(cluster, "GET_STATE")
    run_slices(cluster)

    found = [(exchange, one.status) for exchange, one in answers(cluster).items() if exchange != refused]
    assert (found, answers(cluster)[refused].status) == ([(others, 200), (first, 200), (second, 200)], 503)
    assert LAB.encode() not in answers(cluster)[others].body


@pytest.mark.parametrize("what", ["GET_STATE", "SUBSCRIBE", "/state"])
def test_a_waiting_read_does_not_keep_the_body_of_its_request(what: str) -> None:
    cluster, body = gateway(), json.dumps({"type": what}).encode()
    references = sys.getrefcount(body)

    cluster.begin(what if what.startswith("/") else "/api/v1", body, "POST", EVE, content_type=JSON)

    assert sliced_reads.TIMER in cluster.timers and sys.getrefcount(body) == references


def test_events_wait_for_the_snapshot_of_their_stream() -> None:
    cluster = gateway()
    exchange = begin(cluster, "SUBSCRIBE")
    change(cluster, task(TASKS))
    assert not any(isinstance(one, HttpChunks) for one in cluster.to_http)
    run_slices(cluster)

    first, *others = cluster.told(exchange)
    assert len(first["subscribed"]["get_state"]["get_tasks"]["tasks"]) == TASKS
    assert [one["type"] for one in others] == ["HEARTBEAT", "TASK_ADDED"]


def test_a_stream_ends_if_too_many_events_wait_for_its_snapshot() -> None:
    cluster = gateway()
    exchange = begin(cluster, "SUBSCRIBE")
    change(cluster, replace(task(TASKS), labels={"a": "x" * 1_000}))
    with patch.object(event_streams, "MAX_HELD_BYTES", 1_000):
        change(cluster, task(TASKS + 1))
    run_slices(cluster)

    assert [one for one in cluster.to_http if isinstance(one, HttpChunks)] == [HttpChunks(exchange, last=True)]


@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("principal", [EVE, "cluster"])
def test_events_are_sent_in_slices_and_the_stream_ends_if_they_are_late(principal: str, is_late: bool) -> None:
    cluster = gateway()
    exchange = begin(cluster, "SUBSCRIBE", principal)
    run_slices(cluster)
    with patch.object(event_streams, "SLICE_COST", 1):
        change(cluster, *map(task, range(TASKS, TASKS + 3)))
        change(cluster, task(TASKS + 3))
        cluster.world.now_us += is_late * (event_streams.MAX_LAG_US + 1)
        count = run_slices(cluster, event_streams.SLICE_TIMER)

    added = [one["task_added"]["task"]["name"] for one in cluster.told(exchange)[2:]]
    if is_late:
        assert (added, cluster.gateway.streams.open) == (["t20"], {})
    else:
        assert (added, count) == (["t20", "t21", "t22", "t23"], 3)


def test_an_agent_builds_its_state_in_slices_too() -> None:
    scene = Scene(sleeper("a"), sleeper("b"), on_executor("c", "e"))
    whole = scene.call("GET_STATE").body, scene.get("/state", "alice").body
    scene.agent.actor.workload.access.load(TABLE)
    with patch.object(slice_turns, "GAP_US", 100_000):
        exchanges = scene.call("GET_STATE"), scene.get("/state", "alice")
        assert [one.status for one in exchanges] == [0, 0]
        scene.sim.run(3)

    assert tuple(one.body for one in exchanges) == whole


@pytest.mark.parametrize("table", [TABLE, AccessTable()], ids=["teams", "alone"])
@pytest.mark.parametrize("what", ["GET_STATE", "/state", "SUBSCRIBE", "event"])
def test_a_bug_in_a_read_ends_only_that_request(what: str, table: AccessTable) -> None:
    cluster = gateway()
    state_of(cluster).access.load(table)
    faulty = replace(task(TASKS), name=object())  # no encoder takes it
    if what != "event":
        state_of(cluster).put_task(faulty)
    exchange = begin(cluster, what.replace("event", "SUBSCRIBE"))
    run_slices(cluster)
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
    run_slices(cluster)

    assert answers(cluster)[exchange].status == 200
