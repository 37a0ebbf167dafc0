"""A worker: the process that runs one or more users' actors, as an executor of their supervisor.

An incarnation is one start of an actor: it obtains its state and tenure, runs its turns, commits, and ends without
losing a call.

Two rules keep an incarnation that was replaced harmless. The supervisor commits only for the current incarnation. And
an incarnation runs turns only in its tenure, whose end the supervisor awaits before it starts the next incarnation.
"""

import math
import random
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

import msgspec

from mesos_actor.actors.executor import Executor
from mesos_actor.features.user_actors import frames
from mesos_actor.features.user_actors.api import Actor
from mesos_actor.features.user_actors.caller import TICK_S, Call, Caller, Dialer
from mesos_actor.features.user_actors.frames import (
    REPLIES,
    REQUESTS,
    TENURE_S,
    Assignment,
    LaneAddress,
    WireCall,
    encode,
    with_layout,
)
from mesos_actor.features.user_actors.state import DurableState
from mesos_actor.features.user_actors.turns import Mailbox, Turns
from mesos_actor.features.workers.inbox import Inbox, Store
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import Task
from mesos_actor.protocol.task_state import TaskState

RENEW_S = TENURE_S / 5
"""The interval at which an incarnation renews its tenure (its right to run)."""
FIRST_REPEAT_S = 0.25
"""The time after which an unanswered report is first repeated."""
MAX_REPEAT_S = 2.0
"""The longest pause between repeats of an unanswered report."""
SLICE_S = 0.002
"""After running turns this long, an incarnation sends its results and lets its process do other work."""
MAX_SLICE_TURNS = 1_000
"""The most turns that an incarnation runs before it lets its process do other work."""
MAX_HELD = 20_000
"""No turn starts while this many outputs wait for a commit."""
OUTPUT_S = 0.25
"""Output that no reply has carried is sent this long after a turn, and otherwise with each renewal of the tenure."""
FINISH_S = 2.0
"""How long an ending incarnation waits for its started handlers, its last commit and its own calls."""
FAREWELL_S = 1.0
"""How long an ending incarnation finally waits for its callers to confirm which of their calls have started."""


class Platform(Dialer, Protocol):
    """The interface through which actors' incarnations use their process: its clock, threads and links. Frames may be
    lost.
    """

    @property
    def address(self) -> LaneAddress: ...

    def reply(self, peer: bytes, frame: bytes) -> None: ...
    def refusal_of(self, code: bytes) -> str: ...
    def load(self, code: bytes) -> type[Actor]: ...
    def pack(self, kind: type[Actor]) -> bytes: ...
    def describe(self, error: BaseException) -> str: ...

    def is_own_thread(self) -> bool: ...
    def flush_files(self) -> None: ...
    def read_output(self) -> tuple[bytes, bytes]: ...

    def make_array(self, dtype: str, shape: tuple[int, ...], data: bytes | memoryview) -> Any: ...
    def new_store(self) -> Store: ...

    def clock_s(self) -> float:
        """Return seconds since 1970, never going back. Unlike an executor's `now_s`, it advances during a handler."""
        ...

    def run_blocking(self, task_id: str, call: Callable[[], Any], done: Callable[[Any, Any], None]) -> None:
        """Run `call` elsewhere, then pass `partial(done, result, exception)` to `Worker.on_finished`."""


class Observer(Protocol):
    """Callbacks that observe what actors' incarnations do; the simulator's invariants implement them."""

    def on_loaded(self, incarnation: Incarnation) -> None: ...
    def on_turn(self, incarnation: Incarnation) -> None: ...
    def on_committed(self, incarnation: Incarnation) -> None: ...
    def on_call(self, incarnation: Incarnation, channel: str, call: WireCall) -> None: ...


