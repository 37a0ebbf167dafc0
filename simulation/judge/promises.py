"""The list of the cluster's promises to users, which the judge checks, and of the exemptions from them."""

from __future__ import annotations

import enum

import msgspec


class Promise(enum.StrEnum):
    """The guarantees on which users may rely, and which the judge checks. docs/reference/promises.md describes each."""

    WORK_STARTS = "work-starts"
    TURNS_ARE_KEPT = "turns-are-kept"
    SHARES_ARE_FAIR = "shares-are-fair"
    SUCCESS_COUNTS_ONCE = "success-counts-once"
    OUTCOMES_ARE_TRUE = "outcomes-are-true"
    PULLS_ARE_AWAITED = "pulls-are-awaited"
    SWEEPS_GO_ON = "sweeps-go-on"
    SCHEDULES_ARE_KEPT = "schedules-are-kept"
    BACKFILLS_ARE_EXACT = "backfills-are-exact"
    RESULTS_ARE_KEPT = "results-are-kept"
    KILLS_HAVE_CAUSES = "kills-have-causes"
    STOPS_ARE_ORDERLY = "stops-are-orderly"
    PREEMPTION_PAYS = "preemption-pays"
    SERVICES_STAY_UP = "services-stay-up"
    MINIMUM_HOLDS = "minimum-holds"
    MEMBERS_KEEP_ADDRESSES = "members-keep-addresses"
    UPDATES_ARRIVE = "updates-arrive"
    AT_MOST_ONE = "at-most-one"
    RESTARTS_ARE_BOUNDED = "restarts-are-bounded"
    RENT_IS_BOUNDED = "rent-is-bounded"
    ORDER_HOLDS = "order-holds"
    LIMITS_HOLD = "limits-hold"
    GANGS_HOLD = "gangs-hold"
    PLACEMENT_HOLDS = "placement-holds"
    NO_EMPTY_RESTARTS = "no-empty-restarts"
    MOVES_KEEP_DATA = "moves-keep-data"
    CHECKPOINTS_ARE_FOUND = "checkpoints-are-found"
    FILES_ARE_HANDED_ON = "files-are-handed-on"
    SICK_HOSTS_REST = "sick-hosts-rest"
    REFUSING_HOSTS_REST = "refusing-hosts-rest"
    SLOW_HOSTS_COME_LAST = "slow-hosts-come-last"
    RESTORES_REPEAT_NOTHING = "restores-repeat-nothing"
    ALL_COMES_BACK = "all-comes-back"
    STATUS_TELLS = "status-tells"


SLOW_CAUSES: dict[str, str] = {
    Promise.WORK_STARTS: "A job waited for longer than promised, although there was capacity for the job.",
    Promise.TURNS_ARE_KEPT: "A batch started later than its place in the queue allows, because other work passed it.",
    Promise.SHARES_ARE_FAIR: "A user stayed below a fair share for longer than promised.",
    Promise.SERVICES_STAY_UP: "An instance of a service came back later than promised.",
    Promise.UPDATES_ARRIVE: "The new version of a service started later than promised.",
    Promise.SLOW_HOSTS_COME_LAST: "A task ran on a host with a slow disk, although a healthy host was idle.",
    "waiting-is-quiet": "A waiting job was offered hosts that it cannot use, which costs only messages.",
    "nobody-is-left-waiting": "A framework waited for more than a minute for an offer of free resources.",
    "silence-starves-nobody": "A framework waited for resources that another one was offered and left unanswered.",
}
"""The promises and invariants whose failures can have the grade *slow*, each with what that means for users. All other
failures have the grade *wrong*, and so has a wait that never ends."""


