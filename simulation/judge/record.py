"""The data types of a run's record, which is the judge's only input. Times are true seconds since the start
of the run.
"""

import enum
import math
from collections.abc import Iterable, Mapping

import msgspec

from mesos_actor.protocol.messages.hosts import Pool
from mesos_actor.protocol.messages.quotas import Quota, TimeLimit
from mesos_actor.protocol.ownership import TRUSTED
from mesos_actor.simulation.judge.files import JobFile

NEVER = math.inf
"""The time of something that has not happened."""
Amounts = Mapping[str, int]
"""Thousandths of each resource, such as `cpus` and `mem`."""


class EndedBy(enum.StrEnum):
    """The party that ended a task's process, as the process's host knows it. The judge checks whether that party had a
    cause.
    """

    NOBODY = "nobody"
    """The process still runs."""
    ITSELF = "itself"
    CRASH = "a crash"
    POWER_CUT = "a power cut"
    SCHEDULER = "its scheduler"
    AGENT = "its agent"
    """The agent, as at a time limit, after failed health checks, and at the end of the job."""
    PREEMPTION = "a preemption"
    DRAIN = "a drain"
    OPERATOR = "an operator"
    MOVE = "the move of a volume"
    SHUTDOWN = "the orderly stop of its host"


class FileLoss(msgspec.Struct, frozen=True):
    """A loss of a task's files: from `time_s` on, a host that still exists no longer has all that a process has
    written.
    """

    time_s: float
    explanation: str = ""
    """The reason that the owner is given when she reads the files; empty if she is given none."""
    was_disk_full: bool = False
    was_requested: bool = False
    """Whether a user has deleted the files."""


class Span(msgspec.Struct, frozen=True):
    """An interval of time in a run, in seconds."""

    start_s: float
    end_s: float = NEVER


class Process(msgspec.Struct, kw_only=True, eq=False):
    """One entry of the ledger, the list of all task processes in a run: a `command` that a `host` has really started.
    It has a `job_id`, a `task_id`, an `index`, and the virtual seconds `start_s` and `end_s`. `works_at(time_s)` says
    whether it was at work then.
    """

    job_id: str
    task_id: str
    index: int
    """The number of its instance; -1 if its framework gives none."""
    host: str
    command: tuple[str, ...]
    amounts: Amounts
    """What it holds of its host, without revocable resources."""
    reserved: Mapping[str, Amounts] = {}
    """A role -> the part of `amounts` that is reserved for that role."""
    ports: tuple[int, ...] = ()
    volumes: Mapping[str, str] = {}
    """`ROLE/ID` of each of its persistent volumes -> a name that only this directory has in the whole cluster."""
    inherited: Mapping[tuple[str, str], float] = {}
    """A job's id and a task's id -> up to when its checkpoint folder had, at its start, what that task has written."""
    handed: Mapping[str, Mapping[tuple[str, str], float]] = {}
    """`GROUP/INDEX` of each folder that was handed on to it -> what that folder had, as in `inherited`."""
    launched_s: float = NEVER
    """When the leader accepted its launch, if that is known. A real host may start the command seconds later."""
    start_s: float
    ordered_s: float = NEVER
    """When its kill was decided, which may be well before the signal."""
    signalled_s: float = NEVER
    end_s: float = NEVER
    ended_by: EndedBy = EndedBy.NOBODY
    exit_status: int | None = None
    has_had_session: bool = False
    """Whether somebody has used `exec`, `attach` or `forward` on it."""
    finished_s: float = NEVER
    """When its host first reported it as finished."""
    file_loss: FileLoss | None = None
    readiness: tuple[Span, ...] | None = None
    """When the probes of its checks said that it could serve clients. None if it was not probed."""

    @property
    def is_helper(self) -> bool:
        """Whether it is a sidecar or an init step, which takes capacity but is no attempt or instance of its own."""
        return ":" in self.task_id

    @property
    def main_task_id(self) -> str:
        """Its own task's id, or for a helper that of the task which it helps."""
        return self.task_id.partition(":")[0]

    @property
    def is_idle(self) -> bool:
        """Whether its command uses no CPU; see `run_of`."""
        return "idles" in self.command

    @property
    def has_succeeded(self) -> bool:
        return self.ended_by is EndedBy.ITSELF and self.exit_status == 0

    @property
    def works_until_s(self) -> float:
        """When it ended, or was told to."""
        return min(self.end_s, self.signalled_s)

    def works_at(self, time_s: float) -> bool:
        return self.start_s <= time_s < self.works_until_s

    def overlaps(self, from_s: float, to_s: float) -> bool:
        """Whether it ran at some time in between."""
        return self.start_s <= to_s and self.end_s > from_s