class Incarnation:
    """One run of a user's actor from its start to its end, as the task `task_id`. Call `advance` after each event, and
    at `due_s`.
    """

    def __init__(
        self,
        task_id: str,
        assignment: Assignment,
        rng: random.Random,
        platform: Platform,
        to_supervisor: Callable[[frames.FromWorker], None],
        observer: Observer | None = None,
    ) -> None:
        self.task_id = task_id
        self.assignment = assignment
        self.due_s = 0.0
        self.ended: tuple[TaskState, str] | None = None
        """Set when the incarnation is over, to the last state of its task and the reason."""
        self.state = DurableState({}, assignment.epoch)
        self.send = platform.send
        self.hang_up = platform.hang_up
        self.log = platform.log
        self.describe = platform.describe
        self.is_own_thread = platform.is_own_thread
        self.make_array = platform.make_array
        self.pack = platform.pack
        self._rng = rng
        self._platform = platform
        self._to_supervisor = to_supervisor
        self._observer = observer
        self._on_call = None if observer is None else partial(observer.on_call, self)
        self.outbox = platform.outbox
        self.inbox = Inbox(platform.new_store())
        self._mailbox = Mailbox(task_id, platform.reply, platform.read_output, assignment.program, self.inbox)
        self._output_s = math.inf
        self._caller = Caller(task_id, self)
        self._turns: Turns | None = None
        self._now_s = self._tenure_end_s = self._report_s = self._tick_s = 0.0
        self._repeat_s = FIRST_REPEAT_S
        #: Why the incarnation ends, and until when it may finish its work or take leave of its callers.
        self._ending: tuple[TaskState, str] | None = None
        self._deadline_s = 0.0
        self._is_closed = self._has_backlog = self._has_stopped = False
        #: Only the first request is in flight, which keeps their sequence. It is sent again at `_request_s`.
        self._requests: deque[tuple[frames.Spawn | frames.Stop, Callable[[str], None]]] = deque()
        self._request_s = 0.0

    # -- events -------------------------------------------------------------------------------------------------------

    def on_request(self, peer: bytes, request: frames.Request, now_s: float) -> None:
        if self._turns is not None:
            self._mailbox.on_request(peer, request, now_s)
            self.state.settle(request.channel, request.settled)
            session = self._mailbox.sessions.get(request.channel) if self._is_closed else None
            if session is not None and session.has_unsent and not request.poll:  # a large result is making progress
                self._deadline_s = now_s + FAREWELL_S

    def on_reply(self, reply: frames.Reply, size_bytes: int, now_s: float) -> None:
        self._caller.on_reply(reply, size_bytes, now_s)

    def on_supervisor(self, message: frames.ToWorker, now_s: float) -> None:
        self._now_s = now_s
        if isinstance(message, frames.Grant):
            self._on_grant(message)
        elif isinstance(message, frames.Found):
            self._caller.on_found(message.number, message.locations, now_s)
        elif isinstance(message, frames.Done):
            if self._requests and self._requests[0][0].token == message.token and not message.is_busy:
                self._request_s = now_s
                if message.warning:
                    self.log(message.warning)
                self._requests.popleft()[1](message.refusal)
        elif isinstance(message, frames.Fence):
            self._ending = (TaskState.FAILED, message.reason)
            self._close(message.reason)
        else:
            self._report_s = now_s

    def kill(self, now_s: float, grace_s: float) -> None:
        """Start no further call, and end as KILLED within `grace_s`, if that suffices for the farewell."""
        if self._ending is None:
            self._ending = (TaskState.KILLED, "it was asked to end")
            self._deadline_s = now_s + min(FINISH_S, max(grace_s - FAREWELL_S, grace_s / 2))

    def advance(self, now_s: float, is_timer: bool) -> None:
        """Do all work that is possible now, for about SLICE_S, and set `due_s`."""
        self._now_s = now_s
        has_tenure = now_s < self._tenure_end_s
        if now_s >= self.inbox.due_s and not self._is_closed:
            self.inbox.advance(now_s)
        # A backlog continues only by timer. A slice for each frame would keep the process from its other messages.
        has_more = self._has_backlog = (self._has_backlog and not is_timer) or self._run_turns()
        now_s = self._now_s
        if self._ending is not None:
            self._advance_shutdown(self._ending)
        if not self._is_closed and (self.state.begin_commit() or now_s >= self._report_s):
            self._report()
        if self._requests and not self._is_closed and now_s >= self._request_s:
            self._request_s = now_s + MAX_REPEAT_S
            self._to_supervisor(frames.Delegate(self.task_id, self._requests[0][0]))
        if now_s >= self._tick_s:
            self._tick_s = now_s + TICK_S
            self._caller.on_tick(now_s)
            has_more |= self._turns is not None and self._turns.has_runnable and self._may_run()
        self._caller.flush(now_s)
        if has_tenure or self._is_closed:  # silence makes callers ask the supervisor for a successor
            self._mailbox.flush(now_s)
        if now_s >= self._output_s or self.ended is not None:
            self._send_output()
        self.due_s = now_s if has_more else min(self._next_due_s(), self._output_s)

    def _send_output(self) -> None:
        self._output_s = math.inf
        if not self._mailbox.push_output() and self.assignment.program and any(output := self._platform.read_output()):
            self._to_supervisor(frames.Printed(self.task_id, *output))

    def _next_due_s(self) -> float:
        due_s = self._deadline_s if self._is_closed else min(self._report_s, self.inbox.due_s)
        if self._caller.is_busy or self._requests or self._ending is not None:
            due_s = min(due_s, self._tick_s)
        # The timers of an actor that has ended never fire, so they would stay due.
        timer_s = None if self._turns is None or self._turns.ending is not None else self._turns.next_timer_s
        if timer_s is not None and self._may_run():
            due_s = min(due_s, timer_s)
        return due_s

    # -- turns --------------------------------------------------------------------------------------------------------

    def _may_run(self) -> bool:
        return self._now_s < self._tenure_end_s and self.state.held < MAX_HELD and not self._is_closed

    def _run_turns(self) -> bool:
        """Run turns. Returns whether the slice ended before the work did."""
        turns = self._turns
        clock_s = self._platform.clock_s
        if turns is None or turns.ending is not None or not self._may_run():
            return False
        turns.queue_due_timers(self._now_s)
        end_s = self._now_s + SLICE_S
        for _ in range(MAX_SLICE_TURNS):
            if not turns.run_one(self._now_s, self._ending is None, self._on_call):
                return False
            self._now_s = clock_s()
            if self._output_s == math.inf:
                self._output_s = self._now_s + OUTPUT_S
            if self._observer is not None:
                self._observer.on_turn(self)
            if self._note_own_end(turns):
                return False
            if self._now_s > end_s or self._now_s >= self._tenure_end_s:
                break
        return True

    def _note_own_end(self, turns: Turns) -> bool:
        if turns.ending is None:
            return False
        is_normal, reason = turns.ending
        if not is_normal:
            self.log(f"the actor {self.assignment.name} has crashed:\n{reason}")
        self._deadline_s = self._now_s + FINISH_S if self._ending is None else self._deadline_s
        self._ending = (TaskState.FINISHED if is_normal else TaskState.FAILED, reason)
        return True

    def _advance_shutdown(self, ending: tuple[TaskState, str]) -> None:
        turns = self._turns
        if not self._is_closed:
            awaits = turns is not None and turns.ending is None and turns.awaits
            if (
                turns is not None
                and ending[0] is not TaskState.FAILED
                and (not awaits or self._now_s >= self._deadline_s - FINISH_S / 8)
            ):
                self._run_last_turn(turns)
            if self._now_s >= self._deadline_s or (
                self.state.is_clean and not (awaits or self._caller.pending or self._requests)
            ):
                self._close(ending[1])
        if self._is_closed and (self._now_s >= self._deadline_s or not self._mailbox.sessions):
            self.ended = ending

    def _run_last_turn(self, turns: Turns) -> None:
        if not self._has_stopped and self._may_run():
            self._has_stopped = True
            turns.run_last(self._now_s)
            if self._observer is not None:
                self._observer.on_turn(self)

    def _close(self, reason: str) -> None:
        if not self._is_closed:
            self._is_closed = True
            self._deadline_s = self._now_s + FAREWELL_S
            if self._turns is not None:
                self._platform.flush_files()
                self._turns.close()
            self._caller.close(self._now_s, f"its caller {self.assignment.name} has ended")
            self._mailbox.close(reason)

    # -- the supervisor -----------------------------------------------------------------------------------------------

    def _report(self) -> None:
        if self._output_s == math.inf:  # threads print between turns
            self._output_s = self._now_s
        state = self.state
        address = None if self._turns is None else self._platform.address
        self._to_supervisor(frames.Report(self.task_id, self._now_s, address, state.committed + 1, state.in_flight))
        self._report_s = self._now_s + self._repeat_s
        self._repeat_s = min(MAX_REPEAT_S, 2 * self._repeat_s)

    def _on_grant(self, grant: frames.Grant) -> None:
        if self._is_closed:
            return
        self._tenure_end_s = max(self._tenure_end_s, grant.sent_s + TENURE_S)
        self.state.on_committed(grant.commit)
        if self._observer is not None and self._turns is not None:
            self._observer.on_committed(self)
        if self._turns is not None and not self.state.in_flight:
            self._report_s = self._tenure_end_s - TENURE_S + RENEW_S
            self._repeat_s = FIRST_REPEAT_S
            self._mailbox.forget_silent(self._now_s)
        elif self._turns is None and grant.start is not None:
            self._begin(grant.start)

    def _begin(self, start: frames.Start) -> None:
        # A refusal comes before any report has the address, so no caller takes the actor for running.
        if refusal := self._platform.refusal_of(start.code):
            self._ending = (TaskState.FAILED, refusal)
            self._close(refusal)
            return

        self.state = DurableState(start.records, self.assignment.epoch)
        self._turns = Turns(self.assignment.name, self._rng, self.state, self._mailbox, self)
        if self._observer is not None:
            self._observer.on_loaded(self)
        self._turns.start(partial(self._platform.load, start.code), with_layout(start.layout, start.arguments))
        self._repeat_s = FIRST_REPEAT_S
        self._report()

    # -- for the caller and the turns ---------------------------------------------------------------------------------

    def look_up(self, number: int, names: tuple[str, ...]) -> None:
        self._to_supervisor(frames.Lookup(self.task_id, number, names))

    def request(self, request: frames.Spawn | frames.Stop, done: Callable[[str], None]) -> None:
        self._requests.append((request, done))

    def submit(self, call: Call) -> None:
        self._caller.submit(call, self._now_s)

    def run_blocking(self, call: Callable[[], Any], done: Callable[[Any, BaseException | None], None]) -> None:
        self._platform.run_blocking(self.task_id, call, done)


