"""The parts of a job's report that depend on how the job was submitted. Slurm's jobs have a subclass."""

import shlex
from collections.abc import Collection, Mapping
from typing import NamedTuple

from mesos_actor.features.jobs.batch.output_names import DISCARD, file_name
from mesos_actor.features.jobs.specs.fields import index_texts
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.specs.placeholders import RUN_ITEM
from mesos_actor.features.jobs.summary import JOINED_LABEL, instance_of
from mesos_actor.protocol.durations import exact_text
from mesos_actor.protocol.passed_variables import missing_options
from mesos_actor.protocol.resources.text import amount_text
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.variables import unescaped
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_COMMANDS = 3
"""The most groups of a batch whose commands a report shows."""

type Selection = Mapping[str, Collection[int]]
"""Instances: the indexes in each group."""


class NewLimits(NamedTuple):
    """The raised limits that a report suggests for a rerun; 0: as before."""

    mem_mib: int = 0
    time_limit_s: int = 0


def rerun_command(job: JobRow) -> str:
    """Return the command that runs the rest of a batch, with the options for the variables that it was passed."""
    return " ".join([command("submit", "--again", job["number"]), *missing_options(job["labels"], ())])


class Origin:
    """The source of a report's command, error files and rerun commands, for a job of `submit` or `apply`. `spec` is
    None unless the job is a batch whose definition the reader has.
    """

    def __init__(self, job: JobRow, spec: BatchSpec | None) -> None:
        self.job = job
        self.groups = {group.name: group for group in spec.task} if spec else {}

    def command(self) -> str:
        """Return what the user has asked to run; empty if that is not known."""
        lines = {}
        for name in list(self.groups)[:MAX_COMMANDS]:
            group = self.groups[name]
            lines[name] = "each item is a command" if group.shell == RUN_ITEM else group.shell
            lines[name] = unescaped(lines[name]) or shlex.join(map(unescaped, group.command))
        if len(self.groups) == 1:
            return "".join(lines.values())

        more = [f"and {len(self.groups) - len(lines):,} more groups"] if len(self.groups) > len(lines) else []
        return "; ".join([*(f"{name}: {line}" for name, line in lines.items()), *more])

    def script(self) -> bytes | None:
        """Return the script that stands in place of a job file, if the job has one; empty if it is no longer kept."""
        return None

    def error_file(self, task: TaskRow) -> str:
        """Return the path outside the sandbox to which the task's errors were to go, if there is one."""
        name, _, index = instance_of(task["task_id"]).rpartition(".")
        group = self.groups.get(name)
        if group is None or group.stderr in ("", DISCARD) or not index.isdecimal():
            return ""
        return file_name(group.stderr, group.name_values(int(index), task["framework_id"], task["task_id"]))

    def joins_streams(self, task: TaskRow) -> bool:
        """Whether the task's errors go to its standard output."""
        group = self.groups.get(instance_of(task["task_id"]).rpartition(".")[0])
        if group is None:
            return JOINED_LABEL in self.job["labels"]
        return group.joins_streams()

    def shares_error_file(self) -> bool:
        """Whether several tasks write to one error file, so that its last line may be that of any of them."""
        return False

    def indexes(self, selection: Selection) -> str:
        """Return the instances as the option for a rerun takes them. A gang runs only as a whole."""
        items = []
        for name, indexes in selection.items():
            group = self.groups[name]
            prefix = f"{name}." if len(self.groups) > 1 else ""
            items += [prefix + text for text in index_texts(group.all_indexes() if group.gang else indexes)]
        return ",".join(items)

    def rerun(self, selection: Selection, limits: NewLimits) -> str:
        """Return the command that runs these instances again; empty if there is none."""
        if self._lacks_files():
            return ""
        words = [self.rerun_all(selection)]
        if sum(group.instances for group in self.groups.values()) > 1:
            words += ["--indexes", shlex.quote(self.indexes(selection))]
        if limits.mem_mib:
            words += ["--mem", amount_text("mem", limits.mem_mib * 1_000)]
        if limits.time_limit_s:
            words += ["--time-limit", exact_text(limits.time_limit_s * 1_000)]
        return " ".join(words)

    def rerun_all(self, unfinished: Selection) -> str:
        """Like `rerun`, for all instances that have not finished."""
        return "" if self._lacks_files() else rerun_command(self.job)

    def rerun_note(self) -> str:
        """Return what the user must know before using those commands, if anything."""
        if not self._lacks_files():
            return ""
        advice = f"repeat the job's whole command or file, and add --again {self.job['number']}"
        return f"The cluster no longer has the files that were sent along. For a rerun, {advice}"

    def _lacks_files(self) -> bool:
        groups = self.groups.values()
        return any(file.is_emptied for group in groups for file in (*group.files, *group.item_files.values()))
