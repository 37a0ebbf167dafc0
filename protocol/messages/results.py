"""Messages that save results and workdirs, so that these files outlive their host. See features/results/."""

from __future__ import annotations

from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Data, Few, Id, Many, Text
from mesos_actor.protocol.messages.containers import FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.values import (
    FrameworkInfo,
)


class ResultPiece(Value, frozen=True):
    """What an agent answers to one read or listing in an ended task's sandbox."""

    framework_id: Id[FrameworkId]
    container_id: Id[ContainerId]
    path: Text
    position: int
    """The offset of the read, or the number of the page's first entry."""
    answer: FileData | FileList
    owner: FrameworkInfo
    """Its principal and roles decide who may read the piece."""
    has_declared: bool = False
    """False: the sandbox has only logs, which may be deleted early."""
    team: Id[str] = ""
    """Set by the leader: whose share of the space it takes."""


class SaveResults(Message, frozen=True):
    """Agent: store these pieces on a majority of the masters. Answer: ResultsSaved."""

    operation_id: Id[OperationId]
    pieces: Few[ResultPiece]


class ResultsSaved(Message, frozen=True):
    """The pieces are on disk, except for some of the `refused` sandboxes, each of which comes with the reason."""

    operation_id: Id[OperationId]
    refused: Few[tuple[Id[ContainerId], Text]] = ()


class SendWorkdir(Message, frozen=True):
    """Client: store a part of a workdir on a majority of the masters. Answer: OperationResult, whose `data` is the
    workdir's name with its team. Without `chunks` it only asks: the `reason` is `exists` if all is stored already."""

    operation_id: Id[OperationId]
    role: Id[str]
    workdir: Id[str]
    """A `WorkdirName`. The leader sets its team."""
    offset_bytes: int = 0
    chunks: Few[Data] = ()
    """Up to four pieces. Each but the archive's last has 256 KiB."""


class ReadWorkdir(Message, frozen=True):
    """An agent's port `workdirs` asks its agent, and that the leader, for one piece. Answer: WorkdirPiece."""

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    workdir: Id[str]
    offset_bytes: int


class WorkdirPiece(Message, frozen=True):
    """A piece of a workdir's archive, or why the task cannot have it."""

    operation_id: Id[OperationId]
    data: Data = b""
    error: Text = ""


class CollectWorkdirs(Message, frozen=True):
    """The leader tells its port `results`, and that the other masters', which workdirs jobs need. Has no answer."""

    needed: Many[Id[str]]
    is_complete: bool = True
    """False: there are too many to list, so no other workdir may be released."""


class AskArchive(Message, frozen=True):
    """The leader passes a request to its port `results`, and that to the other masters'. Answer: ArchiveAnswer."""

    client: Id[Address]
    principal: Id[Principal]
    agent_id: Id[AgentId]
    request: SaveResults | ReadFile | ListFiles | SendWorkdir | ReadWorkdir


class ArchiveAnswer(Message, frozen=True):
    """The answer for the client of an AskArchive."""

    client: Id[Address]
    principal: Id[Principal]
    answer: ResultsSaved | FileData | FileList
    owner: FrameworkInfo | None = None
    """Set if a read has found its piece."""
    workdir: Id[str] = ""
    """Set if the request was about this workdir."""
