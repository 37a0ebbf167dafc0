"""Messages between an agent and the ports of its own process: the containerizer and the sandbox files.

Few of them cross the network in production. They are ordinary messages so that the simulator can crash the process,
delay a launch, or report an OOM kill.
"""

import enum
from typing import Annotated, Literal

from msgspec import Meta

from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId, OperationId, TaskId, Term
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS, Data, Few, Id, Text
from mesos_actor.protocol.messages.operations import BoundVolume, VolumeDirectory
from mesos_actor.protocol.messages.values import (
    NO_LIMITS,
    Check,
    Command,
    ContainerSpec,
    DirectoryEntry,
    DirectOutput,
    OutputLimit,
    SandboxPath,
    Statistics,
    TaskLimits,
    UseSample,
)
from mesos_actor.protocol.ownership import LOCAL, TRUSTED
from mesos_actor.protocol.resources.bundle import Resources

# -- agent to containerizer -----------------------------------------------------------------------------------------


class Lease(Value, frozen=True):
    """An agent's lease: the time until which the leader will not give the host up, nor run the host's tasks
    elsewhere.
    """

    admitted_us: int
    """`Registered.admitted_us`. Once that has changed, the launches of the earlier leases never start."""
    until_us: int
    """The end of the lease, on the agent's clock."""
    renewed_us: int = 0
    """When the agent has got it. A later lease replaces an earlier one, even if it is shorter."""


class RenewLease(Message, frozen=True):
    """An agent's message to its containerizer that extends the lease of the launches that have not started yet. Has no
    answer.
    """

    lease: Lease


class LaunchContainer(Message, frozen=True):
    """An agent's request to its containerizer to create the sandbox, fetch the URIs and start the `command` in a new
    session, with its `resources` and `env`. Answer: ContainerStarted or ContainerFailed, then ContainerExited. If the
    id is already known, the answer is that container's current state.
    """

    container_id: ContainerId
    framework_id: FrameworkId
    command: Command
    resources: Resources
    env: dict[str, str] = {}
    """Extends and overrides the command's own environment."""
    executor: bool = False
    """True: give the process a key to this agent's mailbox, as principal `executor:<container id>`."""
    limits: TaskLimits = NO_LIMITS
    """A limit that cannot be applied fails the launch."""
    group_container: ContainerId = ContainerId("")
    """The container of the first task of this task's group. Containers with the same value share their group volumes
    and, on network `bridge`, their network namespace."""
    principal: str = ""
    """The framework's principal; set if the container is private, or has URIs, checks or a ContainerSpec."""
    volumes: tuple[BoundVolume, ...] = ()
    """Its persistent volumes, which are not in `resources`."""
    private: bool = False
    """Hide the keys and the other sandboxes from the container. Set while the access table is enforced."""
    secrets: tuple[SecretValue, ...] = ()
    closed_ports: tuple[tuple[int, int], ...] = ()
    """Ranges of the host's ports that it may bind only as far as they are in `resources`."""
    prefers_private: bool = False
    """Set for a client's container while no table is enforced: make it `private` if the host can. It then has none
    of the other restrictions of a team's container."""
    team_name: str = ""
    """The team whose bounds and image cache apply (`Access.team_in_role`); empty if none do."""
    replaces_host_network: bool = False
    """Set if the command asked for the host's network, and has `bridge` by the access table. All its `ports` resources
    are then published under their own numbers."""
    segment: int = 0
    """Only containers with this number reach its published ports; 0: all do."""
    has_team_network: bool = False
    """Set if the access table keeps its owner off the host's network, whichever network the command has."""
    pull_secret: SecretValue | None = None
    """The login for the image's registry. Unlike `secrets`, it does not enter the container."""
    default_env: dict[str, str] = {}
    """Variables that the command's own environment overrides."""
    needs_personal_account: bool = False
    """Fail the launch if its user is root, the agent's user or a system account. Set for `:own`."""
    lease: Lease | None = None
    """The command starts only while this lease lasts, with its renewals. Otherwise the launch fails as `host`."""
    may_reach_metadata: bool = False
    """Set if its owner has the right `metadata` in its role."""

    @property
    def avoids_metadata(self) -> bool:
        """Whether it belongs to a team that may not ask the metadata service of the host's cloud."""
        return bool(self.team_name) and not self.may_reach_metadata

    @property
    def avoids_loopback(self) -> bool:
        """Whether it belongs to a team and cannot reach the host's loopback. Nor may its downloads."""
        return bool(self.team_name) and not self.command.is_on_host_network

    @property
    def is_of_a_team(self) -> bool:
        """Whether the access table restricts the container."""
        return self.private and not self.prefers_private

    @property
    def team(self) -> str:
        """The team, or else the principal, for which a containerizer's shared bounds count the container; without the
        access table, all are LOCAL."""
        if not self.is_of_a_team:
            return LOCAL
        return f"@{self.team_name}" if self.team_name else self.principal  # a role may have a trusted principal's name

    @property
    def tenant(self) -> str:
        """The unit of the limits on concurrent downloads and probes: a team, else a client's principal, or an
        operator's framework. A team can have many keys, and a client many frameworks."""
        if self.team_name:
            return f"@{self.team_name}"
        return self.principal if self.principal and self.principal not in TRUSTED else self.framework_id


