"""A worker: the process that runs one or more incarnations, as an executor of their supervisor."""

from __future__ import annotations

import random
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

import msgspec

from ...actors.executor import Executor
from ...protocol.ids import TaskId
from ...protocol.messages.values import Task
from ...protocol.task_state import TaskState
from .frames import REPLIES, REQUESTS, Assignment, FromWorker, ToWorker, encode
from .incarnation import Incarnation, Observer, Platform

IDLE_S = 2.0
"""A shared worker ends after this time without an actor."""
MAX_STATUS_CHARS = 500
_TO_WORKER = msgspec.msgpack.Decoder(ToWorker)
_IDLE = "/idle"


class WorkerHost(Protocol):
    """What a `Worker` needs besides its platform."""

    def set_timer(self, name: str, delay_s: float) -> None: ...
    def to_supervisor(self, message: FromWorker) -> None: ...
    def on_ended(self, task_id: str, state: TaskState, reason: str) -> None: ...


class Worker:
    """Passes events to the incarnations that they concern. A timer's name is a task id."""

    def __init__(self, host: WorkerHost, platform: Platform, observer: Observer | None = None) -> None:
        self.incarnations: dict[str, Incarnation] = {}
        self._host = host
        self._platform = platform
        self._clock_s = platform.clock_s
        self._observer = observer
        self._timers_s: dict[str, float] = {}

    def launch(self, task_id: str, assignment: Assignment, rng: random.Random) -> None:
        made = Incarnation(task_id, assignment, rng, self._platform, self._host.to_supervisor, self._observer)
        self.incarnations[task_id] = made
        self._advance(made)

    def kill(self, task_id: str, grace_s: float) -> None:
        if incarnation := self.incarnations.get(task_id):
            incarnation.kill(self._clock_s(), grace_s)
            self._advance(incarnation)

    def on_supervisor(self, message: ToWorker) -> None:
        if incarnation := self.incarnations.get(message.task_id):
            incarnation.on_supervisor(message, self._clock_s())
            self._advance(incarnation)

    def on_request(self, peer: bytes, frame: bytes) -> None:
        """Handle a frame that a caller has sent to this worker."""
        try:
            request = REQUESTS.decode(frame)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            self._platform.log(f"a caller's frame is malformed: {error}")
            return
        if incarnation := self.incarnations.get(request.task_id):
            incarnation.on_request(peer, request, self._clock_s())
            self._advance(incarnation)

    def on_reply(self, frame: bytes) -> None:
        """Handle a frame from an actor that one of the incarnations has called."""
        try:
            reply = REPLIES.decode(frame)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            self._platform.log(f"an actor's frame is malformed: {error}")
            return
        if incarnation := self.incarnations.get(reply.channel.partition("/")[0]):
            incarnation.on_reply(reply, len(frame), self._clock_s())
            self._advance(incarnation)

    def on_finished(self, task_id: str, done: Callable[[], None]) -> None:
        """Handle the end of a blocking function."""
        if incarnation := self.incarnations.get(task_id):
            done()
            self._advance(incarnation)

    def on_timer(self, task_id: str) -> None:
        self._timers_s.pop(task_id, None)
        if incarnation := self.incarnations.get(task_id):
            self._advance(incarnation, is_timer=True)

    def _advance(self, incarnation: Incarnation, is_timer: bool = False) -> None:
        incarnation.advance(self._clock_s(), is_timer)
        task_id, now_s = incarnation.task_id, self._clock_s()
        if incarnation.ended is not None:
            del self.incarnations[task_id]
            self._host.on_ended(task_id, *incarnation.ended)
        elif task_id not in self._timers_s or incarnation.due_s < self._timers_s[task_id]:
            self._timers_s[task_id] = incarnation.due_s
            # A timer is rounded to microseconds, and must not fire before its deadline.
            self._host.set_timer(task_id, incarnation.due_s - now_s + 2e-6 if incarnation.due_s > now_s else 0)


class ActorExecutor(Executor):
    """Runs a `Worker` under an agent. `make_platform` raises OSError if the worker cannot listen.

    The platform passes its events to `post`, as functions that take the worker.
    """

    _slow_callback_s = 5.0

    def __init__(
        self, make_platform: Callable[[ActorExecutor, Assignment], Platform], observer: Observer | None = None
    ) -> None:
        self.worker: Worker | None = None
        self._make_platform = partial(make_platform, self)
        self._observer = observer
        self._is_shared = self._is_closing = False

    def on_launch(self, task: Task) -> None:
        if self._is_closing:
            self.update(task.task_id, TaskState.KILLED, "its worker was ending")
            return
        assignment = msgspec.msgpack.decode(task.data, type=Assignment)
        if self.worker is None:
            self._is_shared = assignment.shared
            try:
                self.worker = Worker(self, self._make_platform(assignment), self._observer)
            except OSError as error:
                self.on_ended(task.task_id, TaskState.FAILED, f"the worker cannot listen: {error}; see `lane_ports`")
                return
        self.update(task.task_id, TaskState.RUNNING)
        self.worker.launch(task.task_id, assignment, self.rng)

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        if self.worker is not None:
            self.worker.kill(task_id, grace_s)

    def on_shutdown(self, grace_s: float) -> None:
        self._is_closing = True
        if not self.tasks:
            self.stop()
        for task_id in list(self.tasks):
            self.on_kill(task_id, grace_s)

    def on_message(self, data: bytes) -> None:
        if self.worker is not None:
            self.worker.on_supervisor(_TO_WORKER.decode(data))

    def on_posted(self, value: Any) -> None:
        if self.worker is not None:
            value(self.worker)

    def on_timer(self, name: str) -> None:
        if name == _IDLE and not self.tasks:
            self.stop()
        elif self.worker is not None:
            self.worker.on_timer(name)

    def to_supervisor(self, message: FromWorker) -> None:
        self.message(encode(message))

    def on_ended(self, task_id: str, state: TaskState, reason: str) -> None:
        line = reason.rpartition("\n")[2][:MAX_STATUS_CHARS]  # of a traceback, the exception
        self.update(task_id, state, line, reason.encode(errors="replace"))
        self.set_timer(_IDLE, IDLE_S if self._is_shared and not self._is_closing else 0)
