"""The history's SQLite database: merges rows, lists changes for other masters, and prunes.

Every change gives its row a new `position`, by which other masters pull. Rows enter and leave SQLite as one JSON text
per statement: a thread needs the interpreter's lock for each step of a statement, and a busy master grants it slowly.
"""

from __future__ import annotations

import base64
import json
import re
import sqlite3
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, get_args

import msgspec

from ....protocol.errors import InvalidInput
from ....protocol.messages.base import Value
from ....protocol.messages.clients import MAX_PAGE
from ....protocol.messages.history import (
    DAY_US,
    REQUEUED,
    FrameworkHistory,
    HistoryRows,
    Horizon,
    QueryHistory,
    ReadHistory,
    TaskHistory,
    UsageHistory,
)
from .job_sums import INSTANCE, sum_tasks

# -- the store ---------------------------------------------------------------------------------------------------------

PAGE_ROWS = 1_000
"""Rows of one table in one answer to another master."""
PRUNE_ROWS = 5_000
"""Rows of one table that one transaction deletes."""
PAGE_BYTES = 4 << 20
"""Of the ended jobs' records in one answer to another master."""


class Table:
    """A table with one column for each field of `row`, of which the first `key_fields` identify a row. A row replaces
    the stored one if the condition `newer` holds. The columns `largest` keep their largest value instead, as all do
    without a condition."""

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
USAGE = Table("usage", UsageHistory, 4, "day")
FRAMEWORKS = Table(
    "frameworks",
    FrameworkHistory,
    1,
    "max(submitted_us, ended_us)",
    # Of one end, the longer record was made before the registry dropped the job's log.
    newer="(excluded.ended_us, length(excluded.record), excluded.principal) > (ended_us, length(record), principal)",
    largest=("submitted_us",),
)
HORIZONS = Table("horizons", Horizon, 1, "name")
TABLES = (TASKS, USAGE, FRAMEWORKS, HORIZONS)
"""In the order of the fields of HistoryRows."""

JOB_NUMBER = "CAST(substr(framework_id, instr(framework_id, '-') + 1) AS INTEGER)"
"""As `ids.id_number`."""
JOB_STATE = (
    "(CASE WHEN outcome = 'finished' THEN 0 WHEN outcome GLOB 'skipped: *' THEN 3 "
    "WHEN outcome IN ('', 'removed') OR outcome GLOB 'cancelled*' THEN 2 ELSE 1 END)"
)
"""The position of `state_of_outcome` in ENDED_JOB_STATES."""
TOP_ROLE = "substr(role, 1, instr(replace(role, ' ', '/') || '/', '/') - 1)"
"""Of a job's first role."""
IS_LISTED = "cron_id = ''"
INDEXES = {
    "tasks_by_framework": "tasks (framework_id, launched_us)",
    "tasks_by_id": "tasks (task_id, launched_us)",
    "tasks_by_name": "tasks (framework_name, launched_us)",
    "tasks_by_end": "tasks (ended_us)",
    "frameworks_unended": "frameworks (ended_us) WHERE ended_us = 0",
    "frameworks_by_number": f"frameworks ({JOB_NUMBER})",
    "frameworks_by_name": "frameworks (name, ended_us)",
    "frameworks_by_rerun": "frameworks (rerun_of, ended_us) WHERE rerun_of != ''",
    "frameworks_by_cron": f"frameworks (cron_id, {JOB_STATE}, ended_us) WHERE cron_id != ''",
    "frameworks_by_state": f"frameworks ({JOB_STATE}, ended_us) WHERE {IS_LISTED}",
    "frameworks_by_owner": f"frameworks (principal, {JOB_STATE}, ended_us) WHERE {IS_LISTED}",
    "frameworks_by_role": f"frameworks ({TOP_ROLE}, {JOB_STATE}, ended_us) WHERE {IS_LISTED}",
}

