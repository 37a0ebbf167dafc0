"""The history's SQLite database: merges rows, lists changes for other masters, and prunes.

Every change gives its row a new `position`, by which other masters pull. Rows enter and leave SQLite as one JSON text
per statement: a thread needs the interpreter's lock for each step of a statement, and a busy master grants it slowly.
"""

import base64
import json
import sqlite3
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, get_args

import msgspec

from mesos_actor.protocol.messages.base import Value
from mesos_actor.protocol.messages.history import (
    DAY_US,
    FrameworkHistory,
    HistoryRows,
    Horizon,
    TaskHistory,
    UsageHistory,
)
from mesos_actor.runtime.storage.sqlite_format import name_format

FORMAT_VERSION = 1
"""The format of the history's file. A new column or index does not change it."""
PAGE_ROWS = 1_000
"""The most rows of one table in one answer to another master."""
PRUNE_ROWS = 5_000
"""The most rows of one table that one transaction deletes."""
PAGE_BYTES = 4 << 20
"""The size limit of the ended jobs' records in one answer to another master."""


class Table:
    """A table of the history's database, with one column for each field of `row`, of which the first `key_fields`
    identify a row. A row replaces the stored one if the condition `newer` holds. The columns `largest` keep their
    largest value instead, as all do without a condition.
    """

    def __init__(
        self, name: str, row: type[Value], key_fields: int, age: str, newer: str = "", largest: Sequence[str] = ()
    ) -> None:
        self.name = name
        self.row = row
        self.fields = msgspec.structs.fields(row)
        self.columns = row.__struct_fields__
        self.key = self.columns[:key_fields]
        self.age = age
        """The indexed expression by which rows are listed."""
        self.as_json = ", ".join(
            f"to_base64({field.name})" if _sql_type(field.type) == "BLOB" else field.name for field in self.fields
        )

        values = self.columns[key_fields:]
        if newer and not largest:
            changes = [*(f"{value} = excluded.{value}" for value in values), "source = excluded.source"]
        else:
            largest = largest or values
            changes = [f"{value} = max({value}, excluded.{value})" for value in largest]
            replaced = (value for value in values if value not in largest)
            changes += (f"{value} = CASE WHEN {newer} THEN excluded.{value} ELSE {value} END" for value in replaced)
            changes.append("source = ''")  # the result may be new to the row's source too
            newer = " OR ".join([newer or "false", *(f"excluded.{value} > {value}" for value in largest)])

        items = (_from_json(at, field.type) for at, field in enumerate(self.fields))
        # The OFFSET keeps SQLite from flattening the subquery, which would render `value` again for every column.
        rows = "(SELECT key, value FROM json_each(:rows) LIMIT -1 OFFSET 0)"
        self.merge = (
            f"INSERT INTO {name} (position, source, {', '.join(self.columns)}) "
            f"SELECT :position + key + 1, :source, {', '.join(items)} FROM {rows} WHERE true "
            f"ON CONFLICT ({', '.join(self.key)}) DO UPDATE SET position = excluded.position, {', '.join(changes)} "
            f"WHERE {newer}"
        )


def is_integer(kind: object) -> bool:
    """Whether a field of this type is an integer. All other fields that queries show are strings."""
    return kind in (int, int | None)


def _sql_type(kind: object) -> str:
    if get_args(kind)[:1] == (bytes,):
        return "BLOB"
    return "INTEGER" if is_integer(kind) else "TEXT"


def _from_json(at: int, kind: object) -> str:
    item = f"json_extract(value, '$[{at}]')"
    return f"from_base64({item})" if _sql_type(kind) == "BLOB" else f"CAST({item} AS {_sql_type(kind)})"


