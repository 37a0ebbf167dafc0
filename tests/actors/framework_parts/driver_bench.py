"""A framework's driver alone, and the messages that a master sends it."""

from collections.abc import Callable, Sequence
from typing import Any

from mesos_actor.actors.actor import Send
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.framework import Framework, command_task
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ExecutorId,
    FrameworkId,
    OfferId,
    Role,
    TaskId,
    Term,
    UpdateId,
)
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.scheduler import (
    OperationResult,
    Subscribed,
    Update,
)
from mesos_actor.protocol.messages.values import Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState
from tests.actors.effects_bench import EffectsBench

M1 = Address("tcp://10.0.0.1:5050/master")
M2 = Address("tcp://10.0.0.2:5050/master")
FRAMEWORK = FrameworkId("c0-0001")
AGENT = AgentId("c0-S1")


class Recorder(BuiltInFramework):
    """Notes each callback; `do` maps a callback's name to what it does then."""

    name = "recorder"

    def __init__(self, **do: Callable[..., None]) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.do = do

    def note(self, name: str, *args: Any) -> None:
        self.calls.append((name, *args))
        if name in self.do:
            self.do[name](self, *args)

    def named(self, name: str) -> list[tuple[Any, ...]]:
        return [call[1:] for call in self.calls if call[0] == name]

    def on_start(self) -> None:
        self.note("on_start")

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.note("on_registered", framework_id)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        self.note("on_offers", *offers)

    def on_rescinded(self, offer_ids: Sequence[OfferId]) -> None:
        self.note("on_rescinded", *offer_ids)

    def on_update(self, status: Status) -> None:
        self.note("on_update", status)

    def on_operation(self, result: OperationResult) -> None:
        self.note("on_operation", result)

    def on_message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes) -> None:
        self.note("on_message", agent_id, executor_id, data)

    def on_agent_lost(self, agent_id: AgentId) -> None:
        self.note("on_agent_lost", agent_id)

    def on_executor_lost(
        self, agent_id: AgentId, executor_id: ExecutorId, exit_status: int | None, signal: int | None
    ) -> None:
        self.note("on_executor_lost", agent_id, executor_id, exit_status, signal)

    def on_file(self, file: FileData) -> None:
        self.note("on_file", file)

    def on_rows(self, result: QueryResult) -> None:
        self.note("on_rows", result)

    def on_disconnected(self) -> None:
        self.note("on_disconnected")

    def on_error(self, reason: str, text: str) -> None:
        self.note("on_error", reason, text)

    def on_timer(self, name: str) -> None:
        self.note("on_timer", name)

    def on_posted(self, value: Any) -> None:
        self.note("on_posted", value)


class Bench(EffectsBench[FrameworkActor]):
    peer = M1

    def __init__(
        self,
        framework: Framework | None = None,
        masters: Sequence[Address] = (M1,),
        recovered: dict[str, Record] | None = None,
    ) -> None:
        self.framework = framework or Recorder()
        super().__init__(FrameworkActor(self.framework, masters), "peer:f1/framework", dict(recovered or {}), seed=1)
        self.now_us = 1_000_000

    @property
    def calls(self) -> list[tuple[Any, ...]]:
        assert isinstance(self.framework, Recorder)
        return self.framework.calls

    def register(self) -> list[Any]:
        self.start()
        return self.get(Subscribed(FRAMEWORK, ClusterId("c0"), Term(1)))

    def acting(self, act: Callable[[BuiltInFramework], None]) -> list[Any]:
        """The effects of a callback that does `act`."""
        assert isinstance(self.framework, Recorder)
        self.framework.do["on_timer"] = lambda framework, _name: act(framework)
        return self.timer("user/act")


def sent(effects: list[Any], kind: type[Message] | None = None) -> list[Message]:
    return [e.message for e in effects if isinstance(e, Send) and (kind is None or isinstance(e.message, kind))]


def offer(number: int = 1, agent: AgentId = AGENT) -> Offer:
    return Offer(
        OfferId(f"m-O{number}"),
        agent,
        "host1",
        Role("*"),
        Resources.of(cpus=4, mem=1024),
        agent_address=Address("tcp://10.0.1.1:5051/agent"),
    )


def task(name: str = "t1") -> Task:
    return command_task(name, ["true"], Resources.of(cpus=1, mem=32))


def status(name: str = "t1", state: TaskState = TaskState.RUNNING, update: str = "t1.c:1") -> Status:
    return Status(TaskId(name), state, Source.EXECUTOR, agent_id=AGENT, update_id=UpdateId(update))


def update(*args: str, state: TaskState = TaskState.RUNNING) -> Update:
    name, number = (*args, "t1", "t1.c:1")[:2] if args else ("t1", "t1.c:1")
    return Update(FRAMEWORK, status(name, state, number))