class UpdateContainer(Message, frozen=True):
    """An agent's request to change a running container's resources and limits; an executor's grow and shrink with its
    tasks. Has no answer, and is ignored if the container has exited. If the new limits cannot be enforced, the
    container is killed with limitation `update`. A memory limit below current usage is not applied. (Mesos:
    Containerizer::update and src/slave/slave.cpp, which destroys a container that cannot be updated)
    """

    container_id: ContainerId
    resources: Resources
    limits: TaskLimits = NO_LIMITS
    closed_ports: tuple[tuple[int, int], ...] = ()
    team_name: str = ""
    """The container's team. This and the field before replace the launch's, which a restarted agent's containerizer
    does not know.
    """


class KillContainer(Message, frozen=True):
    """An agent's request to kill a container: `Command.stop_signal` first, and KILL to all processes after the grace
    period. A repeat can only shorten it.
    """

    container_id: ContainerId
    grace_ms: int
    limitation: str = ""
    """If set, the limit that the container exceeded, as in ContainerExited."""
    text: str = ""
    """The description of that limit, reported when the container exits."""


class ForgetContainer(Message, frozen=True):
    """A message that lets the containerizer drop its record of a container, whose exit status the agent has
    persisted.
    """

    container_id: ContainerId


class KnownSandbox(Value, frozen=True):
    """The data needed to limit a container's output again after a restart."""

    container_id: ContainerId
    framework_id: FrameworkId
    output: OutputLimit = OutputLimit()
    resources: Resources = Resources()
    results: tuple[str, ...] = ()
    """As in its Command."""


class RecoverContainers(Message, frozen=True):
    """An agent's request to recover the containers that it expects after a start. Any other is killed as an orphan.
    Answer: ContainersRecovered.
    """

    container_ids: tuple[ContainerId, ...]
    executors: tuple[ContainerId, ...] = ()
    """The containers that run executors. They reconnect to the agent, which must accept their keys again."""
    sandboxes: tuple[KnownSandbox, ...] = ()


class MeasureContainers(Message, frozen=True):
    """A request for the resource usage of containers. Answer: ContainerUsage."""

    container_ids: tuple[ContainerId, ...]
    operation_id: OperationId = OperationId("")


# -- containerizer to agent -----------------------------------------------------------------------------------------


class FetchState(enum.StrEnum):
    """The state of the image pull, download or workdir for which a start waits: none, advancing or stalled."""

    NONE = ""
    ADVANCING = "advancing"
    STALLED = "stalled"


