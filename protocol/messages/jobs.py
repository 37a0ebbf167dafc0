"""Messages about jobs: the batches, services, cron jobs and namespaces of actors whose schedulers the cluster runs.

A job is a framework with a log in its registry record. The log is a sequence of chunks, which the masters do not
interpret. The leading master runs the schedulers in a few child processes. A batch that only waits, or whose tasks
only run, has none: it is *dormant*, and the master keeps its place in the queue and watches its tasks.
"""

from collections.abc import Mapping
from typing import Annotated, Literal

from msgspec import Meta, Struct

from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId, Principal, TaskId
from mesos_actor.protocol.messages.base import Message, Value
from mesos_actor.protocol.messages.bounds import Data, Few, Id, Many, Text
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo, Status
from mesos_actor.protocol.resources.bundle import Resources
lazy from mesos_actor.protocol.rows.jobs import ProgressCounts

MAX_CHUNK_BYTES = 512 << 10
"""The largest chunk of a job's log, which must fit in a registry command together with a FrameworkInfo."""
MAX_SUBMITTED_CHUNKS = 30
"""The most chunks of a new job, which must fit in one message."""
MAX_CHUNKS = 4_000
"""The most chunks in the log of one job."""

JobKind = Literal["batch", "service", "cron", "actors"]
Chunk = Annotated[bytes, Meta(max_length=MAX_CHUNK_BYTES)]
EXECUTORS_LABEL = "mesos-actor/executors"
"""A framework's label with the ids of its current executors, one a line. It is also the `source` of those executors."""
KIND_LABEL = "mesos-actor/kind"
"""The label in which a framework names its kind."""
OUTPUT_LABEL = "mesos-actor/output"
"""The label of a batch that holds its `output_files.OutputPlan`, as JSON."""
PARENT_LABEL = "mesos-actor/parent"
"""The label with the id of a framework's parent. The framework is cancelled when its parent has ended."""
WORKERS_LABEL = "mesos-actor/workers"
"""The label of a framework whose tasks start with its parent's, and run only as long as those."""
STARTED_BY_LABEL = "mesos-actor/started-by"
"""The label with the id of the framework in whose task this one was started. Only `status` reads it."""


class KindProperties(Struct, frozen=True, kw_only=True):
    """The properties that decide how the kernel treats a kind of job. The kernel never compares a kind's name. The
    defaults are for a user's framework.

    Only the name is sent and stored. So no client chooses properties, and a replica applies an old log as its writer
    did. The registry reads the first four: to change one of those takes a new version of its rules.
    """

    name_unique_in: Literal["team", "principal"] | None = None
    """Submitting a name that is in use there refers to the existing job. None: names may repeat."""
    runs_to_completion: bool = False
    """Its work is known from its submission on. So its end can be estimated, and its log is kept for another try."""
    has_service_instances: bool = False
    """It keeps numbered instances running under a name in DNS, and binds them to their volumes."""
    has_definition: bool = True
    """Its log holds a job file, which the history keeps, and not its user's data."""
    runs_until_stopped: bool = False
    """Waiting for its tasks to end frees no capacity for others."""
    declares_batch_demand: bool = False
    """Its tasks end by themselves, and it declares its demand before it needs an offer."""
    may_fix_ports: bool = False
    """Its offers name the free ports outside an agent's resources, if its owner has the right to those."""
    delivers_results: bool = False
    """Its executors hand each result to a waiting program, so a task's success does not wait for the disk."""
    is_held_by_restores: bool = False
    """With an older log it would do finished work again, so after a restore it waits for an operator."""
    polled_instruction: str = ""
    """An instruction that changes nothing, and that the owner sends too often for the audit log."""
    unit: tuple[str, str] = ("instance", "instances")
    """What it keeps ready, in the singular and the plural."""


PLAIN_FRAMEWORK = KindProperties()
"""The properties of a framework that is of no built-in kind of job."""
KINDS = {
    "batch": KindProperties(
        runs_to_completion=True, declares_batch_demand=True, may_fix_ports=True, is_held_by_restores=True
    ),
    "service": KindProperties(
        name_unique_in="team", has_service_instances=True, runs_until_stopped=True, may_fix_ports=True
    ),
    "cron": KindProperties(name_unique_in="team", is_held_by_restores=True),
    "actors": KindProperties(
        name_unique_in="principal",
        has_definition=False,
        runs_until_stopped=True,
        polled_instruction="locate",
        unit=("actor", "actors"),
    ),
    "commands": KindProperties(declares_batch_demand=True, may_fix_ports=True),
    "calls": KindProperties(declares_batch_demand=True, delivers_results=True),
}
"""The properties of each built-in kind of job, by the kind's name."""


