"""Reports the problems with stored work that the leader cannot handle: invalid labels, suspended jobs and paused
timers.
"""

from collections.abc import Iterator

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, named
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.failures import PAUSE_US, Failure
from mesos_actor.protocol.ids import id_number

REPORT = "This is a fault of mesos-actor: please report it, with `actor_failed` from the leading master's log."


def of_ignored_label(framework: FrameworkEntry) -> Problem:
    """Return the problem of a job that has a `label_error`."""
    return Problem(
        kind="label-ignored",
        severity="warning",
        title=f"A label of {framework.info.name} is ignored",
        text=f"{framework.label_error}.",
        remedy="Cancel the job, and submit it again with a valid label.",
        command=command("cancel", str(id_number(framework.framework_id))),
        framework_id=framework.framework_id,
    )


def of_suspended_job(view: View, framework: FrameworkEntry, failure: Failure) -> Problem:
    """Return the problem of a job on which the leader has failed repeatedly."""
    number = id_number(framework.framework_id)
    return Problem(
        kind="job-suspended",
        severity="critical",
        title=f"The leader has suspended {framework.info.name} (job {number})",
        text=f"The leader failed repeatedly on this job, in {_describe(view, failure)}. The job's running tasks go on, "
        "but no other task of the job starts.",
        remedy=f"Cancel the job, or restart the leading master to try again. {REPORT}",
        command=command("cancel", str(number)),
        since_us=failure.time_us,
        framework_id=framework.framework_id,
    )


def of_paused_timers(view: View) -> Iterator[Problem]:
    """Yield a problem for each of the leader's timers that does not run."""
    failures = view.cluster.failures
    live = view.cluster.frameworks
    for timer, failure in failures.timers.items():
        if not failures.is_paused(timer, view.now_us, live):
            continue

        numbers = [str(id_number(job)) for job in failure.blamed if job in live and view.viewer.sees(job)]
        remedy = f"Cancel job {named(numbers)}." if numbers else "Cancel the job that was submitted or changed last."
        yield Problem(
            kind="leader-failing",
            severity="critical",
            title="The leader has paused a part of its work",
            text=f"The leader failed repeatedly in {_describe(view, failure)}. Running tasks go on, but new work may "
            f"wait. The leader tries again every {PAUSE_US // 60_000_000} minutes.",
            remedy=f"{remedy} {REPORT}",
            command=command("cancel", numbers[0]) if numbers else command("jobs"),
            since_us=failure.time_us,
        )


def _describe(view: View, failure: Failure) -> str:
    """Describe a failure of the leader for this viewer. The error may quote any team's data."""
    return f"{failure.step} ({failure.error})" if view.viewer.sees_all else failure.step
