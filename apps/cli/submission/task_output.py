"""Prints task output on our standard output and error: unchanged for one task, as labelled lines for several.

A line is printed once it is complete. A progress bar, which rewrites its line with carriage returns, is printed at most
once every SHOW_AGAIN_S. An unterminated line is split at MAX_LINE_BYTES, so memory use is bounded.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterable

from ....protocol.ids import TaskId
from ....runtime.standard_streams import OutputLost, silence

MAX_LINE_BYTES = 64 << 10
"""A longer line is shown in pieces, each as a line."""
SHOW_AGAIN_S = 1.0
"""Minimum interval between updates of one progress bar."""


class Lines:
    """Splits one stream of a task into lines. As on a terminal, a rewritten line shows only its last state."""

    __slots__ = ("_cut", "_rest", "_rewritten", "_told")

    def __init__(self) -> None:
        self._rest = b""
        #: Whether the current line contains a carriage return.
        self._rewritten = False
        #: The state of the current line that `progress` last returned.
        self._told = b""
        #: Whether the start of the current line was already returned as a piece.
        self._cut = False

    def take(self, data: bytes) -> list[bytes]:
        """Return the lines that `data` completes, without line endings."""
        *ended, rest = (self._rest + data).split(b"\n")
        lines = []
        for line in ended:
            state = _state(line)
            if state != self._told or not (state or self._cut):
                lines.append(state)
            self._rewritten = self._cut = False
            self._told = b""
        if b"\r" in rest:
            self._rewritten = True
            rest = _state(rest) + (b"\r" if rest.endswith(b"\r") else b"")
        if len(rest) > MAX_LINE_BYTES:
            lines.append(_state(rest))
            self._cut, rest = True, b""
        self._rest = rest
        return lines

    def progress(self) -> bytes:
        """Return the state of a line that is being rewritten; empty if there is none or it is unchanged."""
        state = _state(self._rest) if self._rewritten else b""
        if state == self._told:
            return b""
        self._told = state
        return state

    def end(self) -> list[bytes]:
        """End the stream and return its last line if that is unterminated."""
        return self.take(b"\n") if self._rest else []


def _state(line: bytes) -> bytes:
    """Return the part of a line that is visible after its carriage returns."""
    return next((part for part in reversed(line.split(b"\r")) if part), b"")


class TaskOutput:
    """Writes task output to our standard output and error. With `several`, each line is labelled with its task."""

    def __init__(self, several: bool) -> None:
        self.several = several
        self._streams: dict[tuple[TaskId, str], Lines] = {}
        #: When a state of each progress bar was shown last, on the monotonic clock.
        self._shown_s: dict[tuple[TaskId, str], float] = {}
        #: Whether the reader has closed the pipe (`| head`). Further output is discarded.
        self.unread = False

    def write(self, task_id: TaskId, path: str, data: bytes) -> None:
        """Forward a task's output; `path` is "stdout" or "stderr". If the reader has closed the pipe, set `unread` and
        write nothing."""
        if not self.several:
            self._put(path, data)
            return
        lines = self._streams.setdefault((task_id, path), Lines())
        self._put_lines(task_id, path, lines.take(data))
        self._show_progress(task_id, path, lines)

    def show_progress(self) -> None:
        """Show the progress bars that have changed since they were shown. To be called every SHOW_AGAIN_S."""
        for (task_id, path), lines in self._streams.items():
            self._show_progress(task_id, path, lines)

    def finish(self) -> None:
        """Print the remaining unterminated lines."""
        for (task_id, path), lines in self._streams.items():
            self._put_lines(task_id, path, lines.end())
        self._streams.clear()

    def _show_progress(self, task_id: TaskId, path: str, lines: Lines) -> None:
        now_s = time.monotonic()
        if now_s - self._shown_s.get((task_id, path), -SHOW_AGAIN_S) >= SHOW_AGAIN_S and (state := lines.progress()):
            self._shown_s[task_id, path] = now_s
            self._put_lines(task_id, path, [state])

    def _put_lines(self, task_id: TaskId, path: str, lines: Iterable[bytes]) -> None:
        label = b"[" + task_id.encode() + b"] "
        if data := b"".join(label + line + b"\n" for line in lines):
            self._put(path, data)

    def _put(self, path: str, data: bytes) -> None:
        if self.unread:
            return
        out = sys.stdout if path == "stdout" else sys.stderr
        try:
            out.buffer.write(data)
            out.buffer.flush()
        except OutputLost as lost:
            # The task continues and determines our exit status, even if its output is lost.
            lost.tell()
            self.unread = lost.is_unread
        except OSError as error:
            silence(out)
            self.unread = isinstance(error, BrokenPipeError)
