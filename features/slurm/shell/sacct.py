"""Slurm's command `sacct`, which lists present and past jobs with their use of resources. States come from each job's
log, in the registry or the history. The history adds what the tasks used.
"""

import contextlib
import math
import re
import sys
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from mesos_actor.features.job_client.shell.finding.lookup import id_lists
from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.hosts import natural
from mesos_actor.features.slurm.known_options.fields import SACCT_EMPTY
from mesos_actor.features.slurm.known_options.queries import SACCT
from mesos_actor.features.slurm.listing import LIVE, JobId, ListingEntry, SlurmJobRow, TaskAttempt
from mesos_actor.features.slurm.options import Options, parse_count, parse_time_limit, read_choice
from mesos_actor.features.slurm.shell import cluster, formats
from mesos_actor.features.slurm.shell.ended import refuse_forgotten
from mesos_actor.features.slurm.shell.formats import date, duration, elapsed_s, ended_s, started_s
from mesos_actor.features.slurm.shell.spool import Place, Spool, open_spool
from mesos_actor.features.slurm.shell.steps.lines import script_cells, step_cells
from mesos_actor.features.slurm.shell.steps.records import (
    BATCH,
    MAX_JOBS,
    JobStep,
    has_script,
    may_have_steps,
    parse_step_ids,
    read_steps,
)
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.history import QueryHistory
from mesos_actor.runtime.client import Client, new_id, read_pages

OPTIONS = SACCT
"""The options that `sacct` takes."""
DEFAULT = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode"
"""The default columns."""
LONG = """JobID,JobIDRaw,JobName,Partition,MaxVMSize,MaxVMSizeNode,MaxVMSizeTask,AveVMSize,MaxRSS,MaxRSSNode,MaxRSSTask,
    AveRSS,MaxPages,MaxPagesNode,MaxPagesTask,AvePages,MinCPU,MinCPUNode,MinCPUTask,AveCPU,NTasks,AllocCPUS,Elapsed,
    State,ExitCode,AveCPUFreq,ReqCPUFreqMin,ReqCPUFreqMax,ReqCPUFreqGov,ReqMem,ConsumedEnergy,MaxDiskRead,
    MaxDiskReadNode,MaxDiskReadTask,AveDiskRead,MaxDiskWrite,MaxDiskWriteNode,MaxDiskWriteTask,AveDiskWrite,ReqTRES,
    AllocTRES,TRESUsageInAve,TRESUsageInMax,TRESUsageInMaxNode,TRESUsageInMaxTask,TRESUsageInMin,TRESUsageInMinNode,
    TRESUsageInMinTask,TRESUsageInTot,TRESUsageOutMax,TRESUsageOutMaxNode,TRESUsageOutMaxTask,TRESUsageOutAve,
    TRESUsageOutTot"""
"""The columns of `--long`."""
_HISTORY_KEYS = (
    "task_id",
    "hostname",
    "cpus_milli",
    "launched_us",
    "ended_us",
    "cpu_time_ms",
    "memory_peak_bytes",
    "agent_id",
    "run_id",
)
"""The history's names for the fields of a `TaskAttempt`."""


class Field(NamedTuple):
    """A field of `sacct` that `--format` can name. A negative width aligns it left, as it does in that option."""

    width: int
    value: Callable[[ListingEntry], object]


class Column(NamedTuple):
    """A field of `sacct` as it is printed, with its width."""

    name: str
    width: int
    aligns_left: bool

    def fit(self, cell: str) -> str:
        """Pad a cell to the width, or cut it and mark that with `+`."""
        if len(cell) > self.width:
            return cell[: max(0, self.width - 1)] + "+"
        if self.aligns_left:
            return cell.ljust(self.width)
        return cell.rjust(self.width)


def _reserved_s(entry: ListingEntry) -> int:
    return formats.waited_s(entry, formats.eligible_s(entry))


