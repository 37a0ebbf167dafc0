"""Commands for work that has begun: wait, cancel, kill, and those that change a batch."""

from __future__ import annotations

import contextlib
import math
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from typer import Argument, BadParameter, Option

from ...features.job_client.shell.jobs import instruct
from ...features.jobs.shell.lookup import label, latest_run, runs_of
from ...features.jobs.shell.names import find_job, find_task, resolve
from ...features.jobs.shell.orders import move_to_top
from ...features.jobs.shell.tasks import JobTarget, chosen_tasks
from ...features.jobs.summary import RESTORE_ADVICE, away_s, away_text, has_ended, is_over, kind_of, state_of
from ...protocol.durations import FAILOVER_TIMEOUT_S
from ...protocol.errors import InvalidInput, NotFound, Unavailable
from ...protocol.ids import FrameworkId
from ...protocol.messages.clients import KillByOperator, ReleaseRestored
from ...protocol.messages.jobs import OUTPUT_LABEL
from ...protocol.messages.scheduler import Teardown
from ...protocol.task_state import CANCELLED, HELD_BY_RESTORE
from ...runtime.client import Client
from ...runtime.connection import Connection, new_id
from ...runtime.moments import unix_time_s
from ...runtime.progress import Activity, activity
from ...runtime.standard_streams import say
from .exit_status import Exit
from .options import CLUSTER, FailoverTimeout, OfJob, number_option, seconds, seconds_option
from .output import fail, note, printable
from .views.columns import REPORT_AWAY_S, ends_in, progress_of

if TYPE_CHECKING:
    from ...protocol.rows import JsonObject
    from ...protocol.rows.jobs import JobRow


CANCEL_S = 30.0
"""How long `cancel` waits for the tasks to stop."""
FETCH_S = 10.0
"""How often `wait` fetches the output files of a batch that still runs."""
LOOK_S = 1.0
"""How often `wait` looks at the progress. The leader tells it at once when the first of its jobs ends."""
REPORT_S = 10.0
"""Without a terminal, `wait` prints its progress after this time, and then at most so often, if it has changed."""


def wait(
    ids: Annotated[
        list[str], Argument(metavar="JOB…", help="Jobs' names, numbers or ids. A cron job means its latest run.")
    ],
    for_s: Annotated[
        float, Option("--for", metavar="DURATION", help="Wait at most this long; 0: no limit.", parser=seconds(0))
    ] = 0.0,
    output_dir: Annotated[
        Path | None,
        Option(
            metavar="DIR",
            help="Fetch output files into this directory, for example on another host than the submitting one.",
        ),
    ] = None,
    failover_timeout_s: FailoverTimeout = FAILOVER_TIMEOUT_S,
    cluster: Connection = CLUSTER,
) -> None:
    """Wait until these jobs have ended; the exit status is 0 when all jobs have finished or were skipped, 1 when a job
    has not, 75 when --for runs out first.

    `wait` fetches the files of --output-file, and those of --stdout and --stderr that tasks could not write themselves;
    it exits with 74 if files are not in their place afterwards.

    If the scheduler of a batch is not running, a line says why and what to do;
    the waiting goes on.
    """
    deadline_s = time.monotonic() + (for_s or math.inf)

    async def find(client: Client) -> list[JobRow]:
        return [await latest_run(client, await find_job(client, word)) for word in ids]

    words = {job["framework_id"]: word for job, word in zip(cluster.ask(find), ids, strict=True)}
    waiting = list(words)
    hold_s = 0.0
    with activity("waiting") as shown:
        watcher = _JobWatcher(shown, output_dir)
        while waiting:
            for framework_id in list(waiting):
                left_s = max(0.0, deadline_s - time.monotonic())
                cluster = cluster._replace(failover_timeout_s=min(failover_timeout_s, left_s))
                job = cluster.ask(partial(_when_over, framework_id=framework_id, limit_s=hold_s))
                hold_s = 0.0  # the others are only looked at

                if framework_id == waiting[0]:
                    watcher.show_progress(job, others=len(waiting) - 1)
                watcher.fetch_output(cluster, job)
                if is_over(job):
                    waiting.remove(framework_id)
                    watcher.report_end(job, words[framework_id])
                else:
                    watcher.report_absence(job)

            if waiting and time.monotonic() > deadline_s:
                names = ", ".join(words[framework_id] for framework_id in waiting)
                fail(f"still running after {for_s:g} s: {names}", Exit.NOT_YET)
            hold_s = min(LOOK_S, deadline_s - time.monotonic())
    raise SystemExit(watcher.exit_status())


