"""Messages about checkpoints: the folders that a task's attempts inherit from one another, or hand on to later tasks.
actors/master_parts/state/checkpoint_rules.py has the rules.
"""

import hashlib

from mesos_actor.protocol.ids import AgentId, FrameworkId, Principal, TaskId, Term
from mesos_actor.protocol.messages.base import Message, Record, Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Text
from mesos_actor.protocol.messages.operations import TransferReport, VolumeDirectory
from mesos_actor.protocol.messages.values.commands import Checkpoint, HandedFolder

ROLE = "-checkpoints"
"""The pseudo-role under which checkpoint folders are stored among the volumes. No real role can have this name."""
LIVE = "live"
"""The version name of the checkpoint directory that tasks use. So its path is the same in every attempt."""
HOSTS_QUERY = "checkpoints/hosts"
"""The query that asks whether the cluster's hosts can keep a checkpoint. If not, it has one row, with a `text`."""
QUERY = "checkpoints/find"
"""The query that asks whether an attempt can get its checkpoint. Its `match` has `framework_id`, `role` and
`checkpoint`, which is a `Checkpoint` as JSON. Its row is a `Finding`.
"""
HANDED_QUERY = "checkpoints/handed"
"""The query that asks whether a job can get handed-on folders. Its `match` has `framework_id`, `role` and `folders`,
which is a list of `HandedFolder` as JSON. Its row is a `Shortage`.
"""


def key_of(role: str, line: str) -> str:
    """Return the name under which agents and the leader know a line of attempts."""
    return hashlib.sha256(f"{role}\n{line}".encode()).hexdigest()[:24]


def directory_of(key: str, version: str = LIVE) -> VolumeDirectory:
    """Return the checkpoint directory of this version for a line of attempts."""
    return VolumeDirectory(ROLE, key, version)


class Writer(Value, frozen=True):
    """The identity of the task for which a checkpoint folder was made."""

    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    principal: Id[Principal]
    user: Text
    """Its Unix user; empty: the agent's."""
    is_rank: bool = False
    """Whether the task is a rank of a gang. A rank that has finished runs again if another rank does not."""


class PartName(Value, frozen=True, array_like=True):
    """The identity of a part, which all its copies share."""

    key: Id[str]
    number: int
    origin: Id[AgentId]


def name_of(role: str, folder: HandedFolder) -> PartName:
    """Return the name of the part that is a handed-on folder."""
    return PartName(key_of(role, folder.line), folder.number, folder.origin)


class HeldPart(Value, frozen=True):
    """A complete checkpoint folder on an agent's disk: what the attempt `number` of the line `key` has left on
    `origin`.
    """

    key: Id[str]
    number: int
    origin: Id[AgentId]
    writer: Writer
    version: Id[str] = LIVE
    """The version of the part's directory. A copy that a drained host has given up is not LIVE."""
    has_finished: bool = False
    released_us: int = 0
    """Since when no job has needed it; 0: one does."""
    is_handed_on: bool = False
    is_resumable: bool = True
    """Both are as in `Checkpoint`."""

    @property
    def name(self) -> PartName:
        return PartName(self.key, self.number, self.origin)

    @property
    def is_for_later_tasks(self) -> bool:
        """Whether its attempt has finished and handed it on, so that it never changes again."""
        return self.is_handed_on and self.has_finished

    @property
    def is_for_later_attempts(self) -> bool:
        return self.is_resumable and not self.has_finished


def may_inherit(heir: Writer, writer: Writer) -> bool:
    """Whether the job of `heir` may have the files of `writer`. A job can get another owner while it runs."""
    return heir.framework_id == writer.framework_id or heir.principal == writer.principal


def may_receive(heir: Writer, name: PartName, part: HeldPart) -> bool:
    """Whether `part` is the handed-on part `name`, and `heir` may have it."""
    is_named = part.is_for_later_tasks and part.name == name
    return is_named and may_inherit(heir, part.writer) and heir.user == part.writer.user


class CheckpointRecord(Record, frozen=True):
    """An agent's record of its checkpoint directories for one line of attempts, under the key `checkpoint/<key>`."""

    key: str
    parts: tuple[HeldPart, ...] = ()
    scratch: tuple[str, ...] = ()
    """The versions of the directories that are being filled or deleted. A restarted agent deletes them."""


class HeldLaunch(Value, frozen=True):
    """A launch that waits at its agent for its checkpoint."""

    key: Id[str]
    checkpoint: Checkpoint
    writer: Writer


class AwaitedParts(Value, frozen=True):
    """The handed-on parts that an agent lacks for the launches of one job and Unix user."""

    heir: Writer
    """Without a task's id."""
    parts: Many[PartName]