class Exemption(enum.Enum):
    """A documented reason for which work may wait, be killed or run again without breaking a promise. Each names a page
    of docs/, and quotes the words there that say so.

    A test holds each sentence against its page. If users would not accept a sentence, the behaviour is no exemption
    but a fault.
    """

    # Why work may wait beside free capacity.
    PLANNED_START = (
        "work/queue.md",
        "Later jobs may pass the planned job only if they end before that time, or fit beside the planned job.",
    )
    DECLINED_CAPACITY = (
        "work/queue.md",
        "A framework that has declined the gathered capacity waits longer for the next try",
    )
    CAPACITY_IS_KEPT = "work/services.md", "An instance that has run **keeps its resources**"
    GOES_BEFORE_REPLACEMENTS = "work/services.md", "Only a role below its guarantee, or a higher priority, goes earlier"
    HAS_MORE = "work/elastic.md", "If fair share does not put you first, that happens when your job is overdue"
    REPLACEMENT_WAS_PREEMPTED = (
        "work/autoscaling.md",
        "If it has no instance to give up, the next attempt of a preempted replacement is not preemptible.",
    )
    STOP_FIRST_NEEDS_ONE_MORE = "work/autoscaling.md", "one more instance is safe from preemption during the update"
    GUARANTEE_IS_KEPT = "operate/quotas.md", "An unused guarantee stays idle"
    QUOTA_LIMIT = "operate/quotas.md", "The role just gets no more until it is below the limit."
    CORDON = "operate/maintenance.md", "A **cordon** keeps new tasks off a host."
    SICK_HOST = "operate/health.md", "While the check fails, no new task starts on the host."
    HOST_RESTS = "operate/health.md", "no task starts there until h3 has stayed up twice as long as between its crashes"
    AWAITS_VOLUME = "work/volumes.md", "An instance always runs on the volume's host, and waits while that host is away"
    AWAITS_CHECKPOINT = (
        "work/batches.md",
        "While a host that may have the newest checkpoint is away, the instance waits",
    )
    AWAITS_FILES = "reference/promises.md", "A host with files that an earlier step has handed on is away or gone."
    OWNER_HAS_LEFT = "operate/teams.md", "The person's running tasks go on, but the jobs start no new tasks"
    RESERVED = "work/volumes.md", "A **reservation** sets resources of one host aside for a role"
    OUTLASTS_HOST = "operate/ephemeral.md", "no task whose time limit reaches beyond its end"
    USER_LIMIT = "operate/quotas.md", "Her further jobs wait, even while the cluster is idle."
    MAXIMUM_TIME = "operate/quotas.md", "A waiting job above a new maximum waits until you `update` it"
    FAILING_HOST = "operate/monitoring.md", "keeps that job away from the host"
    REFUSING_HOST = (
        "operate/monitoring.md",
        "The refusing host is tried again after 2 s, and then at growing intervals of up to a minute.",
    )
    AWAITS_LOST_INSTANCE = (
        "work/services.md",
        "With `at_most_one = true`, the instance is replaced only when the host is back",
    )
    KEEPS_FAILING = "work/services.md", "An instance that has kept failing for ten minutes gives its resources up"
    NEEDS_LASTING_HOST = "work/services.md", "Such a service uses no [ephemeral host]"
    SUSPECTS_NETWORK = (
        "operate/recovery.md",
        "suspects its own network, and gives up no host for five minutes",
    )
    GANG_AWAITS_HOST = "work/gangs.md", "The other ranks run on until there is capacity to replace the missing ones"
    HELD_BY_RESTORE = "operate/recovery.md", "The batches and cron jobs of the backup are **held**"
    RESTORE_AWAITS_HOSTS = "operate/recovery.md", "No task of any job starts until all hosts are back"
    NEWER_THAN_BACKUP = "operate/recovery.md", "keeps its running tasks, but starts no other tasks"
    LOST_TOO_OFTEN = "work/batches.md", "unless three different hosts were lost under it"

    # Why a process may start above its role's limit.
    KEEPS_RESERVATIONS = "operate/quotas.md", "Tasks still start in the role's own reservations"

    # Why a process may be killed.
    CANCELLED = "work/batches.md", "mesos-actor cancel count"
    OPERATOR = "work/batches.md", "an operator's `kill`"
    REQUEUED = "work/batches.md", "stop the running ones, to run them again"
    TIME_LIMIT = "reference/job-files.md", "An instance that runs longer fails"
    WARNED = "work/batches.md", "Five minutes before the limit, the program gets SIGUSR1"
    IDLE_LIMIT = "work/gpus.md", "A task that has been idle for the whole limit is stopped, and has failed."
    BATCH_HAS_FAILED = "work/batches.md", "the sixth failed instance stops the whole batch"
    FIRST_TEN_HAVE_FAILED = "work/batches.md", "If the first ten instances of a group all fail"
    GANGS_FATE = "work/gangs.md", "If a rank ends in another way, the others are stopped."
    HELPERS_FATE = "work/services.md", "the main task is stopped and has failed"
    PARENT_HAS_ENDED = "work/elastic.md", "Any job can also be cancelled at another's end"
    DRAIN = "operate/maintenance.md", "A **drain** also moves the running ones away."
    NOT_READY_YET = "operate/maintenance.md", "An instance that is not ready yet serves nobody"
    VOLUME_MOVES = "work/volumes.md", "The tasks that use the volume are stopped"
    HOST_IS_STOPPED = "operate/maintenance.md", "Each task gets its own `stop_signal` and `kill_grace`"
    GPU_HAS_GONE = "operate/health.md", "a task whose own card has been missing for a minute is stopped"
    HOST_LEAVES = "operate/ephemeral.md", "tasks get their warning signals and are stopped"
    LAUNCH_HAS_FAILED = "operate/pools.md", "A host that fails to launch or does not join is terminated."
    HOST_STAYED_AWAY = "operate/pools.md", "is terminated, with its tasks, after it has been away for `boot_timeout`"
    HOST_WAS_REMOVED = (
        "operate/ephemeral.md",
        "If the host was only cut off, the agent ends the tasks and exits when the network is back.",
    )
    CHECKPOINT_WAIT_IS_OVER = (
        "work/batches.md",
        "If the failed instance still runs there, it is stopped when the host returns.",
    )
    UNHEALTHY = "work/services.md", "When the **health check** fails, the instance is killed and replaced."
    UPDATE = "work/services.md", "An old instance stops only when its replacement"
    STOP_FIRST = "work/services.md", 'if two instances cannot run side by side, set `order = "stop-first"`'
    FAILED_UPDATE = (
        "work/services.md",
        "If the new version fails, the service returns to the last good version by itself",
    )
    ADDRESS_HAS_MOVED = "work/configuration.md", "a service restarts instance by instance"
    SCALED_DOWN = "work/services.md", "Scaling down stops unready instances first"
    REPLACED = "operate/recovery.md", "A task is stopped at its host's return only if its replacement was launched"
    INSTANCE_HAS_RETURNED = "operate/recovery.md", "A replacement that is just starting is then stopped"
    DISTANCE_IS_TAKEN = "operate/recovery.md", "or if it is a service's instance that would now break a constraint"
    FOR_GUARANTEE = "operate/quotas.md", "The waiting task is within its role's guarantee but fits nowhere."
    FOR_PRIORITY = "operate/quotas.md", "The victim has a lower priority in the same role"
    FOR_FAIR_SHARE = "work/elastic.md", "A preemptible task is stopped for another role, or another user of its role"
    FOR_REPLACEMENT = "work/services.md", "may take the capacity of [preemptible work](elastic.md) at once"
    FOR_OWN_JOB = (
        "work/elastic.md",
        "A service's extra instances are also stopped in this way for the other jobs of the same user.",
    )
    FOR_OVERDUE = (
        "work/elastic.md",
        "Any preemptible work gives up capacity for a single task or gang of a job that is overdue",
    )
    REVOKED = "operate/quotas.md", "When the regular tasks need their share back, the agent kills revocable ones"
    SCHEDULER_GAVE_UP = "reference/job-files.md", "How long the tasks keep running if its scheduler keeps failing."

    # Why a preemption may turn out to be of no use.
    FOUND_OTHER_CAPACITY = "operate/quotas.md", "The waiting job may find other capacity while the victims stop."
    OUTRANKED = "operate/quotas.md", "A job with a still higher priority that arrives while the victims stop"
    QUOTA_HAS_CHANGED = "operate/quotas.md", "A quota that is set meanwhile binds the waiting job too."
    PLAN_HAS_MOVED = "operate/quotas.md", "the planned start may move to other hosts"
    LAUNCH_IS_REFUSED = "operate/quotas.md", "The leader sees a task only at its launch, and may then refuse the task"
    AWAITS_ADDRESS = "work/configuration.md", "A task waits 30 s for the services that the variables name"

    # Why finished work may run again.
    END_WAS_NOT_HEARD = "work/batches.md", "A host that is only cut off may still be running the first attempt"
    END_IS_FORGOTTEN = "operate/recovery.md", "It runs after the release, perhaps for the second time."
    APPLIED_AGAIN = "work/services.md", "the old service goes on instead"
    GANG_RUNS_AGAIN = "work/gangs.md", "All ranks run again, whatever the others exited with."

    # Why an instance may fail without a failure of its own.
    FILES_ARE_LOST = "reference/promises.md", "A host with the files that it has handed on is gone, or was away"
    CHECKPOINT_IS_LOST = (
        "work/batches.md",
        "The instance fails after `checkpoint_wait`, or as soon as its checkpoint is known to be lost",
    )

    # Why a finished task's files may go early.
    DISK_WAS_FULL = "reference/settings.md", "Only a full disk ends this time early."
    FILES_WERE_DELETED = "reference/retention.md", "Only a job's owner and an operator may delete the job's files."

    def __init__(self, page: str, sentence: str) -> None:
        self.page = page
        self.sentence = sentence


class Breach(msgspec.Struct, frozen=True):
    """A violation of one of the cluster's promises, which the judge has found in a run. `SimCluster.breaches` returns
    them.
    """

    promise: Promise
    """The promise that was broken."""
    time_s: float
    """When it was broken, in seconds since the start of the run."""
    text: str
    """What happened, with the names of the jobs and hosts."""
    is_slow: bool = False
    """Whether its grade is *slow*: the work was late, and has been done since. Otherwise the grade is *wrong*."""

    def __str__(self) -> str:
        return f"{self.promise}: {self.text} (at {self.time_s:.1f} s)"
