"""The scheduler API as HTTP clients see it: a gateway's actors between a pretended HTTP server and leader."""

from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import (
    OfferId,
    UpdateId,
    local,
)
from mesos_actor.protocol.messages.http import HttpGone, HttpResponse
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Acknowledge,
    Offers,
    Refused,
    Rescind,
    Unsubscribe,
)
from mesos_actor.protocol.ownership import PREEMPTION
from mesos_actor.protocol.task_state import Reason, Source, TaskState
from tests.features.mesos_api.scheduler.scheduler_bench import FRAMEWORK, INFO, MASTERS, Bench, offer, update


@pytest.fixture
def bench() -> Bench:
    return Bench()


SUBSCRIBE = {"type": "SUBSCRIBE", "subscribe": {"framework_info": INFO}}


@pytest.mark.parametrize(
    ("body", "headers", "expected"),
    [
        (
            SUBSCRIBE,
            {"content_type": "text/plain"},
            (415, "Expecting 'Content-Type' of application/json or application/x-protobuf"),
        ),
        (b"{", {}, (400, "Failed to parse body into JSON: syntax error at line 1 near: ")),
        (
            SUBSCRIBE,
            {"accept": "text/html"},
            (406, "Expecting 'Accept' to allow 'application/x-protobuf' or 'application/json'"),
        ),
        (SUBSCRIBE, {"mesos_stream_id": "x"}, (400, "Subscribe calls should not include the 'Mesos-Stream-Id' header")),
        (
            SUBSCRIBE | {"framework_id": {"value": "a"}},
            {},
            (400, "Failed to validate scheduler::Call: 'framework_id' differs from 'subscribe.framework_info.id'"),
        ),
        (
            {"type": "KILL", "kill": {"task_id": {"value": "t"}}},
            {},
            (400, "Failed to validate scheduler::Call: Expecting 'framework_id' to be present"),
        ),
        ({"type": "REVIVE", "framework_id": {"value": "nobody"}}, {}, (400, "Framework cannot be found")),
    ],
)
def test_malformed_requests_hear_mesos_own_words(
    bench: Bench, body: object, headers: dict[str, str], expected: tuple[int, str]
) -> None:
    assert bench.answer(bench.request(body, **headers)) == expected


@pytest.mark.parametrize(
    ("info", "text"),
    [
        ({"roles": ["a"]}, "'FrameworkInfo.roles' must not be set when the framework is not MULTI_ROLE capable"),
        (
            {"role": "a", "capabilities": [{"type": "MULTI_ROLE"}]},
            "'FrameworkInfo.role' must not be set when the framework is MULTI_ROLE capable",
        ),
        (
            {"roles": ["a", "a"], "capabilities": [{"type": "MULTI_ROLE"}]},
            "'FrameworkInfo.roles' contains duplicate items: { a }",
        ),
        ({"role": ".."}, "'FrameworkInfo.role' is not a valid role: Role '..' cannot include '..' as a component"),
        ({"failover_timeout": 1e300}, "The framework failover_timeout (1e+300) is invalid"),
    ],
)
def test_a_refused_subscription_is_a_stream_with_one_event(bench: Bench, info: dict[str, Any], text: str) -> None:
    bench.request({"type": "SUBSCRIBE", "subscribe": {"framework_info": INFO | info}})

    ((_, response),) = bench.take(HttpResponse)
    assert response.status == 200
    assert response.more is True
    assert bench.events() == [{"type": "ERROR", "error": {"message": text}}]


def test_a_subscription_begins_with_its_id_and_a_heartbeat(bench: Bench) -> None:
    bench.subscribed()

    first, second = bench.events()
    assert first["type"] == "SUBSCRIBED"
    assert first["subscribed"]["framework_id"] == {"value": FRAMEWORK}
    assert first["subscribed"]["heartbeat_interval_seconds"] == 15.0
    assert second == {"type": "HEARTBEAT"}


def test_calls_need_the_id_of_the_stream(bench: Bench) -> None:
    _, stream_id = bench.subscribed()
    call = {"type": "REVIVE", "framework_id": {"value": FRAMEWORK}}

    assert bench.answer(bench.request(call))[0] == 400
    assert "didn't match the stream ID" in bench.answer(bench.request(call, mesos_stream_id="other"))[1]
    assert bench.answer(bench.request(call, mesos_stream_id=stream_id)) == (202, "")


def test_an_offer_is_told_accepted_and_launched_upon(bench: Bench) -> None:
    name, stream_id = bench.subscribed()
    bench.events()
    bench.give(name, Offers((offer(),)))
    (event,) = bench.events()
    (told,) = event["offers"]["offers"]
    task = {
        "name": "t",
        "task_id": {"value": "t"},
        "agent_id": told["agent_id"],
        "command": {"value": "true"},
        "resources": told["resources"],
    }
    launch = {"type": "LAUNCH", "launch": {"task_infos": [task, task | {"agent_id": {"value": "other"}}]}}

    assert told["url"]["address"] == {"hostname": "h", "ip": "10.0.0.7", "port": 5051}
    assert bench.call(stream_id, "ACCEPT", offer_ids=[told["id"]], operations=[launch]) == 202
    ((_, accept),) = bench.take(Accept)
    (launched,) = accept.operations[0].tasks
    assert launched.task_id == "t"
    assert launched.resources == offer().resources
    assert launched.command.argv == ("true",)
    (refused,) = bench.events()
    status = refused["update"]["status"]
    assert status["state"] == "TASK_ERROR"
    assert status["reason"] == "REASON_TASK_INVALID"
    assert status["message"] == "Task uses invalid agent other while agent c-S0 is expected"


