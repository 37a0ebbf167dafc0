"""The operator API: reads, requests to the master, streams of events, and what the cluster cannot do."""

from typing import Any

import pytest

from mesos_actor.features.mesos_api.encoding.codec import PROTOBUF, read_json, read_protobuf, write_protobuf
from mesos_actor.features.mesos_api.master import event_streams
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.task_state import TaskState
from tests.features.gateway.gateway_cluster import Cluster

SUBSCRIBE = b'{"type":"SUBSCRIBE"}'


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def listen(cluster: Cluster) -> int:
    return cluster.begin("/api/v1", SUBSCRIBE, "POST", content_type="application/json")


def words(events: list[dict[str, Any]]) -> list[str]:
    """Types, of tasks with their states."""
    found = []
    for event in events:
        payload = event.get(event["type"].lower(), {})
        state = payload.get("task", payload).get("state", "")
        found.append(f"{event['type']} {state}".strip())
    return found


def test_a_listener_is_told_everything_and_then_each_change(cluster: Cluster) -> None:
    first = listen(cluster)
    subscribed, heartbeat = cluster.told(first)
    assert list(subscribed["subscribed"]) == ["get_state", "heartbeat_interval_seconds"]
    assert heartbeat == {"type": "HEARTBEAT"}

    framework, agent_id = cluster.world.run()
    cluster.world.update(framework, agent_id, TaskState.RUNNING)
    second = listen(cluster)
    assert words(cluster.told(first)) == [
        "AGENT_ADDED",
        "FRAMEWORK_ADDED",
        "TASK_ADDED TASK_STAGING",
        "TASK_UPDATED TASK_RUNNING",
    ]
    state = cluster.told(second)[0]["subscribed"]["get_state"]
    assert [task["state"] for task in state["get_tasks"]["tasks"]] == ["TASK_RUNNING"]

    assert cluster.call("TEARDOWN", {"framework_id": {"value": framework}}).status == 200
    ends = ["TASK_UPDATED TASK_KILLED", "FRAMEWORK_REMOVED"]
    assert words(cluster.told(first)) == ends
    assert words(cluster.told(second)) == ends


def test_a_stream_lives_by_heartbeats_until_its_client_goes(cluster: Cluster) -> None:
    exchange = listen(cluster)
    cluster.told(exchange)
    cluster.advance(30_000)
    assert words(cluster.told(exchange)) == ["HEARTBEAT"] * 2

    cluster.hang_up(exchange)
    cluster.advance(60_000)
    assert cluster.to_http == []


def test_streams_end_when_another_master_leads(cluster: Cluster) -> None:
    exchange = listen(cluster)
    cluster.told(exchange)

    cluster.world.start()
    cluster.advance(20_000)

    assert cluster.to_http[-1].last
    assert cluster.told(listen(cluster))[0]["type"] == "SUBSCRIBED"


def test_the_oldest_listener_makes_space(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(event_streams, "MAX_STREAMS", 2)
    exchanges = [listen(cluster) for _ in range(3)]

    assert list(cluster.gateway.streams.open) == exchanges[1:]


def test_an_agent_is_marked_gone_by_the_master(cluster: Cluster) -> None:
    framework, agent_id = cluster.world.run()

    assert cluster.call("MARK_AGENT_GONE", {"agent_id": {"value": "nope"}}).status == 404
    assert cluster.call("MARK_AGENT_GONE", {"agent_id": {"value": agent_id}}, principal="alice").status == 403
    assert cluster.call("MARK_AGENT_GONE", {"agent_id": {"value": agent_id}}).status == 200
    assert cluster.call("MARK_AGENT_GONE", {"agent_id": {"value": agent_id}}).status == 200

    assert cluster.call("GET_AGENTS").text == '{"type":"GET_AGENTS","get_agents":{"agents":[],"recovered_agents":[]}}'
    (task,) = cluster.call("GET_TASKS").json["get_tasks"]["completed_tasks"]
    assert task["framework_id"]["value"] == framework
    assert task["state"] == "TASK_GONE_BY_OPERATOR"
    assert task["statuses"][-1]["source"] == "SOURCE_MASTER"
    assert task["statuses"][-1]["reason"] == "REASON_AGENT_REMOVED_BY_OPERATOR"


@pytest.mark.parametrize(
    ("kind", "payload", "status"),
    [
        ("UPDATE_MAINTENANCE_SCHEDULE", {"schedule": {}}, 200),
        ("STOP_MAINTENANCE", {"machines": [{"hostname": "h"}]}, 400),
        ("UNKNOWN", {}, 501),
        ("REACTIVATE_AGENT", {"agent_id": {"value": "AGENT"}}, 400),
        ("RESERVE_RESOURCES", {"agent_id": {"value": "AGENT"}, "resources": []}, 400),
        ("GROW_VOLUME", {"volume": {"name": "d", "type": "SCALAR"}, "addition": {"name": "d", "type": "SCALAR"}}, 400),
    ],
)
def test_what_the_cluster_cannot_do_is_refused_and_changes_nothing(
    cluster: Cluster, kind: str, payload: dict[str, Any], status: int
) -> None:
    _, agent_id = cluster.world.run()
    if payload.get("agent_id"):
        payload = payload | {"agent_id": {"value": agent_id}}
    before = cluster.call("GET_STATE").body

    assert cluster.call(kind, payload).status == status
    assert cluster.call("GET_STATE").body == before


@pytest.mark.parametrize("kind", ["GET_STATE", "GET_ROLES", "GET_WEIGHTS", "GET_MASTER", "GET_VERSION", "GET_FLAGS"])
def test_protobuf_says_the_same_as_json(cluster: Cluster, kind: str) -> None:
    framework, agent_id = cluster.world.run()
    cluster.world.update(framework, agent_id, TaskState.RUNNING)
    cluster.call("UPDATE_WEIGHTS", {"weight_infos": [{"role": "w", "weight": 2}]})
    headers = {"content_type": PROTOBUF, "accept": PROTOBUF}

    answer = cluster.ask("/api/v1", write_protobuf("master.Call", {"type": kind}), "POST", **headers)

    assert answer.headers["Content-Type"] == PROTOBUF
    expected = without_empty_lists(read_json("master.Response", cluster.call(kind).body))
    assert read_protobuf("master.Response", answer.body) == expected


def without_empty_lists(value: Any) -> Any:
    """Protobuf has none."""
    if isinstance(value, dict):
        return {name: without_empty_lists(one) for name, one in value.items() if one != []}
    return [without_empty_lists(one) for one in value] if isinstance(value, list) else value


def test_a_request_that_the_leader_cannot_read_or_refuses_late_does_not_hide_the_leader() -> None:
    cluster = Cluster()
    refused = cluster.call("UPDATE_WEIGHTS", {"weight_infos": [{"role": "r" * 1_001, "weight": 1}]})
    leader = cluster.gateway.feed.leader

    cluster.tell(leader, Refused("unauthorized", "no", about="SetRoleWeight"))

    assert refused.status == 400 and cluster.gateway.feed.leader == leader != ""
