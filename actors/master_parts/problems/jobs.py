"""Detects the problems of one job: the faults that its scheduler reports, and the obstacles that keep its tasks from
starting.
"""

from collections.abc import Iterator
from functools import partial
from itertools import islice
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.conditions import lasting
from mesos_actor.actors.master_parts.inspection.consumption import limit_in_the_way
from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.members import of_lost_role
from mesos_actor.actors.master_parts.problems.obstacles import Obstacle, ObstacleFinder, limit_obstacle
from mesos_actor.actors.master_parts.problems.problem import (
    MAX_NAMED,
    MAX_QUOTED_CHARS,
    Problem,
    Severity,
    command,
    counted,
    quoted,
    sentence,
)
from mesos_actor.actors.master_parts.problems.refusals import of_refusals
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.ids import FrameworkId, TaskId, id_number
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.jobs import PLAIN_FRAMEWORK, Fault, FaultKind, Progress
from mesos_actor.protocol.suggestions import task_words
from mesos_actor.protocol.task_state import NEVER_RAN, Notice, TaskState

FRAMEWORK_GRACE_US = 5 * SECOND_US
"""The time that schedulers get to reconnect after a change of leader, before their absence is a problem."""
FAULT_GRACE_US: dict[FaultKind, int] = {
    "unplaced": 5 * SECOND_US,
    "stranded": 5 * SECOND_US,
    "mount-missing": 10 * SECOND_US,
    "checkpoint": 15 * SECOND_US,
    "handed-files": 15 * SECOND_US,
    "held-back": 15 * SECOND_US,
    "not-scaling": 15 * SECOND_US,
    "unready": 30 * SECOND_US,
    "starved": 60 * SECOND_US,
}
"""How long a fault must last to be a problem: every task waits for an offer, and for its first check."""
WAITING = frozenset({"unplaced", "starved"})
"""The kinds of fault that mean that a task waits for a host."""
MAX_DEMANDS = 10
"""The most demands of one framework that are compared with the hosts."""
FAILED_LAUNCHES = 3
"""The number of failed launches in a row that make a problem."""
FAILURES_SHOWN_US = 600 * SECOND_US
"""How long failed launches stay a problem after the last one, unless a task starts."""


def of_framework(view: View, finder: ObstacleFinder, framework: FrameworkEntry) -> Iterator[Problem]:
    """Yield the problems of one framework. Commands use its number, since a name means the reader's own job first."""
    if not framework.is_active:
        since_us = framework.deadline_us - framework.info.failover_timeout_ms * 1_000
        if framework.scheduler_problem or view.now_us - since_us >= FRAMEWORK_GRACE_US:
            yield _away(framework, max(0, since_us), view.now_us)
        return
    if framework.lost_roles and framework.lost_roles.issuperset(framework.info.roles):
        yield of_lost_role(framework)
        return
    if framework.minimum_broken_us:
        yield _of_broken_minimum(framework)

    # A service's own problem names its last refusal.
    refusal = None if "unplaced" in framework.faults_since_us else of_refusals(view.cluster, framework)
    if refusal is not None:
        yield refusal

    progress = framework.progress or Progress()
    host_wait = view.host_wait_of(framework.framework_id)
    is_served = host_wait is not None and host_wait.is_starting
    obstacle = _obstacle(finder, framework)
    is_hopeless = obstacle is not None and obstacle.is_lasting
    for fault in progress.faults:
        since_us = framework.faults_since_us[fault.kind]
        waits = fault.kind in WAITING
        if waits and (is_served or refusal is not None):
            continue
        if view.now_us - since_us >= FAULT_GRACE_US.get(fault.kind, 0) or (waits and is_hopeless):
            if fault.kind == "starved":
                obstacle = obstacle or _obstacle_of_gang(finder, framework)
                if obstacle is None and not view.forecasts.is_hopeless(framework.framework_id, view.now_us):
                    continue  # it merely waits its turn
            if fault.kind == "unplaced" and obstacle is None and _waits_its_turn(view, finder, framework, progress):
                continue
            problem = _of_fault(view, framework, progress, fault, since_us)
            cause = (obstacle or _of_quota(view, framework, progress)) if waits else None
            yield replace(problem, **_advice(cause)) if cause else problem
    if obstacle is not None and is_hopeless and WAITING.isdisjoint(framework.faults_since_us):
        title = f"A task of {framework.info.name} cannot start"
        framework_id = framework.framework_id
        yield Problem(kind="job-unfit", severity="warning", title=title, framework_id=framework_id, **_advice(obstacle))


