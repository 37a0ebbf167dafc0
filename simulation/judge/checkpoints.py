"""Checks the promise that a task's attempt starts only with all that earlier attempts have written to the checkpoint
folder.
"""

from collections.abc import Iterator

from mesos_actor.simulation.judge.facts import Facts
from mesos_actor.simulation.judge.files import TaskSection, seconds
from mesos_actor.simulation.judge.handed import may_have_lost_files
from mesos_actor.simulation.judge.outages import RECOVERY_S
from mesos_actor.simulation.judge.promises import Breach, Promise
from mesos_actor.simulation.judge.record import CheckpointSite, JobTrace, Process, Trouble, TroubleKind


def check_checkpoints(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each process that has started without the last files of an earlier attempt."""
    for job, file in facts.batches:
        for group in file.task:
            processes = facts.of_group(job, group) if group.checkpoint else []
            for process in processes:
                lacking = (earlier for earlier in processes if _lacks(group, process, earlier))
                for earlier in (earlier for earlier in lacking if not _is_made_again(facts, group, process, earlier)):
                    text = (
                        f"{job.name}/{process.task_id} started on {process.host} without what {earlier.task_id} wrote"
                    )
                    yield Breach(Promise.CHECKPOINTS_ARE_FOUND, process.start_s, text)


def _is_made_again(facts: Facts, group: TaskSection, process: Process, earlier: Process) -> bool:
    """Whether the instance had finished since `earlier`, and has begun anew by Exemption.FILES_ARE_LOST."""
    attempts = facts.attempts[facts.instance_of[process]]
    between = (attempt for attempt in attempts if earlier.start_s <= attempt.start_s < process.start_s)
    return any(
        attempt.has_succeeded and may_have_lost_files(facts, group, attempt, process.start_s) for attempt in between
    )


def _lacks(group: TaskSection, process: Process, earlier: Process) -> bool:
    is_earlier = attempt_of(group, earlier.task_id) < attempt_of(group, process.task_id)
    if earlier.start_s >= process.start_s or not is_earlier:
        return False
    is_of_line = group.gang or earlier.index == process.index
    return is_of_line and process.inherited.get((earlier.job_id, earlier.task_id), 0) < earlier.end_s


def attempt_of(group: TaskSection, task_id: str) -> int:
    """Return the attempt's number in a task's id, which is GROUP.INDEX, and from the second attempt on
    GROUP.INDEX.ATTEMPT.
    """
    return int(task_id.removeprefix(f"{group.name}.").partition(".")[2] or 0)


def _is_of_line(group: TaskSection, index: int, task_id: str) -> bool:
    return f"{task_id}.".startswith(f"{group.name}." if group.gang else f"{group.name}.{index}.")


def _holders(facts: Facts, job: JobTrace, group: TaskSection, index: int, from_s: float, to_s: float) -> set[str]:
    """Return the hosts that may have the instance's newest checkpoint at some time in between."""
    processes = [process for process in facts.of_group(job, group) if _is_of_line(group, index, process.task_id)]
    started = [attempt_of(group, process.task_id) for process in processes if process.start_s <= from_s]
    runs = (CheckpointSite(process.job_id, process.task_id, process.host, process.start_s) for process in processes)

    holders = set()
    for site in (*runs, *facts.record.checkpoint_sites):
        if site.time_s > to_s or not _is_of_line(group, index, site.task_id):
            continue
        if site.job_id in job.ids:
            is_newest = attempt_of(group, site.task_id) >= max(started, default=0)
        else:
            is_newest = job.inherits_checkpoints and not started
        if is_newest:
            holders.add(site.host)
    return holders


def _absences(facts: Facts, hosts: set[str], to_s: float) -> Iterator[Trouble]:
    for trouble in facts.record.troubles:
        if trouble.kind in (TroubleKind.AWAY, TroubleKind.LOSS) and trouble.host in hosts and trouble.start_s <= to_s:
            yield trouble


def may_await_checkpoint(
    facts: Facts, job: JobTrace, group: TaskSection, index: int, from_s: float, to_s: float
) -> bool:
    """Whether Exemption.AWAITS_CHECKPOINT may hold for the instance at some time in between."""
    holders = _holders(facts, job, group, index, from_s, to_s)
    return any(from_s <= away.end_s + RECOVERY_S for away in _absences(facts, holders, to_s))


def _is_own_rerun(facts: Facts, job: JobTrace) -> bool:
    return any(other is not job and (other.user, other.name) == (job.user, job.name) for other in facts.record.jobs)


def may_have_lost_checkpoint(facts: Facts, job: JobTrace, group: TaskSection, index: int, time_s: float) -> bool:
    """Whether Exemption.CHECKPOINT_IS_LOST may hold for the instance by then."""
    if job.inherits_checkpoints and not _is_own_rerun(facts, job):
        return True

    holders = _holders(facts, job, group, index, time_s, time_s)
    if any(facts.hosts[name].gone_s <= time_s for name in holders):
        return True
    if any(cordon.is_removal and cordon.host in holders and cordon.sent_s <= time_s for cordon in facts.record.cordons):
        return True

    absences = (away for away in _absences(facts, holders, time_s) if away.end_s + RECOVERY_S >= job.submitted_s)
    away_s = sum(min(away.end_s + RECOVERY_S, time_s) - away.start_s for away in absences)
    return away_s >= seconds(group.checkpoint_wait)
