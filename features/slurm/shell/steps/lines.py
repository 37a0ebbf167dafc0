"""The lines of steps in `sacct`, `squeue --steps` and `scontrol show step`."""

from collections.abc import Sequence

from mesos_actor.features.slurm.allocation import CLUSTER_NAME
from mesos_actor.features.slurm.known_options.fields import STEP_CONSTANTS
from mesos_actor.features.slurm.listing import ListingEntry
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.shell import formats
from mesos_actor.features.slurm.shell.formats import NULL, Field, Format, cpu_time, date, duration, memory
from mesos_actor.features.slurm.shell.steps.records import JobStep, parse_step_ids, read_running_steps, script_step
from mesos_actor.protocol.errors import NotFound

SQUEUE_FORMAT = "%.15i %.8j %.9P %.8u %.9M %N"
"""The default format of `squeue --steps`."""


def _resources(step: JobStep) -> str:
    record = step.record
    items = [f"cpu={record.cpus}"]
    if record.gpus:
        items.append(f"gres/gpu={record.gpus}")
    items.append(f"mem={formats.size(step.entry.job.request.mem_mib * record.node_count)}")
    items.append(f"node={record.node_count}")
    return ",".join(items)


def _shape_cells(step: JobStep) -> dict[str, object]:
    record = step.record
    return {
        "JobID": step.id,
        "JobIDRaw": f"{step.entry.raw_id}.{step.step_id}",
        "JobName": record.name,
        "NodeList": record.nodes,
        "NTasks": record.tasks,
        **dict.fromkeys(("NNodes", "AllocNodes", "ReqNodes"), record.node_count),
        **dict.fromkeys(("NCPUS", "AllocCPUS", "ReqCPUS"), record.cpus),
        **dict.fromkeys(("Submit", "Eligible", "Start"), date(record.started_s)),
        "AllocTRES": _resources(step),
        "End": date(record.ended_s),
        "Elapsed": duration(step.elapsed_s),
        "ElapsedRaw": step.elapsed_s,
        "CPUTime": duration(step.elapsed_s * record.cpus),
        "CPUTimeRAW": step.elapsed_s * record.cpus,
        "DerivedExitCode": "",
    }


def _usage(cpu_ms: int, rss_bytes: int, unit: str) -> str:
    if not (cpu_ms or rss_bytes):  # it has not been measured
        return ""
    return f"cpu={duration(cpu_ms // 1_000)},mem={memory(rss_bytes, unit)}"


