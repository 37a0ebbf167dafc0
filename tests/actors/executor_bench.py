"""An executor's driver alone."""

from collections.abc import Callable
from typing import Any

from mesos_actor.actors.executor import Executor, ExecutorActor
from mesos_actor.protocol.ids import Address, AgentId, ContainerId, ExecutorId, FrameworkId, Node, TaskId
from mesos_actor.protocol.messages.executors import (
    ExecutorRegistered,
    LaunchTasks,
)
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, FrameworkInfo, Task
from mesos_actor.protocol.resources.bundle import Resources
from tests.actors.effects_bench import EffectsBench

AGENT = Address("tcp://10.0.1.1:5051/agent")
NODE = Node("tcp://10.0.1.1:5051")
FRAMEWORK, EXECUTOR, CONTAINER = FrameworkId("c0-0001"), ExecutorId("e"), ContainerId("e.c")
INFO = ExecutorInfo(EXECUTOR, Command(("python3",)), data=b"hello")
REGISTERED = ExecutorRegistered(AgentId("c0-S1"), INFO, FrameworkInfo("f"))


class Recorder(Executor):
    def __init__(self, **do: Callable[..., None]) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.do = do

    def note(self, name: str, *args: Any) -> bool:
        self.calls.append((name, *args))
        if name in self.do:
            self.do[name](self, *args)
        return name in self.do

    def on_registered(self) -> None:
        self.note("on_registered")

    def on_launch(self, task: Task) -> None:
        self.note("on_launch", task.task_id)

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        if not self.note("on_kill", task_id, grace_s):
            super().on_kill(task_id, grace_s)

    def on_message(self, data: bytes) -> None:
        self.note("on_message", data)

    def on_disconnected(self) -> None:
        self.note("on_disconnected")

    def on_shutdown(self, grace_s: float) -> None:
        if not self.note("on_shutdown", grace_s):
            super().on_shutdown(grace_s)

    def on_posted(self, value: Any) -> None:
        self.note("on_posted", value)


class Bench(EffectsBench[ExecutorActor]):
    peer = AGENT

    def __init__(self, **do: Callable[..., None]) -> None:
        self.executor = Recorder(**do)
        driver = ExecutorActor(self.executor, AGENT, FRAMEWORK, EXECUTOR, CONTAINER)
        super().__init__(driver, "peer:e1/executor", seed=1)
        self.now_us = 5

    def register(self) -> list[Any]:
        self.start()
        return self.get(REGISTERED)

    def launch(self, *names: str) -> list[Any]:
        return self.get(LaunchTasks(tuple(task(name) for name in names)))


def task(name: str) -> Task:
    return Task(TaskId(name), Resources(), executor=INFO)
