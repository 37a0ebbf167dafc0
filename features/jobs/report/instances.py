"""Computes the state of each instance of a batch after all reruns.

The schedulers' records decide that, and not the tasks: the records are complete and never late, and they also know the
instances that have no task. An instance belongs to the newest attempt of the job that was to run it.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.records import Records, read_leftovers
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.dependencies import FAILED, SKIPPED, verdict
from mesos_actor.features.jobs.specs.jobs import BatchSpec, TaskSpec
from mesos_actor.features.jobs.summary import has_ended, state_of, task_id_of
lazy from mesos_actor.protocol.rows.jobs import JobRow

InstanceState = Literal["finished", "failed", "cancelled", "skipped", "stopped", "not started", "not needed", "open"]
"""The state of a batch's instance in a report. `stopped`: the job ended after the instance's launch. `not needed`: it
waited for a failure that did not occur. `open`: it waits or runs.
"""
_STATE_OF_RECORD: dict[str, InstanceState] = {
    "done": "finished",
    "failed": "failed",
    "cancelled": "cancelled",
    "cancelling": "cancelled",
    "skipped": "skipped",
}


class BatchLog(NamedTuple):
    """One attempt of a batch, with its definition and its scheduler's records."""

    job: JobRow
    spec: BatchSpec
    kept: Mapping[str, bytes]


class InstanceRange(NamedTuple):
    """A range of one group's instances that are in the same state, with the attempt of the job that they belong to."""

    job: JobRow
    group: TaskSpec
    indexes: Sequence[int]
    state: InstanceState
    record: InstanceRecord | None

    def name(self, index: int) -> str:
        """Return `GROUP.INDEX`."""
        return f"{self.group.name}.{index}"

    def task_id(self, index: int) -> str:
        """Return the id of the instance's last task."""
        return task_id_of(self.name(index), self.record.attempt if self.record else 0)


def newest_instances(logs: Sequence[BatchLog]) -> list[InstanceRange]:
    """Return each instance once, given the attempts of a batch, oldest first."""
    found: list[InstanceRange] = []
    rerun = defaultdict[str, set[int]](set)
    for log in reversed(logs):
        parts = list(_chosen_instances(log))
        if log is logs[0]:
            parts += _unfinished_leftovers(log)

        for part in parts:
            later = rerun[part.group.name]
            indexes = [index for index in part.indexes if index not in later] if later else part.indexes
            if indexes:
                found.append(part._replace(indexes=indexes))

        if log is not logs[0]:
            for group in log.spec.task:
                rerun[group.name].update(group.chosen())
    return found


def _chosen_instances(log: BatchLog) -> Iterator[InstanceRange]:
    """Yield the instances that this attempt was to run. A batch records the instances that it is not to run as done, so
    those are left out.
    """
    records = Records(log.spec.row(), log.kept)
    needless = _needless_groups(log)
    for group in log.spec.task:
        chosen = None if group.indexes is None else set(group.chosen())
        for indexes, record in records.ranges(group.name):
            own = indexes if chosen is None else [index for index in indexes if index in chosen]
            state = "not needed" if group.name in needless else _state_of_instance(log.job, record)
            yield InstanceRange(log.job, group, own, state, record)


def _unfinished_leftovers(log: BatchLog) -> Iterator[InstanceRange]:
    """Yield the instances that a rerun has left unfinished. The oldest known attempt may be a rerun itself. Then only
    its leftovers tell what else has not finished.
    """
    left = defaultdict[str, set[int]](set)
    for leftover in read_leftovers(log.kept, sum(group.instances for group in log.spec.task)):
        left[leftover.group].update(leftover.indexes())
    if not left:
        return

    records = Records(log.spec.row(), log.kept)
    for group in log.spec.task:
        for indexes, record in records.ranges(group.name):
            state = _state_of_instance(log.job, record)
            if state != "finished":
                yield InstanceRange(log.job, group, sorted(left[group.name].intersection(indexes)), state, record)


def _needless_groups(log: BatchLog) -> set[str]:
    """Return the groups that have waited for a failure that did not occur, and those that depend on them."""
    if not any(other.condition == FAILED for others in log.spec.dependencies().values() for other in others):
        return set()  # the whole state of a large batch takes long to build

    groups = BatchState(log.spec, log.kept).groups
    results = {name: group.result for name, group in groups.items()}
    if state_of(log.job) == "finished":  # it may have no records, and every group that could run has finished
        for name, group in groups.items():
            results[name] = verdict(group.dependencies, results)
    return {name for name, result in results.items() if result == SKIPPED}


def _state_of_instance(job: JobRow, record: InstanceRecord | None) -> InstanceState:
    if state_of(job) == "finished":  # the records of such a batch may have been dropped
        return "finished"
    if record is not None and record.state in _STATE_OF_RECORD:
        return _STATE_OF_RECORD[record.state]
    if not has_ended(job):
        return "open"
    return "not started" if record is None else "stopped"
