"""Reads the output of a task, or of all tasks of a job, straight from their hosts."""

import asyncio
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Sequence
from typing import NamedTuple
from weakref import WeakValueDictionary

from mesos_actor.actors.file_cursor import dropped_text, truncated_text
from mesos_actor.features.job_client.shell.finding.lookup import attempts_of, label, latest_run
from mesos_actor.features.job_client.shell.finding.names import find_job
from mesos_actor.features.job_client.shell.finding.periods import ran_during, tasks_during
from mesos_actor.features.job_client.shell.finding.tasks import (
    JobTarget,
    chosen_tasks,
    is_live,
    latest_attempts,
    newest_tasks,
    read_hosts,
    tasks_of,
)
from mesos_actor.features.jobs.report.sums import is_failure
from mesos_actor.features.jobs.summary import has_ended, instance_of, kind_of
from mesos_actor.protocol.errors import MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.ids import id_number
from mesos_actor.protocol.messages.containers import STREAMS
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
from mesos_actor.protocol.resources.text import printable_text
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import SandboxClient, not_started_text, read_task
from mesos_actor.runtime.clients.read_ahead import fan_out_reads
from mesos_actor.runtime.fan_out import await_turn
from mesos_actor.runtime.moments import Period
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows.tasks import TaskRow

MAX_READING = 200
"""The most files whose earlier output is requested at once. Any number of files can wait for more."""
MAX_REMEMBERED_FILES = 10_000
"""The most log files whose read positions are remembered, and the most that are tried again if their hosts return."""
MAX_LINE_BYTES = 64 << 10
"""The longest line of a log that is passed on whole. A longer line is broken, so that a task without newlines cannot
fill the memory.
"""
LOOK_AGAIN_S = 0.5
"""The interval at which a job whose logs are followed is asked how many tasks it has."""
MAX_QUIET_LOOKS = 10
"""After so many such looks, the job's tasks are read although their number is as expected."""


def _key_of(task: TaskRow) -> tuple[str, str]:
    """Return a key that is unique across reruns. A rerun uses the ids of the tasks before it again."""
    return task["framework_id"], task["task_id"]


def _sandbox_of(task: TaskRow) -> tuple[str, str]:
    """Return the key of a task's sandbox. The tasks of one executor, such as the calls of a worker, share a sandbox and
    thus their output.
    """
    return task["agent_id"], task["container_id"]


async def newest_attempt(client: Client, target: JobTarget) -> JobTarget:
    """Return the target in its job's latest run and rerun. Raises NotFound for a cron job that has not run."""
    run = await latest_run(client, target.job)
    return JobTarget(run if target.names_attempt() else (await attempts_of(client, run))[-1], target.part)


class _UnreadFile(NamedTuple):
    task: TaskRow
    path: str
    tail: int | None


