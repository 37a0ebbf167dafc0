"""Problems of frameworks: a scheduler that is away, and the faults that the scheduler of a job reports."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from ...protocol.ids import TaskId
from ...protocol.messages.progress import Fault, FaultKind, Progress
from ..actor import SECOND_US
from ..master_parts.membership.agent_conditions import lasting
from ..master_parts.tables.entries import FrameworkEntry
from .problem import Problem, Severity, command, counted, sentence

AWAY_GRACE_US = 5 * SECOND_US
"""After a change of leader, schedulers reconnect within this time."""
FAULT_GRACE_US: dict[FaultKind, int] = {
    "unplaced": 5 * SECOND_US,
    "unready": 30 * SECOND_US,
    "starved": 60 * SECOND_US,
}
"""How long a fault must last to be a problem: every task waits for an offer, and for its first check."""
MAX_QUOTED_CHARS = 300
"""How much of a client's text a problem repeats. `status` has many problems in one row."""


def of_framework(framework: FrameworkEntry, now_us: int, is_name_unique: bool) -> Iterator[Problem]:
    """Yield the problems of one framework. Commands use its name if that is enough, and otherwise its id."""
    if not framework.connected:
        since_us = framework.deadline_us - framework.info.failover_timeout_ms * 1_000
        if framework.scheduler_problem or now_us - since_us >= AWAY_GRACE_US:
            yield _away(framework, max(0, since_us), now_us)
    elif framework.progress is not None:
        for fault in framework.progress.faults:
            since_us = framework.faults_since_us[fault.kind]
            if now_us - since_us >= FAULT_GRACE_US.get(fault.kind, 0):
                yield _of_fault(framework, framework.progress, fault, since_us, is_name_unique)


def _away(framework: FrameworkEntry, since_us: int, now_us: int) -> Problem:
    info, job, framework_id = framework.info, framework.job, framework.framework_id
    left = lasting(now_us, framework.deadline_us).removeprefix("for ")
    text = f"Nothing new is launched. In {left} it is removed, with its {counted(len(framework.tasks), 'task')}."
    remedy, line = "Start it again with the same framework id, or remove it.", command("teardown", framework_id)
    if job is not None and not job.is_complete:
        text, remedy = "Its submission is incomplete.", "If the submission was interrupted, remove the job."
    elif job is not None:
        text = f"The leading master is starting it. {sentence(framework.scheduler_problem)}".strip()
        remedy, line = "Read the leading master's log.", command("why", framework_id)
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


def _of_fault(
    framework: FrameworkEntry, progress: Progress, fault: Fault, since_us: int, is_name_unique: bool
) -> Problem:
    name, framework_id = framework.info.name, framework.framework_id
    severity: Severity = "critical" if progress.ready < progress.wanted else "warning"
    unit = ("actor", "actors") if framework.job is not None and framework.job.kind == "actors" else ("copy", "copies")
    ready = f"{name} has {progress.ready:,} of {counted(progress.wanted, *unit)} ready"
    copies = counted(fault.count, *unit)
    logs = command("logs", "--stderr", fault.task_id, *(() if is_name_unique else ("--framework", framework_id)))
    why = command("why", name if is_name_unique else framework_id)
    problem = partial(Problem, since_us=since_us, count=fault.count, framework_id=framework_id, task_id=fault.task_id)
    match fault.kind:
        case "unplaced":
            title = ready if severity == "critical" else f"The update of {name} waits for room"
            text = f"No host takes {copies} of {_needs(progress)}."
            remedy, line = "Free resources, add a host, or ask for less.", why
        case "failing":
            title, text = f"{name} keeps failing", f"{ready}. {_last_end(framework, fault.task_id)}".strip()
            remedy, line = "Read the output of the last attempt. The next attempt comes by itself.", logs
        case "unready":
            cause = _failed_check(framework, fault.task_id) or fault.text
            title, text = ready, f"{fault.task_id} runs but is not ready. {sentence(cause)}"
            remedy, line = "Read its output, and check what its checks depend on.", logs
        case "given-up":
            title, text = ready, sentence(fault.text)
            remedy, line = "Correct the service, and retry.", command("service", "retry", name)
        case "update-stopped":
            title = f"The update of {name} has stopped"
            text = sentence(f"version {progress.version} did not come up: {fault.text}")
            remedy = "Correct the service's file and apply it" + (", or roll back." if progress.can_roll_back else ".")
            line = command("service", "rollback", name) if progress.can_roll_back else why
        case "starved":
            severity, title = "warning", f"{name} has no running task"
            text = f"No host takes {counted(fault.count, 'task')} of {_needs(progress)}."
            remedy, line = "Wait for other work to end, add a host, or ask for less.", why
        case "run-failed":
            severity, title, text = "warning", f"The last run of {name} did not finish", sentence(fault.text)
            remedy, line = "Correct the cause, and start a run.", command("cron", "trigger", name)
    kind = f"{'job' if framework.job is None else framework.job.kind}-{fault.kind}"
    return problem(kind=kind, severity=severity, title=title, text=text, remedy=remedy, command=line)


def _needs(progress: Progress) -> str:
    if not progress.pending:
        return "this size"
    first = progress.pending[0]
    text = str(first.resources) + (f" with {', '.join(first.constraints)}" if first.constraints else "")
    return text if len(text) <= MAX_QUOTED_CHARS else f"{text[:MAX_QUOTED_CHARS]}..."


def _failed_check(framework: FrameworkEntry, task_id: str) -> str:
    """The agent's report of the failed check. A scheduler that was restarted since then does not have it."""
    task = framework.tasks.get(TaskId(task_id))
    return task.history[-1][3][:MAX_QUOTED_CHARS] if task is not None and task.healthy is False else ""


def _last_end(framework: FrameworkEntry, task_id: str) -> str:
    """How the newest ended task of this copy ended. Its id differs from `task_id` at most in the last number."""
    copy = task_id.rpartition(".")[0]
    for task in reversed(framework.completed):
        if task.task_id.rpartition(".")[0] == copy:
            _, state, reason, message = task.history[-1]
            return f"Last, {task.task_id}: {(message or reason or state)[:MAX_QUOTED_CHARS]}."
    return ""
