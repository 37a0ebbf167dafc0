"""What becomes of services: never two copies under `at_most_one`, no copy too many, updates arrive, restarts slow
down. That a copy comes back is in waiting.py."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations, pairwise

from .facts import IN_FLIGHT_S, PATIENCE_S, Facts, Instance
from .files import BatchFile, ServiceFile, seconds
from .needs import host_of_mounts, may_lack_needs
from .promises import Breach, Promise
from .record import NEVER, EndedBy, JobTrace, Process, Version
from .room import Request, Vacancies

FAILURES_IN_A_ROW = 5
"""After so many quick failures of a copy, the delay before its restart has certainly grown."""
QUICK_S = 1
SETTLED_S = 180
"""An update is judged only if the one before it has had this long."""


def check_services(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all services."""
    for instance, copies in facts.attempts.items():
        if not instance.group:
            yield from _check_at_most_one(facts, instance, copies)
            yield from _check_backoff(facts, instance, copies)

    for job, _ in facts.services:
        yield from _check_count(facts, job)
        for version in job.versions[1:]:
            yield from _check_update(facts, job, version)


def _check_at_most_one(facts: Facts, instance: Instance, copies: list[Process]) -> Iterator[Breach]:
    if not all(file.at_most_one for file in facts.service_files(instance.job, 0, NEVER)):
        return
    for earlier, later in combinations(copies, 2):
        # With `gone`, the operator vouches that the host is off.
        is_vouched = any(cordon.is_removal for cordon in facts.cordons(earlier.host, 0, later.start_s))
        if earlier.end_s > later.start_s and not is_vouched:
            text = f"{instance} ran on {earlier.host} and on {later.host} at once"
            yield Breach(Promise.AT_MOST_ONE, later.start_s, text)
            return


def _check_backoff(facts: Facts, instance: Instance, copies: list[Process]) -> Iterator[Breach]:
    job = instance.job
    files = facts.service_files(job, 0, NEVER)
    least_s = min(min(seconds(file.backoff) * 2, seconds(file.backoff_max)) for file in files) / 2
    failures = 0
    for earlier, later in pairwise(copies):
        is_quick = earlier.ended_by is EndedBy.ITSELF and earlier.end_s - earlier.start_s < QUICK_S
        is_ordered = any(order.done_s >= earlier.start_s - PATIENCE_S for order in (*job.versions[1:], *job.orders))
        is_undisturbed = not is_ordered and facts.is_calm(earlier.start_s, later.start_s)
        failures = failures + 1 if is_quick and is_undisturbed else 0
        if failures >= FAILURES_IN_A_ROW and later.start_s - earlier.end_s < least_s:
            text = f"{instance} has failed {failures} times in a row, and was restarted without its back-off"
            yield Breach(Promise.RESTARTS_ARE_BOUNDED, later.start_s, text)
            return


def _check_count(facts: Facts, job: JobTrace) -> Iterator[Breach]:
    """No copy stays beside its replacement, or above the number that was asked for."""
    if job.ordered_s("pause", "rollback") < NEVER:
        return
    for _, to_s in facts.steps():
        from_s = to_s - 2 * PATIENCE_S
        copies = [process for process in facts.of_job[job] if process.start_s <= from_s and process.works_at(to_s)]
        copies = [copy for copy in copies if not facts.is_written_off(copy, to_s)]
        files = facts.service_files(job, from_s, to_s)
        if any(file.update.canary for file in files) or len(copies) < 2 or not facts.is_calm(from_s, to_s):
            continue

        # A failed update keeps the copies that it was to remove.
        has_rollback = len({file.command for file in facts.service_files(job, 0, to_s)}) > 1
        most = max(file.most for file in (facts.service_files(job, 0, to_s) if has_rollback else files))
        if files[0].every_host:
            most = len({copy.host for copy in copies})
        if len(copies) > most:
            yield Breach(Promise.ALL_COMES_BACK, to_s, f"{job.name} has {len(copies)} copies, and wants {most}")
            return


def _check_update(facts: Facts, job: JobTrace, version: Version) -> Iterator[Breach]:
    """An `apply` starts its version, if there is room for one copy or room comes free."""
    file = version.file
    assert isinstance(file, ServiceFile)
    from_s = version.done_s
    to_s = from_s + min(seconds(file.update.start_within), 2 * PATIENCE_S)
    if not _is_plain_update(job, version, to_s) or not file.is_foreseeable or file.every_host or file.stops_first:
        return
    if to_s > facts.record.end_s or not facts.calm.for_starts.holds(from_s, to_s) or not facts.is_wanted(job, to_s):
        return
    if file.volume or may_lack_needs(facts, job, file, to_s):
        return
    old = [process for process in facts.of_job[job] if process.works_at(from_s) and process.works_at(to_s)]
    old = [copy for copy in old if facts.calm.on(copy.host).holds(from_s, to_s)]
    if len(old) < max(1, file.fewest) or facts.record.has_other_frameworks or to_s - from_s < PATIENCE_S:
        return
    starts_s = [process.start_s for process in facts.of_job[job] if process.command == file.command]
    if any(start_s <= to_s for start_s in starts_s):
        return

    request = Request(job, file, host=host_of_mounts(facts, job, file, to_s))
    text = f"the update of {job.name} at {version.sent_s:.0f} s started no copy"
    others = (
        process for process in facts.record.processes if from_s + IN_FLIGHT_S < process.start_s < to_s - IN_FLIGHT_S
    )
    for other in others:
        owner = facts.job_of(other)
        if owner is None or not isinstance(owner.file, BatchFile):
            continue
        room = Vacancies.during(facts, other.start_s, other.start_s).without([other])
        if room.fits(request) and room.right_before(owner, file) is None:
            text += f", although room for one came free on {other.host} at {other.start_s:.0f} s"
            yield Breach(Promise.UPDATES_ARRIVE, to_s, text, is_slow=bool(starts_s))
            return

    if Vacancies.during(facts, from_s, to_s).beside_kept_rooms(job, from_s).fits(request):
        yield Breach(Promise.UPDATES_ARRIVE, to_s, f"{text}, although there was room for one", is_slow=bool(starts_s))


def _is_plain_update(job: JobTrace, version: Version, to_s: float) -> bool:
    """Whether the version has a new command, and no other order crosses it before `to_s`."""
    others = [other for other in job.versions if other is not version and other.sent_s <= to_s]
    commands = {other.file.command for other in others if isinstance(other.file, ServiceFile)}
    is_new = isinstance(version.file, ServiceFile) and version.file.command not in commands
    is_crossed = any(other.done_s > version.sent_s - SETTLED_S for other in others[1:])
    return is_new and not is_crossed and all(order.sent_s > to_s for order in job.orders)