EXPIRED = {
    TASKS: "launched_us < :before_us AND seen_us < :before_us",
    FRAMEWORKS: "max(submitted_us, ended_us) < :before_us",
    USAGE: f"day < :before_us / {DAY_US}",
}
"""The condition of rows that are too old."""
ENDS = {TASKS: "ended_us", FRAMEWORKS: FRAMEWORKS.age}
"""The indexed expression of an ended row's end."""
_WEIGHTS = {TASKS: "1", FRAMEWORKS: "1 + length(record) / 500"}


class ReplicationCursor(NamedTuple):
    """How far this store has pulled from another master's store."""

    store: str = ""
    position: int = 0


class HistoryStore:
    """One master's copy. All methods block, raise sqlite3.Error, and must be called one at a time."""

    def __init__(self, connection: sqlite3.Connection, new_id: str, now_us: int) -> None:
        """Create what is missing in a database in autocommit mode. An empty one gets the id `new_id`."""
        self._db = db = connection
        db.create_function("from_base64", 1, base64.b64decode)
        db.create_function("to_base64", 1, lambda data: base64.b64encode(data).decode())
        with db:
            db.execute("BEGIN IMMEDIATE")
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


# -- queries as SQL: names are checked against these tables, and values are bound --------------------------------------
# | table | rows | with `group_by` |
# |---|---|---|
# | `tasks` | TaskHistory and `elapsed_us`, newest launch first | TASK_SUMS |
# | `frameworks` | FrameworkHistory and the TASK_SUMS of each, newest first | not allowed |
# | `usage` | as grouped by day, principal and role | USAGE_SUMS |

MAX_INTEGER = (1 << 63) - 1
MAX_RECENT_ROWS = 20_000
MAX_FILTER_VALUES = 100
"""Limit on the values of one filter. Each row is compared with all roles of a filter."""
MAX_WORDS = 16
_IS_LIVE = "(ended_us = 0 AND agent_id IN (SELECT value FROM json_each(:agents)))"
_LAST_US = f"(CASE WHEN {_IS_LIVE} THEN max(:now_us, seen_us) ELSE seen_us END)"
_ELAPSED_US = f"max(0, {_LAST_US} - launched_us)"
_STATE = f"(CASE WHEN ended_us > 0 OR {_IS_LIVE} THEN state ELSE 'LOST' END)"
_HOUR_MS = 3.6e6
_NEWEST = (
    "SELECT position FROM (SELECT position, max(launched_us) FROM tasks "
    f"WHERE framework_id IN (SELECT value FROM json_each(:match_framework_id)) GROUP BY {INSTANCE})"
)

TASK_SUMS = {
    "tasks": "count(*)",
    "finished": "count(CASE WHEN state = 'FINISHED' THEN 1 END)",
    "failed": f"count(CASE WHEN state IN ('FAILED', 'ERROR') AND reason != '{REQUEUED}' THEN 1 END)",
    "mean_elapsed_s": f"avg({_ELAPSED_US}) / 1e6",
    "cpu_hours": f"total(cpus_milli / 1e6 * {_ELAPSED_US}) / {_HOUR_MS}",
    "gpu_hours": f"total(gpus_milli / 1e6 * {_ELAPSED_US}) / {_HOUR_MS}",
    "mem_gib_hours": f"total(mem_bytes / {1_000.0 * (1 << 30)} * {_ELAPSED_US}) / {_HOUR_MS}",
    "used_cpu_hours": f"total(cpu_time_ms) / {_HOUR_MS}",
    "used_gpu_hours": f"total(gpu_time_ms) / {_HOUR_MS}",
}
USAGE_SUMS = {
    "tasks": "CAST(total(tasks) AS INTEGER)",
    "failed": "CAST(total(failed) AS INTEGER)",
    "cpu_hours": f"total(cpu_ms) / {_HOUR_MS}",
    "gpu_hours": f"total(gpu_ms) / {_HOUR_MS}",
    "mem_gib_hours": f"total(mem_mib_ms) / {1_024 * _HOUR_MS}",
    "used_cpu_hours": f"total(cpu_time_ms) / {_HOUR_MS}",
    "used_gpu_hours": f"total(gpu_time_ms) / {_HOUR_MS}",
}


