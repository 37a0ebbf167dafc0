"""Gives a task's output files the behaviour of a pipe towards an attached reader, which is `mesos-actor run`.

Rotation spares what the reader lacks. A file never blocks its writer, so a task that is too far ahead is stopped by a
signal until the reader has caught up.
"""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Mapping

from ...protocol.messages.containers import OutputConsumed
from ..launcher.process_tree import descendants_of


def _signal_tree(pid: int, number: int) -> None:
    """Send a signal to a process and its descendants."""
    for member in (pid, *descendants_of(pid)):
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.kill(member, number)


class AttachedReader:
    """How far the reader of one container has come. `may_be_paused`: an earlier agent may have stopped the task."""

    def __init__(self, *, may_be_paused: bool) -> None:
        self.consumed_bytes: dict[str, int] = {}
        """By stream, once the reader has asked for it."""
        self._is_paused = may_be_paused
        self._is_ending = False
        self._pid = 0

    def note(self, message: OutputConsumed) -> None:
        """Take the reader's new position."""
        self.consumed_bytes[message.stream] = max(message.size_bytes, self.consumed_bytes.get(message.stream, 0))
        self._pid = message.pid

    def regulate(self, written_bytes: Mapping[str, int], max_unread_bytes: int) -> None:
        """Stop the task if a stream is too far ahead, or let it go on."""
        if not self._pid or self._is_ending:
            return

        unread_bytes = max(written_bytes[stream] - consumed for stream, consumed in self.consumed_bytes.items())
        if unread_bytes > max_unread_bytes:
            self._is_paused = True
            _signal_tree(self._pid, signal.SIGSTOP)  # also again, for a child that was forked meanwhile
        elif unread_bytes <= max_unread_bytes // 2:
            self._resume()

    def release(self) -> None:
        """Let a task that is being killed use its grace period."""
        self._is_ending = True
        self._resume()

    def _resume(self) -> None:
        if self._is_paused and self._pid:
            self._is_paused = False
            _signal_tree(self._pid, signal.SIGCONT)
