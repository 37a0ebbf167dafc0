"""History queries as SQL. Names in a query are checked against the tables below, and its values are parameters.

| table | rows | with `group_by` |
|---|---|---|
| `tasks` | TaskHistory and `elapsed_us`, newest launch first | TASK_SUMS |
| `frameworks` | FrameworkHistory and the TASK_SUMS of each, newest first | not allowed |
| `usage` | as grouped by day, principal and role | USAGE_SUMS |
"""

from __future__ import annotations

import json
import sqlite3
from typing import Any

import msgspec

from ....protocol.errors import InvalidInput
from ....protocol.messages.clients import MAX_PAGE
from ....protocol.messages.history import DAY_US, QueryHistory, ReadHistory
from .store import FRAMEWORKS, TASKS, is_integer

MAX_INTEGER = (1 << 63) - 1
MAX_FILTER_VALUES = 100
"""Limit on the values of one filter. Each row is compared with all roles of a filter."""
_IS_LIVE = "(ended_us = 0 AND agent_id IN (SELECT value FROM json_each(:agents)))"
_LAST_US = f"(CASE WHEN {_IS_LIVE} THEN max(:now_us, seen_us) ELSE seen_us END)"
_ELAPSED_US = f"max(0, {_LAST_US} - launched_us)"
_STATE = f"(CASE WHEN ended_us > 0 OR {_IS_LIVE} THEN state ELSE 'LOST' END)"
_HOUR_MS = 3.6e6

TASK_SUMS = {
    "tasks": "count(*)",
    "finished": "count(CASE WHEN state = 'FINISHED' THEN 1 END)",
    "failed": "count(CASE WHEN state IN ('FAILED', 'ERROR') THEN 1 END)",
    "mean_elapsed_s": f"avg({_ELAPSED_US}) / 1e6",
    "cpu_hours": f"total(cpus_milli / 1e6 * {_ELAPSED_US}) / {_HOUR_MS}",
    "gpu_hours": f"total(gpus_milli / 1e6 * {_ELAPSED_US}) / {_HOUR_MS}",
    "mem_gib_hours": f"total(mem_bytes / {1_000.0 * (1 << 30)} * {_ELAPSED_US}) / {_HOUR_MS}",
    "used_cpu_hours": f"total(cpu_time_ms) / {_HOUR_MS}",
}
USAGE_SUMS = {
    "tasks": "CAST(total(tasks) AS INTEGER)",
    "failed": "CAST(total(failed) AS INTEGER)",
    "cpu_hours": f"total(cpu_ms) / {_HOUR_MS}",
    "gpu_hours": f"total(gpu_ms) / {_HOUR_MS}",
    "mem_gib_hours": f"total(mem_mib_ms) / {1_024 * _HOUR_MS}",
    "used_cpu_hours": f"total(cpu_time_ms) / {_HOUR_MS}",
}


def _calendar(seconds: str) -> dict[str, str]:
    return {"day": f"date({seconds}, 'unixepoch')", "month": f"strftime('%Y-%m', {seconds}, 'unixepoch')"}


_TASK_NAMES = ("task_id", "name", "framework_id", "framework_name", "principal", "role", "user", "hostname", "reason")
DIMENSIONS: dict[str, dict[str, str]] = {
    "tasks": {**{name: name for name in _TASK_NAMES}, "state": _STATE, **_calendar("launched_us / 1000000")},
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
    where = " AND ".join(_conditions(request, values))
    if groups := _groups(query):
        values["offset"] = _cursor(query.after or "[0]", tuple[int])[0]
        rows = _objects(db, *_sums(query.table, groups, where), values)
        following = [values["offset"] + limit]
    else:
        values["time_us"], values["key"] = _cursor(query.after or f'[{MAX_INTEGER}, ""]', tuple[int, str])
        rows = _objects(db, *(_tasks if query.table == "tasks" else _frameworks)(where), values)
        following = _position(json.loads(rows[-1])) if rows else []
    return rows, json.dumps(following) if len(rows) == limit else ""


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


def _conditions(request: ReadHistory, values: dict[str, Any]) -> list[str]:
    """Return the conditions of the period, the visibility and the filters; add their parameters to `values`."""
    query = request.query
    found = [PERIODS[query.table]]
    if request.roles is not None:
        values |= {"viewer": request.principal, "roles": json.dumps([one for one in request.roles if one != "*"])}
        found.append(f"(principal = :viewer OR {_has_role('roles')})")
    for name, wanted in query.match.items():
        column, parameter = _dimension(query.table, name), f"match_{name}"
        if (count := wanted.count(",") + 1) > MAX_FILTER_VALUES:
            raise InvalidInput(f"{name}: {count} values are too many; ask for at most {MAX_FILTER_VALUES} at once")
        values[parameter] = json.dumps([wanted, *wanted.split(",")])  # an id may contain commas
        found.append(
            _has_role(parameter) if name == "role" else f"{column} IN (SELECT value FROM json_each(:{parameter}))"
        )
    return found


def _tasks(where: str) -> tuple[dict[str, str], str]:
    columns = {**{name: name for name in TASKS.columns}, "state": _STATE, "elapsed_us": _ELAPSED_US}
    page = "(launched_us, run_id) < (:time_us, :key) ORDER BY launched_us DESC, run_id DESC LIMIT :limit"
    return columns, f"FROM tasks WHERE {where} AND {page}"


def _frameworks(where: str) -> tuple[dict[str, str], str]:
    columns = {name: name for name in FRAMEWORKS.columns}
    for name, total in TASK_SUMS.items():
        columns[name] = f"(SELECT {total} FROM tasks WHERE tasks.framework_id = frameworks.framework_id)"
    order = f"ORDER BY {FRAMEWORKS.age} DESC, framework_id DESC LIMIT :limit"
    page = f"SELECT * FROM frameworks WHERE {where} AND ({FRAMEWORKS.age}, framework_id) < (:time_us, :key) {order}"
    return columns, f"FROM ({page}) AS frameworks {order}"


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
    table, more = (TASKS, {"elapsed_us": int}) if query.table == "tasks" else (FRAMEWORKS, totals)
    return {**{field.name: int if is_integer(field.type) else str for field in table.fields}, **more}


def _groups(query: QueryHistory) -> tuple[str, ...]:
    return query.group_by or (("day", "principal", "role") if query.table == "usage" else ())