def claimed_properties(labels: Mapping[str, str]) -> KindProperties:
    """Return the properties of the kind that a framework's labels name. Anybody can claim these, so they must grant
    no right. `StoredJob.properties` has those of a job that the cluster runs."""
    return KINDS.get(labels.get(KIND_LABEL, ""), PLAIN_FRAMEWORK)


class StoredJob(Value, frozen=True):
    """The part of a framework's registry record that holds a job's kind and log, and so makes the framework a job."""

    kind: JobKind
    digest: str
    """A hash of the submission's chunks, as in SubmitJob."""
    submitted_chunks: int
    """The number of chunks that must be written before the job can start."""
    chunks: tuple[bytes, ...] = ()
    next_index: int = 0
    """The number of chunks written so far, including dropped ones."""
    wait: JobWait | None = None
    """Set if the job was dormant at this end of its log."""

    @property
    def properties(self) -> KindProperties:
        """How the kernel treats a job of this kind."""
        return KINDS[self.kind]

    @property
    def is_complete(self) -> bool:
        """Whether the whole submission is stored."""
        return self.next_index >= self.submitted_chunks

    @property
    def can_change_owner(self) -> bool:
        """Whether it belongs to its team rather than to a person, as its name does."""
        return self.is_complete and self.properties.name_unique_in == "team"

    @property
    def first_index(self) -> int:
        """The index at which `chunks[0]` is read. A compaction moves the submission up to the chunks that remain."""
        return self.next_index - len(self.chunks)


def is_batch(job: StoredJob | None) -> bool:
    """Whether a framework with this job waits in the queue, and so counts towards the limits on batches."""
    return job is not None and job.properties.runs_to_completion


# -- between a client and the master --------------------------------------------------------------------------------


class SubmitJob(Message, frozen=True):
    """A client's request to create a job that the sender's principal owns. Answer: OperationResult with the framework
    id as data. Its reason is `exists` if nothing was created because a service or cron job has this name.
    """

    operation_id: Id[OperationId]
    """A principal gets one job per id, for as long as the registry remembers the job."""
    kind: JobKind
    info: FrameworkInfo
    chunks: Annotated[tuple[Chunk, ...], Meta(min_length=1, max_length=MAX_SUBMITTED_CHUNKS)]
    digest: Id[str]
    """A hash of the chunks, so that the chunks of two submissions are never mixed."""
    numbers: int = 0
    """Reserves this many consecutive job numbers, none of them 0, up to MAX_ALL. The first is the job's own."""
    addition: Id[str] = ""
    """A key of the job that the sender's release has added; see releases.py. The leader does not read the chunks."""
    release: Id[str] = ""
    """With an `addition`, that release."""


class ReadJob(Message, frozen=True):
    """A request to read the log of a job, for its owner. Answer: OperationResult with a msgpack JobPage as data."""

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    index: int = 0


class Restore(Value, frozen=True):
    """The facts about a restore from a backup that a job's scheduler needs if its log has come from there."""

    restored_us: int = 0
    """Up to this time, the job may have done more than its log says. 0: the log is complete."""
    is_held: bool = False
    """Whether the job must start nothing by itself."""


class JobPage(Value, frozen=True):
    """Consecutive chunks of a job's log. The next page or write starts at `next_index`."""

    chunks: tuple[bytes, ...]
    next_index: int
    has_more: bool
    restore: Restore = Restore()
    owner: str = ""
    """The principal with whose rights the job runs now."""
    cluster_release: str = ""
    """The release of the last finished upgrade, whose additions the job may store."""


# -- between a scheduler process and its master ---------------------------------------------------------------------


class WriteJob(Message, frozen=True):
    """A request from a job's current scheduler, and no other, to append a chunk to the job's log. Answer:
    OperationResult.
    """

    operation_id: Id[OperationId]
    framework_id: Id[FrameworkId]
    index: int
    chunk: Chunk
    first_index: int = 0
    """Chunks before this index are dropped, except those of the submission."""


