"""The scheduler API as HTTP clients see it: a gateway's actors between a pretended HTTP server and leader."""

from __future__ import annotations

import json
import random
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import ActorLike, Context, Send, Spawn
from mesos_actor.features.mesos_api.gateway import GatewaySettings, MasterGateway
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    FrameworkId,
    Node,
    OfferId,
    Principal,
    Role,
    TaskId,
    Term,
    UpdateId,
    local,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.http import HttpChunks, HttpGone, HttpRequest, HttpResponse
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Acknowledge,
    Offers,
    Refused,
    Rescind,
    Subscribe,
    Subscribed,
    Unsubscribe,
    Update,
)
from mesos_actor.protocol.messages.values import Offer, Status
from mesos_actor.protocol.ownership import PREEMPTION
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState

MASTERS = (Address("tcp://m0:1/master"), Address("tcp://m1:1/master"))
FRAMEWORK = FrameworkId("c-0000-x")
JSON = {"content-type": "application/json"}
INFO = {"user": "root", "name": "n"}


class Bench:
    """A gateway and the frameworks that it starts; what leaves them is collected."""

    def __init__(self) -> None:
        self.actors: dict[str, tuple[ActorLike, Context]] = {}
        self.sent: list[tuple[Address, Message]] = []
        self.exchange = 0
        settings = GatewaySettings(masters=MASTERS, hostname="host")
        self.start("gateway", MasterGateway(settings))

    def start(self, name: str, actor: ActorLike) -> None:
        ctx = Context(name, Node("peer:1"), 10**15, random.Random(1))
        self.actors[name] = (actor, ctx)
        actor.on_start(ctx)
        self.carry_out(name)

    def carry_out(self, name: str) -> None:
        ctx = self.actors[name][1]
        effects, ctx.effects = ctx.effects, []
        for effect in effects:
            if isinstance(effect, Spawn):
                self.start(effect.name, effect.make())
            elif isinstance(effect, Send) and effect.to.removeprefix("/") in self.actors:
                self.give(effect.to.removeprefix("/"), effect.message, local(name))
            elif isinstance(effect, Send):
                self.sent.append((effect.to, effect.message))

    def give(self, name: str, message: Message, sender: Address = MASTERS[0]) -> None:
        actor, ctx = self.actors[name]
        ctx.principal = Principal("local" if sender.startswith("/") else "cluster")
        actor.on_message(ctx, sender, message)
        self.carry_out(name)

    def fire(self, name: str, timer: str) -> None:
        actor, ctx = self.actors[name]
        actor.on_timer(ctx, timer)
        self.carry_out(name)

    def request(self, body: object, **headers: str) -> int:
        self.exchange += 1
        text = body if isinstance(body, bytes) else json.dumps(body).encode()
        known = JSON | {name.replace("_", "-"): value for name, value in headers.items()}
        request = HttpRequest(
            self.exchange, "POST", "/api/v1/scheduler", headers=known, body=text, principal=Principal("cluster")
        )
        self.give("gateway", request, local("http"))
        return self.exchange

    def answer(self, exchange: int) -> tuple[int, str]:
        (found,) = [m for _, m in self.take(HttpResponse) if m.exchange == exchange]
        return found.status, found.body.decode()

    def take(self, kind: type[Any]) -> list[tuple[Address, Any]]:
        """Those of a kind that have left, oldest first; they are forgotten."""
        found = [one for one in self.sent if isinstance(one[1], kind)]
        self.sent = [one for one in self.sent if not isinstance(one[1], kind)]
        return found

    def events(self) -> list[dict[str, Any]]:
        """What the clients of all streams were told."""
        records = [chunk for _, message in self.take(HttpChunks) for chunk in message.chunks]
        found = []
        for one in records:
            length, _, data = one.partition(b"\n")
            assert int(length) == len(data)
            found.append(json.loads(data))
        return found

    def subscribed(self, **info: Any) -> tuple[str, str]:
        """A framework that has heard SUBSCRIBED: its actor and its stream id."""
        exchange = self.request({"type": "SUBSCRIBE", "subscribe": {"framework_info": INFO | info}})
        self.lead(f"http-framework-{exchange}")
        ((_, response),) = self.take(HttpResponse)
        return f"http-framework-{exchange}", dict(response.headers)["Mesos-Stream-Id"]

    def lead(self, name: str, master: Address = MASTERS[0]) -> None:
        """`master` takes the framework in that has just asked it."""
        to, subscribe = self.take(Subscribe)[-1]
        assert to == master
        answer = Subscribed(FRAMEWORK, ClusterId("c"), Term(1), subscribe.operation_id, subscribe.attempt)
        self.give(name, answer, master)

    def call(self, stream_id: str, kind: str, **payload: Any) -> int:
        body = {"type": kind, "framework_id": {"value": FRAMEWORK}, kind.lower(): payload}
        exchange = self.request(body, mesos_stream_id=stream_id)
        status, _ = self.answer(exchange)
        return status


@pytest.fixture
def bench() -> Bench:
    return Bench()


def offer(number: int = 0) -> Offer:
    resources = Resources.parse("cpus:2;mem:64")
    where = Address("tcp://10.0.0.7:9/agent")
    return Offer(
        OfferId(f"m-O{number}"), AgentId("c-S0"), "h", Role("*"), resources, agent_address=where, http_port=5051
    )


def update(number: int, state: TaskState, task: str = "t") -> Update:
    container = f"{task}.0"
    after = UpdateId(f"{container}:{number - 1}" if number > 1 else "")
    status = Status(
        TaskId(task),
        state,
        Source.EXECUTOR,
        agent_id=AgentId("c-S0"),
        container_id=ContainerId(container),
        update_id=UpdateId(f"{container}:{number}"),
        after_update_id=after,
    )
    return Update(FRAMEWORK, status)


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
    assert (response.status, response.more) == (200, True)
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
    assert (launched.task_id, launched.resources, launched.command.argv) == ("t", offer().resources, ("true",))
    (refused,) = bench.events()
    status = refused["update"]["status"]
    assert (status["state"], status["reason"]) == ("TASK_ERROR", "REASON_TASK_INVALID")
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


def test_whoever_was_replaced_hears_of_it(bench: Bench) -> None:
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
    assert (status["state"], status.get("reason")) == ("TASK_KILLED", reason)
