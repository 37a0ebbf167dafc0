"""The scheduler API alone, and the messages that a master sends it."""

import json
import random
from typing import Any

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
from mesos_actor.protocol.messages.http import HttpChunks, HttpRequest, HttpResponse
from mesos_actor.protocol.messages.scheduler import (
    Subscribe,
    Subscribed,
    Update,
)
from mesos_actor.protocol.messages.values import Offer, Status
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
