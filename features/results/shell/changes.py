"""The list of changes in a master's store of results, by which the other masters find what they lack.

It has one row for each sandbox, whose number grows with each change. The row outlasts a sandbox that has expired or was
deleted. So no master brings the sandbox back, and readers are told what has become of it.
"""

import sqlite3
from typing import NamedTuple

from mesos_actor.protocol.ids import AgentId, ContainerId, FrameworkId
from mesos_actor.protocol.messages.results import Ending

MAX_ENDED = 100_000
"""The most sandboxes whose end is remembered."""
IS_NAMED = "agent = ? AND framework = ? AND container = ?"
"""The SQL condition for the sandbox with a `Name`."""
_SCHEMA = """
CREATE TABLE IF NOT EXISTS changes (
    number INTEGER PRIMARY KEY AUTOINCREMENT, agent, framework, container, ending DEFAULT '', ended_us DEFAULT 0,
    UNIQUE (agent, framework, container));
CREATE INDEX IF NOT EXISTS by_end ON changes (ended_us) WHERE ended_us > 0;
"""
_UNLISTED = """
SELECT agent, framework, container FROM sandboxes LEFT JOIN changes USING (agent, framework, container)
WHERE ending IS NOT ''
"""
"""The sandboxes that a release without this list has saved."""
_COLUMNS = "number, agent, framework, container, ending, ended_us"

Name = tuple[AgentId, FrameworkId, ContainerId]


class Change(NamedTuple):
    """The last change of one sandbox."""

    number: int
    agent_id: AgentId
    framework_id: FrameworkId
    container_id: ContainerId
    ending: Ending
    ended_us: int


class Changes:
    """The table of changes of a `ResultStore`, which calls it within its transactions."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        db.executescript(_SCHEMA)
        if db.execute(f"{_UNLISTED} LIMIT 1").fetchone():
            db.execute(f"REPLACE INTO changes (agent, framework, container) {_UNLISTED}")

    def note(self, name: Name, ending: Ending = "", ended_us: int = 0) -> None:
        self._db.execute("REPLACE INTO changes VALUES (NULL, ?, ?, ?, ?, ?)", (*name, ending, ended_us))

    def forget(self, name: Name) -> None:
        self._db.execute(f"DELETE FROM changes WHERE {IS_NAMED}", name)

    def find(self, name: Name) -> Change | None:
        row = self._db.execute(f"SELECT {_COLUMNS} FROM changes WHERE {IS_NAMED}", name).fetchone()
        return None if row is None else Change(*row)

    def is_deleted(self, name: Name) -> bool:
        change = self.find(name)
        return change is not None and change.ending == "deleted"

    def after(self, number: int, limit: int) -> list[Change]:
        query = f"SELECT {_COLUMNS} FROM changes WHERE number > ? ORDER BY number LIMIT ?"
        return [Change(*row) for row in self._db.execute(query, (number, limit))]

    def trim(self) -> list[tuple[FrameworkId, ContainerId]]:
        """Forget the oldest ends beyond MAX_ENDED, and return their sandboxes."""
        oldest = "SELECT number FROM changes WHERE ended_us > 0 ORDER BY ended_us DESC LIMIT -1 OFFSET ?"
        query = f"DELETE FROM changes WHERE number IN ({oldest}) RETURNING framework, container"
        return self._db.execute(query, (MAX_ENDED,)).fetchall()
