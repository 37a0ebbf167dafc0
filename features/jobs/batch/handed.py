"""A batch's records of the folders that its finished instances have handed on.

An instance that needs such folders is *starved* until each of them is made and *confirmed*. A folder counts as
confirmed from the end of its task on. It is doubted in a new scheduler, and when a task that needs it has not finished;
then the leader is asked (handed_waits.py).
"""

from collections.abc import Collection, Iterable, Mapping, Sequence

import msgspec

from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values.commands import Checkpoint, HandedFolder
lazy from mesos_actor.protocol.messages.checkpoints import Finding

PREFIX = "handed/"
"""The prefix of the record key of a `HandedFolder`, followed by its path."""
HANDED_QUERY_PREFIX = "handed:"
"""The prefix of the id of a query for handed-on folders."""


def path_of(instance: Instance) -> str:
    name, index = instance
    return f"{name}/{index}"


def instance_at(path: str) -> Instance:
    name, _, index = path.rpartition("/")
    return name, int(index)


def read_folders(kept: Mapping[str, bytes]) -> dict[Instance, HandedFolder]:
    """Return the folders in a batch's records. Raises InvalidInput."""
    try:
        folders = [msgspec.json.decode(data, type=HandedFolder) for key, data in kept.items() if key.startswith(PREFIX)]
        return {instance_at(folder.path): folder for folder in folders}
    except ValueError, msgspec.DecodeError:
        raise InvalidInput("the rerun's list of handed-on folders is malformed; submit the batch anew") from None


def inherited_folders(earlier: Sequence[Mapping[str, bytes]], *undone: Mapping[str, set[int]]) -> dict[str, bytes]:
    """Return the records with which a rerun finds the folders of all instances but those in `undone`. `earlier` is
    oldest first."""
    folders: dict[Instance, HandedFolder] = {}
    for kept in earlier:
        folders |= read_folders(kept)
    return {
        PREFIX + folder.path: msgspec.json.encode(folder)
        for (name, index), folder in folders.items()
        if not any(index in selection.get(name, ()) for selection in undone)
    }


def empty_folder(name: str, job: str, instance: Instance, attempt: int) -> Checkpoint:
    """Return the folder of an attempt that hands its files on, and inherits none."""
    return Checkpoint(name, f"{job}/{path_of(instance)}/{attempt}", number=1, is_handed_on=True, is_resumable=False)


class HandedFolders:
    """The handed-on folders of one batch. Each change is put into `changed`, to be persisted with the instances'
    records.
    """

    def __init__(self, kept: Mapping[str, bytes]) -> None:
        self.made = read_folders(kept)
        self.changed: dict[str, bytes | None] = {}
        self.confirmed: set[Instance] = set()
        #: The finished instances whose folders a starved instance waits for.
        self.doubted: dict[Instance, None] = {}
        #: Of those, the ones that the leader has not found: since when, and why.
        self.missed: dict[Instance, tuple[float, Finding]] = {}
        #: The id of each open query -> the instances that it asks about.
        self.asked: dict[str, Sequence[Instance]] = {}
        #: Whether a folder has come into doubt since the last questions.
        self.has_news = False

    def note_made(self, instance: Instance, folder: HandedFolder) -> None:
        self.made[instance] = folder
        self.changed[PREFIX + folder.path] = msgspec.json.encode(folder)
        self.confirm([instance])

    def forget(self, instance: Instance) -> None:
        if self.made.pop(instance, None):
            self.changed[PREFIX + path_of(instance)] = None

    def doubt(self, instances: Collection[Instance]) -> None:
        self.has_news |= any(instance not in self.doubted for instance in instances)
        self.doubted |= dict.fromkeys(instances)

    def confirm(self, instances: Iterable[Instance]) -> None:
        for instance in instances:
            self.confirmed.add(instance)
            self.doubted.pop(instance, None)
            self.missed.pop(instance, None)
