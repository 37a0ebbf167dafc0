"""The common base of `Framework` and `Executor`: an author's object that gets callbacks, one event at a time.

Actions are allowed only inside a callback. The effects of one event are collected and executed together, or discarded
if the callback raises. Other threads and coroutines pass a value to `post`, which delivers it to `on_posted` in the
callback thread. The same objects run on a real cluster and in the simulator, so this module uses no clock, thread or
socket; a `CallbackHost` provides what is specific to the environment.
"""

import random
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol, Self

from mesos_actor.actors.actor import SECOND_US, Actor, Context, handles
from mesos_actor.actors.callback_names import check_attributes, provide, provided
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, Node
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import Posted
from mesos_actor.protocol.senders import Sender

MAX_POSTED = 100_000
"""Limit on queued posted values. Beyond it `post` raises LocalError instead of dropping a value silently."""

POSTED_A_TURN = 64
"""The most posted values that are handled before the event loop polls its sockets again."""

MAX_DELAY_S = 100 * 365 * 86_400.0
"""The longest delay of an author's timer; a longer or infinite delay is treated as a mistake."""

AUTHORS_TIMER = "user/"
"""Prefix of the author's timer names, so that they never collide with the driver's."""

POSTED_TIMER = "posted"
"""The timer that delivers the posted values that are left for the next turn."""


class CallbackHost(Protocol):
    """The hooks through which a driver runs a user's callbacks. A real process times the callbacks and checks threads;
    a simulation need not.
    """

    def call(self, name: str, callback: Callable[[], None]) -> None:
        """Run the author's callback `name`, and propagate any exception."""

    def acting_here(self) -> bool:
        """Whether the caller is in the thread that runs the callbacks."""
        ...

    def wake(self) -> None:
        """Wake the driver because values were posted. May be called from any thread."""

    def start_thread(self, work: Callable[[], None]) -> None:
        """Run `work`, which may block, beside the callbacks. An exception in it is printed."""


class QuietHost:
    """A `CallbackHost` for a driver without an event loop: it measures nothing, and posted values wait for the actor's
    next event.
    """

    def call(self, name: str, callback: Callable[[], None]) -> None:
        callback()

    def acting_here(self) -> bool:
        return True

    def wake(self) -> None:
        return

    def start_thread(self, work: Callable[[], None]) -> None:
        work()


class StopRequest(NamedTuple):
    """A value that the hosting process posts to a framework or executor, to end its run as `stop` would. Authors do not
    post it.
    """

    failover: bool = False


class Callbacks:
    """The base of `Framework` and `Executor`, with timers, a clock and posted values. `__new__` sets the attributes, so
    `super().__init__()` is optional.
    """

    # These names are long, so that an author's own `_host` or `_driver` stays the author's.
    _callback_driver: CallbackActor | None
    _callback_host: CallbackHost
    _posted_values: deque[Any]
    run_has_ended: bool = provided()
    """Whether the run is over, so that `post` raises. Any thread may read it."""
    slow_callback_s: float | None = None
    """A callback that takes more seconds than this is logged as slow. None: the default."""

    def __new__(cls, *args: Any, **kwargs: Any) -> Self:
        author = super().__new__(cls)
        author._callback_driver = None
        author._callback_host = QuietHost()
        author._posted_values = deque()
        provide(author, run_has_ended=False)
        return author

    # -- overridden by the author -----------------------------------------------------------------------------------

    def on_start(self) -> None:
        """Called once, first, before anything was sent."""

    def on_timer(self, name: str) -> None:
        """A timer set by `set_timer` has fired.

        Args:
            name: The timer's name, of your choice.
        """

    def on_posted(self, value: Any) -> None:
        """Called with a value that another thread or coroutine passed to `post`.

        Args:
            value: Any object. It is passed as it is, without a copy.
        """

    # -- read inside callbacks --------------------------------------------------------------------------------------

    @property
    def now_s(self) -> float:
        """Seconds since 1970 on this host's clock; constant during one callback."""
        return self._acting().ctx.now_us / SECOND_US

    @property
    def rng(self) -> random.Random:
        """A random number generator that is reproducible in a simulation."""
        return self._acting().ctx.rng

    # -- act inside callbacks ---------------------------------------------------------------------------------------

    def set_timer(self, name: str, delay_s: float) -> None:
        """Schedule `on_timer(name)` in `delay_s` seconds. Setting a name again replaces its deadline."""
        if not 0 <= delay_s <= MAX_DELAY_S:
            raise LocalError(f"set_timer: delay_s is {delay_s!r}; give a number of seconds from 0 to {MAX_DELAY_S:.0f}")
        self._acting().ctx.set_timer(AUTHORS_TIMER + name, round(delay_s * SECOND_US))

    def cancel_timer(self, name: str) -> None:
        """Cancel the timer `name`, if it is set."""
        self._acting().ctx.cancel_timer(AUTHORS_TIMER + name)

    # -- from anywhere ----------------------------------------------------------------------------------------------

    def post(self, value: Any) -> None:
        """Schedule `on_posted(value)`. May be called from any thread or coroutine, even before the run starts.

        Raises LocalError if `MAX_POSTED` values are already queued, or if the run has ended.
        """
        if self.run_has_ended:
            raise LocalError(f"post: the run of {type(self).__name__} is over")
        if len(self._posted_values) >= self._post_capacity():
            raise LocalError(f"post: {len(self._posted_values)} values wait already; post less, or speed on_posted up")
        self._queue_posted(value)

    def _post_capacity(self) -> int:
        return MAX_POSTED

    def _queue_posted(self, value: Any) -> None:
        if not self.run_has_ended:
            self._posted_values.append(value)
            self._callback_host.wake()

    def _acting(self) -> CallbackActor:
        driver = self._callback_driver
        if driver is None or not self._callback_host.acting_here():
            raise LocalError("acting is legal only inside callbacks; use post() to get there from elsewhere")
        return driver


