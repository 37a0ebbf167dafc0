"""Builds the report of a job from three sources, any of which may lack something.

- A batch's records say how each instance stands, and which task was its last, or why its launch was refused.
- The history has how the tasks ended and what they used. It learns of an end a second late, and may be full or off.
- The leader has the newest tasks, at once.

A cause is taken only from the very task that the records name. Without records, the report speaks of tasks and not of
instances, because a failed task may have been retried.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple, get_args

from mesos_actor.features.jobs.batch.attempts import REFUSED, InstanceRecord
from mesos_actor.features.jobs.report.failures import (
    NOT_READ,
    AlikeTasks,
    Cause,
    FailedTask,
    Sample,
    TaskKey,
    cause_of,
    choose_samples,
    group_failures,
)
from mesos_actor.features.jobs.report.instances import BatchLog, InstanceRange, InstanceState, newest_instances
from mesos_actor.features.jobs.report.interruptions import interruptions_note
from mesos_actor.features.jobs.report.origin import Origin, Selection
from mesos_actor.features.jobs.report.record import FailureGroup, JobReport, NamedInstance
from mesos_actor.features.jobs.report.sums import MAX_USES, Ending, TaskSums, is_failure
from mesos_actor.features.jobs.summary import AGAIN_LABEL, COMMIT_LABEL, has_ended, kind_of, outcome_text, state_of
from mesos_actor.protocol.passed_variables import left_at_home_note
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import TERMINAL
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_EXAMPLES = 5
"""The most instances that a report names for one group of failures."""
MAX_TEXT_CHARS = 200
"""The most characters that a report shows of a message or another line of text."""
MAX_SAMPLES = 1_000
"""The most failed tasks whose errors are read, for a job that is no service."""
MAX_SERVICE_SAMPLES = 20
"""The most failed tasks of a service whose errors are read. The crashes of a service repeat themselves, and nobody
reruns them.
"""
_UNFINISHED: dict[InstanceState, str] = {
    "cancelled": "",
    "skipped": "stopped or left out because of another failure",
    "stopped": "the job ended first",
    "not started": "",
}


class Sources(NamedTuple):
    """The data from which a job's report is built."""

    attempts: Sequence[JobRow]
    """The job and its reruns, oldest first."""
    logs: Sequence[BatchLog]
    """One for each attempt, or none."""
    sums: TaskSums
    recent: Sequence[TaskRow]
    """The tasks that the leader has."""
    origin: Origin
    command: str = ""
    """The command of the newest task, for a job whose origin knows none."""
    gaps: Sequence[str] = ()
    """A sentence for each source that could not be read."""
    is_of_another_user: bool = False
    """Whether the job is another user's. Then no rerun is suggested, because it would give that user's command the
    reader's rights.
    """


