"""An ordered log of changes to the leader's tables, for watchers that replicate them.

Only keys are logged; their values are looked up when a page is sent. So an entry costs one append, and a key that
occurs ten times in a page is sent once. Nothing is logged while there are no watchers.
"""

from collections.abc import Callable

from mesos_actor.actors.master_parts.state.entries import TaskEntry

Changed = TaskEntry | int | str | tuple[str, ...]
"""The key of one change: a task; the number of a forgotten task; an offer id; `("agent", id)`, `("framework", id)`,
`("executor", agent, framework, id)`, `("role", name)` or `("master",)`.
"""


class ChangeLog:
    """The log of changes to the leader's tables in one term, which watchers read. Positions count all its entries,
    including dropped ones.
    """

    def __init__(self) -> None:
        self.notes: list[Changed] = []
        self.start = 1
        """The position before the first of `notes`."""
        self.note: Callable[[Changed], None] = _ignore
        """Logs a change. Call it in the same turn as the change, before or after."""

    @property
    def end(self) -> int:
        """The position after the newest entry."""
        return self.start + len(self.notes)

    def begin(self) -> None:
        """Start logging: there is a watcher."""
        self.note = self.notes.append

    def stop(self) -> None:
        """Stop logging: no watchers are left. All earlier positions become invalid."""
        self.start = self.end + 1
        self.notes.clear()
        self.note = _ignore

    def covers(self, position: int) -> bool:
        """Whether the log still has all changes after `position`."""
        return self.start <= position <= self.end and self.note is not _ignore

    def since(self, position: int, at_most: int) -> list[Changed]:
        """The oldest entries after `position`."""
        at = position - self.start
        return self.notes[at : at + at_most]

    def drop(self, before: int) -> None:
        """Drop the entries up to this position."""
        if before > self.start:
            del self.notes[: before - self.start]
            self.start = before


def _ignore(_changed: Changed) -> None:
    pass
