"""Writes a readable report of a simulated run that has broken a promise: the hosts, the job files, the events, and a
timeline of the tasks.
"""

import json
import math
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.judge.promises import Breach
from mesos_actor.simulation.judge.record import NEVER, EndedBy, Process, Record
from mesos_actor.simulation.world.faults import AnyFault, Counted

COLUMNS = 48
"""The width of the timeline's bars."""
MAX_ROWS = 24
"""The most hosts that a report lists, and the most processes in its timeline."""
MAX_FILES = 6
"""The most job files that a report shows."""
MAX_EVENTS = 20
"""The most steps and faults that a report lists."""
_MARKS = {EndedBy.NOBODY: ">", EndedBy.ITSELF: "|"}


class _Event(NamedTuple):
    time_s: float
    text: str


def tell_story(sim: SimCluster, breach: Breach, faults: Sequence[AnyFault], again: Sequence[str] = ()) -> str:
    """Return the report of a run that has broken a promise. `again` holds the commands that repeat the run."""
    record = sim.read_record()
    steps = [step for played in sim.plays for step in played.steps]
    until_s = min(record.end_s, breach.time_s + max(10, breach.time_s / 10))
    parts = [
        [str(breach)],
        ["The hosts:", *_hosts(sim, until_s, record)],
        *_files(steps),
        [
            "What happened:",
            *tell_events(steps, faults, breach.time_s),
            f"  {breach.time_s:6.1f} s  the promise is broken",
        ],
        _holders(record, breach.time_s),
        ["Who ran where:", *timeline(record, until_s)],
        [f"again: {command}" for command in again],
    ]
    return _join(parts)


def tell_workload(sim: SimCluster) -> list[str]:
    """Return the lines about the hosts, the job files and the steps of a run so far; none if it has no steps."""
    steps = [step for played in sim.plays for step in played.steps]
    if not steps:
        return []
    hosts = ["The hosts:", *_hosts(sim, sim.now_s, sim.read_record())]
    return _join([hosts, *_files(steps), ["The steps:", *tell_events(steps, (), sim.now_s)]]).splitlines()


def _join(parts: Iterable[list[str]]) -> str:
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def _holders(record: Record, time_s: float) -> list[str]:
    """Return a line for each host and job with processes at this time, with the sum of their resources."""
    names = {job_id: job.name for job in record.jobs for job_id in job.ids}
    held: dict[tuple[str, str], list[Process]] = {}
    for process in record.processes:
        if process.overlaps(time_s, time_s):
            held.setdefault((process.host, names.get(process.job_id, process.job_id)), []).append(process)

    lines = [f"Who holds the hosts at {time_s:.1f} s:"] if held else []
    for (host, job), processes in sorted(held.items()):
        thousandths = sum((Counter(process.amounts) for process in processes), Counter[str]())
        amounts = ";".join(f"{name}:{amount / 1_000:g}" for name, amount in sorted(thousandths.items()))
        lines.append(f"  {host}: {job} has {amounts} in {len(processes)} of its processes")
    return lines


def _hosts(sim: SimCluster, until_s: float, record: Record) -> Iterator[str]:
    for agent, host in zip(sim.agents[:MAX_ROWS], record.hosts, strict=False):
        if host.since_s <= until_s:
            words = [agent.settings.resources.brief(), str(agent.settings.attributes)]
            if host.is_ephemeral:
                words.append(f"ephemeral, from {host.since_s:.0f} s")
            yield f"  {agent.name}: {', '.join(filter(None, words))}"


def _files(steps: Iterable[AnyStep]) -> Iterator[list[str]]:
    files = [step.file for step in steps if isinstance(step, workload.RunJob | workload.ApplyPool)]
    for file in files[:MAX_FILES]:
        yield [f"{file['name']}.toml:", *(f"  {line}" for line in _toml_lines(file))]
    if len(files) > MAX_FILES:
        yield [f"and {len(files) - MAX_FILES} more files"]


def _toml_lines(table: dict[str, Any], prefix: str = "") -> Iterator[str]:
    """One line for each key, which the library's writer would spread over several."""
    arrays = {key: value for key, value in table.items() if key in ("task", "service")}
    yield from (f"{key} = {_inline(value)}" for key, value in table.items() if key not in arrays)
    for key, tables in arrays.items():
        for inner in tables:
            yield f"[[{prefix}{key}]]"
            yield from _toml_lines(inner, f"{prefix}{key}.")


def _inline(value: Any) -> str:
    if isinstance(value, dict):
        return "{ " + ", ".join(f"{key} = {_inline(inner)}" for key, inner in value.items()) + " }"
    if isinstance(value, list | tuple):
        return f"[{', '.join(map(_inline, value))}]"
    return json.dumps(value)


