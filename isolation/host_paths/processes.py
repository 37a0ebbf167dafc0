"""Starts the helper processes that access the host's accounts and files (helper_main.py), and calls them. Everything
here blocks, so call it only on a thread.

A thread could not do a helper's work. It cannot be ended while it hangs, and CPython holds its global lock during some
lookups of groups, which would stop the agent's loop too.
"""

import contextlib
import errno
import json
import math
import socket
import subprocess
import threading
import time
from collections.abc import Generator
from contextvars import ContextVar
from typing import Any

from mesos_actor.isolation.host_paths.rights import Reader
from mesos_actor.runtime.own_python import own_python, with_packages
lazy from mesos_actor.isolation.host_paths.helper_main import pack_frame, read_frame

IDLE_S = 2.0
"""How long an unused helper is kept. Starting one takes longer than a short task."""
MAX_IDLE = 8
"""The most unused helpers that are kept."""
_POLL_S = 0.1

_CANCELLED: ContextVar[threading.Event | None] = ContextVar("cancelled", default=None)


@contextlib.contextmanager
def cancelled_by(event: threading.Event) -> Generator[None]:
    """Within the block, this thread's calls of helpers raise OSError once `event` is set."""
    token = _CANCELLED.set(event)
    try:
        yield
    finally:
        _CANCELLED.reset(token)


class Helper:
    """One helper process, with the ids of `reader`; None: with the agent's. Raises OSError if it cannot start."""

    def __init__(self, reader: Reader | None) -> None:
        self.ids = None if reader is None else reader.ids
        self.is_usable = True
        self.idle_since_s = 0.0

        program = with_packages(f"from {__package__}.helper_main import main; main()")
        command, env = own_python("-c", program, json.dumps(self.ids))
        self._socket, theirs = socket.socketpair()
        with theirs, contextlib.ExitStack() as on_error:
            on_error.callback(self._socket.close)
            self._process = subprocess.Popen(
                command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL, cwd="/", env=env, start_new_session=True
            )
            on_error.pop_all()
        self._socket.settimeout(_POLL_S)

    def call(self, name: str, *arguments: object, limit_s: float = math.inf) -> Any:
        """Return the result of a method of `Calls`. Raises that method's OSError, TimeoutError after `limit_s`, and
        an OSError with ECANCELED if the thread's work is cancelled."""
        return self.exchange(name, *arguments, limit_s=limit_s)[0]

    def exchange(self, name: str, *arguments: object, limit_s: float = math.inf) -> tuple[Any, bytes]:
        """Like `call`, and also return the bytes that the method has returned."""
        if not self.is_usable:
            raise OSError(errno.ECANCELED, "cancelled")

        self.is_usable = False  # until the whole answer is read
        deadline_s = time.monotonic() + limit_s
        try:
            self._socket.sendall(pack_frame([name, *arguments]))
            reply, data = read_frame(lambda size_bytes: self._receive(size_bytes, deadline_s))
        except EOFError, ConnectionError:
            raise OSError(errno.EIO, "the process that looked at it has ended; see the agent's log") from None
        self.is_usable = True

        if "errno" in reply:
            raise OSError(reply["errno"], reply["text"])
        return reply["result"], data

    def _receive(self, size_bytes: int, deadline_s: float) -> bytes:
        cancelled = _CANCELLED.get()
        while cancelled is None or not cancelled.is_set():
            with contextlib.suppress(TimeoutError):
                return self._socket.recv(size_bytes)
            if time.monotonic() > deadline_s:
                raise TimeoutError(errno.ETIMEDOUT, "it does not answer")
        raise OSError(errno.ECANCELED, "cancelled")

    def is_running(self) -> bool:
        return self._process.poll() is None

    def end(self) -> None:
        """Kill the process. Some file systems do not let it die until they answer, so a thread of its own reaps it."""
        self.is_usable = False
        self._socket.close()
        self._process.kill()
        try:
            self._process.wait(_POLL_S)
        except subprocess.TimeoutExpired:
            threading.Thread(target=self._process.wait, name="hanging-helper", daemon=True).start()


class _IdleHelpers:
    """The helpers that wait for further work, the oldest first. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._helpers: list[Helper] = []
        self._has_reaper = False

    def pop(self, reader: Reader | None) -> Helper | None:
        ids = None if reader is None else reader.ids
        with self._lock:
            for helper in reversed(self._helpers):
                if helper.ids == ids and helper.is_running():
                    self._helpers.remove(helper)
                    return helper
        return None

    def keep(self, helper: Helper) -> bool:
        """Keep a helper for later use. Returns False if MAX_IDLE are kept already."""
        with self._lock:
            if len(self._helpers) >= MAX_IDLE:
                return False
            if not self._has_reaper:
                threading.Thread(target=self._end_unused, name="idle-helpers", daemon=True).start()
                self._has_reaper = True
            helper.idle_since_s = time.monotonic()
            self._helpers.append(helper)
        return True

    def _end_unused(self) -> None:
        while True:
            with self._lock:
                if not self._helpers:
                    self._has_reaper = False
                    return
                left_s = self._helpers[0].idle_since_s + IDLE_S - time.monotonic()
                unused = self._helpers.pop(0) if left_s <= 0 else None

            if unused is None:
                time.sleep(left_s)
            else:
                unused.end()


_IDLE = _IdleHelpers()


@contextlib.contextmanager
def helper_of(reader: Reader | None) -> Generator[Helper]:
    """Yield a helper with the ids of `reader`, which serves nobody else meanwhile. Raises OSError."""
    helper = _IDLE.pop(reader) or Helper(reader)
    try:
        yield helper
    finally:
        if not (helper.is_usable and _IDLE.keep(helper)):
            helper.end()
