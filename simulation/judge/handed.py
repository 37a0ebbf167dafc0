"""Checks the promise that a task finds exactly the files that the instances before it have handed on."""

import math
from collections.abc import Iterator, Mapping

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, Facts
from mesos_actor.simulation.judge.files import BatchFile, TaskSection, seconds, split_condition
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import JobTrace, Process, TroubleKind

AWAY_WAIT_S = 300
"""How long the host of handed-on files may be away before they are made again (docs/reference/batches.md)."""


def check_handed_files(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each process that has found other files than those of its predecessors."""
    for job, file in facts.batches:
        for group in file.task:
            for process in facts.of_group(job, group) if group.files_from else ():
                for problem in _problems(facts, job, file, group, process):
                    text = f"{job.name}/{process.task_id} started on {process.host} {problem}"
                    yield Breach(Promise.FILES_ARE_HANDED_ON, process.start_s, text)


def _problems(facts: Facts, job: JobTrace, file: BatchFile, group: TaskSection, process: Process) -> Iterator[str]:
    unexpected = dict(process.handed)
    for maker in (other for other in file.task if other.name in group.files_from):
        conditions = {condition for name, condition in map(split_condition, group.after) if name == maker.name}
        ended = (attempt for attempt in facts.of_group(job, maker) if attempt.end_s <= process.start_s)
        successes = [attempt for attempt in ended if attempt.has_succeeded]
        for index in [process.index] if "same-index" in conditions else sorted(maker.chosen):
            path = f"{maker.name}/{index}"
            found = unexpected.pop(path, None)
            own = [attempt for attempt in successes if attempt.index == index]
            if found is None:
                is_certain = not maker.gang and any(_is_safe(facts, maker, attempt, process.start_s) for attempt in own)
                if is_certain or conditions & {"finished", "same-index"}:
                    yield f"without the files of {path}"
            elif not any(_is_folder_of(maker, attempt, found) for attempt in own):
                yield f"with files in {path} that are not those of one finished attempt: {sorted(found)}"
    if unexpected:
        yield f"with files that it has not asked for: {min(unexpected)}"


def _is_safe(facts: Facts, group: TaskSection, attempt: Process, time_s: float) -> bool:
    """Whether a success was counted, and its files have stayed."""
    is_counted = not facts.may_be_given_up(attempt, time_s) and attempt.ordered_s > attempt.end_s + RECOVERY_S
    return is_counted and not may_have_lost_files(facts, group, attempt, time_s)


def _is_folder_of(group: TaskSection, attempt: Process, found: Mapping[tuple[str, str], float]) -> bool:
    is_whole = found.get((attempt.job_id, attempt.task_id), 0) >= attempt.end_s
    return is_whole and (len(found) == 1 or bool(group.checkpoint))


def _holders(facts: Facts, attempt: Process, time_s: float) -> set[str]:
    sites = (site for site in facts.record.checkpoint_sites if site.time_s <= time_s)
    return {
        attempt.host,
        *(site.host for site in sites if (site.job_id, site.task_id) == (attempt.job_id, attempt.task_id)),
    }


def _absent_s(facts: Facts, hosts: set[str], from_s: float, to_s: float) -> float:
    """For how long the hosts have been away in between, in sum. A host that is gone counts without end."""
    removed = {cordon.host for cordon in facts.record.cordons if cordon.is_removal and cordon.sent_s <= to_s}
    if any(host in removed or facts.hosts[host].gone_s <= to_s for host in hosts):
        return math.inf

    troubles = (trouble for host in hosts for trouble in facts.troubles(host, from_s - RECOVERY_S, to_s))
    absences = (trouble for trouble in troubles if trouble.kind in (TroubleKind.AWAY, TroubleKind.LOSS))
    return sum(min(away.end_s + RECOVERY_S, to_s) - away.start_s for away in absences)


def may_have_lost_files(facts: Facts, group: TaskSection, attempt: Process, time_s: float) -> bool:
    """Whether Exemption.FILES_ARE_LOST may hold by then for what a finished attempt has handed on."""
    wait_s = seconds(group.checkpoint_wait) if group.checkpoint else AWAY_WAIT_S
    return bool(group.hand_on) and _absent_s(facts, _holders(facts, attempt, time_s), attempt.end_s, time_s) >= wait_s


def was_refused_files(facts: Facts, group: TaskSection, time_s: float) -> bool:
    """Whether a host has just refused a copy, which may have been for a rank of this gang that therefore never ran."""
    refusals_s = (refused_s for host in facts.hosts.values() for _, refused_s in host.refusals)
    return bool(group.files_from) and any(abs(refused_s - time_s) <= IN_FLIGHT_S for refused_s in refusals_s)


def may_await_files(facts: Facts, job: JobTrace, file: BatchFile, from_s: float, to_s: float) -> bool:
    """Whether Exemption.AWAITS_FILES may hold for the batch at some time in between."""
    attempts = (attempt for group in file.task if group.hand_on for attempt in facts.of_group(job, group))
    finished = (attempt for attempt in attempts if attempt.has_succeeded and attempt.end_s <= to_s)
    return any(_absent_s(facts, _holders(facts, attempt, to_s), from_s, to_s) for attempt in finished)
