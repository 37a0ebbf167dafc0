"""Workloads of a simulated cluster: timed steps as plain data, so that a failing run can be shrunk and saved.

Work comes as job files, which users submit (`RunJob`) and send requests to (`OrderJob`). The other steps are operators'
requests, failures that the plan of faults cannot describe, and programs that use the API for frameworks
(sample_frameworks.py).
"""

from collections.abc import Iterable
from typing import Any, Literal

import msgspec

from mesos_actor.protocol import instructions
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.jobs import JobKind
from mesos_actor.protocol.messages.quotas import Quota


class Step(msgspec.Struct, frozen=True, tag_field="do", tag=lambda name: name.lower(), forbid_unknown_fields=True):
    """The base class of the steps of a simulated workload. A step runs `at_us` after the start of the simulation."""

    at_us: int


class RunJob(Step, frozen=True):
    """A workload step in which a user applies a job file: a batch, a service or a cron job. Services and cron jobs are
    removed when faults end.

    Args:
        at_us: When, in microseconds since the start.
        file: The parsed TOML or JSON. A batch's `after` and `parent` may name other jobs of the workload.
        user: Whose key is used. Empty: the operator's, or an attached program's own.
        attached: Whether the scheduler is a program on the user's own host, as with `mesos-actor run`. Faults may
            strike that host. Otherwise the leading master runs the scheduler.
    """

    file: dict[str, Any]
    user: str = ""
    attached: bool = False

    @property
    def kind(self) -> JobKind:
        """`batch`, `service` or `cron`."""
        if "schedule" in self.file:
            return "cron"
        return "batch" if "task" in self.file else "service"


class OrderJob(Step, frozen=True):
    """A workload step in which the owner of a job sends it a request, as the commands `apply`, `service scale`,
    `update` and `requeue` do.

    Args:
        at_us: When, in microseconds since the start.
        job: The name in the file of an earlier `RunJob`. Without such a job, nothing happens.
        order: Such as `Scale(3)` of `mesos_actor.protocol.instructions`. A request for one task that names none gets
            the job's first that runs.
    """

    job: str
    order: instructions.AnyInstruction


class CancelJob(Step, frozen=True):
    """A workload step in which the owner of a job cancels it.

    Args:
        at_us: When, in microseconds since the start.
        job: The name in the file of an earlier `RunJob`.
    """

    job: str


class CrashTask(Step, frozen=True):
    """A workload step in which one running process of a job dies of SIGSEGV.

    Args:
        at_us: When, in microseconds since the start.
        job: The name in the file of an earlier `RunJob`.
    """

    job: str


class SetLoad(Step, frozen=True):
    """A workload step that sets the load which each autoscaling service reads from then on.

    Args:
        at_us: When, in microseconds since the start.
        number: What their tasks answer.
    """

    number: float


class ApplyPool(Step, frozen=True):
    """A workload step in which an operator applies a pool's file. The pool is removed when faults end.

    Args:
        at_us: When, in microseconds since the start.
        file: The parsed TOML or JSON.
    """

    file: dict[str, Any]


class RemovePool(Step, frozen=True):
    """A workload step in which an operator removes the workload's pools.

    Args:
        at_us: When, in microseconds since the start.
    """


class MoveVolume(Step, frozen=True):
    """A workload step in which an operator moves a volume, if a running agent has it.

    Args:
        at_us: When, in microseconds since the start.
        volume_id: The volume's id.
        hops: How many agents further on its new host is. 0 cancels a move.
    """

    volume_id: str
    hops: int = 1


class ReserveResources(Step, frozen=True):
    """A workload step in which an operator reserves cpus of one agent for a role, if they are free.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        role: The role that gets them.
        cpus: How many.
    """

    agent: int
    role: str
    cpus: int = 1


class SetWeather(Step, frozen=True):
    """A workload step in which the simulated cloud provider of the pools changes its failure rates until faults end.

    Args:
        at_us: When, in microseconds since the start.
        life_s: If set, each new instance dies this many seconds after its boot.
        refused_share: The share of the calls that fail without any effect.
        unanswered_share: The share of the calls that have their effect, and fail all the same.
        dead_share: The share of the instances that never boot.
        throttled_share: The share of the calls that are turned away for now.
    """

    life_s: float | None = None
    refused_share: float = 0
    unanswered_share: float = 0
    dead_share: float = 0
    throttled_share: float = 0


class EndHost(Step, frozen=True):
    """A workload step in which a provider takes back one of the ephemeral hosts, as with a spot instance.

    Args:
        at_us: When, in microseconds since the start.
        notice_ms: How long before the end the agent is told. 0: it is not.
    """

    notice_ms: int = 0


