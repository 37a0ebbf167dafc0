"""The handling of a master outage by an attended framework, which runs in a user's program, perhaps on a laptop. It
waits for its failover timeout, then starts over, and leaves at once if the user interrupts it.
"""

from collections.abc import Callable

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.actors.composition import timer
from mesos_actor.actors.framework_parts.link import LeaderLink
from mesos_actor.actors.framework_parts.subscription import Subscription
from mesos_actor.actors.framework_parts.tracked_tasks import TrackedTasks
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.messages.scheduler import Heartbeat
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import Reason, Source, TaskState

REPORT_US = 15 * SECOND_US
"""The time without a leader after which a framework logs the outage. An election is shorter."""
MARGIN_US = 30 * SECOND_US
"""How long after its failover timeout a framework gives up by itself. A new leader starts that timeout again."""
LEAVE_US = 2 * SECOND_US
"""How long the masters may be silent before a hurried (interrupted) framework leaves."""


def expiry_text(timeout_s: float, option: str = "failover_timeout_s") -> str:
    """Return the message that the failover timeout is over."""
    return (
        f"this program had no contact with the cluster for more than {rounded_up(timeout_s)}, which ends its work "
        f"there; allow more time with {option}"
    )


def leaving_text(left_s: float) -> str:
    """Return the message that says when the work of an interrupted program ends."""
    return f"the cluster ends it within {rounded_up(left_s)}, or later if no master runs"


class Absence:
    """The framework driver's part that times how long no leader has answered. `end` ends the run, with a reason."""

    def __init__(
        self, link: LeaderLink, subscription: Subscription, known: TrackedTasks, end: Callable[[Context, str], None]
    ) -> None:
        self._link = link
        self._subscription = subscription
        self._known = known
        self._end = end
        self._since_us = self._probed_us = 0

    def begin(self, ctx: Context) -> None:
        """Start timing the absence, because the leader is lost."""
        if self._link.is_attended:
            self._since_us = ctx.now_us
            ctx.set_timer("absence-report", REPORT_US)
            ctx.set_timer("absence", self._subscription.info.failover_timeout_ms * 1_000 + MARGIN_US)

    def finish(self, ctx: Context) -> None:
        """Stop timing the absence, because a leader is found or there is nothing to lose any more."""
        if self._since_us:
            self._since_us = 0
            ctx.cancel_timer("absence-report")
            ctx.cancel_timer("absence")

    def _left_s(self, ctx: Context) -> float:
        away_us = ctx.now_us - self._since_us if self._since_us else 0
        return max(0.0, self._link.author.failover_timeout_s - away_us / SECOND_US)

    @timer("absence-report")
    def report(self, ctx: Context, _rest: str) -> None:
        if left_s := self._left_s(ctx):
            text = f"no master answers; this program's work goes on if a master answers within {rounded_up(left_s)}"
            ctx.warn("no_contact", text=text)

    @timer("absence")
    def expire(self, ctx: Context, _rest: str = "") -> None:
        """Report all tasks as gone, and subscribe as a new framework."""
        link = self._link
        author = self._link.author
        self.finish(ctx)
        self._subscription.start_over(ctx)
        if link.is_stopping():
            self._end(ctx, "expired")
        if not link.call(ctx, "on_expired"):
            return
        text = expiry_text(author.failover_timeout_s)
        for task_id, task in self._known.forget_all().items():
            gone = Status(task_id, TaskState.GONE, Source.MASTER, Reason.FRAMEWORK_REMOVED, text, task.agent_id)
            if not link.call(ctx, "on_update", gone):
                return
        self._known.forget_all()  # the kills that those updates have caused
        self._subscription.subscribe(ctx)

    def hurry(self) -> None:
        """From now on, end the run as soon as the masters are silent, also during a teardown."""
        ctx = self._link.ctx
        if not self._probed_us:
            self._probe(ctx)
            if self._since_us:
                ctx.set_timer("leave", max(0, self._since_us + LEAVE_US - ctx.now_us))

    def _probe(self, ctx: Context) -> None:
        self._probed_us = ctx.now_us
        self._link.ctx = ctx
        self._link.send_to_leader(Heartbeat(self._link.framework_id))
        ctx.set_timer("leave", LEAVE_US)

    @timer("leave")
    def leave_if_silent(self, ctx: Context, _rest: str) -> None:
        if self._subscription.heard_us > self._probed_us:
            self._probe(ctx)
        else:
            if self._link.built_in is not None and self._link.framework_id:
                self._link.built_in.left_for_s = self._left_s(ctx)
            self._end(ctx, "left while no master answers")
