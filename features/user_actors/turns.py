"""The receiving side of calls to users' actors. The `Mailbox` queues each caller's calls once and in order, and keeps
results until they arrive. `Turns` runs the user's handlers, coroutines and timers, with all effects of a turn or none.
"""

import contextlib
import heapq
import random
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from functools import partial
from itertools import islice
from types import CoroutineType
from typing import Any, Protocol

import msgspec

from mesos_actor.actors.callbacks import MAX_DELAY_S
from mesos_actor.features.user_actors.api import (
    Actor,
    DeadLetter,
    Handler,
    Ref,
    Rejected,
    SpawnOptions,
    checked_name,
    error_of,
)
from mesos_actor.features.user_actors.caller import Call
from mesos_actor.features.user_actors.cluster import checked_spec, new_name, plain_task, task_keys
from mesos_actor.features.user_actors.codec import (
    Codec,
    constructor_of,
    encode_arguments,
    encode_result,
    encode_stored,
    handlers_of,
    manifest_of,
    name_of,
)
from mesos_actor.features.user_actors.frames import (
    BATCH_BYTES,
    MANIFEST,
    MAX_TEXT_CHARS,
    MAX_WINDOW_BYTES,
    MAX_WINDOW_CALLS,
    PROGRAM,
    Outcome,
    Reply,
    Request,
    Spawn,
    Stop,
    WireCall,
    WireResult,
    encode,
    split_layout,
)
from mesos_actor.features.user_actors.state import DurableState
from mesos_actor.features.workers.inbox import Inbox, Source
from mesos_actor.features.workers.values import Manifest, Outbox, Question, size_of
from mesos_actor.protocol.errors import InvalidInput, LocalError
from mesos_actor.protocol.flow import Flow

MAX_SESSIONS = 4_096
"""Limit on an actor's sessions. Above it, the session of the caller that was silent longest is forgotten."""
SESSION_S = 600.0
"""The session of a caller that is silent this long is forgotten, unless it has asked for more time."""
MAX_QUEUED_BYTES = 64 << 20
"""Limit on the size of an actor's waiting calls, above which further ones are not taken. Their callers repeat them."""
CALL_OVERHEAD_BYTES = 100
"""The overhead that is added to the size of each waiting call."""
FETCH_AHEAD_CALLS = 8
"""The number of a caller's waiting calls whose large values are fetched together, up to about MAX_WINDOW_BYTES."""
CONSTRUCTOR = -1
"""The position under which the constructor's arguments are fetched."""


class Session:
    """The state of one caller's sequence of calls to one incarnation of an actor."""

    def __init__(self, channel: str, number: int, ask: Callable[[Session, Question], None]) -> None:
        self.source = Source(partial(ask, self))
        #: Position -> None while the call's large values are fetched, then "" or why that has failed.
        self.fetches: dict[int, str | None] = {}
        #: Paces the pieces of large results, by their indexes.
        self.flow = Flow()
        self.channel = channel
        self.number = number
        self.peer = b""
        self.heard_s = 0.0
        self.keep_s = 0
        self.queue: deque[WireCall] = deque()
        self.started = 0
        #: The results from the index `confirmed` on, of which those before the index `sent` were sent.
        self.results: deque[WireResult] = deque()
        self.confirmed = self.sent = 0
        #: The size of the results that are unconfirmed, including those that wait for a commit.
        self.results_bytes = 0
        #: The size of those that were sent.
        self.sent_bytes = 0
        self.has_gap = False

    @property
    def has_unsent(self) -> bool:
        return self.sent < self.confirmed + len(self.results)


