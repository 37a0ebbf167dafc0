"""The progress line: shows on standard error what a command has been waiting for, once that takes over a second.

It is off until the command line calls `enable`, and only ever drawn on a terminal. tqdm makes the line, and is
loaded when the first one is due. A timer signal draws it, because a thread would make forks unsafe. Any other output
erases the line first.

Notices for the user take one way too: code that both commands and Python programs call passes them to `tell`.
"""

import contextlib
import os
import signal
import sys
from contextvars import ContextVar
from time import monotonic  # by name: the line is also drawn during a simulation, which guards `time.monotonic`
lazy import logging
lazy from collections.abc import Callable, Iterator
lazy from types import FrameType
lazy from typing import Any

lazy from tqdm import tqdm

from mesos_actor.runtime.standard_streams import complain
lazy from mesos_actor.protocol.resources.text import printable_text
lazy from mesos_actor.runtime.chosen_cluster import on_cluster

SHOW_AFTER_S = 1.0
"""How long an activity lasts before the progress line shows it."""
TICK_S = 0.2
"""The interval at which the progress line is redrawn."""
WITH_BAR = "{elapsed} |{bar:16}| {desc}"
"""tqdm's format of a progress line with a bar."""
WITHOUT_BAR = "{elapsed} {desc}"
"""tqdm's format of a progress line without a bar."""
ERASE = b"\r\x1b[K"
"""The terminal sequence that erases the current line."""


class Activity:
    """An activity that a command waits for, as the progress line shows it. Set `text` while it goes on, and `fraction`
    (0 to 1) if that is known.
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self.fraction: float | None = None
        self.began_s = monotonic()
        self.moved_s = self.began_s
        """Of several activities, the one with the latest time here is shown."""

    def line(self, now_s: float, width: int) -> str:
        """Return the progress line, shorter than `width`."""
        # Only ASCII, so that a peer's text neither controls the terminal nor is wider than it is long.
        text = "".join(character if " " <= character <= "~" else "?" for character in self.text)
        layout = WITHOUT_BAR if self.fraction is None else WITH_BAR
        done = min(1.0, self.fraction or 0.0)
        line = tqdm.format_meter(done, 1, now_s - self.began_s, width - 1, text, ascii=".#", bar_format=layout)
        return line[: width - 1]  # older releases of tqdm cut only a line that has a bar


def _is_importing(frame: FrameType | None) -> bool:
    while frame is not None:
        if frame.f_code.co_filename.startswith("<frozen importlib"):
            return True
        frame = frame.f_back
    return False


class _Line:
    def __init__(self) -> None:
        self.activities: list[Activity] = []
        self.pid = 0
        """The process that has enabled the line."""
        self.told: str | None = None
        """The latest text of `tell_once`; None outside the command line."""
        self.is_drawn = False
        self.is_busy = False
        """Whether other output is being written, or has left the cursor within a line."""
        self.is_in_foreground: Callable[[], bool] = lambda: os.tcgetpgrp(2) == os.getpgrp()

    def draw(self, _signal: int, frame: FrameType | None) -> None:
        if _is_importing(frame):
            return  # tqdm might need the very module that is half loaded; the next tick draws
        now_s = monotonic()
        due = [waiting for waiting in self.activities if now_s - waiting.began_s >= SHOW_AFTER_S]
        with contextlib.suppress(OSError):  # the terminal has closed, or is not ours
            if due and not self.is_busy and self.is_in_foreground():
                self.is_drawn = True
                latest = max(reversed(due), key=lambda waiting: waiting.moved_s)
                os.write(2, ERASE + latest.line(now_s, os.get_terminal_size(2).columns or 80).encode())

    def erase(self) -> None:
        if self.is_drawn:
            self.is_drawn = False
            with contextlib.suppress(OSError):
                os.write(2, ERASE)

    def after_erasing(self, write: Callable[[Any], int]) -> Callable[[Any], int]:
        def erase_and_write(data: Any) -> int:
            self.is_busy = True
            self.erase()
            count = write(data)
            self.is_busy = bytes(data[-1:]) != b"\n"
            return count

        return erase_and_write


_line = _Line()


def enable() -> None:
    """Turn the line on if standard error is a terminal. Call once, from the main thread of the command line."""
    _line.told = ""
    if not os.isatty(2) or os.environ.get("TERM") == "dumb":
        return
    _line.pid = os.getpid()
    signal.signal(signal.SIGALRM, _line.draw)
    for stream in (sys.stdout, sys.stderr):
        if stream.isatty():
            raw: Any = getattr(stream.buffer, "raw", stream.buffer)
            raw.write = _line.after_erasing(raw.write)


def draw_for(is_in_foreground: Callable[[], bool]) -> None:
    """In a process that works for another: draw while that one has the terminal. The function may raise OSError."""
    _line.is_in_foreground = is_in_foreground


_listener: ContextVar[Callable[[str], None] | None] = ContextVar("listener", default=None)


def tell(text: str) -> None:
    """Give the user a notice. The command line prints it; in a program it is a warning of the logger `mesos_actor`."""
    listener = _listener.get()
    if listener is None:
        listener = logging.getLogger("mesos_actor").warning

    listener(on_cluster(printable_text(" ".join(text.splitlines()))))


@contextlib.contextmanager
def notices_to(listener: Callable[[str], None]) -> Iterator[None]:
    """Within the block, pass each notice of `tell` to `listener`, as one printable line."""
    token = _listener.set(listener)
    try:
        yield
    finally:
        _listener.reset(token)


def tell_once(text: str) -> None:
    """Print why the command line waits, also without a terminal, unless that was the last thing told."""
    if _line.told not in (None, text):
        _line.told = text
        complain(f"mesos-actor: {text}")


def tell_unless_told(text: str) -> None:
    """Like `tell`, but the command line does not repeat what it has just told."""
    if _line.told is None:
        tell(text)
    else:
        tell_once(text)


@contextlib.contextmanager
def activity(text: str) -> Iterator[Activity]:
    """Show `text` while the block takes longer than a second. Of several such blocks, the latest is shown."""
    started = Activity(text)
    if _line.pid != os.getpid():
        yield started
        return
    if not _line.activities:
        signal.setitimer(signal.ITIMER_REAL, SHOW_AFTER_S, TICK_S)
    _line.activities.append(started)
    try:
        yield started
    finally:
        _line.activities.remove(started)
        if not _line.activities:
            signal.setitimer(signal.ITIMER_REAL, 0)
            _line.erase()
