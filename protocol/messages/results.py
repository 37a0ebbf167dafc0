"""Messages that save results and workdirs, so that these files outlive their host. See features/results/."""

from typing import Literal

from mesos_actor.protocol.ids import Address, AgentId, ContainerId, FrameworkId, OperationId, Principal
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Data, Few, Id, Many, Text
from mesos_actor.protocol.messages.containers import FileData, FileList, ListFiles, ReadFile
from mesos_actor.protocol.messages.values import (
    FrameworkInfo,
)


class ResultPiece(Value, frozen=True):
    """A piece of an ended task's saved results: the agent's answer to one read or listing in the task's sandbox."""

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
    announced_bytes: int | None = None
    """In the first piece of a sandbox: the size of all its files that are saved."""
    is_leftover: bool = False
    """Whether it is of the files that a batch has left without declaring them, which get less of the space."""
    may_expire: bool = False
    """Whether the sandbox has no output files that wait to be fetched."""


class SaveResults(Message, frozen=True):
    """An agent's request to store pieces of tasks' results on a majority of the masters. Answer: ResultsSaved."""

    operation_id: Id[OperationId]
    pieces: Few[ResultPiece]


class ResultsSaved(Message, frozen=True):
    """The reply that the pieces of results are on disk, except for some of the `refused` sandboxes, each of which comes
    with the reason.
    """

    operation_id: Id[OperationId]
    refused: Few[tuple[Id[ContainerId], Text]] = ()


class JobResults(Value, frozen=True):
    """A count of one job's results on an agent or a master."""

    framework_id: Id[FrameworkId]
    owner: FrameworkInfo
    tasks: int


class ReportResults(Message, frozen=True):
    """An agent's report to the leader of the unfetched output files that their owners must hear of. It replaces the
    agent's last one, and has no answer.
    """

    old: Few[JobResults] = ()
    """Those that have outlasted `gc_delay`."""
    lost: Few[JobResults] = ()
    """Those that a full disk has taken."""


class DeleteResults(Message, frozen=True):
    """A client's request to an agent to delete a job's sandboxes and checkpoints, or to the leader to delete the job's
    saved results. Answer: ResultsDeleted.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]


class ResultsDeleted(Message, frozen=True):
    """The reply to DeleteResults."""

    operation_id: Id[OperationId]
    tasks: int = 0
    """The number of tasks whose files were deleted."""
    problem: Text = ""
    """Why some files may be left."""
    agents: Many[Id[AgentId]] = ()
    """From the leader: the agents that have reported results or checkpoints of the job."""
    checkpoints: int = 0
    """The number of checkpoint folders that were deleted."""


class AskSavedJobs(Message, frozen=True):
    """The leader's request about whole jobs among the saved results. It travels like AskArchive. Answer: SavedJobs."""

    operation_id: Id[OperationId]
    action: Literal["find-old", "mark-fetched", "delete"]
    framework_id: Id[FrameworkId] = FrameworkId("")
    containers: Few[Id[ContainerId]] = ()
    """For `mark-fetched`."""
    client: Id[Address] = Address("")
    principal: Id[Principal] = Principal("")
    is_authorized: bool = False
    """False: change nothing, and only find the job, whose owner decides who may."""


class SavedJobs(Message, frozen=True):
    """The reply to AskSavedJobs, with the jobs that it has found or changed."""

    question: AskSavedJobs
    jobs: Many[JobResults] = ()
    silent_masters: int = 0
    """The number of masters whose stores have not answered, which are a minority."""


class SendWorkdir(Message, frozen=True):
    """A client's request to store a part of a workdir on a majority of the masters. Answer: OperationResult, whose
    `data` is the workdir's name with its team. Without `chunks` it only asks: the `reason` is `exists` if all is stored
    already.
    """

    operation_id: Id[OperationId]
    role: Id[str]
    workdir: Id[str]
    """A `WorkdirName`. The leader sets its team."""
    offset_bytes: int = 0
    chunks: Few[Data] = ()
    """Up to four pieces. Each but the archive's last has 256 KiB."""


