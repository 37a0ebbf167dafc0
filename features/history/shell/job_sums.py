"""Sums up a job's tasks in SQL, for the job's report. The answer is a `TaskSums` of bounded size."""

import sqlite3
from collections.abc import Mapping
from typing import Any

from mesos_actor.actors.task_history import AFTER_KILLER, BEFORE_KILLER, EVICTIONS
from mesos_actor.features.jobs.ends import REQUEUE_STATUS
from mesos_actor.features.jobs.report.sums import LIMIT_CAUSES, MAX_USES
from mesos_actor.protocol.messages.history import REQUEUED
from mesos_actor.protocol.messages.values.commands import OOM_NOTE
from mesos_actor.protocol.ownership import DRAIN, PREEMPTION, SHUTDOWN, VOLUME_MOVE
from mesos_actor.protocol.task_state import Reason

MAX_ENDINGS = 1_000
"""The most kinds of unsuccessful ends in the sums of one job."""
MAX_ID_CHARS = 2_000_000
"""The total length of the ids of the newest unsuccessful tasks that the sums name."""

_DIGITS = "'0123456789'"


def _without_attempt(task_id: str) -> str:
    stem = f"rtrim({task_id}, {_DIGITS})"
    head = f"substr({task_id}, 1, length({stem}) - 1)"
    has_two_numbers = f"{stem} GLOB '*[0-9].' AND {task_id} GLOB '*[0-9]' AND rtrim({head}, {_DIGITS}) GLOB '?*.'"
    return f"(CASE WHEN {has_two_numbers} THEN {head} ELSE {task_id} END)"


_MAIN_ID = "substr(task_id, 1, instr(task_id, ':') - 1)"
_SIDECAR = "substr(task_id, instr(task_id, ':'))"
INSTANCE = (
    f"(CASE WHEN instr(task_id, ':') THEN {_without_attempt(_MAIN_ID)} || {_SIDECAR} "
    f"ELSE {_without_attempt('task_id')} END)"
)
"""The SQL expression for a task's instance, which matches `summary.instance_of`. A function in Python would need the
interpreter's lock for every row.
"""
_GROUP = (
    f"(CASE WHEN instr(task_id, ':') THEN substr({_SIDECAR}, 2) "
    f"ELSE rtrim(rtrim({_without_attempt('task_id')}, {_DIGITS}), '.-') END)"
)
_HAS_RUN = "ended_us > 0 AND (started_us > 0 OR exit_status IS NOT NULL OR signal IS NOT NULL)"
_HELD_MS = "max(0, ended_us - launched_us) / 1e3"
_RAN_MS = "max(0, ended_us - max(started_us, launched_us)) / 1000"
_HAS_LOST_PROCESS = f"instr(message, '{OOM_NOTE}')"
_LIMITS = ", ".join(f"'{reason}'" for reason in LIMIT_CAUSES)

_TOTALS = f"""
SELECT json_object(
    'tasks', count(*),
    'ended', count(nullif(ended_us, 0)),
    'finished', count(CASE WHEN state = 'FINISHED' THEN 1 END),
    'failed', count(CASE WHEN state IN ('FAILED', 'ERROR') AND reason != '{REQUEUED}' THEN 1 END),
    'lost_processes', count(CASE WHEN {_HAS_LOST_PROCESS} THEN 1 END),
    'lost_process_example', coalesce(min(CASE WHEN {_HAS_LOST_PROCESS} THEN task_id || ': ' || message END), ''),
    'first_end_us', coalesce(min(nullif(ended_us, 0)), 0),
    'cpu_time_ms', total(CASE WHEN ended_us THEN cpu_time_ms END),
    'gpu_time_ms', total(CASE WHEN ended_us THEN gpu_time_ms END),
    'held_cpu_ms', total(CASE WHEN cpu_time_ms IS NOT NULL THEN cpus_milli / 1e3 * {_HELD_MS} END),
    'held_gpu_ms', total(CASE WHEN gpu_time_ms IS NOT NULL THEN gpus_milli / 1e3 * {_HELD_MS} END)
) FROM own"""

# The message of a task that has reached a limit has the task's own figures, which would make each task a group.
_ENDINGS = f"""
SELECT json_group_array(json_array(framework_id, state, reason, text, mem_bytes, time_limit_ms, json(ids))) FROM (
    SELECT *, json_group_array(task_id) AS ids FROM (
        SELECT framework_id, task_id, state, reason, mem_bytes, time_limit_ms,
            CASE WHEN reason IN ({_LIMITS}) THEN '' ELSE message END AS text,
            sum(length(task_id)) OVER (ORDER BY ended_us DESC ROWS UNBOUNDED PRECEDING) AS id_chars
        FROM own WHERE ended_us > 0 AND state NOT IN ('FINISHED', 'DROPPED')
    ) WHERE id_chars <= {MAX_ID_CHARS}
    GROUP BY framework_id, state, reason, text, mem_bytes, time_limit_ms ORDER BY count(*) DESC LIMIT {MAX_ENDINGS}
)"""

