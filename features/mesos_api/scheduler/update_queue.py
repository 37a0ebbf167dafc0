"""The status updates of an HTTP framework.

As in Mesos, a task's updates are delivered one at a time and repeated until acknowledged, the master's own updates have
no uuid, and a command task begins with TASK_STARTING.
"""

from __future__ import annotations

from collections import deque
from typing import Protocol

from msgspec.structs import replace

from ....actors.actor import SECOND_US, Context
from ....actors.framework_parts.update_dedup import Deliveries
from ....protocol.ids import TaskId
from ....protocol.messages.values import Status
from ....protocol.task_state import Reason, TaskState
from ..conversion.translation import LOST_STATES, Capabilities, uuid_of
from .live_tasks import LiveTasks

REPEAT_TIMER = "repeat"
REPEAT_US = 10 * SECOND_US
"""Interval between repeats of an unacknowledged update (Mesos: STATUS_UPDATE_RETRY_INTERVAL_MIN)."""
STARTING = "-starting"
"""Suffix of the id of a TASK_STARTING update, which the gateway generates because agents send none."""


class Client(Protocol):
    """What `UpdateQueue` uses of the framework's actor."""

    has: Capabilities
    tasks: LiveTasks

    def tell_status(self, ctx: Context, status: Status) -> None: ...
    def acknowledge(self, ctx: Context, status: Status) -> None: ...


class UpdateQueue:
    """Orders and repeats updates. `is_known` is that of the SubscribeRequest."""

    def __init__(self, client: Client, is_known: bool) -> None:
        self._client = client
        self._tasks = client.tasks
        self._is_known = is_known
        self._deliveries = Deliveries()
        #: unacknowledged updates of each task, oldest first; only the first was sent
        self._updates: dict[TaskId, deque[Status]] = {}
        #: sent but unacknowledged updates with their send times, by uuid
        self._told: dict[bytes, tuple[Status, int]] = {}
        self._repeat_armed = False

    def add(self, ctx: Context, status: Status) -> None:
        """Deliver a status update. A reliable update waits until the task's earlier ones are acknowledged."""
        waiting = self._updates.get(status.task_id)
        if not status.update_id:
            if not status.agent_id:
                status = replace(status, agent_id=self._tasks.agent_of(status.task_id))
            if self._tasks.update(status):
                if status.reason is Reason.RECONCILIATION and status.state not in LOST_STATES and waiting:
                    status = replace(status, state=waiting[0].state)  # as in Mesos: the unacknowledged state
                self._client.tell_status(ctx, status)
            return
        if not self._deliveries.follows(status.after_update_id):
            return
        if not self._deliveries.is_new(status.update_id):
            if self._deliveries.is_acknowledged(status.update_id):
                self._client.acknowledge(ctx, status)
            return
        starts = status.state is TaskState.RUNNING and (self._is_known or self._tasks.is_staging(status.task_id))
        status = self._tasks.with_notice(status)
        self._tasks.update(status)
        waiting = self._updates.setdefault(status.task_id, deque())
        if starts and not (waiting or status.executor_id or status.changed_check):
            waiting.append(replace(status, state=TaskState.STARTING, message="", update_id=status.update_id + STARTING))
        waiting.append(status)
        if uuid_of(waiting[0].update_id) not in self._told:
            self._next_update(ctx, status.task_id)

    def _next_update(self, ctx: Context, task_id: TaskId) -> None:
        status = self._updates[task_id][0]
        uuid = uuid_of(status.update_id)
        self._told[uuid] = (status, ctx.now_us)
        if not self._repeat_armed:
            self._repeat_armed = True
            ctx.set_timer(REPEAT_TIMER, REPEAT_US)
        if status.state is TaskState.KILLING and not self._client.has.task_killing_state:
            self.acknowledged(ctx, task_id, uuid)
        else:
            self._client.tell_status(ctx, status)

    def repeat(self, ctx: Context) -> None:
        """Send the overdue updates again. Call this when REPEAT_TIMER fires."""
        for status, sent_us in list(self._told.values()):
            if ctx.now_us >= sent_us + REPEAT_US:
                self._next_update(ctx, status.task_id)
        self._repeat_armed = bool(self._told)
        if self._repeat_armed:
            ctx.set_timer(REPEAT_TIMER, SECOND_US)

    def acknowledged(self, ctx: Context, task_id: str, uuid: bytes) -> None:
        """Forward an acknowledgement and deliver the task's next update. An unknown uuid is ignored."""
        status, _ = self._told.get(uuid, (None, 0))
        if status is None or status.task_id != task_id:
            return
        del self._told[uuid]
        if not status.update_id.endswith(STARTING):
            self._deliveries.acknowledge(status.update_id)
            self._client.acknowledge(ctx, status)
        waiting = self._updates[status.task_id]
        waiting.popleft()
        if waiting:
            self._next_update(ctx, status.task_id)
        else:
            del self._updates[status.task_id]
