"""The list of the cluster's promises to users, which the judge checks, and of the exemptions from them."""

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
    OWED_TIMES_ARE_TOLD = "owed-times-are-told"
    RESULTS_ARE_KEPT = "results-are-kept"
    KILLS_HAVE_CAUSES = "kills-have-causes"
    STOPS_ARE_ORDERLY = "stops-are-orderly"
    PREEMPTION_PAYS = "preemption-pays"
    SERVICES_STAY_UP = "services-stay-up"
    MINIMUM_HOLDS = "minimum-holds"
    MEMBERS_KEEP_ADDRESSES = "members-keep-addresses"
    UPDATES_ARRIVE = "updates-arrive"
    PLANS_ARE_CURRENT = "plans-are-current"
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


@enum.unique
class Exemption(enum.Enum):
    """A documented reason for which work may wait, be killed or run again without breaking a promise. Each quotes the
    words of docs/reference/promises.md that grant it.

    A test holds each quotation against that page. If users would not accept the sentence, the behaviour is no exemption
    but a fault.
    """

    # Why work may wait beside free capacity.
    PLANNED_START = "The capacity is kept for an earlier job's planned start."
    DECLINED_CAPACITY = "If your own framework has declined such capacity"
    CAPACITY_IS_KEPT = "The capacity belongs to a service's instance that is down."
    GOES_BEFORE_REPLACEMENTS = "A role below its guarantee, or a higher priority, goes before the replacement"
    HAS_MORE = "but you have used more than its user, and your job is not overdue yet"
    REPLACEMENT_WAS_PREEMPTED = "the next attempt of a preempted replacement is not preemptible"
    STOP_FIRST_NEEDS_ONE_MORE = "A service at its minimum needs one more task for its update."
    GUARANTEE_IS_KEPT = "The capacity is kept for another role's guarantee"
    QUOTA_LIMIT = "Your role has reached its limit"
    CORDON = "The host is cordoned, or has a maintenance ahead."
    SICK_HOST = "The host's health check fails"
    HOST_RESTS = "the host rests after crashes"
    AWAITS_VOLUME = "The task's volume is on another host."
    AWAITS_CHECKPOINT = "A host that may have the instance's checkpoint is away."
    AWAITS_FILES = "A host with files that an earlier step has handed on is away or gone."
    OWNER_HAS_LEFT = "The job's owner has left the team."
    RESERVED = "is reserved for one"
    OUTLASTS_HOST = "The host ends before the task's time limit does"
    USER_LIMIT = "you have reached the limit for each user"
    MAXIMUM_TIME = "the limit is above the operator's maximum"
    FAILING_HOST = "The job keeps failing on that host."
    REFUSING_HOST = "The host has refused a checkpoint within the last minute."
    AWAITS_LOST_INSTANCE = "A service with `at_most_one` waits for the host of its lost instance"
    KEEPS_FAILING = "has kept failing for ten minutes, and has given its capacity up"
    NEEDS_LASTING_HOST = "uses no ephemeral host"
    SUSPECTS_NETWORK = "Most hosts were lost at once, so the leader still waits for them."
    GANG_AWAITS_HOST = "A gang's other ranks run on until there is capacity to replace those of a lost host."
    HELD_BY_RESTORE = "A backup was restored, and the job is held"
    RESTORE_AWAITS_HOSTS = "the leader still waits for a host"
    NEWER_THAN_BACKUP = "is newer than the backup"
    LOST_TOO_OFTEN = "Three different hosts were lost under the task."

    # Why a process may start above its role's limit.
    KEEPS_RESERVATIONS = "The process runs in the role's own reservation"

    # Why a process may be killed.
    CANCELLED = "Its owner has asked for it with `cancel`"
    OPERATOR = "somebody has asked with `kill`"
    REQUEUED = "with `requeue`"
    TIME_LIMIT = "It has reached its time limit"
    WARNED = "it ends at the warning signal before that limit"
    IDLE_LIMIT = "It has reached its idle limit"
    BATCH_HAS_FAILED = "More instances of its batch have failed than `max_failures` allows"
    FIRST_TEN_HAVE_FAILED = "the first ten of a group all have"
    GANGS_FATE = "A rank of its gang has ended without success."
    HELPERS_FATE = "One of its sidecars has ended"
    PARENT_HAS_ENDED = "its parent has"
    DRAIN = "Its host is drained"
    NOT_READY_YET = "A drain stops an instance that is not ready yet at once"
    VOLUME_MOVES = "Its volume is moved."
    HOST_IS_STOPPED = "Its host is stopped or rebooted in order."
    GPU_HAS_GONE = "Its GPU has gone at least a minute ago."
    HOST_LEAVES = "is ephemeral and leaves"
    LAUNCH_HAS_FAILED = "The provider has reported its host's launch as failed"
    HOST_STAYED_AWAY = "A pool switches off a host that has been away for its `boot_timeout`."
    HOST_WAS_REMOVED = "Any other ephemeral host is removed when it has been unreachable for a minute."
    CHECKPOINT_WAIT_IS_OVER = "its host was away for its whole `checkpoint_wait`"
    UNHEALTHY = "has failed its health check"
    UPDATE = "an update stops a ready instance only when the replacement has been ready for `healthy_after`"
    STOP_FIRST = "Unless the order is `stop-first`"
    FAILED_UPDATE = "Its service is updated, rolled back"
    ADDRESS_HAS_MOVED = "an address that it was given has moved"
    SCALED_DOWN = "or scaled down"
    REPLACED = "Its host was unreachable, and a replacement was launched"
    INSTANCE_HAS_RETURNED = "the replacement of a service's instance, and that instance has returned"
    DISTANCE_IS_TAKEN = "another instance has started too near"
    FOR_GUARANTEE = "It is preempted for a guarantee"
    FOR_PRIORITY = "for a higher priority"
    FOR_FAIR_SHARE = "for a fair share"
    FOR_REPLACEMENT = "Preemptible work also yields to the replacement of a service's instance"
    FOR_OWN_JOB = "a service yields to its own user's jobs"
    FOR_OVERDUE = "and to an overdue job"
    REVOKED = "it uses revocable resources"
    SCHEDULER_GAVE_UP = "has been away for its `failover_timeout`"

    # Why a preemption may turn out to be of no use.
    FOUND_OTHER_CAPACITY = "While the victims stopped, the waiting job found other capacity"
    OUTRANKED = "A job with a still higher priority has arrived while the victims stopped"
    QUOTA_HAS_CHANGED = "An operator has set a quota while the victims stopped"
    PLAN_HAS_MOVED = "a planned start moved away from their host"
    LAUNCH_IS_REFUSED = "The leader has then refused the new task."
    AWAITS_ADDRESS = "waits for the address of a service that is down"

    # Why finished work may run again.
    END_WAS_NOT_HEARD = "Its host was cut off or lost before it could report the end"
    END_IS_FORGOTTEN = "its host has forgotten the end, and an operator has released the job"
    APPLIED_AGAIN = "A service that is applied again while it is being removed goes on."
    FILES_ARE_LOST = "A host with the files that it has handed on is gone, or was away for five minutes."
    GANG_RUNS_AGAIN = "Another rank of its gang has not finished."

    # Why an instance may fail without a failure of its own.
    CHECKPOINT_IS_LOST = "Its checkpoint is known to be lost, or has been away for its whole `checkpoint_wait`."

    # Why a finished task's files may go early.
    DISK_WAS_FULL = "The host's disk was full before its `gc_delay` had passed."
    FILES_WERE_DELETED = "The job's owner or an operator has deleted them."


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
