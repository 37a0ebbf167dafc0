"""Resolves a name, number or id from the command line to a job or a task, for every command that takes one.

A word is a job's id or number; a job's whole name, or `NAME.ROLE`; an instance, `web.0`; or the id of a task. Of
several jobs of one name, it means the live one, or else the newest. An instance means its latest attempt; the first,
whose id is the instance's name, is `web.0.0`. Among colleagues' jobs, a word means the asker's own, however old. The
same holds for their instances, and `12.0` is the instance 0 of job 12. If a name or a number leads to somebody else's
job, a notice says whose it is.

Nothing is guessed, since `wait train && deploy` must not act on `train-small`. A word that can be read in two ways is
refused, as `12` is if another job has that name. A colleague's choice of names cannot block the asker's own jobs.
"""

import re
from collections.abc import Sequence
lazy import difflib

from mesos_actor.features.job_client.shell.finding.lookup import (
    attempts_of,
    distinct,
    explain_forgotten,
    label,
    latest_run,
    read_ended_jobs,
    read_forgotten,
    read_history,
)
from mesos_actor.features.job_client.shell.finding.tasks import (
    JobTarget,
    chosen_tasks,
    newest_tasks,
    task_from_history,
    tasks_of,
)
from mesos_actor.features.jobs.summary import (
    AGAIN_LABEL,
    CRON_LABEL,
    has_ended,
    instance_of,
    is_rerun,
    kind_of,
    state_of,
)
from mesos_actor.protocol.errors import InvalidInput, NotFound
from mesos_actor.protocol.ids import id_number, plain_name, qualified_name
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_CHOICES = 8
"""How many candidates an error lists."""
MAX_RECENT = 50
"""The most ended jobs that are compared with a name, or with a mistyped name."""
_JOB_ID = re.compile(r"[0-9a-f]{16}-[0-9]+-[0-9a-f]+")


def _listed(names: Sequence[str]) -> str:
    return ", ".join(names[:MAX_CHOICES]) + (", ..." if len(names) > MAX_CHOICES else "")


def agents_named(agents: Sequence[HostRow], name: str) -> list[HostRow]:
    """Return the agents with this id or host name. Names are used again, so a name means those most alive."""
    named = [row for row in agents if name == row["agent_id"] or name.lower() == row["hostname"].lower()]
    present = [row for row in named if row["state"] not in ("unreachable", "gone")]
    addresses = {row["address"] for row in present if row["state"] == "active"}
    present = [row for row in present if row["state"] == "active" or row["address"] not in addresses]
    return present or [row for row in named if row["state"] != "gone"] or named


# -- jobs -----------------------------------------------------------------------------------------------------------


def job_id(cluster: Connection, word: str) -> str:
    """Return the id of the job that `word` means; "" for "". Raises like `find_job`."""
    return word and str(cluster.ask(lambda client: find_job(client, word))["framework_id"])


def id_if_number(cluster: Connection, word: str) -> str:
    """Return the id of the job with this number, and any other word as it is. Raises like `find_job`."""
    return job_id(cluster, word) if word.isdecimal() else word


async def find_job(client: Client, word: str, kind: str = "") -> JobRow:
    """Return the job that `word` means, among those of `kind` if that is given. Raises NotFound if there is none, and
    InvalidInput if it could mean several."""
    for search in (_by_id, _by_name, _in_history):
        if found := [job for job in await search(client, word) if kind in ("", kind_of(job))]:
            return await _choose_job(client, word, found, kind=kind)
    raise await _not_found(client, word, {"": "job", "cron": "cron job"}.get(kind, kind))


async def find_numbered_job(client: Client, number: int) -> JobRow:
    """Return the job with this number, whatever other jobs are named. Raises NotFound."""
    if jobs := await _by_id(client, str(number)):
        if jobs[0]["principal"] != await _read_asker(client) and not _are_one_shared_job(jobs):
            _tell_whose(jobs[0])
        return jobs[0]
    raise await _not_found(client, str(number), "job")


async def find_live_job(client: Client, word: str, kind: str) -> JobRow:
    """Like `find_job`, but raises NotFound for a job that has ended."""
    if has_ended(job := await find_job(client, word, kind)):
        raise NotFound(f"{label(job)} is {state_of(job)}; start it again with: mesos-actor apply FILE")
    return job


