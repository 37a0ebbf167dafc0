"""Checks the promises about batches: a success counts once, outcomes are true, and the rules of order, gangs and
retries hold.
"""

from collections.abc import Iterator
from itertools import pairwise

from mesos_actor.simulation.judge.checkpoints import attempt_of
from mesos_actor.simulation.judge.demand import has_ended_as_asked, may_have_failed, succeeded
from mesos_actor.simulation.judge.facts import (
    FRESH_S,
    IN_FLIGHT_S,
    MIN_FAILOVER_S,
    PATIENCE_S,
    RECONNECT_S,
    REQUEUE_STATUS,
    Facts,
    Instance,
)
from mesos_actor.simulation.judge.files import BatchFile, TaskSection, split_condition
from mesos_actor.simulation.judge.handed import may_have_lost_files
from mesos_actor.simulation.judge.needs import may_lack_needs, unknown_volumes
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Breach, Exemption, Promise
from mesos_actor.simulation.judge.record import NEVER, EndedBy, JobTrace, Process, Trouble, TroubleKind

MAX_CUT_OFFS = 10
"""The number of times that hosts may end under a task which had started late, before that counts as one time limit
(docs/reference/hosts.md).
"""
SPARE_LIVES = 2
"""The extra attempts that are tolerated on rented hosts. A host that its provider takes back is no time limit, and the
ledger cannot tell that from the end of a lifetime.
"""
REMOVAL_S = 80
"""The silence after which an ephemeral host may have been removed: it is unreachable after 20 s at the earliest, and
is removed a minute later.
"""
QUEUE_S = 2
"""The time after a request to stop starting in which short tasks that are queued at a host may still start."""


def check_batches(facts: Facts) -> Iterator[Breach]:
    """Yield the breaches of all batches."""
    for instance, attempts in facts.attempts.items():
        group = facts.shape_of(attempts[0])
        if isinstance(group, TaskSection):
            yield from _check_attempts(facts, instance, group, attempts)
            yield from _check_late_starts(facts, instance, attempts)
            yield from _check_replaced(facts, instance, attempts)
            yield from _check_restarts(facts, instance, group, attempts)

    for job in facts.record.jobs:
        if len(job.ids) > 1 and not job.is_attached:
            text = f"{job.name} was submitted once, and has become {len(job.ids)} jobs"
            yield Breach(Promise.SUCCESS_COUNTS_ONCE, job.accepted_s, text)

    for job, file in facts.batches:
        yield from _check_outcome(facts, job, file)
        yield from _check_end(facts, job, file)
        yield from _check_missing_volume(facts, job, file)
        yield from _check_release(facts, job)
        for group in file.task:
            yield from _check_dependencies(facts, job, file, group)
            yield from _check_max_running(facts, job, group)
            if group.gang:
                yield from _check_gang(facts, job, group)
                yield from _check_late_ranks(facts, job, group)


# -- one instance -----------------------------------------------------------------------------------------------------


def _check_attempts(facts: Facts, instance: Instance, group: TaskSection, attempts: list[Process]) -> Iterator[Breach]:
    if instance.number not in group.chosen:
        yield Breach(Promise.SUCCESS_COUNTS_ONCE, attempts[0].start_s, f"{instance} ran, and was not asked for")

    for earlier, later in pairwise(attempts):
        if not (earlier.has_succeeded or earlier.works_at(later.start_s)):
            continue
        how = "had succeeded" if earlier.end_s <= later.start_s else "still ran"
        text = f"{instance} was started on {later.host}, although it {how} on {earlier.host}"
        exemption = _excuse_of_repeat(facts, instance, group, earlier, later)
        if exemption is None:
            yield Breach(Promise.SUCCESS_COUNTS_ONCE, later.start_s, text)
        elif exemption is Exemption.END_WAS_NOT_HEARD and _had_returned(facts, earlier, later):
            text += ", which was back"
            yield Breach(Promise.SUCCESS_COUNTS_ONCE, later.start_s, text)