class Mailbox:
    """The queue of incoming calls of an actor's incarnation `task_id`, with one session for each caller. `reply` sends
    a frame to a peer. Callers are served round-robin.
    """

    def __init__(
        self,
        task_id: str,
        reply: Callable[[bytes, bytes], None],
        read_output: Callable[[], tuple[bytes, bytes]],
        program: str,
        inbox: Inbox,
    ) -> None:
        self.inbox = inbox
        #: The prefix of the channels that get output.
        self._reader = program or PROGRAM
        self._read_output = read_output
        self.sessions: dict[str, Session] = {}
        self._task_id = task_id
        self._reply = reply
        self._numbered = self._queued_bytes = 0
        self._ready: dict[Session, None] = {}
        self._unflushed: dict[Session, None] = {}
        #: Why the mailbox is closed; None while it is open.
        self._reason: str | None = None

    def on_request(self, peer: bytes, request: Request, now_s: float) -> None:
        """Handle a frame from a caller."""
        session = self.sessions.get(request.channel)
        if request.session and (session is None or session.number != request.session):
            if not request.leave:
                self._reply(peer, encode(Reply(self._task_id, request.channel, request.session, forgotten=True)))
            return
        session = session or self._open(request.channel)
        session.peer = peer
        session.heard_s = now_s
        if request.answer is not None:
            self.inbox.on_answer(session.source, request.answer, now_s)
            return

        session.keep_s = request.keep_s
        if request.leave:
            self._forget(session)
            return
        while session.confirmed < request.confirmed and session.results:
            size_bytes = len(session.results.popleft()[2])
            session.results_bytes -= size_bytes
            session.sent_bytes -= size_bytes
            if size_bytes >= BATCH_BYTES:
                session.flow.answer(session.confirmed, size_bytes, now_s)
            session.confirmed += 1
        # Repeating large results at every poll would fill a slow link with copies.
        repeats = request.poll and (request.has_gap or session.sent_bytes < BATCH_BYTES)
        if repeats or session.sent < session.confirmed:
            for index in range(session.confirmed, session.sent):
                session.flow.lose(index)
            session.sent = session.confirmed
            session.sent_bytes = 0
        known = session.started + len(session.queue) - request.first
        session.has_gap |= request.poll and known < 0
        if request.session and known >= 0 and self._queued_bytes < MAX_QUEUED_BYTES:
            for call in request.calls[known : known + MAX_WINDOW_CALLS - len(session.queue)]:
                session.queue.append(call)
                self._queued_bytes += len(call[1]) + CALL_OVERHEAD_BYTES
        if session.queue:
            self._ready[session] = None
        if request.calls or request.poll or session.has_unsent:
            self._unflushed[session] = None

    def start_next(self, now_s: float) -> tuple[Session, int, WireCall] | None:
        """Return the next call with its session and position, or None. The call then counts as started."""
        while self._ready:
            session = next(iter(self._ready))
            _, arguments = split_layout(session.queue[0][1])
            lacks_values = arguments.startswith(MANIFEST) and not self._has_next_values(session, now_s)
            del self._ready[session]
            if lacks_values:
                continue  # their arrival makes it ready again
            if session.results_bytes < MAX_WINDOW_BYTES:  # otherwise its next confirmation makes it ready again
                call = session.queue.popleft()
                self._queued_bytes -= len(call[1]) + CALL_OVERHEAD_BYTES
                session.started += 1
                if session.queue:
                    self._ready[session] = None
                return session, session.started - 1, call
        return None

    def _has_next_values(self, session: Session, now_s: float) -> bool:
        """Fetch the large values of the next calls. Returns whether the first call need not wait any more."""
        ahead_bytes = 0
        for position, call in enumerate(islice(session.queue, FETCH_AHEAD_CALLS), session.started):
            try:
                manifest = manifest_of(call[1])
            except InvalidInput:
                break  # the call is rejected in its turn
            if manifest is None:
                break
            ahead_bytes += size_of(manifest.parts)
            if position > session.started and ahead_bytes > MAX_WINDOW_BYTES:
                break
            self._fetch(session, position, manifest, now_s)
        return session.fetches.get(session.started, "") is not None

    def fetch_for_constructor(self, manifest: Manifest, now_s: float) -> Session | None:
        """Fetch large values from the program that has spawned the actor. Returns its session once that has ended."""
        sessions = [session for session in self.sessions.values() if session.channel.startswith(self._reader)]
        if not sessions:
            return None
        self._fetch(sessions[-1], CONSTRUCTOR, manifest, now_s)
        return None if sessions[-1].fetches[CONSTRUCTOR] is None else sessions[-1]

    def _fetch(self, session: Session, position: int, manifest: Manifest, now_s: float) -> None:
        def on_ready(error: str) -> None:
            session.fetches[position] = error
            if session.queue:
                self._ready[session] = None

        if position not in session.fetches:
            session.fetches[position] = None
            self.inbox.want((session, position), session.source, manifest, on_ready, now_s)
            self.inbox.advance(now_s)

    def release(self, session: Session, position: int, now_s: float) -> None:
        """Note that a call needs the files of its large values no more."""
        session.fetches.pop(position, None)
        self.inbox.release((session, position), now_s)

    def _ask(self, session: Session, question: Question) -> None:
        self._reply(session.peer, encode(Reply(self._task_id, session.channel, session.number, question=question)))

    def answer(self, session: Session, position: int, outcome: Outcome, data: bytes) -> None:
        """Queue a result, which `flush` sends. Its size must have been added to `session.results_bytes`."""
        begin = 0
        while (end := begin + BATCH_BYTES) < len(data):
            session.results.append((position, Outcome.PIECE, data[begin:end]))
            begin = end
        session.results.append((position, outcome, data[begin:]))
        self._unflushed[session] = None

    def close(self, reason: str) -> None:
        """Tell all callers that no further call starts and no further result follows."""
        self._reason = reason
        self._unflushed = dict.fromkeys(self.sessions.values())

    def flush(self, now_s: float) -> None:
        """Send the new results, and confirm the new calls."""
        sessions, self._unflushed = self._unflushed, {}
        for session in sessions:
            results: list[WireResult] = []
            size_bytes = 0
            for result in islice(session.results, session.sent - session.confirmed, None):
                if session.sent_bytes >= MAX_WINDOW_BYTES:
                    break
                if len(result[2]) >= BATCH_BYTES:
                    if not session.flow.has_space(session.flow.open_bytes):
                        break
                    session.flow.add(session.sent + len(results), len(result[2]), now_s)
                if size_bytes >= BATCH_BYTES:
                    self._send(session, results, is_last=False)
                    results = []
                    size_bytes = 0
                results.append(result)
                size_bytes += len(result[2])
                session.sent_bytes += len(result[2])
            self._send(session, results, is_last=True)

    def push_output(self) -> bool:
        """Send new output without waiting for a result. Returns False if no program that gets it has a session."""
        readers = [session for session in self.sessions.values() if session.channel.startswith(self._reader)]
        if readers and any(output := self._read_output()):
            # It names no channel, so that it is no sign of life: an incarnation without a tenure must seem silent.
            peer = max(readers, key=lambda session: session.heard_s).peer
            self._reply(peer, encode(Reply(self._task_id, "", 0, output=output)))
        return bool(readers)

    def forget_silent(self, now_s: float) -> None:
        """Forget the sessions of callers that have probably ended."""
        for session in [
            session for session in self.sessions.values() if now_s - session.heard_s > max(SESSION_S, session.keep_s)
        ]:
            self._forget(session)

    def _send(self, session: Session, results: list[WireResult], is_last: bool) -> None:
        received = session.started + len(session.queue)
        has_gap = session.has_gap and is_last
        first, session.sent = session.sent, session.sent + len(results)
        closed_at = None if self._reason is None or session.has_unsent else session.started
        output = self._read_output() if session.channel.startswith(self._reader) else (b"", b"")
        fields = (received, first, results, has_gap, closed_at, False, self._reason or "", output)
        session.has_gap &= not is_last
        self._reply(
            session.peer, encode(Reply(self._task_id, session.channel, session.number, *fields, takes_layouts=True))
        )

    def _open(self, channel: str) -> Session:
        if len(self.sessions) >= MAX_SESSIONS:
            self._forget(min(self.sessions.values(), key=lambda session: session.heard_s))
        self._numbered += 1
        session = self.sessions[channel] = Session(channel, self._numbered, self._ask)
        return session

    def _forget(self, session: Session) -> None:
        del self.sessions[session.channel]
        self.inbox.forget(session.source, session.heard_s)
        self._queued_bytes -= sum(len(call[1]) + CALL_OVERHEAD_BYTES for call in session.queue)
        self._ready.pop(session, None)
        self._unflushed.pop(session, None)


