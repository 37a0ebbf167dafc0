"""Judges a `TaskDependency` by the listing of the job that it awaits. dependencies.py explains verdicts."""

from collections.abc import Sequence

from mesos_actor.features.slurm.dependencies import IMPOSSIBLE, MET, UNMET
from mesos_actor.features.slurm.listing import COMPLETED, LIVE, PENDING, JobId, ListingEntry, SlurmJobRow
from mesos_actor.features.slurm.request import Request, TaskDependency


def judge(dependency: TaskDependency, waiting: Request, awaited: SlurmJobRow | None) -> bytes:
    """Return a verdict for each task of `waiting`. A job that the cluster has forgotten counts as cancelled."""
    indexes = waiting.indexes()
    if awaited is None:
        return bytes([_judge_end(dependency.kind, has_succeeded=False)]) * len(indexes)

    entries = awaited.entries
    if dependency.array_index is not None:
        entries = JobId(awaited.number, frozenset([dependency.array_index])).select(awaited)

    of_all = _judge_entries(dependency, entries)
    if dependency.kind != "aftercorr":
        return bytes([of_all]) * len(indexes)

    # As in Slurm, a task without a counterpart needs the success of the whole job.
    by_index: dict[int, int] = {}
    for entry in entries:
        by_index |= dict.fromkeys(entry.indexes, _judge_entries(dependency, [entry]))
    return bytes(by_index.get(index, of_all) for index in indexes)


def _judge_entries(dependency: TaskDependency, entries: Sequence[ListingEntry]) -> int:
    if dependency.kind == "after":
        is_due = all(_has_begun(entry, dependency.delay_s) for entry in entries)
        return MET if is_due else UNMET

    if any(entry.state in LIVE for entry in entries):
        return UNMET
    return _judge_end(dependency.kind, has_succeeded=all(entry.state == COMPLETED for entry in entries))


def _judge_end(kind: str, *, has_succeeded: bool) -> int:
    needs_success = kind in ("afterok", "aftercorr")
    if kind in ("after", "afterany") or needs_success == has_succeeded:
        return MET
    return IMPOSSIBLE


def _has_begun(entry: ListingEntry, delay_s: int) -> bool:
    """Whether it has started or was cancelled, at least `delay_s` ago."""
    if entry.state == PENDING:
        return False

    # Without its tasks, only a later time is known.
    job = entry.job
    starts_s = [run.started_us // 1_000_000 for task in entry.one_by_one() for run in task.runs]
    began_s = max(starts_s, default=job.ended_s or job.now_s)
    return began_s + delay_s <= job.now_s
