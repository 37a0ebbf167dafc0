"""The summary of a task's definition that a master keeps, and that agents report again to a new leader."""

import msgspec

from mesos_actor.protocol.messages.bounds import Variables
from mesos_actor.protocol.messages.values import Discovery, Task, TaskReport, VolumeMount


class TaskSummary(msgspec.Struct, frozen=True, gc=False):
    """A task's descriptive fields, set by its author. Masters keep them; they are sent in Task and TaskReport."""

    name: str = ""
    labels: Variables = {}
    discovery: Discovery | None = None
    sidecar: bool = False
    mounts: tuple[VolumeMount, ...] = ()
    unlisted_ports: tuple[int, ...] = ()
    max_completion_ms: int = 0

    @classmethod
    def of(cls, task: Task | TaskReport) -> TaskSummary:
        return cls(
            task.name,
            task.labels,
            task.discovery,
            task.sidecar,
            task.mounts,
            task.unlisted_ports,
            task.max_completion_ms,
        )
