"""The CPU time that the HTTP server charges to its clients."""

import gc
import threading
import time
from collections.abc import Mapping


class _FullCollections(threading.local):
    """The CPU time that each thread has spent on full runs of the cycle collector."""

    spent_ns = 0

    def __call__(self, phase: str, info: Mapping[str, int]) -> None:
        if info["generation"] == 2:
            self.spent_ns += time.thread_time_ns() if phase == "stop" else -time.thread_time_ns()


_COLLECTIONS = _FullCollections()


def exclude_collections() -> None:
    """From now on, `work_ns` leaves out full runs of the cycle collector, whose length is no client's fault."""
    if _COLLECTIONS not in gc.callbacks:
        gc.callbacks.append(_COLLECTIONS)


def work_ns() -> int:
    """Return this thread's CPU time."""
    return time.thread_time_ns() - _COLLECTIONS.spent_ns