class EndsBeforeRestore(Message, frozen=True):
    """A message to a batch's scheduler with the ends of tasks that agents remember, and that a restored log may lack.
    There is no answer.
    """

    ends: Few[Status]


class PollJobs(Message, frozen=True):
    """The heartbeat of a scheduler process. Answer: AssignJobs."""

    token: Id[str]
    """The secret that identifies the scheduler process, as in StartSchedulers."""
    ended: Few[tuple[int, Id[str]]] = ()
    """(epoch, reason) of the assigned schedulers that have ended."""
    refused: Few[int] = ()
    """Those of these epochs that ended because the cluster refused to read or write the log."""


class AssignJobs(Message, frozen=True):
    """The leader's list of all schedulers that a process must run, as (epoch, job). An epoch identifies one start of a
    scheduler.
    """

    sequence: int
    """Increases with each message, so that a delayed list is ignored."""
    jobs: Many[tuple[int, Id[FrameworkId]]] = ()
    poll_interval_ms: int = 0
    """When to poll next; 0: as before."""


def scheduler_mailbox(epoch: int) -> str:
    """Return the mailbox name of the scheduler with this epoch."""
    return f"job-{epoch}"


# -- within one process ---------------------------------------------------------------------------------------------


class StartSchedulers(Message, frozen=True):
    """A request to start a scheduler process with the rights of `principal`. The secret `token` identifies
    the process.
    """

    token: Id[str]
    principal: Id[Principal]
    kind: JobKind


class StopSchedulers(Message, frozen=True):
    """A request to kill the scheduler process with this token."""

    token: Id[str]


class SchedulersExited(Message, frozen=True):
    """A notification that a scheduler process has exited without being stopped, or could not be started."""

    token: Id[str]
    text: Id[str]


class StopScheduler(Message, frozen=True):
    """A message that stops the actor of a job's scheduler that is no longer assigned to its process."""


class SchedulerEnded(Message, frozen=True):
    """A notification from the actor of a job's scheduler that it has ended, with the reason."""

    text: Id[str]
    was_refused: bool = False
    """Whether the scheduler ended because the cluster refused to read or write its log."""


# -- progress, which a scheduler reports to the leader for `status` and the web page -----------------------------------

FaultKind = Literal[
    "unplaced",
    "failing",
    "unready",
    "given-up",
    "update-stopped",
    "rolled-back",
    "stranded",
    "starved",
    "run-failed",
    "not-scaling",
    "volume-lost",
    "mount-missing",
    "crashing",
    "held-back",
    "checkpoint",
    "handed-files",
]


class Fault(Value, frozen=True):
    """A problem that keeps a job from its goal, as its scheduler reports it. A report has at most one of each kind."""

    kind: FaultKind
    count: int = 1
    """How many instances have it."""
    task_id: Id[str] = ""
    """A task that shows it. For a cron job, the batch of the run that has failed, or that holds later runs back."""
    text: Id[str] = ""
    period: Few[Id[str]] = ()
    """For a cron job, the first and the last time that a backfill would make up for, in ISO 8601."""
    again_since: Id[str] = ""
    """For a cron job that still owes an older time: since which time its scheduled runs fail again, after good ones."""


class Pending(Value, frozen=True):
    """A group of a job's identical tasks that wait for an offer."""

    name: Id[str]
    """Their group in a batch; otherwise empty."""
    count: int
    resources: Resources
    """The scalar resources of one task with its sidecars."""
    constraints: Few[Id[str]] = ()


class ScaleDecision(Value, frozen=True):
    """A change of the number of instances by autoscaling, and the number that caused it."""

    at_us: int
    from_copies: int
    to_copies: int
    value_milli: int


class Scaling(Value, frozen=True):
    """The autoscaling state of a service: its rules, its latest metric value, and its latest decision."""

    min_copies: int
    max_copies: int
    per_copy_milli: int
    down_after_ms: int
    value_milli: int | None = None
    read_us: int = 0
    decision: ScaleDecision | None = None


