"""Chooses which status updates from before a restore reach a batch's driver, and in which order.

The choice is made before the driver sees an update, because the driver would take an old end for that of a newer task
with the same id, and would break a gang whose other hosts have yet to report.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from mesos_actor.features.jobs.batch.attempts import end_of
from mesos_actor.features.jobs.batch.engine import find_instance
from mesos_actor.features.jobs.batch.scheduler import Batch
from mesos_actor.features.jobs.ends import AttemptEnd
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TaskState


class RestoredUpdates:
    """A filter for the status updates that a batch gets after a restore from a backup. Its methods yield lazily:
    deliver each status before taking the next.
    """

    def __init__(self, batch: Batch) -> None:
        self._batch = batch
        #: The ends of ranks that wait for the end of their gang's first rank.
        self._postponed: dict[TaskId, Status] = {}

    def of_ends(self, ends: Iterable[Status]) -> Iterator[Status]:
        """Yield those of the remembered `ends` that the batch should count now."""
        yield from self._select(ends)

        postponed = self._postponed
        self._postponed = {}
        yield from self._select(postponed.values())

    def is_premature(self, status: Status) -> bool:
        """Whether this is the leader's answer that it does not know a task, while more hosts may still report."""
        is_unknown = status.state in (TaskState.GONE, TaskState.UNKNOWN, TaskState.GONE_BY_OPERATOR)
        return self._batch.restore.is_held and is_unknown and not status.update_id

    def of_answer(self, status: Status) -> Iterator[Status]:
        """Yield what the batch should count in place of a premature answer."""
        if status.task_id in self._postponed:
            return

        if status.state is TaskState.UNKNOWN and status.task_id in self._batch.state.running:
            status = replace(status, state=TaskState.UNREACHABLE)  # an adopted rank, whose host may yet return
        yield status
        yield from self.of_ends(())

    def _select(self, ends: Iterable[Status]) -> Iterator[Status]:
        for end in filter(self._batch.lacks_end, ends):
            if self._awaits_first_rank(end):
                self._postponed[end.task_id] = end
            else:
                yield end

    def _awaits_first_rank(self, end: Status) -> bool:
        """Whether a rank's end must wait for that of its gang's first rank. A rank that its own scheduler has stopped
        says nothing of its gang: a Slurm job's nodes end so on success.
        """
        state = self._batch.state
        name, index = find_instance(state, end.task_id)
        group = state.groups[name]
        if not self._batch.restore.is_held or end_of(end, group.spec) is not AttemptEnd.WITH_GANG:
            return False
        return index != group.indexes_sharing_fate(index)[0] and not group.rank_ends
