"""Commands for work that has begun: cancel, kill, and those that change a batch."""

from functools import partial
from typing import Annotated

from msgspec.structs import replace
from typer import Argument, BadParameter, Option

from mesos_actor.apps.cli.exit_status import Exit
from mesos_actor.apps.cli.options import CLUSTER, OfJob, number_option, seconds_option
from mesos_actor.apps.cli.output import fail, note, printable
from mesos_actor.features.job_client import answers
from mesos_actor.features.job_client.shell.cancelling import await_cancelled, cancel_job, live_attempts
from mesos_actor.features.job_client.shell.finding.lookup import label
from mesos_actor.features.job_client.shell.finding.names import find_task, resolve
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, chosen_tasks
from mesos_actor.features.job_client.shell.job_requests import move_to_top
from mesos_actor.features.job_client.shell.jobs import instruct, read
from mesos_actor.features.jobs.summary import (
    RESTORE_ADVICE,
    has_ended,
    is_over,
    kind_of,
    state_of,
    submitted_kind,
)
from mesos_actor.protocol import instructions
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.clients import KillByOperator, Needs, ReleaseRestored, TimeRequest
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import HELD_BY_RESTORE
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.connection import Connection, new_id
from mesos_actor.runtime.moments import unix_time_s
lazy from mesos_actor.features.job_client.shell.admitting.time_limits import ask_time_limit
lazy from mesos_actor.features.jobs.specs.jobs import batch_spec
lazy from mesos_actor.protocol.rows.jobs import JobRow


def cancel(
    names: Annotated[list[str], Argument(metavar="JOB…", help="Names, numbers or ids; or instances: render.7.")],
    cluster: Connection = CLUSTER,
) -> None:
    """End jobs for good, with their tasks; a cron job, with its runs. Their output stays for `logs`.

    A cancelled instance of a batch has neither finished nor failed: the other instances go on, and tasks that need its
    success are cancelled too. If several reruns of a batch are live, its name means all, and a rerun's number that one.
    """

    async def find(client: Client) -> list[JobTarget]:
        return [await resolve(client, name) for name in names]

    cancelled: list[JobRow] = []
    for name, target in zip(names, cluster.ask(find), strict=True):  # a misspelt name ends nothing
        attempts = _meant_attempts(cluster, name, target.job)
        if not attempts:
            print(printable(answers.ended_answer(label(target.job), state_of(target.job))))
        elif target.part:
            _cancel_instance(cluster, target)
        else:
            for attempt in attempts:
                cancel_job(cluster, attempt)
            cancelled += attempts

    for job in await_cancelled(cluster, cancelled):
        if is_over(job) and state_of(job) != "cancelled":
            print(printable(answers.ended_answer(label(job), state_of(job))))
        else:
            print(printable(answers.cancel_answer(label(job), is_stopping=not is_over(job))))


def _meant_attempts(cluster: Connection, word: str, job: JobRow) -> list[JobRow]:
    """Return the attempts that a word on the command line means. The number of a live attempt means that attempt alone.
    Any other word means all live attempts of the job.
    """
    if word in (str(job["number"]), job["framework_id"]) and not has_ended(job):
        return [job]
    return live_attempts(cluster, job)


def _cancel_instance(cluster: Connection, target: JobTarget) -> None:
    job = target.job
    if kind_of(job) != "batch":
        number = job["number"]
        kill = command("kill", target.part, "--job", number)
        advice = f"end the task with: {kill}, or the job with: {command('cancel', number)}"
        if kind_of(job) == "service":
            advice += f"; to have one instance fewer: {command('service', 'retire', target.part, '--job', number)}"
        fail(
            f"{target.part} is a task of {label(job)}, which is not a batch; {advice}",
            Exit.WRONG_USE,
        )
    for attempt in live_attempts(cluster, job):
        shown = instruct(cluster, attempt["framework_id"], instructions.Cancel(target.part))
        if shown["state"] in answers.CANCELLED_INSTANCES:
            print(printable(answers.instance_answer(label(attempt), target.part, shown)))
            return
    print(printable(answers.instance_answer(label(job), target.part, {"state": "ended"})))


