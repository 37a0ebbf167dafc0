"""What a service or a cron job remembers of its deployments: the stamp of the last change, and the file that made it.

A deployment names the stamp that its plan has seen, and leaves a new one (optimistic locking). So of two deployments
that overlap, the one whose plan is outdated changes nothing more.
"""

from collections.abc import Callable, Mapping

import msgspec

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.instructions import Guard, Source

FOLDER_LABEL = "mesos-actor/folder"
"""The label of a service or a cron job that names the folder of its file. `apply --prune` goes by it."""
FILE_LABEL = "mesos-actor/file"
"""The label with the name of that file."""
_KEY = "deployed"


class DeployedRecord(msgspec.Struct):
    """The record of a job's last deployment."""

    stamp: str = ""
    folder: str = ""
    """Empty while the job's submission has the labels that hold."""
    file: str = ""


def source_labels(source: Source | None) -> dict[str, str]:
    """Return the labels of a job that this file has made."""
    return {FOLDER_LABEL: source.folder, FILE_LABEL: source.file} if source and source.folder else {}


class Deployed:
    """A scheduler's part that keeps the `DeployedRecord`."""

    def __init__(self, kept: Mapping[str, bytes], persist: Callable[[str, bytes], None]) -> None:
        self._record = msgspec.json.decode(kept.get(_KEY, b"{}"), type=DeployedRecord)
        self._persist = persist

    @property
    def stamp(self) -> str:
        return self._record.stamp

    def labels(self) -> dict[str, str]:
        return source_labels(Source(self._record.folder, self._record.file))

    def check(self, guard: Guard | None) -> None:
        """Raise InvalidInput if the job has changed since the guard's plan. A repeated request passes."""
        if guard is not None and self.stamp not in (guard.seen, guard.stamp):
            raise InvalidInput("the job has been changed since the plan of this change")

    def note_change(self, guard: Guard | None, operation_id: str) -> None:
        """Record a change of the job's definition. One without a guard outdates all plans too."""
        self._record.stamp = guard.stamp if guard else operation_id
        if guard and guard.source:
            self._record.folder = guard.source.folder
            self._record.file = guard.source.file
        self._persist(_KEY, msgspec.json.encode(self._record))
