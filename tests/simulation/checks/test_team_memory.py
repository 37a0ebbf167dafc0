"""Memory that goes from one executor to another container, and the invariant's planted bug."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework
from mesos_actor.protocol.ids import ExecutorId, Role, TaskId
from mesos_actor.protocol.messages.access import ChangeAccess
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import UpdateContainer
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, Offer, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.testing import InvariantViolation, cluster
from tests.protocol.test_access import rule

TASK = Resources.of(cpus=0.1, mem=512)


class Brief(Executor):
    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.FINISHED)


class InTurn(Framework):
    """Launches one task for each name when it fits: in the executor of that name, or a command for `-`."""

    roles = (Role("lab"),)

    def __init__(self, names: str) -> None:
        self.names = [*names]

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if not self.names or offer.resources.mem_bytes() < 600 << 20:
                self.decline(offer, refuse_s=0.05)
                continue
            name, task_id = self.names.pop(0), TaskId(f"t{len(self.names)}")
            executor = ExecutorInfo(ExecutorId(name), Command(("brief",)), Resources.of(cpus=0.1, mem=32))
            task = Task(task_id, TASK, Command(("true",))) if name == "-" else Task(task_id, TASK, executor=executor)
            self.accept(offer, [task], refuse_s=0)


def sizes_told_mib(names: str) -> list[int]:
    sim, told = cluster(agents=1), list[Message]()
    rules = tuple(rule(name, roles=name, users=":agent") for name in ("lab", "ads"))
    sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules))
    sim.run(1)
    sim.world.listen(UpdateContainer, lambda _, message: told.append(message))
    for name in "ab":
        sim.add_executor(name, Brief)
    mine = sim.add_framework(lambda: InTurn(names), principal="lab")
    sim.run(5)
    assert [status.state for status in mine.statuses].count(TaskState.FINISHED) == len(names)
    return [one.resources.mem_bytes() >> 20 for one in told if isinstance(one, UpdateContainer)]


@pytest.mark.parametrize("names", ["ab", "a-"])
def test_an_executor_shrinks_before_another_container_gets_its_memory(
    monkeypatch: pytest.MonkeyPatch, names: str
) -> None:
    assert sizes_told_mib(names)[:2] == [544, 32]

    monkeypatch.setattr(Executors, "shrink_before", lambda *_: None)
    with pytest.raises(InvariantViolation, match="executors-shrink-first"):
        sizes_told_mib(names)


def test_a_replaced_task_causes_no_resize() -> None:
    assert sizes_told_mib("aaa") == [544, 32]
