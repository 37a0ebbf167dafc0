"""The queries and requests that Slurm's commands send to the cluster, which they find as `mesos-actor` does."""

import contextlib
import functools
import getpass
import os
import pwd
import re
import sys
from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from mesos_actor.features.job_client.shell import job_requests
from mesos_actor.features.jobs.summary import has_ended, instance_of
from mesos_actor.features.slurm.allocation import REQUEST
from mesos_actor.features.slurm.hosts import Host, hosts_of, hosts_to_come, kinds_of
from mesos_actor.features.slurm.listing import QUERY, JobId, ListingEntry, SlurmJobRow, is_personal, jobs_of, newest_of
from mesos_actor.features.slurm.options import BadOption
from mesos_actor.features.slurm.request import Request
from mesos_actor.protocol.durations import FAILOVER_TIMEOUT_S
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.ids import FrameworkId, Role
from mesos_actor.protocol.suggestions import command
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
lazy from mesos_actor.features.job_client.shell.admitting.time_limits import ask_time_limit
lazy from mesos_actor.features.slurm.shell import ended
lazy from mesos_actor.features.slurm.shell.ended import restore_dropped_logs
lazy from mesos_actor.features.slurm.shell.moments import to_iso
lazy from mesos_actor.protocol.instructions import AnyInstruction
lazy from mesos_actor.protocol.messages.clients import Needs, TimeRequest
lazy from mesos_actor.protocol.resources.bundle import Resources
lazy from mesos_actor.protocol.rows.tasks import TaskRow
lazy from mesos_actor.runtime.moments import parse_moment

MIN_JOB_AGE_S = 300
"""How long `squeue` and `scontrol` list a job that has ended."""
COMPLETING_AGE_S = 60
"""How far back to look for jobs that have ended, but whose tasks are still in their grace period."""
TIMEOUT_S = 10.0
"""How long a command waits for the masters' answer: Slurm's MessageTimeout."""
INVALID_ID = "Invalid job id specified"
INSECURE = "MESOS_ACTOR_INSECURE"
"""The variable that switches encryption and authentication off."""
MAX_QUERIED_IDS = 3_000
"""The number of ids from which a command asks for all jobs instead, because a query's size is bounded."""
_UNITS_S = {"": 1, "second": 1, "minute": 60, "hour": 3_600, "day": 86_400, "week": 604_800}


def connection(is_patient: bool = False) -> Connection:
    """Return the connection. A patient one outlasts a long absence of the masters."""
    insecure = os.environ.get(INSECURE, "").lower() in ("1", "true", "t", "yes", "y", "on")
    failover_timeout_s = FAILOVER_TIMEOUT_S if is_patient else 0
    return Connection(insecure=insecure, timeout_s=TIMEOUT_S, failover_timeout_s=failover_timeout_s)


@functools.cache
def user_name() -> str:
    """Return the caller's login name; in a job, which may run as another Unix user, that of its submitter."""
    if REQUEST in os.environ:
        return Request.decode(os.environ[REQUEST]).user
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return str(os.getuid())


@functools.cache
def own_names() -> frozenset[str]:
    """Return the words that mean "me" as a value of `--user`: whatever `$USER`, `whoami` or `id -u` may give."""
    names = {user_name(), str(os.getuid())}
    names.update(os.environ[name] for name in ("USER", "LOGNAME") if name in os.environ)
    with contextlib.suppress(KeyError):  # a container's user may have no name
        names.add(pwd.getpwuid(os.getuid()).pw_name)
    return frozenset(names)


def is_mine(job: SlurmJobRow) -> bool:
    """Whether the caller's key owns the job. Holders of the cluster's key are told apart by their login names."""
    if job.owner != job.asker:
        return False
    return is_personal(job.owner) or job.user == user_name()


def belongs_to(job: SlurmJobRow, user: str) -> bool:
    """Whether a name in `--user` selects the job."""
    return is_mine(job) if user in own_names() else job.user == user


