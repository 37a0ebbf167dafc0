"""What the commands ask of the cluster. They find it as `mesos-actor` does."""

from __future__ import annotations

import contextlib
import getpass
import os
import re
import sys
from collections.abc import Sequence
from datetime import datetime, timedelta

from ....protocol.durations import FAILOVER_TIMEOUT_S
from ....protocol.errors import InvalidInput, NotFound
from ....runtime.client import Client, Row
from ....runtime.connection import Connection
from ...jobs.shell import orders
from ...jobs.summary import has_ended, instance_of
from ..hosts import Host, hosts_of
from ..listing import QUERY, Entry, Job, JobId, jobs_of
from ..options import BadOption

MIN_JOB_AGE_S = 300
"""How long `squeue` and `scontrol` list a job that has ended."""
TIMEOUT_S = 10.0
"""Slurm's MessageTimeout."""
INVALID_ID = "Invalid job id specified"
INSECURE = "MESOS_ACTOR_INSECURE"


def connection(is_patient: bool = False) -> Connection:
    """Return the connection. A patient one outlasts a long absence of the masters."""
    insecure = os.environ.get(INSECURE, "").lower() in ("1", "true", "t", "yes", "y", "on")
    return Connection(insecure=insecure, timeout_s=TIMEOUT_S, failover_timeout_s=FAILOVER_TIMEOUT_S * is_patient)


def user_name() -> str:
    """Return who `--me` is. A job may run as another Unix user than the one who has submitted it."""
    try:
        return os.environ.get("SLURM_JOB_USER") or getpass.getuser()
    except (KeyError, OSError):
        return str(os.getuid())


async def read_hosts(client: Client) -> list[Host]:
    """Return the cluster's hosts."""
    return hosts_of(await client.query("agents"))


async def read_accounts(client: Client) -> list[str]:
    """Return the roles that `--account` can choose, the default first: the user's own, or else all that are in use."""
    (table,) = await client.query("access")
    rules = (rule for rule in table["rules"] if table["asker"] in (rule["name"], *rule.get("members", ())))
    own = [role for rule in rules for role in rule.get("roles", ())] if table["enforced"] else []
    return list(dict.fromkeys(own or ["*", *(row["role"] for row in await client.query("roles"))]))


async def read_jobs(
    client: Client, ids: Sequence[JobId] = (), age_s: int | None = None, runs: bool = False
) -> list[Job]:
    """Return the jobs, oldest first. `age_s` leaves out those that ended earlier; `runs` asks for ended tasks too."""
    match = {"ids": ",".join(str(one.number) for one in ids)} if 0 < len(ids) < 3_000 else {}
    match |= {} if age_s is None else {"age_s": str(age_s)}
    jobs = list(jobs_of(await client.query(QUERY, match | ({"ended_tasks": ""} if runs else {}))))
    for number in (job.number for job in jobs if job.lacks_log):
        print(
            f"warning: job {number} is too large to tell its states; see: mesos-actor tasks {number}", file=sys.stderr
        )
    return jobs


def entries_of(jobs: Sequence[Job], ids: Sequence[JobId]) -> list[Entry]:
    """Return the entries that `ids` name; without ids, all."""
    if not ids:
        return [entry for job in jobs for entry in job.entries]
    whole = {one.number for one in ids if one.indexes is None}
    return [
        entry
        for job in jobs
        for one in ([JobId(job.number)] if job.number in whole else dict.fromkeys(ids) if job.request.array else ())
        for entry in one.select(job)
    ]


async def instruct(client: Client, job: Job, instruction: Row) -> None:
    """Instruct a job's scheduler, and wait for one that is starting. Raises InvalidInput, Unavailable."""
    try:
        await orders.instruct(client, job.framework_id, instruction)
    except orders.JobEnded:
        raise NotFound(f"job {job.number}: Job has already finished") from None


async def running_tasks(client: Client, framework_id: str, instances: Sequence[str]) -> list[Row]:
    """Wait until these instances of a job run, and return their rows of the query `tasks`. Raises NotFound if the job
    ends first."""
    pause_s = 0.01
    while True:
        rows = await client.query("tasks", {"framework_id": framework_id, "state": "RUNNING"})
        if (found := {instance_of(row["task_id"]): row for row in rows}).keys() >= set(instances):
            return [found[one] for one in instances]
        if (job := await client.wait_for(framework_id, "over", 0)) is None or has_ended(job):
            raise NotFound(f"Job allocation has been revoked: {job['outcome'] if job else 'it is not known'}")
        await client.sleep(pause_s := min(1.0, pause_s * 1.2))


def signal_number(name: str) -> int:
    """Return the number of `USR1`, `SIGUSR1` or `10`. Raises BadOption."""
    with contextlib.suppress(InvalidInput):
        if (number := orders.signal_number(name)) < 64:
            return number
    raise BadOption(f"Unknown job signal: {name}; give a name such as USR1, or a number below 64")


def unix_time_s(text: str, is_future: bool = False) -> int:
    """Return a time as Slurm's options take it. With `is_future`, a time of day is the next one. Raises BadOption."""
    now = datetime.now().replace(microsecond=0)
    word = text.lower()
    units_s = {"": 1, "second": 1, "minute": 60, "hour": 3_600, "day": 86_400, "week": 604_800}
    if (found := re.fullmatch(r"now(?:([+-]\d{1,9})([a-z]*?)s?)?", word)) and (found[2] or "") in units_s:
        return int(now.timestamp()) + int(found[1] or 0) * units_s[found[2] or ""]
    word = {"today": f"{now.date()}", "tomorrow": f"{now.date() + timedelta(1)}"}.get(word, word.upper())
    word = {"MIDNIGHT": "00:00", "NOON": "12:00", "TEATIME": "16:00"}.get(word, word)
    if (moment_s := orders.moment_s(word, is_future)) is not None:
        return moment_s
    raise BadOption(f"Invalid time specification {text!r}; write 2030-01-31[T22:00[:00]], 22:00 or now+2hours")


def refuse_words(words: Sequence[str]) -> None:
    """Raise InvalidInput if a command that takes only options got other words."""
    if words:
        raise InvalidInput(f"Unknown arguments: {' '.join(words)}")