class FindDigest(Message, frozen=True):
    """A request to the containerizer to find the image digest that a launch would pull, without launching. Answer:
    ImageLookedUp, with its container id.
    """

    launch: LaunchContainer
    pulls: bool = False
    """Get the image onto the host instead. The answer then has no digest."""
    is_repeat: bool = False
    """The leader still waits for this pull. The answer, if any, has the pull's progress."""
    known_digest: Id[str] = ""
    """The digest that the job has now, as in ResolveImage."""


class PullImage(Message, frozen=True):
    """A service's request to pull an image onto a host that runs a task of the service. Answer: OperationResult, at
    once. While its reason is `pending` or `advancing`, repeat the request; the text has the progress. `unsupported`:
    the host runs no such image. `failed`: the pull has failed.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    agent_id: Id[AgentId]
    container: ContainerSpec
    user: Id[str] = ""
    """The Unix user, as in Command. An image on the host's disk is read with this user's rights."""


class ImageLookedUp(Message, frozen=True):
    """The reply to an image lookup: the digest, or why it is not known. The agent passes it on to the leader."""

    lookup_id: Id[str]
    digest: Id[str] = ""
    error: Text = ""
    is_denied: bool = False
    """Whether the registry has answered that it has no such image for this login."""
    data_paths: Few[Id[str]] = ()
    """For an image that was named by its digest: the paths that it declares with VOLUME."""
    fetch: FetchState = FetchState.NONE
    """If set, the pull goes on, and another answer follows."""
    progress: Text = ""


class ImageFacts(Value, frozen=True):
    """The facts about a container's image that the agent needs: its health check, and its unmounted data paths."""

    check: Check | None = None
    """The image's HEALTHCHECK, unless the task has turned it off."""
    unmounted_paths: Few[Text] = ()
    """The image's VOLUME directories that are in the container's own layer."""


class ContainerStarted(Message, frozen=True):
    """The containerizer's report that a command has started, with its pid. Docker Engine gives the pid 0 if the command
    has ended already.
    """

    container_id: ContainerId
    pid: int
    image: ImageFacts | None = None


class SlowContainer(Value, frozen=True):
    """A container whose start hangs, or waits for a fetch."""

    container_id: ContainerId
    text: str
    """What the start waits for, with the path or the progress."""
    since_us: int
    fetch: FetchState = FetchState.NONE


class ReportSlowStarts(Message, frozen=True):
    """A report to the agent of all starts that hang in the containerizer `source`. Sent when they change, and replaces
    its last report.
    """

    source: str
    containers: tuple[SlowContainer, ...]


class ContainerFailed(Message, frozen=True):
    """The containerizer's report that a launch has failed before the command ran. `reason`: `fetch` (a URI), `sandbox`
    (directory, file), `spawn` (exec failed, or a limit cannot be enforced), `full` (disk full), `fetch-full` (disk full
    while fetching), `processors` (too few left to pin, or none left to share), `host` (the host cannot launch anything
    now), `port` (its `port` is in use), `expired` (the host lost touch with the leader during the launch), `checkpoint`
    (its checkpoint has not arrived).
    """

    container_id: ContainerId
    reason: str
    text: str
    port: int = 0
    wanted_bytes: int = 0
    """For `fetch-full`: how much of the disk would have to be free; 0 if that is not known."""


class ContainerExited(Message, frozen=True):
    """The containerizer's report that a command's process and all its descendants have exited. If exit status and
    signal are both None, the status is unknown and `text` explains why. Repeated until ForgetContainer.
    """

    container_id: ContainerId
    exit_status: int | None = None
    signal: int | None = None
    killed: bool = False
    """Whether a KillContainer preceded the exit."""
    text: str = ""
    limitation: str = ""
    """The limit that terminated the container, explained in `text`: `memory`, `disk`, `update` (new limits could not be
    enforced), or another limited resource. Empty: none."""
    statistics: Statistics | None = None
    has_left_nothing: bool = False
    """Whether it is known to have no output, no files and no volumes, so that its success needs no SyncFiles."""