class _JobWatcher:
    """What `wait` does each time that it has looked at a job."""

    def __init__(self, shown: Activity, output_dir: Path | None) -> None:
        self._shown = shown
        self._output_dir = output_dir
        self._started_s = time.monotonic()
        self._printed_progress = ""
        self._printed_s = self._started_s
        self._fetched_s: dict[FrameworkId, float] = {}
        self._reported_away: set[FrameworkId] = set()
        self._has_failure = False
        self._has_lost_output = False

    def show_progress(self, job: JobRow, others: int) -> None:
        progress = progress_of(job)
        more = f" (and {others} more)" if others else ""
        self._shown.text = f"{job['name']}{more}: {progress or 'waiting'}"
        self._shown.fraction = getattr(progress, "fraction", None)

        left = ends_in(job)
        if not left:
            return
        self._shown.text += f", about {left} left"

        is_due = progress != self._printed_progress and time.monotonic() - self._printed_s > REPORT_S
        if is_due and not sys.stderr.isatty():
            self._printed_progress = progress
            self._printed_s = time.monotonic()
            note(f"mesos-actor: {self._shown.text}")

    def fetch_output(self, cluster: Connection, job: JobRow) -> None:
        fetched_s = self._fetched_s.get(job["framework_id"], self._started_s)
        is_due = is_over(job) or time.monotonic() - fetched_s > FETCH_S
        if OUTPUT_LABEL not in job["labels"] or not is_due:
            return
        from ...features.job_client.shell.output_files import fetch

        if not cluster.call(partial(fetch, batch=job, output_dir=self._output_dir)):
            self._has_lost_output = True
        self._fetched_s[job["framework_id"]] = time.monotonic()

    def report_end(self, job: JobRow, word: str) -> None:
        outcome = job.get("outcome", "")
        if outcome in ("", "removed"):
            outcome = CANCELLED
        if state_of(job) not in ("finished", "skipped"):
            self._has_failure = True
        say(f"{word} {outcome}")

    def report_absence(self, job: JobRow) -> None:
        """Say that the job's scheduler is away, once for each absence."""
        if away_s(job) < REPORT_AWAY_S:
            self._reported_away.discard(job["framework_id"])
        elif job["framework_id"] not in self._reported_away:
            self._reported_away.add(job["framework_id"])
            note(f"mesos-actor: {away_text(job)}")

    def exit_status(self) -> Exit:
        if self._has_failure:
            return Exit.FAILED
        return Exit.OUTPUT_LOST if self._has_lost_output else Exit.DONE


async def _when_over(client: Client, framework_id: str, limit_s: float) -> JobRow:
    """Return a job as soon as it is over, or as it is after `limit_s`. Raises NotFound, Unavailable."""
    return await client.wait_for(framework_id, "over", limit_s) or await find_job(client, framework_id)


def cancel(
    names: Annotated[list[str], Argument(metavar="JOB…", help="Names, numbers or ids; or instances: render.7.")],
    cluster: Connection = CLUSTER,
) -> None:
    """End jobs for good, with their tasks; a cron job, with its runs. Their output stays for `logs`.

    A cancelled instance of a batch has neither finished nor failed: the other instances go on, and tasks that need its
    success are cancelled too.
    """

    async def find(client: Client) -> list[JobTarget]:
        return [await resolve(client, name, exact=True) for name in names]

    cancelled: list[JobRow] = []
    for target in cluster.ask(find):  # a misspelt name ends nothing
        job = target.job
        if has_ended(job):
            print(printable(f"{label(job)} has ended already: {state_of(job)}"))
        elif target.part:
            _cancel_instance(cluster, target)
        else:
            _cancel_job(cluster, job)
            cancelled.append(job)
    deadline_s = time.monotonic() + CANCEL_S
    for job in cancelled:
        with activity(f"waiting for {label(job)} to end"):
            left_s = deadline_s - time.monotonic()
            last = cluster.ask(partial(_when_over, framework_id=job["framework_id"], limit_s=left_s))
        if not is_over(last):
            print(printable(f"{label(job)} is being cancelled; its tasks are still stopping"))
        elif state_of(last) == "cancelled":
            print(printable(f"{label(job)} is cancelled"))
        else:
            print(printable(f"{label(job)} has ended already: {state_of(last)}"))


