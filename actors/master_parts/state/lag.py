"""Detects when the leader is behind with its own work, and extends its timeouts accordingly.

A leader that is behind cannot tell a silent peer from one whose answer it has not read yet. To blame the peer would add
the work of a restart to the backlog. So a timeout starts again when the leader has caught up.
(Lifeguard: Dadgar, Phillips and Currey, "Local health awareness for more accurate failure detection", 2018)
"""

from mesos_actor.actors.actor import SECOND_US, Context

BEHIND_US = SECOND_US
"""The delay of messages, or of a timer, from which a leader counts as behind."""
MAX_EXTENSION_US = 300 * SECOND_US
"""The most by which lag extends a timeout, so that a leader that never catches up still notices failures."""
CALM_US = 5 * SECOND_US
"""The time for which a leader must keep up before it counts as recovered."""


class Lag:
    """A tracker of the latest period in which the leader was behind with its messages. A periodic timer must call
    `tick`.
    """

    def __init__(self) -> None:
        self._since_us = 0
        self._until_us = 0
        self._next_tick_us = 0

    def tick(self, ctx: Context, next_in_us: int) -> None:
        """Take a sample, and note when the next is due."""
        self.is_behind(ctx)
        self._next_tick_us = ctx.now_us + next_in_us

    def is_behind(self, ctx: Context) -> bool:
        """Whether messages wait for long now, or the process has just stalled."""
        late_us = ctx.now_us - self._next_tick_us if self._next_tick_us else 0
        lag_us = max(late_us, ctx.backlog_us())
        if lag_us < BEHIND_US:
            return False

        began_us = ctx.now_us - lag_us
        if began_us > self._until_us + CALM_US:
            self._since_us = began_us
        self._until_us = ctx.now_us
        return True

    def has_passed(self, ctx: Context, since_us: int, timeout_us: int, extension_us: int = MAX_EXTENSION_US) -> bool:
        """Whether a timeout that began at `since_us` is over. It is extended by `extension_us` at most."""
        self.is_behind(ctx)
        start_us = min(max(since_us, self._until_us), since_us + extension_us)
        return ctx.now_us >= start_us + timeout_us

    def may_blame(self, ctx: Context) -> bool:
        """Whether an answer that is missing now counts against its sender."""
        return not self.is_behind(ctx) or ctx.now_us - self._since_us > MAX_EXTENSION_US

    def lasting_since_us(self, ctx: Context) -> int:
        """When the leader fell behind, if that has lasted for CALM_US and it has not recovered; otherwise 0."""
        self.is_behind(ctx)
        is_lasting = self._until_us - self._since_us >= CALM_US
        return self._since_us if is_lasting and ctx.now_us - self._until_us < CALM_US else 0