class ImageWait(msgspec.Struct, frozen=True, kw_only=True):
    """A task's wait for the pull of its image."""

    job_id: str
    task_id: str
    host: str
    start_s: float
    advanced_s: float
    """When the pull has begun, or last got a byte."""
    end_s: float
    killed_by: EndedBy = EndedBy.NOBODY
    is_given_up: bool = False
    """Whether the pull has failed because the registry was away."""


class Stop(msgspec.Struct, frozen=True):
    """The record of a host's orderly shutdown, as for a reboot."""

    start_s: float
    power_off_s: float
    """When the agent had exited, or the host gave up waiting for that."""


class Host(msgspec.Struct, kw_only=True, eq=False):
    """The judge's record of a machine with an agent."""

    name: str
    amounts: Amounts
    ports: frozenset[int] = frozenset()
    attributes: Mapping[str, str] = {}
    """The host's attributes, including `hostname` and `isolation`."""
    is_ephemeral: bool = False
    since_s: float = 0
    ends_s: float = NEVER
    """The end that an ephemeral host was told of."""
    gone_s: float = NEVER
    """When it was switched off for good."""
    quit_s: float = NEVER
    """When its agent last exited although nobody had stopped it."""
    stops: tuple[Stop, ...] = ()
    gpu_losses_s: tuple[float, ...] = ()
    """When one of its GPUs has disappeared."""
    keeps_files_s: float = NEVER
    """For how long after a task's end its operator has set it to keep the task's files."""
    remembered_ends: int = 900
    """How many of its latest ends it can report after a restore, at least."""
    refusals: tuple[tuple[str, float], ...] = ()
    """For each checkpoint that it has refused for lack of space: the line of attempts, and when."""


class TroubleKind(enum.StrEnum):
    """The kinds of fault outside the cluster's control that the judge knows."""

    AWAY = "away"
    """A host is off, frozen or cut off, or its agent, launcher or disk does not work."""
    LOSS = "loss"
    """A host is switched off for good."""
    MESSAGE = "message"
    """A message from or to the host is lost, late or repeated."""
    LAUNCH = "launch"
    """A launch, or the checks of a task, fail by the host's fault."""
    REST = "rest"
    """After its third power cut, a host takes no work for a while (docs/reference/problems.md)."""
    PULL = "pull"
    """The host waits for a slow registry."""
    LEADER = "leader"
    """No master leads, or the leader or a user's own scheduler does not work."""
    SLOW = "slow"
    """A host works, but slowly. That puts off the promises about time, and excuses nothing else."""
    CLOCK = "clock"
    PROVIDER = "provider"
    """The provider of pools fails."""


class Trouble(msgspec.Struct, eq=False):
    """The record of a fault: one period in which something outside the cluster's control is wrong."""

    kind: TroubleKind
    host: str
    """The affected host; empty for a trouble of the leader or of the provider."""
    start_s: float
    end_s: float = NEVER
    is_power_cut: bool = False
    is_heard: bool = False
    """For AWAY: the agent still answers and writes, so the host keeps its tasks. Its launcher is stopped, or its disk
    is full."""
    sync_s: float = 0
    handler_s: float = 0
    """For SLOW: how much longer each sync takes, and each message."""


class Sickness(msgspec.Struct, frozen=True):
    """One stretch of time in which a host's health check fails or hangs."""

    host: str
    start_s: float
    end_s: float
    notice_s: float
    """How long the host may take to notice the start or the end: the check's interval and its time limit."""


class Request(msgspec.Struct, kw_only=True, eq=False):
    """The base of the records of people's requests to the cluster. It takes effect at some time between `sent_s` and
    `done_s`.
    """

    sent_s: float
    done_s: float = NEVER


class Version(Request, kw_only=True, eq=False):
    """One version of a job's file, as it was submitted or as a later request has changed it."""

    file: JobFile


class JobRequest(Request, kw_only=True, eq=False):
    """The record of a request about a job. Its verb is `cancel` for the whole job, `kill` for a task, or that of an
    instruction, such as `restart`.
    """

    verb: str
    task_id: str = ""