def _check_late_starts(facts: Facts, instance: Instance, attempts: list[Process]) -> Iterator[Breach]:
    """No outage lets an attempt begin after its replacement, whose output it could overwrite."""
    if facts.record.restores:
        return  # a backup counts the attempts from an earlier number

    for earlier, later in pairwise(attempts):
        # The ids of an instance's attempts differ only in a number at their end.
        if (len(later.task_id), later.task_id) < (len(earlier.task_id), earlier.task_id):
            text = f"{instance} was started on {later.host} as {later.task_id}, after its replacement {earlier.task_id}"
            yield Breach(Promise.SUCCESS_COUNTS_ONCE, later.start_s, text)


def _check_replaced(facts: Facts, instance: Instance, attempts: list[Process]) -> Iterator[Breach]:
    """An attempt that was replaced during an outage runs beside its replacement only until the outage is over."""
    for earlier, later in pairwise(attempts):
        if not earlier.works_at(later.start_s):
            continue
        due_s = facts.calm.on(earlier.host, later.host).deadline_s(later.start_s, IN_FLIGHT_S)
        is_there = all(due_s < facts.hosts[attempt.host].gone_s for attempt in (earlier, later))
        if is_there and due_s < facts.record.end_s and earlier.works_at(due_s) and later.works_at(due_s):
            text = f"{instance} runs on {earlier.host} and on {later.host}, although both hosts are back"
            yield Breach(Promise.SUCCESS_COUNTS_ONCE, due_s, text)


def _excuse_of_repeat(
    facts: Facts, instance: Instance, group: TaskSection, earlier: Process, later: Process
) -> Exemption | None:
    if group.gang:
        peers = [process for process in facts.of_group(instance.job, group) if process.start_s < later.start_s - 0.5]
        is_short = len({peer.index for peer in peers}) < len(group.chosen)
        is_broken = any(not peer.has_succeeded or facts.may_be_given_up(peer, later.start_s) for peer in peers)
        if is_short or is_broken or not facts.is_calm(earlier.start_s, later.start_s):
            return Exemption.GANG_RUNS_AGAIN

    makers = facts.of_group(instance.job, group) if group.gang else [earlier]
    if earlier.has_succeeded and any(may_have_lost_files(facts, group, maker, later.start_s) for maker in makers):
        return Exemption.FILES_ARE_LOST
    if facts.may_be_given_up(earlier, later.start_s) or facts.may_be_given_up(later, later.start_s):
        return Exemption.END_WAS_NOT_HEARD
    if _is_forgotten_and_released(facts, earlier, later):
        return Exemption.END_IS_FORGOTTEN
    if earlier.ordered_s <= later.start_s or instance.job.requested_s("requeue") <= later.start_s:
        return Exemption.REQUEUED  # its end has crossed the request
    if facts.has_failed_helper(earlier, earlier.end_s):
        return Exemption.HELPERS_FATE
    return Exemption.HOST_LEAVES if facts.hosts[earlier.host].ends_s <= later.start_s + PATIENCE_S else None


def _is_forgotten_and_released(facts: Facts, earlier: Process, later: Process) -> bool:
    """Whether neither a restored backup nor the host knew of the earlier end, and an operator has released the job."""
    for restore in facts.record.restores:
        release_s = restore.release.sent_s
        if restore.backup_s - IN_FLIGHT_S <= earlier.end_s <= restore.lost_s and release_s <= later.start_s:
            ends_since = sum(earlier.end_s <= other.end_s <= release_s for other in facts.on_host[earlier.host])
            return ends_since > facts.hosts[earlier.host].remembered_ends
    return False


