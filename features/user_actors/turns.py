"""Runs the user's code in turns: handlers, coroutines and timers, with all effects of a turn or none."""

from __future__ import annotations

import heapq
import random
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from functools import partial
from types import CoroutineType
from typing import Any, Protocol

from ...actors.callbacks import MAX_DELAY_S
from ...protocol.errors import InvalidInput, LocalError
from .api import Actor, DeadLetter, Handler, Ref
from .caller import Call
from .codec import Codec, constructor_of, encoded, error_of, handlers_of, name_of
from .errors import Rejected
from .frames import MAX_RECORD_BYTES, MAX_TEXT_CHARS, Outcome, WireCall
from .mailbox import Mailbox, Session
from .state import DurableState

MAX_PENDING = 100_000
"""Limit on each of an actor's unfinished calls, timers and blocking functions."""
_INTERRUPTED = b"the call has started, but the actor ended while it awaited something"


class TurnsHost(Protocol):
    """What turns need from their incarnation."""

    def submit(self, call: Call) -> None: ...
    def run_blocking(self, call: Callable[[], Any], done: Callable[[Any, BaseException | None], None]) -> None: ...
    def describe(self, error: BaseException) -> str: ...
    def log(self, text: str) -> None: ...
    def is_own_thread(self) -> bool: ...
    def make_array(self, dtype: str, shape: tuple[int, ...], data: bytes) -> Any: ...


class Promise:
    """An `Answer` inside an actor."""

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


class _Job:
    """One run of a handler or callback. `session` is None for a callback."""

    __slots__ = ("has_receipt", "number", "position", "session")

    def __init__(self, session: Session | None = None, position: int = 0, number: int = 0) -> None:
        self.session = session
        self.position = position
        #: The number of a retryable call; otherwise 0.
        self.number = number
        self.has_receipt = False