def _of_broken_minimum(service: FrameworkEntry) -> Problem:
    return Problem(
        kind="service-preempted",
        severity="critical",
        title=f"{service.info.name} was preempted below its minimum",
        text="No other work could free up capacity for the guarantee of another role.",
        remedy="Add a host, or give the service's role a guarantee too.",
        command=command("quota", "list"),
        since_us=service.minimum_broken_us,
        framework_id=service.framework_id,
    )


def _waits_its_turn(view: View, finder: ObstacleFinder, service: FrameworkEntry, progress: Progress) -> bool:
    """Whether the service is up and has lost no instance, and its further instances start once other work has ended."""
    if not (progress.only_adds and progress.ready and service.demands):
        return False
    if progress.outdated:  # a replacement goes before the queue, so an update that waits is stuck
        return False
    if service.completed and service.completed[-1].state is TaskState.DROPPED:
        return False

    # No wait helps a service whose own instances would exceed the quota or the hosts.
    for demand in service.demands[:MAX_DEMANDS]:
        all_instances = replace(Needs.of(demand), together=progress.running + max(1, demand.count - demand.spare))
        is_pinned = any(text.startswith("agent==") for text in demand.constraints)  # the others may run elsewhere
        if limit_obstacle(view.cluster.quotas, all_instances) or (not is_pinned and finder.obstacle(all_instances)):
            return False
    return not view.forecasts.is_hopeless(service.framework_id, view.now_us)


def _obstacle_of_gang(finder: ObstacleFinder, batch: FrameworkEntry) -> Obstacle | None:
    """Return the obstacle that keeps the ranks of a gang from starting together, although each of them would fit."""
    gangs = (Needs.of(demand) for demand in batch.demands[:MAX_DEMANDS] if demand.gang)
    return next(filter(None, map(finder.obstacle, gangs)), None)


def _number(framework: FrameworkEntry) -> str:
    return str(id_number(framework.framework_id))


def of_failed_launches(framework: FrameworkEntry, now_us: int) -> Iterator[Problem]:
    """Yield a problem if all recent launches of a user-written framework have failed. Built-in schedulers report their
    own faults.
    """
    # The time of each recent end, and the cause if it is a failure. The tasks of one rescinded offer count once.
    ends = list({(refusal.time_us, refusal.text) for refusal in framework.refusals})
    for task in islice(reversed(framework.completed), FAILED_LAUNCHES):
        has_failed = task.state in (TaskState.FAILED, TaskState.ERROR)  # a queue or a host drops faultless tasks
        cause = task.last_change.message or task.state
        ends.append((task.updated_us, cause if has_failed else ""))

    failures = [(time_us, cause) for time_us, cause in sorted(ends)[-FAILED_LAUNCHES:] if cause]
    if len(failures) < FAILED_LAUNCHES:
        return
    first_us, _ = failures[0]
    last_us, last_cause = failures[-1]
    if now_us - last_us > FAILURES_SHOWN_US:
        return
    running = (task for task in framework.tasks.values() if task.state is TaskState.RUNNING)
    if any(task.running_since_us >= first_us for task in running):
        return

    yield Problem(
        kind="launches-failing",
        severity="warning",
        title=f"The tasks of {framework.info.name} keep failing",
        text=sentence(f"At least {FAILED_LAUNCHES} in a row have failed or were refused. Last: {quoted(last_cause)}"),
        remedy="Correct the scheduler or its executor, and start the scheduler again.",
        command=command("why", _number(framework)),
        framework_id=framework.framework_id,
    )


def of_loopback(framework: FrameworkEntry) -> Iterator[Problem]:
    """Yield a problem if a service's listed addresses refuse connections. Its instances are alike, so a few stand for
    all.
    """
    for task in islice(framework.tasks.values(), MAX_NAMED):
        for time_us, _, reason, message in task.history:
            if reason == Notice.ONLY_LOOPBACK and task.state is TaskState.RUNNING:
                yield Problem(
                    kind="service-loopback",
                    severity="warning",
                    title=f"{framework.info.name} does not answer at its address",
                    text=sentence(quoted(message)),
                    remedy="If only you need the service, leave it as it is, and forward its port.",
                    command=command("forward", _number(framework)),
                    since_us=time_us,
                    framework_id=framework.framework_id,
                    task_id=task.task_id,
                )
                return


