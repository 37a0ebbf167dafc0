"""The report of a job, and its text."""

from collections.abc import Iterator, Sequence

from msgspec import Struct

from mesos_actor.actors.master_parts.problems.problem import counted
from mesos_actor.features.jobs.summary import short_commit
from mesos_actor.protocol.durations import brief_text, exact_text
from mesos_actor.protocol.resources.text import printable_text, size_text
from mesos_actor.protocol.suggestions import command

MAX_COMMAND_CHARS = 2_000
"""The longest rerun command in the text of a report. A longer command is only in the JSON."""


class TaskTotals(Struct, frozen=True):
    """Sums over all tasks of a job that the history has. Every attempt is a task."""

    tasks: int = 0
    """The number of tasks."""
    ended: int = 0
    """The number of tasks that have ended."""
    finished: int = 0
    """The number of tasks that have finished."""
    failed: int = 0
    """The number of tasks that have failed. Requeues do not count."""
    first_end_us: int = 0
    """When the first task ended."""
    cpu_time_ms: float = 0
    """The CPU time that the ended tasks have used."""
    gpu_time_ms: float = 0
    """How long the GPUs of the ended tasks have computed."""
    held_cpu_ms: float = 0
    """The CPU time that the measured tasks could have used within their requests."""
    held_gpu_ms: float = 0
    """The GPU time that the measured tasks could have used within their requests."""
    lost_processes: int = 0
    """The ended tasks in which single processes were killed for lack of memory."""
    lost_process_example: str = ""
    """The id and the last message of one of those tasks."""


class GroupUse(Struct, frozen=True):
    """The memory and time that the ended tasks of one group have used, beside their common resource request."""

    group: str
    """The name of the group or the sidecar."""
    tasks: int
    """How many tasks have run and ended, with or without success."""
    mem_bytes: int
    """The memory that each task asked for."""
    median_bytes: int | None
    """The median of their peaks of memory, if any was measured."""
    largest_bytes: int | None
    """The largest peak of memory."""
    time_limit_ms: int
    """The time limit of each task; 0: none."""
    median_ms: int
    """The median of their running times."""
    longest_ms: int
    """The longest running time."""


class NamedInstance(Struct, frozen=True):
    """One of the instances or tasks that a report names."""

    name: str
    """Its name, such as `sweep.7`."""
    item: str = ""
    """The beginning of its item of `each`."""
    error_file: str = ""
    """The file with its errors, if that is outside its sandbox."""
    framework_id: str = ""
    """If it has failed: the id of the attempt in which it did."""
    task_id: str = ""
    """If it has failed in a task: that task's id."""


class FailureGroup(Struct, frozen=True, kw_only=True):
    """A group of a job's instances that have not finished, all for the same cause. In a report without `instances`,
    these are failed tasks.
    """

    state: str
    """`failed`, `cancelled`, `skipped`, `stopped` or `not started`."""
    count: int
    """The number of instances in the group."""
    cause: str
    """The cause, such as `exit status 1` or `time limit of 1h`."""
    last_line: str = ""
    """The first instance's last line of errors. Those of the others differ at most in numbers, paths and items."""
    remark: str = ""
    """Says if those lines differ, or why they are not known."""
    examples: list[NamedInstance]
    """The first few instances of the group."""
    indexes: str = ""
    """All instances of the group, as `submit --again --indexes` takes them; for `sbatch`, as `--array` does."""
    rerun: str = ""
    """The command that runs just these again, once the job has ended."""