def _cancel_job(cluster: Connection, job: JobRow) -> None:
    if kind_of(job) == "service" and job["state"] == "active":
        # Its scheduler takes the copies out of service first. If it will not or cannot, the leader ends them.
        with contextlib.suppress(InvalidInput, Unavailable):
            instruct(cluster, job["framework_id"], {"do": "remove"})
            return
    _tear_down(cluster, job)
    if kind_of(job) != "cron":
        return
    for run in cluster.ask(partial(runs_of, cron_job=job)):
        if not has_ended(run):
            _tear_down(cluster, run)


def _tear_down(cluster: Connection, job: JobRow) -> None:
    with contextlib.suppress(NotFound):  # it has ended since we looked, perhaps by a repetition of this order
        cluster.order(Teardown(job["framework_id"], new_id(), CANCELLED))


def _cancel_instance(cluster: Connection, target: JobTarget) -> None:
    job = target.job
    if kind_of(job) != "batch":
        retire = (
            f"; to have one copy fewer: mesos-actor service retire {target.part}" if kind_of(job) == "service" else ""
        )
        fail(
            f"{target.part} is a task of {label(job)}, which is not a batch; end the task with: mesos-actor kill "
            f"{target.part}, or the job with: mesos-actor cancel {job['number']}{retire}",
            Exit.WRONG_USE,
        )
    shown = instruct(cluster, job["framework_id"], {"do": "cancel", "task": target.part})
    told = {"cancelling": "is ended for good", "cancelled": "is not run any more"}
    print(printable(f"{label(job)}: {shown['instance']} {told.get(shown['state'], 'has ended already')}"))


Batches = Annotated[list[str], Argument(metavar="JOB…", help="Names, numbers or ids of submitted batches.")]


def hold(names: Batches, cluster: Connection = CLUSTER) -> None:
    """Let batches start no more tasks until `release`. Running tasks go on; `requeue` then stops them too."""
    _update(cluster, names, {"hold": True}, "held")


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
        instruct(cluster, job["framework_id"], {"do": "update", "hold": False})
        if job.get("paused") == HELD_BY_RESTORE:
            still_held.append(f"{label(job)} is still {RESTORE_ADVICE}")
        else:
            print(printable(f"{label(job)} is released"))
    if still_held:
        fail(". ".join(still_held), Exit.WRONG_USE)


def _release_restored(cluster: Connection) -> None:
    jobs = cluster.ask(lambda client: client.query("frameworks"))
    cluster.order(ReleaseRestored(new_id()))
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
    """Change submitted batches, with all their groups. --nice and --top stop nothing that runs; --priority may."""
    changes = {
        "time_limit": time_limit,
        "priority": priority,
        "nice": nice,
        "max_running": max_running,
        "start_at": None if start_at is None else unix_time_s(start_at, "--start-at"),
    }
    given = {key: value for key, value in changes.items() if value is not None}
    if not (given or top):
        raise BadParameter("say what to change: --time-limit, --priority, --nice, --top, --max-running or --start-at")
    if top and nice is not None:
        raise BadParameter("--top chooses the nice value; give only one of --top and --nice")

    if given:
        _update(cluster, names, given, "updated")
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
    for target in _batches(cluster, names):
        tasks = [task["task_id"] for task in cluster.ask(partial(chosen_tasks, target=target, must_run=True))]
        instruct(cluster, target.job["framework_id"], {"do": "requeue", "tasks": tasks})
        print(printable(f"{target.part or label(target.job)} is requeued"))