def _calendar(seconds: str) -> dict[str, str]:
    return {"day": f"date({seconds}, 'unixepoch')", "month": f"strftime('%Y-%m', {seconds}, 'unixepoch')"}


_TASK_NAMES = ("task_id", "name", "framework_id", "framework_name", "principal", "role", "user", "hostname", "reason")
_SHOWN_JOB_COLUMNS = [name for name in FRAMEWORKS.columns if name not in ("cron_id", "rerun_of", "record")]
DIMENSIONS: dict[str, dict[str, str]] = {
    "tasks": {
        **{name: name for name in _TASK_NAMES},
        "instance": INSTANCE,
        "state": _STATE,
        **_calendar("launched_us / 1000000"),
    },
    "frameworks": {name: name for name in ("framework_id", "name", "kind", "principal", "role")},
    "usage": {**{name: name for name in ("principal", "role", "hostname")}, **_calendar("day * 86400")},
}
"""Table -> the names by which it can be filtered and grouped, and their expressions."""
PERIODS = {
    "tasks": f"{_LAST_US} >= :since_us AND launched_us < :until_us",
    "frameworks": "(ended_us = 0 OR ended_us >= :since_us) AND coalesce(nullif(submitted_us, 0), ended_us) < :until_us",
    "usage": f"day >= :since_us / {DAY_US} AND day <= (:until_us - 1) / {DAY_US}",
}


def answer(db: sqlite3.Connection, request: ReadHistory, now_us: int) -> tuple[tuple[str, ...], str]:
    """Return one page as JSON objects, and the cursor of the next page. Raises InvalidInput, sqlite3.Error."""
    query = request.query
    limit = max(1, min(query.limit, MAX_PAGE))
    values: dict[str, Any] = {"now_us": now_us, "agents": json.dumps(request.agents), "limit": limit}
    values |= {
        "since_us": min(query.since_us, MAX_INTEGER),
        "until_us": min(query.until_us or MAX_INTEGER, MAX_INTEGER),
    }
    values["viewer"] = request.principal
    where = " AND ".join([*_conditions(request, values), *_narrow_to_period(db, query, values)])
    if query.view and (query.table != "tasks" or "framework_id" not in query.match or query.group_by):
        raise InvalidInput(f"view: {query.view!r} is for the tasks of a job; match a framework_id, and do not group")
    if query.view == "sums":
        return (sum_tasks(db, where, values),), ""
    if query.view == "newest":
        where += f" AND position IN ({_NEWEST})"

    if groups := _groups(query):
        values["offset"] = _cursor(query.after or "[0]", tuple[int])[0]
        rows = _objects(db, *_sums(query.table, groups, where), values)
        following = [values["offset"] + limit]
    else:
        values["time_us"], values["key"] = _cursor(query.after or f'[{MAX_INTEGER}, ""]', tuple[int, str])
        if query.table == "tasks":  # SQLite seeks by this bound, not by the cursor, and would skip all earlier pages
            values["until_us"] = min(values["until_us"], values["time_us"] + 1)
        may_read = _is_own(request.command_roles, "command_roles", values)
        rows = _objects(db, *(_tasks(where, may_read) if query.table == "tasks" else _frameworks(where)), values)
        following = _position(json.loads(rows[-1])) if rows else []
    return rows, json.dumps(following) if len(rows) == limit else ""