class ReportBuilder:
    """The builder of a job's report. Call `wanted_samples`, read the errors of those tasks, and call `build`. Without
    samples, the report only lacks lines.
    """

    def __init__(self, sources: Sources) -> None:
        self._sources = sources
        self._job = sources.attempts[-1]
        self._origin = sources.origin
        self._instances = newest_instances(sources.logs)
        is_rerunnable = bool(self._instances) and all(map(has_ended, sources.attempts))
        self._may_rerun = is_rerunnable and not sources.is_of_another_user

        # The history's word comes last and counts, since only the history knows limits and requeues.
        endings = [*map(_ending_of, self._ended_recently()), *sources.sums.endings]
        self._failed = list(self._failed_instances(endings)) if self._instances else _failed_tasks(endings)

    def _ended_recently(self) -> list[TaskRow]:
        return [task for task in self._sources.recent if task["state"] in TERMINAL]

    def _in_state(self, *states: InstanceState) -> list[InstanceRange]:
        parts = [part for part in self._instances if part.state in states]
        return sorted(parts, key=lambda part: (part.group.name, part.indexes[0]))

    def _failed_instances(self, endings: Iterable[Ending]) -> Iterator[FailedTask]:
        causes: dict[TaskKey, Cause] = {}
        for ending in endings:
            causes |= dict.fromkeys(_keys_of(ending), cause_of(ending))

        for part in self._in_state("failed"):
            recorded = _recorded_cause(part.record)
            for index in part.indexes:
                key = TaskKey(part.job["framework_id"], part.task_id(index))
                yield FailedTask(key, part.name(index), causes.get(key, recorded), _item_of(part, index))

    def count_missing_tasks(self) -> int:
        """Return how many ended tasks the history lacks, at least."""
        sums = self._sources.sums
        finished = sum(len(part.indexes) for part in self._in_state("finished") if not part.group.gang)
        concluded = sum(len(part.indexes) for part in self._in_state("finished", "failed"))
        concluded -= sum(not task.cause.has_task for task in self._failed)
        on_hosts = sum(bool(task["container_id"]) for task in self._ended_recently())

        named = {key for ending in sums.endings for key in _keys_of(ending)}
        unnamed = 0
        if len(named) >= sums.totals.failed:  # otherwise the history has more than its answer could name
            unnamed = sum(task.key not in named for task in self._failed if task.cause.has_task)
        return max(max(0, finished - sums.totals.finished) + unnamed, max(concluded, on_hosts) - sums.totals.ended)

    def wanted_samples(self) -> list[FailedTask]:
        """Return the tasks whose rows and last lines of errors `build` can use."""
        return choose_samples(self._failed, MAX_SERVICE_SAMPLES if kind_of(self._job) == "service" else MAX_SAMPLES)

    def build(self, samples: Mapping[TaskKey, Sample]) -> JobReport:
        """Return the report."""
        sources = self._sources
        failures = [self._describe_failed(alike, samples) for alike in group_failures(self._failed, samples)]
        failures += [self._describe_unfinished(state) for state in _UNFINISHED if self._in_state(state)]

        rerun = ""
        if self._may_rerun and failures:
            rerun = self._origin.rerun_all(_select(self._in_state("failed", *_UNFINISHED)))

        decisive = self._decisive_attempt()
        return JobReport(
            number=self._job["number"],
            name=self._job["name"],
            kind=kind_of(self._job),
            state=state_of(decisive),
            outcome=outcome_text(decisive) if decisive is self._job else "",  # a rerun may have mended what it names
            attempts=[job["number"] for job in sources.attempts],
            command=_shortened(self._origin.command() or sources.command),
            commit=self._job["labels"].get(COMMIT_LABEL, ""),
            instances=self._count_instances(),
            failures=failures,
            rerun=rerun,
            totals=sources.sums.totals,
            uses=list(sources.sums.uses[:MAX_USES]),
            notes=[*self._harm_notes(), *sources.gaps, *self._coverage_notes(), *self._failure_notes(failures)],
        )

    def _decisive_attempt(self) -> JobRow:
        """Return the attempt whose state is that of the whole job. A rerun of some of the failures may finish, while
        the job as a whole has still failed.
        """
        if live := [job for job in self._sources.attempts if not has_ended(job)]:
            return max(live, key=lambda job: (state_of(job) == "running", job["number"]))
        if state_of(self._job) != "finished":
            return self._job
        unfinished = (part.job for part in self._in_state("failed", *_UNFINISHED))
        return max(unfinished, key=lambda job: job["number"], default=self._job)

    def _count_instances(self) -> dict[str, int]:
        counts = Counter[str](dict.fromkeys(get_args(InstanceState), 0))
        for part in self._instances:
            counts[part.state] += len(part.indexes)

        still_open = counts.pop("open")
        running = sum(job["progress"]["running"] for job in self._sources.attempts if "progress" in job)
        # A batch counts all that it has launched, also the tasks that still wait for their image or their files.
        fetching = sum(task["state"] == "STAGING" and bool(task["message"]) for task in self._sources.recent)
        counts["running"] = min(still_open, max(0, running - fetching))
        counts["waiting"] = still_open - counts["running"]
        return {state: count for state, count in counts.items() if count}

    def _describe_failed(self, alike: AlikeTasks, samples: Mapping[TaskKey, Sample]) -> FailureGroup:
        examples = []
        for task in alike.tasks[:MAX_EXAMPLES]:
            sample = samples.get(task.key, Sample())
            item = _shortened(task.item or sample.item)
            task_id = task.key.task_id if task.cause.has_task else ""
            examples.append(NamedInstance(task.name, item, sample.error_file, task.key.framework_id, task_id))

        selection = defaultdict[str, list[int]](list)
        for task in alike.tasks if self._instances else ():
            group, _, index = task.name.rpartition(".")
            selection[group].append(int(index))

        return FailureGroup(
            state="failed",
            count=len(alike.tasks),
            cause=alike.cause.text,
            last_line=alike.line,
            remark=alike.remark,
            examples=examples,
            indexes=self._origin.indexes(selection),
            rerun=self._origin.rerun(selection, alike.cause.limits) if self._may_rerun else "",
        )

    def _describe_unfinished(self, state: InstanceState) -> FailureGroup:
        """Describe the unfinished instances in this state. They get no rerun command of their own, since they may need
        the results of those that have failed.
        """
        parts = self._in_state(state)
        first = islice(((part, index) for part in parts for index in part.indexes), MAX_EXAMPLES)
        return FailureGroup(
            state=state,
            count=sum(len(part.indexes) for part in parts),
            cause=_UNFINISHED[state],
            examples=[NamedInstance(part.name(index), _shortened(_item_of(part, index))) for part, index in first],
            indexes=self._origin.indexes(_select(parts)),
        )

    def _harm_notes(self) -> Iterator[str]:
        if kind_of(self._job) == "batch" and (note := interruptions_note(self._sources.sums.interruptions, self._job)):
            yield note

        totals = self._sources.sums.totals
        if totals.lost_processes:
            tasks = "1 task," if totals.lost_processes == 1 else f"{totals.lost_processes:,} tasks, such as"
            yield f"Processes were killed for lack of memory in {tasks} {totals.lost_process_example}"

    def _coverage_notes(self) -> Iterator[str]:
        sources = self._sources
        totals = sources.sums.totals
        if AGAIN_LABEL in sources.attempts[0]["labels"]:
            first = sources.attempts[0]["number"]
            yield f"Job {first} reruns a forgotten job or another user's. What had finished before is left out."
        if missing := self.count_missing_tasks():
            known = totals.ended + missing
            yield f"The history has {totals.ended:,} of at least {known:,} ended tasks; the use of the rest is unknown."
        if len(sources.sums.uses) > MAX_USES:
            yield f"Only the use of the {MAX_USES} groups with the largest memory is shown."

    def _failure_notes(self, failures: Sequence[FailureGroup]) -> Iterator[str]:
        logs = command("logs", "--failed", "--tail", "5", self._job["number"])
        others = self._sources.sums.totals.failed - len(self._failed)
        if others > 0:
            yield f"Earlier failed attempts, which are not listed: {others:,}; see: {logs}"
        if any(group.remark == NOT_READ for group in failures):
            yield f"The errors of only some failed tasks were read; for all, see: {logs}"
        if failures and (note := left_at_home_note(self._job["labels"])):
            yield note
        if self._may_rerun and failures and (note := self._origin.rerun_note()):
            yield note
        if failures and self._sources.is_of_another_user:
            owner = self._job["principal"]
            yield f"{owner} has written this job, and it would run with your rights; ask {owner} to rerun it."


