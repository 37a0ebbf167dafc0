"""Answers a QueryHistory with SQL. Names are checked against the tables of this module, and values are bound.

| table | rows | with `group_by` |
|---|---|---|
| `tasks` | TaskHistory and `elapsed_us`, newest launch first | TASK_SUMS |
| `frameworks` | FrameworkHistory and the TASK_SUMS of each, newest first | not allowed |
| `usage` | as grouped by day, principal and role | USAGE_SUMS |
"""

import json
import re
import sqlite3
from collections.abc import Sequence
from typing import Any

import msgspec

from mesos_actor.features.history.shell.job_sums import INSTANCE, interruptions_of, sum_tasks
from mesos_actor.features.history.shell.store import ENDS, FRAMEWORKS, TASKS, is_integer
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.clients import MAX_PAGE
from mesos_actor.protocol.messages.history import (
    DAY_US,
    REQUEUED,
    QueryHistory,
    ReadHistory,
)

MAX_INTEGER = (1 << 63) - 1
"""The largest integer that SQLite can hold."""
MAX_RECENT_ROWS = 20_000
"""The number of rows in a recent period below which a query is narrowed to those rows."""
MAX_FILTER_VALUES = 100
"""Limit on the values of one filter. Each row is compared with all roles of a filter."""
MAX_WORDS = 16
"""The most words in one search."""
_IS_LIVE = "(ended_us = 0 AND agent_id IN (SELECT value FROM json_each(:agents)))"
_LAST_US = f"(CASE WHEN {_IS_LIVE} THEN max(:now_us, seen_us) ELSE seen_us END)"
_ELAPSED_US = f"max(0, {_LAST_US} - launched_us)"
_STATE = f"(CASE WHEN ended_us > 0 OR {_IS_LIVE} THEN state ELSE 'LOST' END)"
_HOUR_MS = 3.6e6
_JSON_COLUMNS = ("interruptions",)
"""These hold JSON, which a subquery passes on as mere text."""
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
"""The SQL expression of each sum over a group of tasks, by its name."""
USAGE_SUMS = {
    "tasks": "CAST(total(tasks) AS INTEGER)",
    "failed": "CAST(total(failed) AS INTEGER)",
    "cpu_hours": f"total(cpu_ms) / {_HOUR_MS}",
    "gpu_hours": f"total(gpu_ms) / {_HOUR_MS}",
    "mem_gib_hours": f"total(mem_mib_ms) / {1_024 * _HOUR_MS}",
    "used_cpu_hours": f"total(cpu_time_ms) / {_HOUR_MS}",
    "used_gpu_hours": f"total(gpu_time_ms) / {_HOUR_MS}",
}
"""The SQL expression of each sum over a group of usage rows, by its name."""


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
"""For each table, the SQL condition that a row lies in the query's period."""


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
        values[f"word_{at}"] = f"*{''.join(map(_in_any_case, part or f' {whole} '))}*"
        conditions.append(f"(' ' || task_id || ' ' || {item} || ' ') GLOB :word_{at}")
    return conditions


def _in_any_case(character: str) -> str:
    """Return the pattern of GLOB for a character in any case. SQLite's own `lower` and LIKE know only ASCII."""
    cases = sorted(case for case in {character, character.lower(), character.upper()} if len(case) == 1)
    return f"[{''.join(cases)}]" if len(cases) > 1 or character in "*?[" else character


def _tasks(where: str, may_read: str) -> tuple[dict[str, str], str]:
    columns = {**{name: name for name in TASKS.columns}, "state": _STATE, "elapsed_us": _ELAPSED_US}
    for name in ("command", "item"):
        columns[name] = f"(CASE WHEN {may_read} THEN {name} ELSE '' END)"
    page = "(launched_us, run_id) < (:time_us, :key) ORDER BY launched_us DESC, run_id DESC LIMIT :limit"
    return columns, f"FROM tasks WHERE {where} AND {page}"


def _frameworks(where: str) -> tuple[dict[str, str], str]:
    columns = {name: name for name in _SHOWN_JOB_COLUMNS}
    columns |= {name: f"json_extract(sums, '$[{at}]')" for at, name in enumerate(TASK_SUMS)}
    columns["interruptions"] = "interruptions"
    own_tasks = "tasks WHERE tasks.framework_id = page.framework_id"
    sums = f"SELECT json_array({', '.join(TASK_SUMS.values())}) FROM {own_tasks}"
    interruptions = f"CASE kind WHEN 'batch' THEN ({interruptions_of(own_tasks)}) ELSE '[]' END"

    order = f"ORDER BY {FRAMEWORKS.age} DESC, framework_id DESC LIMIT :limit"
    after = f"{FRAMEWORKS.age} <= :time_us AND ({FRAMEWORKS.age}, framework_id) < (:time_us, :key)"  # the first seeks
    page = f"SELECT {', '.join(_SHOWN_JOB_COLUMNS)} FROM frameworks WHERE {where} AND {after} {order}"
    # The OFFSET keeps SQLite from flattening the subquery, which would visit the tasks again for every sum.
    summed = f"SELECT *, ({sums}) AS sums, {interruptions} AS interruptions FROM ({page}) AS page LIMIT -1 OFFSET 0"
    return columns, f"FROM ({summed}) {order}"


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
    fields = (f"json(c{at})" if name in _JSON_COLUMNS else f"c{at}" for at, name in enumerate(columns))
    pairs = ", ".join(f"'{name}', {field}" for name, field in zip(columns, fields, strict=True))
    sql = f"SELECT group_concat(json_object({pairs}), char(10)) FROM (SELECT {selected} {rest})"
    (text,) = db.execute(sql, values).fetchone()
    return tuple(text.split("\n")) if text else ()


def column_types(query: QueryHistory) -> dict[str, type]:
    """Return the fields of the query's rows, each with its exported type: str, int or float."""
    sums = USAGE_SUMS if query.table == "usage" else TASK_SUMS
    totals: dict[str, type] = {name: float if name.endswith(("_hours", "_s")) else int for name in sums}
    if groups := _groups(query):
        return dict.fromkeys(groups, str) | totals
    if query.table == "tasks":
        return {**{field.name: int if is_integer(field.type) else str for field in TASKS.fields}, "elapsed_us": int}
    return (
        {name: int if name.endswith("_us") else str for name in _SHOWN_JOB_COLUMNS}
        | totals
        | dict.fromkeys(_JSON_COLUMNS, str)
    )


def _groups(query: QueryHistory) -> tuple[str, ...]:
    return query.group_by or (("day", "principal", "role") if query.table == "usage" else ())