TASKS = Table(
    "tasks", TaskHistory, 2, "launched_us", "(excluded.ended_us > 0, excluded.seen_us) > (ended_us > 0, seen_us)"
)
"""The table with one row for each task."""
USAGE = Table("usage", UsageHistory, 4, "day")
"""The table of daily usage counters."""
FRAMEWORKS = Table(
    "frameworks",
    FrameworkHistory,
    1,
    "max(submitted_us, ended_us)",
    # Of one end, the longer record was made before the registry dropped the job's log.
    newer="(excluded.ended_us, length(excluded.record), excluded.principal) > (ended_us, length(record), principal)",
    largest=("submitted_us",),
)
"""The table with one row for each framework."""
HORIZONS = Table("horizons", Horizon, 1, "name")
"""The table with the latest end and the highest number among the jobs that were deleted."""
TABLES = (TASKS, USAGE, FRAMEWORKS, HORIZONS)
"""All tables of the history, in the order of the fields of HistoryRows."""

JOB_NUMBER = "CAST(substr(framework_id, instr(framework_id, '-') + 1) AS INTEGER)"
"""The SQL expression for a job's number, which matches `ids.id_number`."""
JOB_STATE = (
    "(CASE WHEN outcome = 'finished' THEN 0 WHEN outcome GLOB 'skipped: *' THEN 3 "
    "WHEN outcome IN ('', 'removed') OR outcome GLOB 'cancelled*' THEN 2 ELSE 1 END)"
)
"""The SQL expression for an ended job's state: the position of `state_of_outcome` in ENDED_JOB_STATES."""
TOP_ROLE = "substr(role, 1, instr(replace(role, ' ', '/') || '/', '/') - 1)"
"""The SQL expression for the top-level role of a job's first role."""
IS_LISTED = "cron_id = ''"
"""The SQL condition for a job that is listed by itself, because it is no run of a cron job."""
INDEXES = {
    "tasks_by_framework": "tasks (framework_id, launched_us)",
    "tasks_by_id": "tasks (task_id, launched_us)",
    "tasks_by_name": "tasks (framework_name, launched_us)",
    "tasks_by_end": "tasks (ended_us)",
    "frameworks_unended": "frameworks (ended_us) WHERE ended_us = 0",
    "frameworks_by_number": f"frameworks ({JOB_NUMBER})",
    "frameworks_by_name": "frameworks (name, ended_us)",
    "frameworks_by_own_name": "frameworks (name, principal, ended_us)",
    "frameworks_by_rerun": "frameworks (rerun_of, ended_us) WHERE rerun_of != ''",
    "frameworks_by_cron": f"frameworks (cron_id, {JOB_STATE}, ended_us) WHERE cron_id != ''",
    "frameworks_by_state": f"frameworks ({JOB_STATE}, ended_us) WHERE {IS_LISTED}",
    "frameworks_by_owner": f"frameworks (principal, {JOB_STATE}, ended_us) WHERE {IS_LISTED}",
    "frameworks_by_role": f"frameworks ({TOP_ROLE}, {JOB_STATE}, ended_us) WHERE {IS_LISTED}",
}
"""The definition of each index of the database, by its name."""

EXPIRED = {
    TASKS: "launched_us < :before_us AND seen_us < :before_us",
    FRAMEWORKS: "max(submitted_us, ended_us) < :before_us",
    USAGE: f"day < :before_us / {DAY_US}",
}
"""For each table, the SQL condition of rows that are too old."""
ENDS = {TASKS: "ended_us", FRAMEWORKS: FRAMEWORKS.age}
"""The indexed expression of an ended row's end."""
_WEIGHTS = {TASKS: "1", FRAMEWORKS: "1 + length(record) / 500"}


class ReplicationCursor(NamedTuple):
    """The position up to which this history store has pulled from another master's store."""

    store: str = ""
    position: int = 0