class SetTimeLimit(Step, frozen=True):
    """A workload step in which an operator sets the time limits of a role.

    Args:
        at_us: When, in microseconds since the start.
        role: The role that gets them.
        default_ms: The limit of a task that has none. 0: no default.
        max_ms: The longest limit. 0: no maximum.
    """

    role: str
    default_ms: int = 0
    max_ms: int = 0


class PlanMaintenance(Step, frozen=True):
    """A workload step in which an operator announces that a host will be away.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        in_us: Microseconds from now until the window.
        lasts_us: The length of the window, in microseconds.
    """

    agent: int
    in_us: int
    lasts_us: int


class AskStatus(Step, frozen=True):
    """A workload step in which an operator runs `mesos-actor status`. The judge gets the problems that it shows.

    Args:
        at_us: When, in microseconds since the start.
    """


class LookAround(Step, frozen=True):
    """A workload step in which a user reads all of the cluster's lists, and asks `why` about each job and host.

    Args:
        at_us: When, in microseconds since the start.
        user: Whose key is used. Empty: the operator's.
    """

    user: str = ""


class ShowJob(Step, frozen=True):
    """A workload step in which the owner of a job reads its report and its definition. The run fails if the report
    claims too much.

    Args:
        at_us: When, in microseconds since the start.
        job: The name in the file of an earlier `RunJob`.
    """

    job: str


class TryFile(Step, frozen=True):
    """A workload step in which a user checks a job file, which may have mistakes, without applying it.

    Args:
        at_us: When, in microseconds since the start.
        file: The parsed TOML or JSON.
        user: Whose key is used. Empty: the operator's.
    """

    file: dict[str, Any]
    user: str = ""


class EnterTask(Step, frozen=True):
    """A workload step in which the owner of a job opens a session in one of its tasks. The run fails if another user
    can do the same.

    Args:
        at_us: When, in microseconds since the start.
        job: The name in the file of an earlier `RunJob`.
        how: The command that opens the session.
        hangs_up: Whether the owner ends the session. Otherwise the owner just falls silent.
    """

    job: str
    how: Literal["exec", "attach", "forward"] = "exec"
    hangs_up: bool = True


class RotateSecret(Step, frozen=True):
    """A workload step in which an operator sets a new secret, replaces its value, and removes the secret.

    Args:
        at_us: When, in microseconds since the start.
        role: The secret's role.
    """

    role: str


class InviteGuest(Step, frozen=True):
    """A workload step in which an operator invites a new user, who joins and gets an HTTP secret.

    Args:
        at_us: When, in microseconds since the start.
        valid_ms: After this time the user's key and secret expire. 0: the operator revokes both at once.
    """

    valid_ms: int = 0


class Reserve(Step, frozen=True):
    """A workload step in which a framework in these roles applies random resource operations to `offers` offers, and
    runs tasks on volumes.

    Args:
        at_us: When, in microseconds since the start.
        roles: The framework's roles.
        offers: The number of offers after which it stops.
    """

    roles: tuple[str, ...] = ("eng", "eng/web")
    offers: int = 30


class FallSick(Step, frozen=True):
    """A workload step in which the health check of an agent fails for `lasts_us`. An agent without a health check
    notices nothing.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        lasts_us: For how many microseconds.
        hangs: Whether the check hangs instead.
    """

    agent: int
    lasts_us: int
    hangs: bool = False


class FailProbes(Step, frozen=True):
    """A workload step in which all probes of an agent fail for `lasts_us`. If `hangs`, they time out instead.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        lasts_us: For how many microseconds.
        hangs: Whether the probes time out.
    """

    agent: int
    lasts_us: int
    hangs: bool = False


class DrainAgent(Step, frozen=True):
    """A workload step in which an operator drains an agent, or only cordons it unless `evicts`, and uncordons it after
    `lasts_us`.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        lasts_us: For how many microseconds.
        evicts: Whether the agent's tasks are moved away.
        deadline_ms: The drain's deadline, in milliseconds. 0: none.
        force: As for `mesos-actor drain --force`.
    """

    agent: int
    lasts_us: int
    evicts: bool = True
    deadline_ms: int = 0
    force: bool = False


class RebootHost(Step, frozen=True):
    """A workload step in which an operator reboots a permanent host in order: its agent stops the tasks, and then the
    power goes.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
        down_us: For how many microseconds the host is off.
    """

    agent: int
    down_us: int


class DoChores(Step, frozen=True):
    """A workload step in which a sample framework uses the whole framework API: custom executors, messages, kills,
    reconciliation, files and demand.

    Args:
        at_us: When, in microseconds since the start.
    """