def _had_returned(facts: Facts, earlier: Process, later: Process) -> bool:
    """Whether the host of a success was there to tell of it when the next attempt was decided on. A host has
    returned when its agent has reached the leader again."""
    troubles = facts.troubles(earlier.host, earlier.start_s, later.start_s)
    is_only_away = all(trouble.kind is TroubleKind.AWAY and not trouble.is_power_cut for trouble in troubles)
    is_back = all(trouble.end_s + RECONNECT_S < later.start_s for trouble in troubles)
    away_s = sum(trouble.end_s - trouble.start_s for trouble in troubles)
    if facts.hosts[earlier.host].is_ephemeral and away_s >= REMOVAL_S:
        return False
    if troubles and _may_have_lost_replacement(facts, earlier, later, troubles):
        return False
    return bool(troubles) and is_only_away and is_back and earlier.end_s <= later.start_s


def _may_have_lost_replacement(facts: Facts, earlier: Process, later: Process, absences: list[Trouble]) -> bool:
    """Whether an attempt between these two is in no ledger, and may have gone to a host in trouble during the
    `absences` of the earlier one's host."""
    group = facts.shape_of(earlier)
    assert isinstance(group, TaskSection)
    if attempt_of(group, later.task_id) <= attempt_of(group, earlier.task_id) + 1:
        return False

    from_s = min(absence.start_s for absence in absences)
    to_s = max(absence.end_s for absence in absences) + RECONNECT_S
    return any(facts.troubles(host, from_s, to_s) for host in facts.hosts if host != earlier.host)


def _has_met_lost_gpu(facts: Facts, attempt: Process) -> bool:
    """Whether the attempt has failed on a lost GPU, which uses no retry, by docs/reference/problems.md."""
    losses_s = facts.hosts[attempt.host].gpu_losses_s
    return "gpus" in attempt.amounts and any(attempt.start_s <= time_s <= attempt.end_s for time_s in losses_s)


def _has_lost_its_status(attempt: Process) -> bool:
    """Whether the host cannot tell how the attempt has ended, which uses no retry, by docs/reference/hosts.md."""
    return attempt.ended_by is EndedBy.ITSELF and attempt.exit_status is None


