"""Checks the promises about services: never two instances under `at_most_one`, no surplus instance, and restarts back
off only while an instance keeps failing. waiting.py checks that an instance comes back.
"""

from collections.abc import Iterator
from itertools import combinations, pairwise

from mesos_actor.simulation.judge.facts import CLOCK_TOLERANCE, IN_FLIGHT_S, PATIENCE_S, Facts, Instance
from mesos_actor.simulation.judge.files import seconds
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import NEVER, EndedBy, JobTrace, Process

FAILURES_IN_A_ROW = 5
"""The number of an instance's quick failures after which the delay before its restart has certainly grown."""
QUICK_S = 1
"""The run time below which an instance's exit counts as a quick failure."""


def check_services(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all services."""
    for instance, attempts in facts.attempts.items():
        if not instance.group:
            yield from _check_at_most_one(facts, instance, attempts)
            yield from _check_backoff(facts, instance, attempts)
            yield from _check_backoff_reset(facts, instance, attempts)

    for job, _ in facts.services:
        yield from _check_count(facts, job)


def _check_at_most_one(facts: Facts, instance: Instance, attempts: list[Process]) -> Iterator[Breach]:
    if not all(file.at_most_one for file in facts.service_files(instance.job, 0, NEVER)):
        return
    for earlier, later in combinations(attempts, 2):
        # With `gone`, the operator vouches that the host is off.
        is_vouched = any(cordon.is_removal for cordon in facts.cordons(earlier.host, 0, later.start_s))
        if earlier.end_s > later.start_s and not is_vouched:
            text = f"{instance} ran on {earlier.host} and on {later.host} at once"
            yield Breach(Promise.AT_MOST_ONE, later.start_s, text)
            return


def _check_backoff(facts: Facts, instance: Instance, attempts: list[Process]) -> Iterator[Breach]:
    job = instance.job
    files = facts.service_files(job, 0, NEVER)
    least_s = min(min(seconds(file.backoff) * 2, seconds(file.backoff_max)) for file in files) / 2
    failures = 0
    for earlier, later in pairwise(attempts):
        is_quick = earlier.ended_by is EndedBy.ITSELF and earlier.end_s - earlier.start_s < QUICK_S
        is_requested = any(
            request.done_s >= earlier.start_s - PATIENCE_S for request in (*job.versions[1:], *job.requests)
        )
        is_undisturbed = not is_requested and facts.is_calm(earlier.start_s, later.start_s)
        failures = failures + 1 if is_quick and is_undisturbed else 0
        if failures >= FAILURES_IN_A_ROW and later.start_s - earlier.end_s < least_s:
            text = f"{instance} has failed {failures} times in a row, and was restarted without its back-off"
            yield Breach(Promise.RESTARTS_ARE_BOUNDED, later.start_s, text)
            return


def _check_backoff_reset(facts: Facts, instance: Instance, attempts: list[Process]) -> Iterator[Breach]:
    """An instance that has run for longer than `backoff_max` gets the first back-off again."""
    files = facts.service_files(instance.job, 0, NEVER)
    if not all(file.is_foreseeable and not (file.container or file.uses_volumes) for file in files):
        return  # a start takes a time of its own

    stable_s = max(seconds(file.backoff_max) for file in files) / CLOCK_TOLERANCE + IN_FLIGHT_S
    first_s = max(seconds(file.backoff) for file in files) / CLOCK_TOLERANCE + IN_FLIGHT_S
    for earlier, later in pairwise(attempts[1:]):
        waited_s = later.start_s - earlier.end_s
        is_stable = earlier.ended_by in (EndedBy.ITSELF, EndedBy.CRASH) and earlier.end_s - earlier.start_s > stable_s
        if is_stable and first_s < waited_s < stable_s and _has_only_backoff_delayed(facts, earlier, later):
            text = f"{instance} had run for longer than its backoff_max, and still waited {waited_s:.0f} s to restart"
            yield Breach(Promise.SERVICES_STAY_UP, later.start_s, text)
            return


def _has_only_backoff_delayed(facts: Facts, earlier: Process, later: Process) -> bool:
    """Whether the instance came back in its own capacity, and nothing else can have kept it from there."""
    job = facts.instance_of[earlier].job
    host = earlier.host
    from_s = earlier.end_s
    to_s = later.start_s
    requests = (*job.versions[1:], *job.requests)
    if later.host != host or facts.record.quotas or any(request.done_s >= earlier.start_s for request in requests):
        return False
    if facts.is_elastic(earlier, from_s) or facts.cordons(host, from_s, to_s) or facts.may_be_sick(host, from_s, to_s):
        return False
    if not facts.is_calm(earlier.start_s, to_s) or facts.has_spoilt_launches(0, to_s):
        return False

    holders = (*facts.on_host[host], *facts.record.held_capacities)
    return not any(from_s < other.end_s <= to_s for other in holders)


def _check_count(facts: Facts, job: JobTrace) -> Iterator[Breach]:
    """No instance stays beside its replacement, or above the number that was asked for."""
    if job.requested_s("pause", "rollback") < NEVER:
        return
    for _, to_s in facts.steps():
        from_s = to_s - 2 * PATIENCE_S
        instances = [process for process in facts.of_job[job] if process.start_s <= from_s and process.works_at(to_s)]
        instances = [instance for instance in instances if not facts.is_written_off(instance, to_s)]
        files = facts.service_files(job, from_s, to_s)
        if any(file.update.canary for file in files) or len(instances) < 2 or not facts.is_calm(from_s, to_s):
            continue

        # A failed update keeps the instances that it was to remove.
        has_rollback = len({file.command for file in facts.service_files(job, 0, to_s)}) > 1
        most = max(file.most for file in (facts.service_files(job, 0, to_s) if has_rollback else files))
        if files[0].every_host:
            most = len({instance.host for instance in instances})
        if len(instances) > most:
            yield Breach(Promise.ALL_COMES_BACK, to_s, f"{job.name} has {len(instances)} instances, and wants {most}")
            return