def _start(entry: ListingEntry) -> str:
    if entry.state in LIVE:
        return date(started_s(entry), otherwise="Unknown")
    return date(started_s(entry), otherwise="None")


_WAIT_FIELDS = {
    "Reserved": Field(10, lambda entry: duration(_reserved_s(entry))),
    "ResvCPU": Field(10, lambda entry: duration(_reserved_s(entry) * formats.cpus(entry))),
    "ResvCPURAW": Field(10, lambda entry: _reserved_s(entry) * formats.cpus(entry)),
}
JOB_FIELDS = {
    **_WAIT_FIELDS,
    "Constraints": Field(19, lambda entry: entry.job.request.noted.get("constraint", "")),
    "WCKey": Field(10, lambda entry: entry.job.request.noted.get("wckey", "")),
    "User": Field(9, lambda entry: entry.job.user),
    "Partition": Field(10, lambda entry: entry.job.request.partition),
    "QOS": Field(10, formats.qos),
    "Comment": Field(14, lambda entry: entry.comment),
    "WorkDir": Field(20, lambda entry: entry.job.request.directory),
    "Timelimit": Field(10, formats.limit),
    "TimelimitRaw": Field(10, lambda entry: entry.job.limit_s // 60 or "UNLIMITED"),
    "ReqMem": Field(10, lambda entry: formats.size(entry.job.request.mem_mib * len(entry.job.request.layout))),
    "ReqTRES": Field(10, formats.resources),
    "Reason": Field(22, lambda entry: entry.reason if entry.state in LIVE else "None"),
}
"""The fields that only a job has, which are empty in the line of a step."""
RUN_FIELDS = {
    **_WAIT_FIELDS,
    "NodeList": Field(15, lambda entry: formats.nodes(entry) or "None assigned"),
    "Start": Field(19, _start),
    "End": Field(19, lambda entry: date(ended_s(entry))),
    "Elapsed": Field(10, lambda entry: duration(elapsed_s(entry))),
    "ElapsedRaw": Field(10, elapsed_s),
    "CPUTime": Field(10, lambda entry: duration(elapsed_s(entry) * formats.cpus(entry))),
    "CPUTimeRAW": Field(10, lambda entry: elapsed_s(entry) * formats.cpus(entry)),
    "TotalCPU": Field(10, lambda entry: formats.cpu_time(sum(run.cpu_time_ms for run in entry.runs))),
}
"""The fields whose values need the history."""
_STEP_WIDTHS = {
    **dict.fromkeys(("AveCPU", "AveRSS", "MaxRSS", "MaxRSSNode", "MaxRSSTask", "SystemCPU", "UserCPU"), 10),
    "TRESUsageInAve": 14,
    "TRESUsageInTot": 14,
}
"""The widths of the fields that only the lines of steps have."""
FIELDS = {
    **{name: Field(width, lambda _: "") for name, width in (SACCT_EMPTY | _STEP_WIDTHS).items()},
    **JOB_FIELDS,
    **RUN_FIELDS,
    "JobID": Field(-12, lambda entry: entry.id),
    "JobIDRaw": Field(-12, lambda entry: entry.raw_id),
    "JobName": Field(10, lambda entry: entry.job.request.name),
    "Account": Field(10, lambda entry: entry.job.request.account),
    "Cluster": Field(10, lambda _: CLUSTER_NAME),
    "State": Field(10, formats.accounted_state),
    "ExitCode": Field(8, lambda entry: entry.exit_code),
    "DerivedExitCode": Field(15, lambda _: "0:0"),
    "Submit": Field(19, lambda entry: date(entry.job.request.submitted_s)),
    "NNodes": Field(8, lambda entry: len(entry.job.request.layout)),
    "NTasks": Field(8, lambda entry: sum(entry.job.request.layout)),
    "AllocTRES": Field(10, lambda entry: formats.resources(entry) if entry.has_started else ""),
    "AllocCPUS": Field(10, formats.cpus),
    "NCPUS": Field(10, formats.cpus),
    "ReqCPUS": Field(8, formats.cpus),
    "ReqNodes": Field(8, lambda entry: len(entry.job.request.layout)),
    "AllocNodes": Field(10, lambda entry: len(entry.job.request.layout) if entry.has_started else 0),
    "Eligible": Field(19, lambda entry: date(formats.eligible_s(entry))),
    "Suspended": Field(10, lambda _: duration(0)),
}
"""All fields of `sacct`, by name."""


def _columns(options: Options) -> list[Column]:
    # As in Slurm, the options add up.
    parts = [options.get("format", "")]
    if "brief" in options:
        parts.append("JobID,State,ExitCode")
    if "long" in options:
        parts.append(LONG)

    text = ",".join(parts) or DEFAULT
    if text.upper() == "ALL":
        text = ",".join(sorted(FIELDS, key=str.lower))
    widths = {name: field.width for name, field in FIELDS.items()}
    return [parse_column(item.strip(), widths, "sacct") for item in text.split(",") if item.strip()]


def parse_column(item: str, widths: Mapping[str, int], command: str) -> Column:
    """Read `NAME[%[-]WIDTH]`. Any beginning of a name will do, and means the first name that has it."""
    prefix, _, width = item.partition("%")
    names = [name for name in widths if name.lower().startswith(prefix.lower())]
    if not names or not re.fullmatch(r"(-?\d{1,4})?", width):
        raise InvalidInput(f'Invalid field requested: "{prefix}"; see: {command} --helpformat')

    name = min(names, key=str.lower)
    signed_width = int(width or widths[name])
    return Column(name, abs(signed_width), aligns_left=signed_width < 0)


def _cells_by_step(
    entry: ListingEntry, steps: Sequence[JobStep], unit: str, *, with_steps: bool
) -> dict[str, dict[str, object]]:
    """Return a job's lines by the ids of their steps, its own by an empty one. Each has the cells that replace those of
    FIELDS."""
    lines: dict[str, dict[str, object]] = {"": {}}
    if steps:
        lines[""]["DerivedExitCode"] = max((step.record.exit_code for step in steps), key=natural)
    if not with_steps:
        return lines

    blanks: dict[str, object] = dict.fromkeys(JOB_FIELDS, "")
    if entry.has_started and has_script(entry):
        lines[BATCH] = blanks | script_cells(entry, steps, unit)
    for step in steps:
        lines[step.step_id] = blanks | step_cells(step, unit)
    return lines


def _cell(name: str, entry: ListingEntry, cells: Mapping[str, object], options: Options) -> str:
    value = cells[name] if name in cells else FIELDS[name].value(entry)
    text = formats.text_of(value)
    if name in ("ReqMem", "ReqTRES", "AllocTRES") and options.keys() & {"units", "noconvert"}:
        return formats.convert_sizes(text, options.get("units", "m").lower())
    return text


async def read_jobs(
    client: Client, ids: Sequence[JobId], age_s: int | None, needs_history: bool, own: bool = False
) -> list[SlurmJobRow]:
    """Return the jobs with their ended tasks. Only the history knows what those have used."""
    jobs = await cluster.read_jobs(client, ids, age_s, runs=True, sandboxes=True, own=own)
    if needs_history:
        await _add_history(client, jobs)
    return jobs


async def _add_history(client: Client, jobs: Sequence[SlurmJobRow]) -> None:
    with contextlib.suppress(InvalidInput):  # the cluster keeps no history
        await _add_runs(client, [job for job in jobs if any(entry.state not in LIVE for entry in job.entries)])


async def _add_runs(client: Client, jobs: Sequence[SlurmJobRow]) -> None:
    by_id = {framework_id: job for job in jobs for framework_id in job.framework_ids}
    for ids in id_lists(list(by_id)):
        async for rows in read_pages(client, QueryHistory(new_id(), "tasks", {"framework_id": ids})):
            for row in rows:
                run = TaskAttempt._make(row[key] or 0 for key in _HISTORY_KEYS)
                job = by_id[row["framework_id"]]
                job.add_runs([run])
                if row["framework_id"] != job.framework_id:
                    job.earlier_containers[run.container_id] = row["framework_id"]


def _read_period_s(options: Options, ids: Sequence[JobId]) -> tuple[int, float]:
    since_s = 0
    if "starttime" in options or not ids:
        since_s = cluster.unix_time_s(options.get("starttime", "today"))
    until_s = math.inf
    if options.get("endtime", "now") != "now":
        until_s = cluster.unix_time_s(options["endtime"])
    return since_s, until_s


def _read_candidates(client: Client, options: Options, ids: Sequence[JobId]) -> AsyncIterator[list[SlurmJobRow]]:
    since_s, _ = _read_period_s(options, ids)

    # The leader only preselects, with a minute to spare.
    age_s = None
    if not ids:
        age_s = max(0, int(time.time()) - since_s) + 60
    is_own = not ids and not options.keys() & {"allusers", "user"}
    return cluster.read_job_pages(client, ids, age_s, runs=True, sandboxes=True, own=is_own)


def _select_entries(options: Options, ids: Sequence[JobId], jobs: Sequence[SlurmJobRow]) -> list[ListingEntry]:
    """Return the entries that pass the filters, and that waited or ran between `--starttime` and `--endtime`."""
    since_s, until_s = _read_period_s(options, ids)
    filters = dict(options)
    if not ids and "allusers" not in options:
        filters.setdefault("user", cluster.user_name())

    entries = [part for entry in cluster.entries_of(jobs, ids) for part in entry.by_component()]
    entries = formats.filter_entries(entries, filters, options.get("state", "all"), expands="array" in options)
    return [entry for entry in entries if _overlaps(entry, since_s, until_s) and _has_wanted_size(entry, options)]


def _has_wanted_size(entry: ListingEntry, options: Options) -> bool:
    for name, count in (("nnodes", len(entry.job.request.layout)), ("ncpus", formats.cpus(entry))):
        if name in options:
            least, _, most = options[name].partition("-")
            if not parse_count(least, name, least=0) <= count <= parse_count(most or least, name, least=0):
                return False

    # As in Slurm, the minimum alone asks for exactly that limit, and the maximum alone for nothing.
    if "timelimit-min" not in options:
        return True
    shortest = options["timelimit-min"]
    longest = options.get("timelimit-max", shortest)
    return parse_time_limit(shortest) <= entry.job.limit_s <= parse_time_limit(longest)


def _overlaps(entry: ListingEntry, since_s: float, until_s: float) -> bool:
    end_s = ended_s(entry) or math.inf
    return entry.job.request.submitted_s <= until_s and end_s >= since_s


class _Listing:
    """The lines of one `sacct`. Each page of jobs becomes text at once, so memory does not grow with the listing."""

    def __init__(self, options: Options) -> None:
        self.columns = _columns(options)
        self._options = options
        self._ids = parse_step_ids(options.get("jobs", ""))
        self._job_ids = [named.job for named in self._ids]
        self._unit = read_choice(options, "units", "k", "m", "g", "t", "p")
        self._with_steps = "allocations" not in options
        names = {column.name for column in self.columns}
        self._needs_steps = self._with_steps or "DerivedExitCode" in names
        self._needs_history = self._needs_steps or "nodelist" in options or not names.isdisjoint(RUN_FIELDS)
        #: The last entries whose hosts may know steps. They are asked once all jobs are known.
        self._with_hosts: dict[Place, ListingEntry] = {}
        self._named_jobs: list[SlurmJobRow] = []

    async def read_jobs(self, client: Client, spool: Spool) -> None:
        """Put the lines of all jobs into the spool, without their numbered steps."""
        is_registry = True
        async for jobs in _read_candidates(client, self._options, self._job_ids):
            if self._needs_history:
                await _add_history(client, jobs)
            if self._ids:
                self._named_jobs += jobs
            self._add_page(spool, jobs, is_registry)
            is_registry = False
            for job in jobs:
                job.forget_entries()

    def _add_page(self, spool: Spool, jobs: Sequence[SlurmJobRow], is_registry: bool) -> None:
        # As in `newest_of`, a continuation counts for its job, and of two rows of one job the history's.
        versions = {job.number: 2 * id_number(job.framework_id) + (not is_registry) for job in jobs}
        entries = {
            Place(entry.job.number, versions[entry.job.number], position): entry
            for position, entry in enumerate(_select_entries(self._options, self._job_ids, jobs))
        }
        unlisted = versions.keys() - {place.number for place in entries}
        spool.add((Place(number, versions[number], 0), "") for number in unlisted)
        spool.add((place, self._format(entry, ())) for place, entry in entries.items())

        if self._needs_steps:
            found = self._with_hosts | {place: entry for place, entry in entries.items() if may_have_steps(entry)}
            last = islice(
                filter(spool.is_newest, sorted(found, reverse=True)), MAX_JOBS + 1
            )  # one more, for the warning
            self._with_hosts = {place: found[place] for place in sorted(last)}

    def add_steps(self, spool: Spool) -> None:
        """Replace the lines of the jobs whose hosts know numbered steps."""
        steps = read_steps(list(self._with_hosts.values()))
        with_steps = ((place, entry) for place, entry in self._with_hosts.items() if steps.get(entry.id))
        spool.add((place, self._format(entry, steps[entry.id])) for place, entry in with_steps)

    def _format(self, entry: ListingEntry, steps: Sequence[JobStep]) -> str:
        # An id may name a step, as in `7.batch`. Then only that line of its job is printed.
        names_steps = any(named.step_id for named in self._ids)
        text = ""
        for step_id, cells in _cells_by_step(entry, steps, self._unit, with_steps=self._with_steps).items():
            if not names_steps or any(named.names(entry, step_id) for named in self._ids):
                texts = [_cell(column.name, entry, cells, self._options) for column in self.columns]
                text += f"{_format_line(texts, self.columns, self._options)}\n"
        return text

    async def refuse_forgotten(self, client: Client) -> None:
        await refuse_forgotten(client, self._named_jobs, self._job_ids)


def main(options: Options, words: list[str]) -> None:
    """List jobs: the user's since midnight, unless the options say otherwise."""
    cluster.refuse_words(words)
    if "helpformat" in options:
        print(*sorted(FIELDS), sep="\n")
        return

    listing = _Listing(options)
    with open_spool() as spool:
        cluster.connection().ask(lambda client: listing.read_jobs(client, spool))
        listing.add_steps(spool)
        print_table([], listing.columns, options)
        sys.stdout.writelines(spool.texts())
    cluster.connection().ask(listing.refuse_forgotten)


def print_table(lines: list[list[str]], columns: Sequence[Column], options: Options) -> None:
    """Print cells in their columns, or with delimiters."""
    if "noheader" in options:
        header = []
    elif _is_parsable(options):
        header = [[column.name for column in columns]]
    else:
        header = [[column.name[: column.width] for column in columns], ["-" * column.width for column in columns]]

    for cells in (*header, *lines):
        print(_format_line(cells, columns, options))


def _format_line(cells: Sequence[str], columns: Sequence[Column], options: Options) -> str:
    if _is_parsable(options):
        return formats.parsable_line(cells, options)
    return "".join(f"{column.fit(cell)} " for column, cell in zip(columns, cells, strict=True))


def _is_parsable(options: Options) -> bool:
    return "parsable" in options or "parsable2" in options
