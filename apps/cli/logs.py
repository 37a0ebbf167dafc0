"""`mesos-actor logs`: the output of a task, or of all tasks of a job, straight from their hosts."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Annotated

from typer import BadParameter, Option

from ...features.job_client.shell.copying import read_pieces
from ...features.jobs.shell.lookup import attempts_of, label, latest_run
from ...features.jobs.shell.names import find_job, resolve
from ...features.jobs.shell.tasks import JobTarget, chosen_tasks, latest_attempts, newest_tasks, tasks_of
from ...features.jobs.summary import has_ended, instance_of, kind_of
from ...protocol.durations import FAILOVER_TIMEOUT_S
from ...protocol.errors import MesosActorError, Unavailable
from ...protocol.messages.history import REQUEUED
from ...protocol.task_state import TERMINAL, TaskState
from ...runtime.agent_client import SandboxClient, check_path, not_started_text
from ...runtime.client import Client
from ...runtime.connection import Connection
from .file_transfer import Filter, output_filter
from .options import CLUSTER, FailoverTimeout, JobOrTask, OfJob, Raw, whole
from .output import note, printable

if TYPE_CHECKING:
    from ...protocol.rows.tasks import TaskRow


MAX_FOLLOWED = 100
"""Tasks that are followed at once. Further ones wait for their turn."""
MAX_LINE_BYTES = 64 << 10
"""A longer line is broken, so that a task without newlines cannot fill the memory."""
LOOK_AGAIN_S = 0.5
FAILURES = ("FAILED", "ERROR")


def logs(
    name: JobOrTask,
    follow: Annotated[bool, Option("--follow", "-f", help="Go on until the job or task has ended.")] = False,
    failed: Annotated[
        bool, Option("--failed", help="Only attempts that failed, including attempts that were retried.")
    ] = False,
    tail: Annotated[
        int | None,
        Option("--tail", "-n", metavar="LINES", help="Only each stream's last lines.", parser=whole(0)),
    ] = None,
    stdout: Annotated[bool, Option("--stdout", help="Only standard output.")] = False,
    stderr: Annotated[bool, Option("--stderr", help="Only standard error, printed on standard output.")] = False,
    file: Annotated[str, Option(help="Print this file instead, given by its path relative to the sandbox.")] = "",
    raw: Raw = False,
    job: OfJob = "",
    failover_timeout_s: FailoverTimeout = FAILOVER_TIMEOUT_S,
    cluster: Connection = CLUSTER,
) -> None:
    """Print the standard output and standard error of a job or a task, running or ended. For a job, this prints the
    latest attempt of every instance or copy, with the task's id before each line; for a cron job, the latest run.

    \b
    Examples:
      mesos-actor logs -f web
      mesos-actor logs --failed --tail 20 render
    """
    check_path(file, "--file")
    if failover_timeout_s != FAILOVER_TIMEOUT_S and not follow:
        raise BadParameter("--failover-timeout is for --follow; without that, use --timeout")
    chosen = [path for path, is_given in (("stdout", stdout), ("stderr", stderr), (file, bool(file))) if is_given]
    descriptors = dict.fromkeys(chosen, 1) or {"stdout": 1, "stderr": 2}

    async def show(client: Client) -> bool:
        target = await resolve(client, name, job)
        attempts = await attempts_of(client, await latest_run(client, target.job))
        target = JobTarget(attempts[-1], target.part)
        client.failover_timeout_s = failover_timeout_s if follow else 0
        async with output_filter(client, target.job["framework_id"], (1, 2), raw) as shown:
            printer = _Printer(client, target, descriptors, shown, failed)
            await (printer.follow(tail) if follow else printer.print_once(tail))
        if not printer.has_printed and printer.is_complete and sys.stderr.isatty():
            what = "has no failed task with output" if failed else "has written nothing"
            note(f"mesos-actor: {target.part or label(target.job)} {what}")
        return printer.is_complete

    raise SystemExit(0 if cluster.call(show) else 1)


def _key_of(task: TaskRow) -> tuple[str, str]:
    """A rerun uses the ids of the tasks before it again."""
    return task["framework_id"], task["task_id"]


class _Printer:
    """Prints files of the target's sandboxes. `descriptors` says for each file where it goes."""

    def __init__(
        self, client: Client, target: JobTarget, descriptors: Mapping[str, int], shown: Filter, only_failed: bool
    ) -> None:
        self._client = client
        self._target = target
        self._only_failed = only_failed
        self._descriptors = descriptors
        self._shown = shown
        self._has_prefixes = False
        #: The hosts that do not answer, so that each is waited for once.
        self._silent: set[str] = set()
        self.has_printed = False
        self.is_complete = True

    def _wanted(self, tasks: Sequence[TaskRow]) -> list[TaskRow]:
        started = [task for task in tasks if task["container_id"]]
        if not self._only_failed:
            return started
        return [task for task in started if task["state"] in FAILURES and task["reason"] != REQUEUED]

    async def print_once(self, tail: int | None) -> None:
        """Print what there is, task after task. Raises NotFound if no task has started."""
        tasks = await (tasks_of if self._only_failed else newest_tasks)(self._client, self._target)
        if not tasks:
            await chosen_tasks(self._client, self._target)
        latest = latest_attempts(tasks)
        if latest and all(task["state"] == TaskState.STAGING and not task["container_id"] for task in latest):
            note(printable(f"mesos-actor: {not_started_text(latest[0]['task_id'])}"))

        tasks = self._wanted(tasks if self._only_failed else latest)
        self._has_prefixes = len(tasks) > 1 or (self._only_failed and not self._target.part)
        for task in tasks:
            for path in self._descriptors:
                await self._print(task, path, tail, follow=False)

    async def follow(self, tail: int | None) -> None:
        """Print what there is, and then all that the target's tasks write, also those that start later."""
        client = self._client
        target = self._target
        job = self._target.job
        tasks = await tasks_of(client, target)
        is_one_task = target.part != instance_of(target.part)
        instances = max(len({instance_of(task["task_id"]) for task in tasks}), job.get("progress", {}).get("wanted", 2))
        self._has_prefixes = not target.part and (len(tasks) > 1 if has_ended(job) else instances > 1)
        wanted = tasks if self._only_failed else latest_attempts(tasks)
        seen = set(map(_key_of, tasks)) - set(map(_key_of, wanted))
        turns = asyncio.Semaphore(MAX_FOLLOWED)
        is_last = has_ended(job)

        async def follow_task(task: TaskRow, tail: int | None) -> None:
            async with turns:
                await asyncio.gather(*(self._print(task, path, tail, follow=True) for path in self._descriptors))

        following: set[asyncio.Task[None]] = set()
        while True:
            for task in self._wanted(tasks):
                if _key_of(task) not in seen:
                    seen.add(_key_of(task))
                    following.add(asyncio.create_task(follow_task(task, tail)))
            is_over = bool(target.part and tasks) and all(task["state"] in TERMINAL for task in tasks)
            if is_over and tasks[-1]["framework_id"] != job["framework_id"]:  # the rerun may have yet to start it
                is_over = tasks[-1]["state"] == TaskState.FINISHED
            if is_last or (is_over and (is_one_task or kind_of(job) != "service")):
                await asyncio.gather(*following)
                return
            await asyncio.sleep(LOOK_AGAIN_S)
            done = {follower for follower in following if follower.done()}
            following -= done
            await asyncio.gather(*done)
            is_last = has_ended(await find_job(client, job["framework_id"]))
            tasks = await tasks_of(client, target, 0 if is_last else None)
            tail = None

    async def _print(self, task: TaskRow, path: str, tail: int | None, follow: bool) -> None:
        """Print one file. If that fails, say why, and go on with the others."""
        if task["agent_id"] in self._silent:
            return
        prefix = f"[{printable(task['task_id'])}] ".encode() if self._has_prefixes else b""
        rest = b""
        try:
            sandbox = SandboxClient(self._client, task)
            if follow:
                await sandbox.await_start()
            start = 0 if tail is None else await sandbox.start_of_last(path, tail)
            async for piece in read_pieces(sandbox, path, start, follow):
                if prefix:
                    *lines, rest = (rest + piece).split(b"\n")
                    if len(rest) > MAX_LINE_BYTES:
                        lines.append(rest)
                        rest = b""
                    piece = b"".join(prefix + line + b"\n" for line in lines)
                self._write(path, piece)
        except MesosActorError as error:
            if not prefix and not follow:
                raise
            if isinstance(error, Unavailable):
                self._silent.add(task["agent_id"])
            self.is_complete = False
            note(f"mesos-actor: {error}")
        if rest:
            self._write(path, prefix + rest + b"\n")

    def _write(self, path: str, data: bytes) -> None:
        descriptor = self._descriptors[path]
        out = (sys.stdout if descriptor == 1 else sys.stderr).buffer
        out.write(self._shown(descriptor, data))
        out.flush()
        self.has_printed |= bool(data)