class Cordon(Request, kw_only=True, eq=False):
    """A request that keeps work from a host: a cordon, a drain, a maintenance or its removal."""

    host: str
    deadline_s: float = NEVER
    """From when on tasks may be killed; NEVER unless it is a drain."""
    is_removal: bool = False
    is_maintenance: bool = False
    """A maintenance window keeps only those tasks away that could run into it."""
    lifting_s: float = NEVER
    """When the request to lift it was sent."""
    lifted_s: float = NEVER

    def is_binding_at(self, time_s: float) -> bool:
        """Whether it certainly keeps all new tasks away then."""
        return self.done_s < time_s < self.lifting_s and not self.is_maintenance


class MoveRequest(Request, kw_only=True, eq=False):
    """The record of an operator's request `volume move`."""

    volume: str
    """The volume's `ROLE/ID`, as in `Process.volumes`."""
    target: str = ""
    """The name of the new host."""


class VolumeCopy(msgspec.Struct, frozen=True):
    """The record of a copy of a volume: the directory `copy` has received all that was in `original` at `start_s`."""

    original: str
    copy: str
    start_s: float


class CheckpointSite(msgspec.Struct, frozen=True):
    """The record of a host that may have a task's checkpoint from `time_s` on: the task was launched there, or its
    files have arrived.
    """

    job_id: str
    task_id: str
    host: str
    time_s: float


class Launch(msgspec.Struct, frozen=True):
    """The record of a task that a leader has sent to a host. Its command may never have started."""

    job_id: str
    task_id: str
    time_s: float


class QuotaRequest(Request, kw_only=True, eq=False):
    """The record of an operator's request `quota set`."""

    quota: Quota


class TimeLimitRequest(Request, kw_only=True, eq=False):
    """The record of an operator's request `time-limit set`."""

    limit: TimeLimit


class SecretRequest(Request, kw_only=True, eq=False):
    """The record of a request `secret set` or `secret remove`."""

    role: str
    name: str
    is_removal: bool = False


class PoolRequest(Request, kw_only=True, eq=False):
    """The record of a request that applies a pool's file, or of `pool remove` if there is no `pool`."""

    name: str
    pool: Pool | None
    template: Host | None = None
    """What each of its hosts has."""


class Restore(msgspec.Struct, frozen=True):
    """The record of a restore: the masters were lost at `lost_s`, and have restarted from a backup made at
    `backup_s`.
    """

    backup_s: float
    lost_s: float
    release: Request
    """The request `release --restored`. Its times are NEVER until it is sent."""


class JobTrace(msgspec.Struct, kw_only=True, eq=False):
    """The judge's record of one batch or service, with its files and requests. Each run of a cron job, and the workers
    of a driver, are jobs of their own.
    """

    ids: list[str] = []
    """The ids that the cluster has given it: one, unless the cluster has taken one submission for two."""
    user: str
    versions: list[Version]
    requests: list[JobRequest] = []
    is_attached: bool = False
    """Whether its scheduler is a program of its user, as with `mesos-actor run`."""
    cron_id: str = ""
    scheduled: str = ""
    """For the run of a cron job: that job's id, and the time of the run as its tasks are told."""
    is_rerun: bool = False
    leaves_instances: bool = False
    """Whether it is a rerun of only some of the instances that had not finished."""
    inherits_checkpoints: bool = False
    """Whether it was submitted to go on from the checkpoints of another job."""
    role_lost_s: float = NEVER
    """When the access table first denied its owner its role."""
    ended_s: float = NEVER
    outcome: str = ""

    @property
    def file(self) -> JobFile:
        """The job's file as it was submitted."""
        return self.versions[0].file

    @property
    def name(self) -> str:
        return self.file.name

    @property
    def submitted_s(self) -> float:
        return self.versions[0].sent_s

    @property
    def accepted_s(self) -> float:
        return self.versions[0].done_s

    def requested_s(self, *verbs: str) -> float:
        """When the first request with one of these verbs was sent."""
        return min((request.sent_s for request in self.requests if request.verb in verbs), default=NEVER)


class PeriodRequest(Request, kw_only=True, eq=False):
    """A request about a cron job's past times of a period."""

    since_s: float
    until_s: float

    def covers(self, time_s: float) -> bool:
        return self.since_s <= time_s <= self.until_s


class BackfillRequest(PeriodRequest, kw_only=True, eq=False):
    """A request that a cron job run the past times of a period."""

    max_running: int
    again: bool


class GuardedChange(Request, kw_only=True, eq=False):
    """A deployment's request to change or claim a job, if the job still has the stamp `seen`."""

    job_id: str
    seen: str


