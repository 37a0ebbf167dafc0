"""The commands of `scontrol` that change jobs: `update`, `hold`, `release`, `requeue` and `requeuehold`.

Each does all that it can, for all jobs of its list. What it has to leave out it names, and then it fails.
"""

import sys
from collections.abc import Sequence
from itertools import groupby

from msgspec.structs import replace

from mesos_actor.features.job_client.shell import job_requests
from mesos_actor.features.jobs.summary import RESTORE_ADVICE, task_id_of
from mesos_actor.features.slurm.known_options.queries import SCONTROL_KEYS
from mesos_actor.features.slurm.listing import COMPLETING, LIVE, PENDING, RUNNING, JobId, ListingEntry, SlurmJobRow
from mesos_actor.features.slurm.options import Options, parse_time_limit, read_count, read_nice
from mesos_actor.features.slurm.request import array_text, runs_of
from mesos_actor.features.slurm.shell import cluster
from mesos_actor.protocol import instructions
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.client import Client
lazy from mesos_actor.features.slurm.shell.continuations import continue_job

_KEYS = {name.lower(): key for name, key in SCONTROL_KEYS.by_name.items()}


def read_keys(settings: Options) -> Options:
    """Return the settings of `update` that have an effect, by the keys' main names in lower case. Raises InvalidInput
    for a key that is unknown or refused, so that a job gets all of an update or nothing."""
    effective = {}
    for written, value in settings.items():
        name = written.rstrip("+-")
        matches = {_KEYS[name]} if name in _KEYS else {key for known, key in _KEYS.items() if known.startswith(name)}
        if len(matches) != 1:
            done = ", ".join(key.name for key in SCONTROL_KEYS.options if key.row.support in ("done", "hint"))
            raise InvalidInput(f"Update of this parameter is not supported: {written}; give one of {done}")

        (key,) = matches
        sign = written.removeprefix(name)
        if key.row.support == "refused":
            raise InvalidInput(f"updating {key.name} is not supported, so nothing is updated; {key.row.note}")
        if sign and key.name != "TimeLimit":
            raise InvalidInput(f"{key.name}{sign}= is not supported; write {key.name}=")
        if sign == "-":
            value = value.zfill(2)  # `-1` would lift the limit
        if key.row.support == "hint":
            print(f"scontrol: warning: {key.name}: {key.row.note}", file=sys.stderr)
        if key.row.support != "harmless":
            effective[key.name.lower()] = sign + value
    return effective


async def change_jobs(
    client: Client, verb: str, entries: Sequence[ListingEntry], settings: Options, only_incomplete: bool
) -> list[str]:
    """Apply the verb to each job of `entries`. Returns a message for each job of which something was left out. With
    `only_incomplete`, a requeue is not meant for tasks that have ended."""
    omissions = []
    for job, group in groupby(entries, lambda entry: entry.job):
        try:
            if verb == "update":
                await _update(client, job, list(group), settings)
            elif verb.startswith("requeue"):
                await _requeue(client, job, list(group), verb, only_incomplete)
            else:
                await _hold(client, job, list(group), verb)
        except InvalidInput as error:
            text = str(error)
            omissions.append(text if f"job {job.number}" in text.lower() else f"job {job.number}: {text}")
    return omissions


def check_whole_live_job(what: str, job: SlurmJobRow, entries: Sequence[ListingEntry]) -> None:
    """Raise InvalidInput unless `entries` are all of a job that has not ended."""
    if job.outcome is None and _is_partial(job, entries):
        raise InvalidInput(f"{what} of single tasks of an array is not supported; give job {job.number} as a whole")
    _check_live(job, entries)


def _check_live(job: SlurmJobRow, entries: Sequence[ListingEntry]) -> None:
    if not any(entry.state in LIVE for entry in entries):
        raise InvalidInput(f"Job has already finished for job {_name(job, entries)}; submit it anew")


def _is_partial(job: SlurmJobRow, entries: Sequence[ListingEntry]) -> bool:
    return len(_indexes(entries)) < len(job.request.indexes())


def _indexes(entries: Sequence[ListingEntry]) -> list[int]:
    return sorted({index for entry in entries for index in entry.indexes})


def _array_text(entries: Sequence[ListingEntry]) -> str:
    return array_text(runs_of(_indexes(entries)))


def _name(job: SlurmJobRow, entries: Sequence[ListingEntry]) -> str:
    return f"{job.number}_[{_array_text(entries)}]" if job.request.array else str(job.number)


