"""Slurm's command `sstat`, which measures the running tasks of steps on their nodes, at the moment of the call."""

import sys
from collections.abc import Sequence
from itertools import groupby
from typing import NamedTuple

import msgspec

from mesos_actor.features.slurm.known_options.queries import SSTAT
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.shell import cluster, formats, sacct
from mesos_actor.features.slurm.shell.nodes.usage import STEP_NUMBER, TaskUsage
from mesos_actor.features.slurm.shell.steps.connections import node_command
from mesos_actor.features.slurm.shell.steps.records import BATCH, JobStep, StepId, parse_step_ids, read_running_steps
from mesos_actor.features.slurm.shell.steps.requests import find_tasks, read_output
from mesos_actor.protocol.errors import InvalidInput, MesosActorError
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import agent_of, read_usage
from mesos_actor.runtime.fan_out import fan_out
lazy from mesos_actor.protocol.rows.tasks import TaskRow

OPTIONS = SSTAT
"""The options that `sstat` takes."""
DEFAULT = """JobID MaxVMSize MaxVMSizeNode MaxVMSizeTask AveVMSize MaxRSS MaxRSSNode MaxRSSTask AveRSS MaxPages
    MaxPagesNode MaxPagesTask AvePages MinCPU MinCPUNode MinCPUTask AveCPU NTasks AveCPUFreq ReqCPUFreqMin ReqCPUFreqMax
    ReqCPUFreqGov ConsumedEnergy MaxDiskRead MaxDiskReadNode MaxDiskReadTask AveDiskRead MaxDiskWrite MaxDiskWriteNode
    MaxDiskWriteTask AveDiskWrite TRESUsageInAve TRESUsageInMax TRESUsageInMaxNode TRESUsageInMaxTask TRESUsageInMin
    TRESUsageInMinNode TRESUsageInMinTask TRESUsageInTot TRESUsageOutAve TRESUsageOutMax TRESUsageOutMaxNode
    TRESUsageOutMaxTask TRESUsageOutMin TRESUsageOutMinNode TRESUsageOutMinTask TRESUsageOutTot"""
"""The default columns."""
PID_FORMAT = "JobID Nodelist Pids"
"""The columns of `--pidformat`."""
WIDTHS = {
    **{name: sacct.FIELDS[name].width for name in (*DEFAULT.split(), "ConsumedEnergyRaw", "ReqCPUFreq")},
    "Nodelist": 20,
    "Pids": 20,
}
"""The fields of `sstat`, each with its width."""
_TRES_NAMES = {"CPU": "cpu", "DiskRead": "fs/disk", "RSS": "mem", "Pages": "pages", "VMSize": "vmem"}


class Sample(NamedTuple):
    """A measurement of one task of a step, with the node on which the task runs."""

    node: str
    usage: TaskUsage


async def _measure_script(client: Client, task: TaskRow) -> list[Sample]:
    """The agent measures the job's first node as a whole."""
    rows = await read_usage(client, agent_of(task))
    if rows is None:
        raise MesosActorError(f"{task['hostname']} did not answer; try again")

    for row in rows:
        if row["container_id"] == task["container_id"]:
            amounts = {"CPU": row["cpu_time_ms"], "RSS": row.get("memory_peak_bytes") or row["rss_bytes"]}
            return [Sample(task["hostname"], TaskUsage(0, [], amounts))]
    return []


async def _measure_node(client: Client, task: TaskRow, step: JobStep) -> list[Sample]:
    output = await read_output(client, task, node_command("usage", {STEP_NUMBER: step.step_id}))
    try:
        usages = msgspec.json.decode(output, type=list[TaskUsage])
    except msgspec.DecodeError:
        raise MesosActorError(f"step {step.id} was not measured on {task['hostname']}; it may have ended") from None
    return [Sample(task["hostname"], usage) for usage in usages]


async def _measure(client: Client, step: JobStep) -> list[Sample]:
    tasks = await find_tasks(client, step)
    if step.step_id == BATCH:
        return await _measure_script(client, tasks[0])

    by_node = await fan_out(tasks, lambda task: _measure_node(client, task, step))
    return [sample for samples in by_node for sample in samples]


