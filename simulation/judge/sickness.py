"""Checks that a host takes no new work while its health check fails, or after it has crashed repeatedly."""

from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import CLOCK_TOLERANCE, IN_FLIGHT_S, PATIENCE_S, Facts
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import EndedBy, Host, Sickness, TroubleKind

PROBLEMS = ("agent-health-check", "agent-unchecked")
"""The kinds of problem with which `status` reports a failing health check."""
MAX_REST_S = 3_600
"""The longest time for which a host that keeps crashing takes no work."""
DAY_S = 86_400
"""The window within which a host's crashes are counted together."""


def check_sick_hosts(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each sickness during which a process has started on its host, or `status` has kept silent."""
    for sickness in facts.record.sicknesses:
        yield from _check_starts(facts, sickness)
        yield from _check_status(facts, sickness)
    for host in facts.record.hosts:
        yield from _check_rest(facts, host)


def _check_rest(facts: Facts, host: Host) -> Iterator[Breach]:
    """After its third crash under tasks, a host rests for twice as long as it had stayed up."""
    if host.stops or facts.cordons(host.name, 0, facts.record.end_s) or facts.has_wrong_clock():
        return

    processes = facts.on_host[host.name]
    uptimes_s: dict[float, float] = {}
    for process in processes:
        if process.ended_by is EndedBy.POWER_CUT:
            uptimes_s.setdefault(process.end_s, process.end_s - process.start_s)

    crashes_s = sorted(uptimes_s)
    for first_s, third_s in zip(crashes_s, crashes_s[2:], strict=False):
        until_s = third_s + min(2 * uptimes_s[third_s], MAX_REST_S) * CLOCK_TOLERANCE
        early = next((process for process in processes if third_s < process.start_s < until_s), None)
        if early is None or early.start_s - first_s > DAY_S:
            continue
        # Each further crash begins another rest, which may be shorter.
        if sum(trouble.is_power_cut for trouble in facts.troubles(host.name, third_s, early.start_s)) == 1:
            text = f"{early.task_id} started on {host.name}, which had just crashed for the third time"
            yield Breach(Promise.SICK_HOSTS_REST, early.start_s, text)
            return


def _check_starts(facts: Facts, sickness: Sickness) -> Iterator[Breach]:
    for process in facts.record.processes:
        if process.host != sickness.host or not sickness.start_s < process.start_s < sickness.end_s:
            continue

        # A host that stands still neither checks itself nor starts what it has accepted. A reboot does not delay it.
        stalls = facts.troubles(process.host, sickness.start_s, process.start_s, TroubleKind.AWAY)
        since_s = max((sickness.start_s, *(stall.end_s for stall in stalls)))
        # A power cut is known only to lie between two readings, so a start between those may have come before the cut.
        cuts = [stall for stall in stalls if stall.is_power_cut and stall.start_s > sickness.start_s]
        has_rebooted = any(cut.end_s <= process.start_s for cut in cuts)
        is_known = has_rebooted or process.start_s > since_s + sickness.notice_s + IN_FLIGHT_S
        if is_known and not process.is_helper and not _has_waited_for_helper(facts, process.job_id, process.task_id):
            text = f"{process.task_id} started on {process.host}, which had been sick since {sickness.start_s:.0f} s"
            yield Breach(Promise.SICK_HOSTS_REST, process.start_s, text)
            return


def _has_waited_for_helper(facts: Facts, job_id: str, task_id: str) -> bool:
    """Whether the task had an init step or a sidecar, with which its work on the host has begun earlier."""
    processes = facts.record.processes
    return any(other.is_helper and (other.job_id, other.main_task_id) == (job_id, task_id) for other in processes)


def _check_status(facts: Facts, sickness: Sickness) -> Iterator[Breach]:
    for answer in facts.record.answers:
        from_s = answer.time_s - sickness.notice_s - PATIENCE_S
        is_due = sickness.start_s <= from_s and answer.time_s < min(sickness.end_s, facts.hosts[sickness.host].gone_s)
        is_told = any(problem.kind in PROBLEMS for problem in answer.problems)
        if is_due and not is_told and facts.calm.on(sickness.host).holds(from_s, answer.time_s):
            yield Breach(Promise.STATUS_TELLS, answer.time_s, f"{sickness.host} is sick, and `status` does not say so")
            return