IDLE_S = 2.0
"""A shared worker ends after this time without an actor."""
MAX_STATUS_CHARS = 500
"""Limit on the message in the status update of an actor's task."""
_TO_WORKER = msgspec.msgpack.Decoder(frames.ToWorker)
_IDLE = "/idle"


class WorkerHost(Protocol):
    """The interface of the executor that a `Worker` of actors uses, besides its platform."""

    def set_timer(self, name: str, delay_s: float) -> None: ...
    def to_supervisor(self, message: frames.FromWorker) -> None: ...
    def on_ended(self, task_id: str, state: TaskState, reason: str) -> None: ...


class Worker:
    """The core of a worker process for actors, which passes events to the incarnations that they concern. A timer's
    name is a task id.
    """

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

    def on_supervisor(self, message: frames.ToWorker) -> None:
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
        task_id = incarnation.task_id
        now_s = self._clock_s()
        if incarnation.ended is not None:
            del self.incarnations[task_id]
            incarnation.inbox.store.close()
            self._host.on_ended(task_id, *incarnation.ended)
        elif task_id not in self._timers_s or incarnation.due_s < self._timers_s[task_id]:
            self._timers_s[task_id] = incarnation.due_s
            # A timer is rounded to microseconds, and must not fire before its deadline.
            self._host.set_timer(task_id, incarnation.due_s - now_s + 2e-6 if incarnation.due_s > now_s else 0)


class ActorExecutor(Executor):
    """Runs a `Worker` under an agent. `make_platform` raises OSError if the worker cannot listen.

    The platform passes its events to `post`, as functions that take the worker.
    """

    slow_callback_s = 5.0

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

    def to_supervisor(self, message: frames.FromWorker) -> None:
        self.message(encode(message))

    def on_ended(self, task_id: str, state: TaskState, reason: str) -> None:
        line = reason.rpartition("\n")[2][:MAX_STATUS_CHARS]  # of a traceback, the exception
        self.update(task_id, state, line, reason.encode(errors="replace"))
        self.set_timer(_IDLE, IDLE_S if self._is_shared and not self._is_closing else 0)
