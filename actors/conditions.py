"""Conditions: the current problems of an agent or a master, collected from its ports and parts.

A port of the agent's process sends ReportCondition to the mailbox `agent`; a part of the actor calls `report` and
`clear`. All conditions are sent to the master whenever one changes, and again with each Pong and each registration, so
a lost message is harmless. Conditions are not persisted: after a restart, their sources check again.
"""

from collections.abc import Callable, Iterable

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.protocol.messages.bounds import MAX_CONDITION_TEXT, MAX_CONDITIONS
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.values import Condition

_UNITS = ((86_400, "d"), (3_600, "h"), (60, "min"), (1, "s"))


def bounded(conditions: tuple[Condition, ...]) -> tuple[Condition, ...]:
    """Apply size limits to an agent's conditions. They are informational, so they are truncated instead of refused."""
    kept = conditions[:MAX_CONDITIONS]
    if all(len(condition.kind) + len(condition.text) <= MAX_CONDITION_TEXT for condition in kept):
        return kept
    half = MAX_CONDITION_TEXT // 2
    return tuple(replace(condition, kind=condition.kind[:half], text=condition.text[:half]) for condition in kept)


def lasting(since_us: int, now_us: int) -> str:
    """Return how long a condition has lasted, in the largest unit: `for 12 s`."""
    seconds = max(0, now_us - since_us) // 1_000_000
    size, unit = next((pair for pair in _UNITS if seconds >= pair[0]), _UNITS[-1])
    return f"for {seconds // size} {unit}"


def obstacles(conditions: Iterable[Condition], now_us: int) -> str:
    """Explain why an agent with these conditions launches no tasks."""
    return "; ".join(
        f"{condition.text} ({lasting(condition.since_us, now_us)})"
        for condition in conditions
        if condition.blocks_launches
    )


class Conditions:
    """The current problems (conditions) of one agent. `tell(ctx)` is called after each change."""

    def __init__(self, tell: Callable[[Context], None]) -> None:
        self._tell = tell
        self._known: dict[str, Condition] = {}

    @property
    def all(self) -> tuple[Condition, ...]:
        return tuple(self._known.values())

    @property
    def blocking(self) -> Condition | None:
        """The first condition that blocks launches."""
        return next((condition for condition in self._known.values() if condition.blocks_launches), None)

    def apply_report(self, ctx: Context, message: ReportCondition) -> None:
        """Apply a port's report."""
        if message.text:
            self.report(ctx, message.kind, message.text, message.blocks_launches)
        else:
            self.clear(ctx, message.kind)

    def report(self, ctx: Context, kind: str, text: str, blocks_launches: bool = False) -> None:
        """Set a condition. If one of this kind is already set, its start time is preserved."""
        before = self._known.get(kind)
        condition = Condition(kind, text, ctx.now_us if before is None else before.since_us, blocks_launches)
        if condition != before:
            self._known[kind] = condition
            ctx.warn("condition", kind=kind, text=text, blocks_launches=blocks_launches)
            self._tell(ctx)

    def clear(self, ctx: Context, kind: str) -> None:
        """Clear the condition of this kind, if it is set."""
        if self._known.pop(kind, None) is not None:
            ctx.log("condition_over", kind=kind)
            self._tell(ctx)
