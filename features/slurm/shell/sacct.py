"""`sacct`. States come from the leader, without delay; the history adds what the leader has forgotten of the tasks."""

from __future__ import annotations

import contextlib
import os
import re
import time
from collections.abc import Callable, Iterator, Sequence

from ....protocol.errors import InvalidInput
from ....protocol.messages.history import QueryHistory
from ....runtime.client import Client, new_id
from ..allocation import CLUSTER_NAME
from ..listing import CANCELLED, LIVE, Entry, Job, JobId, Run, parse_ids
from ..options import Options, one_of
from . import cluster, formats
from .formats import date, duration, elapsed_s, ended_s, started_s

OPTIONS = """accounts|A= allclusters|L allocations|X allusers|a array brief|b clusters|M= cluster= delimiter= endtime|E=
    fields= format|o= helpformat|e jobs|j= local name= noconvert nodelist|N= noheader|n parsable|p parsable2|P
    partition|r= starttime|S= state|s= units= user|u="""
DEFAULT = "JobID,JobName,Partition,Account,AllocCPUS,State,ExitCode"
MAX_IDS = 100
"""Of one query of the history."""
_OF_HISTORY = ("task_id", "hostname", "cpus_milli", "launched_us", "ended_us", "cpu_time_ms", "memory_peak_bytes")


def _resources(entry: Entry) -> str:
    request = entry.job.request
    nodes = len(entry.job.request.layout)
    gpus = f",gres/gpu={request.gpus * nodes}" * bool(request.gpus)
    return f"cpu={formats.cpus(entry)}{gpus},mem={formats.size(request.mem_mib * nodes)},node={nodes}"


def _cpu_time(entry: Entry) -> str:
    seconds, ms = divmod(sum(run.cpu_time_ms for run in entry.runs), 1_000)
    return f"{duration(seconds)[3:]}.{ms:03}" if seconds + ms > 0 and seconds < 3_600 else duration(seconds)


