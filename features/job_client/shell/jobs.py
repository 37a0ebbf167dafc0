"""Submits a job to the cluster, reads its state, and sends instructions to its scheduler."""

import contextlib
import os
from collections.abc import Mapping, Sequence
from typing import Any, Literal
lazy import asyncio

import msgspec

from mesos_actor.features.jobs.summary import START_TIMEOUT_S, away_text, has_ended, state_of, submitted_kind
from mesos_actor.protocol.environment import FRAMEWORK_ID
from mesos_actor.protocol.errors import InvalidInput, Unavailable
from mesos_actor.protocol.ids import FrameworkId, id_number, qualified_name
from mesos_actor.protocol.messages.jobs import STARTED_BY_LABEL, SubmitJob
from mesos_actor.runtime import client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import activity, tell
lazy from mesos_actor.features.job_client.shell import job_requests
lazy from mesos_actor.features.job_client.shell.finding.lookup import read_log
lazy from mesos_actor.features.jobs.hosting.runner import make_scheduler
lazy from mesos_actor.features.jobs.hosting.submission import Submission, Submittable
lazy from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
lazy from mesos_actor.features.jobs.shell.roles import ask_role
lazy from mesos_actor.features.jobs.specs.differences import differences, top_keys
lazy from mesos_actor.protocol import instructions
lazy from mesos_actor.protocol.messages.clients import TakeOverJob
lazy from mesos_actor.protocol.rows import JsonObject
lazy from mesos_actor.protocol.rows.jobs import Applied, JobRow

_NOUNS = {"batch": "batch", "service": "service", "cron": "cron job"}
ASK_INTERVAL_S = 0.001
"""The pause between the questions of a list, so that thousands do not fill the queues on their way."""


class NameTaken(InvalidInput):
    """The error for a new service or cron job whose name another job has."""


def named(cluster: Connection, name: str) -> list[JobRow]:
    """Return the frameworks that have not ended and have this `NAME.ROLE`, or else this name; all for ""."""

    def live(wanted: str) -> list[JobRow]:
        rows = cluster.query("frameworks", {"name": wanted} if wanted else {})
        return [row for row in rows if not has_ended(row)]

    short = name.rpartition(".")[0]
    rows = [row for row in live(short) if qualified_name(short, row["roles"]) == name] if short else []
    return rows or live(name)


def cron_jobs(cluster: Connection, name: str = "") -> list[JobRow]:
    """Like `named`, for cron jobs."""
    return [row for row in named(cluster, name) if submitted_kind(row) == "cron"]


def with_role(cluster: Connection, data: dict[str, Any], role: str, volume_owner: str = "") -> dict[str, Any]:
    """Return a job's keys with its own role, or else `role`, or else the default. Raises InvalidInput if the first two
    differ."""
    written = data.get("role", role)
    if role not in ("*", written):
        raise InvalidInput(f"--role {role}: the file gives {data['name']} the role {written!r}; leave out one of them")
    return data | {"role": cluster.ask(lambda opened: ask_role(opened, written, volume_owner))}


def is_in_team(job: JobRow, role: str) -> bool:
    """Whether the job has the same top-level role, in which a name is unique."""
    return qualified_name("", job["roles"]) == qualified_name("", [role])


def owners_job(job: JobRow | None) -> str:
    """Return the id of the job if it keeps its owner when this user changes it; or else an empty text."""
    return "" if job is None or job.get("can_take_over") else job["framework_id"]


def take_over(cluster: Connection, job: JobRow) -> None:
    """Become the owner of the job if its owner has left the team. Apply a definition first, so that the former owner's
    does not start with your rights. Raises InvalidInput, Unavailable."""
    if job.get("can_take_over"):
        cluster.request(TakeOverJob(client.new_id(), FrameworkId(job["framework_id"])))
        tell(f"you have taken {job['name']} over from {job['principal']}, who has left the team")


def submit(
    cluster: Connection,
    submission: Submission,
    operation_id: str = "",
    scheduler: Submittable | None = None,
    kept: Mapping[str, bytes] | None = None,
) -> str:
    """Create a job and return its id (see Submission.message). Giving the submission's `scheduler` saves loading all
    kinds. Raises NameTaken if a service or cron job of this name exists, InvalidInput, and Unavailable."""
    if scheduler is None:
        scheduler = make_scheduler(CronSchedule, submission)
    if FRAMEWORK_ID in os.environ:
        labels = submission.labels | {STARTED_BY_LABEL: os.environ[FRAMEWORK_ID]}
        submission = msgspec.structs.replace(submission, labels=labels)

    message = submission.message(operation_id or client.new_id(), scheduler, kept=kept)
    job, exists = cluster.ask(lambda opened: _submit(opened, message))
    if exists and submission.kind != "batch":
        raise NameTaken(f"the {_NOUNS[submission.kind]} {scheduler.name} exists already")
    return job


