"""A simulated cluster whose agent serves HTTP, with a framework of principal `alice`."""

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.framework import Framework, executor_task
from mesos_actor.protocol.ids import AgentId, ExecutorId, Principal, TaskId
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.world.http import Exchange, FakeHttp

SMALL = Resources.of(cpus=0.1, mem=8)


def on_executor(task_id: str, executor_id: str, program: str = "silent") -> Task:
    command = Command((program,), env={"PASSWORD": "secret"})
    return executor_task(task_id, ExecutorInfo(ExecutorId(executor_id), command, SMALL), SMALL)


def sleeper(task_id: str, **fields: Any) -> Task:
    return Task(TaskId(task_id), SMALL, Command(("sleep", "100000"), **fields))


class Owner(Framework):
    def __init__(self, tasks: Sequence[Task]) -> None:
        self.waiting = list(tasks)
        self.statuses: list[Status] = []
        self.received: list[bytes] = []

    def on_offers(self, offers: Sequence[Offer]) -> None:
        waiting, self.waiting = self.waiting, []
        if waiting:
            self.accept(offers[0], waiting, refuse_s=10_000)

    def on_update(self, status: Status) -> None:
        self.statuses.append(status)

    def on_message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes) -> None:
        self.received.append(data)


class Scene:
    """The tasks' containers have just started."""

    def __init__(self, *tasks: Task, seed: int = 0) -> None:
        self.sim = cluster(1, seed, agent={"http_endpoint": "10.0.1.0:5052"})
        self.agent = self.sim.agents[0]
        self.owner = self.sim.spawn(Owner(tasks), principal="alice")
        self.sim.until(lambda: bool(self.agent.running()))
        self.sim.run(0.02)
        self.framework_id = self.sim.frameworks[0].framework_id
        self.containers = {name.partition(".")[0]: name for name in self.agent.running()}

    @property
    def http(self) -> FakeHttp:
        found = self.agent.http()
        assert found is not None
        return found

    def settled(self, exchange: Exchange) -> Exchange:
        self.sim.run(0.05)
        return exchange

    def get(self, url: str, principal: str = "bob", **fields: Any) -> Exchange:
        path, _, query = url.partition("?")
        request = HttpRequest(0, "GET", path, query, principal=Principal(principal))
        return self.settled(self.http.request(replace(request, **fields)))

    def call(self, kind: str, principal: str = "alice", **payload: Any) -> Exchange:
        return self.settled(self.http.post("/api/v1", {"type": kind, kind.lower(): payload}, principal))

    def principal_of(self, executor_id: str) -> str:
        return f"executor:{self.containers[executor_id]}"

    def as_executor(self, executor_id: str, kind: str, principal: str | None = None, **payload: Any) -> Exchange:
        ids = {"framework_id": {"value": self.framework_id}, "executor_id": {"value": executor_id}}
        sender = self.principal_of(executor_id) if principal is None else principal
        return self.settled(self.http.post("/api/v1/executor", {**ids, "type": kind, kind.lower(): payload}, sender))