class CheckpointReport(Message, frozen=True):
    """An agent's report to the leader of the checkpoints that it holds, and of the launches that wait for one. Sent
    after changes, at intervals, and for CheckpointSteps.
    """

    sent_us: int
    round: int
    """The round of the last CheckpointSteps from this leader."""
    parts: Many[HeldPart] = ()
    in_use: Many[Id[str]] = ()
    """The keys whose LIVE directory a container has, or is about to get."""
    launches: Many[HeldLaunch] = ()
    transfers: Many[TransferReport] = ()
    changed: Many[Id[str]] | None = None
    """The keys whose parts have changed since `since_us`; `parts` has only theirs. None: `parts` is complete."""
    since_us: int = 0
    awaited: Many[AwaitedParts] = ()


class CopyStep(Value, frozen=True):
    """An instruction to an agent to continue its side of copying a checkpoint, with the other side's last report."""

    part: HeldPart
    is_source: bool
    peer: TransferReport
    is_kept: bool = False
    """To the target: the copy is complete and correct; hold it as a part."""
    more: Many[HeldPart] = ()
    """Handed-on parts of the same Unix user that travel with `part`, since each copy takes several rounds."""

    @property
    def parts(self) -> tuple[HeldPart, ...]:
        return self.part, *self.more


class LaunchStep(Value, frozen=True):
    """An instruction to an agent for the launches of one attempt that wait for their checkpoint. With neither `error`
    nor `versions`, they wait for `text`.
    """

    key: Id[str]
    number: int
    text: Text = ""
    error: Text = ""
    versions: Few[Id[str]] | None = None
    """Merge these directories into the LIVE one, and start."""
    is_final: bool = False
    """Whether `error` would be the same on every host, so that the tasks fail."""


class AwaitedStep(Value, frozen=True):
    """The leader's answer to `AwaitedParts`, for the launches of `heir` that lack any of the `keys`. Without an
    `error`, they wait for `text`.
    """

    heir: Writer
    keys: Many[Id[str]]
    text: Text = ""
    error: Text = ""
    is_final: bool = False
    """As in `LaunchStep`."""


class CheckpointSteps(Message, frozen=True):
    """The leader's message to an agent with all work on checkpoints that is due now. A copy that is not named any more
    is given up.
    """

    term: Term
    round: int
    copies: Many[CopyStep] = ()
    launches: Many[LaunchStep] = ()
    superseded: Many[HeldPart] = ()
    """The parts to delete, because a later attempt has their files on a disk."""
    released: Many[Id[str]] = ()
    """The keys that no job needs."""
    evacuation: Text | None = None
    """For a drained agent: empty when other hosts have all its parts, or else why they cannot. None: not yet."""
    heard_us: int = 0
    """The `sent_us` up to which the leader knows the agent's parts. With 0, it needs complete reports."""
    is_review: bool = True
    """Whether `superseded` and `released` are filled in, as after each complete report."""
    awaited: Many[AwaitedStep] = ()


class MergeDirectories(Message, frozen=True):
    """A request to the port `volumes` to add the files of `sources` to `target`, which is created if necessary, and
    write that to disk. Of two files with one name, the newer stays. The sources do not change. Answer:
    DirectoriesMerged.
    """

    target: VolumeDirectory
    sources: tuple[VolumeDirectory, ...]
    has_peers: bool = False
    """Whether other hosts start from the same files. The next merge then drops what any of these hosts has deleted."""


class LinkFolders(Message, frozen=True):
    """A request to the port `volumes` to create `target`, with hard links to the files of each folder under that
    folder's path. Answer: DirectoriesMerged. Nothing is synced, since a power cut ends the task that gets `target`.
    """

    target: VolumeDirectory
    folders: dict[str, VolumeDirectory]


class DirectoriesMerged(Message, frozen=True):
    """The reply that a merge of directories into `target` is on disk, unless there is an `error`."""

    target: VolumeDirectory
    error: str = ""


class Finding(Value, frozen=True):
    """The result of a query whether a task's next attempt can get its checkpoint now."""

    problem: str = ""
    """Why the attempt cannot get its checkpoint; empty if it can."""
    is_final: bool = False
    """Whether waiting cannot help."""
    source: str = ""
    """The attempt that has left the checkpoint, in words; empty if none has left one."""
    agents: tuple[AgentId, ...] = ()
    """The hosts that have the checkpoint."""


class Shortage(Value, frozen=True):
    """The result of a query for handed-on folders."""

    missing: dict[str, Finding]
    """The path of each folder that cannot be had now -> why not."""
