"""The JSON row types for jobs. To a user, every framework is a job, whoever runs its scheduler."""

from typing import Literal, NotRequired, TypedDict

from mesos_actor.protocol.ids import FrameworkId, Principal, Role
from mesos_actor.protocol.rows import Amounts, JsonObject
from mesos_actor.protocol.rows.queue import QueueRow


class HostedJob(TypedDict):
    """The details of a job whose scheduler the cluster runs."""

    kind: str
    """`batch`, `service`, `cron` or `actors`."""
    complete: bool
    """Whether all of its submission is stored."""
    problem: str
    """The last failure of its scheduler, or empty."""


class ScaleChange(TypedDict):
    """A change of a service's number of instances by autoscaling."""

    time_us: int
    """When it was made."""
    before: int
    """The instances until then."""
    after: int
    """The instances from then on."""
    value: float
    """The number at that time."""


class ScaleState(TypedDict):
    """The autoscaling state of a service: its bounds, its latest reading, and its latest decision."""

    min: int
    """The fewest instances."""
    max: int
    """The most instances."""
    per_copy: float
    """How much of the number one instance handles."""
    value: float | None
    """The latest number; null if its scheduler has read none yet."""
    read_us: int
    """When it was read."""
    error: str
    """Why the latest reading has failed, or empty."""
    decision: NotRequired[ScaleChange]
    """The latest change."""


class ProgressCounts(TypedDict):
    """The counts, by state, of a batch's or a service's instances, a namespace's actors, or a cron job's kept runs."""

    wanted: int
    """How many there are to be."""
    running: int
    """Those that are launched."""
    ready: int
    """Those that run and pass their checks."""
    done: int
    """Those that have finished."""
    failed: int
    """Those that have failed."""
    skipped: int
    """Those that were cancelled, or stopped by another's failure."""


class JobStanding(TypedDict):
    """The keys of a job's row that decide its kind, its state and its lists. The web page has these without a query."""

    framework_id: FrameworkId
    """The job's id."""
    principal: Principal
    """Its owner."""
    state: Literal["active", "disconnected", "removed"]
    """Whether its scheduler is connected; `removed` once the job has ended."""
    labels: dict[str, str]
    """Its labels. `mesos-actor/kind` has its kind."""
    outcome: NotRequired[str]
    """After its end: `finished`, `cancelled`, `failed: …`, or another text of its scheduler."""
    can_take_over: NotRequired[bool]
    """Its owner has left your team, and `apply` would make it yours."""
    stopping: NotRequired[bool]
    """Present after its end, while tasks may still use their grace periods."""
    tasks: NotRequired[int]
    """Until its end: its live tasks. Afterwards, `jobs` has the number of its tasks in the history here."""
    progress: NotRequired[ProgressCounts]
    """Until its end: what its scheduler last reported."""


class JobRow(JobStanding):
    """A job with its owner, state and resources: a row of the query `frameworks`."""

    number: int
    """The number in its id, which commands take too."""
    name: str
    """Its name, which need not be unique."""
    user: str
    """The Unix user that it names for its tasks, or empty."""
    roles: list[Role]
    """The roles in which it gets resources."""
    hostname: str
    """The host that its scheduler names, or empty."""
    webui_url: str
    """The web page that its scheduler names, or empty."""
    failover_timeout_ms: int
    """How long its scheduler may be away before the job is cancelled."""
    deadline_us: int
    """When that time is over, if it is disconnected."""
    job: NotRequired[HostedJob]
    """Present if the cluster runs its scheduler."""
    admitted_us: NotRequired[int]
    """Until its end: when it was submitted."""
    since_us: NotRequired[int]
    """After its end: when it ended."""
    left_ms: NotRequired[int]
    """While it is disconnected: the time until it is cancelled."""
    origin: NotRequired[str]
    """The IP address from which its scheduler has connected, if known."""
    suppressed_roles: NotRequired[list[str]]
    """Until its end: the roles in which it wants no offers now."""
    offers: NotRequired[int]
    """Until its end: the offers that it has yet to answer."""
    used: NotRequired[Amounts]
    """Until its end: what its tasks and executors hold."""
    ends_in_ms: NotRequired[int | None]
    """With `progress`: an estimate of a batch's remaining time, once an instance has ended."""
    restarts: NotRequired[int]
    """Of a service whose instances have crashed in the last day: how often."""
    slow_stop: NotRequired[str]
    """Of a service: a text about an instance that was killed at the end of its `kill_grace`, since the service last
    changed.
    """
    scale: NotRequired[ScaleState]
    """The autoscaling state of a service with a table `scale`."""
    paused: NotRequired[str]
    """Why a batch starts nothing by its own wish: `held`, `starts later`, `waits for job 7`."""
    start_us: NotRequired[int]
    """With `paused`: its start time, or 0."""
    checkpoint_wait: NotRequired[str]
    """Which instance of a batch cannot get its checkpoint now, and why."""
    files_wait: NotRequired[str]
    """Whose handed-on files a batch cannot get now, and why."""
    rerun_as: NotRequired[int]
    """In `jobs`: the number of the batch that has run it again."""
    queue: NotRequired[QueueRow]
    """In `jobs`, `show` and `why`, while it has tasks that wait for a host."""