class HistoryStore:
    """One master's copy of the history, in SQLite. All methods block, raise sqlite3.Error, and must be called one at a
    time.
    """

    def __init__(self, connection: sqlite3.Connection, new_id: str, now_us: int) -> None:
        """Create what is missing in a database in autocommit mode. An empty one gets the id `new_id`."""
        self._db = db = connection
        db.create_function("from_base64", 1, base64.b64decode)
        db.create_function("to_base64", 1, lambda data: base64.b64encode(data).decode())
        with db:
            db.execute("BEGIN IMMEDIATE")
            name_format(db, FORMAT_VERSION)
            db.execute("CREATE TABLE IF NOT EXISTS cursors (member TEXT PRIMARY KEY, store TEXT, position INTEGER)")
            db.execute("INSERT OR IGNORE INTO cursors VALUES ('', ?, 0)", (new_id,))
            for table in TABLES:
                self._create(table)
            for name, index in INDEXES.items():
                db.execute(f"CREATE INDEX IF NOT EXISTS {name} ON {index}")
            # A file that was restored from a backup must not reuse positions that others have already passed.
            db.execute("UPDATE cursors SET position = max(position, ?) WHERE member = ''", (now_us,))
        self.cursors = {member: ReplicationCursor(*rest) for member, *rest in db.execute("SELECT * FROM cursors")}
        """By the name of the other master."""
        self.id, self.position = self.cursors.pop("")
        self.size_bytes = self._size_bytes()

    def _create(self, table: Table) -> None:
        """Create the table, and add the columns of fields that are newer than the file."""
        key = ", ".join(f"{field.name} {_sql_type(field.type)}" for field in table.fields[: len(table.key)])
        self._db.execute(
            f"CREATE TABLE IF NOT EXISTS {table.name} "
            f"(position INTEGER PRIMARY KEY, source TEXT, {key}, UNIQUE ({', '.join(table.key)}))"
        )
        present = {row[1] for row in self._db.execute(f"PRAGMA table_info({table.name})")}
        for field in table.fields:
            if field.name not in present:
                default = {None: "NULL", b"": "x''"}.get(field.default) or repr(field.default)
                column = f"{field.name} {_sql_type(field.type)} DEFAULT {default}"
                self._db.execute(f"ALTER TABLE {table.name} ADD COLUMN {column}")
        if table.age != table.key[0]:
            self._db.execute(f"CREATE INDEX IF NOT EXISTS {table.name}_by_age ON {table.name} ({table.age})")

    def merge(
        self,
        batches: Sequence[HistoryRows],
        member: str = "",
        cursor: ReplicationCursor = ReplicationCursor(),  # noqa: B008
    ) -> None:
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
        self.position = position
        self.size_bytes = self._size_bytes()
        if member:
            self.cursors[member] = cursor

    def changes(self, after: int, reader: str | None = None) -> tuple[HistoryRows, int]:
        """Return a page of the rows that changed after a position, and the position up to which it is complete. Rows
        that came from the store `reader` are left out."""
        position = self._end_of_page(after)
        is_new = "position > ? AND position <= ? AND source IS NOT ?"
        found = {}
        for table in TABLES:
            found[table.name], last = self._select(table, is_new, (after, position, reader), PAGE_ROWS)
            if len(found[table.name]) == PAGE_ROWS:
                position = min(position, last)
        return HistoryRows(**found), position

    def _end_of_page(self, after: int) -> int:
        """Return the position up to which the jobs' records fit into PAGE_BYTES."""
        jobs = (
            f"SELECT position, length(record) AS size FROM frameworks WHERE position > ? ORDER BY 1 LIMIT {PAGE_ROWS}"
        )
        sums = f"SELECT position, sum(size) OVER (ORDER BY position) AS total FROM ({jobs})"
        fitting = f"SELECT count(*), max(position), min(CASE WHEN total > {PAGE_BYTES} THEN position END) FROM ({sums})"
        count, last, first_beyond = self._db.execute(fitting, (after,)).fetchone()
        if first_beyond is not None:
            return int(first_beyond) - 1
        return int(last) if count == PAGE_ROWS else self.position

    def find_stored_ends(self, framework_ids: Sequence[str]) -> dict[str, str]:
        """Return the outcomes of those among the jobs whose records are stored, by their ids."""
        stored = "length(record) > 0 AND framework_id IN (SELECT value FROM json_each(?))"
        sql = f"SELECT json_group_object(framework_id, outcome) FROM frameworks WHERE {stored}"
        (text,) = self._db.execute(sql, (json.dumps(framework_ids),)).fetchone()
        return msgspec.json.decode(text, type=dict[str, str])

    def ended_tasks(self, after: int) -> tuple[TaskHistory, ...]:
        """Return the ended tasks that changed after a position."""
        return self._select(TASKS, "position > ? AND +ended_us > 0", (after,), -1)[0]

    def _select(self, table: Table, where: str, values: Sequence[object], limit: int) -> tuple[tuple[Any, ...], int]:
        text, last = self._db.execute(
            f"SELECT json_group_array(json_array({table.as_json})), max(position) "
            f"FROM (SELECT * FROM {table.name} WHERE {where} ORDER BY position LIMIT {limit})",
            values,
        ).fetchone()
        return msgspec.json.decode(text, type=tuple[table.row, ...]), last  # type: ignore[name-defined]

    def prune(self, before_us: int, max_bytes: int) -> int:
        """Delete some rows that are older than `before_us`. If there are none, and the store is above `max_bytes`,
        delete some of the tasks and jobs that ended first, or else the oldest usage. Returns how many rows went."""
        deleted = 0
        for table, is_expired in EXPIRED.items():
            oldest = f"SELECT position FROM {table.name} WHERE {is_expired} ORDER BY {table.age} LIMIT {PRUNE_ROWS}"
            deleted += self._delete(table, oldest, {"before_us": before_us})

        if not deleted and self._size_bytes() > max_bytes:
            limit = min(PRUNE_ROWS, 1 + max_bytes // 10_000)  # a few per cent of a full store
            oldest_usage = f"SELECT position FROM usage ORDER BY day LIMIT {limit}"
            deleted = self._delete_first_ended(limit) or self._delete(USAGE, oldest_usage, {})
        self.size_bytes = self._size_bytes()
        return deleted

    def _delete_first_ended(self, limit: int) -> int:
        """Delete up to `limit` rows. A job with a large record counts as several."""
        candidates = " UNION ALL ".join(
            f"SELECT * FROM (SELECT position, {end} AS end_us, {_WEIGHTS[table]} AS weight FROM {table.name} "
            f"WHERE ended_us > 0 ORDER BY {end} LIMIT {limit})"
            for table, end in ENDS.items()
        )
        earlier = (
            f"SELECT position, sum(weight) OVER (ORDER BY end_us, position) - weight AS earlier FROM ({candidates})"
        )
        chosen = f"SELECT json_group_array(position) FROM ({earlier}) WHERE earlier < {limit}"
        (positions,) = self._db.execute(chosen).fetchone()

        # No two rows have one position, even in different tables.
        return sum(self._delete(table, "SELECT value FROM json_each(:all)", {"all": positions}) for table in ENDS)

    def _delete(self, table: Table, positions: str, values: Mapping[str, object]) -> int:
        rows = f"FROM {table.name} WHERE position IN ({positions})"
        if table is FRAMEWORKS:
            ended_us, number = self._db.execute(f"SELECT max(ended_us), max({JOB_NUMBER}) {rows}", values).fetchone()
            if number is not None:  # first, so that no crash leaves a job missing without a trace
                self.merge([HistoryRows(horizons=(Horizon(ended_us=ended_us, number=number),))])
        return self._db.execute(f"DELETE {rows}", values).rowcount

    def _size_bytes(self) -> int:
        used = (
            "(page_count - freelist_count) * page_size FROM pragma_page_count, pragma_freelist_count, pragma_page_size"
        )
        return int(self._db.execute(f"SELECT {used}").fetchone()[0])