async def _choose_job(client: Client, word: str, jobs: Sequence[JobRow], suffix: str = "", kind: str = "") -> JobRow:
    """Like `the_only`, but the asker's own jobs come first, even if they have ended: a repeated `cancel` or rsync must
    not reach a colleague's job."""
    if word == jobs[0]["framework_id"]:  # commands look a job up by its id again and again
        return jobs[0]

    asker = await _read_asker(client)
    own = [job for job in jobs if job["principal"] == asker]
    if word.isdecimal():
        await _refuse_namesakes(client, jobs[0], asker, suffix)
    elif not own:
        own = [job for job in await _own_jobs_of_name(client, word, jobs[0], asker) if kind in ("", kind_of(job))]
    if len({job["name"].lower() for job in own or jobs}) > 1:  # the job `a.b`, and the job `a` of the role `b`
        raise _ambiguous(word, list({job["name"]: job for job in own or jobs}.values()), suffix)
    if _are_one_shared_job([*jobs, *own]):
        return the_only(word, jobs, suffix)

    job = the_only(word, own or jobs, suffix)
    if not own:
        _tell_whose(job)
    return job


async def _read_asker(client: Client) -> str:
    (access,) = await client.query("access")
    return str(access["asker"])


def _tell_whose(job: JobRow) -> None:
    tell(f"{label(job)} is a job of {job['principal']}")


async def _refuse_namesakes(client: Client, numbered: JobRow, asker: str, suffix: str) -> None:
    """Raise InvalidInput if the number of this job is also the name of another job that the asker may mean."""
    word = str(numbered["number"])
    named = await client.query("frameworks", {"name": word})
    if numbered["principal"] == asker:
        named = [job for job in named if job["principal"] == asker]
    named = named or await read_ended_jobs(client, {"name": word, "owner": asker}, 1)
    if others := [job for job in named if job["number"] != numbered["number"]]:
        raise _ambiguous(word, [numbered, *others], suffix)


def _ambiguous(word: str, jobs: Sequence[JobRow], suffix: str = "") -> InvalidInput:
    # A number would not do, because it may be the name of yet another job.
    choices = [f"{job['framework_id']}{suffix} for {label(job)}" for job in jobs]
    return InvalidInput(f"{word!r} can mean {len(jobs)} jobs; say which by its id: {_listed(choices)}")


async def _own_jobs_of_name(client: Client, word: str, other: JobRow, asker: str) -> list[JobRow]:
    """Return the asker's ended jobs that `word` means as well as it means the job `other`."""
    jobs = await read_ended_jobs(client, {"name": other["name"], "owner": asker}, MAX_RECENT)
    return [job for job in jobs if word.lower() in _lower_names(job)]


def _are_one_shared_job(jobs: Sequence[JobRow]) -> bool:
    """Whether these jobs are all one service or cron job of one role. The name of a service or a cron job belongs to
    its role, whichever member has applied the file.
    """
    roles = {tuple(job["roles"]) for job in jobs}
    return len(roles) == 1 and all(kind_of(job) in ("service", "cron") or CRON_LABEL in job["labels"] for job in jobs)


def the_only(word: str, jobs: Sequence[JobRow], suffix: str = "") -> JobRow:
    """Return the one live job among `jobs`, or else the newest. A cron job stands for its runs. Raises InvalidInput,
    whose choices end with `suffix`."""
    ids = {job["framework_id"] for job in jobs if not has_ended(job)}
    live = [job for job in jobs if job["framework_id"] in ids and job["labels"].get(CRON_LABEL) not in ids]
    live = _one_attempt_each(live, jobs)
    if len(live) < 2:
        return live[0] if live else max(jobs, key=lambda job: job["number"])
    names = sorted({qualified_name(job["name"], job["roles"]) for job in live})
    if len(set(map(str.lower, names))) < len(live):  # ssh cannot tell names apart by their case
        names = [str(job["number"]) for job in live]
    choices = [name + suffix for name in names]
    raise InvalidInput(f"{len(live)} jobs are named {word!r}; say which: {_listed(choices)}; see: mesos-actor jobs")


def _one_attempt_each(live: Sequence[JobRow], known: Sequence[JobRow]) -> list[JobRow]:
    """Several attempts of one job may be live. The newest stands for them."""
    by_id: dict[str, JobRow] = {job["framework_id"]: job for job in known}
    newest = {}
    for job in sorted(live, key=lambda job: job["number"]):
        first = job
        while (earlier := by_id.get(first["labels"].get(AGAIN_LABEL, ""))) and is_rerun(first, earlier):
            first = earlier
        newest[first["framework_id"]] = job
    return list(newest.values())


