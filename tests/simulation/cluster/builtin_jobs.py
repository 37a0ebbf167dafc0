"""Instructs the built-in schedulers of a simulated cluster."""

import json

from mesos_actor.actors.actor import Actor, Context, handles
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.testing import SimCluster

SERVICE = {"name": "web", "command": ["sleep", "1000000"], "instances": 6, "cpus": 1, "mem": 64, "backoff": "1s"}


class Asker(Actor):
    """An operator that gives a framework one instruction, until it is answered."""

    def __init__(self, framework_id: FrameworkId, wish: dict[str, object], name: str) -> None:
        self.question = Instruct(OperationId(name), framework_id, json.dumps(wish).encode())
        self.result: OperationResult | None = None

    def on_start(self, ctx: Context) -> None:
        self.on_timer(ctx, "ask")

    def on_timer(self, ctx: Context, name: str) -> None:
        if self.result is None:
            ctx.send(Address("tcp://10.0.0.1:5050/master"), self.question)
            ctx.set_timer("ask", 2_000_000)

    @handles(OperationResult)
    def on_result(self, ctx: Context, sender: Address, message: OperationResult) -> None:
        self.result = message


def instruct(sim: SimCluster, framework_id: FrameworkId, **wish: object) -> OperationResult:
    """What an operator is answered."""
    host = sim.world.add_host(f"operator{len(sim.world.hosts)}")
    asker = Asker(framework_id, wish, f"ask-{sim.world.elapsed_us}")
    host.spawn("operator", lambda: asker).start()
    sim.until(lambda: asker.result is not None, 30)
    assert asker.result is not None
    return asker.result