def _format_amount(name: str, amount: int, options: Options) -> str:
    if name == "CPU":
        return formats.duration(amount // 1_000)
    if name in ("RSS", "VMSize") and "noconvert" not in options:
        return f"{amount >> 10}K"
    return str(amount)


def _summarize(step: JobStep, nodes: str, samples: Sequence[Sample], options: Options) -> dict[str, object]:
    """Return the cells of one line."""
    pids = ",".join(str(pid) for sample in samples for pid in sample.usage.pids)
    cells: dict[str, object] = {"JobID": step.id, "Nodelist": nodes, "NTasks": len(samples), "Pids": pids}
    for name in (*_TRES_NAMES, "DiskWrite"):
        measured = [sample for sample in samples if name in sample.usage.amounts]
        amounts = [sample.usage.amounts[name] for sample in measured]
        if not amounts:
            continue

        cells[f"Tot{name}"] = _format_amount(name, sum(amounts), options)
        cells[f"Ave{name}"] = _format_amount(name, sum(amounts) // len(amounts), options)
        for extreme, amount in (("Min", min(amounts)), ("Max", max(amounts))):
            sample = measured[amounts.index(amount)]
            cells[f"{extreme}{name}"] = _format_amount(name, amount, options)
            cells[f"{extreme}{name}Node"] = sample.node
            cells[f"{extreme}{name}Task"] = sample.usage.rank
    return cells | _tres_cells(cells, "In", _TRES_NAMES) | _tres_cells(cells, "Out", {"DiskWrite": "fs/disk"})


def _tres_cells(cells: dict[str, object], direction: str, tres_names: dict[str, str]) -> dict[str, object]:
    """Return the same values as lists: `TRESUsageInMaxNode` has `MaxRSSNode` as `mem=`."""
    lists: dict[str, object] = {}
    for pattern in ("Tot{}", "Ave{}", "Min{}", "Min{}Node", "Min{}Task", "Max{}", "Max{}Node", "Max{}Task"):
        keys = {tres: pattern.format(name) for name, tres in tres_names.items()}
        items = [f"{tres}={cells[key]}" for tres, key in keys.items() if key in cells]
        lists[f"TRESUsage{direction}{pattern.format('')}"] = ",".join(items)
    return lists


async def _read_lines(client: Client, steps: Sequence[JobStep], options: Options) -> list[dict[str, object]]:
    lines = []
    for step in steps:
        samples = await _measure(client, step)
        if "pidformat" in options:
            for node, on_node in groupby(samples, lambda sample: sample.node):
                lines.append(_summarize(step, node, list(on_node), options))
        else:
            lines.append(_summarize(step, step.record.nodes, samples, options))
    return lines


def _choose_steps(ids: Sequence[StepId], options: Options) -> list[JobStep]:
    """A job stands for its lowest running step, or else its script. As in Slurm, it is no failure to find none."""
    running = read_running_steps(ids, {}, needs_all=True)
    chosen = []
    for named in ids:
        steps = [step for step in running if named.names(step.entry, step.step_id)]
        if not steps and named.step_id:
            print(f"sstat: error: StepId={named.job.number}.{named.step_id} not found running.", file=sys.stderr)
        elif not steps:
            print(f"sstat: error: No steps running for job {named.job.number}", file=sys.stderr)
        elif "allsteps" in options or named.step_id:
            chosen += sorted(steps, key=lambda step: (step.entry.raw_id, step.step_id != BATCH))
        else:
            chosen.append(steps[0])
    return chosen


def main(options: Options, words: list[str]) -> None:
    """Print what running steps have used so far."""
    if "helpformat" in options:
        print(*sorted(WIDTHS), sep="\n")
        return

    ids = parse_step_ids(" ".join([options.get("jobs", ""), *words]))
    if not ids:
        raise InvalidInput("You didn't give me any jobs to stat.")

    items = options.get("format", "").replace(",", " ").split()
    if "pidformat" in options:
        items = PID_FORMAT.split() + items
    columns = [sacct.parse_column(item, WIDTHS, "sstat") for item in items or DEFAULT.split()]

    steps = _choose_steps(ids, options)
    lines = cluster.connection().call(lambda client: _read_lines(client, steps, options))
    cells = [[formats.text_of(line.get(column.name, "")) for column in columns] for line in lines]
    sacct.print_table(cells, columns, options)
