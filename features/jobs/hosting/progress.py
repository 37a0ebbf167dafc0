"""Summarises the state of a built-in scheduler as the Progress that the leading master keeps."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Protocol, runtime_checkable

from ....actors.framework import Framework
from ....protocol.messages.bounds import MAX_ID_CHARS
from ....protocol.messages.progress import Fault, Pending, Progress
from ..batch.scheduler import Batch
from ..cron import Cron
from ..service.scheduler import Service
from ..service.state import ServiceState

MAX_PENDING = 5
"""Groups of a batch whose waiting instances are described."""
REPEATED = 2
"""Consecutive failures from which a copy counts as failing."""


@runtime_checkable
class ReportsProgress(Protocol):
    """The scheduler of another feature's kind of job."""

    def progress(self, now_s: float) -> Progress: ...


def progress_of(scheduler: Framework, now_us: int) -> Progress:
    """Return the progress of a built-in scheduler; of any other, an empty one."""
    if isinstance(scheduler, Service):
        return _of_service(scheduler.state, now_us)
    if isinstance(scheduler, ReportsProgress):
        return scheduler.progress(now_us / 1e6)
    if isinstance(scheduler, Batch):
        return _of_batch(scheduler)
    return _of_cron(scheduler, now_us) if isinstance(scheduler, Cron) else Progress()


def _of_service(state: ServiceState, now_us: int) -> Progress:
    update = state.progress(now_us)
    pending = tuple(
        Pending("", len(copies), version.resources, _texts(version.constraints))
        for version, copies, _ in state.missing(now_us)[:MAX_PENDING]
    )
    faults = [Fault("update-stopped", update["behind"], text=_cut(update["stopped"]))] if update["stopped"] else []
    faults += [Fault("unplaced", sum(one.count for one in pending))] if pending else []
    faults += _of_copies(state, now_us)
    return Progress(
        wanted=state.spec.instances,
        running=state.running,
        ready=state.ready,
        version=state.version,
        outdated=update["behind"],
        can_roll_back=update["can_go_back"],
        pending=pending,
        faults=() if state.removing else tuple(faults),
    )


def _of_copies(state: ServiceState, now_us: int) -> Iterator[Fault]:
    places = state.places()
    if given_up := [copy for copy in places if copy.given_up]:
        yield Fault("given-up", len(given_up), text=_cut(given_up[0].given_up))
    down = [copy for copy in places if not copy.given_up and not state.is_healthy(copy.running_since_us, now_us)]
    if failing := [copy for copy in down if state.failures(copy, now_us) >= REPEATED]:
        yield Fault("failing", len(failing), state.last_task_id(failing[0]))
    if unready := [copy.task_id for copy in down if copy.task_id in state.unready]:
        yield Fault("unready", len(unready), unready[0], _cut(state.unready[unready[0]]))


def _of_batch(batch: Batch) -> Progress:
    groups, waiting = batch.state.groups.values(), [batch.state.groups[name] for name in batch.state.waiting()]
    wanted, running = sum(group.spec.instances for group in groups), sum(group.started for group in groups)
    failed, skipped = sum(group.failed for group in groups), sum(group.skipped for group in groups)
    return Progress(
        wanted=wanted,
        running=running,
        done=wanted - sum(group.remaining for group in groups) - failed - skipped,
        failed=failed,
        skipped=skipped,
        pending=tuple(
            Pending(one.spec.name, one.launchable(), one.resources, _texts(one.spec.parsed_constraints("task")))
            for one in waiting[:MAX_PENDING]
        ),
        faults=(Fault("starved", sum(one.launchable() for one in waiting)),) if waiting and not running else (),
    )


def _of_cron(cron: Cron, now_us: int) -> Progress:
    ended = [run for run in cron.runs.values() if run.outcome and not run.outcome.startswith("skipped")]
    done = sum(run.outcome == "finished" for run in ended)
    text = cron.problem
    if not text and ended and ended[-1].outcome != "finished" and not ended[-1].replaced_by:
        text = f"run {ended[-1].number} {ended[-1].outcome}"
    next_s = 0 if cron.cursor.suspended else cron.schedule.next_s(max(cron.cursor.handled_s, now_us // 1_000_000))
    return Progress(
        running=len(cron.active()),
        done=done,
        failed=len(ended) - done,
        schedule=_cut(f"{cron.spec.schedule} {cron.spec.time_zone}"),
        next_run_us=next_s * 1_000_000,
        faults=(Fault("run-failed", text=_cut(text)),) if text and not cron.cursor.suspended else (),
    )


def _cut(text: str) -> str:
    return text[:MAX_ID_CHARS]


def _texts(constraints: tuple[object, ...]) -> tuple[str, ...]:
    return tuple(_cut(str(one)) for one in constraints)
