"""Reads the ledger: the one file to which all tasks of a run append what they really did.

The tasks of job files run under programs/witness.py, whose lines become the processes of the judge's record. Other work
appends `effect NAME` each time that it runs.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

import msgspec

from mesos_actor.features.jobs.summary import instance_of
from mesos_actor.simulation.judge.files import BatchFile, ServiceFile
from mesos_actor.simulation.judge.record import (
    NEVER,
    Amounts,
    EndedBy,
    JobTrace,
    Launch,
    Process,
    Record,
    Span,
    Trouble,
    TroubleKind,
)

EFFECT = "effect "
MIN_PULL_S = 5
"""A task that starts sooner after its launch has not waited for an image."""
SILENCE_S = 5
"""A witness that has written nothing for this long is dead."""


class HistoryRow(msgspec.Struct, frozen=True):
    """What the rig needs of a row of `history --json`."""

    framework_id: str
    task_id: str
    hostname: str
    launched_us: int
    started_us: int
    ended_us: int
    cpus_milli: int
    message: str = ""
    accepted_us: int = 0


def count_effects(ledger: str) -> Counter[str]:
    """Return how often each piece of work without a job file has run."""
    return Counter(line.removeprefix(EFFECT) for line in ledger.splitlines() if line.startswith(EFFECT))


def read_ledger(lines: Iterable[str], record: Record) -> list[Process]:
    """Return the processes of the record's jobs. The record's hosts and troubles tell why a witness fell silent."""
    jobs = {job_id: job for job in record.jobs for job_id in job.ids}
    processes: dict[str, Process] = {}
    last_seen_s: dict[Process, float] = {}
    witnessed = (line.split() for line in lines if not line.startswith(EFFECT))
    for unix_s, container, event, *details in witnessed:
        time_s = float(unix_s) - record.epoch_s
        if event == "start" and details[1] in jobs:
            processes[container] = _begin(jobs[details[1]], time_s, details)
        process = processes.get(container)
        if process is None:
            continue

        last_seen_s[process] = time_s
        if event == "signal":
            _note_signal(process, time_s, record)
        elif event == "end":
            _note_end(process, time_s, int(details[0]))

    for process, time_s in last_seen_s.items():
        if process.end_s == NEVER and time_s < record.end_s - SILENCE_S:
            _explain_silence(process, time_s, record)
    return list(processes.values())


def _begin(job: JobTrace, time_s: float, details: Sequence[str]) -> Process:
    host, job_id, task_id, index = details
    shape = job.file.group_of(task_id) if isinstance(job.file, BatchFile) else job.file
    assert shape is not None
    volumes = {}
    if isinstance(shape, ServiceFile) and shape.volume:
        # No witness sees a copy being made. The database's rows show whether a move has kept the data.
        volume = f"{shape.role}/{shape.name}.{shape.volume['name']}.{index}"
        volumes[volume] = volume
    return Process(
        volumes=volumes,
        job_id=job_id,
        task_id=task_id,
        index=int(index),
        host=host,
        command=shape.command,
        amounts=shape.amounts,
        start_s=time_s,
    )


def _note_signal(process: Process, time_s: float, record: Record) -> None:
    if process.signalled_s < NEVER:
        return
    stops = (stop for host in record.hosts if host.name == process.host for stop in host.stops)
    is_stopping = any(stop.start_s <= time_s <= stop.power_off_s for stop in stops)
    process.ordered_s = process.signalled_s = time_s
    process.ended_by = EndedBy.SHUTDOWN if is_stopping else EndedBy.SCHEDULER


def _note_end(process: Process, time_s: float, status: int) -> None:
    process.end_s = time_s
    process.exit_status = status if status >= 0 else None
    if process.signalled_s == NEVER:
        process.ended_by = EndedBy.ITSELF if status >= 0 else EndedBy.CRASH


def _explain_silence(process: Process, last_seen_s: float, record: Record) -> None:
    cuts_s = [trouble.start_s for trouble in record.troubles if trouble.host == process.host and trouble.is_power_cut]
    cuts_s += (host.gone_s for host in record.hosts if host.name == process.host)
    cut_s = next((time_s for time_s in cuts_s if abs(time_s - last_seen_s) < SILENCE_S), None)
    if cut_s is not None and process.signalled_s == NEVER:
        process.end_s = cut_s
        process.ended_by = EndedBy.POWER_CUT
    else:  # SIGKILL, which needs a cause like any other signal
        process.end_s = last_seen_s
        _note_signal(process, last_seen_s, record)


def add_history(record: Record, rows: Iterable[HistoryRow], host_names: Mapping[str, str]) -> None:
    """Add the two things that no witness sees, as the cluster tells them.

    One is which kills were preemptions, a drain's or a move's; the judge still checks their causes. The other
    is the capacity of tasks without a job file, such as Spark's. `host_names` gives the machine of each rented host.
    """
    judged = {job_id for job in record.jobs for job_id in job.ids}
    killed = [process for process in record.processes if process.ended_by is EndedBy.SCHEDULER]
    for row in rows:
        host = host_names.get(row.hostname, row.hostname)
        start_s = row.launched_us / 1e6 - record.epoch_s
        end_s = row.ended_us / 1e6 - record.epoch_s
        if row.launched_us and row.framework_id not in judged:
            record.processes.append(_make_stand_in(row, host, {"cpus": row.cpus_milli}, Span(start_s, end_s)))

        for process in killed:
            is_same_task = (process.job_id, process.task_id, process.host) == (row.framework_id, row.task_id, host)
            if is_same_task and start_s <= process.start_s <= end_s:
                process.ended_by = _read_killer(row.message)

    record.processes.sort(key=lambda process: process.start_s)


def add_launches(record: Record, rows: Iterable[HistoryRow]) -> None:
    """Add when the leader accepted each launch. A host that was just cut off starts the witness only seconds later."""
    times_us = {(row.framework_id, row.task_id): row.accepted_us for row in rows}
    for process in record.processes:
        if accepted_us := times_us.get((process.job_id, process.task_id)):
            process.launched_s = accepted_us / 1e6 - record.epoch_s


def add_lost_launches(record: Record) -> None:
    """Add the replacements of killed tasks that were sent to a host that was away, and so never started.

    Such a launch is in neither the ledger nor the history. Its trace is that the instance's attempts skip a number.
    """
    started: defaultdict[tuple[str, str], list[int]] = defaultdict(list)
    for process in record.processes:
        started[process.job_id, instance_of(process.task_id)].append(_attempt_of(process))

    for process in record.processes:
        attempt = _attempt_of(process)
        later = [number for number in started[process.job_id, instance_of(process.task_id)] if number > attempt]
        is_next_skipped = bool(later) and attempt + 1 not in later
        if process.ended_by is not EndedBy.SCHEDULER or not is_next_skipped:
            continue

        time_s = process.signalled_s
        away = [trouble for trouble in record.troubles if trouble.kind is TroubleKind.AWAY]
        hosts = [trouble.host for trouble in away if trouble.start_s <= time_s <= trouble.end_s]
        record.troubles += (Trouble(TroubleKind.LAUNCH, host, time_s, time_s) for host in hosts)
        if any(host != process.host for host in hosts):
            record.launches.append(Launch(process.job_id, f"{instance_of(process.task_id)}.{attempt + 1}", time_s))

    record.troubles.sort(key=lambda trouble: trouble.start_s)


def _attempt_of(process: Process) -> int:
    number = process.task_id.partition(":")[0].removeprefix(instance_of(process.task_id).partition(":")[0])
    return int(number.removeprefix(".") or 0)


def add_pulls(record: Record, rows: Iterable[HistoryRow], host_names: Mapping[str, str]) -> None:
    """Add the times in which tasks had their capacity and waited for their image, since no witness runs before the
    pull."""
    files = {job_id: job.file for job in record.jobs for job_id in job.ids}
    for row in rows:
        file = files.get(row.framework_id)
        group = file.group_of(row.task_id) if isinstance(file, BatchFile) else None
        start_s = row.launched_us / 1e6 - record.epoch_s
        end_s = (row.started_us or row.ended_us) / 1e6 - record.epoch_s
        if group is None or not group.container or not row.launched_us or end_s - start_s < MIN_PULL_S:
            continue

        host = host_names.get(row.hostname, row.hostname)
        record.held_capacities.append(_make_stand_in(row, host, group.amounts, Span(start_s, end_s)))
        record.troubles.append(Trouble(TroubleKind.PULL, host, start_s, end_s))

    record.troubles.sort(key=lambda trouble: trouble.start_s)


def _make_stand_in(row: HistoryRow, host: str, amounts: Amounts, span: Span) -> Process:
    """Return a process that only takes capacity."""
    return Process(
        job_id=row.framework_id,
        task_id=row.task_id,
        index=-1,
        host=host,
        command=(),
        amounts=amounts,
        start_s=span.start_s,
        end_s=span.end_s,
        ended_by=EndedBy.ITSELF,
    )


def _read_killer(message: str) -> EndedBy:
    if "PREEMPTED" in message:
        return EndedBy.PREEMPTION
    if "volume" in message:
        return EndedBy.MOVE
    return EndedBy.DRAIN if "drain" in message.lower() else EndedBy.SCHEDULER
