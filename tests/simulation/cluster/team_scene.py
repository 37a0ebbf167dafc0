"""Teams in a simulated cluster, and their requests."""

import json
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.actor import Actor, Context
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.ids import Address, OperationId, Role
from mesos_actor.protocol.messages.access import ChangeAccess, PutSecret, SecretValue
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Query
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.testing import cluster
from tests.protocol.access_rules import rule

RULES = (
    rule("@ads", members="alice bob", users="ads", roles="ads"),
    replace(rule("@web", members="wendy", users="web", roles="web"), network="bridge", segment="2"),
    rule("intruder", users="lab", roles="lab"),
    rule("olga", rights="view kill hosts audit"),
)
RESOURCES = "cpus:4;mem:1024;disk:8192;ports:[31000-31009]"
ID = OperationId("o")
TOKEN = SecretValue("token", b"the password of ads")


def teams(masters: int = 1, seed: int = 0) -> SimCluster:
    """A cluster on which alice and wendy run one task each."""
    sim = cluster(agents=2, masters=masters, seed=seed, resources=RESOURCES, master={"event_write_delay_ms": 1_000})
    sim.clients.ask(lambda name: ChangeAccess(name, RULES))
    sim.until(lambda: (master := sim.leading()) is not None and master.cluster.access.enforced)
    assert ask(sim, "bob", PutSecret(ID, Role("ads"), TOKEN)).ok
    for owner, role in (("alice", "ads"), ("wendy", "web")):
        run_batch(sim, owner, role)
    sim.until(lambda: sum(len(agent.running()) for agent in sim.agents) == 2)
    sim.run(0.5)
    return sim


def run_batch(sim: SimCluster, owner: str, role: str) -> None:
    task = {"name": "t", "command": ["sleep", "900"], "secrets": ["token"] if role.startswith("ads") else []}
    spec = batch_spec({"name": f"of-{role[:3]}", "role": role, "task": [task]})
    sim.add_framework(lambda: Batch(spec), principal=owner)


def ask(sim: SimCluster, principal: str, message: Message, to: str = "") -> Any:
    """Send one message as `principal`, by default to the leader, and return the answer."""
    answers = []

    class Asker(Actor):
        def on_start(self, ctx: Context) -> None:
            ctx.send(Address(to) or next(master.address for master in sim.masters if master.leads), message)

        def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
            answers.append(message)

    sim.world.add_host(f"asker{len(sim.world.hosts)}", principal=principal).spawn("asker", Asker).start()
    sim.until(lambda: bool(answers), 10)
    return answers[0]


def rows(sim: SimCluster, principal: str, what: str) -> list[Any]:
    return [json.loads(row) for row in ask(sim, principal, Query(ID, what)).rows]


def task_of(sim: SimCluster, role: str) -> Any:
    return next(
        task for one in sim.leader.cluster.frameworks.values() for task in one.tasks.values() if task.role == role
    )


def admit(sim: SimCluster, user: str) -> None:
    """Turn the access table on, as an invitation needs, with a rule that lets `user` run tasks."""
    sim.until(lambda: any(master.leads for master in sim.masters))
    request = ChangeAccess(OperationId(f"admit {user}"), (rule(user, users=":agent", roles="*"),))
    assert ask(sim, "cluster", request).ok
