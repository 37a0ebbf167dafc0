"""Groups failed tasks by their cause and their last line of errors.

A task may print a secret, so no output is in the history. The reader's own client reads the lines, with the reader's
rights, and only of a bounded number of tasks. The other tasks form groups of their own, and are never guessed.
"""

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain, islice, zip_longest
from typing import NamedTuple

from mesos_actor.features.jobs.report.origin import NewLimits
from mesos_actor.features.jobs.report.sums import LIMIT_CAUSES, Ending
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.resources.text import size_text
from mesos_actor.protocol.task_state import Reason

MAX_GROUPS = 12
"""The most groups of failed tasks in a report."""
MAX_LINE_CHARS = 300
"""The most characters that are kept of a task's last line of errors."""
MIN_ITEM_CHARS = 4
"""The shortest item of `each` that is removed from an error before errors are compared. A shorter item may well be a
word of the error's own text.
"""
TAIL_BYTES = 4_096
"""How much of the end of an error file is searched for the last line."""
NOT_READ = "last lines not read"
"""The remark on failed tasks whose errors were not sampled."""

_COLOUR = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")
_AFTERWORD = re.compile(r"srun: error: .*: tasks? \d|Execution halted$|Node\.js v\d")
"""Lines that follow an error of any kind, and say nothing about it."""
_VARYING = re.compile(
    r"""(?P<code>\b(?:errno|error|status|code|signal|http)[ :=]*\d{1,5}\b)
    | [^\s/'"]*/[^\s'"]+  # a path or a URL
    | \b0x[0-9a-f]+ | \b(?=[a-f-]*\d)[0-9a-f-]{8,}\b  # an address or an id
    | -?\d+(?:[.,]\d+)*(?:e[-+]?\d+)?(?:\ ?[kmgt]i?b\b)?""",
    re.VERBOSE | re.IGNORECASE,
)


class TaskKey(NamedTuple):
    """The key of a task across a job's reruns. A task's id is not enough, because a rerun uses the same ids again."""

    framework_id: str
    task_id: str


class Cause(NamedTuple):
    """The cause of a task's failure, as far as the cluster knows it."""

    text: str
    needs_line: bool = False
    """Whether the task's own output tells more."""
    limits: NewLimits = NewLimits()
    has_task: bool = True
    """False for a launch that no host has seen."""


class FailedTask(NamedTuple):
    """The last task of a failed instance, or any failed task of a job whose instances are not known."""

    key: TaskKey
    name: str
    cause: Cause
    item: str = ""


class Sample(NamedTuple):
    """The details that were read about one failed task for a job's report."""

    line: str = ""
    """Its last line of errors; empty if it wrote none."""
    obstacle: str = ""
    """Why that line is not known."""
    item: str = ""
    error_file: str = ""


class AlikeTasks(NamedTuple):
    """A group of tasks that have failed in the same way. `line` is the first task's last line of errors."""

    cause: Cause
    line: str
    remark: str
    tasks: list[FailedTask]


def cause_of(ending: Ending) -> Cause:
    """Return the cause in a user's words. After a limit, a rerun should ask for twice as much."""
    limit = LIMIT_CAUSES.get(ending.reason)
    if ending.reason == Reason.CONTAINER_LIMITATION_MEMORY and ending.mem_bytes:
        limits = NewLimits(mem_mib=math.ceil(2 * ending.mem_bytes / 2**20))
        return Cause(f"{limit} with a resource request of {size_text(ending.mem_bytes)}", limits=limits)
    if ending.reason == Reason.MAX_COMPLETION_TIME_REACHED and ending.time_limit_ms:
        limits = NewLimits(time_limit_s=math.ceil(2 * ending.time_limit_ms / 1_000))
        return Cause(f"{limit} of {exact_text(ending.time_limit_ms)}", limits=limits)
    if limit:
        return Cause(limit)

    text = ending.message.replace("Command exited with status", "exit status").replace("Command terminated with ", "")
    return Cause(text or ending.reason or ending.state.lower(), needs_line=ending.reason == Reason.COMMAND_FAILED)


def last_line(tail: bytes) -> str:
    """Return the last line with a word in it, given the end of a task's errors."""
    for line in reversed(_COLOUR.sub("", tail.decode(errors="replace")).splitlines()):
        if any(map(str.isalnum, line)) and not _AFTERWORD.match(line):
            return " ".join(line.split())[:MAX_LINE_CHARS]
    return ""


def pattern_of(text: str, item: str = "") -> str:
    """Return what is left of an error without the task's item, paths, ids and numbers. Error codes stay."""
    if len(item) >= MIN_ITEM_CHARS:
        text = text.replace(item, "#")
    return _VARYING.sub(lambda found: found["code"] or "#", text)


def choose_samples(tasks: Iterable[FailedTask], most: int) -> list[FailedTask]:
    """Return the tasks to look at: from each cause in turn, so that a frequent cause does not hide a rare one."""
    by_cause = defaultdict[Cause, list[FailedTask]](list)
    for task in tasks:
        by_cause[task.cause].append(task)
    return list(islice(filter(None, chain.from_iterable(zip_longest(*by_cause.values()))), most))


def group_failures(tasks: Sequence[FailedTask], samples: Mapping[TaskKey, Sample]) -> list[AlikeTasks]:
    """Return at most MAX_GROUPS groups, largest first. Each task is in exactly one."""
    patterns = {cause: pattern_of(cause.text) for cause in {task.cause for task in tasks}}
    groups: dict[object, AlikeTasks] = {}
    for task in tasks:
        sample = samples.get(task.key, Sample(obstacle=NOT_READ)) if task.cause.needs_line else Sample()
        key = (patterns[task.cause], task.cause.limits, pattern_of(sample.line, task.item), sample.obstacle)
        group = groups.setdefault(key, AlikeTasks(task.cause, sample.line, sample.obstacle, []))
        group.tasks.append(task)
        if not group.remark and (sample.line, task.cause) != (group.line, group.cause):
            groups[key] = group._replace(remark="or similar")

    ordered = sorted(groups.values(), key=lambda group: -len(group.tasks))
    return ordered if len(ordered) <= MAX_GROUPS else _merge_smallest(ordered)


def _merge_smallest(ordered: Sequence[AlikeTasks]) -> list[AlikeTasks]:
    """Merge the smallest groups of failures until MAX_GROUPS remain. The small groups lose their lines first, and only
    then their causes.
    """
    merged: dict[Cause, AlikeTasks] = {}
    for group in ordered[MAX_GROUPS // 2 :]:
        if group.cause in merged:
            group = AlikeTasks(group.cause, "", "various last lines", merged[group.cause].tasks + group.tasks)
        merged[group.cause] = group

    groups = [*ordered[: MAX_GROUPS // 2], *merged.values()]
    if len(groups) > MAX_GROUPS:
        rest = [task for group in groups[MAX_GROUPS - 1 :] for task in group.tasks]
        groups[MAX_GROUPS - 1 :] = [AlikeTasks(Cause("various other causes"), "", "", rest)]
    return groups
