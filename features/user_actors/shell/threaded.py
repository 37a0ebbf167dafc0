"""The base of the clusters whose client runs in a thread, so that any thread or event loop can call actors."""

import abc
import asyncio
import random
import threading
import time
from collections import deque
from collections.abc import Callable, Generator
from concurrent.futures import Future
from functools import partial
from typing import Any

from mesos_actor.features.user_actors.api import Handler
from mesos_actor.features.user_actors.caller import Call
from mesos_actor.features.user_actors.client import Client, OnAnswer
from mesos_actor.features.user_actors.cluster import BaseCluster
from mesos_actor.features.user_actors.frames import Location, Outcome
from mesos_actor.features.user_actors.shell.threads import make_array
from mesos_actor.features.workers.shell.outbox import OUTBOX
from mesos_actor.features.workers.values import Handle
from mesos_actor.protocol.errors import LocalError, MesosActorError
from mesos_actor.runtime.clients.client_thread import ClientThread
from mesos_actor.runtime.logs import Log, ProgramLog
from mesos_actor.runtime.loop_signals import ends_by_interrupt
lazy from mesos_actor.features.workers.shell.variables import put

MAX_PENDING = 20_000
"""Limit on a program's unfinished calls, at which `ask` and `tell` block."""
LOOK_AGAIN_S = 0.005
"""The interval at which a blocked thread checks the number of unfinished calls."""


class ActorFuture(Future[Any]):
    """The future result of a call to an actor on a real cluster; it implements `Answer`. It can also be awaited, and
    cannot be cancelled.
    """

    def __init__(self, client_thread: ClientThread) -> None:
        super().__init__()
        self._client_thread = client_thread

    def settle(self, value: Any, error: BaseException | None) -> None:
        if error is None:
            self.set_result(value)
        else:
            self.set_exception(error)

    def cancel(self) -> bool:
        return False

    def add_done_callback(self, fn: Callable[[Future[Any]], object]) -> None:
        if getattr(fn, "__module__", "") == asyncio.wait.__module__:
            # `asyncio.wait` takes this for one of its own futures, and would never wake from another thread's call.
            asyncio.wrap_future(self).add_done_callback(partial(_pass_on, partial(fn, self)))
        else:
            super().add_done_callback(fn)

    def remove_done_callback(self, _fn: object) -> int:
        """Remove nothing. `asyncio.wait` requires this method, and tolerates a late call of its callback."""
        return 0

    def result(self, timeout: float | None = None) -> Any:
        if self._client_thread.is_current and not self.done():
            self._client_thread.refuse_blocking("result()")
        return super().result(timeout)

    def __await__(self) -> Generator[Any, None, Any]:
        return asyncio.wrap_future(self).__await__()


def _pass_on(callback: Callable[[], object], wrapper: asyncio.Future[Any]) -> None:
    wrapper.exception()  # otherwise asyncio logs an error that the user reads from the original future
    callback()


class ThreadedCluster(BaseCluster):
    """The base class of the clusters of actors whose client runs in a thread of its own. A subclass provides the
    thread's coroutine, `_run`, and calls `_start` at the end of its constructor.
    """

    _outbox = OUTBOX

    def __init__(self, timeout_s: float, log: Log | None, role: str = "*") -> None:
        self._log = log or ProgramLog()
        super().__init__(random.SystemRandom(), timeout_s, self._warn, role, make_array)
        self._client: Client
        self._calls: deque[Call] = deque()
        self._is_posted = False
        self._is_ready = threading.Event()
        self._failure: BaseException | None = None
        self._why_closed = "the cluster was closed"
        self._thread = ClientThread(
            type(self).__name__,
            self._log,
            run=lambda: asyncio.run(self._run()),
            on_end=self._fail_calls,
            on_exit=self._at_exit,
        )

    def _warn(self, text: str) -> None:
        self._log.event("warning", "actors", {"text": text})

    def _start(self) -> None:
        self._thread.start()
        self._is_ready.wait()
        if self._failure is not None:
            raise self._failure

    def _at_exit(self) -> None:
        self.__exit__(KeyboardInterrupt if ends_by_interrupt() else None)

    @abc.abstractmethod
    async def _run(self) -> None:
        """Set `_client` and `_is_ready`, and run until `_end_thread`."""

    @abc.abstractmethod
    def _end_thread(self) -> None: ...

    def _fail_calls(self, failure: BaseException | None) -> None:
        self._failure = failure
        self._is_closed = True
        if failure is not None:
            self._why_closed = f"the client has failed: {failure!r}"

        if not self._is_ready.is_set():
            self._is_ready.set()  # the constructor raises the failure
            return
        self._client.caller.close(0, self._why_closed, is_connected=False)
        self._refuse_unsent(self._why_closed)

    def _refuse_unsent(self, why: str) -> None:
        while True:
            try:
                call = self._calls.popleft()
            except IndexError:
                return
            if call.on_end is not None:
                call.on_end(Outcome.NOT_DELIVERED, why.encode())

    def _new_answer(self) -> ActorFuture:
        return ActorFuture(self._thread)

    def _ask_supervisor(self, send: Callable[[OnAnswer], None]) -> list[Location] | MesosActorError:
        self._thread.refuse_blocking("waiting for the supervisor")
        return self._thread.ask(send, lambda: LocalError(self._why_closed)).result()

    def _submit(self, call: Call) -> None:
        while self._pending() >= MAX_PENDING and not self._thread.is_current:
            self._check_open()
            time.sleep(LOOK_AGAIN_S)
        self._calls.append(call)
        if self._is_closed:  # another thread has closed the cluster meanwhile
            self._refuse_unsent("the cluster was closed")
        elif not self._is_posted:
            self._is_posted = True
            self._post(self._submit_calls)

    def _submit_calls(self, client: Client) -> None:
        self._is_posted = False
        client.submit(self._calls)

    def _pending(self) -> int:
        return len(self._calls) + self._client.caller.pending

    def _told(self, name: str, handler: Handler, outcome: Outcome, data: bytes) -> None:
        try:
            super()._told(name, handler, outcome, data)
        except Exception as error:  # noqa: BLE001 - the user's callback must not end all other calls
            self._warn(f"on_dead_letter has raised {error!r}")

    def _put(self, value: Any) -> Handle:
        return put(value)

    def _pause(self, for_s: float) -> None:
        time.sleep(for_s)

    def _drain(self, within_s: float) -> None:
        end_s = time.monotonic() + within_s
        while (self._is_posted or self._pending()) and time.monotonic() < end_s and self._thread.is_alive:
            time.sleep(LOOK_AGAIN_S)

    def _disconnect(self) -> None:
        if self._thread.is_alive:
            self._post(partial(_close_client, self._end_thread))
            self._thread.join()


def _close_client(end_thread: Callable[[], None], client: Client) -> None:
    client.caller.close(0, "the cluster was closed")
    end_thread()