class RecoveredContainer(Value, frozen=True):
    """The state of one container after a restart."""

    container_id: ContainerId
    running: bool
    pid: int = 0
    exit_status: int | None = None
    signal: int | None = None
    killed: bool = False
    text: str = ""
    limitation: str = ""
    statistics: Statistics | None = None
    image: ImageFacts | None = None


class ContainersRecovered(Message, frozen=True):
    """The containerizer's reply after a restart, with the state of each requested container. Containers that never
    started or are unknown are omitted.
    """

    containers: tuple[RecoveredContainer, ...]


class Usage(Value, frozen=True):
    """The current resource usage of one container. (Mesos: ResourceStatistics)"""

    container_id: ContainerId
    processes: int
    cpu_time_ms: int
    """User and system time of the tree since the start."""
    rss_bytes: int
    """The memory in use: with shared memory, and without what the kernel can reclaim, such as the cache of files."""
    timestamp_us: int
    memory_peak_bytes: int = 0
    """The most memory that was in use so far, also between two measurements."""
    memory_limit_bytes: int = 0
    """The memory limit; 0: none. This field and those below are also 0 if not measured, for example without cgroups."""
    cpus_limit_milli: int = 0
    throttled_ms: int = 0
    """Time throttled by the CPU limit."""
    read_bytes: int = 0
    write_bytes: int = 0
    cpu_stall_ms: int = 0
    """How long some of its processes waited for a processor (pressure, Documentation/accounting/psi.rst)."""
    memory_stall_ms: int = 0
    io_stall_ms: int = 0
    oom_kills: int = 0
    forks_refused: int = 0
    disk_bytes: int = 0
    """The sandbox's size at the last measurement. 0 without a disk limit, because it is then not measured."""
    disk_limit_bytes: int = 0
    """The sandbox's disk limit; 0: none."""
    orphans_cpu_time_ms: int = 0
    """Without cgroups: the CPU time of the detached processes whose container is unknown, and may be this one."""


class ContainerUsage(Message, frozen=True):
    """A reply with the resource usage of the requested containers. Those that no longer exist are omitted."""

    usages: tuple[Usage, ...]
    operation_id: OperationId = OperationId("")


# -- agent and clients to the sandbox port --------------------------------------------------------------------------


MAX_OTHERS = 64
"""The most further files that one ReadFile may ask for."""
MAX_WAIT_MS = 30_000
"""The longest time for which an agent holds a ReadFile."""


class ReadFile(Message, frozen=True):
    """A request to read part of a file in a container's sandbox. `path` is relative to the sandbox (`stdout`, `stderr`,
    `out/x`) and must not leave it. Answer: FileData.
    """

    container_id: Id[ContainerId]
    framework_id: Id[FrameworkId]
    path: Text
    offset_bytes: int
    length_bytes: int
    """At most 256 KiB are returned. `offset_bytes` < 0 counts from the end."""
    operation_id: Id[OperationId] = OperationId("")
    team_name: Text = ""
    """Set by the agent while the access table is enforced: the sandbox's team, whose reads delay no other's."""
    agent_id: Id[AgentId] = AgentId("")
    """For the leader, which answers from the results that this agent has saved."""
    others: Annotated[tuple[Id[str], ...], Meta(max_length=MAX_OTHERS)] = ()
    """The paths of further small files, to be read whole within what `path` leaves of `length_bytes`."""
    wants_digest: bool = False
    """The reader only compares, so `FileData.digest` may come in place of the data."""
    consumed_bytes: int | None = None
    """From the reader of a stream with `OutputLimit.is_attached`: it will not ask for anything before this offset."""
    whole_files: Annotated[tuple[SandboxPath, ...], Meta(max_length=MAX_OTHERS)] = ()
    """For an agent, in place of `path`: small files of several tasks of the job, which share `length_bytes`."""
    wait_ms: int = 0
    """Long polling: if the file ends at `offset_bytes`, the agent answers when it changes, when the task ends, or after
    this time. To the sandbox port: report the file's next change with FileChanged."""
    task_id: Id[TaskId] = TaskId("")
    """With `wait_ms`: the task whose end counts, if the container is an executor's."""


