"""A simulated client of Mesos' scheduler API whose requests are dropped and repeated.

Like pymesos, the client resubscribes when its stream closes or a call fails, and reconciles only then. It therefore
depends on the gateway for everything that is lost behind an open stream.
"""

from __future__ import annotations

import random
from collections.abc import Sequence

from ...features.mesos_api.conversion.translation import Json
from ..world.world import World
from .gateways import Exchange, SimGateway

POLL_US = 250_000
RETRY_US = 5_000_000
FAILOVER_TIMEOUT_S = 300
ACTIVE = ("TASK_STAGING", "TASK_STARTING", "TASK_RUNNING", "TASK_UNREACHABLE")


def task_info(task_id: str, offer: Json, command: str) -> Json:
    """Return a mesos.v1.TaskInfo that runs `command` with one cpu of `offer`."""
    return {
        "name": task_id,
        "task_id": {"value": task_id},
        "agent_id": offer["agent_id"],
        "command": {"value": command},
        "resources": [{"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}],
    }


class HttpScheduler:
    """Launches `tasks` tasks, two at a time, and sends TEARDOWN when all have ended.

    Until the world is calm, each call is dropped with probability `loss`, and sent twice with the same probability.
    """

    def __init__(self, world: World, gateways: Sequence[SimGateway], name: str, tasks: int, loss: float) -> None:
        self._world = world
        self._gateways = gateways
        self._name = name
        self._left = tasks
        self._loss = loss
        self._rng = random.Random(f"{world.kernel.seed}/{name}")
        self.framework_id = ""
        self.active: dict[str, Json] = {}
        """The agent of each task whose end the client has not seen."""
        self.ended = False
        self._to_reconcile: set[str] = set()
        self._reconcile_us = 0
        self._subscribe()
        world.schedule.after(POLL_US, self._poll)

    def _subscribe(self) -> None:
        info: Json = {"user": "root", "name": self._name, "failover_timeout": FAILOVER_TIMEOUT_S}
        info["capabilities"] = [{"type": "PARTITION_AWARE"}]
        call: Json = {"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}
        if self.framework_id:
            call["framework_id"] = info["id"] = {"value": self.framework_id}
        self._gateway = self._rng.choice(self._gateways)
        self._stream: Exchange = self._gateway.call(call, self._name)

    def _call(self, kind: str, **payload: object) -> None:
        chance = 1.0 if self._world.plan.calm else self._rng.random()
        if chance < self._loss:
            self._gateway.disconnect(self._stream)
        call = {"type": kind, "framework_id": {"value": self.framework_id}, kind.lower(): payload}
        for _ in range(2 if chance < 2 * self._loss else 1) if self._stream.open else ():
            self._gateway.call(call, self._name, self._stream)

    def _poll(self) -> None:
        for event in self._stream.events():
            self._handle(event["type"], event.get(event["type"].lower(), {}))
        if not self._stream.open:
            self._subscribe()
        elif self._stream.status and not (self._left or self.active):
            self._call("TEARDOWN")
            self.ended = self._stream.open
        elif self._stream.status and self._to_reconcile and self._world.now_us >= self._reconcile_us:
            self._reconcile_us = self._world.now_us + RETRY_US
            tasks = [{"task_id": {"value": one}, "agent_id": self.active[one]} for one in sorted(self._to_reconcile)]
            self._call("RECONCILE", tasks=tasks)
        if not self.ended:
            self._world.schedule.after(POLL_US, self._poll)

    def _handle(self, kind: str, event: Json) -> None:
        if kind == "SUBSCRIBED":
            self.framework_id = event["framework_id"]["value"]
            self._to_reconcile = set(self.active)
        elif kind == "OFFERS":
            for offer in event["offers"]:
                self._use(offer)
        elif kind == "UPDATE":
            status = event["status"]
            self._to_reconcile.discard(status["task_id"]["value"])
            if status["state"] not in ACTIVE:
                self.active.pop(status["task_id"]["value"], None)
            if "uuid" in status:
                self._call("ACKNOWLEDGE", **{name: status[name] for name in ("agent_id", "task_id", "uuid")})

    def _use(self, offer: Json) -> None:
        tasks = []
        if self._left and len(self.active) < 2:
            self._left -= 1
            tasks.append(task_info(f"t{self._left}", offer, "sleep 2"))
            self.active[f"t{self._left}"] = offer["agent_id"]
        launch = {"type": "LAUNCH", "launch": {"task_infos": tasks}}
        self._call("ACCEPT", offer_ids=[offer["id"]], operations=[launch], filters={"refuse_seconds": 2})