async def _by_id(client: Client, word: str) -> list[JobRow]:
    return await client.query("frameworks", {"number" if word.isdecimal() else "framework_id": word})


async def _by_name(client: Client, word: str) -> list[JobRow]:
    if word.isdecimal():
        return []
    name = word.rpartition(".")[0]
    found = await client.query("frameworks", {"name": name}) if name else []
    found = [job for job in found if qualified_name(name, job["roles"]) == word]
    return found + await client.query("frameworks", {"name": word})


async def _in_history(client: Client, word: str) -> list[JobRow]:
    """Like `_by_name`, for the jobs that ended too long ago for the query `frameworks`."""
    if word.isdecimal():
        return []
    name = word.rpartition(".")[0]
    found = await _ended_with_name(client, name)
    found = [job for job in found if qualified_name(name, job["roles"]) == word]
    return found + await _ended_with_name(client, word)


async def _ended_with_name(client: Client, name: str) -> list[JobRow]:
    return await read_ended_jobs(client, {"name": name}, MAX_RECENT) if name else []


async def _recent_jobs(client: Client) -> list[JobRow]:
    return distinct([*await client.query("frameworks"), *await read_ended_jobs(client, {}, MAX_RECENT)])


async def _not_found(client: Client, word: str, what: str) -> NotFound:
    job_word = word.partition(".")[0]
    number = int(job_word) if job_word.isdecimal() else id_number(job_word)
    is_numbered = job_word.isdecimal() or _JOB_ID.fullmatch(job_word)
    is_unknown = is_numbered and not await _by_id(client, job_word)  # else it is a job of another kind
    if is_unknown and (reason := explain_forgotten(await read_forgotten(client), number)):
        return NotFound(reason)

    recent = await _recent_jobs(client)
    if is_unknown and (numbers := [str(job["number"]) for job in recent if job["name"] == job_word]):
        return NotFound(
            f"there is no job number {job_word}; for a job of that name, give its number: {_listed(numbers)}"
        )

    names = {job["name"] for job in recent} - {word}
    plain = plain_name(word, word)  # `sbatch -J 'a b'` makes the job `a-b`
    if meant := sorted(name for name in names if word and (name.startswith(word) or name == plain)):
        choices = _listed([repr(name) for name in meant])
        return NotFound(f"there is no {what} {word!r}; if you mean {choices}, write its whole name, or its number")

    near = "".join(f"did you mean {name!r}? Or " for name in difflib.get_close_matches(word, names, 1, 0.7))
    return NotFound(f"there is no {what} {word!r}; {near}see: mesos-actor jobs --all")


# -- tasks ----------------------------------------------------------------------------------------------------------


async def resolve(client: Client, word: str, job_word: str = "") -> JobTarget:
    """Return the job or the task that `word` means; with `job_word`, a task of that job. Raises like `find_job`."""
    if job_word:
        return JobTarget(await latest_run(client, await find_job(client, job_word)), word)
    if jobs := await _by_id(client, word):
        return JobTarget(await _choose_job(client, word, jobs))
    tasks = await client.query("tasks", {"task_id": word})
    first_id = word.removesuffix(".0") if word == f"{instance_of(word)}.0" else word
    live = [task for task in tasks if task["state"] not in TERMINAL]
    target = await _by_job_name(client, word, tasks)
    if target and word.rpartition(".")[0] == str(target.job["number"]):
        return target
    if target:  # the choice among the jobs of that name is made
        own_id = "" if target.part else target.job["framework_id"]
        live = [task for task in live if task["framework_name"] != target.job["name"] or task["framework_id"] == own_id]
    if target and not target.part:
        others = [task for task in tasks if task["framework_name"] != target.job["name"]]
        if others:
            return await _choose_job_or_task(client, word, target.job, others)
    if len(live) > 1:
        numbers = _listed([str(id_number(task["framework_id"])) for task in live])
        raise InvalidInput(f"{len(live)} jobs have a task {word!r}; say which with --job: {numbers}")
    if target and live and target.part:
        numbers = f"{target.job['number']} or {id_number(live[0]['framework_id'])}"
        raise InvalidInput(
            f"{word!r} is an instance of {label(target.job)} and a task of another job; add --job {numbers}"
        )
    if target and not live:
        return target
    if target and live[0]["framework_id"] == target.job["framework_id"]:
        return JobTarget(target.job, word)
    if not live and (jobs := await _in_history(client, word)):
        return JobTarget(await _choose_job(client, word, jobs))

    tasks = live or tasks
    if not tasks and first_id != word:  # the history hears of a task later than the leader does
        tasks = await client.query("tasks", {"task_id": first_id})
    if not tasks and "," not in word:
        tasks = [task_from_history(past, {}) for past in await read_history(client, "tasks", {"task_id": first_id}, 1)]
    if not tasks:
        raise await _not_found(client, word, "job or task")
    task = max(tasks, key=lambda task: task["launched_us"])
    return JobTarget(await find_numbered_job(client, id_number(task["framework_id"])), word)


