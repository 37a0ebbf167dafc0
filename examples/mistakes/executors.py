"""A correct executor with its scheduler, and the mistakes that one can make in it."""

from schedulers import Sweep

from mesos_actor import (
    AgentId,
    Command,
    Executor,
    ExecutorId,
    ExecutorInfo,
    Resources,
    Status,
    Task,
    TaskState,
    executor_task,
)

SQUARER = ExecutorInfo(ExecutorId("squarer"), Command(("squarer",)))


class Squares(Sweep):
    """Has each item squared, and keeps the results, whichever way they arrive."""

    items = range(8)

    def make_task(self, task_id: str, item: int, share: Resources) -> Task:
        return executor_task(task_id, SQUARER, share, data=b"%d" % item)

    def on_update(self, status: Status) -> None:
        item, attempt = map(int, status.task_id.split("-"))
        if status.state is TaskState.FINISHED and not status.update_id and self.is_open(item, attempt):
            self.retry(item, attempt, status)  # an answer to `reconcile` has no data, and the update may be lost
        if status.data:
            self.on_message(status.agent_id, status.executor_id, status.data)
        super().on_update(status)

    def on_message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes) -> None:
        self.persist(f"result/{data.decode()}", b"")


class Squarer(Executor):
    """Takes five seconds to square a number."""

    def on_start(self) -> None:
        self.numbers: dict[str, int] = {}

    def on_launch(self, task: Task) -> None:
        self.numbers[task.task_id] = int(task.data)
        self.update(task.task_id, TaskState.RUNNING)
        self.set_timer(task.task_id, 5)

    def on_timer(self, name: str) -> None:
        number = self.numbers.pop(name, None)
        if number is not None and name in self.tasks:  # else it was killed meanwhile
            self.finish(name, b"%d" % number**2)

    def finish(self, task_id: str, result: bytes) -> None:
        self.update(task_id, TaskState.FINISHED, data=result)


class StartsOverWhenRegistered(Squarer):
    """Sets itself up in `on_registered`, which is called again after its agent's restart."""

    def on_registered(self) -> None:
        self.numbers = {}


class SendsResultsAsMessages(Squarer):
    """Trusts its result to a message, which arrives at most once."""

    def finish(self, task_id: str, result: bytes) -> None:
        self.message(result)
        self.update(task_id, TaskState.FINISHED)
