"""Services under any sequence of what operators, tasks and agents do: what works stays, and what would work runs."""

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, precondition, rule

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.specs.services import START_FIRST, STOP_FIRST
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.task_state import TaskState
from tests.features.jobs.service.service_states import S, note, offer, running, spec

ENDS = (TaskState.FAILED, TaskState.FINISHED, TaskState.KILLED, TaskState.UNREACHABLE)
MOST = 5
"""Instances."""

sizes = st.integers(0, MOST)
orders = st.sampled_from([START_FIRST, STOP_FIRST])


class Operated(RuleBasedStateMachine):
    """A service on one large agent that does at once what it is told, but may take long to end a task."""

    def __init__(self) -> None:
        super().__init__()
        self.service = running()
        self.kept = dict(self.service.take_changes())
        self.now = 10 * S
        self.ending: list[TaskId] = []

    def healthy(self) -> int:
        return sum(
            self.service.is_healthy(instance.running_since_us, self.now) and instance.task_id not in self.ending
            for instance in self.service.instances.values()
        )

    def step(self, seconds: float) -> None:
        self.now += round(seconds * S)
        before = self.healthy()
        self.ending += [task_id for task_id, _ in self.service.advance(self.now)]
        if self.service.spec.update.order == START_FIRST:
            assert self.healthy() >= min(before, self.service.spec.instances)
        for task in self.service.place(offer(), self.now):
            assert task.command is not None
            works = task.command.env.get("V") != "broken"
            note(self.service, task.task_id, TaskState.RUNNING if works else TaskState.FAILED, self.now)
        self.kept.update(self.service.take_changes())

    @rule(version=st.sampled_from(["1", "2", "broken"]), instances=sizes, order=orders, parallel=st.integers(1, 3))
    def apply(self, version: str, instances: int, order: str, parallel: int) -> None:
        update = {"order": order, "parallel": parallel}
        self.service.apply(spec(env={"V": version}, instances=instances, update=update))

    @rule(instances=sizes)
    def scale(self, instances: int) -> None:
        self.service.scale(instances)

    @rule()
    def restart(self) -> None:
        self.service.restart()

    @rule()
    def retry(self) -> None:
        self.service.retry()

    @precondition(lambda self: self.service.rollback_target() is not None)
    @rule()
    def roll_back(self) -> None:
        self.service.roll_back()

    @precondition(lambda self: self.service.by_task)
    @rule(which=st.integers(0, 2 * MOST), state=st.sampled_from(ENDS))
    def a_task_ends(self, which: int, state: TaskState) -> None:
        tasks = sorted(self.service.by_task)
        note(self.service, tasks[which % len(tasks)], state, self.now)

    @precondition(lambda self: self.ending)
    @rule()
    def what_was_told_to_end_has_ended(self) -> None:
        for task_id in self.ending:
            note(self.service, task_id, TaskState.KILLED, self.now)
        self.ending.clear()

    @rule(seconds=st.sampled_from([0.0, 0.5, 1.0, 2.0, 5.0, 60.0]))
    def time_passes(self, seconds: float) -> None:
        self.step(seconds)

    @rule()
    def the_scheduler_is_restarted(self) -> None:
        self.kept.update(self.service.take_changes())
        self.service = ServiceState(spec(), self.kept)

    @rule(order=orders)
    def a_version_that_works_takes_over(self, order: str) -> None:
        self.service.apply(spec(env={"V": "good"}, instances=4, update={"order": order}))
        for _ in range(25):
            self.step(2)
            self.what_was_told_to_end_has_ended()

        assert [instance.version for instance in self.service.slots() if instance.running_since_us] == [
            self.service.version
        ] * 4
        assert len(self.service.by_task) == 4


TestOperated = Operated.TestCase