class CallbackActor(Actor):
    """The protocol-independent part of a driver: runs callbacks, collects effects, delivers posted values.

    An exception in a callback is the author's bug, and ends the run. It propagates to the runtime, which discards all
    effects of the event, so nothing incomplete is sent. `failure` holds it for the code that started the run. In a
    simulation it stops the whole simulation.
    """

    def __init__(self, author: Callbacks, host: CallbackHost | None = None) -> None:
        check_attributes(author)
        self.author = author
        self.failure: Exception | None = None
        self.ended = False
        #: The context of the callback that runs now; meaningless outside one.
        self.ctx: Context
        author._callback_host = host if host is not None else QuietHost()

    # -- for the drivers --------------------------------------------------------------------------------------------

    def call(self, ctx: Context, name: str, *args: Any) -> bool:
        """Run a callback, unless the run has ended. Returns False if it has ended, in or before the callback."""
        if self.ended or self._is_stopping():
            return False
        author = self.author
        self.ctx = ctx
        author._callback_driver = self
        try:
            author._callback_host.call(name, lambda: getattr(author, name)(*args))
        except Exception as error:
            self._fail(error)
            raise
        finally:
            author._callback_driver = None
        return not self.ended

    def _fail(self, error: Exception) -> None:
        """End the run because of `error`."""
        self.failure = error
        self._mark_ended()

    def _end(self, ctx: Context, reason: str) -> None:
        self._mark_ended()
        ctx.stop(reason)

    def _mark_ended(self) -> None:
        self.ended = True
        provide(self.author, run_has_ended=True)

    def _notify_peers(self, ctx: Context) -> None:
        """Notify peers that the run ends unfinished."""

    def _on_stop_request(self, ctx: Context, failover: bool) -> None:
        """Handle the host's request to end the run."""

    def _is_stopping(self) -> bool:
        """Whether callbacks have stopped although the actor still has work to finish."""
        return False

    def _on_driver_timer(self, ctx: Context, name: str) -> None:
        """One of the driver's timers has fired."""

    # -- the actor --------------------------------------------------------------------------------------------------

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        if self.ended:
            return
        self._handle(ctx, sender, message)
        if self.author._posted_values:
            self._drain(ctx)

    def _handle(self, ctx: Context, sender: Address, message: Message) -> None:
        """Dispatch a message. A driver that is made of parts overrides this."""
        super().on_message(ctx, sender, message)

    def on_timer(self, ctx: Context, name: str) -> None:
        if self.ended:
            return
        if name.startswith(AUTHORS_TIMER):
            self.call(ctx, "on_timer", name.removeprefix(AUTHORS_TIMER))
        elif name != POSTED_TIMER:
            self._on_driver_timer(ctx, name)
        if self.author._posted_values:
            self._drain(ctx)

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        if not self.ended:
            self._link_lost(ctx, node)

    def _link_lost(self, ctx: Context, node: Node) -> None:
        """The link to `node` was lost during the run."""

    def on_stop(self, ctx: Context) -> None:
        if not self.ended:
            self._notify_peers(ctx)
            self.ended = True
            provide(self.author, run_has_ended=True)

    @handles(Posted, sender=Sender.PORT)
    def on_posted(self, ctx: Context, sender: Address, message: Posted) -> None:
        """Wake the actor, and do nothing else: posted values are delivered after every event."""

    def _deliver_posted(self, ctx: Context, value: Any) -> bool:
        """Pass one posted value to the author. Returns False if the run has ended."""
        return self.call(ctx, "on_posted", value)

    def _drain(self, ctx: Context) -> None:
        """Deliver posted values, a limited number per turn."""
        posted = self.author._posted_values
        for _ in range(POSTED_A_TURN):
            if not posted:
                return
            value = posted.popleft()
            if isinstance(value, StopRequest):
                self._on_stop_request(ctx, value.failover)
            elif not self._deliver_posted(ctx, value):
                posted.clear()
                return
        if posted:
            ctx.set_timer(POSTED_TIMER, 0)