def _obstacle(finder: ObstacleFinder, framework: FrameworkEntry) -> Obstacle | None:
    """Return the obstacle that keeps one of the framework's declared tasks from every host."""
    if framework.time_refusal:
        cause, _, _ = framework.time_refusal.partition("; ")
        return Obstacle(
            cause, "shorten the time limit with `update`, or raise the maximum", command("time-limit", "list")
        )

    written = {text for pending in (framework.progress or Progress()).pending for text in pending.constraints}
    is_service = framework.job is not None and framework.job.properties.has_service_instances
    for demand in framework.demands[:MAX_DEMANDS]:
        if demand.count > demand.spare and demand.role not in framework.suppressed and not demand.shape.revocable():
            of_volume = is_service and bool(framework.faults_since_us) and not written.issuperset(demand.constraints)
            needs = replace(Needs.of(demand), together=1)
            if found := finder.obstacle(needs, of_volume):
                return found
    return None


def _of_quota(view: View, framework: FrameworkEntry, progress: Progress) -> Obstacle | None:
    text = limit_in_the_way(view, framework.info, (pending.resources for pending in progress.pending))
    remedy = "wait for the role's other tasks to end, or raise the quota"
    return Obstacle(f"a quota holds the job back: {text}", remedy, command("quota", "list")) if text else None


def _advice(obstacle: Obstacle) -> dict[str, Any]:
    return {"text": sentence(obstacle.text), "remedy": sentence(obstacle.remedy), "command": obstacle.command}


def _away(framework: FrameworkEntry, since_us: int, now_us: int) -> Problem:
    info = framework.info
    job = framework.job
    framework_id = framework.framework_id
    left = lasting(now_us, framework.deadline_us).removeprefix("for ")
    text = f"Nothing new is launched. In {left} the job is cancelled, with its {counted(len(framework.tasks), 'task')}."
    remedy = "Wait for the job's program to reconnect, or cancel the job."
    line = command("cancel", _number(framework))
    if job is not None and not job.is_complete:
        text = "The job's submission is incomplete."
        remedy = "If the submission was interrupted, cancel the job."
    elif job is not None:
        text = f"The leading master is starting the scheduler. {sentence(framework.scheduler_problem)}".strip()
        remedy = "Read the leading master's log."
        line = command("why", _number(framework))
    return Problem(
        kind="scheduler-away",
        severity="critical" if framework.scheduler_problem else "warning",
        title=f"The scheduler of {info.name} is away",
        text=text,
        remedy=remedy,
        command=line,
        since_us=since_us,
        framework_id=framework_id,
    )


