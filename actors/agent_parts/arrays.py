"""An agent's compact storage of a task array (protocol/arrays.py): one record for the array, in place of two for each
instance.
"""

from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import asdict, replace

from mesos_actor.actors.actor import Context
from mesos_actor.actors.task_history import Change
from mesos_actor.actors.task_summary import TaskSummary
from mesos_actor.protocol import arrays
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.records import ArrayRecord, StreamRecord, TaskRecord, stream_key, task_key
from mesos_actor.protocol.messages.values import InstanceEnd, TaskReport
from mesos_actor.protocol.task_state import Reason, TaskState


def history_of(end: InstanceEnd) -> list[Change]:
    """The states of an instance that has finished quickly."""
    return [
        (end.launched_us, TaskState.STAGING, "", ""),
        (end.started_us, TaskState.RUNNING, Reason.NONE, ""),
        (end.ended_us, TaskState.FINISHED, Reason.NONE, arrays.SUCCESS),
    ]


class Array:
    """The state of a task array on an agent: the present content of its ArrayRecord. The record stays until no instance
    is open, or is among the ended tasks that the agent remembers.
    """

    def __init__(self, record: ArrayRecord) -> None:
        self._record = record
        self.framework_id = record.framework_id
        self.name = record.name
        self.key = f"array/{record.framework_id}/{record.name.seed:012x}"
        self.open = set(arrays.indexes_in(record.open))
        self.ends = dict(zip(arrays.indexes_in(record.finished), record.ends, strict=True))
        self.remembered = len(self.ends.keys() - self.open)
        """How many of `ends` are among the ended tasks."""

    def task_id(self, index: int) -> TaskId:
        return TaskId(f"{self.name.prefix}{index}")

    def task_record(self, index: int) -> TaskRecord:
        """The record that an open instance would have as an ordinary task."""
        record = self._record
        container_id = arrays.container_of(self.name, index)
        task = arrays.instance(record.template, index)
        return TaskRecord(record.framework_id, record.role, task, container_id, container_id, origin=record.origin)

    def report(self, index: int) -> TaskReport:
        """The final report of an instance in `ends`."""
        template = self._record.template
        return TaskReport(
            self.framework_id,
            self.task_id(index),
            template.resources,
            self._record.role,
            TaskState.FINISHED,
            container_id=arrays.container_of(self.name, index),
            history=tuple(history_of(self.ends[index])),
            **asdict(TaskSummary.of(template)),
        )

    def stream_records(self, agent_id: AgentId) -> Iterator[StreamRecord]:
        """The records that the finished instances would have as ordinary tasks, until they are acknowledged."""
        for index in sorted(self.open & self.ends.keys()):
            end = self.ends[index]
            status = arrays.finished_status(self.name, index, end, agent_id)
            named = self.framework_id, status.task_id, status.container_id
            yield StreamRecord(*named, status.state, 1, end.started_us, (status,), ended=self.report(index))

    def close(self, ctx: Context, indexes: Iterable[int]) -> None:
        """Persist that these instances are dropped, or have ended and were acknowledged."""
        if closed := self.open.intersection(indexes):
            self.open -= closed
            self.remembered += len(closed & self.ends.keys())
            self.save(ctx)

    def evict(self, ctx: Context) -> None:
        """Note that one of `ends` is no longer remembered."""
        self.remembered -= 1
        if not (self.open or self.remembered):
            self.save(ctx)

    def save(self, ctx: Context) -> None:
        """Persist the record, or delete it if nothing needs it."""
        if not (self.open or self.remembered):
            ctx.persist(self.key, None)
            return
        if not self.open:  # its files and variables must not stay on the disk as history
            self._record = replace(self._record, template=replace(self._record.template, command=None))
        finished = sorted(self.ends)
        ends = tuple([self.ends[index] for index in finished])
        still_open = arrays.ranges_of(self.open)
        ctx.persist(self.key, replace(self._record, open=still_open, finished=arrays.ranges_of(finished), ends=ends))


type RecordHolder = str | Array
"""Where an ended task is stored: the key of its stream's record, or its array."""


def delete_ended(ctx: Context, holders: Iterable[RecordHolder]) -> None:
    """Delete what is stored of ended tasks that the agent no longer remembers."""
    for holder in holders:
        if isinstance(holder, Array):
            holder.evict(ctx)
        else:
            ctx.persist(holder, None)


def with_stand_ins(records: Mapping[str, Record], agent_id: AgentId) -> tuple[dict[str, Record], list[Array]]:
    """Return an agent's records together with those that its arrays stand for, and the arrays."""
    found = [Array(record) for record in records.values() if isinstance(record, ArrayRecord)]
    implied: dict[str, Record] = {}
    for array in found:
        tasks = map(array.task_record, sorted(array.open))
        implied |= {task_key(record.framework_id, record.task.task_id): record for record in tasks}
        implied |= {stream_key(stream.framework_id, stream.run_id): stream for stream in array.stream_records(agent_id)}
    return {**implied, **records}, found
