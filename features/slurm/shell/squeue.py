"""Slurm's command `squeue`, which lists the jobs that wait or run."""

import time

from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.known_options.fields import SQUEUE_CONSTANTS
from mesos_actor.features.slurm.known_options.queries import SQUEUE
from mesos_actor.features.slurm.listing import COMPLETED, COMPLETING, LIVE, RUNNING, STATES, ListingEntry, parse_ids
from mesos_actor.features.slurm.options import BadOption, Options
from mesos_actor.features.slurm.shell import cluster, formats
from mesos_actor.features.slurm.shell.commands import UnknownJob
from mesos_actor.features.slurm.shell.formats import (
    NULL,
    Field,
    Format,
    date,
    duration,
    elapsed_s,
    end_s,
    gres,
    priority,
    scheduled_nodes,
    start_s,
)
lazy from mesos_actor.features.slurm.shell.reports.queue_json import print_jobs
lazy from mesos_actor.features.slurm.shell.steps.lines import print_queue

OPTIONS = SQUEUE
"""The options that `squeue` takes."""
SHORT = "%.18i %.9P %.8j %.8u %.2t %.10M %.6D %R"
"""The default format."""
LONG = "%.18i %.9P %.8j %.8u %.8T %.10M %.9l %.6D %R"
"""The format of `--long`."""
START = "%.18i %.9P %.8j %.8u %.2t %.19S %.6D %20Y %R"
"""The format of `--start`."""


def _time_left(entry: ListingEntry) -> str:
    if not entry.job.limit_s:
        return "UNLIMITED"
    return duration(max(0, entry.job.limit_s - elapsed_s(entry)), is_short=True)


def _of_component(entry: ListingEntry, value: object) -> object:
    return "N/A" if entry.job.component is None else value


def _nodes_or_reason(entry: ListingEntry) -> str:
    if entry.state in (RUNNING, COMPLETING, COMPLETED) or entry.reason == "None":
        return formats.nodes(entry)
    return f"({entry.reason})"


def _noted_field(letter: str, name: str, header: str, option: str, otherwise: str) -> Field[ListingEntry]:
    return Field(letter, name, header, lambda entry: entry.job.request.noted.get(option, otherwise))


def _variable_field(
    name: str, header: str, variable: str, otherwise: str = "N/A", prefix: str = ""
) -> Field[ListingEntry]:
    def value(entry: ListingEntry) -> str:
        text = entry.job.request.variables.get(variable)
        return prefix + text if text else otherwise

    return Field("", name, header, value)


def _oversubscribe(entry: ListingEntry) -> str:
    return "NO" if "exclusive" in entry.job.request.noted else "OK"


def _temporary_disk(entry: ListingEntry) -> str:
    tmp_mib = entry.job.request.tmp_mib
    return formats.size(tmp_mib) if tmp_mib else "0"


