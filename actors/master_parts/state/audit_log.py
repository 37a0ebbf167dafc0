"""The leader's copy of the audit log."""

from collections.abc import Iterable
from operator import attrgetter

from mesos_actor.protocol.audit import MAX_LINES, MAX_OWN_LINES, merged
from mesos_actor.protocol.messages.access import AuditLine

type Position = tuple[int, int]


class AuditLog:
    """The leader's in-memory audit log, by principal: the lines that the registry has, and those that it does not have
    yet.
    """

    def __init__(self) -> None:
        self.stored: dict[str, tuple[AuditLine, ...]] = {}
        self.unwritten: dict[str, dict[Position, AuditLine]] = {}

    def store(self, principal: str, lines: tuple[AuditLine, ...]) -> None:
        """Note all lines that the registry now has of a principal."""
        self.stored.pop(principal, None)
        self.stored[principal] = lines

        # The registry has no more principals than lines, and does not tell the leader of each one that it drops.
        if len(self.stored) > MAX_LINES:
            del self.stored[next(iter(self.stored))]

    def put(self, line: AuditLine) -> None:
        """Add a line, or replace it with one that has the answer."""
        own = self.unwritten.setdefault(line.principal, {})
        own[line.position] = line
        if len(own) > 2 * MAX_OWN_LINES:
            self.unwritten[line.principal] = {line.position: line for line in merged((), own.values())}

    def written(self, principal: str, lines: Iterable[AuditLine]) -> None:
        """Note that the registry has these lines. One that has got its answer meanwhile stays unwritten."""
        own = self.unwritten.get(principal, {})
        for line in lines:
            if own.get(line.position) == line:
                del own[line.position]
        if not own:
            self.unwritten.pop(principal, None)

    def lines(self, only: str | None, after: tuple[int, ...]) -> list[AuditLine]:
        """Return the lines after a position, oldest first: those of the principal `only`, or with None all."""
        names = self.stored.keys() | self.unwritten.keys() if only is None else (only,)
        own = (merged(self.stored.get(name, ()), self.unwritten.get(name, {}).values()) for name in names)
        return sorted((line for lines in own for line in lines if line.position > after), key=attrgetter("position"))