def tell_events(steps: Sequence[AnyStep], faults: Sequence[AnyFault], until_s: float = NEVER) -> Iterator[str]:
    """Yield a line for each of the first steps and faults up to this time, in their order."""
    files = {step.file["name"]: step.file for step in steps if isinstance(step, workload.RunJob)}
    events = [_Event(step.at_us / SECOND_US, _text_of(step, files)) for step in steps]
    events += [_Event(fault.at_us / SECOND_US, fault.text()) for fault in faults if not isinstance(fault, Counted)]
    events = sorted((event for event in events if event.time_s <= until_s), key=lambda event: event.time_s)
    lines = [f"  {event.time_s:6.1f} s  {event.text}" for event in events]
    lines += [f"            {fault.text()}" for fault in faults if isinstance(fault, Counted)]
    yield from lines[:MAX_EVENTS]
    if len(lines) > MAX_EVENTS:
        yield f"            and {len(lines) - MAX_EVENTS} more"


def _text_of(step: AnyStep, files: dict[str, dict[str, Any]]) -> str:
    """Say what the step does. `files` has the first version of each job's file, by name."""
    match step:
        case workload.RunJob():
            return f"{step.user or 'the operator'} {'runs' if step.attached else 'applies'} {step.file['name']}.toml"
        case workload.ApplyPool():
            return f"the operator applies {step.file['name']}.toml"
        case workload.OrderJob(order=instructions.Apply(spec)):
            first = files.get(step.job, {})
            changes = (f"{key} = {_inline(value)}" for key, value in spec.items() if first.get(key) != value)
            return f"{step.job} is applied again, with {', '.join(changes) or 'the same keys'}"
        case workload.OrderJob():
            given = msgspec.to_builtins(step.order)
            keys = ", ".join(f"{key} = {_inline(value)}" for key, value in given.items() if key != "do")
            return f"{step.job} gets the request {step.order.verb()} {keys}".strip()
        case workload.DrainAgent(evicts=True, deadline_ms=0, force=False):
            return f"agent{step.agent} is drained for {step.lasts_us / SECOND_US:g} s"
        case workload.CancelJob():
            return f"{step.job} is cancelled"
        case workload.CrashTask():
            return f"a process of {step.job} crashes"
        case _:
            fields = (field for field in msgspec.structs.fields(step) if field.name != "at_us")
            values = (
                f"{field.name}={getattr(step, field.name)!r}"
                for field in fields
                if getattr(step, field.name) != field.default
            )
            return f"{type(step).__name__}({', '.join(values)})"


def timeline(record: Record, until_s: float) -> list[str]:
    """Draw each process up to this time as a bar, host by host. Of many processes, those that still run or have
    ended last are drawn."""
    names = {job_id: job.name for job in record.jobs for job_id in job.ids}
    processes = [process for process in record.processes if process.start_s <= until_s]
    latest = sorted(processes, key=lambda process: min(process.end_s, until_s))[-MAX_ROWS:]
    shown = sorted(latest, key=lambda process: (process.host, process.start_s))
    labels = {process: f"{process.host} {_label(process, names.get(process.job_id, ''))}" for process in shown}
    if not labels:
        return ["  nothing has run"]

    width = max(map(len, labels.values()))
    end = f"{until_s:.0f} s"
    lines = [f"  {'':{width}} 0 s{end:>{COLUMNS - 3}}"]
    lines += [
        f"  {label:{width}} {_bar(process, until_s)} {_fate(process, until_s)}" for process, label in labels.items()
    ]
    if len(processes) > len(shown):
        lines.append(f"  ({len(processes) - len(shown)} other processes left out)")
    return lines


def _label(process: Process, job: str) -> str:
    return process.task_id if process.task_id.startswith(job) else f"{job}/{process.task_id}"


def _bar(process: Process, until_s: float) -> str:
    first = min(COLUMNS - 1, math.floor(process.start_s / until_s * COLUMNS))
    last = min(COLUMNS - 1, math.floor(min(process.end_s, until_s) / until_s * COLUMNS))
    mark = ">" if process.end_s > until_s else _MARKS.get(process.ended_by, "x")
    return f"{'.' * first}{'=' * (last - first)}{mark}{'.' * (COLUMNS - 1 - last)}"


def _fate(process: Process, until_s: float) -> str:
    since = f"{process.start_s:.0f}"
    if process.end_s > until_s:
        return f"runs since {since} s"
    span = f"{since}-{process.end_s:.0f} s"
    if process.ended_by is EndedBy.ITSELF:
        return f"{span}, {'succeeded' if process.has_succeeded else f'exit status {process.exit_status}'}"
    return f"{span}, {'killed' if process.signalled_s < NEVER else 'ended'} by {process.ended_by}"
