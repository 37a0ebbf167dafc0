"""Applies status updates and their acknowledgements to the leader's tables."""

from __future__ import annotations

from ....protocol.ids import UpdateId
from ....protocol.messages.values import Status
from ....protocol.task_state import TERMINAL, TRANSITIONS, TaskState
from ...task_history import brief, complete, covers_update
from .cluster_state import ClusterState
from .entries import FrameworkEntry, TaskEntry, update_bytes

MAX_WAITING = 32
"""Unacknowledged updates cached per task, for replay when its framework reconnects. The agent retries the others."""
SMALL_UPDATE_BYTES = 1_000
"""An update up to this size always passes if it is its task's only one, so that a client at its limit can end tasks."""
SHORT_TEXT = 100
"""A task is not measured again for a message of up to this many ASCII characters."""


class TaskUpdates:
    """Keeps each task's state, history and unacknowledged updates current."""

    def __init__(self, cluster: ClusterState) -> None:
        self._cluster = cluster

    def observe(
        self, framework: FrameworkEntry, task: TaskEntry, status: Status, latest: TaskState, now_us: int
    ) -> tuple[bool, bool]:
        """Record an update from the task's agent; `latest` is the newest state there. The first terminal state wins.

        Returns (whether resources were freed, whether all earlier updates have arrived).
        """
        is_next = self._keep_waiting(framework, task, status, now_us)
        if task.executor_id and latest is not TaskState.DROPPED:
            self._saw_executor(task)
        if status.container_id:
            task.container_id = status.container_id
        if status.healthy is not None:
            task.healthy = status.healthy
        self._cluster.changes.note(task)
        if latest is task.state or latest not in TRANSITIONS[task.state]:
            return False, is_next
        task.state = latest
        if latest not in TERMINAL or not task.held:
            return False, is_next
        self._cluster.release(task.agent_id, task, task.framework_id)
        if task.executor_id and latest is TaskState.DROPPED:
            self._settle_executor(task)
        return True, is_next

    def _keep_waiting(self, framework: FrameworkEntry, task: TaskEntry, status: Status, now_us: int) -> bool:
        """Cache an update until it is acknowledged. False if its predecessor was lost or its owner has no room for it:
        the agent sends it again."""
        waiting, update_id, after = task.waiting, status.update_id, status.after_update_id
        if task.acknowledged and self.is_acknowledged(task, update_id):
            return False
        is_next = not after or after == task.acknowledged
        for known in waiting:
            if known.update_id == update_id:
                return True
            is_next = is_next or known.update_id == after
        usage, is_cached = framework.usage, update_id and is_next and len(waiting) < MAX_WAITING
        if usage is not None and is_cached:
            size_bytes = update_bytes(status)
            if (waiting or size_bytes > SMALL_UPDATE_BYTES) and self._is_full(usage.update_bytes):
                return False
            usage.update_bytes += size_bytes
        if task.reported and covers_update(task.reported, update_id):
            complete(task.history, now_us, status.state, status.reason, status.message)
        else:
            task.note(now_us, status.state, status.reason, status.message)
        if usage is not None and (len(status.message) > SHORT_TEXT or not status.message.isascii()):
            if self._is_full(usage.task_bytes):
                task.history[:] = brief(task.history)
            usage.measure(task)
        if is_cached:
            waiting.append(status)
        return is_next

    def _is_full(self, size_bytes: int) -> bool:
        return 0 < self._cluster.settings.max_task_bytes_per_principal <= size_bytes

    def _saw_executor(self, task: TaskEntry) -> None:
        executor = self._cluster.agents[task.agent_id].executors.get(task.framework_id, {}).get(task.executor_id)
        if executor is not None:
            executor.seen = True

    def _settle_executor(self, task: TaskEntry) -> None:
        """A task was dropped before it ran: remove the executor that would have been started only for that task."""
        agent = self._cluster.agents[task.agent_id]
        executor = agent.executors.get(task.framework_id, {}).get(task.executor_id)
        if executor is not None and not executor.seen:
            mine = [t for t in agent.tasks if t.executor_id == task.executor_id and t.framework_id == task.framework_id]
            if all(t.state is TaskState.DROPPED for t in mine):
                self._cluster.forget_executor(agent, task.framework_id, task.executor_id)

    def is_acknowledged(self, task: TaskEntry, update_id: UpdateId) -> bool:
        """Whether the framework has acknowledged this update or a later one of the same launch. The agent retries such
        an update if it missed the acknowledgement."""
        return covers_update(task.acknowledged, update_id)

    def acknowledge(self, framework: FrameworkEntry, task: TaskEntry, update_id: UpdateId) -> None:
        """Mark this update and all earlier ones as acknowledged. After its terminal update, the task is forgotten."""
        waiting = task.waiting
        for at, status in enumerate(waiting):
            if status.update_id == update_id:
                if framework.usage is not None:
                    framework.usage.update_bytes -= sum(map(update_bytes, waiting[: at + 1]))
                del waiting[: at + 1]
                task.acknowledged = update_id
                if status.state in TERMINAL:
                    self._cluster.forget_task(task)
                return
