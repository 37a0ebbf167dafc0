"""Compares the status updates that frameworks received with what their tasks did. Only reads data, for easy testing.

The judge of the promises sees no status updates. `runs` gives the number of times that a task started, by the ledger.
"""

from collections.abc import Callable, Collection, Sequence
from functools import partial

import msgspec

from mesos_actor.protocol.task_state import TaskState
from tests.rig.programs.frameworks import (
    FLAKY_STATUS,
    NEVER_RAN,
    STATE_ONLY,
    History,
    TaskRecord,
    Told,
    exit_status,
    parts,
)

Runs = Callable[[str], int]


class RunVerdict(msgspec.Struct):
    """The outcomes of the tasks of a set of frameworks."""

    launched: int = 0
    ended: int = 0
    told_lost: int = 0
    """Tasks reported as never started and never to start, which the framework replaced."""
    given_up: int = 0
    """Unreachable tasks that a built-in framework replaced; they may have run."""
    batches: int = 0
    lost: list[str] = []
    twice: list[str] = []
    untrue: list[str] = []
    """Tasks whose reported status differs from what happened."""
    reasons: dict[str, int] = {}


def judge(histories: Sequence[History], runs: Runs, drained: Collection[str] = ()) -> RunVerdict:
    """Check all histories and return the combined verdict. Tasks on the agents in `drained` may have been killed."""
    verdict = RunVerdict()
    judge_custom: Callable[[RunVerdict, History, Runs], None] = partial(_judge_custom, drained=drained)
    for history in histories:
        {"custom": judge_custom, "batch": _judge_batch, "service": _judge_service}[history.kind](verdict, history, runs)
    return verdict


# -- frameworks -------------------------------------------------------------------------------------------------------


def _judge_custom(verdict: RunVerdict, history: History, runs: Runs, drained: Collection[str]) -> None:
    """Check that one attempt of every job ran to completion."""
    settled: dict[int, bool] = {}
    for task_id, record in history.tasks.items():
        job, _ = parts(task_id)
        killed = any(told.state is TaskState.KILLED for told in record.told)
        _judge_task(
            verdict, task_id, record, runs(task_id), {exit_status(job)}, forgiving=killed and record.agent in drained
        )
        told = record.settled()
        settled[job] = settled.get(job, False) or (told is not None and told.says_it_ran)
    verdict.lost += [f"job {job} of {history.name} never ran to its end" for job, well in settled.items() if not well]
    if len(history.ids) != 1:
        verdict.untrue.append(f"{history.name} was given not one id, but {history.ids}")


def _judge_batch(verdict: RunVerdict, history: History, runs: Runs) -> None:
    """Check that every instance is done, its last attempt ran once and finished; no other ran more than once."""
    verdict.batches += 1
    if history.outcome != "finished":
        verdict.untrue.append(f"batch {history.name} ended as {history.outcome!r}")
    for instance in history.instances:
        where = f"{history.name}: {instance.group}[{instance.index}]"
        if instance.state != "done":
            verdict.lost.append(f"{where} is {instance.state}, and the batch is over")
        for attempt in range(instance.last + 1):
            task_id = f"{instance.group}.{instance.index}" + (f".{attempt}" if attempt else "")
            record = history.tasks.get(task_id, TaskRecord(""))
            ran = runs(f"{history.name}-{task_id}")
            name = f"{history.name}-{task_id}"
            _judge_task(verdict, name, record, ran, {0, FLAKY_STATUS}, forgiving=True)
            finished = any(told.state is TaskState.FINISHED for told in record.told)
            if attempt == instance.last and instance.state == "done" and not finished:
                verdict.untrue.append(f"{where} is done, and nobody said that {task_id} finished: {_shown(record)}")


def _judge_service(verdict: RunVerdict, history: History, runs: Runs) -> None:
    """Check that the service and all its instances were removed, and that the outcome of each task is known."""
    if history.outcome != "removed":
        verdict.untrue.append(f"service {history.name} was not removed")
    for instance in history.instances:
        if instance.state:
            verdict.lost.append(f"{history.name}: {instance.state} is still there, and the service is removed")
        for generation in range(1, instance.last + 1):
            task_id = f"{history.name}.{instance.index}.{generation}"
            record = history.tasks.get(task_id, TaskRecord(""))
            _judge_task(verdict, task_id, record, runs(f"{history.name}-{task_id}"), {0}, forgiving=True)


# -- one task ---------------------------------------------------------------------------------------------------------


def _judge_task(
    verdict: RunVerdict, task_id: str, record: TaskRecord, runs: int, statuses: set[int], forgiving: bool
) -> None:
    """Check one task. `statuses` are its allowed exit statuses. `forgiving` means that its framework kills tasks and
    replaces unreachable ones."""
    verdict.launched += 1
    shown = _shown(record)
    if runs > 1:
        verdict.twice.append(f"{task_id} ran {runs} times: {shown}")
    settled = record.settled()
    if settled is None:
        if forgiving and any(told.state is TaskState.UNREACHABLE for told in record.told):
            verdict.given_up += 1
        else:
            verdict.lost.append(f"{task_id} has no end, and ran {runs} times: {shown}")
        return
    verdict.ended += 1
    # A master forgets a task once its terminal update is acknowledged, so a later UNKNOWN means nothing.
    ends = [told for told in record.told if told.settles and told.state is not TaskState.UNKNOWN]
    if len({"never ran" if told.says_it_never_ran else told.state for told in ends}) > 1:
        verdict.untrue.append(f"{task_id} ended in two ways: {shown}")
    if settled.says_it_ran:
        if runs == 0 or not _is_true(record, statuses):
            verdict.untrue.append(f"{task_id} ran {runs} times and may end with {sorted(statuses)}: {shown}")
    elif settled.state is TaskState.KILLED:
        if not forgiving:
            verdict.untrue.append(f"{task_id} was killed, and nobody asked for it: {shown}")
    else:
        verdict.told_lost += 1
        why = f"{settled.state} {settled.reason}".strip()
        verdict.reasons[why] = verdict.reasons.get(why, 0) + 1
        if runs or not all(told.says_it_never_ran for told in _after(record, settled)):
            verdict.untrue.append(f"{task_id} was told {why}, and ran {runs} times: {shown}")


def _is_true(record: TaskRecord, statuses: set[int]) -> bool:
    """Whether state and exit status are consistent in every terminal update."""
    for told in record.told:
        if told.state is TaskState.FINISHED and 0 not in statuses:
            return False
        if told.settles and told.says_it_ran and told.reason not in STATE_ONLY:
            wanted = {0} if told.state is TaskState.FINISHED else statuses - {0}
            if told.exit_status not in wanted:
                return False
        if told.state is TaskState.FAILED and (told.reason in NEVER_RAN or not statuses - {0}):
            return False
    return True


def _after(record: TaskRecord, settled: Told) -> list[Told]:
    return record.told[record.told.index(settled) + 1 :]


def _shown(record: TaskRecord) -> str:
    return "; ".join(str(told) for told in record.told) or "nothing was told"