def _of_fault(view: View, framework: FrameworkEntry, progress: Progress, fault: Fault, since_us: int) -> Problem:
    name = framework.info.name
    framework_id = framework.framework_id
    required = progress.wanted - progress.excused
    if progress.scaling is not None:  # the instances above its minimum take only what capacity there is
        required = min(required, max(1, progress.scaling.min_copies))

    severity: Severity = "critical" if progress.ready < required else "warning"
    unit = (framework.job.properties if framework.job else PLAIN_FRAMEWORK).unit
    ready = f"{name} has {progress.ready:,} of {counted(progress.wanted, *unit)} ready"
    instances = counted(fault.count, *unit)
    number = _number(framework)
    logs = command("logs", "--stderr", *task_words(framework_id, fault.task_id))
    why = command("why", number)
    kind = f"{'job' if framework.job is None else framework.job.kind}-{fault.kind}"
    problem = partial(
        Problem, kind=kind, since_us=since_us, count=fault.count, framework_id=framework_id, task_id=fault.task_id
    )
    if progress.schedule:
        return _of_cron_job(problem, name, fault, number)
    match fault.kind:
        case "unplaced":
            who = f"The update of {name}" if progress.outdated else name
            title = ready if severity == "critical" else f"{who} waits for capacity"
            text, remedy = _explain_unplaced(view, framework, progress, instances)
            line = why
        case "failing" if refusal := _refusal(framework, fault.task_id):
            title = f"{name} cannot start"
            text = f"{ready}. {refusal} {sentence(fault.text)}".strip()
            remedy = "Correct the cause. The cluster tries again automatically."
            line = command("service", "retry", number)
        case "failing":
            title = f"{name} keeps failing"
            text = " ".join(filter(None, (f"{ready}.", _last_end(framework, fault.task_id), sentence(fault.text))))
            remedy = "Read the output of the last attempt. The cluster tries again automatically."
            line = logs
        case "crashing":
            severity = "warning"  # its instances come back
            title = f"{name} keeps crashing"
            restarts = f"Its instances were restarted {counted(progress.restarts, 'time')} in the last day."
            text = f"{restarts} {_last_end(framework, fault.task_id)}".strip()
            remedy = "Read the output of the instance that crashed last, and apply a corrected version."
            line = logs
        case "unready":
            cause = _failed_check(framework, fault.task_id) or fault.text
            title = ready
            text = f"{fault.task_id} runs but is not ready. {sentence(cause)}"
            remedy = "Read the task's output, and check what its checks depend on."
            line = logs
        case "given-up":
            title = ready
            text = sentence(fault.text)
            remedy = "Correct the service, and retry."
            line = command("service", "retry", number)
        case "volume-lost":
            title = f"{name} has lost {'its' if progress.wanted == 1 else 'a'} volume"
            text = f"{fault.text} was destroyed, or its host is gone. No instance starts without its data."
            remedy = "Restore the volume from a backup, and then retry. To start without the data, add --empty."
            line = command("service", "retry", number)
        case "mount-missing":
            title = f"{name} waits for a volume"
            text = f"{ready}. {sentence(fault.text)}"
            remedy = "Provide the volume, or correct `mounts` in the service's file."
            line = command("volume", "list")
        case "held-back" if framework.job is not None and not framework.job.properties.has_service_instances:
            title = f"{name} has {counted(fault.count, 'actor that waits', 'actors that wait')} for another Python"
            text = sentence(f"The actor {fault.text}")
            remedy = "Run the program that spawns the actor again, or give a host the actor's Python."
            line = command("actors", "list")
        case "update-stopped" | "rolled-back":
            return _of_update(problem, name, progress, fault, severity, number)
        case "stranded":
            title = f"{name} has {instances} on a draining host with nowhere to go"
            text = f"{fault.task_id} runs until the drain's deadline, and longer if min_instances needs it."
            remedy = (
                "Free up capacity on another host, or uncordon the draining host. For a volume: mesos-actor volume move"
            )
            if fault.text:
                text = sentence(f"The drain waits: {fault.text}")
                remedy = (
                    "Bring the other instances back, free up capacity on another host, or repeat the "
                    "drain with --force."
                )
            line = why
        case _:
            return _of_warning(problem, name, progress, fault, number)
    return problem(severity=severity, title=title, text=text, remedy=remedy, command=line)


def _of_warning(problem: partial[Problem], name: str, progress: Progress, fault: Fault, number: str) -> Problem:
    """Complete `problem` for a fault that is never critical."""
    why = command("why", number)
    match fault.kind:
        case "starved":
            title = f"{name} has no running task"
            text = f"Waiting will free no capacity for its {counted(fault.count, 'task')} of {_needs(progress)}."
            if fault.text:
                text += f" The job starts only together with the minimum of its services: {quoted(fault.text)}."
            remedy = "See why no host fits. Then ask for less, or add hosts."
            line = why
        case "checkpoint":
            title = f"{name} waits for a checkpoint"
            text = sentence(f"The instance {fault.text}")
            remedy = "Bring the host back. To start without the checkpoint, cancel the job and rerun it --from-scratch."
            line = why
        case "handed-files":
            title = f"{name} waits for the files of an earlier step"
            text = sentence(fault.text)
            remedy = "Bring the host back, or mark it as gone. Then the step that has made the files runs again."
            line = why
        case "held-back":
            title = f"The update of {name} waits"
            text = sentence(f"No instance is stopped yet: {fault.text}")
            remedy = "The update goes on by itself when that has changed."
            line = command("show", number)
        case _:
            title = f"{name} cannot read the number by which it scales"
            text = sentence(f"The service keeps {counted(progress.wanted, 'instance', 'instances')}: {fault.text}")
            remedy = "Correct the source of the number, or the table `scale` in the service's file."
            line = command("show", number)
    return problem(severity="warning", title=title, text=text, remedy=remedy, command=line)


