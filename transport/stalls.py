"""Limits the share of a process's time that one team's messages may take. Pure.

A **step** is reading a long frame, decoding messages, or handling one. Taking turns is fair only by the number of
messages, so a team is also paused by two rules:

- A **stall** is the CPU time beyond `LONG_STEP_NS` of one step, so a loaded host causes none. A command needs dozens of
  round trips, and each would wait for one stall. So a team that causes them is paused. If no other team has had a
  step for `ALONE_US`, the pause is only a **gap**, in which another team's first request can connect and be handled.
- While another team is active, a team gets about half of the time. Turns give it no more against a busy team. This is
  elapsed time: on a loaded host, a team could otherwise take all the CPU time that the process gets.
"""

from __future__ import annotations

LONG_STEP_NS = 3_000_000
PAUSE_FACTOR = 20
"""The pause for a stall, as a multiple of its length."""
SHARE_FACTOR = 4
"""While another team is active, a team's steps get one part in this many of the time. Receiving and sending short
messages, which is not measured, takes about as long as their steps."""
MAX_WAIT_NS = 50_000_000
"""The most that a step counts beyond its CPU time, so that a suspended process pauses nobody."""
ACTIVE_US = 500_000
"""How long a team counts as active after a step: longer than the gaps between the round trips of a command."""
FREE_US = 2_000_000
"""A team that has caused no pauses for this long is spared pauses of this length: one large request is not delayed."""
MAX_PAUSE_US = 10_000_000
"""Limits the effect of one very long step."""
ALONE_US = 10_000_000
"""A team is alone if no other has had a step for this long."""
MAX_GAP_US = 50_000
"""A gap is as long as its stall, up to this. A client that waits for each answer spends about as long on reading it."""


class Stalls:
    """The end of each team's pause. Steps longer than `long_step_ns` are stalls."""

    def __init__(self, long_step_ns: int = LONG_STEP_NS) -> None:
        self._long_step_ns = long_step_ns
        # One for each rule, so that a busy team keeps its allowance for a large request.
        self._stall_until_us: dict[str, int] = {}
        self._share_until_us: dict[str, int] = {}
        self._gap_until_us: dict[str, int] = {}
        self._latest_team = ""
        #: The time of the latest step, and of the latest step of another team than `_latest_team`.
        self._latest_us = self._other_us = -ALONE_US

    def charge(self, team: str, cpu_ns: int, elapsed_ns: int, now_us: int) -> bool:
        """Count a step that has just ended. Returns whether it causes a gap."""
        if team != self._latest_team:
            self._latest_team, self._other_us = team, self._latest_us
        self._latest_us = now_us
        stall_ns = cpu_ns - self._long_step_ns
        if stall_ns > 0 and now_us - self._other_us >= ALONE_US:
            self._gap_until_us[team] = now_us + min(stall_ns // 1_000, MAX_GAP_US)
            return True
        if stall_ns > 0:
            _extend(self._stall_until_us, team, PAUSE_FACTOR * stall_ns, now_us)
        if now_us - self._other_us < ACTIVE_US:
            _extend(self._share_until_us, team, SHARE_FACTOR * min(elapsed_ns, cpu_ns + MAX_WAIT_NS), now_us)
        return False

    def note_other(self, now_us: int) -> None:
        """Count the next step's team as not alone: the process also serves teams whose steps it does not see."""
        self._latest_team, self._latest_us = "", now_us

    def pause_us(self, team: str, now_us: int) -> int:
        """How much longer the team's messages must wait."""
        stall_us, share_us = self._stall_until_us.get(team, now_us), self._share_until_us.get(team, now_us)
        return max(now_us, stall_us, share_us, self._gap_until_us.get(team, now_us)) - now_us


def _extend(until_us: dict[str, int], team: str, pause_ns: int, now_us: int) -> None:
    since_us = max(until_us.get(team, now_us - FREE_US), now_us - FREE_US)
    until_us[team] = min(since_us + pause_ns // 1_000, now_us + MAX_PAUSE_US)
