"""The context that connects a fetching thread with the event loop, which shows the progress and may cancel the fetch.

The context travels in a context variable, so the isolators and sources on the way need not know of it.
"""

import contextlib
import threading
import time
from collections.abc import Callable, Generator
from contextvars import ContextVar

from mesos_actor.isolation.pipeline.helper_process import FetchError, SourceAway
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.fetching import Progress

FIRST_PAUSE_S = 0.5
"""The first pause of the exponential back-off between attempts of a fetch."""
MAX_PAUSE_S = 10.0
"""The longest pause of the back-off between attempts of a fetch."""
MAX_RETRY_AFTER_S = 60.0
"""The longest pause that a server can ask for."""
STALL_TIMEOUT_S = ContainerSettings().fetcher_stall_timeout_ms / 1_000
"""The default time without progress after which a fetch is given up."""


class FetchContext:
    """The progress, retries and cancellation of one image pull, or of one launch's fetches, which run one after the
    other.
    """

    def __init__(self, stall_timeout_s: float) -> None:
        self.stall_timeout_s = stall_timeout_s
        self.cancelled = threading.Event()
        self.progress: Progress | None = None
        """The progress of the running fetch."""
        self.required_links: list[tuple[str, str]] = []
        """The path and the target of the fetched links that must lead somewhere; see `Program.links`."""
        self._turns: tuple[threading.Semaphore, ...] = ()
        self._aborts: list[Callable[[], None]] = []

    def on_cancel(self, abort: Callable[[], None]) -> None:
        """Have `cancel` call `abort`, which ends a wait that cannot watch `cancelled`."""
        self._aborts.append(abort)

    def cancel(self) -> None:
        """End the fetch, even if its server is silent. Any thread may call this."""
        self.cancelled.set()
        for abort in self._aborts:
            abort()

    @contextlib.contextmanager
    def taking_turn(self, turns: tuple[threading.Semaphore, ...]) -> Generator[None]:
        """Acquire each of `turns` in order, and hold them within the block, except while `standing_aside`."""
        self._turns = turns
        self._acquire_turns()
        try:
            yield
        finally:
            self._release_turns()
            self._turns = ()

    @contextlib.contextmanager
    def standing_aside(self) -> Generator[None]:
        """Let another launch have the turn while the block only waits."""
        self._release_turns()
        try:
            yield
        finally:
            self._acquire_turns()

    def _acquire_turns(self) -> None:
        for turn in self._turns:
            turn.acquire()

    def _release_turns(self) -> None:
        for turn in self._turns:
            turn.release()

    @contextlib.contextmanager
    def entered(self) -> Generator[None]:
        """Within the block, this is the thread's `current_context`."""
        token = _CURRENT.set(self)
        try:
            yield
        finally:
            _CURRENT.reset(token)

    @contextlib.contextmanager
    def fetching(self, activity: str) -> Generator[Progress]:
        """Enter the context for one fetch, and yield its progress."""
        self.progress = Progress(activity, self.stall_timeout_s, time.monotonic)
        try:
            with self.entered():
                yield self.progress
        finally:
            self.progress = None

    def check(self) -> None:
        """Raise FetchError if nobody waits for the fetch any longer."""
        if self.cancelled.is_set():
            raise FetchError("cancelled")

    def retry[T](self, attempt: Callable[[], T]) -> T:
        """Within `fetching`, call `attempt` until it no longer raises SourceAway, and return its result. Raises
        FetchError when the fetch is cancelled or given up."""
        assert self.progress is not None
        pauses_s = Backoff(FIRST_PAUSE_S, MAX_PAUSE_S)
        while True:
            self.check()
            try:
                return attempt()
            except SourceAway as error:
                if failure := self.progress.record_error(str(error)):
                    raise FetchError(failure) from None
                asked_s = min(error.retry_after_s, MAX_RETRY_AFTER_S)
            with self.standing_aside():
                self.cancelled.wait(max(pauses_s.next(), asked_s))


_CURRENT: ContextVar[FetchContext | None] = ContextVar("fetch", default=None)


def current_context() -> FetchContext:
    """Return the context that this thread has entered, or else a new one that nobody watches."""
    return _CURRENT.get() or FetchContext(STALL_TIMEOUT_S)