def script_cells(entry: ListingEntry, steps: Sequence[JobStep], unit: str) -> dict[str, object]:
    """Return the cells of `sacct` in which the line of a job's script differs from the job's."""
    job_ms = sum(run.cpu_time_ms for run in entry.runs)
    steps_ms = sum(step.record.user_ms + step.record.system_ms for step in steps)
    script_ms = max(0, job_ms - steps_ms)
    peak_bytes = max((run.memory_peak_bytes for run in entry.runs), default=0)
    return _shape_cells(script_step(entry)) | {
        "TotalCPU": cpu_time(script_ms),
        "AveCPU": duration(script_ms // 1_000),
        **dict.fromkeys(("TRESUsageInAve", "TRESUsageInTot"), _usage(script_ms, peak_bytes, unit)),
        "MaxRSS": memory(peak_bytes, unit),
        "AveRSS": memory(peak_bytes, unit),
    }


def step_cells(step: JobStep, unit: str) -> dict[str, object]:
    """Return the cells of `sacct` in which the line of a numbered step differs from its job's."""
    record = step.record
    total_ms = record.user_ms + record.system_ms
    cells = _shape_cells(step) | {
        "State": record.state,
        "ExitCode": record.exit_code,
        "TotalCPU": cpu_time(total_ms),
        "UserCPU": cpu_time(record.user_ms),
        "SystemCPU": cpu_time(record.system_ms),
    }
    if not record.max_rss_node:  # it has not ended, or no task has reported
        return cells

    return cells | {
        "AveCPU": duration(total_ms // max(1, record.tasks) // 1_000),
        "AveRSS": memory(record.average_rss_bytes, unit),
        "MaxRSS": memory(record.max_rss_bytes, unit),
        "TRESUsageInAve": _usage(total_ms // max(1, record.tasks), record.average_rss_bytes, unit),
        "TRESUsageInTot": _usage(total_ms, record.average_rss_bytes * record.tasks, unit),
        "MaxRSSNode": record.max_rss_node,
        "MaxRSSTask": record.max_rss_task,
    }


def _limit(step: JobStep, *, is_short: bool = True) -> str:
    if not step.record.limit_s:
        return "UNLIMITED"
    return duration(step.record.limit_s, is_short)


def _gres(step: JobStep) -> str:
    if not step.record.gpus:
        return NULL
    return f"gres:gpu:{step.record.gpus}"


SQUEUE_FIELDS = [
    Field[JobStep]("i", "StepID", "STEPID", lambda step: step.id),
    Field[JobStep]("j", "StepName Name", "NAME", lambda step: step.record.name),
    Field[JobStep]("P", "Partition", "PARTITION", lambda step: step.entry.job.request.partition),
    Field[JobStep]("u", "UserName", "USER", lambda step: step.entry.job.user),
    Field[JobStep]("M", "TimeUsed", "TIME", lambda step: duration(step.elapsed_s, is_short=True)),
    Field[JobStep]("l", "TimeLimit", "TIME_LIMIT", _limit),
    Field[JobStep]("S", "StartTime", "START_TIME", lambda step: date(step.record.started_s)),
    Field[JobStep]("N", "Nodes NodeList", "NODELIST", lambda step: step.record.nodes),
    Field[JobStep]("A", "NumTasks", "TASKS", lambda step: step.record.tasks),
    Field[JobStep]("b", "tres-per-step tres-per-job Gres", "TRES_PER_JOB", _gres),
    Field[JobStep]("", "NumCPUs", "NUM_CPUS", lambda step: step.record.cpus),
    Field[JobStep]("", "JobID", "JOB_ID", lambda step: step.entry.raw_id),
    Field[JobStep]("", "ArrayJobID", "ARRAY_JOB_ID", lambda step: step.entry.job.number),
    Field[JobStep]("", "StepState", "STATE", lambda step: step.record.state),
    Field[JobStep]("", "Cluster", "CLUSTER", lambda _: CLUSTER_NAME),
    Field[JobStep]("", "ArrayTaskID", "ARRAY_TASK_ID", lambda step: formats.array_task_id(step.entry)),
    *map(formats.constant_field, STEP_CONSTANTS),
]
"""The columns that a format of `squeue --steps` can name."""


def print_queue(options: Options, words: Sequence[str]) -> None:
    """List the running steps, as `squeue --steps` does. Ids may also follow that option as words."""
    table = Format(SQUEUE_FIELDS, options, SQUEUE_FORMAT)
    ids = parse_step_ids(" ".join([options["steps"], *words]).strip() or options.get("jobs", ""))
    steps = read_running_steps(ids, options)
    table.print(table.sorted(steps, options.get("sort", "P,i")), has_header="noheader" not in options)


def describe_steps(text: str) -> list[list[dict[str, object]]]:
    """Return the records of `scontrol show step` for a list of ids. Raises NotFound."""
    steps = read_running_steps(parse_step_ids(text), {}, needs_all=True)
    if text and not steps:
        raise NotFound(f"Job step {text} not found")
    return [_describe_step(step) for step in steps]


def _describe_step(step: JobStep) -> list[dict[str, object]]:
    record = step.record
    request = step.entry.job.request
    limit = _limit(step, is_short=False)
    return [
        {"StepId": step.id, "UserId": step.entry.job.user, "StartTime": date(record.started_s), "TimeLimit": limit},
        {"State": record.state, "Partition": request.partition, "NodeList": record.nodes},
        {"Nodes": record.node_count, "CPUs": record.cpus, "Tasks": record.tasks, "Name": record.name},
        {"TRES": _resources(step)},
    ]