def _check_restarts(facts: Facts, instance: Instance, group: TaskSection, attempts: list[Process]) -> Iterator[Breach]:
    undisturbed = (attempt for attempt in attempts[:-1] if attempt.ordered_s == NEVER)
    heard = [attempt for attempt in undisturbed if not facts.may_be_given_up(attempt, NEVER)]
    own = [attempt for attempt in heard if facts.has_failed(attempt) and attempt.ended_by is not EndedBy.AGENT]
    own = [attempt for attempt in own if not (_has_met_lost_gpu(facts, attempt) or _has_lost_its_status(attempt))]
    requeued = [attempt for attempt in own if attempt.exit_status == REQUEUE_STATUS]
    failures = len(own) - min(len(requeued), group.requeues)
    is_drained = any(
        facts.cordons(attempt.host, attempt.start_s, attempt.end_s) or facts.hosts[attempt.host].is_ephemeral
        for attempt in own
    )
    if failures > group.retries and not group.gang and not is_drained and instance.job.requested_s("requeue") == NEVER:
        text = f"{instance} ran again after {failures} failures, and has {group.retries} retries"
        yield Breach(Promise.RESTARTS_ARE_BOUNDED, attempts[-1].start_s, text)

    lives = [attempt for attempt in attempts[:-1] if _has_outlived_host(facts, attempt)]
    is_told = any(
        problem.framework_id in instance.job.ids and answer.time_s >= lives[-1].end_s
        for answer in (facts.record.answers if lives else ())
        for problem in answer.problems
    )
    whole_lives = sum(_is_from_hosts_start(facts, attempt) for attempt in lives)
    time_limits = max(whole_lives - SPARE_LIVES, (len(lives) - SPARE_LIVES) // MAX_CUT_OFFS)
    if time_limits > group.retries + group.requeues and not is_told:
        text = f"{instance} has outlived {len(lives)} hosts of a pool, and was started on yet another"
        yield Breach(Promise.RESTARTS_ARE_BOUNDED, attempts[-1].start_s, text)


def _has_outlived_host(facts: Facts, process: Process) -> bool:
    host = facts.hosts[process.host]
    if process.has_succeeded or process.ended_by is EndedBy.PREEMPTION:
        return False
    return "pool" in host.attributes and process.end_s >= host.ends_s - PATIENCE_S


def _is_from_hosts_start(facts: Facts, process: Process) -> bool:
    host = facts.hosts[process.host]
    return process.start_s <= host.since_s + min(FRESH_S, (host.ends_s - host.since_s) / 5)


# -- the whole batch --------------------------------------------------------------------------------------------------


def _check_outcome(facts: Facts, job: JobTrace, file: BatchFile) -> Iterator[Breach]:
    has_finished_part = job.leaves_instances and "this rerun has finished its instances" in job.outcome
    if job.outcome == "finished" or has_finished_part:
        for group in file.task:
            is_skippable = _may_be_skipped(file, group)
            missing = group.chosen - succeeded(facts, job, group, job.ended_s)
            if missing and not is_skippable:
                text = f"{job.name} counts as finished, although {group.name}.{min(missing)} has never succeeded"
                yield Breach(Promise.OUTCOMES_ARE_TRUE, job.ended_s, text)
            elif group.gang and not is_skippable and not _has_whole_success(facts, job, group):
                text = f"{job.name} counts as finished, although no attempt of its gang has succeeded as a whole"
                yield Breach(Promise.GANGS_HOLD, job.ended_s, text)
    elif job.outcome and not _may_end_unfinished(facts, job, file):
        text = f"{job.name} has ended with {job.outcome[:120]!r}, although none of its tasks has failed for good"
        yield Breach(Promise.OUTCOMES_ARE_TRUE, job.ended_s, text)


def _may_be_skipped(file: BatchFile, group: TaskSection) -> bool:
    groups = {other.name: other for other in file.task}
    dependencies = list(map(split_condition, group.after))
    if any(condition == "failed" for _, condition in (*dependencies, *map(split_condition, file.after))):
        return True
    return any(_may_be_skipped(file, groups[name]) for name, _ in dependencies)


def _has_whole_success(facts: Facts, job: JobTrace, group: TaskSection) -> bool:
    attempts = [facts.attempts[Instance(job, group.name, index)] for index in group.chosen]
    return all(of_rank[-1].has_succeeded for of_rank in attempts) or not facts.is_calm(job.submitted_s, job.ended_s)


def _may_end_unfinished(facts: Facts, job: JobTrace, file: BatchFile) -> bool:
    if job.requested_s("cancel", "cancel-task") <= job.ended_s or file.after or file.parent:
        return True
    if any(not group.is_foreseeable for group in file.task) or facts.record.time_limits:
        return True
    if facts.record.has_teams and " error: " in job.outcome:
        return True  # its owner lacks a right, and the judge does not know the access table
    if any(may_lack_needs(facts, job, group, job.ended_s) for group in file.task):
        return True
    if job.is_attached and job.ended_s >= MIN_FAILOVER_S and not facts.is_calm(job.submitted_s, job.ended_s):
        return True

    troubled = [host for host in facts.hosts if facts.troubles(host, job.submitted_s - RECOVERY_S, job.ended_s)]
    if "agents in a row" in job.outcome and any(0 < group.max_agent_losses <= len(troubled) for group in file.task):
        return True  # an attempt that was lost before its start is in no ledger
    return may_have_failed(facts, job, job.ended_s)


def _check_end(facts: Facts, job: JobTrace, file: BatchFile) -> Iterator[Breach]:
    """A batch whose instances have all succeeded ends."""
    processes = facts.of_job[job]
    if not processes or any(group.chosen - succeeded(facts, job, group, NEVER) or group.gang for group in file.task):
        return
    last_s = max(process.end_s for process in processes)
    due_s = facts.calm_deadline_s(last_s, PATIENCE_S)
    if facts.may_be_orphan(job, due_s):
        return
    is_heard = not any(facts.may_be_given_up(process, due_s) or process.ordered_s < NEVER for process in processes)
    if is_heard and due_s < min(job.ended_s, facts.record.end_s) and job.requested_s("requeue") == NEVER:
        yield Breach(Promise.OUTCOMES_ARE_TRUE, due_s, f"all of {job.name} has succeeded, and it does not end")


def _check_missing_volume(facts: Facts, job: JobTrace, file: BatchFile) -> Iterator[Breach]:
    """A batch fails if its volume does not exist. Only a host that is away leaves that open."""
    missing = [volume for group in file.task for volume in unknown_volumes(facts, group)]
    if not missing or facts.record.restores:
        return

    due_s = facts.calm_deadline_s(job.accepted_s, PATIENCE_S)
    is_complete = not any(facts.is_absent(host, due_s) for host in facts.hosts)
    if is_complete and due_s < facts.record.end_s and facts.is_wanted(job, due_s):
        text = f"{job.name} mounts {missing[0]}, which does not exist, and does not fail"
        yield Breach(Promise.OUTCOMES_ARE_TRUE, due_s, text)


# -- order ------------------------------------------------------------------------------------------------------------


def _check_release(facts: Facts, job: JobTrace) -> Iterator[Breach]:
    for process in facts.of_job[job] if len(job.versions) > 1 else facts.of_job[job][:1]:
        from_s = facts.decided_after_s(process.start_s) - QUEUE_S
        files = [file for file in facts.files(job, from_s, process.start_s) if isinstance(file, BatchFile)]
        now_s = facts.record.epoch_s + process.start_s
        if all(file.hold or (file.start_at > now_s + 1 and not facts.has_wrong_clock()) for file in files):
            yield Breach(Promise.ORDER_HOLDS, process.start_s, f"{job.name} started while it was held or not yet due")
            return

        for text in files[0].after:
            is_known = split_condition(text)[0] in facts.job_with_id
            if is_known and not has_ended_as_asked(facts, text, facts.calm_deadline_s(process.start_s, IN_FLIGHT_S)):
                yield Breach(Promise.ORDER_HOLDS, process.start_s, f"{job.name} started, and runs after {text}")
                return


def _check_dependencies(facts: Facts, job: JobTrace, file: BatchFile, group: TaskSection) -> Iterator[Breach]:
    processes = facts.of_group(job, group) if group.after else []
    for name, condition in map(split_condition, group.after if processes else ()):
        other = next(other for other in file.task if other.name == name)
        for process in processes if condition == "same-index" else processes[:1]:
            if not _is_met(facts, job, other, condition, process):
                text = f"{facts.instance_of[process]} started, although it runs after {name}:{condition}"
                yield Breach(Promise.ORDER_HOLDS, process.start_s, text)
                return


def _is_met(facts: Facts, job: JobTrace, other: TaskSection, condition: str, process: Process) -> bool:
    time_s = process.start_s
    if condition == "same-index":
        attempts = facts.attempts.get(Instance(job, other.name, process.index), ())
        return process.index not in other.chosen or any(
            attempt.has_succeeded and attempt.end_s <= time_s for attempt in attempts
        )

    is_done = other.chosen <= succeeded(facts, job, other, time_s)
    if condition == "finished":
        return is_done
    working = (attempt for attempt in facts.of_group(job, other) if attempt.works_at(time_s))
    if any(not facts.may_be_given_up(attempt, time_s) for attempt in working):
        return False
    has_failed = may_have_failed(facts, job, time_s) or job.requested_s("cancel-task") <= time_s
    has_failed = has_failed or not facts.is_calm(job.submitted_s, time_s)
    return has_failed or (condition == "ended" and (is_done or _may_be_skipped_in(job, other)))


def _may_be_skipped_in(job: JobTrace, group: TaskSection) -> bool:
    assert isinstance(job.file, BatchFile)
    return _may_be_skipped(job.file, group)


def _check_max_running(facts: Facts, job: JobTrace, group: TaskSection) -> Iterator[Breach]:
    if not group.max_running and len(job.versions) == 1:
        return
    running: list[Process] = []
    for process in facts.of_group(job, group):
        time_s = process.start_s
        running = [other for other in running if other.works_at(time_s)] + [process]
        versions = facts.groups(job, group.name, facts.decided_after_s(time_s) - QUEUE_S, time_s)
        limits = [version.max_running for version in versions]
        if all(0 < limit < len(running) for limit in limits):
            count = sum(not facts.may_be_given_up(other, time_s) for other in running)
            if count > max(limits) and not facts.may_be_given_up(process, time_s):
                text = f"{count} tasks of {job.name}/{group.name} ran at once, and its max_running is {max(limits)}"
                yield Breach(Promise.LIMITS_HOLD, time_s, text)
                return


def _check_gang(facts: Facts, job: JobTrace, group: TaskSection) -> Iterator[Breach]:
    processes = facts.of_group(job, group)
    for process in processes:
        from_s = process.start_s - IN_FLIGHT_S
        to_s = process.start_s + IN_FLIGHT_S
        if to_s > facts.record.end_s or not facts.is_calm(from_s, to_s) or process.works_until_s < to_s:
            continue
        ranks = {other.index for other in processes if from_s <= other.start_s <= to_s}
        if ranks != group.chosen and not group.init:
            text = f"only {len(ranks)} of the {len(group.chosen)} ranks of {job.name} started"
            yield Breach(Promise.GANGS_HOLD, process.start_s, text)
            return

    for process in processes:
        due_s = facts.calm_deadline_s(process.end_s, PATIENCE_S)
        if facts.is_absent(process.host, due_s):  # by Exemption.GANG_AWAITS_HOST
            due_s = facts.calm_deadline_s(process.end_s, facts.record.outage_window_s + PATIENCE_S)
        if process.has_succeeded or due_s > facts.record.end_s:
            continue
        peers = (other for other in processes if other.start_s < process.end_s and other.works_at(due_s))
        peers = (other for other in peers if not facts.is_written_off(other, due_s))
        peer = next((other for other in peers if abs(other.start_s - process.start_s) < IN_FLIGHT_S), None)
        if peer is not None:
            text = f"rank {peer.index} of {job.name} runs on, although rank {process.index} has ended without success"
            yield Breach(Promise.GANGS_HOLD, due_s, text)
            return


def _check_late_ranks(facts: Facts, job: JobTrace, group: TaskSection) -> Iterator[Breach]:
    """A rank that was still starting when another one failed, as in a pull or an init step, is stopped too."""
    if facts.record.restores:
        return  # a backup counts the attempts from an earlier number

    processes = facts.of_group(job, group)
    first_failures: dict[int, Process] = {}
    for process in sorted(processes, key=lambda process: process.end_s):
        if process.end_s < NEVER and not process.has_succeeded and not facts.may_be_given_up(process, NEVER):
            first_failures.setdefault(attempt_of(group, process.task_id), process)

    for process in processes:
        failed = first_failures.get(attempt_of(group, process.task_id))
        if failed is None or process.start_s < min(failed.start_s + IN_FLIGHT_S, failed.end_s):
            continue
        due_s = facts.calm.on(failed.host, process.host).deadline_s(max(failed.end_s, process.start_s), IN_FLIGHT_S)
        if due_s < facts.record.end_s and process.works_at(due_s) and not facts.is_written_off(process, due_s):
            text = f"rank {process.index} of {job.name} was still starting when rank {failed.index} failed, and runs on"
            yield Breach(Promise.GANGS_HOLD, due_s, text)
            return