class CronJob(msgspec.Struct, kw_only=True, eq=False):
    """A cron job that the cluster has accepted. Its runs are the jobs that have its id as their `cron_id`."""

    job_id: str
    name: str
    schedule: str
    time_zone: str
    overlaps: set[str]
    """The `overlap` of each of its files."""
    accepted_s: float
    changed_s: float = NEVER
    """When somebody first asked to suspend or remove it, or to change its times."""
    is_triggered: bool = False
    backfills: list[BackfillRequest] = []
    backfill_cancellations: list[Request] = []
    give_ups: list[PeriodRequest] = []
    removed_s: float = NEVER
    """When somebody first asked to remove it."""


class Guest(msgspec.Struct, kw_only=True, eq=False):
    """The record of a framework without a job file, which always wants one more task from `start_s` to `end_s`."""

    job_id: str = ""
    user: str
    role: str
    amounts: Amounts
    """What a task needs, with its executor."""
    avoided_hosts: tuple[str, ...] = ()
    was_idle: bool = False
    """Whether it has declined all offers before `start_s`."""
    start_s: float
    end_s: float = NEVER
    executor_work: list[Process] = []
    """Its executors, which have no task id, and the tasks that they have run."""


class Rental(msgspec.Struct, kw_only=True, eq=False):
    """The record of a machine that a pool has rented, for as long as the machine costs money."""

    pool: str
    host: str
    """Empty if it has not booted."""
    start_s: float
    end_s: float = NEVER
    is_lost: bool = False
    """Whether it ended although the cluster had not asked for that."""


class Problem(msgspec.Struct, frozen=True):
    """The record of one problem that `mesos-actor status` has shown."""

    kind: str
    framework_id: str = ""


class StatusAnswer(msgspec.Struct, frozen=True):
    """The record of the problems that `mesos-actor status` has shown at one time."""

    time_s: float
    problems: tuple[Problem, ...]


class Record(msgspec.Struct, kw_only=True):
    """The record of a whole run up to `end_s`, which the judge checks: hosts, jobs, requests, faults and processes."""

    end_s: float
    epoch_s: float = 0
    """The Unix time at which the run began."""
    processes: list[Process] = []
    """The ledger, in the order of the starts."""
    image_waits: list[ImageWait] = []
    held_capacities: list[Process] = []
    """Stand-ins for the tasks that had their capacity, and waited there for an image or for a service's address."""
    hosts: list[Host] = []
    jobs: list[JobTrace] = []
    cron_jobs: list[CronJob] = []
    guests: list[Guest] = []
    troubles: list[Trouble] = []
    sicknesses: list[Sickness] = []
    cordons: list[Cordon] = []
    moves: list[MoveRequest] = []
    volume_copies: list[VolumeCopy] = []
    launches: list[Launch] = []
    checkpoint_sites: list[CheckpointSite] = []
    quotas: list[QuotaRequest] = []
    time_limits: list[TimeLimitRequest] = []
    secrets: list[SecretRequest] = []
    pools: list[PoolRequest] = []
    rentals: list[Rental] = []
    answers: list[StatusAnswer] = []
    guarded_changes: list[GuardedChange] = []
    restores: list[Restore] = []
    reserved_hosts: set[str] = set()
    """The hosts on which an operator has reserved resources."""
    has_other_frameworks: bool = False
    """Whether frameworks without a job file take part. The judge cannot know what those wait for."""
    other_roles: set[str] = set()
    """The roles of those frameworks, as far as they are known."""
    has_weights: bool = False
    has_teams: bool = False
    """Whether an access table makes the members of a role a team."""
    may_kill: set[str] = msgspec.field(default_factory=lambda: set(TRUSTED))
    """The users who have had the right to end their colleagues' work."""
    short_outage_s: float = 15
    """No shorter outage lets the cluster give up a host."""
    outage_window_s: float = 300
    """How long the leader gives up no host when most have fallen silent at once."""
    reregister_window_s: float = 600
    """How long a new leader waits for the hosts to register again, before it gives any up."""
    ephemeral_timeout_s: float = 60
    """How long an ephemeral host is unreachable before it is removed."""
    quarantine_s: float = 60
    """How long a host that fails every task is set aside at first."""
    preemption_min_age_s: float = 60
    preemption_max_grace_s: float = 30
    overdue_after_s: float = 86_400


def in_force[O: Request](requests: Iterable[O], from_s: float, to_s: float) -> list[O]:
    """Of requests that replace each other, return those that may have been in force at some time in between."""
    sent = [request for request in requests if request.sent_s <= to_s]
    replaced_before_s = max((request.sent_s for request in sent if request.done_s <= from_s), default=-NEVER)
    return [request for request in sent if request.done_s > replaced_before_s or request.sent_s == replaced_before_s]
