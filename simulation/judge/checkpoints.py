"""An attempt finds all that earlier attempts have written to the checkpoint folder, or it does not start."""

from __future__ import annotations

from collections.abc import Iterator

from .facts import Facts
from .files import TaskSection, seconds
from .outages import RECOVERY_S
from .promises import Breach, Promise
from .record import JobTrace, Process, Trouble, TroubleKind


def check_checkpoints(facts: Facts) -> Iterator[Breach]:
    """Yield a breach for each process that has started without the last files of an earlier attempt."""
    for job, file in facts.batches:
        for group in file.task:
            processes = facts.of_group(job, group) if group.checkpoint else []
            for process in processes:
                lacking = (earlier for earlier in processes if _lacks(group, process, earlier))
                for earlier in lacking:
                    text = (
                        f"{job.name}/{process.task_id} started on {process.host} without what {earlier.task_id} wrote"
                    )
                    yield Breach(Promise.CHECKPOINTS_ARE_FOUND, process.start_s, text)


def _lacks(group: TaskSection, process: Process, earlier: Process) -> bool:
    if earlier.start_s >= process.start_s or _attempt_of(group, earlier) >= _attempt_of(group, process):
        return False
    is_of_line = group.gang or earlier.index == process.index
    return is_of_line and process.inherited.get((earlier.job_id, earlier.task_id), 0) < earlier.end_s


def _attempt_of(group: TaskSection, process: Process) -> int:
    """A task's id is GROUP.INDEX, and from the second attempt on GROUP.INDEX.ATTEMPT."""
    return int(process.task_id.removeprefix(f"{group.name}.").partition(".")[2] or 0)


def _absences(facts: Facts, job: JobTrace, to_s: float) -> Iterator[Trouble]:
    """The absences of hosts that could have got a checkpoint of the job before they went, by a launch or a drain."""
    for trouble in facts.record.troubles:
        is_absence = trouble.kind in (TroubleKind.AWAY, TroubleKind.LOSS)
        if is_absence and trouble.start_s <= to_s and (job.is_rerun or job.submitted_s <= trouble.end_s):
            yield trouble


def may_await_checkpoint(facts: Facts, job: JobTrace, group: TaskSection, from_s: float, to_s: float) -> bool:
    """Whether Exemption.AWAITS_CHECKPOINT may hold for the group at some time in between."""
    return bool(group.checkpoint) and any(from_s <= away.end_s + RECOVERY_S for away in _absences(facts, job, to_s))


def _is_own_rerun(facts: Facts, job: JobTrace) -> bool:
    return any(other is not job and (other.user, other.name) == (job.user, job.name) for other in facts.record.jobs)


def may_have_lost_checkpoint(facts: Facts, job: JobTrace, group: TaskSection, time_s: float) -> bool:
    """Whether Exemption.CHECKPOINT_IS_LOST may hold for the group by then."""
    if not group.checkpoint:
        return False
    if job.inherits_checkpoints and not _is_own_rerun(facts, job):
        return True
    if any(host.gone_s <= time_s for host in facts.hosts.values()):
        return True
    if any(cordon.is_removal and cordon.sent_s <= time_s for cordon in facts.record.cordons):
        return True

    away_s = sum(min(away.end_s + RECOVERY_S, time_s) - away.start_s for away in _absences(facts, job, time_s))
    return away_s >= seconds(group.checkpoint_wait)
