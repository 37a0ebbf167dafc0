"""Arrays: many short tasks that travel as one template and ranges of indexes (`Launch.queued_indexes`).

    framework                master                   agent
    Accept             ──▶   RunTasks           ──▶   one ArrayRecord; each free slot takes the next index
                       ◀──   ArrayFinished      ◀──   the instances that have finished since the last report
    AcknowledgeArray   ──▶                      ──▶

The two last messages only abbreviate the updates and acknowledgements that this module expands them to. Whatever is
not a quick success, and every repetition, is an ordinary `Update`.
"""

import re
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from mesos_actor.protocol import environment
from mesos_actor.protocol.ids import AgentId, ContainerId, TaskId, UpdateId, run_id
from mesos_actor.protocol.messages.scheduler import AcknowledgeArray, ArrayFinished
from mesos_actor.protocol.messages.values import ArrayName, InstanceEnd, Launch, OutputFile, Status, Task
from mesos_actor.protocol.resources.ranges import Ranges, canonical
from mesos_actor.protocol.task_state import Reason, Source, TaskState
lazy from mesos_actor.protocol.messages.agents import RunTasks

SUCCESS = "Command exited with status 0"
"""The status message of a command that has exited with status 0."""
_PLACEHOLDER = r"%%|%([0-9]{0,2})a"


def ranges_of(indexes: Iterable[int]) -> Ranges:
    """The indexes as canonical ranges."""
    return canonical((index, index) for index in indexes)


def indexes_in(ranges: Ranges) -> Iterator[int]:
    """The indexes in ascending order."""
    return (index for first, last in ranges for index in range(first, last + 1))


def prefix_of(template: Task) -> str:
    """The common prefix of an array's task ids: the template's id up to its last dot, with that dot."""
    return template.task_id[: template.task_id.rfind(".") + 1]


def queued_ids(launch: Launch | RunTasks) -> list[TaskId]:
    """The ids of the tasks that `queued_indexes` stands for."""
    prefix = prefix_of(launch.tasks[-1]) if launch.queued_indexes else ""
    return [TaskId(f"{prefix}{index}") for index in indexes_in(launch.queued_indexes)]


def task_ids(launch: Launch | RunTasks) -> list[TaskId]:
    """The ids of all tasks of the launch."""
    return [task.task_id for task in launch.tasks] + queued_ids(launch)


def instance(template: Task, index: int) -> Task:
    """The queued task that an array has at this index."""
    command = template.command
    if command is not None:
        command = replace(command, env={**command.env, environment.INDEX: str(index)})
        if command.output_files:
            command = replace(command, output_files=tuple(file_of(file, index) for file in command.output_files))
    return replace(template, task_id=TaskId(f"{prefix_of(template)}{index}"), command=command, queued=True)


def file_of(template: OutputFile, index: int) -> OutputFile:
    """The output file of the array's task at this index."""
    if template.array_patterns is None:
        return template

    def expand(placeholder: re.Match[str]) -> str:
        if placeholder[0] == "%%":
            return "%"
        return str(index).zfill(int(placeholder[1] or 0))

    name, receipt, _ = (re.sub(_PLACEHOLDER, expand, pattern) for pattern in template.array_patterns)
    return replace(template, name=name, receipt=receipt, array_patterns=None)


def container_of(array: ArrayName, index: int) -> ContainerId:
    """The container in which the instance runs."""
    return run_id(f"{array.prefix}{index}", (array.seed + index) % (1 << 48))


def finished_status(array: ArrayName, index: int, end: InstanceEnd, agent_id: AgentId) -> Status:
    """The only update of an instance that has finished quickly."""
    container_id = container_of(array, index)
    return Status(
        TaskId(f"{array.prefix}{index}"),
        TaskState.FINISHED,
        Source.AGENT,
        Reason.NONE,
        SUCCESS,
        agent_id,
        container_id=container_id,
        timestamp_us=end.ended_us,
        update_id=UpdateId(f"{container_id}:0"),
        exit_status=0,
        statistics=end.statistics,
    )


def finished_statuses(message: ArrayFinished) -> list[Status]:
    """The updates that the message stands for, in the order of its indexes."""
    pairs = zip(indexes_in(message.indexes), message.ends, strict=False)
    return [finished_status(message.array, index, end, message.agent_id) for index, end in pairs]


def acknowledged_updates(message: AcknowledgeArray) -> list[tuple[TaskId, UpdateId]]:
    """The updates that the message acknowledges. Its indexes must have passed `indexes_error`."""
    array = message.array
    return [
        (TaskId(f"{array.prefix}{index}"), UpdateId(f"{container_of(array, index)}:0"))
        for index in indexes_in(message.indexes)
    ]
