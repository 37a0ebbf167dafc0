"""The folders that attempts inherit from one another. actors/master_parts/state/checkpoint_rules.py has the rules."""

import hashlib

from mesos_actor.protocol.ids import AgentId, FrameworkId, Principal, TaskId, Term
from mesos_actor.protocol.messages.base import Message, Record, Value
from mesos_actor.protocol.messages.bounds import Few, Id, Many, Text
from mesos_actor.protocol.messages.operations import TransferReport, VolumeDirectory
from mesos_actor.protocol.messages.values.commands import Checkpoint

ROLE = "-checkpoints"
"""The folders lie among the volumes, under this name, which no role can have."""
LIVE = "live"
"""The version of the directory that tasks use. So its path is the same in every attempt."""
HOSTS_QUERY = "checkpoints/hosts"
"""Has one row, with a `text`, if the cluster's hosts cannot keep a checkpoint."""
QUERY = "checkpoints/find"
"""Its `match` has `framework_id`, `role` and `checkpoint`, which is a `Checkpoint` as JSON. Its row is a `Finding`."""


def key_of(role: str, line: str) -> str:
    """Return the name under which agents and the leader know a line of attempts."""
    return hashlib.sha256(f"{role}\n{line}".encode()).hexdigest()[:24]


def directory_of(key: str, version: str = LIVE) -> VolumeDirectory:
    """Return one of the directories of a line."""
    return VolumeDirectory(ROLE, key, version)


class Writer(Value, frozen=True):
    """The task for which a folder was made."""

    framework_id: Id[FrameworkId]
    task_id: Id[TaskId]
    principal: Id[Principal]
    user: Text
    """Its Unix user; empty: the agent's."""
    is_rank: bool = False
    """A rank that has finished runs again if another rank does not."""


class HeldPart(Value, frozen=True):
    """A complete folder on an agent's disk: what the attempt `number` of the line `key` has left on `origin`."""

    key: Id[str]
    number: int
    origin: Id[AgentId]
    writer: Writer
    version: Id[str] = LIVE
    """Of its directory. A copy that a drained host has given up is not LIVE."""
    has_finished: bool = False
    released_us: int = 0
    """Since when no job has needed it; 0: one does."""


class CheckpointRecord(Record, frozen=True):
    """An agent's key `checkpoint/<key>`: all its directories of one line."""

    key: str
    parts: tuple[HeldPart, ...] = ()
    scratch: tuple[str, ...] = ()
    """The versions of the directories that are being filled or deleted. A restarted agent deletes them."""


class HeldLaunch(Value, frozen=True):
    """A launch that waits at its agent for its checkpoint."""

    key: Id[str]
    checkpoint: Checkpoint
    writer: Writer


class CheckpointReport(Message, frozen=True):
    """Agent to leader: all that it has of checkpoints. Sent after changes, at intervals, and for CheckpointSteps."""

    sent_us: int
    round: int
    """That of the last CheckpointSteps of this leader."""
    parts: Many[HeldPart] = ()
    in_use: Many[Id[str]] = ()
    """The keys whose LIVE directory a container has, or is about to get."""
    launches: Many[HeldLaunch] = ()
    transfers: Many[TransferReport] = ()


class CopyStep(Value, frozen=True):
    """Go on with one side of the copy of a part, given the other side's last report."""

    part: HeldPart
    is_source: bool
    peer: TransferReport
    is_kept: bool = False
    """To the target: the copy is complete and correct; hold it as a part."""


class LaunchStep(Value, frozen=True):
    """What to do with the held launches of one attempt. With neither `error` nor `versions`, they wait for `text`."""

    key: Id[str]
    number: int
    text: Text = ""
    error: Text = ""
    versions: Few[Id[str]] | None = None
    """Merge these directories into the LIVE one, and start."""


class CheckpointSteps(Message, frozen=True):
    """Leader to agent: all that is to be done now. A copy that is not named any more is given up."""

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


class MergeDirectories(Message, frozen=True):
    """To the port `volumes`: add the files of `sources` to `target`, which is created if necessary, and write that to
    disk. Of two files with one name, the newer stays. The sources do not change. Answer: DirectoriesMerged."""

    target: VolumeDirectory
    sources: tuple[VolumeDirectory, ...]
    has_peers: bool = False
    """Whether other hosts start from the same files. The next merge then drops what any of these hosts has deleted."""


class DirectoriesMerged(Message, frozen=True):
    """The merge into `target` is on disk, unless there is an `error`."""

    target: VolumeDirectory
    error: str = ""


class Finding(Value, frozen=True):
    """Whether the next attempt of a line can get its checkpoint now."""

    problem: str = ""
    """Why it cannot; empty if it can."""
    is_final: bool = False
    """Whether waiting cannot help."""
    source: str = ""
    """The attempt that has left the checkpoint, in words; empty if none has left one."""
    agents: tuple[AgentId, ...] = ()
    """The hosts that have the checkpoint."""