class Progress(Value, frozen=True):
    """The progress of a job in numbers, as its scheduler reports it. The numbers count a service's or a batch's
    instances, or a cron job's kept runs.
    """

    wanted: int = 0
    running: int = 0
    ready: int = 0
    """Instances that run and pass their checks."""
    done: int = 0
    failed: int = 0
    skipped: int = 0
    """Instances that ended neither done nor failed: cancelled ones, and those that another's failure stopped."""
    version: int = 0
    """The version that a service is to run."""
    outdated: int = 0
    """Instances that the current update has yet to replace."""
    can_roll_back: bool = False
    schedule: Id[str] = ""
    next_run_us: int = 0
    """When a cron job runs next; 0: it is suspended. Of a batch, its start time."""
    pending: Few[Pending] = ()
    faults: Few[Fault] = ()
    paused: Id[str] = ""
    """Why a batch starts nothing now, if that is its own wish: `held`, `starts later`, `waits for job 7`."""
    scaling: Scaling | None = None
    per_host: Pending | None = None
    """The instance that a service with `every_host` wants on each host."""
    only_adds: bool = False
    """Whether a service's pending instances are all added ones, or successors of instances that still run."""
    restarts: int = 0
    """How often a service's instances have crashed in the last day."""
    constraints: Few[Id[str]] = ()
    """Of a service that uses volumes: what a host must meet if these volumes are to move there."""
    excused: int = 0
    """A service's instances that a drain has stopped within the minimum."""
    slow_stop: Id[str] = ""
    """A text about an instance that was killed at the end of its `kill_grace`."""
    volume_names: Few[Id[str]] = ()
    """The names in a service's tables `volume`."""

    def counts(self) -> ProgressCounts:
        """Return the numbers that a job's row has."""
        return {
            "wanted": self.wanted,
            "running": self.running,
            "ready": self.ready,
            "done": self.done,
            "failed": self.failed,
            "skipped": self.skipped,
        }


class ReportProgress(Message, frozen=True):
    """A scheduler's message to the leader when its job's progress has changed: after an instruction, or else at most
    once a second. There is no answer.
    """

    framework_id: Id[FrameworkId]
    progress: Progress
    awaited: Few[Id[FrameworkId]] = ()
    """The first of the jobs whose end a batch still waits for."""


# -- dormant jobs ------------------------------------------------------------------------------------------------------


class JobWait(Value, frozen=True):
    """The demands and wake-up conditions of a dormant job, which the master watches while the job has no scheduler."""

    progress: Progress
    demands: Few[Demand] = ()
    """The tasks that the job waits to launch. Empty: it wants no offers."""
    until_us: int = 0
    """When it needs its scheduler again; 0: at no set time."""
    awaited: Few[Id[FrameworkId]] = ()
    """The jobs that it waits for. It needs its scheduler again when one of them has ended."""
    running: Few[tuple[Id[TaskId], Id[AgentId]]] = ()
    """Its tasks and their agents, without sidecars. It needs its scheduler when one of them no longer simply runs."""
    is_held_by_restore: bool = False
    """Whether a restore held the job then. The wait is over when that changes."""


class ReportWait(Message, frozen=True):
    """A scheduler's message to the leader that its job has nothing to do but wait. If the master agrees, it stops the
    scheduler. There is no answer.
    """

    framework_id: Id[FrameworkId]
    next_index: int
    """The end of the log from which the wait follows."""
    wait: JobWait


class SendMail(Message, frozen=True):
    """The leader's request to its port `mail` to email users about their Slurm jobs. Answer: MailSent."""

    changes: Few[Data]
    """For each job, a JSON list of its rows of the query `slurm/jobs` before and after a change."""


class MailSent(Message, frozen=True):
    """The reply to a request to send mail (SendMail), with the error if there was one."""

    error: Id[str] = ""


class ProblemNotice(Value, frozen=True):
    """A problem of a job that has appeared in `status`, or is over."""

    kind: Id[str]
    title: Text
    text: Text = ""
    is_over: bool = False


class SendNotice(Message, frozen=True):
    """The leader's request to its port `notices` to tell of a job's problem, or else its end. There is no answer."""

    recipients: Text
    framework_id: Id[FrameworkId]
    name: Text
    owner: Id[str]
    outcome: Text
    problem: ProblemNotice | None = None


class MailFailure(Value, frozen=True):
    """The undelivered mails of one owner, with the job and the cause of one of them."""

    owner: Id[str]
    job_number: int
    reason: Id[str]
    output: Id[str]
    """The end of what the mail program has printed."""
    since_us: int
    count: int = 1
    is_lost: bool = False
    """Whether they have been given up. Otherwise they are tried again."""


class ReportMail(Message, frozen=True):
    """The message of the port `notices` to its master about all mails that have failed. There is no answer."""

    failures: Few[MailFailure] = ()
