"""The history's SQLite database: merges rows, lists changes for other masters, and prunes.

Every change gives its row a new `position`, by which other masters pull. Rows enter and leave SQLite as one JSON text
per statement: a thread needs the interpreter's lock for each step of a statement, and a busy master grants it slowly.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import msgspec

from ....protocol.messages.base import Value
from ....protocol.messages.history import DAY_US, FrameworkHistory, HistoryRows, TaskHistory, UsageHistory

PAGE_ROWS = 1_000
"""Rows of one table in one answer to another master."""
PRUNE_ROWS = 5_000
"""Rows of one table that one transaction deletes."""


class Table:
    """A table with one column for each field of `row`, of which the first `key_fields` identify a row. A row replaces
    the stored one if the condition `newer` holds; without it, each column keeps its largest value."""

    def __init__(self, name: str, row: type[Value], key_fields: int, age: str, newer: str = "") -> None:
        self.name = name
        self.row = row
        self.fields = msgspec.structs.fields(row)
        self.columns = row.__struct_fields__
        self.key = self.columns[:key_fields]
        self.age = age
        """The indexed expression by which the oldest rows are found."""
        values = self.columns[key_fields:]
        if newer:
            changes = [*(f"{one} = excluded.{one}" for one in values), "source = excluded.source"]
        else:  # the result may be new to the row's source too
            changes = [*(f"{one} = max({one}, excluded.{one})" for one in values), "source = ''"]
            newer = " OR ".join(f"excluded.{one} > {one}" for one in values)
        items = (f"CAST(json_extract(value, '$[{at}]') AS {_sql_type(one.type)})" for at, one in enumerate(self.fields))
        # The OFFSET keeps SQLite from flattening the subquery, which would render `value` again for every column.
        rows = "(SELECT key, value FROM json_each(:rows) LIMIT -1 OFFSET 0)"
        self.merge = (
            f"INSERT INTO {name} (position, source, {', '.join(self.columns)}) "
            f"SELECT :position + key + 1, :source, {', '.join(items)} FROM {rows} WHERE true "
            f"ON CONFLICT ({', '.join(self.key)}) DO UPDATE SET position = excluded.position, {', '.join(changes)} "
            f"WHERE {newer}"
        )


def is_integer(kind: object) -> bool:
    """Whether a field of this type is an integer. All other fields of rows are strings."""
    return kind in (int, int | None)


def _sql_type(kind: object) -> str:
    return "INTEGER" if is_integer(kind) else "TEXT"


TASKS = Table(
    "tasks", TaskHistory, 2, "launched_us", "(excluded.ended_us > 0, excluded.seen_us) > (ended_us > 0, seen_us)"
)
USAGE = Table("usage", UsageHistory, 4, "day")
FRAMEWORKS = Table("frameworks", FrameworkHistory, 1, "max(submitted_us, ended_us)")
TABLES = (TASKS, USAGE, FRAMEWORKS)
"""In the order of the fields of HistoryRows."""
EXPIRED = {
    TASKS: "launched_us < :before_us AND seen_us < :before_us",
    FRAMEWORKS: "max(submitted_us, ended_us) < :before_us",
    USAGE: f"day < :before_us / {DAY_US}",
}
"""The condition of rows that are too old."""
EVICTABLE = {TASKS: "ended_us > 0", FRAMEWORKS: "ended_us > 0", USAGE: "true"}
"""The condition of rows that a full store may delete, in the order in which it does."""


class Cursor(NamedTuple):
    """How far this store has pulled from another master's store."""

    store: str = ""
    position: int = 0


