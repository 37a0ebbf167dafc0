"""Syncs the exit log on a short-lived thread, so that a slow disk delays no launch, kill or exit.

Only exits that no agent has acknowledged need a sync: the others are safe in the agent's checkpoint. The launcher may
fork meanwhile, because the thread makes one system call and holds no lock that a child needs.
"""

from __future__ import annotations

import _thread  # `threading` would add to the launcher's memory and to the work of each fork
import os
import time
from collections.abc import Callable

from mesos_actor.isolation.launcher.exit_log import ExitLog

SYNC_AFTER_S = 0.05
"""How long an exit may stay unsynced while waiting for the agent to acknowledge it."""
LOOK_AGAIN_S = 0.01
"""The interval at which the end of a sync is looked for."""


class _Sync:
    """One sync of what is written so far. `running` is locked until it has ended. Raises OSError."""

    def __init__(self, log: ExitLog) -> None:
        self._descriptor, self.position = log.duplicate(), log.position
        self.error: OSError | None = None
        self.running = _thread.allocate_lock()
        self.running.acquire()
        try:
            _thread.start_new_thread(self._run, ())
        except RuntimeError:  # the limit on processes is reached
            self._run()

    def _run(self) -> None:
        try:
            os.fdatasync(self._descriptor)
        except OSError as error:
            self.error = error
        finally:
            os.close(self._descriptor)
            self.running.release()


class LogSync:
    """Decides when the log is synced. At most one sync runs at a time."""

    def __init__(self, log: ExitLog, say: Callable[[str], None]) -> None:
        self._log = log
        self._say = say
        #: Exits that are neither synced nor acknowledged, oldest first: container id -> when to sync.
        self._unsynced: dict[str, float] = {}
        self._sync: _Sync | None = None

    def exited(self, container_id: str) -> None:
        """Note that the container's exit was added to the log."""
        self._unsynced[container_id] = time.monotonic() + SYNC_AFTER_S

    def acknowledged(self, container_id: str) -> None:
        """Note that the container's exit needs no sync."""
        self._unsynced.pop(container_id, None)

    def next_time(self) -> float | None:
        """When `on_time` is due, on the monotonic clock."""
        if self._sync is not None:
            return time.monotonic() + LOOK_AGAIN_S
        return next(iter(self._unsynced.values()), None)

    def on_time(self, now_s: float) -> None:
        """Record the result of a sync that has ended, and begin one that is due."""
        if self._sync is not None:
            if self._sync.running.locked():
                return
            self.wait()
        if self._unsynced and next(iter(self._unsynced.values())) <= now_s:
            self._unsynced.clear()
            try:
                self._sync = _Sync(self._log)
            except OSError as error:
                self._say(f"cannot sync the exit log: {error}")

    def wait(self) -> None:
        """Wait for the end of the running sync, if any, and record its result."""
        sync, self._sync = self._sync, None
        if sync is not None:
            sync.running.acquire()
            if sync.error is None:
                self._log.note_synced(sync.position)
            else:
                self._say(f"cannot sync the exit log: {sync.error}")
