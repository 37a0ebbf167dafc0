"""Checks simulated Slurm jobs: compares what their user has requested, and what `squeue` has shown, with the ledger of
the processes that really ran.

The rules are written from Slurm's manual, and share no code with features/slurm. A **task** is a job, or one task of an
array. Times are true seconds since the start of the run.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import Literal, NamedTuple

import msgspec

from mesos_actor.simulation.cluster.workload import Sbatch
from mesos_actor.simulation.judge.record import NEVER, EndedBy, Process, Record

FAILURE_STATUS = 3
"""The exit status of a script that fails."""
TOLERANCE_S = 1.5
"""The tolerance when times are compared, since Slurm's times are whole seconds."""
HOSTS_TO_GIVE_UP = 3
"""The number of different hosts after whose loss a task is no longer requeued."""
_EVICTORS = (EndedBy.DRAIN, EndedBy.PREEMPTION, EndedBy.SHUTDOWN)


class Attempt(NamedTuple):
    """One run of a Slurm task's script, with the processes that hold its other nodes for its steps."""

    script: Process
    holders: list[Process]
    restarts: int
    """What the script has read in SLURM_RESTART_COUNT."""

    @property
    def is_complete(self) -> bool:
        """Whether the script has succeeded, and no node was taken from under its steps."""
        return self.script.exit_status == 0 and all(holder.end_s >= self.script.end_s for holder in self.holders)


class SlurmTask(msgspec.Struct, eq=False):
    """The observed history of one Slurm job, or of one task of a job array."""

    name: str
    attempts: list[Attempt] = []
    processes: list[Process] = []
    """The task's processes on all nodes, also those of attempts whose script has not started."""
    ending: str = ""
    """The first state and exit code that `squeue` has shown for its end, such as `FAILED 3:0`."""
    slurm_ids: set[int] = set()
    """What its scripts have read in SLURM_JOB_ID, and what `squeue` has shown."""
    cancelled_s: float = NEVER
    requeued_s: float = NEVER
    is_said_never_to_start: bool = False
    failed_attempt: int | None = None
    """The attempt after whose failure the user has requeued the task."""

    @property
    def has_completed(self) -> bool:
        return self.ending.startswith("COMPLETED")


class Dependency(NamedTuple):
    """One item of `sbatch --dependency`."""

    kind: str
    job: SubmittedJob
    array_index: int | None

    def tasks_for(self, index: int) -> list[SlurmTask]:
        """Return the tasks that the waiting job's task with this index depends on."""
        if self.array_index is not None:
            return [self.job.tasks[self.array_index]]
        if self.kind == "aftercorr" and index in self.job.tasks:
            return [self.job.tasks[index]]
        return list(self.job.tasks.values())


class Description(msgspec.Struct, eq=False):
    """One text that `sbatch` or `scontrol update` has given to a job, or to the task `index` of an array."""

    key: Literal["JobName", "Comment"]
    text: str
    index: int | None
    asked_s: float
    confirmed_s: float = NEVER


class SubmittedJob(msgspec.Struct, eq=False):
    """The record of one job that a simulated user has submitted with `sbatch`."""

    step: Sbatch
    tasks: dict[int, SlurmTask]
    dependencies: list[Dependency]
    descriptions: list[Description]
    released_s: float = NEVER
    are_failures_requeued: bool = False

    def possible_texts(self, key: str, index: int, listed_s: float) -> list[str]:
        """Return what a listing that was asked for at `listed_s` may show for a task. A text is outdated once an update
        that began after the text's confirmation is confirmed too. Updates that overlap may apply in either order."""
        of_key = (description for description in self.descriptions if description.key == key)
        given = [description for description in of_key if description.index in (None, index)]
        latest_s = max(description.asked_s for description in given if description.confirmed_s < listed_s)
        return [description.text for description in given if description.confirmed_s >= latest_s]


def breaches_of(job: SubmittedJob, record: Record) -> Iterator[str]:
    """Yield each broken promise to the owner of a job, as `name: what has happened`."""
    for index, task in job.tasks.items():
        if task.ending and not _is_ending_true(job, task, record):
            yield f"slurm-states-are-true: {task.name} is shown as {task.ending}, but {_describe_attempts(task)}"
        for text in _wrong_waits(job, index, record):
            yield f"slurm-waits-hold: {task.name} {text}"
        for text in _wrong_repeats(job, task, record):
            yield f"slurm-requeues-have-causes: {task.name} {text}"
        if len(task.slurm_ids) > 1:
            yield f"slurm-ids-last: {task.name} has had the ids {sorted(task.slurm_ids)}"

    scripts = [attempt.script for task in job.tasks.values() for attempt in task.attempts]
    reachable = [script for script in scripts if not _had_trouble(script, record)]
    for script in reachable:
        running = sum(other.works_at(script.start_s) for other in reachable)
        if 0 < job.step.throttle < running:
            yield f"slurm-waits-hold: {job.step.name} runs {running} tasks at {script.start_s:.1f} s, above its limit"