class JobReport(Struct, frozen=True, kw_only=True):
    """The report of a job with all its reruns: its state, its failures and its use of resources. `str()` gives the text
    for people.
    """

    number: int
    """The number of the job's newest attempt; of a cron job, that of its latest run."""
    name: str
    """The job's name."""
    kind: str
    """`batch`, `service` and so on."""
    state: str
    """As in `jobs`. A batch has finished only when no instance of any attempt is left unfinished."""
    outcome: str
    """What the scheduler has said about that state."""
    attempts: list[int]
    """The numbers of the job and its reruns, oldest first."""
    command: str
    """What the job runs, for those who may read its definition."""
    commit: str
    """The git commit of its workdir, with `+changes` if the folder differed from that commit."""
    instances: dict[str, int]
    """How many instances are `finished`, `running`, `waiting`, `not needed`, or in the state of a failure group. Empty
    unless the job is a submitted batch whose definition you may read."""
    failures: list[FailureGroup]
    """What has not finished, by cause."""
    rerun: str
    """The command that runs all unfinished instances again."""
    totals: TaskTotals
    """Sums over the tasks."""
    uses: list[GroupUse]
    """The used memory and time beside the requests, largest memory first."""
    notes: list[str]
    """What the report does not cover, and other things to know."""

    def heading(self) -> dict[str, str]:
        """Return the lines at the top of the text, by their names. Those that do not apply are empty."""
        return {
            "job": f"{self.name} ({self.number}), {self.kind}",
            "state": ": ".join(filter(None, (self.state, self.outcome))),
            "progress": _progress_text(self.instances),
            "attempts": f"jobs {', '.join(map(str, self.attempts))}" if len(self.attempts) > 1 else "",
            "command": self.command,
            "commit": short_commit(self.commit),
        }

    def details(self) -> list[str]:
        """Return the lines below the heading, without control characters. An empty line begins each paragraph."""
        lines = []
        for place, group in enumerate(self.failures):
            lines += ["", *_failure_lines(group, counts_tasks=not self.instances)]
            if group.rerun:
                lines.append(f"    {self._command_line(group.rerun, f'failures[{place}].rerun')}")

        if self.rerun and (len(self.failures) > 1 or not self.failures[0].rerun):
            lines += ["", "To rerun all that has not finished:", f"    {self._command_line(self.rerun, 'rerun')}"]
        for paragraph in (_use_lines(self.uses), self.notes):
            if paragraph:
                lines += ["", *paragraph]
        return list(map(printable_text, lines))

    def _command_line(self, line: str, key: str) -> str:
        if len(line) <= MAX_COMMAND_CHARS and line.isprintable():
            return f"$ {line}"
        return (
            f"the command for a rerun is printed by: {command('show', self.number, '--json')} | jq -r '.report.{key}'"
        )

    def __str__(self) -> str:
        heading = [[name, printable_text(text)] for name, text in self.heading().items() if text]
        return "\n".join([*_aligned(heading), *self.details()])

    def _repr_html_(self) -> str:
        escaped = str(self).replace("&", "&amp;").replace("<", "&lt;")
        return f"<pre>{escaped}</pre>"


def _progress_text(instances: dict[str, int]) -> str:
    if not instances:
        return ""
    others = (f"{count:,} {state}" for state, count in instances.items() if state != "finished")
    return ", ".join([f"{instances.get('finished', 0):,} of {sum(instances.values()):,} finished", *others])


def _failure_lines(group: FailureGroup, *, counts_tasks: bool) -> Iterator[str]:
    count = counted(group.count, "task") if counts_tasks else f"{group.count:,}"
    title = ": ".join(filter(None, (f"{count} {group.state}", group.cause, group.last_line)))
    yield f"{title} ({group.remark})" if group.remark else title

    rows = [[example.name, *filter(None, (example.item, example.error_file))] for example in group.examples]
    yield from (f"    {line}" for line in _aligned(rows))
    if group.count > len(rows):
        yield f"    and {group.count - len(rows):,} more"


def _use_lines(uses: Sequence[GroupUse]) -> list[str]:
    rows = []
    for use in uses:
        group = f" of {use.group}" if len(uses) > 1 and use.group else ""
        rows.append([f"{counted(use.tasks, 'task')}{group} used", "median", "largest", "requested"])
        if use.median_bytes and use.largest_bytes:
            rows.append(["    memory", *map(size_text, (use.median_bytes, use.largest_bytes, use.mem_bytes))])
        limit = exact_text(use.time_limit_ms) if use.time_limit_ms else "no limit"
        rows.append(["    time", brief_text(use.median_ms / 1_000, 1), brief_text(use.longest_ms / 1_000, 1), limit])
    return _aligned(rows)


def _aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    widths: dict[int, int] = {}
    for row in rows:
        for column, cell in enumerate(row):
            widths[column] = max(widths.get(column, 0), len(cell))
    return ["  ".join(cell.ljust(widths[column]) for column, cell in enumerate(row)).rstrip() for row in rows]