class HistoryStore:
    """One master's copy. All methods block, raise sqlite3.Error, and must be called one at a time."""

    def __init__(self, connection: sqlite3.Connection, new_id: str, now_us: int) -> None:
        """Create what is missing in a database in autocommit mode. An empty one gets the id `new_id`."""
        self._db = db = connection
        with db:
            db.execute("BEGIN IMMEDIATE")
            db.execute("CREATE TABLE IF NOT EXISTS cursors (member TEXT PRIMARY KEY, store TEXT, position INTEGER)")
            db.execute("INSERT OR IGNORE INTO cursors VALUES ('', ?, 0)", (new_id,))
            for table in TABLES:
                self._create(table)
            db.execute("CREATE INDEX IF NOT EXISTS tasks_of_framework ON tasks (framework_id)")
            # A file that was restored from a backup must not reuse positions that others have already passed.
            db.execute("UPDATE cursors SET position = max(position, ?) WHERE member = ''", (now_us,))
        self.cursors = {member: Cursor(*rest) for member, *rest in db.execute("SELECT * FROM cursors")}
        """By the name of the other master."""
        self.id, self.position = self.cursors.pop("")
        self.size_bytes = self._size_bytes()

    def _create(self, table: Table) -> None:
        """Create the table, and add the columns of fields that are newer than the file."""
        key = ", ".join(f"{one.name} {_sql_type(one.type)}" for one in table.fields[: len(table.key)])
        self._db.execute(
            f"CREATE TABLE IF NOT EXISTS {table.name} "
            f"(position INTEGER PRIMARY KEY, source TEXT, {key}, UNIQUE ({', '.join(table.key)}))"
        )
        present = {row[1] for row in self._db.execute(f"PRAGMA table_info({table.name})")}
        for field in table.fields:
            if field.name not in present:
                default = "NULL" if field.default is None else repr(field.default)
                column = f"{field.name} {_sql_type(field.type)} DEFAULT {default}"
                self._db.execute(f"ALTER TABLE {table.name} ADD COLUMN {column}")
        if table.age != table.key[0]:
            self._db.execute(f"CREATE INDEX IF NOT EXISTS {table.name}_by_age ON {table.name} ({table.age})")

    def merge(self, batches: Sequence[HistoryRows], member: str = "", cursor: Cursor = Cursor()) -> None:  # noqa: B008
        """Merge rows in one durable transaction. If they were pulled from a `member`, also store its new `cursor`."""
        position = self.position
        with self._db:
            self._db.execute("BEGIN IMMEDIATE")
            for table in TABLES:
                if rows := [row for batch in batches for row in getattr(batch, table.name)]:
                    values = {"position": position, "source": cursor.store, "rows": msgspec.json.encode(rows).decode()}
                    if self._db.execute(table.merge, values).rowcount:
                        position += len(rows)
            self._db.execute("UPDATE cursors SET position = ? WHERE member = ''", (position,))
            if member:
                self._db.execute("REPLACE INTO cursors VALUES (?, ?, ?)", (member, *cursor))
        self.position, self.size_bytes = position, self._size_bytes()
        if member:
            self.cursors[member] = cursor

    def changes(self, after: int, reader: str) -> tuple[HistoryRows, int]:
        """Return a page of the rows that changed after a position, and the position up to which it is complete. Rows
        that came from the store `reader` are left out."""
        position, found = self.position, {}
        for table in TABLES:
            found[table.name], last = self._select(table, "position > ? AND source != ?", (after, reader), PAGE_ROWS)
            if len(found[table.name]) == PAGE_ROWS:
                position = min(position, last)
        return HistoryRows(**found), position

    def ended_tasks(self, after: int) -> tuple[TaskHistory, ...]:
        """Return the ended tasks that changed after a position."""
        return self._select(TASKS, "position > ? AND ended_us > 0", (after,), -1)[0]

    def _select(self, table: Table, where: str, values: Sequence[object], limit: int) -> tuple[tuple[Any, ...], int]:
        text, last = self._db.execute(
            f"SELECT json_group_array(json_array({', '.join(table.columns)})), max(position) "
            f"FROM (SELECT * FROM {table.name} WHERE {where} ORDER BY position LIMIT {limit})",
            values,
        ).fetchone()
        return msgspec.json.decode(text, type=tuple[table.row, ...]), last  # type: ignore[name-defined]

    def prune(self, before_us: int, max_bytes: int) -> int:
        """Delete some rows that are older than `before_us`, or else, above `max_bytes`, the oldest of `EVICTABLE`.
        Returns the number of deleted rows."""
        deleted = sum(self._delete(table, where, {"before_us": before_us}) for table, where in EXPIRED.items())
        if not deleted and self._size_bytes() > max_bytes:
            deleted = next(filter(None, (self._delete(*one, {}, max_bytes) for one in EVICTABLE.items())), 0)
        self.size_bytes = self._size_bytes()
        return deleted

    def _delete(self, table: Table, where: str, values: Mapping[str, object], max_bytes: int = 0) -> int:
        limit = min(PRUNE_ROWS, 1 + max_bytes // 10_000) if max_bytes else PRUNE_ROWS  # a few per cent of a full store
        oldest = f"SELECT position FROM {table.name} WHERE {where} ORDER BY {table.age} LIMIT {limit}"
        return self._db.execute(f"DELETE FROM {table.name} WHERE position IN ({oldest})", values).rowcount

    def _size_bytes(self) -> int:
        used = (
            "(page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
        )
        return int(self._db.execute(f"SELECT {used}").fetchone()[0])