_EVICTORS = {PREEMPTION: "a preemption", DRAIN: "a drain", SHUTDOWN: "a stop of the host", VOLUME_MOVE: "a volume move"}
_EVICTED = " ".join(f"WHEN instr(message, '{EVICTIONS[name]}') THEN '{text}'" for name, text in _EVICTORS.items())
_FROM_KILLER = f"substr(message, instr(message, '{BEFORE_KILLER}') + {len(BEFORE_KILLER)})"
_KILLER = f"trim(substr({_FROM_KILLER}, 1, instr({_FROM_KILLER}, '{AFTER_KILLER}') - 1), char(39))"  # without quotes
# Only a later attempt shows that any other kill was no cancellation.
_INTERRUPTION = f"""CASE
    WHEN reason = '{REQUEUED}' AND exit_status = {REQUEUE_STATUS} THEN 'an exit with {REQUEUE_STATUS}'
    WHEN reason = '{REQUEUED}' THEN 'the time limit'
    WHEN reason = '{Reason.EXIT_STATUS_UNKNOWN}' THEN 'a lost host'
    WHEN state IN ('FAILED', 'ERROR') THEN NULL
    {_EVICTED}
    WHEN launched_us < newest_us AND instr(message, '{BEFORE_KILLER}') THEN 'a kill at the request of ' || {_KILLER}
    WHEN launched_us < newest_us THEN CASE state WHEN 'KILLED' THEN 'a requeue or another rank' ELSE 'a lost host' END
END"""
# Only the ids of later attempts end in two numbers. That test is far cheaper than INSTANCE.
_IS_LATER_ATTEMPT = "task_id GLOB '*.[0-9]*.[0-9]*'"
_NEXT_SOURCE = "lead(checkpoint_from) OVER (PARTITION BY framework_id, instance ORDER BY launched_us)"


def interruptions_of(tasks: str) -> str:
    """Return the SQL for the JSON list of `Interruptions` among the rows `tasks`, such as `tasks WHERE role = 'a'`."""
    newest = f"""SELECT framework_id AS job, {INSTANCE} AS instance, max(launched_us) AS newest_us
        FROM (SELECT * FROM {tasks}) WHERE {_IS_LATER_ATTEMPT} GROUP BY 1, 2"""
    started = f"""SELECT *, {INSTANCE} AS instance FROM (SELECT * FROM {tasks})
        WHERE (state != 'FINISHED' OR {_IS_LATER_ATTEMPT}) AND started_us > 0 AND NOT instr(task_id, ':')"""
    unfinished = f"SELECT * FROM (SELECT *, {_NEXT_SOURCE} AS next_source FROM ({started})) WHERE state != 'FINISHED'"
    return f"""SELECT json_group_array(json_object(
        'cause', why, 'tasks', tasks, 'ran_ms', ran_ms, 'with_checkpoint', given, 'without_checkpoint', followed - given
    )) FROM (
        SELECT {_INTERRUPTION} AS why, count(*) AS tasks, sum(max(0, seen_us - started_us)) / 1000 AS ran_ms,
            count(next_source) AS followed, count(nullif(next_source, '')) AS given
        FROM ({unfinished}) AS stopped LEFT JOIN ({newest}) AS later
            ON later.job = stopped.framework_id AND later.instance = stopped.instance
        GROUP BY 1 HAVING why IS NOT NULL ORDER BY 2 DESC, 1
    )"""


# SQLite has no median.
_MEDIAN = """(
    SELECT value FROM (SELECT value, row_number() OVER (ORDER BY value) AS place FROM json_each({0}) WHERE value >= 0)
    WHERE place = {1} / 2 + 1 LIMIT 1
)"""
_USES = f"""
SELECT json_group_array(json_object(
    'group', task_group, 'tasks', tasks, 'mem_bytes', mem_bytes, 'time_limit_ms', time_limit_ms,
    'median_bytes', {_MEDIAN.format("peaks", "measured")}, 'largest_bytes', largest_bytes,
    'median_ms', {_MEDIAN.format("times", "tasks")}, 'longest_ms', longest_ms
)) FROM (
    SELECT {_GROUP} AS task_group, mem_bytes, time_limit_ms, count(*) AS tasks, count(memory_peak_bytes) AS measured,
        json_group_array(memory_peak_bytes) AS peaks, max(memory_peak_bytes) AS largest_bytes,
        json_group_array({_RAN_MS}) AS times, max({_RAN_MS}) AS longest_ms
    FROM own WHERE {_HAS_RUN} GROUP BY 1, 2, 3 ORDER BY largest_bytes DESC LIMIT {MAX_USES + 1}
)"""


def sum_tasks(db: sqlite3.Connection, where: str, values: Mapping[str, Any]) -> str:
    """Return the `TaskSums` of the tasks that meet the condition `where`, as JSON. Raises sqlite3.Error."""
    # One statement sees one state of the table, so the parts agree.
    selects = (_TOTALS, _ENDINGS, _USES, interruptions_of("own"))
    parts = (f"(WITH own AS (SELECT * FROM tasks WHERE {where}) {select})" for select in selects)
    totals, endings, uses, interruptions = db.execute(f"SELECT {', '.join(parts)}", values).fetchone()
    return f'{{"totals": {totals}, "endings": {endings}, "uses": {uses}, "interruptions": {interruptions}}}'
