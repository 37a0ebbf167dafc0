"""Reads ended Slurm jobs from the history, and reports the ids of jobs that the cluster has forgotten."""

import sys
import time
from collections.abc import AsyncIterator, Sequence
from typing import Any

from mesos_actor.features.job_client.shell.finding.lookup import (
    describe_horizon,
    explain_forgotten,
    id_lists,
    read_forgotten,
)
from mesos_actor.features.slurm.listing import ENDED_QUERY, JobId, SlurmJobRow, jobs_of, newest_of
from mesos_actor.protocol.errors import NotFound
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.questions import Query
from mesos_actor.runtime.client import Client, new_id, read_pages
from mesos_actor.runtime.progress import activity


async def add_named_jobs(
    client: Client, jobs: list[SlurmJobRow], ids: Sequence[JobId], age_s: int | None, match: dict[str, str]
) -> list[SlurmJobRow]:
    """Return `jobs`, which `cluster.read_jobs` has got for this `match`, with those of `ids` that only the history
    has."""
    match = _ended_match(age_s, match)
    rows: list[dict[str, Any]] = []
    for numbers in id_lists(_missing_numbers(jobs, ids)):
        rows += await client.query(ENDED_QUERY, match | {"numbers": numbers, "or_lower": ""})
    rows += await _read_continuations(client, rows, match)
    return sorted(newest_of((*jobs, *jobs_of(rows))), key=lambda job: job.number)


async def read_ended_pages(
    client: Client, age_s: int | None, match: dict[str, str]
) -> AsyncIterator[list[SlurmJobRow]]:
    """Yield the history's jobs for a `match` of `cluster.read_jobs`, the last to end first."""
    match = _ended_match(age_s, match)
    if "own" in match:
        match["owner"] = (await client.query("access"))[0]["asker"]

    count = 0
    with activity("reading ended jobs") as reading:
        async for rows in read_pages(client, Query(new_id(), ENDED_QUERY, match)):
            count += len(rows)
            reading.text = f"reading ended jobs: {count:,} so far"
            yield list(jobs_of(rows))

    forgotten = await read_forgotten(client)
    if forgotten["until_us"] > int(match["since_us"]):
        print(f"warning: {describe_horizon(forgotten)}", file=sys.stderr)


def _ended_match(age_s: int | None, match: dict[str, str]) -> dict[str, str]:
    since_us = 0 if age_s is None else max(0, int(time.time()) - age_s) * 1_000_000
    return {key: "" for key in ("ended_tasks", "sandboxes", "own") if key in match} | {"since_us": str(since_us)}


async def _read_continuations(
    client: Client, rows: Sequence[dict[str, Any]], match: dict[str, str]
) -> list[dict[str, Any]]:
    """Return the rows of the ended jobs that continue those of `rows`, also through others."""
    found: list[dict[str, Any]] = []
    while unfinished := [row["framework_id"] for row in rows if row.get("outcome") != "finished"]:
        known = {row["framework_id"] for row in found}
        rows = [
            row
            for ids in id_lists(unfinished)
            for row in await client.query(ENDED_QUERY, match | {"reruns_of": ids})
            if row["framework_id"] not in known
        ]
        found += rows
    return found


async def restore_dropped_logs(client: Client, jobs: list[SlurmJobRow], match: dict[str, str]) -> list[SlurmJobRow]:
    """Return `jobs`, with the history's row in place of each whose log the registry has dropped."""
    match = {key: "" for key in ("ended_tasks", "sandboxes") if key in match}
    rows: list[dict[str, Any]] = []
    for numbers in id_lists([id_number(job.framework_id) for job in jobs if job.has_dropped_log]):
        rows += await client.query(ENDED_QUERY, match | {"numbers": numbers})

    restored = {job.number: job for job in jobs_of(rows)}
    return [restored.get(job.number, job) for job in jobs]


def _missing_numbers(jobs: Sequence[SlurmJobRow], ids: Sequence[JobId]) -> list[int]:
    missing = {job_id.number for job_id in ids} - {job.number for job in jobs}
    for job in jobs:
        if missing and job.request.array:
            missing.difference_update(range(job.number, job.number + len(job.request.indexes())))
    return sorted(missing)


async def refuse_forgotten(client: Client, jobs: Sequence[SlurmJobRow], ids: Sequence[JobId]) -> None:
    """Raise NotFound if one of `ids` is not among `jobs`, and may be a job that the cluster has forgotten."""
    missing = _missing_numbers(jobs, ids)
    if not missing:
        return

    forgotten = await read_forgotten(client)
    for number in missing:
        reason = explain_forgotten(forgotten, number)
        if reason and not await client.query("frameworks", {"number": str(number)}):
            raise NotFound(reason)
