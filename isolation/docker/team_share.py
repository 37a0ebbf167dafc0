"""What the threads of one team's Docker containers share: pulls, and the processor time for copying output.

The engine delivers output line by line, to threads of the agent. Unpaced, those of a few containers that print without
pause would keep the agent's loop from running.
"""

from __future__ import annotations

import threading
import time

MAX_PULLS = 4
"""Images fetched at the same time for one team; the others wait."""
COPY_SHARE = 5
"""Among several teams, copying a team's output takes at most one part in this many of a processor's time."""
BURST_S = 1.0
"""Pauses up to this total are waived."""
SLICE_S = 0.001
"""The processor time after which a thread pauses."""


class TeamShare:
    """One team's share. Thread-safe."""

    def __init__(self) -> None:
        self.pulls = threading.Semaphore(MAX_PULLS)
        self._lock = threading.Lock()
        self._rested_s = 0.0
        self._thread = threading.local()

    def pause_s(self) -> float:
        """Charge the processor time that the calling thread has used. Returns how long that thread must wait."""
        cpu_s = time.thread_time()
        used_s = cpu_s - getattr(self._thread, "charged_s", 0.0)
        if used_s < SLICE_S:
            return 0.0
        self._thread.charged_s, now_s = cpu_s, time.monotonic()
        with self._lock:
            self._rested_s = max(self._rested_s, now_s) + used_s * COPY_SHARE
            return max(0.0, self._rested_s - now_s - BURST_S)
