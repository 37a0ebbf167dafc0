"""Status update streams: every update of a task reaches its framework at least once and in order, despite any loss.

Each (framework, task) has one stream, which queues its unacknowledged updates, oldest first. The rules, with the
differences from Mesos (src/slave/task_status_update_manager.cpp):

1. An update is persisted before it is forwarded or acknowledged to an executor: `add`, then Persist `save`, then Send.
2. Mesos has one update per stream in flight. Here up to `WINDOW` are pipelined, because resources stay idle if FINISHED
   must wait for the round trip of RUNNING. The link preserves order but may lose messages, so an update names its
   unacknowledged predecessor in `status.after_update_id`. A receiver that missed the predecessor ignores the update.
   The oldest unacknowledged update names no predecessor, so a receiver never waits forever.
3. Acknowledgements are therefore cumulative: their sender has seen all earlier updates of the stream. Ids that are not
   pending (duplicate or late) are ignored.
4. After a timeout the whole window is resent, oldest first, and the timeout doubles. Nothing is sent while the master
   is disconnected; everything is sent at once when it returns.
5. Every message carries the newest state in `latest_state`, so the master frees resources even while an older update is
   unacknowledged. If the window has no space for a terminal update, the oldest is therefore resent at once.
6. The acknowledgement of a terminal update closes the stream.

The acknowledgement of a non-terminal update may be persisted a little later (`unsaved`), which saves a write for short
tasks. A crash in between causes one duplicate, which receivers must tolerate anyway.
"""

import enum
import heapq
import itertools
from collections import deque

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.task_history import Change, note
from mesos_actor.actors.wall_clock import MIN_STEP_US
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.ids import ContainerId, FrameworkId, Principal, TaskId, UpdateId
from mesos_actor.protocol.messages.records import CheckState, StreamRecord, stream_key
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.messages.values import Status, TaskReport
from mesos_actor.protocol.task_state import TERMINAL, TRANSITIONS, TaskState

WINDOW = 16
"""The sliding window: the most updates of one stream that may be in flight. More wait for an acknowledgement."""

MAX_PENDING = 32
"""Limit on pending updates per stream. Beyond it an executor's update is not acknowledged, so the executor retries. A
terminal update is always accepted."""

MAX_PENDING_BYTES = 8 << 20
"""Limit on the data of one stream's pending updates. All pending updates are in one record, which has a limit on its
size.
"""

MAX_TOTAL_BYTES = 256 << 20
"""Limit on the data, text and labels of all streams' pending updates. Beyond it, even a terminal update has to wait."""
MAX_RECEIVED = 64
"""The most ids of an executor's updates that a stream remembers; this covers at least the pending updates."""

LABEL_BYTES = 150
"""About the memory of a label without its characters."""
BULKY_BYTES = 4 << 10
"""The size of data and text above which an executor's update is removed from the disk after the end of its task."""

TaskKey = tuple[FrameworkId, TaskId]


class UpdateVerdict(enum.Enum):
    """The agent's possible decisions about a status update that an executor sends."""

    NEW = "new"
    DUPLICATE = "duplicate"
    """Already persisted: acknowledge, change nothing."""
    TOO_LATE = "too-late"
    """The task's state no longer allows it (the first terminal state wins): acknowledge, change nothing."""
    FULL = "full"
    """The stream is full: do not acknowledge, so that the executor retries."""