MAX_PENDING = 100_000
"""Limit on each of an actor's unfinished calls, timers and blocking functions."""
_INTERRUPTED = b"the call has started, but the actor ended while it awaited something"


class TurnsHost(Protocol):
    """The interface of an actor's incarnation that `Turns`, the runner of its handlers, uses."""

    @property
    def outbox(self) -> Outbox: ...

    def submit(self, call: Call) -> None: ...
    def pack(self, kind: type[Actor]) -> bytes: ...
    def request(self, request: Spawn | Stop, done: Callable[[str], None]) -> None: ...
    def run_blocking(self, call: Callable[[], Any], done: Callable[[Any, BaseException | None], None]) -> None: ...
    def describe(self, error: BaseException) -> str: ...
    def log(self, text: str) -> None: ...
    def is_own_thread(self) -> bool: ...
    def make_array(self, dtype: str, shape: tuple[int, ...], data: bytes | memoryview) -> Any: ...


class Promise:
    """The awaitable result of a call that is made inside an actor; it implements `Answer`."""

    __slots__ = ("_ending", "waiters")

    def __init__(self) -> None:
        self.waiters: list[Callable[[], None]] = []
        self._ending: tuple[Any, BaseException | None] | None = None

    def settle(self, value: Any, error: BaseException | None) -> None:
        self._ending = (value, error)
        for waiter in self.waiters:
            waiter()

    def done(self) -> bool:
        return self._ending is not None

    def result(self, timeout: float | None = None) -> Any:
        if self._ending is None:
            raise LocalError("result() would block the actor; use `await` in an `async def` handler")
        value, error = self._ending
        if error is not None:
            raise error
        return value

    def __await__(self) -> Generator[Any, None, Any]:
        if self._ending is None:
            yield self
        return self.result()