class HoldOffers(Step, frozen=True):
    """A workload step in which, for 30 s, a framework holds its offers before it declines them.

    Args:
        at_us: When, in microseconds since the start.
        answer_after_s: For how long the framework holds an offer.
        prompt_answers: How many offers the framework declines at once, before it turns slow.
        user: Whose key is used. Empty: the framework's own.
    """

    answer_after_s: float
    prompt_answers: int = 0
    user: str = ""


class RunCommands(Step, frozen=True):
    """A workload step in which a program starts `jobs` random commands through `Commands`, about one a second.

    Args:
        at_us: When, in microseconds since the start.
        jobs: The number of commands.
    """

    jobs: int = 12


class UseActors(Step, frozen=True):
    """A workload step in which a program makes `calls` calls, about three a second, to an actor with a child and a
    grandchild, and lets some of the three crash. If `shared`, they may share a worker.

    Args:
        at_us: When, in microseconds since the start.
        calls: The number of calls.
        shared: Whether the actors may share a worker.
        upgrades_python: Whether the hosts get a later Python after half of the calls. The program then spawns the actor
            again, as soon as the actor says that it waits for that.
    """

    calls: int = 30
    shared: bool = False
    upgrades_python: bool = False


class Sbatch(Step, frozen=True):
    """A workload step in which a user submits a Slurm job. The user cancels it if it can never start, and releases it
    when faults end.

    Args:
        at_us: When, in microseconds since the start.
        name: The job's name, without `_` and `:`.
        seconds: How long the script runs.
        failing: The indexes for which the script fails. A job that is no array has the index 0.
        array: The indexes of `--array`, ascending.
        throttle: The number after `%` in `--array`. 0: none.
        nodes: As `--nodes`.
        limit_minutes: As `--time`. 0: none.
        dependencies: The items of `--dependency`, with names of earlier jobs, such as `afterok:first_3`.
        needs_any: Whether those items are joined by `?`.
        ends_if_never: As `--kill-on-invalid-dep`.
        is_held: As `--hold`.
        may_requeue: False for `--no-requeue`.
    """

    name: str
    seconds: float = 1
    failing: tuple[int, ...] = ()
    array: tuple[int, ...] = ()
    throttle: int = 0
    nodes: int = 1
    limit_minutes: int = 0
    dependencies: tuple[str, ...] = ()
    needs_any: bool = False
    ends_if_never: bool = False
    is_held: bool = False
    may_requeue: bool = True


class OrderSlurmJob(Step, frozen=True):
    """A workload step in which the owner of a Slurm job runs `scancel`, or changes the job with `scontrol`.

    Args:
        at_us: When, in microseconds since the start.
        job: The name of an earlier `Sbatch`. Without such a job, nothing happens.
        verb: What the owner does. `comment` and `rename` update `Comment` and `JobName`, each time to a new text.
            `rerun` requeues each task of the job once it has failed, at that time or later.
        index: The task of an array that is cancelled, or gets the comment. None: the whole job.
    """

    job: str
    verb: Literal["cancel", "requeue", "release", "comment", "rename", "rerun"]
    index: int | None = None


class KeepSchedule(Step, frozen=True):
    """A workload step in which a user applies a cron job, and checks the times of its runs. The job is removed when
    faults end.

    Args:
        at_us: When, in microseconds since the start.
        name: The job's name.
        seconds: How long each run takes.
        every_minutes: The interval of the runs within each hour.
        first_minute: The minute of each hour's first run.
        time_zone: As in the job's file.
        overlap: As in the job's file.
        starting_deadline_s: As `starting_deadline` in the job's file.
        suspended_us: When the user suspends the job, and when the user resumes it, in microseconds since the start.
        rerun_us: From when on the user reruns a run that has ended, once. None: never.
        cron_reruns: Whether the cron job submits that rerun from its stored definition, as it does for a colleague.
        backfill_us: When the user asks for a backfill of the last times, and when the user repeats that request.
        backfill_times: About how many times the backfill has.
        backfill_limit: The backfill's `--max-running`.
        backfill_again: Whether the repetition has `--again`.
        cancel_backfill_us: When the user cancels the backfill. None: never.
        spoil_us: From when on the user cancels an active run, once, and then keeps asking `status`. None: never.
        gives_up: Whether the user later gives that run's time up.
    """

    name: str
    seconds: float = 1
    every_minutes: int = 1
    first_minute: int = 0
    time_zone: str = "UTC"
    overlap: str = "skip"
    starting_deadline_s: int = 3_600
    suspended_us: tuple[int, ...] = ()
    rerun_us: int | None = None
    cron_reruns: bool = False
    backfill_us: tuple[int, ...] = ()
    backfill_times: int = 4
    backfill_limit: int = 1
    backfill_again: bool = False
    cancel_backfill_us: int | None = None
    spoil_us: int | None = None
    gives_up: bool = False