class FileChanged(Message, frozen=True):
    """The sandbox port's notice to its agent that a watched file may have changed. That ends the watch."""

    container_id: ContainerId
    path: str


class OutputConsumed(Message, frozen=True):
    """An agent's message to its containerizer that says how much of a task's output the attached reader has consumed.
    There is no answer.
    """

    container_id: ContainerId
    stream: str
    size_bytes: int


REMOVED = "its sandbox is not there any more"
"""The beginning of the error text for a sandbox that was removed (the `FileProblem` "removed")."""
NOT_SAVED = "its host has left, and the masters have no copy"
"""The leader's error text for a file that is not among the saved results, if no master knows more."""
STDIN = "stdin"
"""The path of a command's standard input."""


class WriteFile(Message, frozen=True):
    """A request to write to the standard input of a command launched with `Command.input`. Only its framework's
    principal may write. Bytes that do not fit in the pipe must be sent again; bytes already written are skipped.
    Answer: FileData without data, with the total written so far in `size_bytes`.
    """

    container_id: Id[ContainerId]
    framework_id: Id[FrameworkId]
    path: Text
    """Must be STDIN."""
    offset_bytes: int
    """Where `data` begins, counted from the beginning of the stream."""
    data: Data = b""
    end: bool = False
    """The stream ends with `data`."""
    operation_id: Id[OperationId] = OperationId("")


FileProblem = Literal["", "path", "removed", "not-saved", "busy"]
"""Why a read or a listing has failed. `path`: the file is missing or unreadable; `removed`: the agent does not have the
sandbox; `not-saved`: the masters have no copy; `busy`: ask again later; empty: any other cause, such as a lost link."""


class FileData(Message, frozen=True):
    """The result of reading or writing a task's file."""

    operation_id: Id[OperationId]
    """The id that the request was given."""
    offset_bytes: int
    """Where `data` begins in the file."""
    size_bytes: int
    """The file's present size."""
    data: Data = b""
    """The bytes that were read."""
    error: Text = ""
    """Why the request has failed; empty if it has not."""
    closed: bool = False
    """In an answer to WriteFile: no more can be written (end of stream, closed by the command, or `error`)."""
    boot_id: Id[str] = ""
    """In an answer to ReadFile: the host's boot id. A file from an earlier boot may lack its last writes."""
    version: Id[str] = ""
    """The file's `DirectoryEntry.version` after the read."""
    others: Few[Data | None] = ()
    """The contents of `ReadFile.others`. A file that is None here, or left out at the end, needs a read of its own."""
    digest: Id[str] = ""
    """For `ReadFile.wants_digest`: the SHA-256 of the data that is left out, in hexadecimal."""
    problem: FileProblem = ""
    """The kind of `error`, for programs."""
    direct: DirectOutput | None = None
    """For `stdout` and `stderr`: the task's output is in that file instead. One file for both counts as `stdout`."""
    warning: Text = ""
    """For `stdout` and `stderr`: what the task's host warns of, such as a missing home directory."""
    mode: int = 0
    """The file's mode as in stat(2); 0 if that is not known."""
    other_modes: Few[int] = ()
    """For `ReadFile.whole_files`, whose contents are in `others`: the mode of each."""
    is_watched: bool = False
    """For `ReadFile.wait_ms`: the agent has watched the file for all that time, so the reader may ask again at once.
    From the sandbox port: FileChanged will follow the file's next change."""
    is_final: bool | None = None
    """For `ReadFile.wait_ms`: whether the task had ended before the file was read. None: the answer does not say."""


STREAMS = ("stdout", "stderr")
"""The files in a sandbox to which a task's standard output and error go."""
STEP_LOG = ".slurm/steps.log"
"""The file in a sandbox that lists the steps of a Slurm job. It is saved like the standard streams."""
CURVE = "../curve"
"""A ReadFile of this path, which no file in a sandbox can have, gives the task's whole curve (protocol/curves.py). The
answer is empty if the task has none."""
MAX_LISTINGS = 100
"""Limit on the listings that an agent works on at once."""


