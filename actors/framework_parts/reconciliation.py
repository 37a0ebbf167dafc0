"""One run of explicit reconciliation: the tasks that still need a reply, and when to retry.

The algorithm of Mesos docs/reconciliation.md: ask about all non-terminal tasks, remove those that get an update, and
retry with truncated exponential back-off until none remain; one run at a time. Retries are needed because a master does
not reply while it waits for an agent to return.
"""

from __future__ import annotations

from collections.abc import Mapping

from ...protocol.backoff import Backoff
from ...protocol.ids import AgentId, TaskId

FIRST_PAUSE_US = 2_000_000
MAX_PAUSE_US = 60_000_000
MAX_TASKS_A_MESSAGE = 1_000
"""A larger request is split into several messages."""

Question = tuple[tuple[TaskId, AgentId], ...]


class ReconcileRun:
    """`remaining` maps each task that has had no update during this run to its agent (empty if unknown)."""

    def __init__(self) -> None:
        self.remaining: dict[TaskId, AgentId] = {}
        self.pauses = Backoff(FIRST_PAUSE_US, MAX_PAUSE_US)
        """Pauses between retries, in microseconds."""

    def start(self, tasks: Mapping[TaskId, AgentId]) -> None:
        """Start a run with these tasks, replacing any run in progress."""
        self.remaining = dict(tasks)
        self.pauses.reset()

    def add(self, tasks: Mapping[TaskId, AgentId]) -> None:
        """Add tasks to the run."""
        self.remaining.update(tasks)
        self.pauses.reset()

    def heard_of(self, task_id: TaskId) -> None:
        """Remove a task that received an update, whatever caused the update."""
        self.remaining.pop(task_id, None)

    def questions(self) -> list[Question]:
        """The requests to send now, each small enough for one message."""
        items = list(self.remaining.items())
        return [
            tuple(items[start : start + MAX_TASKS_A_MESSAGE]) for start in range(0, len(items), MAX_TASKS_A_MESSAGE)
        ]