async def _choose_job_or_task(client: Client, word: str, named: JobRow, tasks: Sequence[TaskRow]) -> JobTarget:
    """Choose between the job whose name is `word`, and other jobs' tasks with that id. Raises InvalidInput unless just
    one of them is the asker's."""
    asker = await _read_asker(client)
    targets = [JobTarget(named)]
    for framework_id in dict.fromkeys(task["framework_id"] for task in tasks):
        targets += [JobTarget(job, word) for job in await _by_id(client, framework_id)]

    targets = [target for target in targets if target.job["principal"] == asker] or targets
    if len(targets) == 1:
        return targets[0]
    choices = [
        f"--job {job['number']} for its task" if part else f"{job['number']} for the job" for job, part in targets
    ]
    raise InvalidInput(f"{word!r} can mean {len(targets)} jobs or tasks; say which: {_listed(choices)}")


async def _by_job_name(client: Client, word: str, tasks: Sequence[TaskRow]) -> JobTarget | None:
    """The job with this name, or its instance `NAME.INDEX`, unless that is only known as a task of another job.
    `tasks` are those whose id is `word`."""
    if jobs := await _by_name(client, word):
        return JobTarget(await _choose_job(client, word, jobs))
    name, _, index = word.rpartition(".")
    if not name or not index.isdecimal():
        return None
    jobs = await _by_id(client, name) or await _by_name(client, name) or await _in_history(client, name)
    if not jobs:
        return None

    job = await latest_run(client, await _choose_job(client, name, jobs, f".{index}"))
    job = (await attempts_of(client, job))[-1]
    if any(task["framework_id"] == job["framework_id"] for task in tasks):
        return JobTarget(job, word)

    usual = JobTarget(job, f"{job['name']}.{index}")
    if await tasks_of(client, usual, most=1):
        return usual

    instances = {instance_of(task["task_id"]) for task in await newest_tasks(client, JobTarget(job))}
    groups = {instance.rpartition(".")[0] for instance in instances}
    part = f"{groups.pop() if len(groups) == 1 else job['name']}.{index}"  # an only group may have any name

    # An instance that has not started is not that of another job with the same name.
    is_other_task = part not in instances and any(task["framework_name"] != job["name"] for task in tasks)
    return None if is_other_task and not name.isdecimal() else JobTarget(job, part)


async def restore_case(client: Client, word: str) -> str:
    """Return a word for the job, instance or task whose name is `word` in any case, or else `word`. Raises
    InvalidInput if it could mean several."""
    jobs = await client.query("frameworks")
    stem, _, index = word.rpartition(".")
    readings = {word: "", stem: f".{index}"} if index.isdecimal() else {word: ""}
    for name, suffix in readings.items():
        named = [job for job in jobs if name.lower() in _lower_names(job)]
        if named and not name.isdecimal():
            job = await _choose_job(client, name, named, suffix)
            return word if job["name"] == name else job["framework_id"] + suffix

    if word.isdecimal() or stem.isdecimal():
        return word
    ids = (task["task_id"] for task in await client.query("tasks") if task["state"] not in TERMINAL)
    spellings = {name for task_id in ids for name in (task_id, instance_of(task_id)) if name.lower() == word.lower()}
    if len(spellings) > 1:
        raise InvalidInput(f"the tasks {_listed(sorted(spellings))} differ only in case; write JOB_NUMBER.INDEX")
    return spellings.pop() if spellings else word


def _lower_names(job: JobRow) -> tuple[str, str]:
    return job["name"].lower(), qualified_name(job["name"], job["roles"]).lower()


async def find_task(client: Client, word: str, job_word: str = "", must_run: bool = False) -> TaskRow:
    """Return the one task that `word` means, which may be a job's only task. Raises NotFound, InvalidInput."""
    tasks = await chosen_tasks(client, await resolve(client, word, job_word), must_run)
    if len(tasks) > 1:
        ids = _listed([task["task_id"] for task in tasks])
        raise InvalidInput(f"{word!r} has {len(tasks)} tasks, and this command takes one; say which: {ids}")
    return tasks[0]