class ListFiles(Message, frozen=True):
    """A request to list a directory in a sandbox, or to describe one file. Authorized like ReadFile. Answer:
    FileList.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    container_id: Id[ContainerId]
    path: Text = ""
    """Relative to the sandbox; empty: the sandbox itself."""
    after: Id[str] = ""
    """The `next` of the previous page."""
    agent_id: Id[AgentId] = AgentId("")
    """The agent from whose saved results the leader answers, as in ReadFile."""
    only_results: bool = False
    """Leave out what the task has not made: its unchanged inputs, its /tmp, and the agent's own files."""
    exact_names: bool = False
    """In a name that is not UTF-8, write each stray byte as NUL and two hex digits, instead of U+FFFD. A `path` may
    have such names."""


class FileList(Message, frozen=True):
    """One page of a directory, ordered by name, or the entry of one file. `error` explains a failure."""

    operation_id: Id[OperationId]
    entries: Few[DirectoryEntry] = ()
    is_directory: bool = True
    next: Id[str] = ""
    """The cursor of the next page; empty on the last."""
    error: Text = ""
    problem: FileProblem = ""


class AddSamples(Message, frozen=True):
    """A message that adds a sample of resource use to each container's curve. There is no answer."""

    samples: tuple[UseSample, ...]


class Removal(Value, frozen=True):
    """The time and cause of a sandbox's removal by its agent."""

    container_id: Id[ContainerId]
    removed_s: int = 0
    """Unix time; 0 if the agent has no record of the sandbox."""
    is_for_room: bool = False
    """Whether a full disk was the cause. Otherwise the sandbox's time was over, or it `is_deleted`."""
    is_deleted: bool = False
    """Whether a user has asked for it."""


class FindRemovals(Message, frozen=True):
    """A query to an agent for those sandboxes of a job that it has removed. Answer: RemovalsFound. The leader answers
    too, only with the time for which the masters keep saved results.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    containers: Few[Id[ContainerId]]


class RemovalsFound(Message, frozen=True):
    """A reply that lists a job's removed sandboxes. The others stay for `kept_ms` after their tasks' ends, unless the
    disk fills.
    """

    operation_id: Id[OperationId]
    removals: Few[Removal] = ()
    kept_ms: int = 0
    unfetched: Few[Id[ContainerId]] = ()
    """The job's sandboxes among those asked for that stay until their output files are fetched."""


class ResultsFetched(Message, frozen=True):
    """A message to an agent, or about saved results to the leader, that a job's owner has fetched the output files of
    these containers. From then on they expire like any other files. Answer: FetchNoted.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    containers: Few[Id[ContainerId]]


class FetchNoted(Message, frozen=True):
    """The acknowledgement that a job's output files were fetched. It answers ResultsFetched."""

    operation_id: Id[OperationId]
    may_be_saved: bool = False
    """Whether the masters may have a copy, so that the leader must be told too."""


class RemoveSandboxes(Message, frozen=True):
    """A request to remove a job's sandboxes, apart from `keep`, because a user wants that. Answer: SandboxesRemoved."""

    operation_id: OperationId
    framework_id: FrameworkId
    keep: tuple[ContainerId, ...] = ()


class SandboxesRemoved(Message, frozen=True):
    """The reply to RemoveSandboxes."""

    operation_id: OperationId
    removed: tuple[ContainerId, ...]
    left: int = 0
    """The number of the job's sandboxes that are in use, or could not be removed."""


class CollectGarbage(Message, frozen=True):
    """A request to remove the sandboxes whose containers ended at least `max_age_ms` ago (Mesos: --gc_delay). `keep`
    are never touched. Answer: GarbageCollected.
    """

    max_age_ms: int
    keep: tuple[ContainerId, ...] = ()
    frameworks: tuple[FrameworkId, ...] = ()
    """The frameworks of which the agent remembers anything."""
    unfetched: tuple[ContainerId, ...] = ()
    """The sandboxes with unfetched output files, which are removed neither for their age nor for headroom."""


