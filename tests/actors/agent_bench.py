"""An agent alone, and the messages that masters, executors and the containerizer send it."""

import msgspec
import pytest
from msgspec.structs import replace

from mesos_actor.actors.actor import Context, Log, SendAtOnce, Stop
from mesos_actor.actors.agent import Agent
from mesos_actor.actors.agent_parts.file_syncs import SYNC
from mesos_actor.actors.settings import AgentSettings
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    Node,
    Principal,
    Role,
    TaskId,
    Term,
    UpdateId,
)
from mesos_actor.protocol.messages.agents import (
    AcknowledgeUpdate,
    RegisterAgent,
    Registered,
    RunTasks,
)
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.containers import (
    ContainerStarted,
    FilesSynced,
    LaunchContainer,
    SyncFiles,
    SyncOutput,
)
from mesos_actor.protocol.messages.disk import DiskSpace
from mesos_actor.protocol.messages.executors import (
    ExecutorUpdate,
    RegisterExecutor,
)
from mesos_actor.protocol.messages.records import StreamRecord
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, FrameworkInfo, Status, Task
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.simulation.harness.base import Harness

M1 = Address("tcp://10.0.0.1:5050/master")
M2 = Address("tcp://10.0.0.2:5050/master")
NODE = Node("tcp://10.0.0.9:5051")
PORT = Address("/containerizer")
EXECUTOR = Address("peer:e1/executor")
F = FrameworkId("c-0000")
CPUS = Resources((Resource("cpus", 1_000),))
SETTINGS = AgentSettings(hostname="h", masters=(M1, M2), resources=CPUS, max_tasks=4, max_executors=2)
WHO = FrameworkInfo("fw")
RUNNER = ExecutorInfo(ExecutorId("e"), Command(("run",)))
DAY_MS = 86_400_000
"""The ping timeout of a test that lets minutes pass without a ping."""


def answer_syncs(agent: Agent, ctx: Context) -> None:
    """Replace each SyncFiles among the effects by what follows from its answer."""
    while syncs := [effect for effect in ctx.effects if isinstance(effect, SendAtOnce) and effect.to == SYNC]:
        request = syncs[0].message
        ctx.effects.remove(syncs[0])
        if isinstance(request, SyncOutput):  # it has no answer
            continue
        assert isinstance(request, SyncFiles)
        ctx.principal = Principal("local")
        agent.on_message(ctx, SYNC, FilesSynced(request.number, request.container_id))


class Bench(Harness[Agent]):
    """An agent whose files sync at once. Every `tell` is one handler; `disk` is what would survive."""

    def __init__(self, settings: AgentSettings = SETTINGS, disk: dict[str, Record] | None = None) -> None:
        self.agent = Agent(settings)
        super().__init__(self.agent, f"{NODE}/agent", disk, seed=7)
        self.settings = settings
        self.disk = self.stored
        self.now_us = 1_000_000
        self.attempt = 0
        """Of the newest RegisterAgent, which `tell(..., registered())` answers."""
        self.has_instant_disk = True
        """False: the test itself answers SyncFiles."""
        self._start()

    def _route(self, receiver: Address, message: Message) -> None:
        if isinstance(message, RegisterAgent):
            self.attempt = message.attempt

    def tell(self, sender: str, message: Message, principal: str = "cluster") -> list[Message]:
        if isinstance(message, Registered) and not message.attempt:
            message = msgspec.structs.replace(message, attempt=self.attempt)
        return self._turn(self._handle, sender, message, principal="local" if sender == PORT else principal)

    def _handle(self, ctx: Context, sender: Address, message: Message) -> None:
        self.agent.on_message(ctx, sender, message)
        if self.has_instant_disk:
            answer_syncs(self.agent, ctx)

    def port(self, message: Message) -> list[Message]:
        return self.tell(PORT, message)

    def lose(self, node: str) -> list[Message]:
        return self.lose_link(node)

    def fire(self, name: str) -> list[Message]:
        """Go on to the moment when this timer runs out."""
        return self._fire(name)

    def restart(self) -> Bench:
        """Another incarnation, from what survived."""
        return Bench(self.settings, self.disk)

    def ended(self) -> dict[str, Record]:
        """What is kept of tasks that ended."""
        return {key: record for key, record in self.disk.items() if isinstance(record, StreamRecord) and record.ended}

    def logged(self) -> list[str]:
        return [e.event for e in self.ctx.effects if isinstance(e, Log)]

    def stopped(self) -> list[str]:
        return [e.reason for e in self.ctx.effects if isinstance(e, Stop)]


def registered(missing_tasks: tuple[tuple[FrameworkId, TaskId], ...] = (), ping_timeout_ms: int = 25_000) -> Registered:
    return Registered(AgentId("c-S1"), ClusterId("c"), Term(3), ping_timeout_ms, missing_tasks)


@pytest.fixture
def bench() -> Bench:
    """An agent that takes part."""
    bench = Bench()
    bench.tell(M1, registered())
    return bench


def command(name: str, /, **more: object) -> Task:
    return msgspec.structs.replace(Task(TaskId(name), CPUS, Command(("true",))), **more)


def custom(name: str, /, **more: object) -> Task:
    return msgspec.structs.replace(Task(TaskId(name), CPUS, executor=RUNNER), **more)


def run(*tasks: Task, term: int = 3) -> RunTasks:
    return RunTasks(Term(term), F, WHO, Role("*"), tasks)


def only[M: Message](kind: type[M], messages: list[Message]) -> M:
    found = [m for m in messages if isinstance(m, kind)]
    assert len(found) == 1, messages
    return found[0]


def updates(messages: list[Message]) -> list[tuple[str, str, str]]:
    found = [m.status for m in messages if isinstance(m, Update)]
    return [(s.task_id, s.state.value, s.reason.value) for s in found]


def launch(bench: Bench, task: Task) -> ContainerId:
    return only(LaunchContainer, bench.tell(M1, run(task))).container_id


def start(bench: Bench, task: Task) -> ContainerId:
    container = launch(bench, task)
    bench.port(ContainerStarted(container, 7))
    return container


def acknowledge_all(bench: Bench, messages: list[Message]) -> None:
    for m in messages:
        if isinstance(m, Update):
            bench.tell(M1, AcknowledgeUpdate(m.framework_id, m.status.task_id, m.status.update_id))


def register_executor(container: ContainerId, **more: object) -> RegisterExecutor:
    return msgspec.structs.replace(RegisterExecutor(F, ExecutorId("e"), container), **more)


def news(name: str, state: TaskState, update_id: str) -> ExecutorUpdate:
    return ExecutorUpdate(
        F, ExecutorId("e"), Status(TaskId(name), state, Source.EXECUTOR, update_id=UpdateId(update_id))
    )


def with_executor(bench: Bench, *tasks: Task) -> ContainerId:
    """Tasks delivered to an executor that has registered."""
    container = only(LaunchContainer, bench.tell(M1, run(*tasks))).container_id
    bench.tell(EXECUTOR, register_executor(container), f"executor:{container}")
    return container


FULL = DiskSpace(100, 1_900, "space", 0, "the disk of /w is full")


def agent(**settings: object) -> Bench:
    bench = Bench(replace(SETTINGS, **settings))
    bench.tell(M1, registered())
    return bench
