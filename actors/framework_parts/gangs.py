"""The shared fate of a gang: if one task does not start in time or does not finish, the others are killed."""

from __future__ import annotations

from collections.abc import Callable, Collection

from ...protocol.ids import TaskId
from ...protocol.messages.values import Status
from ...protocol.task_state import TERMINAL, TaskState
from ..actor import Context
from ..composition import timer
from .link import Link


class _Gang:
    __slots__ = ("live", "name", "starting")

    def __init__(self, name: str, task_ids: Collection[TaskId]) -> None:
        self.name = name
        self.live = dict.fromkeys(task_ids)
        self.starting = set(task_ids)


class Gangs:
    """The gangs that have a task which has not ended. `kill` kills one task."""

    def __init__(self, link: Link, kill: Callable[[TaskId], None]) -> None:
        self._link = link
        self._kill = kill
        self.of_task: dict[TaskId, _Gang] = {}
        self._starting: dict[str, _Gang] = {}
        self._count = 0

    def watch(self, task_ids: Collection[TaskId], start_timeout_ms: int) -> None:
        """Treat these tasks as one gang from now on."""
        self._link.going_on()
        if task_ids:
            self._count += 1
            gang = _Gang(str(self._count), task_ids)
            self.of_task.update(dict.fromkeys(task_ids, gang))
            self._starting[gang.name] = gang
            self._link.ctx.set_timer(f"gang:{gang.name}", start_timeout_ms * 1_000)

    def note(self, ctx: Context, status: Status) -> None:
        """Process an update, before the author sees it."""
        gang = self.of_task.get(status.task_id)
        if gang is None:
            return
        if status.state in (TaskState.RUNNING, TaskState.FINISHED):
            gang.starting.discard(status.task_id)
            if not gang.starting and self._starting.pop(gang.name, None) is not None:
                ctx.cancel_timer(f"gang:{gang.name}")
        if status.state in TERMINAL or status.state is TaskState.UNKNOWN:
            del gang.live[status.task_id], self.of_task[status.task_id]
        if status.state in _BREAKING:
            self._break(ctx, gang)

    @timer("gang")
    def start_timed_out(self, ctx: Context, name: str) -> None:
        if (gang := self._starting.get(name)) is not None:
            ctx.warn("gang_start_timed_out", tasks=len(gang.live), not_started=min(gang.starting))
            self._break(ctx, gang)

    def _break(self, ctx: Context, gang: _Gang) -> None:
        if self._starting.pop(gang.name, None):
            ctx.cancel_timer(f"gang:{gang.name}")
        self._link.ctx = ctx
        for task_id in gang.live:
            self.of_task.pop(task_id, None)
            if not self._link.silent():
                self._kill(task_id)


_BREAKING = (TERMINAL - {TaskState.FINISHED}) | {TaskState.UNKNOWN, TaskState.UNREACHABLE}
