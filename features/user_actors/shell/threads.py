"""The part of a worker's platform that every real process shares: its clock, threads, tracebacks and arrays."""

import queue
import sys
import threading
import time
import traceback
from collections.abc import Callable
from functools import partial
from importlib import import_module
from typing import Any

from mesos_actor.features.user_actors.worker import Worker
from mesos_actor.features.workers.shell.outbox import OUTBOX


def make_array(dtype: str, shape: tuple[int, ...], data: bytes | memoryview) -> Any:
    """Return a writable array; only this imports NumPy. Raises ValueError or TypeError if the parts do not fit, or
    NumPy is not installed."""
    try:
        numpy = import_module("numpy")
    except ImportError:
        raise ValueError("the message has a NumPy array; install numpy where it is received") from None
    return numpy.frombuffer(data if isinstance(data, memoryview) else bytearray(data), dtype).reshape(shape)


MAX_THREADS = 32
"""Limit on the blocking functions that run at once in one process. Further ones wait."""
_CLOCK: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
"""The clock that also counts a suspension of the host, during which a tenure runs out. On macOS the monotonic clock
does so.
"""


class ThreadPlatform:
    """The real clock and thread pool for a worker of actors. It belongs to the thread that creates it. `post` passes an
    event to that thread from any other.
    """

    make_array = staticmethod(make_array)
    outbox = OUTBOX

    def __init__(self, post: Callable[[Callable[[Worker], None]], None]) -> None:
        self._post = post
        self._offset_s = time.time() - time.clock_gettime(_CLOCK)
        self._thread = threading.get_ident()
        # Not a ThreadPoolExecutor: the interpreter would wait for its threads, and so would the actor's next start.
        self._waiting: queue.SimpleQueue[Callable[[], None] | None] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)
        self._threads = 0

    def clock_s(self) -> float:
        return time.clock_gettime(_CLOCK) + self._offset_s

    def is_own_thread(self) -> bool:
        return threading.get_ident() == self._thread

    def refusal_of(self, code: bytes) -> str:
        return ""  # the class is this process's own

    def flush_files(self) -> None:
        """Leave the files alone: this process is the user's program."""

    def read_output(self) -> tuple[bytes, bytes]:
        return b"", b""  # the output is the program's own

    def describe(self, error: BaseException) -> str:
        """Return the traceback of an error, from the user's first frame on."""
        trace = error.__traceback__
        while trace and trace.tb_next and trace.tb_frame.f_globals.get("__name__", "").startswith("mesos_actor."):
            trace = trace.tb_next
        return "".join(traceback.format_exception(type(error), error, trace)).rstrip()

    def log(self, text: str) -> None:
        print(text, file=sys.stderr, flush=True)

    def run_blocking(self, task_id: str, call: Callable[[], Any], done: Callable[[Any, Any], None]) -> None:
        self._waiting.put(partial(self._run, task_id, call, done))
        if not self._idle.acquire(blocking=False) and self._threads < MAX_THREADS:
            self._threads += 1
            threading.Thread(target=self._work, name="run_blocking", daemon=True).start()

    def close(self) -> None:
        """Let the threads end after their functions."""
        for _ in range(self._threads):
            self._waiting.put(None)

    def _work(self) -> None:
        while (job := self._waiting.get()) is not None:
            job()
            del job
            self._idle.release()

    def _run(self, task_id: str, call: Callable[[], Any], done: Callable[[Any, Any], None]) -> None:
        try:
            finish = partial(done, call(), None)
        except BaseException as error:  # noqa: BLE001 - raised again where the actor awaits the function
            finish = partial(done, None, error)
        self._post(lambda worker: worker.on_finished(task_id, finish))