Fields = dict[str, tuple[int, Callable[[Entry], object]]]
"""Header -> (width, negative for a column that is aligned left; value)."""
OF_JOBS: Fields = {
    "User": (9, lambda one: one.job.request.user),
    "Partition": (10, lambda one: one.job.request.partition),
    "QOS": (10, lambda one: one.job.request.variables.get("SLURM_JOB_QOS", "normal")),
    "Comment": (14, lambda one: one.job.request.comment),
    "WorkDir": (20, lambda one: one.job.request.directory),
    "Timelimit": (10, formats.limit),
    "TimelimitRaw": (12, lambda one: one.job.limit_s // 60 or "UNLIMITED"),
    "ReqMem": (10, lambda one: formats.size(one.job.request.mem_mib * len(one.job.request.layout))),
    "ReqTRES": (10, _resources),
    "Reason": (22, lambda one: one.reason if one.state in LIVE else "None"),
}
"""These are empty in the line of a step."""
OF_RUNS: Fields = {
    "NodeList": (15, lambda one: formats.nodes(one) or "None assigned"),
    "Start": (19, lambda one: date(started_s(one), "Unknown" if one.state in LIVE else "None")),
    "End": (19, lambda one: date(ended_s(one))),
    "Elapsed": (10, lambda one: duration(elapsed_s(one))),
    "ElapsedRaw": (10, elapsed_s),
    "CPUTime": (10, lambda one: duration(elapsed_s(one) * formats.cpus(one))),
    "CPUTimeRAW": (10, lambda one: elapsed_s(one) * formats.cpus(one)),
    "TotalCPU": (10, _cpu_time),
    "MaxRSS": (10, lambda one: max((run.memory_peak_bytes for run in one.runs), default=0)),
}
"""These need the history."""
FIELDS: Fields = OF_JOBS | OF_RUNS
FIELDS |= {
    "JobID": (-12, lambda one: one.id),
    "JobIDRaw": (-12, lambda one: one.raw_id),
    "JobName": (10, lambda one: one.job.request.name),
    "Account": (10, lambda one: one.job.request.account),
    "Cluster": (10, lambda _: CLUSTER_NAME),
    "State": (10, lambda one: CANCELLED if one.state == "COMPLETING" else one.state),
    "ExitCode": (8, lambda one: one.exit_code),
    "DerivedExitCode": (15, lambda one: one.exit_code),
    "Submit": (19, lambda one: date(one.job.request.submitted_s)),
    "NNodes": (8, lambda one: len(one.job.request.layout)),
    "NTasks": (8, lambda one: sum(one.job.request.layout)),
    "AllocTRES": (10, lambda one: _resources(one) if one.has_started else ""),
    **dict.fromkeys(("AllocCPUS", "NCPUS", "ReqCPUS"), (10, formats.cpus)),
}


def _columns(text: str) -> Iterator[tuple[str, int, bool]]:
    """Yield each field's header, width, and whether it is aligned left. Any beginning of a name will do."""
    for word, _, width in (item.strip().partition("%") for item in text.split(",") if item.strip()):
        names = sorted((name for name in FIELDS if name.lower().startswith(word.lower())), key=len)
        if not names or not re.fullmatch(r"(-?\d{1,4})?", width):
            raise InvalidInput(f'Invalid field requested: "{word}"; see: sacct --helpformat')
        usual = FIELDS[names[0]][0]
        yield names[0], abs(int(width or usual)), (usual < 0 and not width) or width.startswith("-")


def _cell(name: str, entry: Entry, is_step: bool, unit: str) -> str:
    value = FIELDS[name][1](entry)
    step = "0" if entry.job.request.is_attended else "batch"
    if name == "MaxRSS":
        amount = int(str(value)) / 1_024 ** (1 + "kmg".index(unit))
        return f"{amount:.{0 if unit == 'k' else 2}f}{unit.upper()}" if is_step and amount else ""
    if is_step and name in ("JobID", "JobIDRaw", "JobName"):
        return f"{value}.{step}" if name != "JobName" else step if step == "batch" else formats.text_of(value)
    return "" if is_step and name in OF_JOBS else formats.text_of(value)


async def _read(client: Client, ids: Sequence[JobId], age_s: int | None, needs_history: bool) -> list[Job]:
    jobs = await cluster.read_jobs(client, ids, age_s, runs=True)
    ended = {
        job.framework_id: job for job in jobs if needs_history and any(one.state not in LIVE for one in job.entries)
    }
    names = list(ended)
    with contextlib.suppress(InvalidInput):  # the cluster keeps no history
        for start in range(0, len(names), MAX_IDS):
            match = {"framework_id": ",".join(names[start : start + MAX_IDS])}
            after = ""
            while True:
                rows, after = await client.page(QueryHistory(new_id(), "tasks", match, after=after))
                for row in rows:
                    ended[row["framework_id"]].add_runs([Run._make(row[name] or 0 for name in _OF_HISTORY)])
                if not after:
                    break
    return jobs


def main(options: Options, words: list[str]) -> None:
    """List jobs: the user's since midnight, unless the options say otherwise."""
    cluster.refuse_words(words)
    if "helpformat" in options:
        print(*sorted(FIELDS), sep="\n")
        return
    text = "JobID,State,ExitCode" if "brief" in options else os.environ.get("SACCT_FORMAT", DEFAULT)
    columns = list(_columns(options.get("format", options.get("fields", text))))
    ids = parse_ids(re.sub(r"\.\w+", "", options.get("jobs", "")))
    unit = one_of(options, "units", "k", "m", "g")
    since_s = cluster.unix_time_s(options.get("starttime", "today")) if "starttime" in options or not ids else 0
    until_s = cluster.unix_time_s(options["endtime"]) if options.get("endtime", "now") != "now" else 1 << 62
    age_s = max(0, int(time.time()) - since_s) + 60 if since_s else None
    needs_history = any(name in OF_RUNS for name, _, _ in columns) or "nodelist" in options
    jobs = cluster.connection().ask(lambda client: _read(client, ids, age_s, needs_history))
    options |= {"account": options["accounts"]} if "accounts" in options else {}
    options = options if ids or "allusers" in options else {"user": cluster.user_name()} | options
    entries = formats.chosen(cluster.entries_of(jobs, ids), options, options.get("state", "all"), "array" in options)
    entries = [
        one for one in entries if one.job.request.submitted_s <= until_s and (ended_s(one) or since_s) >= since_s
    ]
    lines = [[name for name, _, _ in columns]] * ("noheader" not in options)
    steps = set(re.findall(r"\.(\w+)", options.get("jobs", "")))
    for one in entries:
        step = "0" if one.job.request.is_attended else "batch"
        has_step = one.has_started and "allocations" not in options and (not steps or step in steps)
        kinds = [False] * (not steps) + [True] * has_step
        lines += ([_cell(name, one, is_step, unit) for name, _, _ in columns] for is_step in kinds)
    _print(lines, columns, options)


def _print(lines: list[list[str]], columns: Sequence[tuple[str, int, bool]], options: Options) -> None:
    if "parsable" in options or "parsable2" in options:
        delimiter = options.get("delimiter", "|")
        for cells in lines:
            print(delimiter.join(cells) + delimiter * ("parsable2" not in options))
        return
    if "noheader" not in options:
        lines[0] = [name[:width] for name, width, _ in columns]
        lines.insert(1, ["-" * width for _, width, _ in columns])
    for cells in lines:
        for cell, (_, width, is_left) in zip(cells, columns, strict=True):
            cut = cell if len(cell) <= width else f"{cell[: max(0, width - 1)]}+"
            print(cut.ljust(width) if is_left else cut.rjust(width), end=" ")
        print()
