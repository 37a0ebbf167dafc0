"""The bridge from a program's threads to a client that runs in a thread of its own.

`Commands`, `ClusterExecutor` and the clusters of actors all stand on it. It keeps three promises: every request is
answered, even if the client ends before it has seen the request; a user's callback can neither end the client nor make
it wait for itself; and the client is closed when the program exits.
"""

import atexit
import contextlib
import os
import threading
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

from mesos_actor.protocol.errors import LocalError
from mesos_actor.runtime.logs import Log


def promise() -> Future[Any]:
    """Return a future that cannot be cancelled, so that one caller's timeout does not take the result from others."""
    future: Future[Any] = Future()
    future.set_running_or_notify_cancel()
    return future


class ClientThread:
    """A background thread that runs one client of the cluster for a user's program.

    Args:
        name: What the user calls the client, such as "Commands". It appears in errors.
        log: Receives the exceptions of the user's callbacks.
        run: Runs the client until it has ended.
        on_end: Fails the client's unfinished work. It is called in the thread, with the exception of `run` or None.
        on_exit: Closes the client when the program exits without having done so.
        finishes_work: Whether the client goes on with its work after the main thread's end. It is then closed before
            the interpreter shuts down, while it can still start threads. Other clients serve until the program's last
            thread has ended.
    """

    def __init__(
        self,
        name: str,
        log: Log,
        *,
        run: Callable[[], object],
        on_end: Callable[[BaseException | None], None],
        on_exit: Callable[[], None],
        finishes_work: bool = False,
    ) -> None:
        self.ended: Future[None] = promise()
        """Completed when the client has ended and all requests are answered."""
        self._name = name
        self._log = log
        self._run = run
        self._on_end = on_end
        self._on_exit = on_exit
        self._pid = os.getpid()
        self._thread = threading.Thread(target=self._main, name=name, daemon=not finishes_work)
        #: Reentrant, because signal handlers and finalizers may make requests.
        self._lock = threading.RLock()
        #: The future of each open request -> what makes its answer if the client cannot.
        self._fallbacks: dict[Future[Any], Callable[[], Any]] = {}
        self._takes_requests = True

    def start(self) -> None:
        """Start the client."""
        if self._thread.daemon:
            atexit.register(self.close_at_exit)
        else:
            _exit_watch.add(self)
        self._thread.start()

    @property
    def is_alive(self) -> bool:
        """Whether the thread runs. In the child of a fork it does not."""
        return self._thread.is_alive()

    @property
    def is_current(self) -> bool:
        """Whether the caller runs in this thread, as the user's callbacks do."""
        return threading.current_thread() is self._thread

    def ask[T](self, send: Callable[[Callable[[T], None]], None], fallback: Callable[[], T]) -> Future[T]:
        """Call `send(reply)`, and return the future of the value that the client passes to `reply`.

        If the client ends first, the value is `fallback()`. Raises what `send` raises, and LocalError after a fork.
        """
        future: Future[T] = promise()
        self.check_process()
        with self._lock:
            if not self._takes_requests:
                future.set_result(fallback())
                return future
            send(lambda value: self._answer(future, value))
            self._fallbacks[future] = fallback
        return future

    def join(self) -> None:
        """Wait for the client's end, unless the caller is in its thread."""
        if self.is_current or not self.is_alive:
            return
        self._thread.join()

    def refuse_blocking(self, what: str) -> None:
        """Raise LocalError, naming `what`, if the caller is in the client's thread and so would wait for itself."""
        if self.is_current:
            raise LocalError(f"{what} would block the thread of {self._name} for ever; call it outside of callbacks")

    def check_process(self) -> None:
        """Raise LocalError in the child of a fork."""
        if os.getpid() != self._pid:
            raise LocalError(f"this {self._name} belongs to the parent process; make a new one after the fork")

    @contextlib.contextmanager
    def calling_user(self) -> Iterator[None]:
        """Log an exception of the user's callback, so that it does not end the client."""
        try:
            yield
        except BaseException as error:  # noqa: BLE001 - Future logs a callback's Exception, but not its SystemExit
            self.log_callback_error(error)

    def log_callback_error(self, error: BaseException) -> None:
        """Do what `calling_user` does with `error`, for paths on which a context manager costs too much."""
        self._log.event("error", "callback_failed", {"client": self._name, "error": repr(error)})

    def close_at_exit(self) -> None:
        """Close the client. The exit of a forked child leaves its parent's work alone."""
        if os.getpid() == self._pid:
            self._on_exit()

    def _answer[T](self, future: Future[T], value: T) -> None:
        with self._lock:
            self._fallbacks.pop(future, None)
        with self.calling_user():
            future.set_result(value)

    def _main(self) -> None:
        failure = None
        try:
            self._run()
        except BaseException as error:  # noqa: BLE001 - whatever it was, every waiting caller has to be told
            failure = error

        try:
            self._on_end(failure)
        finally:
            with self._lock:
                self._takes_requests = False
            for future, fallback in list(self._fallbacks.items()):
                self._answer(future, fallback())
            atexit.unregister(self.close_at_exit)
            self.ended.set_result(None)


class _ExitWatch:
    """Closes clients when the main thread ends. `atexit` is too late for them: it waits for their threads first."""

    def __init__(self) -> None:
        self._clients: weakref.WeakSet[ClientThread] = weakref.WeakSet()
        self._thread: threading.Thread | None = None

    def add(self, client: ClientThread) -> None:
        self._clients.add(client)
        if self._thread is None or not self._thread.is_alive():  # the thread does not survive a fork
            self._thread = threading.Thread(target=self._close_all, name="exit-watch")
            self._thread.start()

    def _close_all(self) -> None:
        threading.main_thread().join()
        for client in list(self._clients):
            client.close_at_exit()


_exit_watch = _ExitWatch()