async def _hold(client: Client, job: SlurmJobRow, entries: Sequence[ListingEntry], verb: str) -> None:
    check_whole_live_job(verb, job, entries)
    await cluster.instruct(client, job, instructions.Update(hold=verb != "release"))
    if verb == "release" and job.is_held_by_restore:
        raise InvalidInput(f"Job {job.number} is still {RESTORE_ADVICE}")


async def _requeue(
    client: Client, job: SlurmJobRow, entries: Sequence[ListingEntry], verb: str, only_incomplete: bool
) -> None:
    if not job.request.may_requeue:
        raise InvalidInput(f"Requested operation is presently disabled for job {job.number}: it has --no-requeue")

    # The hold comes first, or the job could start again in between.
    if verb == "requeuehold" and job.outcome is None:
        await _hold(client, job, entries, verb)

    running = [entry for entry in entries if entry.state == RUNNING]
    tasks = [task_id_of(instance, entry.attempt) for entry in running for instance in entry.instances]
    if tasks:
        await cluster.instruct(client, job, instructions.Requeue(tuple(tasks)))

    if only_incomplete:
        return

    stopping = [entry for entry in entries if entry.state == COMPLETING]
    ended = [entry for entry in entries if entry.state not in LIVE]
    if job.outcome is None:
        try:
            for entry in ended:
                await job_requests.instruct(client, job.framework_id, instructions.Reopen(entry.array, entry.attempt))
        except job_requests.JobEnded:  # since it was listed, so the tasks need a continuation after all
            nearest = await cluster.read_jobs(client, [JobId(job.number)], runs=True, places=True)
            jobs = [found for found in nearest if found.number == job.number]
            if not jobs:
                raise InvalidInput(f"Job has already finished for job {job.number}; submit it anew") from None
            await _requeue(client, jobs[0], ended, verb, only_incomplete)
    elif any(entry.state == COMPLETING for entry in job.entries):
        stopping = list(entries)
    else:
        await continue_job(client, job, ended, is_held=verb == "requeuehold")

    if stopping:
        raise InvalidInput(
            f"job {_name(job, stopping)} is being stopped, and is not requeued; repeat that after its end"
        )


async def _update(client: Client, job: SlurmJobRow, entries: Sequence[ListingEntry], settings: Options) -> None:
    _check_live(job, entries)
    if settings.keys() - {"comment"}:
        check_whole_live_job("except for Comment, an update", job, entries)

    if "jobname" in settings and job.request.components:
        raise InvalidInput("JobName of a heterogeneous job is not supported, since each component has its own")

    changes = _update_instruction(settings, job)
    if changes.start_at is not None and not any(entry.state == PENDING for entry in entries):
        raise InvalidInput(f"Job is no longer pending execution for job {job.number}; requeue it, then set StartTime")
    if changes.time_limit is not None:
        partition = job.request.partition
        await cluster.ask_time_limit_s(client, int(changes.time_limit), partition, framework_id=job.framework_id)

    # The description comes first, since a shorter time limit may end the job.
    if settings.keys() & {"comment", "jobname"}:
        array = _array_text(entries) if _is_partial(job, entries) else ""
        await cluster.instruct(
            client, job, instructions.Describe(settings.get("jobname"), settings.get("comment"), array)
        )
    if changes.changes():
        await cluster.instruct(client, job, changes)


def _update_instruction(settings: Options, job: SlurmJobRow) -> instructions.Update:
    changes = instructions.Update()
    if "timelimit" in settings:
        changes = replace(changes, time_limit=_new_time_limit_s(settings["timelimit"], job.limit_s))
    if "starttime" in settings:
        changes = replace(changes, start_at=cluster.unix_time_s(settings["starttime"], is_future=True))
    if "nice" in settings:
        changes = replace(changes, nice=read_nice(settings))
    if "arraytaskthrottle" in settings:
        if len(job.request.layout) > 1:
            raise InvalidInput("ArrayTaskThrottle of an array on several nodes is not supported; submit it anew")
        changes = replace(changes, max_running=read_count(settings, "arraytaskthrottle", least=0))
    return changes


def _new_time_limit_s(text: str, present_s: int) -> int:
    """Read a value of TimeLimit. With a sign it changes the present limit, but `-1` means none."""
    if text == "-1" or not text.startswith(("+", "-")):
        return parse_time_limit(text)
    if not present_s:
        raise InvalidInput("the time limit is UNLIMITED, so it cannot be raised or lowered; give the new limit itself")

    change_s = parse_time_limit(text[1:])
    if text.startswith("-"):
        change_s = -change_s
    return max(60, present_s + change_s)  # 0 would lift the limit
