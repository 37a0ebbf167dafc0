"""A scripted client of the scheduler API, on a simulated cluster with a gateway."""

import json
from typing import Any

from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.simulation.cluster.interfaces.gateway import JSON, SimGateway
from mesos_actor.simulation.cluster.interfaces.mesos_user import task_info
from mesos_actor.simulation.world.http import Exchange
from mesos_actor.testing import SimCluster, cluster

STEP_S = 0.2


def add_gateway(sim: SimCluster, name: str = "gateway") -> SimGateway:
    return SimGateway(sim.world, [master.address for master in sim.masters], name)


class Client:
    """Each method sends a call and runs the cluster for a moment. `seen` collects responses and events in order."""

    def __init__(self, sim: SimCluster | None = None) -> None:
        self.sim = sim or cluster(
            1, resources="cpus:4;mem:1024;disk:10;ports:[1-9];cpus(r):1", agent={"http_endpoint": "10.0.1.0:5051"}
        )
        self.gateway = add_gateway(self.sim)
        self.sim.run(3)
        self.principal = "alice"
        self.info: Json = {"user": "root", "name": "n"}
        self.acknowledges = True
        self.constraints: Json = {}
        self.seen: list[Json] = []
        self.offer: Json = {}
        self.stream = Exchange(0)

    def subscribe(self, *capabilities: str, suppressed: tuple[str, ...] = (), **info: Any) -> Client:
        self.info |= info | ({"capabilities": [{"type": one} for one in capabilities]} if capabilities else {})
        payload = {"framework_info": self.info, "suppressed_roles": suppressed, "offer_constraints": self.constraints}
        call = {"type": "SUBSCRIBE", "framework_id": self.info.get("id"), "subscribe": payload}
        self.stream = self.gateway.call(call, self.principal)
        return self._answered(self.stream)

    def send(self, kind: str, **payload: Any) -> Exchange:
        """Send a call without running the cluster."""
        call = {"type": kind, "framework_id": self.info["id"], kind.lower(): payload}
        return self.gateway.call(call, self.principal, self.stream)

    def call(self, kind: str, **payload: Any) -> Client:
        return self._answered(self.send(kind, **payload))

    def operate(self, kind: str, **payload: Any) -> Client:
        body = json.dumps({"type": kind, kind.lower(): payload}).encode()
        return self._answered(self.gateway.request("/api/v1", body, JSON, "cluster"))

    def accept(self, *operations: Json, offers: list[Json] | None = None) -> Client:
        ids = [self.offer["id"]] if offers is None else offers
        return self.call("ACCEPT", offer_ids=ids, operations=operations, filters={"refuse_seconds": 0})

    def launch(self, line: str = "sleep 10000", offers: list[Json] | None = None, **fields: Any) -> Client:
        task = task_info("t", self.offer, line) | fields
        return self.accept({"type": "LAUNCH", "launch": {"task_infos": [task]}}, offers=offers)

    def disconnect(self) -> Client:
        self.gateway.disconnect(self.stream)
        return self.wait(STEP_S)

    def having(self, **attributes: object) -> Client:
        vars(self).update(attributes)
        return self

    def _answered(self, exchange: Exchange) -> Client:
        self.sim.run(STEP_S)
        self.seen = [{"type": "RESPONSE", "status": exchange.status, "text": exchange.body.decode()}]
        return self.wait(0)

    def wait(self, seconds: float) -> Client:
        self.sim.run(seconds)
        while events := self.stream.events():
            for event in events:
                payload = event.get(event["type"].lower(), {})
                if event["type"] == "SUBSCRIBED":
                    self.info["id"] = payload["framework_id"]
                elif event["type"] == "OFFERS":
                    self.offer = payload = payload["offers"][0]
                elif event["type"].startswith("UPDATE"):
                    payload = payload["status"]
                    if "uuid" in payload and "task_id" in payload and self.acknowledges:
                        self.send("ACKNOWLEDGE", **{name: payload[name] for name in ("agent_id", "task_id", "uuid")})
                self.seen.append({"type": event["type"], **payload})
            self.sim.run(STEP_S)
        return self

    def all(self, kind: str, *fields: str) -> list[str]:
        """The given fields, joined by `|`, of each event of a kind since the last call; `-` for an absent field."""
        return ["|".join(str(one.get(name, "-")) for name in fields) for one in self.seen if one["type"] == kind]