def _narrow_to_period(db: sqlite3.Connection, query: QueryHistory, values: dict[str, Any]) -> list[str]:
    """Return a condition that names the rows of a recent period, if they are few. Rows are listed by their beginning,
    and any old one might reach into the period, so SQLite would otherwise visit all."""
    table = next((table for table in ENDS if table.name == query.table), None)
    if table is None or not query.since_us:
        return []

    select = f"SELECT position FROM {table.name} WHERE"
    recent = f"{select} ended_us = 0 UNION ALL {select} {ENDS[table]} >= :since_us"
    (count,) = db.execute(f"SELECT count(*) FROM ({recent} LIMIT {MAX_RECENT_ROWS})", values).fetchone()
    return [f"position IN ({recent})"] if count < MAX_RECENT_ROWS else []


def _position(row: dict[str, Any]) -> list[Any]:
    if "run_id" in row:
        return [row["launched_us"], row["run_id"]]
    return [max(row["submitted_us"], row["ended_us"]), row["framework_id"]]


def _cursor(text: str, kind: Any) -> Any:
    try:
        found = msgspec.json.decode(text, type=kind)
    except msgspec.DecodeError:
        found = (-1,)
    if not 0 <= found[0] <= MAX_INTEGER:
        raise InvalidInput(f"after: {text[:100]!r} is not a cursor of this query; pass the `next` of the page before")
    return found


def _dimension(table: str, name: str) -> str:
    if name not in DIMENSIONS[table]:
        raise InvalidInput(f"{name[:100]!r} does not apply to {table}; use one of: {', '.join(DIMENSIONS[table])}")
    return DIMENSIONS[table][name]


def _has_role(parameter: str) -> str:
    """The condition that the row's only role is in the JSON list `parameter`, or below a role in it."""
    below = "role = value OR substr(role, 1, length(value) + 1) = value || '/'"
    return f"(instr(role, ' ') = 0 AND EXISTS (SELECT 1 FROM json_each(:{parameter}) WHERE {below}))"


def _is_own(roles: Sequence[str] | None, parameter: str, values: dict[str, Any]) -> str:
    """Return the condition that a row is the viewer's or of one of `roles` (None: all); add `parameter` to `values`."""
    if roles is None:
        return "true"
    values[parameter] = json.dumps([role for role in roles if role != "*"])
    return f"(principal = :viewer OR {_has_role(parameter)})"


def _conditions(request: ReadHistory, values: dict[str, Any]) -> list[str]:
    """Return the conditions of the period, the visibility and the filters; add their parameters to `values`."""
    query = request.query
    found = [PERIODS[query.table], _is_own(request.roles, "roles", values)]
    for name, wanted in query.match.items():
        if name == "words" and query.table == "tasks":
            found += _has_words(request, wanted, values)
            continue

        column = _dimension(query.table, name)
        if name == "task_id" and "framework_id" in query.match:
            column = f"+{column}"  # keeps SQLite off the index of ids: every job of sbatch has a task `batch.0`
        parameter = f"match_{name}"
        if (count := wanted.count(",") + 1) > MAX_FILTER_VALUES:
            raise InvalidInput(f"{name}: {count} values are too many; ask for at most {MAX_FILTER_VALUES} at once")
        values[parameter] = json.dumps([wanted, *wanted.split(",")])  # an id may contain commas
        # Only with `=` does SQLite take the order from an index, instead of sorting all matches for each page.
        matches = f"{column} {'IN' if count > 1 else '='} (SELECT value FROM json_each(:{parameter}))"
        found.append(_has_role(parameter) if name == "role" else matches)
    return found


def _has_words(request: ReadHistory, text: str, values: dict[str, Any]) -> list[str]:
    """Return the conditions that a task's id or item contains each word. Words in quotes match only as a whole."""
    words = re.findall(r'"([^"]+)"|([^\s"]+)', text)
    if len(words) > MAX_WORDS:
        raise InvalidInput(f"{len(words)} words are too many; search for at most {MAX_WORDS}")

    # Who may not read an item must not be able to guess it either.
    item = f"CASE WHEN {_is_own(request.command_roles, 'command_roles', values)} THEN item ELSE '' END"
    conditions = []
    for at, (whole, part) in enumerate(words):
        values[f"word_{at}"] = part or f" {whole} "
        conditions.append(f"instr(lower(' ' || task_id || ' ' || {item} || ' '), lower(:word_{at}))")
    return conditions


