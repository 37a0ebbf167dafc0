"""Pacing: decides when a busy process pauses, so that more messages share one turn, one commit and one frame.

Without pauses, each task exit causes its own chain of wakes through four processes, which costs several times the CPU.
A pause only helps if peers have much independent work in flight. If they have little, they wait for this process, and
the pause lowers their rate. So a pause that collects few messages suspends pacing, for longer each time.
"""

from __future__ import annotations

WINDOW_NS = 10_000_000
"""The window in which the message rate is measured, and the shortest suspension."""
MAX_SUSPENSION_NS = 640_000_000
MIN_COLLECTED = 12
"""A pause was useful if the next wake handles this many messages."""
TOLERATED = 3
"""This many useless pauses in a row suspend nothing: peers that pause themselves send in bursts."""


class Pacer:
    """The pacing state of one process. It is busy above `busy_above` messages per WINDOW_NS."""

    def __init__(self, busy_above: int) -> None:
        self._busy_above = busy_above
        self._busy = False
        self._window_ns = self._window_handled = 0
        self._handled_at_pause: int | None = None
        self._useless = 0
        self._suspension_ns = WINDOW_NS
        self._resume_ns = 0

    def wants_pause(self, now_ns: int, handled: int) -> bool:
        """Return whether to pause after a wake. `handled` counts the messages since the start."""
        if self._handled_at_pause is not None:
            if handled == self._handled_at_pause:
                return False  # the sockets have not been read since the pause
            self._assess(now_ns, handled - self._handled_at_pause)
            self._handled_at_pause = None
        elapsed_ns = now_ns - self._window_ns
        if elapsed_ns >= WINDOW_NS:
            self._busy = (handled - self._window_handled) * WINDOW_NS > self._busy_above * elapsed_ns
            self._window_ns, self._window_handled = now_ns, handled
        return self._busy and now_ns >= self._resume_ns

    def paused(self, handled: int) -> None:
        """Record that the process has paused."""
        self._handled_at_pause = handled

    def _assess(self, now_ns: int, collected: int) -> None:
        if collected >= MIN_COLLECTED:
            self._useless, self._suspension_ns = 0, WINDOW_NS
            return
        self._useless += 1
        if self._useless > TOLERATED:
            self._resume_ns = now_ns + self._suspension_ns
            self._suspension_ns = min(2 * self._suspension_ns, MAX_SUSPENSION_NS)