class Stream(msgspec.Struct, eq=False):
    """The updates of one launch of one task. `state` is its newest state; changed by UpdateStreams only."""

    framework_id: FrameworkId
    task_id: TaskId
    run_id: ContainerId
    retries_us: Backoff[int]
    key: TaskKey = (FrameworkId(""), TaskId(""))
    record_key: str = ""
    state: TaskState = TaskState.STAGING
    next_number: int = 0
    running_since_us: int = 0
    pending: deque[Status] = msgspec.field(default_factory=deque)
    received: deque[str] | None = None
    in_flight: int = 0
    due_us: int = 0
    heap_us: int = 0
    saved: bool = False
    is_bulky: bool = False
    """Whether its record may have large updates, which must not stay in it as history."""
    history: list[Change] = []
    """The task's states since its launch; empty if this agent never had the task."""
    ended: TaskReport | None = None
    """The task's final report, set when it ends."""
    healthy: bool | None = None
    checks: CheckState | None = None
    """Set when a command task with checks has started."""
    kill_grace_ms: int | None = None
    sidecar_failure: str = ""
    gpu_time_ms: int | None = None
    is_idle: bool = False
    was_warned: bool = False
    killed_by: Principal = Principal("")
    clock_origin_us: int = 0
    """The `WallClock.origin_us` to which the stream's times refer, as in StreamRecord."""

    def __post_init__(self) -> None:
        self.key = (self.framework_id, self.task_id)
        self.record_key = stream_key(self.framework_id, self.run_id)

    @property
    def launched_us(self) -> int:
        """When the task was launched; 0 if this agent never had it."""
        if not self.history:
            return 0
        time_us, _, _, _ = self.history[0]
        return time_us

    @property
    def terminal(self) -> bool:
        return self.state in TERMINAL

    @property
    def closed(self) -> bool:
        """Whether the task has ended and no update is pending, so its records may be deleted."""
        return not self.pending and self.state in TERMINAL

    def next_update_id(self) -> UpdateId:
        """The id that the next status given to `add` must carry."""
        return UpdateId(f"{self.run_id}:{self.next_number}")


