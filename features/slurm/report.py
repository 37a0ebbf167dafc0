"""The Slurm-specific parts of a job's report: the user's script, its error files, and the `sbatch` command
for a rerun.
"""

import contextlib
import json
import math
import re
import shlex
from collections.abc import Sequence

import msgspec

from mesos_actor.features.jobs.batch.output_names import DISCARD
from mesos_actor.features.jobs.report.origin import NewLimits, Origin, Selection
from mesos_actor.features.jobs.specs.jobs import BatchSpec
from mesos_actor.features.jobs.summary import instance_of
from mesos_actor.features.slurm.allocation import Allocation, Node
from mesos_actor.features.slurm.listing import checked_request
from mesos_actor.features.slurm.options import BadOption, Options, merged
from mesos_actor.features.slurm.request import LABEL, NO_INDEX, Request, array_text, runs_of
from mesos_actor.protocol.suggestions import command
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

OPTIONS_LABEL = "slurm/options"
"""The label that holds the options of `sbatch` which a rerun repeats, as JSON."""
MAX_LABEL_BYTES = 2_000
"""Limit on the value of OPTIONS_LABEL. A job with longer options gets no such label."""
_ONLY_ONCE = ("array", "begin", "dependency", "hold", "parsable", "quiet", "wait", "wrap")
_ARGUMENTS = "arguments"
"""The key that is among the options in OPTIONS_LABEL if the script had arguments."""
_VARIABLES = "VARIABLES"
_WRAPPED = "wrap"
_PIPED = "sbatch"
"""`Request.command` of `--wrap`, and of a script on standard input."""


def rerun_labels(command_line: Options, arguments: Sequence[str]) -> dict[str, str]:
    """Return OPTIONS_LABEL, unless it would be large. Arguments and values of variables may be secret, and stay out."""
    options = {name: value for name, value in command_line.items() if name not in _ONLY_ONCE}
    if "=" in options.get("export", ""):
        options["export"] = _VARIABLES
    if arguments:
        options[_ARGUMENTS] = ""

    text = json.dumps(options, separators=(",", ":"))
    return {OPTIONS_LABEL: text} if len(text) <= MAX_LABEL_BYTES else {}


def slurm_origin(job: JobRow, spec: BatchSpec | None) -> Origin | None:
    """Return the origin of a job of Slurm's commands; None for any other job."""
    request = checked_request(job["labels"].get(LABEL, ""))
    return None if request is None else SlurmOrigin(job, spec, request)


class SlurmOrigin(Origin):
    """The source of a report's details about a job that Slurm's commands have submitted. A rerun of such a job is a new
    job, as in Slurm.
    """

    def __init__(self, job: JobRow, spec: BatchSpec | None, request: Request) -> None:
        super().__init__(job, spec)
        self._request = request
        files = spec.task[0].files if spec else ()
        self._script = files[0].data if files else b""
        self._options: Options | None = None
        with contextlib.suppress(msgspec.DecodeError, BadOption):  # `rerun_note` says that they are not known
            self._options = merged(msgspec.json.decode(job["labels"].get(OPTIONS_LABEL, ""), type=Options))

    def command(self) -> str:
        if self._request.command == _WRAPPED and self._script:
            return self._script.decode(errors="replace").partition("\n")[2].strip()
        return self._request.command

    def script(self) -> bytes:
        return self._script if self._request.is_batch else b""

    def _array_index(self, group: str, index: int) -> int:
        """The reverse of `Request.instance`."""
        if not self._request.array:
            return NO_INDEX
        digits = group.removeprefix("array")
        return int(digits) if digits.isdecimal() else index

    def error_file(self, task: TaskRow) -> str:
        group, _, index = instance_of(task["task_id"]).rpartition(".")
        runs_script = index == "0" or (index.isdecimal() and len(self._request.layout) == 1)
        if not (self._request.is_batch and runs_script):
            return ""

        nodes = [Node(task["hostname"], self._request.cpus)]
        run = Allocation(self._request, task["framework_id"], self._array_index(group, int(index)), nodes, 0, 0)
        path = run.file_name(self._request.files[2])
        if not path.startswith("/"):
            path = f"{self._request.directory.rstrip('/')}/{path}"
        return "" if path == DISCARD else path

    def joins_streams(self, task: TaskRow) -> bool:
        return self._request.files[1] == self._request.files[2]

    def shares_error_file(self) -> bool:
        pattern = self._request.files[2]
        is_array = sum(map(len, self._request.ranges())) > 1
        return is_array and pattern != DISCARD and not re.search(r"%\d*[ajJ]", pattern)

    def indexes(self, selection: Selection) -> str:
        chosen = {self._array_index(group, index) for group, indexes in selection.items() for index in indexes}
        return array_text(runs_of(sorted(chosen - {NO_INDEX})))

    def rerun(self, selection: Selection, limits: NewLimits) -> str:
        request = self._request
        lacks_script = request.command in (_WRAPPED, _PIPED) and not self._script
        if not request.is_batch or request.components or lacks_script:
            return ""

        options = merged(self._options or {}, self._changed_options(selection, limits))
        arguments = ["ARGUMENTS"] if options.pop(_ARGUMENTS, None) is not None else []
        words = ["sbatch", *(f"--{name}={value}" if value else f"--{name}" for name, value in options.items())]
        if request.command == _PIPED:
            line = f"{command('show', '--definition', self.job['number'])} | {shlex.join(words)}"
        elif request.command == _WRAPPED:
            line = shlex.join([*words, "--wrap", self.command()])
        else:
            line = shlex.join([*words, request.command, *arguments])
        return f"cd {shlex.quote(request.submit_dir)} && {line}"

    def _changed_options(self, selection: Selection, limits: NewLimits) -> Options:
        options = {}
        if self._request.array:
            throttle = f"%{self._request.max_running}" if self._request.max_running else ""
            options["array"] = self.indexes(selection) + throttle
        if limits.mem_mib:
            options["mem"] = f"{limits.mem_mib}M"
        if limits.time_limit_s:
            options["time"] = str(math.ceil(limits.time_limit_s / 60))
        return options

    def rerun_all(self, unfinished: Selection) -> str:
        return self.rerun(unfinished, NewLimits())

    def rerun_note(self) -> str:
        if not self._request.is_batch:
            return ""
        if self._options is None:
            return "The options and arguments that were given to sbatch are not known; add them for a rerun."
        if _ARGUMENTS in self._options or self._options.get("export") == _VARIABLES:
            return "The cluster keeps no ARGUMENTS or VARIABLES, which may be secret; put yours in for a rerun."
        return ""