class ReadWorkdir(Message, frozen=True):
    """A request for one piece of a workdir's archive, from an agent's port `workdirs` through the agent to the leader.
    Answer: WorkdirPiece.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    workdir: Id[str]
    offset_bytes: int


class WorkdirPiece(Message, frozen=True):
    """A reply with a piece of a workdir's archive, or why the task cannot have it."""

    operation_id: Id[OperationId]
    data: Data = b""
    error: Text = ""


class CollectWorkdirs(Message, frozen=True):
    """The leader's list of the workdirs that jobs still need, for garbage collection. It goes to the leader's port
    `results`, and from there to the other masters'. Has no answer.
    """

    needed: Many[Id[str]]
    is_complete: bool = True
    """False: there are too many to list, so no other workdir may be released."""


class AskArchive(Message, frozen=True):
    """A request to the masters' store of results and workdirs. The leader passes it to its port `results`, and that
    port to the other masters'. Answer: ArchiveAnswer.
    """

    client: Id[Address]
    principal: Id[Principal]
    agent_id: Id[AgentId]
    request: SaveResults | ReadFile | ListFiles | SendWorkdir | ReadWorkdir


class ArchiveAnswer(Message, frozen=True):
    """The reply of the masters' store of results and workdirs, for the client of an AskArchive."""

    client: Id[Address]
    principal: Id[Principal]
    answer: ResultsSaved | FileData | FileList
    owner: FrameworkInfo | None = None
    """Set if a read has found its piece."""
    workdir: Id[str] = ""
    """Set if the request was about this workdir."""
    knows_cause: bool = False
    """Whether the store lacks a file, and the answer says why."""


Ending = Literal["", "expired", "deleted"]
"""Why a master no longer has a sandbox; empty: it has."""


class SavedSandbox(Value, frozen=True):
    """The state of one sandbox or workdir in a master's store."""

    number: int
    """The number of its last change in that store."""
    agent_id: Id[AgentId]
    framework_id: Id[FrameworkId]
    container_id: Id[ContainerId]
    ending: Ending
    time_us: int
    """When it was last saved, or when it has ended."""
    may_expire: bool
    has_declared: bool
    size_bytes: int
    digest: Id[str]
    """Equal in two stores that have the same pieces."""


class ListChanges(Message, frozen=True):
    """A master's request for the sandboxes that have changed in another's store. Answer: ChangesListed."""

    operation_id: Id[OperationId]
    epoch: Id[str]
    after: int
    """The number of the last known change. It counts only if `epoch` is still the other's."""


class ChangesListed(Message, frozen=True):
    """The reply to ListChanges, in the order of the changes. It is empty at the end."""

    operation_id: Id[OperationId]
    epoch: Id[str]
    """New at each start of the master, whose disk may be another by then."""
    sandboxes: Few[SavedSandbox]


class ReadPieces(Message, frozen=True):
    """A master's request for the next pieces of a sandbox in another's store. Answer: PiecesRead."""

    operation_id: Id[OperationId]
    sandbox: SavedSandbox
    after: tuple[Text, bool, int] = ("", False, -1)
    """The last known piece: its path, whether it is data, and its position."""


class PiecesRead(Message, frozen=True):
    """The reply to ReadPieces."""

    operation_id: Id[OperationId]
    pieces: Few[ResultPiece]
    is_last: bool


class CopyResults(Message, frozen=True):
    """An operator's request that a master copies all results and workdirs that it lacks. It is repeated with the same
    id until the copying has ended. Answer: CopyProgress.
    """

    operation_id: Id[OperationId]


class CopyProgress(Message, frozen=True):
    """The reply to CopyResults."""

    operation_id: Id[OperationId]
    has_ended: bool = False
    problem: Text = ""
    """Why the master may still lack something."""