def _tasks(where: str, may_read: str) -> tuple[dict[str, str], str]:
    columns = {**{name: name for name in TASKS.columns}, "state": _STATE, "elapsed_us": _ELAPSED_US}
    for name in ("command", "item"):
        columns[name] = f"(CASE WHEN {may_read} THEN {name} ELSE '' END)"
    page = "(launched_us, run_id) < (:time_us, :key) ORDER BY launched_us DESC, run_id DESC LIMIT :limit"
    return columns, f"FROM tasks WHERE {where} AND {page}"


def _frameworks(where: str) -> tuple[dict[str, str], str]:
    columns = {name: name for name in _SHOWN_JOB_COLUMNS}
    columns |= {name: f"json_extract(sums, '$[{at}]')" for at, name in enumerate(TASK_SUMS)}
    sums = f"SELECT json_array({', '.join(TASK_SUMS.values())}) FROM tasks WHERE tasks.framework_id = page.framework_id"

    order = f"ORDER BY {FRAMEWORKS.age} DESC, framework_id DESC LIMIT :limit"
    after = f"{FRAMEWORKS.age} <= :time_us AND ({FRAMEWORKS.age}, framework_id) < (:time_us, :key)"  # the first seeks
    page = f"SELECT {', '.join(_SHOWN_JOB_COLUMNS)} FROM frameworks WHERE {where} AND {after} {order}"
    # The OFFSET keeps SQLite from flattening the subquery, which would visit the tasks again for every sum.
    return columns, f"FROM (SELECT *, ({sums}) AS sums FROM ({page}) AS page LIMIT -1 OFFSET 0) {order}"


def _sums(table: str, names: tuple[str, ...], where: str) -> tuple[dict[str, str], str]:
    if table == "frameworks":
        raise InvalidInput("frameworks cannot be grouped; group their tasks by framework_name instead")
    groups = {name: _dimension(table, name) for name in names}
    numbers = ", ".join(str(at + 1) for at in range(len(groups)))
    rest = f"FROM {table} WHERE {where} GROUP BY {numbers} ORDER BY {numbers} LIMIT :limit OFFSET :offset"
    return groups | (TASK_SUMS if table == "tasks" else USAGE_SUMS), rest


def _objects(db: sqlite3.Connection, columns: dict[str, str], rest: str, values: dict[str, Any]) -> tuple[str, ...]:
    """Run `SELECT columns rest` in one step, and return each row as a JSON object."""
    selected = ", ".join(f"{expression} AS c{at}" for at, expression in enumerate(columns.values()))
    pairs = ", ".join(f"'{name}', c{at}" for at, name in enumerate(columns))
    sql = f"SELECT group_concat(json_object({pairs}), char(10)) FROM (SELECT {selected} {rest})"
    (text,) = db.execute(sql, values).fetchone()
    return tuple(text.split("\n")) if text else ()


def column_types(query: QueryHistory) -> dict[str, type]:
    """Return the fields of the query's rows, each with its type: str, int or float."""
    sums = USAGE_SUMS if query.table == "usage" else TASK_SUMS
    totals: dict[str, type] = {name: float if name.endswith(("_hours", "_s")) else int for name in sums}
    if groups := _groups(query):
        return dict.fromkeys(groups, str) | totals
    if query.table == "tasks":
        return {**{field.name: int if is_integer(field.type) else str for field in TASKS.fields}, "elapsed_us": int}
    return {name: int if name.endswith("_us") else str for name in _SHOWN_JOB_COLUMNS} | totals


def _groups(query: QueryHistory) -> tuple[str, ...]:
    return query.group_by or (("day", "principal", "role") if query.table == "usage" else ())