def test_updates_of_a_task_are_told_one_at_a_time(bench: Bench) -> None:
    name, stream_id = bench.subscribed()
    bench.events()
    bench.give(name, update(1, TaskState.RUNNING))
    bench.give(name, update(2, TaskState.FINISHED))
    states, acknowledged = [], []
    for _ in range(3):
        (event,) = bench.events()
        status = event["update"]["status"]
        states.append(status["state"])
        payload = {name: status[name] for name in ("agent_id", "task_id", "uuid")}
        bench.call(stream_id, "ACKNOWLEDGE", **payload)
        assert not bench.take(Acknowledge)
        bench.fire(name, "flush")
        acknowledged.append([message.update_id for _, message in bench.take(Acknowledge)])

    assert states == ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"]
    assert acknowledged == [[], ["t.0:1"], ["t.0:2"]]
    assert bench.events() == []


def test_an_update_that_comes_again_is_told_again_under_its_uuid(bench: Bench) -> None:
    name, _ = bench.subscribed()
    bench.events()
    told = []
    for _ in range(3):
        bench.give(name, update(1, TaskState.FAILED))
        bench.fire(name, "repeat")
        told.append(bench.events())
        bench.actors[name][1].now_us += 6_000_000

    assert told[0] == told[2]
    assert told[1] == []


def test_a_stream_goes_on_under_the_next_leader(bench: Bench) -> None:
    name, stream_id = bench.subscribed()
    bench.give(name, Offers((offer(),)))
    bench.events()
    bench.give(name, Refused("not-leading", "", leader=MASTERS[1]))
    assert [event["type"] for event in bench.events()] == ["RESCIND"]
    bench.call(
        stream_id, "ACKNOWLEDGE", agent_id={"value": "a"}, task_id={"value": "t"}, uuid="AAAAAAAAQACAAAAAAAAAAA=="
    )
    bench.lead(name, MASTERS[1])
    bench.give(name, Offers((offer(1),)), MASTERS[1])

    assert [event["type"] for event in bench.events()] == ["OFFERS"]


def test_a_client_that_goes_away_starts_the_failover_timeout(bench: Bench) -> None:
    name, stream_id = bench.subscribed(failover_timeout=60)
    bench.give("gateway", HttpGone(1), local("http"))

    assert [to for to, _ in bench.take(Unsubscribe)] == [MASTERS[0]]
    call = {"type": "REVIVE", "framework_id": {"value": FRAMEWORK}}
    assert bench.answer(bench.request(call, mesos_stream_id=stream_id)) == (403, "Framework is not subscribed")
    assert name in bench.actors


def test_a_replaced_subscriber_is_notified(bench: Bench) -> None:
    name, _ = bench.subscribed()
    bench.events()
    bench.give(name, Refused("failed-over", "Framework failed over", fatal=True))

    assert bench.events() == [{"type": "ERROR", "error": {"message": "Framework failed over"}}]


def test_rescinded_offers_are_told_one_by_one(bench: Bench) -> None:
    name, _ = bench.subscribed()
    bench.give(name, Offers((offer(0), offer(1))))
    bench.events()
    bench.give(name, Rescind((OfferId("m-O0"), OfferId("m-O1"), OfferId("m-O7"))))

    assert [event["rescind"]["offer_id"]["value"] for event in bench.events()] == ["m-O0", "m-O1"]


@pytest.mark.parametrize(("killed_by", "reason"), [(PREEMPTION, "REASON_CONTAINER_PREEMPTED"), ("", None)])
def test_only_a_preempted_task_has_the_reason_container_preempted(
    bench: Bench, killed_by: str, reason: str | None
) -> None:
    name, _ = bench.subscribed()
    bench.events()
    killed = update(1, TaskState.KILLED)

    bench.give(name, replace(killed, status=replace(killed.status, killed_by=killed_by)))

    [status] = [event["update"]["status"] for event in bench.events()]
    assert status["state"] == "TASK_KILLED"
    assert status.get("reason") == reason


def test_an_answer_with_an_earlier_state_does_not_carry_the_ends_data(bench: Bench) -> None:
    name, stream_id = bench.subscribed()
    bench.give(name, update(1, TaskState.RUNNING))
    bench.call(stream_id, "RECONCILE", tasks=[{"task_id": {"value": "t"}}])
    bench.events()
    end = update(2, TaskState.FINISHED)
    answer = replace(end.status, source=Source.MASTER, reason=Reason.RECONCILIATION, update_id=UpdateId(""), data=b"x")

    bench.give(name, replace(end, status=answer))

    [event] = bench.events()
    assert event["update"]["status"]["state"] == "TASK_STARTING"  # the oldest that the client has not acknowledged
    assert "data" not in event["update"]["status"]
