"""Follows the task instances that an earlier scheduler has started, by asking the master for their states."""

import time
from concurrent.futures import Future

lazy from airflow.executors.workloads.types import WorkloadKey

from mesos_actor import CommandState, DetachedCommands

POLL_S = 5
MISSING_S = 600
"""How long a task may be unknown to the master. A new leader learns of a task only when its agent has registered."""


class Adopted:
    """The adopted tasks of one framework. The framework is not taken over, so several schedulers can share it."""

    def __init__(self, jobs: DetachedCommands) -> None:
        self.jobs = jobs
        #: The task ids of the task instances that have not ended.
        self.tasks: dict[WorkloadKey, str] = {}
        #: Whether the last answer proves that the framework has no work left, also for other schedulers.
        self.is_idle = False
        self._states: Future[dict[str, CommandState]] | None = None
        self._asked_s = -float(POLL_S)
        self._missing_since_s: dict[str, float] = {}

    def poll(self) -> dict[WorkloadKey, CommandState | None]:
        """Remove the tasks that have ended, and return their states: None if unknown. Does not block. Raises the error
        of a failed query; the next call asks again."""
        now_s = time.monotonic()
        if self._states is None and now_s - self._asked_s >= POLL_S:
            self._states, self._asked_s = self.jobs.states(), now_s
        if self._states is None or not self._states.done():
            return {}
        answer, self._states = self._states, None
        states = answer.result()
        missing = set(self.tasks.values()).difference(states)
        self._missing_since_s = {task: self._missing_since_s.get(task, now_s) for task in missing}
        over = {task for task, state in states.items() if state.is_terminal}
        self.is_idle = not missing and len(over) == len(states)
        over.update(task for task, since_s in self._missing_since_s.items() if now_s - since_s >= MISSING_S)
        return {key: states.get(self.tasks.pop(key)) for key, task in list(self.tasks.items()) if task in over}
