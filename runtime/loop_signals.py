"""Signal handlers of the running asyncio loop, which forked children do not inherit.

asyncio has the kernel's signals written to a socket that wakes its loop. A child made by `fork`, as `multiprocessing`
does, shares that socket: a signal sent to the child would be ignored there and tell the parent's loop to stop.
"""

import asyncio
import contextlib
import math
import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator

SAME_SIGTERM_S = 1.0
"""Two SIGTERMs within this time are one request."""
_handled: set[signal.Signals] = set()
"""The signals that a loop of this process handles now."""


class _Fork(threading.local):
    """The saved signal mask of a forking thread, while its signals are blocked."""

    mask: set[int] | None = None


_fork = _Fork()


@contextlib.contextmanager
def loop_signals(numbers: Iterable[signal.Signals], callback: Callable[[signal.Signals], object]) -> Iterator[None]:
    """Within the block, the running loop calls `callback(number)` for these signals. After the block, and in children
    forked during it, they have Python's default behaviour. Main thread only."""
    loop = asyncio.get_running_loop()
    taken = tuple(numbers)
    try:
        for number in taken:
            loop.add_signal_handler(number, callback, number)
            _handled.add(number)
        yield
    finally:
        for number in taken:
            loop.remove_signal_handler(number)
            _handled.discard(number)


def without_double_sigterms(callback: Callable[[int], object]) -> Callable[[int], None]:
    """Wrap a callback that takes a second signal as the wish to kill. One request can arrive twice: `timeout` signals
    its child and its group, and a worker of the resident gets a signal for all processes also through its front."""
    last_s = -math.inf

    def pass_on(number: int) -> None:
        nonlocal last_s
        if number == signal.SIGTERM:
            if time.monotonic() - last_s < SAME_SIGTERM_S:
                return
            last_s = time.monotonic()
        callback(number)

    return pass_on


def ends_by_interrupt() -> bool:
    """Whether the interpreter, which is exiting, does so because of Ctrl-C."""
    at_prompt = hasattr(sys, "ps1")  # an interactive session also remembers an earlier Ctrl-C
    return getattr(sys, "last_type", None) is KeyboardInterrupt and not at_prompt


def _before_fork() -> None:
    """Block the signals, so that one sent right after the fork reaches the handlers that `_in_child` sets."""
    if _handled:
        _fork.mask = signal.pthread_sigmask(signal.SIG_BLOCK, _handled)


def _in_parent() -> None:
    mask, _fork.mask = _fork.mask, None
    if mask is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _in_child() -> None:
    """Reset the handlers; a pending signal kills the child. The KeyboardInterrupt handler is restored last, because an
    exception raised here would be lost."""
    if _fork.mask is None:
        return
    signal.set_wakeup_fd(-1)
    for number in _handled:
        signal.signal(number, signal.SIG_DFL)
    _in_parent()
    if signal.SIGINT in _handled:
        signal.signal(signal.SIGINT, signal.default_int_handler)
    _handled.clear()


os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