async def read_hosts(client: Client, by_kind: bool = False) -> list[Host]:
    """Return the cluster's hosts, and those that its pools could add. With `by_kind`, one host stands for all that are
    alike, which costs no more in a large cluster than in a small one."""
    if by_kind:
        hosts = kinds_of(await client.query("agents/kinds"))
    else:
        hosts = hosts_of(await client.query("agents"))
    pools: list[Any] = await client.query("pools/list")
    return hosts + hosts_to_come(pools)


class PartitionTimes(NamedTuple):
    """A partition's time limits; 0: none."""

    default_s: int = 0
    max_s: int = 0


async def read_partitions(client: Client) -> tuple[list[Host], dict[str, PartitionTimes]]:
    """Return the cluster's hosts, and the time limits of the partitions that have any."""
    rows = await client.query("time-limits", {"scope": "partition"})
    times = {row["name"]: PartitionTimes(row["default_ms"] // 1_000, row["max_ms"] // 1_000) for row in rows}
    return await read_hosts(client), times


async def ask_time_limit_s(
    client: Client, asked_s: int | None, partition: str, *, role: str = "*", framework_id: str = ""
) -> int:
    """Return the time limit of a new job in `role`, or of the job `framework_id`. None asks for the default. Raises
    InvalidInput if it is too long."""
    asked_ms = None if asked_s is None else asked_s * 1_000
    partitions = tuple(partition.split(","))
    request = TimeRequest(Needs(Role(role), Resources()), asked_ms, partitions, FrameworkId(framework_id))
    try:
        limit_ms = await ask_time_limit(client, request)
    except InvalidInput as error:
        raise InvalidInput(f"Requested time limit is invalid: {error}") from None
    return (limit_ms or asked_ms or 0) // 1_000


class Identity(NamedTuple):
    """The identity of a Slurm command's caller, as the cluster knows it, with the accounts that the caller may use."""

    principal: str
    accounts: list[str]
    """The roles that `--account` can choose, the default first: the user's own, or else all that are in use."""

    @property
    def name(self) -> str:
        """As `SlurmJobRow.user`."""
        return self.principal if is_personal(self.principal) else user_name()


async def read_identity(client: Client) -> Identity:
    """Ask the leader whose key this is."""
    (access,) = await client.query("access")
    roles: list[str] = []
    if access["enforced"]:
        for rule in access["rules"]:
            if access["asker"] in (rule["name"], *rule.get("members", ())):
                roles += rule.get("roles", ())

    if not roles:
        rows = await client.query("roles")
        roles = ["*", *(row["role"] for row in rows)]
    return Identity(access["asker"], list(dict.fromkeys(roles)))


async def read_jobs(
    client: Client,
    ids: Sequence[JobId] = (),
    age_s: int | None = None,
    runs: bool = False,
    places: bool = False,
    sandboxes: bool = False,
    own: bool = False,
) -> list[SlurmJobRow]:
    """Return the jobs, oldest first. `age_s` leaves out those that ended earlier; `runs` asks for ended tasks too,
    `places` for the queue, and `sandboxes` for the way to their steps. `own` leaves out the jobs of other keys."""
    jobs = [job async for page in read_job_pages(client, ids, age_s, runs, places, sandboxes, own) for job in page]
    return sorted(newest_of(jobs), key=lambda job: job.number)


async def read_job_pages(
    client: Client,
    ids: Sequence[JobId] = (),
    age_s: int | None = None,
    runs: bool = False,
    places: bool = False,
    sandboxes: bool = False,
    own: bool = False,
) -> AsyncIterator[list[SlurmJobRow]]:
    """Like `read_jobs`, but page by page and in no order. A job may be in several pages; see `newest_of`. The jobs that
    `ids` name come as one page."""
    match = {}
    if 0 < len(ids) < MAX_QUERIED_IDS:
        match["ids"] = ",".join(str(job_id.number) for job_id in ids)
    if age_s is not None:
        match["age_s"] = str(age_s if ids else min(age_s, MIN_JOB_AGE_S))
    if runs:
        match["ended_tasks"] = ""
    if sandboxes:
        match["sandboxes"] = ""
    if places:
        match["queue"] = ""
    if own:
        match["own"] = ""

    jobs = list(jobs_of(await client.query(QUERY, match)))
    if age_s is not None and age_s <= MIN_JOB_AGE_S:
        yield await _complete(client, jobs, match)
        return

    if ids:
        yield await _complete(client, await ended.add_named_jobs(client, jobs, ids, age_s, match), match)
        return

    yield await _complete(client, jobs, match)
    async for page in ended.read_ended_pages(client, age_s, match):
        yield await _complete(client, page, match)


async def _complete(client: Client, jobs: list[SlurmJobRow], match: dict[str, str]) -> list[SlurmJobRow]:
    """Return the jobs with the logs that the registry has dropped, and warn of those that are too large."""
    if "ended_tasks" in match and any(job.has_dropped_log for job in jobs):
        jobs = await restore_dropped_logs(client, jobs, match)

    for job in jobs:
        if job.lacks_log:
            warning = f"job {job.number} is too large to tell its states; see: {command('tasks', job.number)}"
            print(f"warning: {warning}", file=sys.stderr)
    return jobs


def entries_of(jobs: Sequence[SlurmJobRow], ids: Sequence[JobId]) -> list[ListingEntry]:
    """Return the entries that `ids` name; without ids, all."""
    if not ids:
        return [entry for job in jobs for entry in job.entries]

    whole_jobs = {job_id.number for job_id in ids if job_id.indexes is None}
    distinct_ids = dict.fromkeys(ids)
    entries = []
    for job in jobs:
        if job.number in whole_jobs:
            entries += job.entries
        elif job.request.array:
            for job_id in distinct_ids:
                entries += job_id.select(job)
    return entries


async def instruct(client: Client, job: SlurmJobRow, instruction: AnyInstruction) -> None:
    """Instruct a job's scheduler, and wait for one that is starting. Raises InvalidInput, Unavailable."""
    try:
        await job_requests.instruct(client, job.framework_id, instruction)
    except job_requests.JobEnded:
        raise NotFound(f"job {job.number}: Job has already finished") from None


async def running_tasks(client: Client, framework_id: str, instances: Sequence[str]) -> list[TaskRow]:
    """Wait until these instances of a job run, and return their rows of the query `tasks`. Raises NotFound if the job
    ends first."""
    pause_s = 0.01
    while True:
        rows = await client.query("tasks", {"framework_id": framework_id, "state": "RUNNING"})
        running = {instance_of(row["task_id"]): row for row in rows}
        if all(instance in running for instance in instances):
            return [running[instance] for instance in instances]

        job = await client.wait_for(framework_id, "over", 0)
        if job is None:
            raise NotFound("Job allocation has been revoked: it is not known")
        if has_ended(job):
            raise NotFound(f"Job allocation has been revoked: {job.get('outcome')}")

        pause_s = min(1.0, pause_s * 1.2)
        await client.sleep(pause_s)


def signal_number(name: str) -> int:
    """Return the number of `USR1`, `SIGUSR1` or `10`. Raises BadOption."""
    with contextlib.suppress(InvalidInput):
        number = job_requests.signal_number(name)
        if number < 64:  # in a job's FIFO, the two high bits of the byte say whom the signal is for
            return number
    raise BadOption(f"Unknown job signal: {name}; give a name such as USR1, or a number below 64")


def unix_time_s(text: str, is_future: bool = False) -> int:
    """Return a time as Slurm's options take it. With `is_future`, a time of day is the next one. Raises BadOption."""
    now = datetime.now().replace(microsecond=0)
    relative = re.fullmatch(r"now(?:([+-]\d{1,9})([a-z]*?)s?)?", text.lower())
    if relative:
        offset, unit = relative.groups(default="")
        if unit in _UNITS_S:
            return int(now.timestamp()) + int(offset or 0) * _UNITS_S[unit]

    iso = to_iso(text, now.date(), is_future=is_future)
    moment = parse_moment(iso, now, "next" if is_future else "today")
    if moment is not None:
        return int(moment.timestamp())
    raise BadOption(f"Invalid time specification {text!r}; write 2030-01-31[T22:00[:00]], 22:00 or now+2hours")


def refuse_words(words: Sequence[str]) -> None:
    """Raise InvalidInput if a command that takes only options got other words."""
    if words:
        raise InvalidInput(f"Unknown arguments: {' '.join(words)}")