async def _submit(opened: client.Client, message: SubmitJob) -> tuple[str, bool]:
    result = await opened.request(message)
    job = result.data.decode()
    # The job is stored, so the user needs its id in any case.
    with contextlib.suppress(Unavailable), activity("waiting for the cluster to start the scheduler"):
        if (row := await opened.wait_for(job, "started", START_TIMEOUT_S)) and (text := away_text(row)):
            tell(text)
    return job, result.reason == "exists"


def created(kind: Literal["batch", "service", "cron"], name: str, framework_id: str) -> Applied:
    """Return the record of a new job."""
    number = id_number(framework_id)
    line = f"created the {_NOUNS[kind]} {name} ({number})"
    return {
        "kind": kind,
        "name": name,
        "change": "created",
        "lines": [line],
        "number": number,
        "framework_id": framework_id,
    }


def described(kind: str, job: JobRow) -> str:
    """Return how `apply` speaks of a job: `the service web (3)`."""
    return f"the {_NOUNS[kind]} {job['name']} ({job['number']})"


def changed(kind: Literal["service", "cron"], job: JobRow, before: JsonObject, after: JsonObject) -> Applied:
    """Return the record of what `apply` has done to a job, given its specs before and after."""
    keys = top_keys(differences(before, after))
    what = described(kind, job)
    return {
        "kind": kind,
        "name": job["name"],
        "change": "changed" if keys else "unchanged",
        "lines": [f"changed {what}: {', '.join(keys)}" if keys else f"{what} is unchanged"],
        "number": job["number"],
        "framework_id": job["framework_id"],
    }


def instruct(cluster: Connection, framework_id: str, instruction: msgspec.Struct) -> JsonObject:
    """Send an instruction and return the answer, waiting for a scheduler that is being restarted. Raises InvalidInput
    if the instruction is refused, Unavailable if no scheduler answers."""
    with activity(f"waiting for the scheduler of job {id_number(framework_id)}"):
        return cluster.ask(lambda opened: _instruct(opened, framework_id, instruction))


async def _instruct(opened: client.Client, framework_id: str, instruction: msgspec.Struct) -> JsonObject:
    data = await job_requests.instruct(opened, framework_id, instruction)
    try:
        return msgspec.json.decode(data, type=dict[str, Any])
    except msgspec.DecodeError, ValueError, RecursionError:
        raise InvalidInput(
            f"job {id_number(framework_id)} did not answer with a JSON object; it is no built-in scheduler"
        ) from None


def describe(cluster: Connection, frameworks: Sequence[JobRow]) -> list[JsonObject]:
    """Return each scheduler's answer to `show`, or else a row whose `away` says why there is none.

    No question waits for another's answer.
    """

    async def ask_all(opened: client.Client) -> list[JsonObject]:
        asked: list[asyncio.Task[JsonObject]] = []
        for framework in frameworks:
            asked.append(asyncio.create_task(_describe(opened, framework)))
            await asyncio.sleep(ASK_INTERVAL_S)
        return await asyncio.gather(*asked)

    with activity("waiting for the schedulers"):
        return cluster.call(ask_all) if frameworks else []


async def _describe(opened: client.Client, framework: JobRow) -> JsonObject:
    known = {field: framework[field] for field in ("name", "framework_id")}
    known["state"] = state_of(framework) if framework["state"] == "active" else framework["state"]
    is_starting = framework["state"] == "disconnected" and framework.get("job", {}).get("complete")
    if framework["state"] != "active" and (not is_starting or framework.get("job", {}).get("problem")):
        return known | {"away": away_text(framework)}
    try:
        return await _instruct(opened, framework["framework_id"], instructions.Show())
    except (InvalidInput, Unavailable) as error:  # another principal's job, or one that has just ended
        return known | {"away": f"{framework['name']}: {error}"}


def read(cluster: Connection, framework_id: str) -> tuple[Submission, dict[str, bytes]]:
    """Return the submission and the scheduler's records of a job. Raises InvalidInput, Unavailable."""
    return cluster.ask(lambda opened: read_log(opened, framework_id))