class MakeCalls(Step, frozen=True):
    """A workload step in which a program sends bursts of random calls through a `ClusterExecutor`, about one burst in
    two seconds.

    Args:
        at_us: When, in microseconds since the start.
        bursts: The number of bursts.
        retries: As for `ClusterExecutor`.
        is_near: Whether the program reaches its workers as if they were on its own host.
        has_mishaps: Whether workers crash, and their direct links lose, repeat and reorder frames.
        keeps_values: Whether most calls leave their values on the workers, and read the values of earlier calls.
    """

    bursts: int = 10
    retries: int = 0
    is_near: bool = False
    has_mishaps: bool = False
    keeps_values: bool = False


class UseMesosApi(Step, frozen=True):
    """A workload step in which a framework runs random tasks through Mesos' HTTP API. Its gateways' hosts are
    `gateway0` and `gateway1`.

    Args:
        at_us: When, in microseconds since the start.
        tasks: The number of tasks.
        loss: The share of the calls that break the connection, and also the share of those that are sent twice.
        avoided_host: A hostname that the framework's offer constraints exclude.
    """

    tasks: int = 10
    loss: float = 0
    avoided_host: str = ""


class RunGuest(Step, frozen=True):
    """A workload step in which a framework that declares no demand launches as many equal tasks as it is offered
    capacity for, until the faults end.

    Args:
        at_us: When, in microseconds since the start.
        user: Whose framework it is.
        role: The role of its tasks.
        resources: What each task needs.
        task_s: How long a task runs on average.
        way: `commands` and `executor` are a `Framework` without and with an executor. The others use Mesos' API, and
            `offer_filters` and `REQUEST` name the size of a task there.
        avoided_hosts: The hosts that it always declines, such as `agent0`.
        idle_s: For how long it declines everything at first.
        answer_s: How long a `Framework` takes to answer an offer.
        refuse_s: The filter for what it declines.
    """

    user: str = "guest"
    role: str = "*"
    resources: str = "cpus:2;mem:32"
    task_s: float = 60
    way: Literal["commands", "executor", "mesos", "offer_filters", "REQUEST"] = "commands"
    avoided_hosts: tuple[str, ...] = ()
    idle_s: float = 0
    answer_s: float = 0
    refuse_s: float = 5


class AddAgent(Step, frozen=True):
    """A workload step in which one more machine with an agent joins the simulated cluster.

    Args:
        at_us: When, in microseconds since the start.
        cpus: The new agent's cpus.
        lasts_us: If set, the host is ephemeral and invited, and ends after so many microseconds.
    """

    cpus: int = 4
    lasts_us: int | None = None


class KillTask(Step, frozen=True):
    """A workload step in which an operator kills one of the live tasks.

    Args:
        at_us: When, in microseconds since the start.
        nth: Any number; it chooses which.
    """

    nth: int


class MarkGone(Step, frozen=True):
    """A workload step in which an operator marks an agent as gone. The agent must not come back.

    Args:
        at_us: When, in microseconds since the start.
        agent: The agent's index.
    """

    agent: int


class Weigh(Step, frozen=True):
    """A workload step in which an operator changes the weight of a role.

    Args:
        at_us: When, in microseconds since the start.
        weight_milli: The new weight, in thousandths.
        role: The role that gets it.
    """

    weight_milli: int
    role: str = "*"


class SetSecret(Step, frozen=True):
    """A workload step in which an operator gives a role a secret.

    Args:
        at_us: When, in microseconds since the start.
        role: The role whose tasks may use the secret.
        name: The secret's name.
    """

    role: str
    name: str


class FormTeam(Step, frozen=True):
    """A workload step in which an operator gives a role to some users. From then on, a user outside all teams can run
    nothing.

    Args:
        at_us: When, in microseconds since the start.
        role: The team's name and role.
        members: The users in the team.
        rights: The team's rights.
    """

    role: str
    members: tuple[str, ...]
    rights: tuple[str, ...] = ()