class GarbageCollected(Message, frozen=True):
    """The reply to a garbage collection, with the removed sandboxes."""

    removed: tuple[ContainerId, ...]
    failed: int = 0
    """The number of sandboxes that could not be removed."""
    pending: int = 0
    """The number of sandboxes of ended containers that are left."""
    vanished: tuple[FrameworkId, ...] = ()
    """Those of the request's `frameworks` of which nothing is left to read."""
    overdue: tuple[ContainerId, ...] = ()
    """Those of the request's `unfetched` that have outlasted `max_age_ms`."""
    homes: tuple[str, ...] = ()
    """As in HomesFound."""
    headroom_bytes: int = 0
    """How much should be free, if less is, and old sandboxes could go for that; else 0."""


class FindHomes(Message, frozen=True):
    """A request for the provided homes that hold files of their users' own. Answer: HomesFound."""

    operation_id: OperationId


class HomesFound(Message, frozen=True):
    """The reply to FindHomes, with the names of the homes' directories."""

    operation_id: OperationId
    homes: tuple[str, ...]


class MakeRoom(Message, frozen=True):
    """A request to free disk space by the rules of protocol/retention.py. `keep` are in use. Answer: RoomMade."""

    wanted: int
    """How much shall be free: bytes, or inodes with `counts_inodes`. For a launch, this is only an upper bound,
    unless it `is_exact`.
    """
    counts_inodes: bool = False
    is_for_launch: bool = False
    keep: tuple[ContainerId, ...] = ()
    unfetched: tuple[ContainerId, ...] = ()
    """The sandboxes with unfetched output files."""
    discard: tuple[tuple[FrameworkId, ContainerId], ...] = ()
    """Sandboxes that go in any case: their containers were killed for space, or did not start for lack of space."""
    excesses: tuple[tuple[ContainerId, int], ...] | None = None
    """How far each running container is above its disk request. None: not measured yet, so only caches may go."""
    is_exact: bool = False
    """Whether less than `wanted` is of no use."""
    overuses: tuple[tuple[ContainerId, int], ...] = ()
    """The running containers that are above their shares of the disk, and by how much."""
    is_for_headroom: bool = False


class RoomMade(Message, frozen=True):
    """The reply to a request for disk space: the removed sandboxes, or the container that the agent must kill."""

    removed: tuple[ContainerId, ...] = ()
    has_freed: bool = False
    """Whether anything has gone besides the request's `discard`; for an exact request, whether it is met."""
    to_kill: ContainerId = ContainerId("")
    needs_sizes: bool = False
    """Whether the caches did not suffice, so that the request must be repeated with the running tasks' sizes."""


class ReportCondition(Message, frozen=True):
    """A port's report of a problem with its host; an empty `text` clears it. The agent forwards it; see Condition."""

    kind: str
    text: str = ""
    blocks_launches: bool = False


# -- between an agent and the port `sync` ---------------------------------------------------------------------------


class SyncFiles(Message, frozen=True):
    """A request to flush a container's sandbox and volumes to disk. Answer: FilesSynced, with the same `number`."""

    number: int
    framework_id: FrameworkId
    container_id: ContainerId
    group_container: ContainerId = ContainerId("")
    """The container whose sandbox has the volumes of this task's group."""
    volumes: tuple[VolumeDirectory, ...] = ()
    wait_us: int = 0
    """How long the request may wait for others of its job, with which it then shares the work and any error."""
    checks_link: bool = False
    """Whether to see if the sandbox still has its link to the folder that the task hands on."""


class SyncOutput(Message, frozen=True):
    """A request to flush a container's standard output and error to disk. There is no answer."""

    framework_id: FrameworkId
    container_id: ContainerId