def _check_time_limit(cluster: Connection, job: JobRow, text: str) -> None:
    """Raise InvalidInput if the operator does not allow this limit for all groups of the batch."""
    from msgspec.structs import replace

    from ...features.job_client.shell.jobs import read
    from ...features.jobs.shell.time_limits import ask_time_limit
    from ...features.jobs.specs.jobs import batch_spec
    from ...protocol.durations import duration_ms
    from ...protocol.ids import Role
    from ...protocol.messages.clients import Needs, TimeRequest
    from ...protocol.resources.bundle import Resources

    # A task that needs nothing finds out whether there are limits at all, without reading the definition.
    limit_ms = duration_ms(text, "time_limit")
    request = TimeRequest(Needs(Role(job["roles"][0]), Resources()), limit_ms, framework_id=job["framework_id"])
    if cluster.ask(partial(ask_time_limit, request=replace(request, limit_ms=1))) is None:
        return

    submission, _ = read(cluster, job["framework_id"])
    spec = batch_spec(submission.spec)
    for needs in dict.fromkeys(group.time_request(spec.role).needs for group in spec.task):
        cluster.ask(partial(ask_time_limit, request=replace(request, needs=needs)))


def _update(cluster: Connection, names: list[str], changes: JsonObject, told: str) -> None:
    for job in _whole_batches(cluster, names, told):
        if "time_limit" in changes and "job" in job:
            _check_time_limit(cluster, job, changes["time_limit"])
        instruct(cluster, job["framework_id"], {"do": "update", **changes})
        print(printable(f"{label(job)} is {told}"))


def _whole_batches(cluster: Connection, names: list[str], told: str) -> list[JobRow]:
    targets = _batches(cluster, names)
    for job, part in targets:
        if part:
            fail(f"{part} is one task, and only a whole batch can be {told}; give {job['number']}", Exit.WRONG_USE)
    return [target.job for target in targets]


def _batches(cluster: Connection, names: list[str]) -> list[JobTarget]:
    targets = [cluster.ask(partial(resolve, word=name, exact=True)) for name in names]
    for job, _ in targets:
        if has_ended(job):
            fail(f"{label(job)} has ended; see: mesos-actor submit --again {job['number']}", Exit.WRONG_USE)
        if job.get("job", {}).get("kind") != "batch":
            fail(f"{label(job)} is not a batch that `submit` has started; see: mesos-actor jobs", Exit.WRONG_USE)
    return targets


def kill(
    task: Annotated[str, Argument(metavar="TASK", help="A task's id, or an instance or a copy: web.0.")],
    job: OfJob = "",
    for_good: Annotated[
        bool,
        Option(
            "--for-good",
            help="Do not retry the task after killing it. If the task has not started yet, also give --job.",
        ),
    ] = False,
    grace: Annotated[
        float | None, seconds_option("The time from SIGTERM to SIGKILL. Default: the task's kill_grace.", 0)
    ] = None,
    cluster: Connection = CLUSTER,
) -> None:
    """End one task. The task's job may start a replacement; to end a job, use cancel.

    A batch runs the task again. A gang runs again as a whole.
    """
    if for_good and grace is not None:
        raise BadParameter("--for-good ends a task with its own kill_grace; leave --grace out")
    target = cluster.ask(lambda client: resolve(client, task, job, exact=True))
    if not target.part:
        fail(
            f"{task!r} is a job; end it with: mesos-actor cancel {task}; or see: mesos-actor tasks {task}",
            Exit.WRONG_USE,
        )
    if for_good:
        _cancel_instance(cluster, target)
        return
    found = cluster.ask(lambda client: find_task(client, target.part, target.job["framework_id"], must_run=True))
    grace_ms = -1 if grace is None else round(grace * 1000)
    cluster.order(
        KillByOperator(new_id(), task_id=found["task_id"], framework_id=found["framework_id"], grace_ms=grace_ms)
    )
    print(printable(f"killing {found['task_id']}"))