def _describe_attempts(task: SlurmTask) -> str:
    lines = [
        f"{process.task_id} ran on {process.host} from {process.start_s:.1f} s to {process.end_s:.1f} s, "
        f"and was ended by {process.ended_by} with the status {process.exit_status}"
        for process in task.processes
    ]
    return "; ".join(lines) or "it has never run"


def _had_trouble(process: Process, record: Record, until_s: float = NEVER) -> bool:
    """Whether the process's host was in trouble at some time between the process's start and `until_s`."""
    on_host = (trouble for trouble in record.troubles if trouble.host == process.host)
    return any(trouble.start_s <= until_s and trouble.end_s >= process.start_s - TOLERANCE_S for trouble in on_host)


def _is_ending_true(job: SubmittedJob, task: SlurmTask, record: Record) -> bool:
    state, _, exit_code = task.ending.partition(" ")
    match state:
        case "COMPLETED":
            return any(attempt.is_complete for attempt in task.attempts)
        case "FAILED":
            return any(exit_code == f"{attempt.script.exit_status}:0" != "0:0" for attempt in task.attempts)
        case "TIMEOUT":
            longest_s = max((process.end_s - process.start_s for process in task.processes), default=0)
            return 0 < 60 * job.step.limit_minutes <= longest_s + TOLERANCE_S
        case "CANCELLED":
            return task.cancelled_s < NEVER or job.step.ends_if_never  # `_wrong_waits` judges the second
        case "NODE_FAIL":
            troubled = {trouble.host for trouble in record.troubles} & {host.name for host in record.hosts}
            return len(troubled) >= (HOSTS_TO_GIVE_UP if job.step.may_requeue else 1)
        case "PREEMPTED":
            return not job.step.may_requeue and any(process.ended_by in _EVICTORS for process in task.processes)
    return False


def _wrong_waits(job: SubmittedJob, index: int, record: Record) -> Iterator[str]:
    task = job.tasks[index]
    combine = any if job.step.needs_any and job.dependencies else all
    if task.attempts:
        start_s = task.attempts[0].script.start_s
        if job.step.is_held and start_s < job.released_s:
            yield f"has started at {start_s:.1f} s, while it was held"
        if not combine(_may_be_met(dependency, index, start_s, record) for dependency in job.dependencies):
            yield f"has started at {start_s:.1f} s, before its dependencies {job.step.dependencies} were met"

    is_cancelled_by_cluster = task.ending.startswith("CANCELLED") and task.cancelled_s == NEVER
    is_given_up = task.is_said_never_to_start or is_cancelled_by_cluster
    if is_given_up and combine(_is_met_in_the_end(dependency, index) for dependency in job.dependencies):
        yield f"is said never to start, although its dependencies {job.step.dependencies} are met"


def _may_be_met(dependency: Dependency, index: int, time_s: float, record: Record) -> bool:
    awaited = dependency.tasks_for(index)
    if dependency.kind == "after":
        return all(_may_have_begun(task, time_s) for task in awaited)
    if dependency.kind in ("afterok", "aftercorr"):
        return all(any(run.is_complete and run.script.end_s <= time_s for run in task.attempts) for task in awaited)

    scripts = [attempt.script for task in awaited for attempt in task.attempts]
    if any(script.works_until_s > time_s and not _had_trouble(script, record) for script in scripts):
        return False
    return dependency.kind == "afterany" or not all(task.has_completed for task in awaited)


def _may_have_begun(task: SlurmTask, time_s: float) -> bool:
    """As in Slurm, a task that has ended without a start counts as begun."""
    return not task.attempts or task.cancelled_s <= time_s or task.processes[0].start_s <= time_s + TOLERANCE_S


def _is_met_in_the_end(dependency: Dependency, index: int) -> bool:
    awaited = dependency.tasks_for(index)
    if dependency.kind in ("afterok", "aftercorr"):
        return all(task.has_completed for task in awaited)
    if dependency.kind == "afternotok":
        return any(task.ending and not task.has_completed for task in awaited)
    return True


def _wrong_repeats(job: SubmittedJob, task: SlurmTask, record: Record) -> Iterator[str]:
    for earlier, later in pairwise(sorted(task.attempts, key=lambda attempt: attempt.restarts)):
        start_s = later.script.start_s
        nodes = [earlier.script, *earlier.holders]
        was_disturbed = any(node.ended_by in _EVICTORS or _had_trouble(node, record, start_s) for node in nodes)
        lacked_a_node = len(nodes) < job.step.nodes
        if not job.step.may_requeue:
            yield f"has run again in spite of --no-requeue: {_describe_attempts(task)}"
        elif not (was_disturbed or lacked_a_node or task.requeued_s <= start_s):
            yield f"has run again without a cause: {_describe_attempts(task)}"
        elif later.restarts == earlier.restarts:
            yield f"has run twice with SLURM_RESTART_COUNT={later.restarts}: {_describe_attempts(task)}"