class FilesSynced(Message, frozen=True):
    """The reply that all of a container's files that were written before the SyncFiles are on disk, unless there is an
    `error`.
    """

    number: int
    container_id: ContainerId
    error: str = ""
    lacks_link: bool = False
    """The answer to `checks_link`: the task has removed or replaced the link, so its files are not in the folder."""


# -- between an agent and the port `templates` ----------------------------------------------------------------------


class RenderTemplates(Message, frozen=True):
    """An agent's request to render the templates of a command. Answer: TemplatesRendered."""

    launch: LaunchContainer
    facts: bytes
    """What the templates see, as a JSON object."""
    is_running: bool = False
    """Also replace the files in the sandbox whose text has changed, unless their template has `restarts`."""


class TemplatesRendered(Message, frozen=True):
    """A reply with the rendered text of each template, or an `error`."""

    container_id: ContainerId
    texts: tuple[str, ...] = ()
    error: str = ""


# -- the port `checks`, which probes running tasks ------------------------------------------------------------------


LISTENERS = "listeners"
"""The check purpose of the agent's own probe for where a service listens, if no readiness check connects to it."""


CPU = "cpu"
"""The kind of gauge that measures how many cores a task uses."""


class Gauge(Value, frozen=True):
    """The definition of a metric that is read from a running task, for autoscaling."""

    check: Check
    """The request or the command, and its timeout. The kind CPU measures the cores in use for that long."""
    port: Id[str] = ""
    """The name or number of one of the task's ports; empty: its first."""
    json_path: Id[str] = ""
    metric: Id[str] = ""
    """Where the number is in JSON, or in Prometheus' format. With neither, the answer is just the number."""


class SampleJob(Message, frozen=True):
    """A request from a service's scheduler to the leader to read a gauge at the ready tasks of a job. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    gauge: Gauge
    combine: Literal["sum", "max", "any"]
    job: Id[str] = ""
    """A name, number or id; empty: the service itself."""
    task_id: Id[TaskId] = TaskId("")
    """If given, only this task is asked."""


class SampleTask(Message, frozen=True):
    """The leader's request to an agent to read a gauge once, for the service `service_id`. Answer: TaskSampled."""

    term: Term
    service_id: Id[FrameworkId]
    round_number: int
    container_id: Id[ContainerId]
    gauge: Gauge

    def answer(self, value_milli: int | None, error: str = "") -> TaskSampled:
        """Return the answer to this request."""
        return TaskSampled(self.service_id, self.round_number, self.container_id, value_milli, error[:MAX_ID_CHARS])


class TaskSampled(Message, frozen=True):
    """The reply with a gauge's value at one task, in thousandths, or why there is none. The agent passes it on to the
    leader.
    """

    service_id: Id[FrameworkId]
    round_number: int
    container_id: Id[ContainerId]
    value_milli: int | None
    error: Id[str] = ""


class StartCheck(Message, frozen=True):
    """An agent's request to probe a container with a check, until StopChecks. A repeat changes nothing."""

    launch: LaunchContainer
    pid: int
    """The container's main process."""
    purpose: str
    check: Check
    """Its `delay_ms` counts from now."""
    is_for_clients: bool = False
    """A probe passes only at the address where clients arrive, not on loopback."""
    sample: SampleTask | None = None
    """If given, there is a single probe, which answers this request."""
    start_interval_ms: int = 0
    """The pause between probes until one has passed; 0: the check's interval."""


class StopChecks(Message, frozen=True):
    """An agent's request to end all checks of a container, and to abort their probes."""

    container_id: ContainerId


class ProbeResult(Message, frozen=True):
    """A message to the agent with the result of one probe of a check. Not sent for a probe that passes with the same
    code as the probe before it.
    """

    container_id: ContainerId
    purpose: str
    code: int | None
    """The probe's exit status, HTTP status or TCP result, as in CheckStatus."""
    text: str
    """The result in words."""
    is_on_loopback: bool = False
    """Whether the probe has failed because the task listens only on loopback."""