FIELDS = [
    Field[ListingEntry]("i", "JobArrayID", "JOBID", lambda entry: entry.id),
    Field[ListingEntry]("A", "JobID", "JOBID", lambda entry: entry.raw_id),
    Field[ListingEntry]("F", "ArrayJobID", "ARRAY_JOB_ID", lambda entry: entry.job.number),
    Field[ListingEntry]("K", "ArrayTaskID", "ARRAY_TASK_ID", formats.array_task_id),
    Field[ListingEntry]("j", "Name", "NAME", lambda entry: entry.job.request.name),
    Field[ListingEntry]("u", "UserName", "USER", lambda entry: entry.job.user),
    Field[ListingEntry]("P", "Partition", "PARTITION", lambda entry: entry.job.request.partition),
    Field[ListingEntry]("a", "Account", "ACCOUNT", lambda entry: entry.job.request.account or NULL),
    Field[ListingEntry]("q", "QOS", "QOS", formats.qos),
    Field[ListingEntry]("k", "Comment", "COMMENT", lambda entry: entry.comment or NULL),
    Field[ListingEntry]("o", "Command", "COMMAND", lambda entry: entry.job.request.command),
    Field[ListingEntry]("Z", "WorkDir", "WORK_DIR", lambda entry: entry.job.request.directory),
    Field[ListingEntry]("t", "StateCompact", "ST", lambda entry: STATES.get(entry.state, "F")),
    Field[ListingEntry]("T", "State", "STATE", lambda entry: entry.state),
    Field[ListingEntry]("r", "Reason", "REASON", lambda entry: entry.reason),
    Field[ListingEntry]("R", "ReasonList", "NODELIST(REASON)", _nodes_or_reason),
    Field[ListingEntry]("N", "NodeList", "NODELIST", formats.nodes),
    Field[ListingEntry]("B", "BatchHost", "EXEC_HOST", lambda entry: formats.batch_host(entry, otherwise="n/a")),
    Field[ListingEntry]("Y", "SchedNodes", "SCHEDNODES", scheduled_nodes),
    Field[ListingEntry]("D", "NumNodes", "NODES", lambda entry: len(entry.job.request.layout)),
    Field[ListingEntry]("C", "NumCPUs", "CPUS", formats.cpus),
    Field[ListingEntry]("c", "MinCpus", "MIN_CPUS", lambda entry: entry.job.request.cpus),
    Field[ListingEntry]("", "NumTasks", "TASKS", lambda entry: sum(entry.job.request.layout)),
    Field[ListingEntry]("m", "MinMemory", "MIN_MEMORY", lambda entry: formats.size(entry.job.request.mem_mib)),
    Field[ListingEntry]("b", "tres-per-node Gres", "TRES_PER_NODE", gres),
    Field[ListingEntry]("E", "Dependency", "DEPENDENCY", formats.dependency),
    Field[ListingEntry]("Q", "PriorityLong", "PRIORITY", priority),
    Field[ListingEntry]("p", "Priority", "PRIORITY", lambda entry: f"{priority(entry) / 0xFFFF_FFFF:.14f}"),
    Field[ListingEntry]("y", "Nice", "NICE", lambda entry: entry.job.nice),
    Field[ListingEntry]("M", "TimeUsed", "TIME", lambda entry: duration(elapsed_s(entry), is_short=True)),
    Field[ListingEntry]("l", "TimeLimit", "TIME_LIMIT", lambda entry: formats.limit(entry, is_short=True)),
    Field[ListingEntry]("L", "TimeLeft", "TIME_LEFT", _time_left),
    Field[ListingEntry]("V", "SubmitTime", "SUBMIT_TIME", lambda entry: date(entry.job.request.submitted_s)),
    Field[ListingEntry]("S", "StartTime", "START_TIME", lambda entry: date(start_s(entry), "N/A")),
    Field[ListingEntry]("e", "EndTime", "END_TIME", lambda entry: date(end_s(entry), "N/A")),
    Field[ListingEntry]("", "exit_code", "EXIT_CODE", lambda entry: entry.exit_code),
    Field[ListingEntry]("", "HetJobID", "HET_JOB_ID", lambda entry: _of_component(entry, entry.job.number)),
    Field[ListingEntry]("", "HetJobIDSet", "HET_JOB_ID_SET", lambda entry: _of_component(entry, entry.job.number)),
    Field[ListingEntry]("", "HetJobOffset", "HET_JOB_OFFSET", lambda entry: _of_component(entry, entry.job.component)),
    Field[ListingEntry]("", "RestartCnt", "RESTART_COUNT", lambda entry: entry.restarts),
    Field[ListingEntry]("", "StdOut", "STDOUT", lambda entry: formats.file(entry, 1)),
    Field[ListingEntry]("", "StdErr", "STDERR", lambda entry: formats.file(entry, 2)),
    Field[ListingEntry]("", "StdIn", "STDIN", lambda entry: formats.file(entry, 0)),
    Field[ListingEntry]("", "AccrueTime", "ACCRUE_TIME", lambda entry: date(formats.eligible_s(entry), "N/A")),
    Field[ListingEntry]("", "EligibleTime", "ELIGIBLE_TIME", lambda entry: date(formats.eligible_s(entry), "N/A")),
    Field[ListingEntry](
        "", "PendingTime", "PENDING_TIME", lambda entry: formats.waited_s(entry, entry.job.request.submitted_s)
    ),
    Field[ListingEntry]("", "AllocNodes", "ALLOC_NODES", lambda entry: entry.job.request.submit_host),
    Field[ListingEntry]("", "BatchFlag", "BATCH_FLAG", lambda entry: int(entry.job.request.is_batch)),
    Field[ListingEntry]("", "Cluster", "CLUSTER", lambda _: CLUSTER_NAME),
    Field[ListingEntry]("", "MaxCPUs", "MAX_CPUS", formats.cpus),
    Field[ListingEntry]("", "MaxNodes", "MAX_NODES", lambda entry: len(entry.job.request.layout)),
    Field[ListingEntry]("", "Requeue", "REQUEUE", lambda entry: int(entry.job.request.may_requeue)),
    Field[ListingEntry]("", "tres-alloc tres", "TRES_ALLOC", formats.resources),
    Field[ListingEntry]("d", "MinTmpDisk", "MIN_TMP_DISK", _temporary_disk),
    Field[ListingEntry]("h", "OverSubscribe", "OVER_SUBSCRIBE", _oversubscribe),
    _noted_field("f", "Feature", "FEATURES", "constraint", otherwise=NULL),
    _noted_field("n", "ReqNodes", "REQ_NODES", "nodelist", otherwise=""),
    _noted_field("x", "ExcNodes", "EXC_NODES", "exclude", otherwise=""),
    _noted_field("w", "WCKey", "WCKEY", "wckey", otherwise=NULL),
    _variable_field("cpus-per-task", "CPUS_PER_TASK", "SLURM_CPUS_PER_TASK", otherwise="1"),
    _variable_field("NTPerNode", "NTASKS_PER_NODE", "SLURM_NTASKS_PER_NODE", otherwise="0"),
    _variable_field("cpus-per-tres", "CPUS_PER_TRES", "SLURM_CPUS_PER_GPU", prefix="gres:gpu:"),
    _variable_field("mem-per-tres", "MEM_PER_TRES", "SLURM_MEM_PER_GPU", prefix="gres:gpu:"),
    _variable_field("tres-per-job", "TRES_PER_JOB", "SLURM_GPUS", prefix="gres:gpu:"),
    _variable_field("tres-per-task", "TRES_PER_TASK", "SLURM_GPUS_PER_TASK", prefix="gres:gpu:"),
    *map(formats.constant_field, SQUEUE_CONSTANTS),
]
"""The columns that a format of `squeue` can name."""
_UNCONVERTED_FIELDS = [
    *FIELDS,
    Field[ListingEntry]("m", "MinMemory", "MIN_MEMORY", lambda entry: f"{entry.job.request.mem_mib}M"),
]
"""The columns for `--noconvert`. Of two fields with one name, the later counts."""