def _of_cron_job(problem: partial[Problem], name: str, fault: Fault, number: str) -> Problem:
    """Complete `problem` for a cron job. Its advice repeats the time that has failed, and no other."""
    run = id_number(FrameworkId(fault.task_id)) if fault.task_id else 0
    text = sentence(fault.text)
    if fault.count > 1:
        text += f" The same holds for {counted(fault.count - 1, 'earlier time')}."

    backfill = ""
    times = ["TIME"]
    if fault.period:
        first = fault.period[0]
        last = fault.period[-1]
        times = [first] if first == last else ["--since", first, "--until", last]
        backfill = command("cron", "backfill", number, *times)

    give_up = f"To do without, use `{command('cron', 'give-up', number, *times)}`."
    if fault.kind == "held-back":
        kind = "cron-runs-skipped"
        title = f"A run of {name} holds the later runs back"
        text += f" It is the job {run}."
        remedy = f"See what that run waits for with `{command('why', run)}`, or cancel it so that the next one starts."
        line = command("cancel", run)
    elif fault.kind == "given-up":
        kind = "cron-run-missed"
        title = f"{name} has missed a scheduled time"
        remedy = f"Run the missed times now. {give_up}"
        line = backfill
    else:
        kind = "cron-run-failed"
        title = f"A run of {name} did not finish"
        if backfill and (fault.count > 1 or not run):
            remedy = f"Correct the cause, and run these times again; those that have finished are left out. {give_up}"
            line = backfill
        elif run:
            remedy = f"Correct the cause, and rerun what has failed. The rerun is for the same time. {give_up}"
            line = command("submit", "--again", run)
        else:
            remedy = "Correct the cause."
            line = command("cron", "history", number)
    if fault.again_since:
        title += f", again since {fault.again_since}"
    return problem(kind=kind, severity="warning", title=title, text=text, remedy=remedy, command=line, task_id="")


def _explain_unplaced(view: View, framework: FrameworkEntry, progress: Progress, instances: str) -> tuple[str, str]:
    """Return the text and the remedy."""
    text = f"No host takes {instances} of {_needs(progress)}."
    if framework.completed and framework.completed[-1].state is TaskState.DROPPED:
        return f"{text} {_last_end(framework, framework.completed[-1].task_id)}", "Correct that."

    cause = view.scheduling.find_passed_over(framework.framework_id, view.now_us)
    cause = cause or next(reversed(framework.declines.values()), "")
    if cause:
        return (
            f"{text} A host with free capacity was passed over: {quoted(cause)}.",
            "Remove the cause in the job's file, or on the hosts.",
        )

    if any(demand.is_replacement for demand in framework.demands):
        text += " The replacement is first in the queue, but no running task may be stopped for it."
        guarantee = command("quota", "set", "ROLE", "--guarantee", "cpus:N,mem:N")
        remedy = (
            "Free resources, or add a host. To prevent such waits, submit batches with --preemptible, or run the "
            f"service in a role with a guarantee: {guarantee}"
        )
        return text, remedy
    return text, "Free resources, add a host, or ask for less."


def _of_update(
    problem: partial[Problem], name: str, progress: Progress, fault: Fault, severity: Severity, number: str
) -> Problem:
    """Complete `problem` for an update that has stopped or was rolled back."""
    if fault.kind == "rolled-back":
        return problem(
            severity="warning",
            title=f"The update of {name} was rolled back",
            text=sentence(fault.text),
            remedy="Correct the service's file and apply it. To keep the last good version, apply that version's file.",
            command=command("service", "history", number),
        )
    return problem(
        severity=severity,
        title=f"The update of {name} has stopped",
        text=sentence(f"version {progress.version} did not come up: {fault.text}"),
        remedy="Correct the service's file and apply it" + (", or roll back." if progress.can_roll_back else "."),
        command=command("service", "rollback", number) if progress.can_roll_back else command("why", number),
    )


def _needs(progress: Progress) -> str:
    if not progress.pending:
        return "this size"
    first = progress.pending[0]
    return quoted(first.resources.with_units() + (f" with {', '.join(first.constraints)}" if first.constraints else ""))


def _failed_check(framework: FrameworkEntry, task_id: str) -> str:
    """The agent's report of the failed check. A scheduler that was restarted since then does not have it."""
    task = framework.tasks.get(TaskId(task_id))
    return task.last_change.message[:MAX_QUOTED_CHARS] if task is not None and task.healthy is False else ""


def _refusal(framework: FrameworkEntry, task_id: str) -> str:
    """Why this task could not be launched, so that it has no output; empty if it was."""
    ended = next((task for task in reversed(framework.completed) if task.task_id == task_id), None)
    if ended is not None and ended.last_change.reason in NEVER_RAN:
        return quoted(ended.last_change.message)
    return next((quoted(text) for _, _, refused, text in reversed(framework.refusals) if refused == task_id), "")


def _last_end(framework: FrameworkEntry, task_id: str) -> str:
    """How this task ended; empty if it runs or is forgotten."""
    for task in reversed(framework.completed):
        if task.task_id == task_id:
            _, state, reason, message = task.history[-1]
            return f"Last, {task.task_id}: {(message or reason or state)[:MAX_QUOTED_CHARS]}."
    return ""