class UpdateStreams:
    """All status update streams of one agent. Methods return what to send; the caller persists first, then sends."""

    def __init__(self, retry_us: int, retry_max_us: int) -> None:
        self._retry_us = retry_us
        self._retry_max_us = retry_max_us
        self._due: list[tuple[int, int, Stream]] = []
        self._ties = itertools.count()
        self._pending_bytes = 0
        self.clock_origin_us = 0
        """`WallClock.origin_us` of this agent."""
        self.connected = False
        self.task_number = 0
        """For `Update.task_number`."""
        self.streams: dict[TaskKey, Stream] = {}
        self.unsaved: dict[TaskKey, Stream] = {}
        """Streams whose last acknowledgement, or an unsent RUNNING, is not in their record yet."""

    def set_retries(self, retry_us: int, retry_max_us: int) -> None:
        """Change the retry intervals, also of the existing streams. A retry that is due keeps its time."""
        if (retry_us, retry_max_us) != (self._retry_us, self._retry_max_us):
            self._retry_us = retry_us
            self._retry_max_us = retry_max_us
            for stream in self.streams.values():
                stream.retries_us = Backoff(retry_us, retry_max_us)

    def open(self, framework_id: FrameworkId, task_id: TaskId, run_id: ContainerId, launched_us: int = 0) -> Stream:
        """Create a stream in STAGING. It need not be persisted before its first update."""
        stream = Stream(framework_id, task_id, run_id, Backoff(self._retry_us, self._retry_max_us))
        stream.clock_origin_us = self.clock_origin_us
        if launched_us:
            stream.history.append((launched_us, TaskState.STAGING, "", ""))
        self.streams[stream.key] = stream
        return stream

    def restore(self, record: StreamRecord) -> Stream:
        """Rebuild a stream from `record`. Updates that were in flight count as lost."""
        stream = self.open(record.framework_id, record.task_id, record.run_id)
        stream.state = record.state
        stream.next_number = record.next_number
        stream.running_since_us = record.running_since_us
        stream.pending.extend(record.pending)
        self._pending_bytes += sum(map(_size_bytes, record.pending))
        if record.received:
            stream.received = deque(record.received, MAX_RECEIVED)
        stream.saved = True
        stream.is_bulky = any(map(_is_bulky, record.pending))
        stream.history = list(record.history if record.ended is None else record.ended.history)
        stream.ended = record.ended
        stream.healthy = record.healthy
        stream.checks = record.checks
        stream.kill_grace_ms = record.kill_grace_ms
        stream.sidecar_failure = record.sidecar_failure
        stream.gpu_time_ms = record.gpu_time_ms
        stream.is_idle = record.is_idle
        stream.was_warned = record.was_warned
        stream.killed_by = record.killed_by
        stream.clock_origin_us = record.clock_origin_us
        return stream

    def follow_clock(self, stream: Stream) -> None:
        """Move the times of a task that has survived its agent, if the host's clock was set since that agent began.
        Otherwise a step of eight hours would use up eight hours of the task's time limit."""
        step_us = self.clock_origin_us - stream.clock_origin_us
        if stream.clock_origin_us and abs(step_us) >= MIN_STEP_US:
            if stream.running_since_us:
                stream.running_since_us += step_us
            stream.history = [
                (time_us + step_us, state, reason, text) for time_us, state, reason, text in stream.history
            ]
        stream.clock_origin_us = self.clock_origin_us

    def verdict(self, stream: Stream, state: TaskState, name: str) -> UpdateVerdict:
        """Whether an executor's update may be added. `name` is the executor's id for the update."""
        if stream.received is not None and name in stream.received:
            return UpdateVerdict.DUPLICATE
        if state not in TRANSITIONS[stream.state]:
            return UpdateVerdict.TOO_LATE
        pending = stream.pending
        is_full = len(pending) >= MAX_PENDING or sum(len(status.data) for status in pending) >= MAX_PENDING_BYTES
        return UpdateVerdict.FULL if is_full and state not in TERMINAL else UpdateVerdict.NEW

    def has_space_for(self, status: Status) -> bool:
        """Whether MAX_TOTAL_BYTES allows an executor's update. One without data, text and labels always fits."""
        return self._pending_bytes < MAX_TOTAL_BYTES or not _size_bytes(status)

    def add(self, stream: Stream, status: Status, now_us: int, name: str = "") -> Update | None:
        """Append `status` to the stream. Returns the update to forward now, if any.

        The caller has checked that the transition is valid and that `status.update_id` is `next_update_id()`. `name` is
        the executor's id for the update.
        """
        stream.next_number += 1
        stream.state = status.state
        if status.healthy is not None:
            stream.healthy = status.healthy
        if status.state is TaskState.RUNNING and not stream.running_since_us:
            stream.running_since_us = now_us
        note(stream.history, now_us, status.state, status.reason or status.notice, status.message)
        if name:
            if stream.received is None:
                stream.received = deque(maxlen=MAX_RECEIVED)
            stream.received.append(name)
            stream.is_bulky = stream.is_bulky or _is_bulky(status)
        pending = stream.pending
        pending.append(status)
        self._pending_bytes += _size_bytes(status)
        if not self.connected or stream.in_flight != len(pending) - 1 or stream.in_flight >= WINDOW:
            return self._update(stream, 0) if self.connected and stream.terminal else None
        if not stream.in_flight:
            self._restart_timeout(stream, now_us)
        stream.in_flight += 1
        return self._update(stream, len(pending) - 1)

    def end_without_update(self, stream: Stream, state: TaskState, at_us: int, reason: str, message: str) -> None:
        """Record the end of a task in its history, when no framework is left to receive an update."""
        if stream.state not in TERMINAL:
            stream.state = state
            note(stream.history, at_us, state, reason, message)

    def save(self, stream: Stream) -> StreamRecord:
        """The record to persist under `stream.record_key`: all that a restart needs."""
        self.unsaved.pop(stream.key, None)
        stream.saved = True
        return StreamRecord(
            stream.framework_id,
            stream.task_id,
            stream.run_id,
            stream.state,
            stream.next_number,
            stream.running_since_us,
            tuple(stream.pending),
            tuple(stream.received) if stream.received is not None else (),
            tuple(stream.history) if stream.ended is None else (),
            stream.ended,
            stream.healthy,
            stream.checks,
            stream.kill_grace_ms,
            stream.sidecar_failure,
            0 if stream.terminal else stream.clock_origin_us,
            stream.gpu_time_ms,
            stream.is_idle,
            stream.was_warned,
            stream.killed_by,
        )

    def acknowledge(self, stream: Stream, update_id: UpdateId, now_us: int) -> list[Update] | None:
        """Drop this update and all earlier ones. Returns the updates to forward next; None if the id is not pending.

        Afterwards the stream is either `unsaved`, or `closed`: then its records may be deleted and `drop` removes it.
        """
        pending = stream.pending
        position: int | None = 0
        if not pending or pending[0].update_id != update_id:
            position = next((i for i, status in enumerate(pending) if status.update_id == update_id), None)
        if position is None:
            return None
        for _ in range(position + 1):
            self._pending_bytes -= _size_bytes(pending.popleft())
        stream.in_flight = max(0, stream.in_flight - position - 1)
        if stream.closed:
            return []
        self.unsaved[stream.key] = stream
        if not pending or not self.connected:
            return []
        self._restart_timeout(stream, now_us)
        return self._fill_window(stream)

    def drop(self, stream: Stream) -> None:
        """Forget the stream: it is closed, or its framework is gone."""
        self.streams.pop(stream.key, None)
        self.unsaved.pop(stream.key, None)
        self._pending_bytes -= sum(map(_size_bytes, stream.pending))
        stream.pending.clear()

    def pause(self) -> None:
        """Stop forwarding until `resume`, because the master is disconnected."""
        self.connected = False

    def resume(self, now_us: int) -> list[Update]:
        """Resume forwarding and reset the timeouts. Returns the pending updates of every window, oldest first."""
        self.connected = True
        updates: list[Update] = []
        for stream in self.streams.values():
            if stream.pending:
                stream.in_flight = 0
                self._restart_timeout(stream, now_us)
                updates += self._fill_window(stream)
        return updates

    def next_due_us(self) -> int | None:
        """When to call `repeat`, or None while nothing is in flight. It may turn out that nothing is due then."""
        return self._due[0][0] if self.connected and self._due else None

    def repeat(self, now_us: int) -> list[Update]:
        """Return the updates to resend for streams that timed out, oldest first, and double their timeouts."""
        updates: list[Update] = []
        while self.connected and self._due and self._due[0][0] <= now_us:
            place_us, _, stream = heapq.heappop(self._due)
            if place_us != stream.heap_us:
                continue
            stream.heap_us = 0
            if not stream.pending or self.streams.get(stream.key) is not stream:
                continue
            if stream.due_us > now_us:
                self._push(stream)
                continue
            self._set_deadline(stream, now_us)
            stream.in_flight = 0
            updates += self._fill_window(stream)
        return updates

    def oldest(self, stream: Stream) -> list[Update]:
        """Return the oldest pending update for an early resend; nothing while the master is disconnected."""
        return [self._update(stream, 0)] if self.connected and stream.pending else []

    def _fill_window(self, stream: Stream) -> list[Update]:
        first = stream.in_flight
        stream.in_flight = min(len(stream.pending), WINDOW)
        return [self._update(stream, position) for position in range(first, stream.in_flight)]

    def _update(self, stream: Stream, position: int) -> Update:
        status = stream.pending[position]
        if position:
            status = replace(status, after_update_id=stream.pending[position - 1].update_id)
        state = stream.state.value
        number = self.task_number
        return Update(stream.framework_id, status, state, latest_healthy=stream.healthy, task_number=number)

    def _restart_timeout(self, stream: Stream, now_us: int) -> None:
        stream.retries_us.reset()
        self._set_deadline(stream, now_us)

    def _set_deadline(self, stream: Stream, now_us: int) -> None:
        stream.due_us = now_us + stream.retries_us.next()
        if not stream.heap_us or stream.due_us < stream.heap_us:
            self._push(stream)

    def _push(self, stream: Stream) -> None:
        """Push the stream's only valid heap entry, at `heap_us`. If the deadline is postponed, the entry stays and is
        checked again when it is reached."""
        stream.heap_us = stream.due_us
        heapq.heappush(self._due, (stream.due_us, next(self._ties), stream))


def _size_bytes(status: Status) -> int:
    size_bytes = len(status.data) + len(status.message)
    return (
        size_bytes + sum(len(key) + len(value) + LABEL_BYTES for key, value in status.labels)
        if status.labels
        else size_bytes
    )


def _is_bulky(status: Status) -> bool:
    return len(status.data) + len(status.message) > BULKY_BYTES or bool(status.labels)
