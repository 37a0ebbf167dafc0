"""Syncs and compacts the exit log on a short-lived thread, so that a slow disk delays no launch, kill or exit.

Only exits that no agent has acknowledged need a sync: the others are safe in the agent's checkpoint. The launcher may
fork meanwhile, because the thread only makes system calls and holds no lock that a child needs.
"""

from __future__ import annotations

import _thread  # `threading` would add to the launcher's memory and to the work of each fork
import time
from collections.abc import Callable, Iterable
from typing import Any

from .exit_log import ExitLog

SYNC_AFTER_S = 0.05
"""How long an exit may stay unsynced while waiting for the agent to acknowledge it."""
LOOK_AGAIN_S = 0.01
"""The interval at which the end of a sync is looked for."""
COMPACT_RETRY_S = 10.0
"""How long after a failed compaction the next one may begin."""


class _Job:
    """Runs `work` on a thread. `running` is locked until it has ended; the loop then calls `ended` with its error."""

    def __init__(self, work: Callable[[], None], ended: Callable[[OSError | None], None]) -> None:
        self.ended = ended
        self.error: OSError | None = None
        self.running = _thread.allocate_lock()
        self.running.acquire()
        try:
            _thread.start_new_thread(self._run, (work,))
        except RuntimeError:  # the limit on processes is reached
            self._run(work)

    def _run(self, work: Callable[[], None]) -> None:
        try:
            work()
        except OSError as error:
            self.error = error
        finally:
            self.running.release()


class LogSync:
    """Decides when the log is synced and compacted, one at a time. `write` flushes the log and tells if it could."""

    def __init__(self, log: ExitLog, write: Callable[[], bool], say: Callable[[str], None]) -> None:
        self._write = write
        self._log = log
        self._say = say
        #: Exits that are neither synced nor acknowledged, oldest first: container id -> when to sync.
        self._unsynced: dict[str, float] = {}
        self._job: _Job | None = None
        self._compact_after_s = 0.0

    def exited(self, container_id: str) -> None:
        """Note that the container's exit was added to the log."""
        self._unsynced[container_id] = time.monotonic() + SYNC_AFTER_S

    def acknowledged(self, container_id: str) -> None:
        """Note that the container's exit needs no sync."""
        self._unsynced.pop(container_id, None)

    def next_time(self) -> float | None:
        """When `on_time` is due, on the monotonic clock."""
        if self._job is not None:
            return time.monotonic() + LOOK_AGAIN_S
        return next(iter(self._unsynced.values()), None)

    def on_time(self, now_s: float, live_records: Iterable[list[Any]] | None = None) -> None:
        """Record the result of a job that has ended, and begin one that is due. `live_records` asks for a compaction
        to these records, and is read only if that begins now."""
        if self._job is not None and not self._job.running.locked():
            self._end_job(self._job)
        if self._job is None and live_records is not None and now_s >= self._compact_after_s and self._write():
            self._begin_compaction(live_records)
        if self._job is None and self._unsynced and next(iter(self._unsynced.values())) <= now_s:
            self._begin_sync()

    def wait(self) -> None:
        """Wait for the end of the running sync or compaction, if any, and record its result."""
        while self._job is not None:
            self._end_job(self._job)

    def _end_job(self, job: _Job) -> None:
        job.running.acquire()
        self._job = None
        job.ended(job.error)

    def _begin_compaction(self, records: Iterable[list[Any]]) -> None:
        def failed(error: OSError) -> None:
            self._compact_after_s = time.monotonic() + COMPACT_RETRY_S
            self._say(f"cannot rewrite the exit log, it stays long: {error}")

        def ended(error: OSError | None) -> None:
            self._log.end_rewrite(is_installed=error is None)
            if error is None:
                self._begin_sync()
            else:
                failed(error)

        try:
            self._log.begin_rewrite(records)
        except OSError as error:
            failed(error)
        else:
            self._job = _Job(self._log.install_rewrite, ended)

    def _begin_sync(self) -> None:
        self._write()  # the exits of this turn
        size_bytes = self._log.size_bytes

        def ended(error: OSError | None) -> None:
            if error is None:
                self._log.note_synced(size_bytes)
            else:
                self._say(f"cannot sync the exit log: {error}")

        self._unsynced.clear()
        self._job = _Job(self._log.sync_files, ended)