Batches = Annotated[list[str], Argument(metavar="JOB…", help="Names, numbers or ids of batches.")]


def hold(names: Batches, cluster: Connection = CLUSTER) -> None:
    """Let batches start no more tasks until `release`. Running tasks go on; `requeue` then stops them too."""
    _update(cluster, names, instructions.Update(hold=True), "held")


def release(
    names: Annotated[
        list[str] | None, Argument(metavar="[JOB…]", help="Names, numbers or ids of submitted batches.")
    ] = None,
    restored: Annotated[
        bool,
        Option(
            "--restored",
            help="For operators: release all batches and cron jobs that the restore of a backup holds. "
            "What their owners have held or suspended stays so.",
        ),
    ] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Let held batches start their tasks."""
    if bool(names) == restored:
        raise BadParameter("give either the batches to release, or --restored")
    if not names:
        _release_restored(cluster)
        return

    still_held = []
    for job in _whole_batches(cluster, names, "released"):
        instruct(cluster, job["framework_id"], instructions.Update(hold=False))
        if job.get("paused") == HELD_BY_RESTORE:
            still_held.append(f"{label(job)} is still {RESTORE_ADVICE}")
        else:
            print(printable(f"{label(job)} is released"))
    if still_held:
        fail(". ".join(still_held), Exit.WRONG_USE)


def _release_restored(cluster: Connection) -> None:
    jobs = cluster.ask(lambda client: client.query("frameworks"))
    cluster.request(ReleaseRestored(new_id()))
    for job in jobs:
        if job.get("paused") == HELD_BY_RESTORE:
            print(printable(f"{label(job)} is no longer {HELD_BY_RESTORE}"))
    note("no job is held by a restore now")


def update(
    names: Batches,
    time_limit: Annotated[
        str | None, Option(metavar="TIME", help="The new time limit, also for running tasks; 0: no limit.")
    ] = None,
    priority: Annotated[int | None, Option(metavar="N", help="The new priority, from -1000 to 1000.")] = None,
    max_running: Annotated[
        int | None, number_option("How many instances of each group run at once; 0: as many as fit.", 0)
    ] = None,
    start_at: Annotated[
        str | None, Option(metavar="TIME", help="The earliest start: 22:00, 2030-01-31T22:00, or in 2h; 0: now.")
    ] = None,
    nice: Annotated[int | None, Option(metavar="N", help="Among your jobs, the lower value starts first.")] = None,
    top: Annotated[
        bool, Option("--top", help="Put these batches before your other jobs of the same priority.")
    ] = False,
    cluster: Connection = CLUSTER,
) -> None:
    """Change batches, with all their groups, or a `run`. --nice and --top stop nothing that runs; --priority may."""
    start_s = None if start_at is None else unix_time_s(start_at, "--start-at")
    request = instructions.Update(
        start_at=start_s, priority=priority, nice=nice, time_limit=time_limit, max_running=max_running
    )
    if not (request.changes() or top):
        raise BadParameter("say what to change: --time-limit, --priority, --nice, --top, --max-running or --start-at")
    if top and nice is not None:
        raise BadParameter("--top chooses the nice value; give only one of --top and --nice")

    if request.changes():
        _update(cluster, names, request, "updated")
    if top:
        jobs = _whole_batches(cluster, names, "moved")
        cluster.ask(lambda client: move_to_top(client, [job["framework_id"] for job in jobs]))
        for job in jobs:
            print(printable(f"{label(job)} goes before its owner's other jobs of its priority"))


def requeue(
    names: Annotated[list[str], Argument(metavar="JOB…", help="Submitted batches, or instances: render.7.")],
    cluster: Connection = CLUSTER,
) -> None:
    """Stop the running tasks of batches, and run them again. This uses no retry, whatever the exit status."""
    targets = _batches(cluster, names)
    found = [cluster.ask(partial(chosen_tasks, target=target, must_run=True)) for target in targets]
    for target, running in zip(targets, found, strict=True):
        tasks = [task["task_id"] for task in running if task["framework_id"] == target.job["framework_id"]]
        if not tasks:
            note(f"mesos-actor: {label(target.job)} runs no such task; another attempt of the job does")
            continue
        instruct(cluster, target.job["framework_id"], instructions.Requeue(tuple(tasks)))
        print(printable(f"{target.part or label(target.job)} is requeued"))


def _check_time_limit(cluster: Connection, job: JobRow, text: str) -> None:
    """Raise InvalidInput if the operator does not allow this limit for all groups of the batch."""
    limit_ms = duration_ms(text, "time_limit")
    request = TimeRequest(Needs(Role(job["roles"][0]), Resources()), limit_ms, framework_id=job["framework_id"])
    if not submitted_kind(job):  # a `run` stores no definition, so the leader judges by its demand
        cluster.ask(partial(ask_time_limit, request=request))
        return

    # A task that needs nothing finds out whether there are limits at all, without reading the definition.
    if cluster.ask(partial(ask_time_limit, request=replace(request, limit_ms=1))) is None:
        return

    submission, _ = read(cluster, job["framework_id"])
    spec = batch_spec(submission.spec)
    for needs in dict.fromkeys(group.time_request(spec.role).needs for group in spec.task):
        cluster.ask(partial(ask_time_limit, request=replace(request, needs=needs)))


def _update(cluster: Connection, names: list[str], request: instructions.Update, told: str) -> None:
    for job in _whole_batches(cluster, names, told):
        if request.time_limit is not None:
            _check_time_limit(cluster, job, str(request.time_limit))
        instruct(cluster, job["framework_id"], request)
        print(printable(f"{label(job)} is {told}"))


def _whole_batches(cluster: Connection, names: list[str], told: str) -> list[JobRow]:
    targets = _batches(cluster, names)
    for job, part in targets:
        if part:
            fail(f"{part} is one task, and only a whole batch can be {told}; give {job['number']}", Exit.WRONG_USE)
    return [target.job for target in targets]


def _batches(cluster: Connection, names: list[str]) -> list[JobTarget]:
    targets = []
    for name in names:
        job, part = cluster.ask(partial(resolve, word=name))
        targets += [JobTarget(attempt, part) for attempt in _meant_attempts(cluster, name, job) or [job]]

    for job, _ in targets:
        if has_ended(job):
            verb = ("submit", "--again") if submitted_kind(job) else ("show",)
            fail(f"{label(job)} has ended; see: {command(*verb, job['number'])}", Exit.WRONG_USE)
        if (submitted_kind(job) or kind_of(job)) != "batch":
            fail(
                f"{label(job)} is not a batch that `submit` or `run` has started; see: mesos-actor jobs", Exit.WRONG_USE
            )
    return targets


def kill(
    task: Annotated[str, Argument(metavar="TASK", help="A task's id, or an instance: web.0.")],
    job: OfJob = "",
    for_good: Annotated[
        bool,
        Option(
            "--for-good",
            help="Do not retry the task after killing it. If the task has not started yet, also give --job.",
        ),
    ] = False,
    grace: Annotated[
        float | None, seconds_option("The time from the stop signal to SIGKILL. Default: its kill_grace.", 0)
    ] = None,
    cluster: Connection = CLUSTER,
) -> None:
    """End one task. The task's job may start a replacement; to end a job, use cancel.

    A batch runs the task again. A gang runs again as a whole.
    """
    if for_good and grace is not None:
        raise BadParameter("--for-good ends a task with its own kill_grace; leave --grace out")
    target = cluster.ask(lambda client: resolve(client, task, job))
    if not target.part:
        number = target.job["number"]
        fail(
            f"{task!r} is a job; end it with: {command('cancel', number)}; or see: {command('tasks', number)}",
            Exit.WRONG_USE,
        )
    if for_good:
        _cancel_instance(cluster, target)
        return
    found = cluster.ask(lambda client: find_task(client, target.part, target.job["framework_id"], must_run=True))
    grace_ms = -1 if grace is None else round(grace * 1000)
    cluster.request(
        KillByOperator(new_id(), task_id=found["task_id"], framework_id=found["framework_id"], grace_ms=grace_ms)
    )
    print(printable(answers.kill_answer(found["task_id"])))
