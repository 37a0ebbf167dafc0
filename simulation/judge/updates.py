"""Checks that a service's rolling update begins, continues to the last instance, and is rolled back if it fails."""

from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

from mesos_actor.simulation.judge.capacity import ResourceRequest, Vacancies
from mesos_actor.simulation.judge.demand import is_placed_alike
from mesos_actor.simulation.judge.facts import CLOCK_TOLERANCE, IN_FLIGHT_S, PATIENCE_S, Facts
from mesos_actor.simulation.judge.files import BatchFile, ServiceFile, seconds
from mesos_actor.simulation.judge.needs import host_of_mounts, may_lack_needs
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.readiness import is_ready_throughout
from mesos_actor.simulation.judge.record import EndedBy, JobTrace, Version

SETTLED_S = 180
"""The least time since the previous update for an update to be checked."""
STEP_S = 10
"""The time for a new instance to get ready and for the old one to be stopped, beside what the file asks for."""


def check_updates(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all updates."""
    for job, _ in facts.services:
        for previous, version in pairwise(job.versions):
            yield from _check_beginning(facts, job, version)
            yield from _check_progress(facts, job, previous, version)
            yield from _check_rollback(facts, job, previous, version)


def _check_beginning(facts: Facts, job: JobTrace, version: Version) -> Iterator[Breach]:
    """An `apply` starts its version, if there is capacity for one instance or capacity comes free."""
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
    old = [instance for instance in old if facts.calm.on(instance.host).holds(from_s, to_s)]
    if len(old) < max(1, file.fewest) or facts.record.has_other_frameworks or to_s - from_s < PATIENCE_S:
        return
    starts_s = [process.start_s for process in facts.of_job[job] if process.command == file.command]
    if any(start_s <= to_s for start_s in starts_s):
        return

    request = ResourceRequest(job, file, host=host_of_mounts(facts, job, file, to_s))
    text = f"the update of {job.name} at {version.sent_s:.0f} s started no instance"
    others = (
        process for process in facts.record.processes if from_s + IN_FLIGHT_S < process.start_s < to_s - IN_FLIGHT_S
    )
    for other in others:
        owner = facts.job_of(other)
        if owner is None or not isinstance(owner.file, BatchFile):
            continue
        vacancies = Vacancies.during(facts, other.start_s, other.start_s).without([other])
        if vacancies.fits(request) and vacancies.right_before(owner, file) is None:
            text += f", although capacity for one came free on {other.host} at {other.start_s:.0f} s"
            yield Breach(Promise.UPDATES_ARRIVE, to_s, text, is_slow=bool(starts_s))
            return

    if Vacancies.during(facts, from_s, to_s).beside_kept_capacity(job, from_s).fits(request):
        yield Breach(
            Promise.UPDATES_ARRIVE, to_s, f"{text}, although there was capacity for one", is_slow=bool(starts_s)
        )


def _check_progress(facts: Facts, job: JobTrace, previous: Version, version: Version) -> Iterator[Breach]:
    """An update of a healthy service does not stall while an instance has the old version."""
    file = version.file
    assert isinstance(file, ServiceFile) and isinstance(previous.file, ServiceFile)
    if file.scale or file.every_host or file.update.canary or file.container or file.mounts or not file.is_foreseeable:
        return
    if not is_placed_alike(file, previous.file) or (file.stops_first and file.minimum >= file.instances):
        return

    new = [process for process in facts.of_job[job] if process.command == file.command]
    steps_s = [version.done_s, *(process.start_s for process in new)]
    from_s = steps_s[-1] + seconds(file.update.healthy_after) + seconds(previous.file.kill_grace) + STEP_S
    to_s = from_s + PATIENCE_S
    longest_s = max(later_s - earlier_s for earlier_s, later_s in pairwise([*steps_s, to_s]))
    if to_s > facts.record.end_s or longest_s > seconds(file.update.start_within) * CLOCK_TOLERANCE:
        return
    if not _is_undisturbed(facts, job, version, to_s) or may_lack_needs(facts, job, file, to_s):
        return
    if any(facts.cordons(host, 0, to_s) for host in facts.hosts) or facts.record.moves:
        return  # another stop may have used up what the minimum allows

    present = [process for process in facts.of_job[job] if process.overlaps(from_s, to_s)]
    is_whole = len({process.index for process in present}) == len(present) == file.instances
    if not is_whole or not all(is_ready_throughout(process, from_s, to_s) for process in (*present, *new)):
        return
    if any(facts.is_written_off(process, to_s) for process in present):
        return  # it counts as down, and `check_waiting` judges its replacement
    if file.volume and any(facts.may_be_sick(process.host, version.sent_s, to_s) for process in present):
        return  # by Exemption.SICK_HOST, an instance that was stopped could not start again

    vacancies = Vacancies.during(facts, from_s, to_s).beside_kept_capacity(job, from_s)
    has_capacity = file.stops_first or (
        not facts.record.has_other_frameworks and vacancies.fits(ResourceRequest(job, file))
    )
    if has_capacity and len(new) < len(present):
        text = f"the update of {job.name} stands still after {len(new)} of {file.instances} instances"
        yield Breach(Promise.UPDATES_ARRIVE, to_s, text)


def _check_rollback(facts: Facts, job: JobTrace, previous: Version, version: Version) -> Iterator[Breach]:
    """A version that keeps failing is started no more, if the service was well before."""
    file = version.file
    assert isinstance(file, ServiceFile) and isinstance(previous.file, ServiceFile)
    if not file.update.auto_rollback or not file.update.max_failures:
        return
    proven_s = version.sent_s - seconds(previous.file.update.healthy_after) - STEP_S
    old = [process for process in facts.of_job[job] if process.overlaps(proven_s, version.sent_s)]
    is_well = all(is_ready_throughout(process, proven_s, version.sent_s) for process in old)
    is_well &= not any(facts.is_written_off(process, version.sent_s) for process in old)
    is_whole = len(old) >= previous.file.most and {process.command for process in old} == {previous.file.command}
    if not (is_well and is_whole) or previous.file.every_host or previous.file.update.canary:
        return

    failures = Counter[int]()
    failed_s = None
    for process in (process for process in facts.of_job[job] if process.command == file.command):
        if failed_s is not None and process.start_s > failed_s + 2 * IN_FLIGHT_S:
            if _is_undisturbed(facts, job, version, process.start_s):
                text = f"the update of {job.name} has failed at {failed_s:.0f} s, and was not rolled back"
                yield Breach(Promise.UPDATES_ARRIVE, process.start_s, text)
            return
        if process.end_s - process.start_s > seconds(file.update.healthy_after) * CLOCK_TOLERANCE:
            return
        failures[process.index] += process.ended_by is EndedBy.ITSELF
        if failed_s is None and failures[process.index] >= file.update.max_failures:
            failed_s = process.end_s


def _is_undisturbed(facts: Facts, job: JobTrace, version: Version, to_s: float) -> bool:
    """Whether neither a trouble nor another request has met the update before `to_s`."""
    return _is_plain_update(job, version, to_s) and facts.is_wanted(job, to_s) and facts.is_calm(version.sent_s, to_s)


def _is_plain_update(job: JobTrace, version: Version, to_s: float) -> bool:
    """Whether the version has a new command, and no other request crosses it before `to_s`."""
    others = [other for other in job.versions if other is not version and other.sent_s <= to_s]
    commands = {other.file.command for other in others if isinstance(other.file, ServiceFile)}
    is_new = isinstance(version.file, ServiceFile) and version.file.command not in commands
    is_crossed = any(other.done_s > version.sent_s - SETTLED_S for other in others[1:])
    return is_new and not is_crossed and all(request.sent_s > to_s for request in job.requests)