class _HandlerRun(msgspec.Struct, eq=False):
    """One run of a handler or callback. `session` is None for a callback."""

    session: Session | None = None
    position: int = 0
    #: The number of a retryable call; otherwise 0.
    number: int = 0
    has_receipt: bool = False


class Turns:
    """The runner of one actor's handlers, coroutines and timers, one turn at a time. It provides the actor's
    `ActorServices`.
    """

    def __init__(self, name: str, rng: random.Random, state: DurableState, mailbox: Mailbox, host: TurnsHost) -> None:
        self.name = name
        self.rng = rng
        self.now_s = 0.0
        self.log = host.log
        self.ending: tuple[bool, str] | None = None
        """Set when the actor has stopped (True) or crashed (False), with the reason."""
        self._state = state
        self._mailbox = mailbox
        self._host = host
        self._codec = Codec(self, host.make_array)
        self._actor: Actor
        self._handlers: dict[str, Callable[..., Any]] = {}
        #: The job of `on_start`, until it has ended.
        self._starting: _HandlerRun | None = _HandlerRun()
        #: The large arguments of the constructor, and its turn, while that waits for them.
        self._unborn: tuple[Manifest, Callable[[Session], Any]] | None = None
        self._runnable: deque[Callable[[], None]] = deque()
        self._suspended: dict[_HandlerRun, Coroutine[Any, Any, Any]] = {}
        #: The effects of the current turn: those that take place at its end, and those that wait for its commit.
        self._at_end: list[Callable[[], None]] = []
        self._outputs: list[Callable[[], None]] = []
        self._in_turn = False
        self._unfinished = self._timers_set = 0
        #: (deadline, number, name or promise). A named timer counts only while `_named` has its number.
        self._timers: list[tuple[float, int, str | Promise]] = []
        self._named: dict[str, int] = {}

    @property
    def next_timer_s(self) -> float | None:
        return self._timers[0][0] if self._timers else None

    def start(self, load: Callable[[], type[Actor]], arguments: bytes) -> None:
        """Queue the first turn: `__init__` and `on_start`."""

        def begin(session: Session | None = None) -> Any:
            kind = load()
            self._handlers = handlers_of(kind)
            args, kwargs = self._decode(constructor_of(kind), arguments, session, CONSTRUCTOR)
            actor = self._actor = kind.__new__(kind)
            actor._services = self
            constructor_of(kind)(actor, *args, **kwargs)
            return actor.on_start()

        with contextlib.suppress(InvalidInput):  # the first turn reports it
            if manifest := manifest_of(arguments):
                self._unborn = (manifest, begin)
                return
        self._runnable.append(partial(self._turn, self._starting or _HandlerRun(), begin))

    def _start_if_supplied(self, manifest: Manifest, begin: Callable[[Session], Any]) -> bool:
        session = self._mailbox.fetch_for_constructor(manifest, self.now_s)
        if session is None:
            return False
        self._unborn = None
        self._turn(self._starting or _HandlerRun(), partial(begin, session))
        for asked in self._mailbox.sessions.values():
            self._mailbox.release(asked, CONSTRUCTOR, self.now_s)
        return True

    def _decode(
        self, function: Callable[..., Any], arguments: bytes, session: Session | None, position: int
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return a call's arguments, whose large values were fetched if it has any. Raises InvalidInput."""
        manifest = manifest_of(arguments)
        if manifest is None or session is None:
            return self._codec.arguments(function, arguments)
        if error := session.fetches.get(position):
            raise InvalidInput(error)
        return self._codec.large_arguments(function, manifest, split_layout(arguments)[0], self._mailbox.inbox.store)

    def queue_due_timers(self, now_s: float) -> None:
        """Queue the turns of the timers that are due. Timers that they set wait for the next call of this method."""
        while self._timers and self._timers[0][0] <= now_s:
            _, number, timer = heapq.heappop(self._timers)
            if isinstance(timer, Promise):
                timer.settle(None, None)
            else:
                self._runnable.append(partial(self._fire, timer, number))

    def run_one(self, now_s: float, takes_calls: bool, on_call: Callable[[str, WireCall], None] | None) -> bool:
        """Run the next turn. Returns False if there is none. `on_call` observes the start of a handler."""
        self.now_s = now_s
        if self._runnable:
            self._runnable.popleft()()
            return True
        if self._unborn is not None:
            return takes_calls and self._start_if_supplied(*self._unborn)
        if not takes_calls or self._starting is not None or (taken := self._mailbox.start_next(now_s)) is None:
            return False

        session, position, call = taken
        self._run_call(session, position, call, on_call)
        if session.fetches:
            self._mailbox.release(session, position, now_s)
        return True

    def _run_call(
        self, session: Session, position: int, call: WireCall, on_call: Callable[[str, WireCall], None] | None
    ) -> None:
        name, arguments, number, first_epoch = call
        job = _HandlerRun(session, position, number if first_epoch else 0)
        if first_epoch and (receipt := self._state.receipt(session.channel, number, first_epoch)) is not None:
            self._answer(job, *receipt)
            return
        try:
            if (handler := self._handlers.get(name)) is None:
                known = ", ".join(self._handlers)
                raise InvalidInput(f"{type(self._actor).__name__} has no handler {name[:100]!r}; it has: {known}")
            args, kwargs = self._decode(handler, arguments, session, position)
        except InvalidInput as error:
            self._answer(job, Outcome.REJECTED, _text(str(error)))
            return
        if on_call is not None:
            on_call(session.channel, call)
        self._turn(job, partial(handler, self._actor, *args, **kwargs))

    @property
    def awaits(self) -> bool:
        """Whether a call's handler has started and not ended."""
        return any(job.session is not None for job in self._suspended)

    @property
    def has_runnable(self) -> bool:
        """Whether a coroutine or callback waits for its turn."""
        return bool(self._runnable) and self.ending is None

    def run_last(self, now_s: float) -> None:
        """Run `on_stop`, if the actor has started. No turn follows."""
        self.now_s = now_s
        self.ending = (True, "")
        if self._starting is None:
            self._turn(_HandlerRun(), self._actor.on_stop)
        if not self.ending[0]:
            self.log(f"on_stop of {self.name} has raised:\n{self.ending[1]}")

    def close(self) -> None:
        """Abandon the suspended coroutines. Their `finally` blocks run, without the services of an actor."""
        self.ending = self.ending or (True, "")
        suspended, self._suspended = self._suspended, {}
        for coroutine in suspended.values():
            try:
                coroutine.close()
            except Exception as error:  # noqa: BLE001 - the user's code
                self.log(f"while {self.name} ended: {self._host.describe(error)}")
        # The files in its attributes are closed now. The collector of cycles would come late, and may lose buffers.
        if (actor := vars(self).pop("_actor", None)) is not None and not hasattr(type(actor), "__del__"):
            vars(actor).clear()
            actor._services = self

    # -- one turn -----------------------------------------------------------------------------------------------------

    def _turn(self, job: _HandlerRun, begin: Callable[[], Any] | None = None) -> None:
        """Run `begin`, or resume the job's coroutine, until it ends or awaits."""
        self._in_turn = True
        try:
            value = self._suspended.pop(job) if begin is None else begin()
            if isinstance(value, CoroutineType):
                value = self._advance(job, value)
            result = None
            if job not in self._suspended:
                result = _result(value if job.session else None)
        except BaseException as error:  # noqa: BLE001 - the user's code, including `sys.exit`; its supervisor decides
            self._fail(job, error)
        else:
            self._in_turn = False
            job.has_receipt |= self._state.keep_turn() and job.number > 0
            if result is None:
                self._note_receipt(job, Outcome.UNKNOWN, _INTERRUPTED)
            self._apply_effects()
            if result is not None:
                self._answer(job, *result)

    def _advance(self, job: _HandlerRun, coroutine: Coroutine[Any, Any, Any]) -> Any:
        try:
            awaited = coroutine.send(None)
            while not isinstance(awaited, Promise):
                text = "an actor can await only `ask`, `sleep` and `run_blocking`; run asyncio code in `run_blocking`"
                awaited = coroutine.throw(LocalError(text))
        except StopIteration as end:
            return end.value
        self._suspended[job] = coroutine
        awaited.waiters.append(partial(self._runnable.append, partial(self._turn, job)))
        return None

    def _apply_effects(self) -> None:
        if self._at_end or self._outputs:
            at_end = self._at_end
            outputs = self._outputs
            self._at_end = []
            self._outputs = []
            for effect in at_end:
                effect()
            self._unfinished += len(outputs)
            for output in outputs:
                self._state.after_commit(output)

    def _fail(self, job: _HandlerRun, error: BaseException) -> None:
        self._in_turn = False
        self._at_end = []
        self._outputs = []
        self._state.discard_turn()
        if isinstance(error, Rejected) and job.session is not None:
            self._answer(job, Outcome.REJECTED, _text(str(error)))
        else:
            self.ending = (False, self._host.describe(error)[-MAX_TEXT_CHARS:])
            self._answer(job, Outcome.CRASHED, _text(f"the actor {self.name} has crashed:\n{self.ending[1]}"))

    def _answer(self, job: _HandlerRun, outcome: Outcome, data: bytes) -> None:
        if job is self._starting:
            self._starting = None
        if job.session is not None:
            self._note_receipt(job, outcome, data)
            job.session.results_bytes += len(data)
            self._state.after_commit(partial(self._mailbox.answer, job.session, job.position, outcome, data))

    def _note_receipt(self, job: _HandlerRun, outcome: Outcome, data: bytes) -> None:
        if job.has_receipt and job.session is not None:
            self._state.put_receipt(job.session.channel, job.number, outcome, data)

    def _fire(self, name: str, number: int) -> None:
        if self._named.get(name) == number:
            del self._named[name]
            self._turn(_HandlerRun(), partial(self._actor.on_timer, name))

    # -- the services -------------------------------------------------------------------------------------------------

    def ask(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Promise:
        promise = Promise()

        def on_end(outcome: Outcome, data: bytes) -> None:
            self._unfinished -= 1
            promise.settle(*self._codec.ending(handler, outcome, data))

        self._call(to, name_of(handler), (args, kwargs), on_end)
        return promise

    def tell(self, to: Ref[Any], handler: Handler, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        def on_end(outcome: Outcome, data: bytes) -> None:
            self._unfinished -= 1
            if outcome is not Outcome.OK:
                letter = DeadLetter(to.name, name_of(handler), error_of(outcome, data))
                self._on_dead_letter(letter)

        self._call(to, name_of(handler), (args, kwargs), on_end)

    def _on_dead_letter(self, letter: DeadLetter) -> None:
        if self.ending is None:
            self._runnable.append(partial(self._turn, _HandlerRun(), partial(self._actor.on_dead_letter, letter)))
        else:
            self.log(str(letter))

    def _call(self, to: Ref[Any], handler: str, arguments: Any, on_end: Callable[[Outcome, bytes], None]) -> None:
        data, parcel = encode_arguments(handler, arguments, self._host.outbox)
        call = Call(to.name, handler, data, to.retry, to.timeout_s, on_end, parcel)
        self._output(partial(self._host.submit, call))

    def run_blocking(self, call: Callable[[], Any]) -> Promise:
        promise = Promise()

        def done(value: Any, error: BaseException | None) -> None:
            self._unfinished -= 1
            promise.settle(value, error)

        self._output(partial(self._host.run_blocking, call, done))
        return promise

    def spawn(
        self, kind: type[Actor], args: tuple[Any, ...], name: str | None, group: str | None, options: SpawnOptions
    ) -> Promise:
        if name is None and options.get("detached"):
            raise InvalidInput("detached: nobody else could find this actor; give it a name")
        task = plain_task(task_keys(kind, options))
        spec, _ = checked_spec(kind, args, group, self.name, options, task, self._codec)
        token = self._token()
        name = new_name(kind, token) if name is None else checked_name("name", name)
        return self._request(Spawn(token, (name,), spec, self._host.pack(kind)), Ref(name, self))

    def stop_actor(self, name: str) -> Promise:
        return self._request(Stop(self._token(), (name,)), None)

    def _token(self) -> str:
        return f"{self.rng.getrandbits(64):016x}"

    def _request(self, request: Spawn | Stop, value: Ref[Any] | None) -> Promise:
        promise = Promise()

        def done(refusal: str) -> None:
            self._unfinished -= 1
            if refusal and not promise.waiters:
                self.log(f"a request of {self.name} was refused: {refusal}")
            promise.settle(value, InvalidInput(refusal) if refusal else None)

        self._output(partial(self._host.request, request, done))
        return promise

    def _output(self, output: Callable[[], None]) -> None:
        self._check_turn()
        if self._unfinished + len(self._outputs) >= MAX_PENDING:
            raise LocalError(f"{MAX_PENDING} calls of {self.name} are unfinished; await some before making more")
        self._outputs.append(output)

    def persist(self, key: str, value: Any) -> None:
        self._check_turn()
        self._state.write(key, None if value is None else encode_stored(f"persist {key!r}", value))

    def persisted(self, key: str, default: Any, kind: Any) -> Any:
        self._check_turn()
        stored = self._state.read(key)
        return self._codec.decode_stored(f"persisted {key!r}", stored, default, kind)

    def persisted_keys(self, prefix: str) -> list[str]:
        self._check_turn()
        return self._state.keys(prefix)

    def set_timer(self, name: str, delay_s: float | None) -> None:
        if delay_s is None:
            self._check_turn()
            self._at_end.append(partial(self._cancel, name))
        else:
            self._set(name, delay_s)

    def sleep(self, delay_s: float) -> Promise:
        self._set(promise := Promise(), delay_s)
        return promise

    def _set(self, timer: str | Promise, delay_s: float) -> None:
        self._check_turn()
        if not 0 <= delay_s <= MAX_DELAY_S:
            raise InvalidInput(f"delay_s: {delay_s!r} is not a number of seconds from 0 to {MAX_DELAY_S:.0f}")
        if len(self._timers) >= 2 * MAX_PENDING:  # replaced and cancelled timers stay in the heap until now
            named = self._named
            self._timers = sorted(
                timer for timer in self._timers if named.get(str(timer[2])) == timer[1] or _sleeps(timer)
            )
        if len(self._named) >= MAX_PENDING or len(self._timers) + len(self._at_end) >= 3 * MAX_PENDING:
            raise LocalError(f"{self.name} has {MAX_PENDING} timers already; use one timer for many deadlines")
        self._at_end.append(partial(self._push, timer, self.now_s + delay_s))

    def _push(self, timer: str | Promise, due_s: float) -> None:
        self._timers_set += 1
        heapq.heappush(self._timers, (due_s, self._timers_set, timer))
        if isinstance(timer, str):
            self._named[timer] = self._timers_set

    def _cancel(self, name: str) -> None:
        self._named.pop(name, None)

    def stop(self) -> None:
        self._check_turn()
        self._at_end.append(partial(setattr, self, "ending", (True, "it stopped itself")))

    def _check_turn(self) -> None:
        if not self._in_turn or not self._host.is_own_thread():
            raise LocalError(f"the actor {self.name} and its references may be used only in its handlers and callbacks")


def _result(value: Any) -> tuple[Outcome, bytes]:
    try:
        return Outcome.OK, encode_result("the handler has run, but its result cannot be sent", value)
    except InvalidInput as error:
        return Outcome.REJECTED, _text(str(error))


def _sleeps(timer: tuple[float, int, str | Promise]) -> bool:
    return isinstance(timer[2], Promise)


def _text(text: str) -> bytes:
    return text[: 2 * MAX_TEXT_CHARS].encode(errors="replace")