class LogReader:
    """A reader of a job's logs, which reads the files `paths` in the target's sandboxes, and passes each piece to
    `on_data` after its path. With several tasks, each line begins with its task's id, or for calls with their worker's.

    It reads each instance's latest attempt, or with `period` all tasks that have run then. Lines have no times, so
    those tasks' files are read whole.
    """

    def __init__(
        self,
        client: Client,
        target: JobTarget,
        paths: Sequence[str],
        on_data: Callable[[str, bytes], None],
        only_failed: bool,
        period: Period | None = None,
    ) -> None:
        self._client = client
        self._target = target
        self._only_failed = only_failed
        self._paths = paths
        self._on_data = on_data
        self._period = period
        self._turns = asyncio.Semaphore(MAX_READING)
        self._has_prefixes = False
        #: Whether a prefix also names the job, because runs and reruns use the same ids for their tasks.
        self._names_jobs = False
        #: The hosts that do not answer, so that each is waited for once.
        self._silent: set[str] = set()
        #: How far each file of a sandbox was read; the one that was read last is at the end.
        self._offsets_bytes: OrderedDict[tuple[str, str, str], int] = OrderedDict()
        #: The files that could not be read to their ends.
        self._unread: list[_UnreadFile] = []
        self._has_given_up_files = False
        #: The path and inode of a file outside the sandboxes -> the container for which that file is printed.
        self._printed_for: dict[tuple[str, str], str] = {}
        self.has_output = False

    @property
    def is_complete(self) -> bool:
        """Whether every file was read to its end."""
        return not (self._unread or self._has_given_up_files)

    def _wanted(self, tasks: Sequence[TaskRow]) -> list[TaskRow]:
        started = [task for task in tasks if task["container_id"]]
        if not self._only_failed:
            return started
        return [task for task in started if is_failure(task["state"], task["reason"], task["message"])]

    def _tell_of_earlier_attempts(self, latest: Sequence[TaskRow]) -> None:
        """Notify the user if earlier attempts have output that is not shown. The first attempt of a batch's instance
        has the instance's own name, and later ones have a further number.
        """
        target = self._target
        later = [task["task_id"] for task in latest if task["task_id"] != instance_of(task["task_id"])]
        if later and kind_of(target.job) == "batch" and not target.names_attempt():
            tell(
                f"{instance_of(later[0])} has had earlier attempts, whose output is not shown; "
                f"for their ids, see: {command('tasks', '--all', target.job['number'])}"
            )

    async def read_once(self, tail: int | None) -> None:
        """Read what there is, and pass it on task after task. Raises NotFound if no task has started, unless a period
        is given."""
        if self._period is None:
            tasks = self._wanted(await self._latest_tasks())
        else:
            tasks = self._wanted(await tasks_during(self._client, self._target, self._period))
            self._names_jobs = len({task["framework_id"] for task in tasks}) > 1
            if not tasks:
                what = "no failed task" if self._only_failed else "no task"
                tell(f"{what} of {self._target.part or label(self._target.job)} is known to have run in that period")

        has_several = len(set(map(_sandbox_of, tasks))) > 1
        self._has_prefixes = has_several or (self._only_failed and not self._target.part)
        await self._read_in_order(tasks, tail)

    async def _latest_tasks(self) -> list[TaskRow]:
        tasks = await (tasks_of if self._only_failed else newest_tasks)(self._client, self._target)
        if not tasks:
            await chosen_tasks(self._client, self._target)
        latest = latest_attempts(tasks)
        if latest and all(task["state"] == TaskState.STAGING and not task["container_id"] for task in latest):
            tell(not_started_text(latest[0]["task_id"]))

        if self._only_failed:
            return tasks
        self._tell_of_earlier_attempts(latest)
        return latest

    async def _read_in_order(self, tasks: Sequence[TaskRow], tail: int | None) -> None:
        tasks = list({_sandbox_of(task): task for task in tasks}.values())
        files = [_UnreadFile(task, path, tail) for task in tasks for path in self._paths]
        await fan_out_reads(
            self._client, files, lambda file: (file.task, [file.path]), lambda file: self._read(*file, follow=False)
        )

    async def follow(self, tail: int | None) -> None:
        """Read what there is, and then all that the target's tasks write, also those that start later."""
        client = self._client
        past = [] if self._period is None else await self._read_ended(self._period, tail)
        target = self._target
        job = self._target.job
        tasks = await tasks_of(client, target)
        instances = max(len({instance_of(task["task_id"]) for task in tasks}), job.get("progress", {}).get("wanted", 2))
        self._has_prefixes |= not target.part and (len(tasks) > 1 if has_ended(job) else instances > 1)
        if self._period is not None:
            wanted = [task for task in tasks if ran_during(task, self._period)]
        elif self._only_failed:
            wanted = tasks
        else:
            wanted = latest_attempts(tasks)
            self._tell_of_earlier_attempts(wanted)
        seen = (set(map(_key_of, tasks)) - set(map(_key_of, wanted))) | set(map(_key_of, past))
        readers = WeakValueDictionary[tuple[str, str], asyncio.Lock]()
        is_last = has_ended(job)

        async def follow_task(task: TaskRow, tail: int | None) -> None:
            lock = readers.setdefault(_sandbox_of(task), asyncio.Lock())
            async with lock:
                await asyncio.gather(*(self._read(task, path, tail, follow=True) for path in self._paths))

        following: set[asyncio.Task[None]] = set()
        while True:
            for task in self._wanted(tasks):
                if _key_of(task) not in seen and (is_last or task["state"] != TaskState.STAGING):
                    seen.add(_key_of(task))
                    self._silent.discard(task["agent_id"])  # a host with a new task is back
                    following.add(asyncio.create_task(follow_task(task, tail)))
            is_over = bool(target.part and tasks) and all(task["state"] in TERMINAL for task in tasks)
            if is_over and tasks[-1]["framework_id"] != job["framework_id"]:  # the rerun may have yet to start it
                is_over = tasks[-1]["state"] == TaskState.FINISHED
            if is_last or (is_over and (target.names_attempt() or kind_of(job) != "service")):
                await asyncio.gather(*following)
                if self._unread and not has_ended(job):  # the job was running when we began
                    await self._catch_up(tasks)
                return
            is_last = await self._await_change(following)
            tasks = await tasks_of(client, target, 0 if is_last else None)
            tail = None

    async def _await_change(self, following: set[asyncio.Task[None]]) -> bool:
        """Wait until the job may have other tasks than those that are followed, and return whether it has ended. The
        followers that are done leave the set."""
        for _ in range(MAX_QUIET_LOOKS):
            await asyncio.sleep(LOOK_AGAIN_S)
            done = {follower for follower in following if follower.done()}
            following -= done
            await asyncio.gather(*done)
            job = await find_job(self._client, self._target.job["framework_id"])
            if has_ended(job) or done or job.get("tasks") != len(following):
                break
        return has_ended(job)

    async def _read_ended(self, period: Period, tail: int | None) -> list[TaskRow]:
        """Read and return the period's ended tasks. The target becomes the run that is left to follow."""
        tasks = await tasks_during(self._client, self._target, period)
        ended = [task for task in tasks if not is_live(task)]
        self._has_prefixes = True
        self._names_jobs = len({task["framework_id"] for task in tasks}) > 1
        await self._read_in_order(self._wanted(ended), tail)

        self._target = await newest_attempt(self._client, self._target)
        return ended

    async def _catch_up(self, tasks: Sequence[TaskRow]) -> None:
        """Read the rest of the files whose hosts were away and are back, as after a reboot."""
        hosts = await read_hosts(self._client, {file.task["agent_id"] for file in self._unread})
        addresses = {host["agent_id"]: host["address"] for host in hosts if host["state"] == "active"}
        readable = [file for file in self._unread if file.task["agent_id"] in addresses]
        self._unread = [file for file in self._unread if file.task["agent_id"] not in addresses]
        self._silent.clear()

        # Without a prefix, an earlier attempt's last lines would pass for the latest attempt's.
        self._has_prefixes |= len(tasks) > 1
        for file in readable:
            task = file.task.copy()
            task["agent_address"] = addresses[task["agent_id"]]
            await self._read(task, file.path, file.tail, follow=True)
        if self.is_complete:
            tell("the output that was missing has arrived")

    async def _read(self, task: TaskRow, path: str, tail: int | None, follow: bool) -> None:
        """Read one file. If that fails, say why, and go on with the others."""
        if task["agent_id"] in self._silent:
            self._postpone(_UnreadFile(task, path, tail))
            return
        worker = task.get("executor_id") if kind_of(self._target.job) == "calls" else ""
        of_job = f" of job {id_number(task['framework_id'])}" if self._names_jobs else ""
        prefix = f"[{printable_text(worker or task['task_id'])}{of_job}] ".encode() if self._has_prefixes else b""
        rest = b""
        try:
            sandbox = SandboxClient(self._client, task)
            sandbox.takes_shared_logs = OUTPUT_LABEL not in self._target.job["labels"]  # only Slurm's jobs share one
            if follow:
                sandbox.turns = self._turns
                await sandbox.await_start()
            async for piece in self._unread_pieces(sandbox, task, path, tail, follow):
                if prefix:
                    *lines, rest = (rest + piece).split(b"\n")
                    if len(rest) > MAX_LINE_BYTES:
                        lines.append(rest)
                        rest = b""
                    piece = b"".join(prefix + line + b"\n" for line in lines)
                self._write(path, piece)
        except MesosActorError as error:
            lacks_stream = isinstance(error, NotFound) and path in STREAMS
            if lacks_stream and await self._was_killed_before_start(task):
                return  # it has written nothing, so nothing is missing
            await await_turn()
            if not prefix and not follow:
                raise
            if follow or task["agent_id"] not in self._silent:
                tell(str(error))
            if isinstance(error, Unavailable):
                self._silent.add(task["agent_id"])
            self._postpone(_UnreadFile(task, path, tail))
        if rest:
            self._write(path, prefix + rest + b"\n")

    async def _was_killed_before_start(self, task: TaskRow) -> bool:
        ended = task
        if task["state"] not in TERMINAL:
            ended = await read_task(self._client, task["task_id"], task["framework_id"]) or task
        return ended["reason"] == Reason.TASK_KILLED_DURING_LAUNCH

    def _postpone(self, file: _UnreadFile) -> None:
        if len(self._unread) < MAX_REMEMBERED_FILES:
            self._unread.append(file)
        else:
            self._has_given_up_files = True

    async def _unread_pieces(
        self, sandbox: SandboxClient, task: TaskRow, path: str, tail: int | None, follow: bool
    ) -> AsyncIterator[bytes]:
        """Yield what no earlier task of the same sandbox has shown of the file, and tell the user of gaps."""
        file = (*_sandbox_of(task), path)
        offset_bytes = self._offsets_bytes.get(file, 0)
        if tail is not None and file not in self._offsets_bytes:
            offset_bytes = await sandbox.start_of_last(path, tail)

        def on_dropped(size_bytes: int) -> None:
            nonlocal offset_bytes
            offset_bytes += size_bytes
            tell(dropped_text(sandbox.task_id, path, size_bytes))

        def on_truncated() -> None:
            nonlocal offset_bytes
            offset_bytes = 0
            tell(truncated_text(sandbox.task_id, path))

        try:
            async for piece in sandbox.pieces(path, offset_bytes, follow, on_dropped, on_truncated):
                await await_turn()
                if not follow and self._is_printed_for_another(sandbox, path):
                    return
                offset_bytes += len(piece)
                yield piece
        finally:
            self._offsets_bytes[file] = offset_bytes
            self._offsets_bytes.move_to_end(file)
            if len(self._offsets_bytes) > MAX_REMEMBERED_FILES:
                self._offsets_bytes.popitem(last=False)

    def _is_printed_for_another(self, sandbox: SandboxClient, path: str) -> bool:
        """Whether this file is already printed for another task. All tasks of a Slurm array may write to one file."""
        direct = sandbox.direct.get(path)
        if direct is None:
            return False
        return self._printed_for.setdefault((direct.path, direct.inode), sandbox.container_id) != sandbox.container_id

    def _write(self, path: str, data: bytes) -> None:
        self._on_data(path, data)
        self.has_output |= bool(data)