class Turns:
    """Provides the `ActorServices` of one instance of the user's class."""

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
        self._starting: _Job | None = _Job()
        self._runnable: deque[Callable[[], None]] = deque()
        self._suspended: dict[_Job, Coroutine[Any, Any, Any]] = {}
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

        def begin() -> Any:
            kind = load()
            self._handlers = handlers_of(kind)
            args, kwargs = self._codec.arguments(constructor_of(kind), arguments)
            actor = self._actor = kind.__new__(kind)
            actor._services = self
            constructor_of(kind)(actor, *args, **kwargs)
            return actor.on_start()

        self._runnable.append(partial(self._turn, self._starting or _Job(), begin))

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
        if not takes_calls or self._starting is not None or (taken := self._mailbox.take()) is None:
            return False
        session, position, call = taken
        name, arguments, number, first_epoch = call
        job = _Job(session, position, number if first_epoch else 0)
        if first_epoch and (receipt := self._state.receipt(session.channel, number, first_epoch)) is not None:
            self._answer(job, *receipt)
            return True
        try:
            if (handler := self._handlers.get(name)) is None:
                known = ", ".join(self._handlers)
                raise InvalidInput(f"{type(self._actor).__name__} has no handler {name[:100]!r}; it has: {known}")
            args, kwargs = self._codec.arguments(handler, arguments)
        except InvalidInput as error:
            self._answer(job, Outcome.REJECTED, _text(str(error)))
            return True
        if on_call is not None:
            on_call(session.channel, call)
        self._turn(job, partial(handler, self._actor, *args, **kwargs))
        return True

    @property
    def awaits(self) -> bool:
        """Whether a call's handler has started and not ended."""
        return any(job.session is not None for job in self._suspended)

    @property
    def has_runnable(self) -> bool:
        """Whether a coroutine or callback waits for its turn."""
        return bool(self._runnable) and self.ending is None

    def close(self) -> None:
        """Abandon the suspended coroutines. Their `finally` blocks run, without the services of an actor."""
        self.ending = self.ending or (True, "")
        suspended, self._suspended = self._suspended, {}
        for coroutine in suspended.values():
            try:
                coroutine.close()
            except Exception as error:  # noqa: BLE001 - the user's code
                self.log(f"while {self.name} ended: {self._host.describe(error)}")

    # -- one turn -----------------------------------------------------------------------------------------------------

    def _turn(self, job: _Job, begin: Callable[[], Any] | None = None) -> None:
        """Run `begin`, or resume the job's coroutine, until it ends or awaits."""
        self._in_turn = True
        try:
            value = self._suspended.pop(job) if begin is None else begin()
            if isinstance(value, CoroutineType):
                value = self._advance(job, value)
            data = None if job in self._suspended else encoded("the result", value if job.session else None)
        except BaseException as error:  # noqa: BLE001 - the user's code, including `sys.exit`; its supervisor decides
            self._fail(job, error)
        else:
            self._in_turn = False
            job.has_receipt |= self._state.keep_turn() and job.number > 0
            if data is None:
                self._note_receipt(job, Outcome.UNKNOWN, _INTERRUPTED)
            self._apply_effects()
            if data is not None:
                self._answer(job, Outcome.OK, data)

    def _advance(self, job: _Job, coroutine: Coroutine[Any, Any, Any]) -> Any:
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
            at_end, outputs, self._at_end, self._outputs = self._at_end, self._outputs, [], []
            for effect in at_end:
                effect()
            self._unfinished += len(outputs)
            for output in outputs:
                self._state.after_commit(output)

    def _fail(self, job: _Job, error: BaseException) -> None:
        self._in_turn, self._at_end, self._outputs = False, [], []
        self._state.discard_turn()
        if isinstance(error, Rejected) and job.session is not None:
            self._answer(job, Outcome.REJECTED, _text(str(error)))
        else:
            self.ending = (False, self._host.describe(error)[-MAX_TEXT_CHARS:])
            self._answer(job, Outcome.CRASHED, _text(f"the actor {self.name} has crashed:\n{self.ending[1]}"))

    def _answer(self, job: _Job, outcome: Outcome, data: bytes) -> None:
        if job is self._starting:
            self._starting = None
        if job.session is not None:
            self._note_receipt(job, outcome, data)
            job.session.results_bytes += len(data)
            self._state.after_commit(partial(self._mailbox.answer, job.session, job.position, outcome, data))

    def _note_receipt(self, job: _Job, outcome: Outcome, data: bytes) -> None:
        if job.has_receipt and job.session is not None:
            self._state.put_receipt(job.session.channel, job.number, outcome, data)

    def _fire(self, name: str, number: int) -> None:
        if self._named.get(name) == number:
            del self._named[name]
            self._turn(_Job(), partial(self._actor.on_timer, name))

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
            self._runnable.append(partial(self._turn, _Job(), partial(self._actor.on_dead_letter, letter)))
        else:
            self.log(str(letter))

    def _call(self, to: Ref[Any], handler: str, arguments: Any, on_end: Callable[[Outcome, bytes], None]) -> None:
        call = Call(to.name, handler, encoded(handler, arguments), to.retry, to.timeout_s, on_end)
        self._output(partial(self._host.submit, call))

    def run_blocking(self, call: Callable[[], Any]) -> Promise:
        promise = Promise()

        def done(value: Any, error: BaseException | None) -> None:
            self._unfinished -= 1
            promise.settle(value, error)

        self._output(partial(self._host.run_blocking, call, done))
        return promise

    def _output(self, output: Callable[[], None]) -> None:
        self._check_turn()
        if self._unfinished + len(self._outputs) >= MAX_PENDING:
            raise LocalError(f"{MAX_PENDING} calls of {self.name} are unfinished; await some before making more")
        self._outputs.append(output)

    def persist(self, key: str, value: Any) -> None:
        self._check_turn()
        self._state.write(key, None if value is None else encoded(f"persist {key!r}", value, MAX_RECORD_BYTES))

    def persisted(self, key: str, default: Any, kind: Any) -> Any:
        self._check_turn()
        data = self._state.values.get(key)
        return default if data is None else self._codec.decode(f"persisted {key!r}", data, kind)

    def persisted_keys(self, prefix: str) -> list[str]:
        self._check_turn()
        return sorted(key for key in self._state.values if key.startswith(prefix))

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
            self._timers = sorted(one for one in self._timers if named.get(str(one[2])) == one[1] or _sleeps(one))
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


def _sleeps(timer: tuple[float, int, str | Promise]) -> bool:
    return isinstance(timer[2], Promise)


def _text(text: str) -> bytes:
    return text[: 2 * MAX_TEXT_CHARS].encode(errors="replace")