class Applied(TypedDict):
    """The result of `submit` or `apply` for one definition."""

    kind: Literal["batch", "service", "cron", "pool", "teams"]
    """What was defined."""
    name: str
    """The name of the job or the pool; empty for the teams."""
    change: Literal["created", "changed", "unchanged", "removed", "planned"]
    """What has become of the definition; `removed` by `--prune`; `planned` in a dry run."""
    lines: list[str]
    """The change for people, with the details."""
    number: NotRequired[int]
    """The job's number, except in a dry run or after a removal."""
    framework_id: NotRequired[str]
    """The job's id, except in a dry run or after a removal."""
    can_start: NotRequired[bool]
    """In the dry run of a batch: whether the hosts could run all its tasks."""


class AwaitedJob(TypedDict):
    """A job whose end `wait` has seen. The jobs that still run after `--for` are left out."""

    asked: str
    """The name or number that `wait` was given."""
    number: int
    """The number of the job's newest attempt; of a cron job, that of its latest run."""
    framework_id: FrameworkId
    """The id of that attempt or run."""
    name: str
    """The job's name."""
    job_state: str
    """`finished`, `failed`, `cancelled` or `skipped`."""
    outcome: str
    """That state, with what the scheduler says about it."""
    has_all_output: bool
    """Whether all output files are in their place."""
    report: NotRequired[JsonObject]
    """Of a job that has failed: its [JobReport](#jobreport)."""


class Interruptions(TypedDict):
    """The tasks of a batch that were stopped for one cause before their work was done, by no fault of their own."""

    cause: str
    """Such as `a preemption`, `a drain`, `a lost host` or `the time limit`."""
    tasks: int
    """How many there are."""
    ran_ms: int
    """How long they had run, added up."""
    with_checkpoint: int
    """How many were followed by an attempt that got the checkpoint folder."""
    without_checkpoint: int
    """How many were followed by an attempt that got none. The others have had no next attempt in this job."""


class JobAccounting(TypedDict, total=False):
    """A job's accounting figures from the history, if the cluster keeps one."""

    kind: str
    """The value of its label `mesos-actor/kind`."""
    role: str
    """Its roles, separated by spaces."""
    submitted_us: int
    """When it was submitted; 0: unknown."""
    ended_us: int
    """When it ended; 0: not yet."""
    finished: int
    """Its tasks that have finished."""
    failed: int
    """Its attempts that have failed. Requeues do not count."""
    interruptions: list[Interruptions]
    """Of a batch: its interrupted tasks, by cause, the most frequent first."""
    mean_elapsed_s: float | None
    """The mean duration of its tasks."""
    cpu_hours: float
    """The CPUs that its tasks held, times hours."""
    gpu_hours: float
    """The GPUs that they held, times hours."""
    mem_gib_hours: float
    """The memory that they held, in GiB times hours."""
    used_cpu_hours: float
    """The CPU time that they used."""
    used_gpu_hours: float
    """The time in which their GPUs computed, as far as it was measured."""


class PastJob(JobAccounting):
    """A job as the history records it: a row of its table `frameworks`. It has all keys of the accounting."""

    framework_id: FrameworkId
    """The job's id."""
    name: str
    """The beginning of its name."""
    principal: Principal
    """Its owner."""
    outcome: str
    """The beginning of its outcome; empty until it has ended."""
    tasks: int
    """Its tasks in the history."""


class ListedJob(JobRow, JobAccounting):
    """A job with its accounting, as `jobs` lists it."""

    job_state: str
    """`waiting`, `running`, `idle`, `finished`, `failed`, `cancelled` or `skipped`."""


class ForgottenJobs(TypedDict):
    """The row of the query `jobs/forgotten`: which jobs may have existed although the cluster does not know them."""

    until_us: int
    """Those that ended up to this time."""
    last_number: int
    """Their highest number; -1 if none is forgotten."""
    lost_in_restores: list[list[int]]
    """For each restore, the first and the last number that its backup may lack."""
