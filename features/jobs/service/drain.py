"""Moves a service's copies off draining agents without falling below its minimum. Pure.

A task on a draining agent leaves its slot and keeps running as the slot's predecessor. The slot is refilled like any
empty one, with the same version, so a drain is independent of updates. The predecessor is killed once the new task is
healthy. (Kubernetes: PodDisruptionBudget; Nomad: migrate)
"""

from __future__ import annotations

from collections.abc import Mapping

from ....protocol.ids import AgentId, TaskId
from ....protocol.messages.values import Status
from ....protocol.task_state import TaskState
from ..specs.jobs import ServiceSpec
from .copies import Copy, is_over
from .state import Kills, ServiceState

PLACEMENT_US = 5_000_000
"""How long a copy above the minimum waits for its replacement to be placed before it is stopped without one."""


class MovableService(ServiceState):
    """The state of a service, including the copies that are being moved."""

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        super().__init__(spec, kept)
        #: draining agent -> whether its deadline has passed
        self.draining: dict[AgentId, bool] = {}
        #: a predecessor's task -> the predecessor
        self.moving = {old.task_id: old for copy in self.copies.values() if (old := copy.predecessor) is not None}

    @property
    def finished(self) -> bool:
        return super().finished and not self.moving

    @property
    def running(self) -> int:
        return super().running + sum(copy.task_id not in self.unready for copy in self._covered())

    @property
    def ready(self) -> int:
        return super().ready + len(self._covered())

    def _covered(self) -> list[Copy]:
        """The slots in which only the predecessor is ready."""
        slots = (self.copies[old.index] for old in self.moving.values() if old.running_since_us)
        return [copy for copy in slots if not copy.running_since_us]

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        return [*super().launched(), *((old.task_id, old.agent_id) for old in self.moving.values())]

    def advance(self, now_us: int) -> Kills:
        kills = super().advance(now_us)
        if self.draining or self.moving:
            for old in list(self.moving.values()):
                self._settle(old, now_us, kills)
            for copy in self.places():
                if copy.agent_id in self.draining and not copy.ending:
                    self._vacate(copy, now_us, kills)
            self._stop_above_minimum(now_us, kills)
        return kills

    def _settle(self, old: Copy, now_us: int, kills: Kills) -> None:
        """Kill a predecessor that is no longer needed, or return it to its slot if the drain was cancelled."""
        copy = self.copies[old.index]
        if self.removing or old.index >= self.spec.instances or self._works(copy, now_us) or not old.running_since_us:
            self._dismiss(old, kills)
        elif old.agent_id not in self.draining and not copy.task_id:
            self._forget(old)
            _move_task(old, copy)
            self.by_task[copy.task_id] = copy
            self._keep(copy)

    def _vacate(self, copy: Copy, now_us: int, kills: Kills) -> None:
        if not copy.running_since_us:
            self._end(copy, kills)
        elif copy.predecessor is None and self._replaces_first():
            copy.predecessor = old = Copy(copy.index, not_before_us=now_us + PLACEMENT_US)
            copy.failures = self.failures(copy, now_us)
            _move_task(copy, old)
            del self.by_task[old.task_id]
            self.moving[old.task_id] = old
            self._keep(copy)

    def _stop_above_minimum(self, now_us: int, kills: Kills) -> None:
        """Stop copies that have no replacement, as far as the minimum allows."""
        places = self.places()
        spare = sum(self._works(copy.predecessor or copy, now_us) for copy in places) - self.spec.minimum
        for copy in places:
            if spare <= 0:
                return
            if (old := copy.predecessor) is not None:
                if self.draining.get(old.agent_id) and not copy.task_id and now_us >= old.not_before_us:
                    self._dismiss(old, kills)
                    spare -= 1
            elif copy.agent_id in self.draining and not copy.ending:  # stop-first: two tasks of a copy never overlap
                self._end(copy, kills)
                spare -= 1

    def _dismiss(self, old: Copy, kills: Kills) -> None:
        self._forget(old)
        self.leaving[old.task_id] = old.agent_id
        kills.append((old.task_id, old.agent_id))

    def _forget(self, old: Copy) -> None:
        del self.moving[old.task_id]
        self.copies[old.index].predecessor = None
        self._keep(self.copies[old.index])

    def next_wake_us(self, now_us: int) -> int:
        times = [super().next_wake_us(now_us)]
        if self.draining or self.moving:
            times += (old.not_before_us for old in self.moving.values())
            times += (copy.running_since_us + self.healthy_us for copy in (*self.places(), *self.moving.values()))
        return min((time for time in times if time > now_us), default=0)

    def note(self, status: Status, now_us: int) -> bool:
        old = self.moving.get(status.task_id)
        if old is None:
            return super().note(status, now_us)
        if is_over(status):
            self._forget(old)
        elif status.state is TaskState.RUNNING and (status.healthy is False or not old.running_since_us):
            old.running_since_us = 0 if status.healthy is False else now_us  # ready again before it was killed
            self._keep(self.copies[old.index])
        return True


def _move_task(source: Copy, target: Copy) -> None:
    """Move the task of `source` to the empty `target`."""
    target.version = source.version
    for field in ("task_id", "agent_id", "running_since_us", "ports", "is_stale"):
        empty = getattr(target, field)
        setattr(target, field, getattr(source, field))
        setattr(source, field, empty)