def _default_format(options: Options) -> str:
    if "long" in options:
        return LONG
    if "start" in options:
        return START
    return SHORT


def _wanted_states(options: Options) -> str:
    if "states" in options:
        return options["states"]
    if "start" in options:
        return "PD"
    return ",".join(LIVE)


def main(options: Options, words: list[str]) -> None:
    """List the jobs that wait or run."""
    if "me" in options:
        options["user"] = cluster.user_name()
    if options.keys() >= {"json", "steps"}:
        raise BadOption("--json lists only jobs; for steps, use --format")
    if "steps" in options:
        print_queue(options, words)
        return

    cluster.refuse_words(words)
    fields = _UNCONVERTED_FIELDS if "noconvert" in options else FIELDS
    table = Format(fields, options, _default_format(options))
    ids = parse_ids(options.get("jobs", ""))

    age_s = cluster.COMPLETING_AGE_S
    if ids or "states" in options:
        age_s = cluster.MIN_JOB_AGE_S
    is_own = "user" in options and cluster.own_names().issuperset(options["user"].split(","))
    jobs = cluster.connection().ask(
        lambda client: cluster.read_jobs(client, ids, age_s, runs="states" in options, places=True, own=is_own)
    )

    # As in Slurm, an unknown id is an error only if it stands alone.
    entries = cluster.entries_of(jobs, ids)
    if not entries and len(ids) == 1:
        raise UnknownJob(cluster.INVALID_ID)

    entries = [part for entry in entries for part in entry.by_component()]
    entries = formats.filter_entries(entries, options, _wanted_states(options), expands="array" in options)
    default_order = "S,-Q" if "start" in options else "P,t,-Q"
    entries = table.sorted(entries, options.get("sort", default_order))
    if "json" in options:
        print_jobs(entries)
        return

    has_header = "noheader" not in options
    if has_header and options.keys() & {"long", "iterate"}:
        print(time.strftime("%a %b %d %H:%M:%S %Y"))
    table.print(entries, has_header)
