"""Slurm's command `seff`, which reports how much of its CPUs and memory a job has used."""

import time
from functools import partial

from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.known_options.queries import SEFF
from mesos_actor.features.slurm.listing import LIVE, JobId, ListingEntry, parse_ids
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.shell import cluster, formats, sacct
from mesos_actor.features.slurm.shell.ended import refuse_forgotten
from mesos_actor.features.slurm.shell.formats import duration
from mesos_actor.protocol.errors import InvalidInput, NotFound

OPTIONS = SEFF
"""The options that `seff` takes."""
HISTORY_LAG_S = 5
"""How long after a job's end `seff` waits for the history to record the job's use."""
POLL_INTERVAL_S = 0.3
"""The interval at which the history is polled for the job's use."""


def _size(size_bytes: float) -> str:
    amount = size_bytes / (1 << 20)
    for unit in ("MB", "GB"):
        if amount < 1_024:
            return f"{amount:.2f} {unit}"
        amount /= 1_024
    return f"{amount:.2f} TB"


def _percent(part: float, whole: float) -> str:
    return f"{part / whole:.2%}" if whole else "0.00%"


def _is_measured(entry: ListingEntry) -> bool:
    return bool(entry.runs) and all(run.cpu_time_ms or run.memory_peak_bytes for run in entry.runs)


def _describe_job(entry: ListingEntry) -> list[str]:
    request = entry.job.request
    lines = [f"Job ID: {entry.raw_id}"]
    if request.array:
        lines.append(f"Array Job ID: {entry.id}")
    lines += [f"Cluster: {CLUSTER_NAME}", f"User/Group: {entry.job.user}/{request.account or entry.job.user}"]

    if entry.state in LIVE:
        lines.append(f"State: {entry.state}")
    else:
        lines.append(f"State: {entry.state} (exit code {entry.exit_code.partition(':')[0]})")

    if formats.cpus(entry) == 1:
        return [*lines, "Cores: 1"]
    nodes = len(request.layout)
    return [*lines, f"Nodes: {nodes}", f"Cores per node: {formats.cpus(entry) // nodes}"]


def _describe_use(entry: ListingEntry) -> list[str]:
    if not entry.has_started:
        return [f"Efficiency not available for jobs in the {entry.state} state."]

    request = entry.job.request
    cpu_s = sum(run.cpu_time_ms for run in entry.runs) / 1_000
    peak_bytes = sum(run.memory_peak_bytes for run in entry.runs)
    requested_bytes = (request.mem_mib << 20) * len(request.layout)

    # Whole seconds would give a short job far more or less than it has used.
    now_us = entry.job.now_s * 1_000_000
    wall_s = max([0, *((run.ended_us or now_us) - run.started_us for run in entry.runs)]) / 1e6
    core_s = wall_s * formats.cpus(entry)

    lines = [
        f"CPU Utilized: {duration(round(cpu_s))}",
        f"CPU Efficiency: {_percent(cpu_s, core_s)} of {duration(round(core_s))} core-walltime",
        f"Job Wall-clock time: {duration(round(wall_s))}",
        f"Memory Utilized: {_size(peak_bytes)}",
        f"Memory Efficiency: {_percent(peak_bytes, requested_bytes)} of {_size(requested_bytes)}",
    ]
    if entry.state in LIVE:
        lines.append(f"WARNING: Efficiency statistics may be misleading for {entry.state} jobs.")
    elif not _is_measured(entry):
        lines.append("WARNING: The cluster's history lacks the use of this job.")
    return lines


def _read_entry(job_id: JobId) -> ListingEntry:
    """As in Slurm, the id of an array means its last task. Raises NotFound."""
    while True:
        jobs = cluster.connection().ask(lambda client: sacct.read_jobs(client, [job_id], None, needs_history=True))
        entries = cluster.entries_of(jobs, [job_id])
        if not entries:
            cluster.connection().ask(partial(refuse_forgotten, jobs=jobs, ids=[job_id]))
            raise NotFound("Job not found.")

        entry = max(entries, key=lambda entry: entry.indexes[-1])
        entry = entry._replace(indexes=entry.indexes[-1:])
        ended_s = max((run.ended_us for run in entry.runs), default=0) // 1_000_000
        if _is_measured(entry) or abs(entry.job.now_s - ended_s) > HISTORY_LAG_S:
            return entry
        time.sleep(POLL_INTERVAL_S)


def main(_options: Options, words: list[str]) -> None:
    """Report on one job."""
    ids = parse_ids(" ".join(words))
    if len(ids) != 1 or len(ids[0].indexes or ()) > 1:
        raise InvalidInput("give one job, as in: seff 7, or seff 7_3")

    entry = _read_entry(ids[0])
    for line in (*_describe_job(entry), *_describe_use(entry)):
        print(formats.text_of(line))