class SetQuota(Step, frozen=True):
    """A workload step in which an operator sets a role's guarantee and limit of cpus; 0: none.

    Args:
        at_us: When, in microseconds since the start.
        role: The role that gets the quota.
        guarantee_cpus: The cpus that are kept for it.
        limit_cpus: The most cpus that it may use.
        each_user_cpus: The most cpus that one of its users may use.
        by_file: Whether the operator changes the quota in the file of teams, and applies all of that file.
    """

    role: str
    guarantee_cpus: float = 0
    limit_cpus: float = 0
    each_user_cpus: float = 0
    by_file: bool = False

    def quota(self) -> Quota:
        guarantees = {"cpus": round(self.guarantee_cpus * 1_000)} if self.guarantee_cpus else {}
        limits = {"cpus": round(self.limit_cpus * 1_000)} if self.limit_cpus else {}
        user_limits = {"cpus": round(self.each_user_cpus * 1_000)} if self.each_user_cpus else {}
        return Quota(Role(self.role), guarantees, limits, user_limits)


class Transfer(Step, frozen=True):
    """A workload step in which an operator transfers leadership to the given master, or to the most up-to-date one. The
    old leader keeps running, and its last requests may still be in flight.

    Args:
        at_us: When, in microseconds since the start.
        to: The new leader's index. None: the most up-to-date master.
    """

    to: int | None = None


class RestoreBackup(Step, frozen=True):
    """A workload step in which an operator makes a backup. Later all masters lose their disks, and are started from
    that backup.

    Args:
        at_us: When the backup is made, in microseconds since the start. Without a leader, nothing happens.
        after_us: Microseconds from the backup until the loss.
        down_us: Microseconds from the loss until the masters start.
    """

    after_us: int
    down_us: int


class ReleaseRestored(Step, frozen=True):
    """A workload step in which an operator runs `mesos-actor release --restored`.

    Args:
        at_us: When, in microseconds since the start.
    """


class UseRegistry(Step, frozen=True):
    """A workload step that starts clients that write and read role weights, one call at a time, until faults end.

    Args:
        at_us: When, in microseconds since the start.
        users: The number of clients.
        pace_us: Microseconds between two requests.
        patience_us: Microseconds that a client waits for an answer.
    """

    users: int = 2
    pace_us: int = 40_000
    patience_us: int = 500_000


class Intrude(Step, frozen=True):
    """A workload step that starts a hostile client with a valid key (cluster/intruder.py). It sends every `pace_us`
    until faults end.

    Args:
        at_us: When, in microseconds since the start.
        pace_us: Microseconds between two requests.
    """

    pace_us: int = 100_000


OfUsers = RunJob | OrderJob | CancelJob | CrashTask | SetLoad
OfVisitors = LookAround | ShowJob | TryFile | EnterTask | RotateSecret | InviteGuest
OfPools = ApplyPool | RemovePool | SetWeather | EndHost
OfHosts = (
    AddAgent
    | DrainAgent
    | RebootHost
    | MarkGone
    | PlanMaintenance
    | ReserveResources
    | MoveVolume
    | FailProbes
    | FallSick
    | OfPools
)
OfOperators = (
    KillTask
    | Weigh
    | FormTeam
    | SetSecret
    | SetQuota
    | SetTimeLimit
    | Transfer
    | AskStatus
    | RestoreBackup
    | ReleaseRestored
)
OfPrograms = DoChores | HoldOffers | Reserve | RunCommands | UseActors | UseRegistry | Intrude
OfInterfaces = Sbatch | OrderSlurmJob | KeepSchedule | MakeCalls | UseMesosApi | RunGuest
AnyStep = OfUsers | OfVisitors | OfInterfaces | OfHosts | OfOperators | OfPrograms


def framework_begins(work: Iterable[AnyStep]) -> dict[str, int]:
    """Map each framework's host name to its start time, in microseconds since the start of the simulation.

    Args:
        work: The steps of a workload.
    """
    programs = (step for step in work if not isinstance(step, RunJob) or step.attached)
    times = sorted(
        step.at_us
        for step in programs
        if isinstance(step, RunJob | DoChores | HoldOffers | Reserve | RunCommands | MakeCalls)
    )
    return {f"framework{number}": at_us for number, at_us in enumerate(times)}


def sleepers(instances: int, seconds: float, name: str = "sleepers", **keys: Any) -> dict[str, Any]:
    """Return the file of a batch whose tasks sleep, for `RunJob`. They are retried whatever a fault does to them.

    Example:
        sim.play([workload.RunJob(0, workload.sleepers(20, 3))])

    Args:
        instances: The number of its tasks.
        seconds: How long each of them runs.
        name: The batch's name.
        keys: Further keys of its `[[task]]`.
    """
    task = {"name": "a", "command": ["sleep", f"{seconds:g}"], "instances": instances, "mem": 32, "retries": 1_000}
    return {"name": name, "task": [task | keys]}
