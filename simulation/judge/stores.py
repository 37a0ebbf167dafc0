"""Checks the promises on which a replicated store relies: its members keep their addresses and their data, and the
cluster's stops leave the store a quorum.
"""

from collections.abc import Iterator
from itertools import pairwise

from mesos_actor.simulation.judge.facts import IN_FLIGHT_S, Facts, Instance
from mesos_actor.simulation.judge.files import ServiceFile
from mesos_actor.simulation.judge.kills import MAX_CHECKED, cause_of
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.readiness import ready_spans, was_serving
from mesos_actor.simulation.judge.record import NEVER, EndedBy, JobTrace, Process

SILENCE_S = 3
"""The time without power after which the cluster must no longer rely on a host's instances."""
VOLUNTARY = {
    EndedBy.SCHEDULER: (Exemption.UPDATE, Exemption.STOP_FIRST, Exemption.ADDRESS_HAS_MOVED, Exemption.DRAIN),
    EndedBy.MOVE: (Exemption.VOLUME_MOVES,),
    EndedBy.PREEMPTION: (Exemption.FOR_PRIORITY,),
}
"""The kills that could have waited."""


def check_stores(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all services."""
    if facts.record.restores:  # a backup has older files and older addresses
        return

    for instance, attempts in facts.attempts.items():
        if isinstance(instance.job.file, ServiceFile) and instance.job.file.volume:
            yield from _check_address(facts, instance, attempts)
            yield from _check_data(facts, instance, attempts)

    for job, _ in facts.services:
        stopped = [process for process in facts.of_job[job] if process.ended_by in VOLUNTARY]
        for process in stopped[:MAX_CHECKED]:
            yield from _check_minimum(facts, job, process)


def _check_address(facts: Facts, instance: Instance, attempts: list[Process]) -> Iterator[Breach]:
    job = instance.job
    files = facts.service_files(job, 0, NEVER)
    if any(file.ports != files[0].ports for file in files):
        return

    for earlier, later in pairwise(attempts):
        if (earlier.job_id, earlier.volumes) != (later.job_id, later.volumes):
            continue  # the volume was moved, or made anew
        if earlier.ports != later.ports:
            text = f"{instance} had the ports {earlier.ports} on {earlier.host}, and then {later.ports}"
            yield Breach(Promise.MEMBERS_KEEP_ADDRESSES, later.start_s, text)

        for other in facts.on_host[earlier.host]:
            if earlier.start_s < other.start_s < later.start_s and not set(other.ports).isdisjoint(earlier.ports):
                text = f"{other.task_id} got a port of {instance}, which was down"
                yield Breach(Promise.MEMBERS_KEEP_ADDRESSES, other.start_s, text)


def _check_data(facts: Facts, instance: Instance, attempts: list[Process]) -> Iterator[Breach]:
    job = instance.job
    copies = {made.copy for made in facts.record.volume_copies}
    # Where an operator has made volumes by hand, a plain retry may have followed a restore.
    verbs = ("retry-empty", "retry") if facts.record.reserved_hosts else ("retry-empty",)
    retries = [request for request in job.requests if request.verb in verbs]

    for earlier, later in pairwise(attempts):
        reported_s = earlier.start_s + IN_FLIGHT_S
        is_known = earlier.end_s > reported_s and facts.calm.on(earlier.host).holds(earlier.start_s, reported_s)
        if not is_known or earlier.job_id != later.job_id:
            continue
        if any(retry.sent_s <= later.start_s and retry.done_s >= earlier.start_s for retry in retries):
            continue

        for volume, directory in later.volumes.items():
            is_own = volume.startswith(f"{job.file.role}/{job.name}.")
            if is_own and earlier.volumes.get(volume, directory) != directory and directory not in copies:
                text = f"{later.task_id} got an empty {volume} in place of that of {earlier.task_id}"
                yield Breach(Promise.NO_EMPTY_RESTARTS, later.start_s, text)


def _check_minimum(facts: Facts, job: JobTrace, process: Process) -> Iterator[Breach]:
    time_s = min(process.ordered_s, process.signalled_s)
    if time_s == NEVER or not was_serving(facts, process) or facts.may_be_given_up(process, time_s):
        return
    if cause_of(facts, job, process) not in VOLUNTARY[process.ended_by]:
        return

    # A rollback can bring back the minimum of any earlier file.
    files = facts.service_files(job, 0, time_s)
    if process.ended_by is not EndedBy.SCHEDULER and not all(file.volume or file.min_instances for file in files):
        return
    retirements = sum(request.verb == "retire" and request.sent_s <= time_s for request in job.requests)
    minimum = min(file.minimum for file in files) - retirements

    others = (other for other in facts.of_job[job] if other is not process)
    left = {other.index for other in others if _may_count(facts, other, process, time_s)}
    if process.index not in left and len(left) < minimum:
        text = f"{facts.instance_of[process]} was stopped by {process.ended_by}, which left {len(left)} ready"
        yield Breach(Promise.MINIMUM_HOLDS, time_s, f"{text} of a minimum of {minimum}")


def _may_count(facts: Facts, instance: Process, stopped: Process, time_s: float) -> bool:
    """Whether the cluster may have relied on the instance when it decided to stop another at `time_s`."""
    from_s = facts.decided_after_s(time_s)
    if facts.calm.on(stopped.host).holds(time_s - SILENCE_S, time_s):
        if instance.ended_by is EndedBy.POWER_CUT and instance.end_s < time_s - SILENCE_S:
            return False
        if (
            instance.ended_by in VOLUNTARY
            and instance.ordered_s <= time_s
            and not facts.has_outlived_request(instance, time_s)
        ):
            return False
        if facts.calm.on(instance.host).holds(time_s - IN_FLIGHT_S, time_s):
            from_s = time_s - IN_FLIGHT_S

    return any(span.start_s <= time_s and min(span.end_s, instance.end_s) >= from_s for span in ready_spans(instance))
