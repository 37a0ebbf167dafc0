"""Gives a task's output files the behaviour of a pipe towards an attached reader, which is `mesos-actor run`.

Rotation spares what the reader lacks. A file never blocks its writer, so a task that is too far ahead is stopped by a
signal until the reader has caught up.
"""

from __future__ import annotations

import contextlib
import signal
from collections.abc import Mapping

from ...protocol.messages.containers import OutputConsumed
from ..launcher.process_tree import Stat, descendants_of, signal_if_same, stat_of


def _send_signal(pid: int, stat: Stat, number: int) -> None:
    with contextlib.suppress(PermissionError):  # it has taken another user's identity
        signal_if_same(pid, stat, number)


class _ProcessTree:
    """A task's main process and its descendants.

    A parent must never see that its child is stopped: a shell with job control would go on to its next command, and
    `su` would stop itself. So parents stop first, and continue last.
    """

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._main = stat_of(pid)
        #: Parents come first. A process leaves the tree when its parent ends, and must be continued all the same.
        self._stopped: dict[int, Stat] = {}

    def _members(self) -> dict[int, Stat]:
        """Parents come first. Empty once the main process has ended, whose id another process may get."""
        main = stat_of(self._pid)
        if main is None or self._main is None or main.start_ticks != self._main.start_ticks:
            return {}
        return {self._pid: main} | {pid: stat for pid in descendants_of(self._pid) if (stat := stat_of(pid))}

    def stop(self) -> None:
        """Stop the processes. Call this repeatedly, for new children and for those that had to wait."""
        members = self._members()
        earlier = {pid: stat for pid, stat in self._stopped.items() if pid in members or stat_of(pid)}
        self._stopped = earlier.copy()
        for pid, stat in members.items():
            parent = members.get(stat.parent)
            # A signal takes a moment to act, and a parent that watches for stops gives its child another group.
            if parent is None or stat.parent in (self._stopped if parent.group == stat.group else earlier):
                self._stopped[pid] = stat
                _send_signal(pid, stat, signal.SIGSTOP)

    def resume(self) -> None:
        """Continue the processes, also those that an earlier agent has stopped."""
        for pid, stat in reversed((self._stopped | self._members()).items()):
            _send_signal(pid, stat, signal.SIGCONT)
        self._stopped = {}


class AttachedReader:
    """How far the reader of one container has come. `may_be_paused`: an earlier agent may have stopped the task."""

    def __init__(self, *, may_be_paused: bool) -> None:
        self.consumed_bytes: dict[str, int] = {}
        """By stream, once the reader has asked for it."""
        self._is_paused = may_be_paused
        self._is_ending = False
        self._tree: _ProcessTree | None = None

    def note(self, message: OutputConsumed) -> None:
        """Take the reader's new position, which goes back if the task has truncated the stream."""
        self.consumed_bytes[message.stream] = message.size_bytes
        if self._tree is None and message.pid:
            self._tree = _ProcessTree(message.pid)

    def regulate(self, written_bytes: Mapping[str, int], max_unread_bytes: int) -> None:
        """Stop the task if a stream is too far ahead, or let it go on."""
        if self._tree is None or self._is_ending:
            return

        unread_bytes = max(written_bytes[stream] - consumed for stream, consumed in self.consumed_bytes.items())
        if unread_bytes > max_unread_bytes:
            self._is_paused = True
            self._tree.stop()
        elif unread_bytes <= max_unread_bytes // 2:
            self._resume()

    def release(self) -> None:
        """Let a task that is being killed use its grace period."""
        self._is_ending = True
        self._resume()

    def _resume(self) -> None:
        if self._is_paused and self._tree is not None:
            self._is_paused = False
            self._tree.resume()
