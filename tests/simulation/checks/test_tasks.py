"""An executor's task is judged by who reported its end and when, and by the size of its container."""

from collections.abc import Sequence

import pytest

from mesos_actor.actors.agent_parts.executors import Executors
from mesos_actor.actors.framework import Framework, executor_task
from mesos_actor.protocol.ids import ContainerId, ExecutorId, FrameworkId, TaskId, UpdateId
from mesos_actor.protocol.messages.containers import ContainerExited
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.messages.values import Offer, Status
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.simulation.checks.tasks import HalfIsNotFinished
from mesos_actor.simulation.cluster.sample_frameworks import HALF_CPU, worker
from mesos_actor.simulation.world.schedule import START_US
from mesos_actor.simulation.world.trace import Event
from mesos_actor.testing import InvariantViolation, cluster
from tests.simulation.checks.sharing_scene import Stubborn

KILLED_US = START_US + 1_000


def report_finished_after_a_kill(source: Source, finished_us: int) -> None:
    container_id = ContainerId("c")
    status = Status(
        TaskId("t"),
        TaskState.FINISHED,
        source,
        executor_id=ExecutorId("e"),
        container_id=container_id,
        update_id=UpdateId("u"),
        timestamp_us=finished_us,
    )
    invariant = HalfIsNotFinished(cluster(agents=1))
    for message in (ContainerExited(container_id, killed=True), Update(framework_id=FrameworkId("f"), status=status)):
        invariant.look(Event(0, KILLED_US, "message", "agent0", "agent", "", "", message, ""))


def test_an_executor_may_be_killed_after_its_task_has_finished() -> None:
    report_finished_after_a_kill(Source.EXECUTOR, KILLED_US - 1)


@pytest.mark.parametrize(("source", "finished_us"), [(Source.EXECUTOR, KILLED_US + 1), (Source.AGENT, KILLED_US)])
def test_the_task_of_a_killed_executor_cannot_finish(source: Source, finished_us: int) -> None:
    with pytest.raises(InvariantViolation, match="was interrupted"):
        report_finished_after_a_kill(source, finished_us)


class TwoTasks(Framework):
    """Gives one executor a task from each of two offers."""

    def __init__(self) -> None:
        self.names = ["endless-1", "endless-2"]

    def on_offers(self, offers: Sequence[Offer]) -> None:
        if self.names:
            self.accept(offers[0], [executor_task(self.names.pop(), worker("a"), HALF_CPU)])


def run_two_tasks() -> None:
    sim = cluster(agents=1)
    sim.add_executor("a", Stubborn)
    sim.add_framework(TwoTasks)
    sim.run(20)


def test_an_executor_that_is_never_resized_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    run_two_tasks()
    monkeypatch.setattr(Executors, "resize", lambda *_arguments: None)

    with pytest.raises(InvariantViolation, match="executors-grow-with-tasks"):
        run_two_tasks()
