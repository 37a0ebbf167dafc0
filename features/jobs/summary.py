"""A job as its user sees it: its kind, state and counts, from its row of the query `frameworks`; and its tasks' names.

To a user, every framework is a job, whoever runs its scheduler. Importing this module is cheap.
"""

import re
from collections.abc import Iterable

from mesos_actor.protocol.task_state import HELD_BY_RESTORE, JobState, state_of_outcome
lazy from mesos_actor.protocol.ids import Principal, id_number
lazy from mesos_actor.protocol.ownership import may_act_for
lazy from mesos_actor.protocol.rows.jobs import JobRow, JobStanding, ProgressCounts
lazy from mesos_actor.protocol.suggestions import command

CRON_LABEL = "mesos-actor/cron"
"""The label of a batch that holds the id of the cron job whose run it is."""
SCHEDULED_LABEL = "mesos-actor/scheduled"
"""The label of a cron job's run that holds the time for which it runs, in ISO 8601."""
RUN_LABEL = "mesos-actor/run"
"""The label of a cron job's run that holds its number among the runs."""
AGAIN_LABEL = "mesos-actor/again"
"""The label of a batch that holds the id of the batch whose unfinished part it runs."""
JOINED_LABEL = "mesos-actor/joined-streams"
"""The label of a job whose tasks all write their errors to their standard output, as on a terminal."""
COMMIT_LABEL = "mesos-actor/commit"
"""The label that holds the git commit of a job's workdir, with `+changes` if the folder differed from it."""
SHORT_COMMIT_CHARS = 12
"""The number of digits of a git commit that people are shown."""
RESTORE_ADVICE = (
    f"{HELD_BY_RESTORE}, because it may have run since the backup; an operator ends that hold with: "
    "mesos-actor release --restored"
)
"""The advice about a job that a restore holds. The text follows "The job is"."""
HOPELESS = ("job-unfit", "batch-starved")
"""The kinds of problem of a batch for which waiting does not help."""
START_TIMEOUT_S = 30.0
"""How long a command waits for a scheduler that the cluster is starting."""
_TASK_ID = re.compile(r"(?P<instance>.+?\.\d+)(\.\d+)?(?P<sidecar>:[\w-]+)?")


def kind_of(job: JobStanding) -> str:
    """Return `batch`, `service`, `cron`, `actors`, `commands` or `calls`; `scheduler` for a user's own framework."""
    return job["labels"].get("mesos-actor/kind", "scheduler")


def submitted_kind(job: JobRow) -> str:
    """Return the kind of a job whose scheduler the cluster runs; empty for any other framework. Any framework can claim
    the label that `kind_of` reads, so ask this before reading a job's definition or sending it one."""
    return job["job"]["kind"] if "job" in job else ""


def has_ended(job: JobStanding) -> bool:
    """Whether the job is finished, failed, cancelled or skipped. Its tasks may still be stopping; see `is_over`."""
    return job["state"] == "removed"


def is_over(job: JobStanding) -> bool:
    """Whether the job has ended, and so has its last task. Whatever follows a job waits for this."""
    return has_ended(job) and not job.get("stopping")


def state_of(job: JobStanding) -> JobState:
    """Return the job's state. It waits while none of its tasks is launched; a cron job, between its runs. A service
    without instances is idle, and so is a namespace without actors."""
    if has_ended(job):
        return state_of_outcome(job.get("outcome", ""))
    if kind_of(job) in ("service", "actors") and not job.get("tasks") and job.get("progress", {}).get("wanted") == 0:
        return "idle"
    if job.get("tasks") or (kind_of(job) == "cron" and job.get("progress", {}).get("running")):
        return "running"
    return "waiting"


def is_rerun(later: JobStanding, earlier: JobStanding, owner: Principal | None = None) -> bool:
    """Whether `later` runs `earlier` again. Any job can have the label, so its number and its owner count too.

    `owner` is that of the first attempt, in case an operator has submitted `earlier`.
    """
    return later["labels"].get(AGAIN_LABEL) == earlier["framework_id"] and may_follow(later, earlier, owner)


def may_follow(later: JobStanding, earlier: JobStanding, owner: Principal | None = None) -> bool:
    """Whether `later` is newer than `earlier`, and has an owner who may run that job again."""
    is_entitled = may_act_for(owner or earlier["principal"], later["principal"])
    return is_entitled and id_number(later["framework_id"]) > id_number(earlier["framework_id"])


def unfinished_batches(jobs: Iterable[JobStanding]) -> list[JobStanding]:
    """Return the jobs that a later one may have run again."""
    return [job for job in jobs if has_ended(job) and kind_of(job) == "batch" and state_of(job) != "finished"]


def outcome_text(job: JobRow) -> str:
    """Return what a job's scheduler says about the job's state, beyond the state's name."""
    if "paused" in job:
        return job["paused"]

    state = state_of(job)
    outcome = job.get("outcome", "")
    if ":" in outcome or state == "failed":
        return outcome.removeprefix(f"{state}: ")
    return ""


def short_commit(commit: str) -> str:
    """Return a value of COMMIT_LABEL for people: `0123456789ab+changes`."""
    digits, plus, changes = commit.partition("+")
    return digits[:SHORT_COMMIT_CHARS] + plus + changes


def count_waiting(progress: ProgressCounts) -> int:
    """Return how many instances have not started, given the `progress` of a batch's or a service's row."""
    return max(0, progress["wanted"] - sum(progress[name] for name in ("running", "done", "failed", "skipped")))


def task_id_of(instance: str, attempt: int) -> str:
    """Return the id of an attempt of `GROUP.INDEX`. The first has no number, unless the group's name ends with one:
    `v1.1.2` is always an attempt of `v1.1`, and never an instance of that group."""
    if attempt or instance_of(instance) != instance:
        return f"{instance}.{attempt}"
    return instance


def instance_of(task_id: str) -> str:
    """Return the name that all attempts of an instance share: `web.0` for `web.0.3`, and `web.0:log` for
    its sidecar `web.0.3:log`. Any other id is returned as it is."""
    match = _TASK_ID.fullmatch(task_id)
    if match is None:
        return task_id
    return match["instance"] + (match["sidecar"] or "")


def away_s(framework: JobRow) -> float:
    """Return how long a job's scheduler has been disconnected; 0 if it is connected, or the framework is no job."""
    if framework["state"] != "disconnected" or "job" not in framework:
        return 0.0
    since_ms: int = framework["failover_timeout_ms"] - framework.get("left_ms", 0)
    return max(0.001, since_ms / 1000)


def away_text(framework: JobRow) -> str:
    """Return advice for a job whose scheduler is disconnected, or an empty string."""
    if "job" not in framework or not away_s(framework):
        return ""

    number = framework["number"]
    job = framework["job"]
    what = f"{job['kind']} {framework['name']} ({number}): its scheduler"
    if not job["complete"]:
        fix = command("cancel", number)
        return f"{what} waits for the rest of the submission; if that was interrupted, remove the job with: {fix}"

    text = f"{what} is being started by the leading master"
    if job["problem"]:
        text += f"; its last failure: {job['problem']}"
    return text