def _recorded_cause(record: InstanceRecord | None) -> Cause:
    """Return what a batch itself knows about an instance whose last task has no row."""
    if record is not None and record.why.startswith(REFUSED):
        return Cause(f"the launch was refused: {record.why.removeprefix(REFUSED)}", has_task=False)
    if record is not None and record.losses:
        return Cause("its tasks or their hosts were lost too often")
    if record is not None and record.why:
        return Cause(record.why)  # the state and the exit code of a job of Slurm
    return Cause("the cause is not known")


def _ending_of(task: TaskRow) -> Ending:
    mem_mib = sum(float(amount) for name, amount in task["resources"].items() if name.partition("(")[0] == "mem")
    return Ending(
        framework_id=task["framework_id"],
        state=task["state"],
        reason=task["reason"],
        message=task["message"][:MAX_TEXT_CHARS],
        mem_bytes=int(mem_mib * 2**20),
        task_ids=(task["task_id"],),
    )


def _keys_of(ending: Ending) -> list[TaskKey]:
    return [TaskKey(ending.framework_id, task_id) for task_id in ending.task_ids]


def _failed_tasks(endings: Iterable[Ending]) -> list[FailedTask]:
    """Return the tasks with the highest last numbers first, which are a service's latest crashes."""
    causes: dict[TaskKey, Cause | None] = {}
    for ending in endings:
        has_failed = is_failure(ending.state, ending.reason, ending.message)
        causes |= dict.fromkeys(_keys_of(ending), cause_of(ending) if has_failed else None)

    tasks = [FailedTask(key, key.task_id, cause) for key, cause in causes.items() if cause]
    return sorted(tasks, key=lambda task: [-int(number) for number in reversed(re.findall("[0-9]+", task.name))])


def _select(parts: Iterable[InstanceRange]) -> Selection:
    selection = defaultdict[str, list[int]](list)
    for part in parts:
        selection[part.group.name] += part.indexes
    return selection


def _item_of(part: InstanceRange, index: int) -> str:
    return part.group.item_text(index)


def _shortened(text: str) -> str:
    line = " ".join(text.splitlines())
    return line if len(line) <= MAX_TEXT_CHARS else f"{line[:MAX_TEXT_CHARS]}..."
