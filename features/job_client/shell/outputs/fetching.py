"""The one fetcher of `run` and `wait`, which puts a task's output files where its user has asked for them."""

import os
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NamedTuple
from unicodedata import normalize

from mesos_actor.features.job_client.shell.finding.tasks import read_hosts
from mesos_actor.features.job_client.shell.outputs.copying import copy_files, copy_out
from mesos_actor.features.job_client.shell.outputs.kept_files import report_fetched
from mesos_actor.features.job_client.shell.outputs.partial_copies import PutInPlace, check_name, marked_incomplete
from mesos_actor.features.job_client.shell.outputs.set_aside import SetAside, first_of, is_same_file
from mesos_actor.features.jobs.batch.attempts import may_have_written
from mesos_actor.features.jobs.batch.output_names import earlier_name, file_name, locate
from mesos_actor.features.jobs.summary import instance_of
from mesos_actor.protocol.errors import MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.ids import Address
from mesos_actor.protocol.messages.containers import STREAMS
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import ResultLost, SandboxClient
from mesos_actor.runtime.clients.read_ahead import fan_out_reads
from mesos_actor.runtime.fan_out import TASKS_AT_ONCE, await_turn
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows.tasks import LocatedTask, TaskRow


class AttemptOutput(NamedTuple):
    """One attempt's part of the output file `name` below `directory`: its `streams`, or the sandbox's `source`."""

    task: LocatedTask
    directory: str
    name: str
    receipt: str
    streams: tuple[str, ...] = ()
    source: str = ""

    @property
    def instance(self) -> str:
        """`GROUP.INDEX`."""
        return instance_of(self.task["task_id"])

    @property
    def origin(self) -> str:
        """A text that distinguishes this part from those of all other tasks."""
        return f"{self.task['framework_id']} {self.receipt}"

    @property
    def is_promised(self) -> bool:
        """Whether the part must exist. A task that has failed may not have come as far as its declared file."""
        return not self.source or self.task["state"] == TaskState.FINISHED

    def sources(self) -> tuple[LocatedTask, Sequence[str]]:
        """Return the task, and the paths in its sandbox."""
        return self.task, self.streams or (self.source,)


def declared_parts(
    task: LocatedTask, fetched: list[tuple[str, str]], values: Mapping[str, str]
) -> Iterator[AttemptOutput]:
    """Yield the parts of a task for its group's `fetched_files`, if the task has come to an end by itself."""
    has_failed = task["state"] == TaskState.FAILED and may_have_written(task["state"], task["reason"])
    if not (has_failed or task["state"] == TaskState.FINISHED):
        return

    for number, (source, target) in enumerate(fetched):
        directory, name = locate(target, values)
        receipt = f"{task['task_id']}.file-{number}"
        yield AttemptOutput(task, directory, name, receipt, source=file_name(source, values))


def superseded_by(parts: Sequence[AttemptOutput], tasks: Iterable[TaskRow]) -> list[TaskRow]:
    """Return the failed tasks that are other attempts of the parts' instances. Their files count as fetched with those
    parts, or they would stay for ever."""
    instances = {part.instance for part in parts}
    chosen = {part.task["task_id"] for part in parts}
    failed = (task for task in tasks if task["state"] == TaskState.FAILED and task["task_id"] not in chosen)
    return [task for task in failed if instance_of(task["task_id"]) in instances]


class Fetcher:
    """Copies parts to this machine, and remembers what its user must be told of that. `patterns` name all the job's
    output files."""

    def __init__(self, client: Client, patterns: Collection[str]) -> None:
        self._client = client
        self.set_aside = SetAside(patterns)
        #: The agents that do not answer, so that each is waited for once.
        self._silent_agents: set[str] = set()
        self._of_failed_tasks: set[str] = set()
        self.partly_copied: set[str] = set()
        """The origins of the folders whose copies lack a `.git` or a link's target. They do not count as fetched."""
        #: Why declared files of failed tasks are not here.
        self._not_left: list[str] = []

    async def deliver(self, part: AttemptOutput, is_earlier_attempts: Callable[[], bool] = lambda: False) -> None:
        """Put a part in its own place. `is_earlier_attempts` tells whether the file that is there now is the job's own,
        which is then kept as for any new attempt. Raises MesosActorError."""
        path = Path(part.directory, part.name)
        check_names(path, Path(part.directory))
        await self.copy(part, path, Path(part.directory), partial(self._replace, part, is_earlier_attempts))

    def _replace(self, part: AttemptOutput, is_earlier_attempts: Callable[[], bool], new: Path, target: Path) -> None:
        path = Path(part.directory, part.name)
        if is_same_file(target, new):
            new.unlink()
            return
        if target == path and target.is_file() and is_earlier_attempts():
            path.replace(path.with_name(earlier_name(path.name, part.receipt)))
        elif target.is_file():
            self.set_aside.move(path, target)

        if not part.is_promised:
            self._of_failed_tasks.add(str(path))
        _put_with_time(part, path, new, target)

    async def copy(self, part: AttemptOutput, path: Path, within: Path, put_in_place: PutInPlace | None = None) -> None:
        """Copy a part to `path`, which must be below `within`. Without `put_in_place`, what is there is overwritten.
        Raises MesosActorError."""
        task = part.task
        if task["agent_id"] in self._silent_agents:
            raise Unavailable(f"the agent on {task['hostname']} does not answer")

        _make_parent(path, within)
        with writing():
            if path.is_symlink():
                raise MesosActorError("the target is a link; remove the link")
            try:
                await self._copy(part, path, put_in_place or partial(_put_with_time, part, path))
            except Unavailable:
                self._silent_agents.add(task["agent_id"])
                raise

    async def _copy(self, part: AttemptOutput, path: Path, put_in_place: PutInPlace) -> None:
        sandbox = SandboxClient(self._client, part.task)
        if part.source and part.source not in STREAMS:
            try:
                with marked_incomplete(path, part.origin):  # a declared file may be a folder
                    await copy_out(
                        sandbox,
                        part.source,
                        str(path),
                        self.set_aside,
                        is_exact=True,
                        put_in_place=put_in_place,
                        on_left_out=partial(self.partly_copied.add, part.origin),
                    )
            except NotFound as error:
                if part.is_promised and not isinstance(error, ResultLost):
                    with suppress(MesosActorError):  # the first error is the one to report
                        await sandbox.read("stderr", 0, 0)  # shows the task's warnings, which may name the cause
                raise
            return

        mode = path.stat().st_mode if path.is_file() else 0o666
        # A log with a gap is an error, and is delivered all the same.
        if lost_bytes := await copy_files(sandbox, part.streams or [part.source], path, mode, put_in_place):
            raise MesosActorError(f"{lost_bytes:,} of its bytes exceeded the output limit, or the task's `disk`")

    def excuse(self, part: AttemptOutput, error: MesosActorError) -> bool:
        """Whether the error only means that a failed task has not left its file. `report` then mentions that."""
        if part.is_promised or not isinstance(error, NotFound):
            return False
        self._not_left.append(str(error))
        return True

    def report(self, subject: str) -> None:
        """Tell the user what the output of `subject` has replaced, and what failed tasks have left."""
        self.set_aside.report(f"the output of {subject}")
        if self._of_failed_tasks:
            tell(f"fetched from a task that has failed: {first_of(sorted(self._of_failed_tasks))}")
        if self.partly_copied:
            tell("what was not copied stays on the cluster, until you delete it with `files delete`")
        if self._not_left:
            tell(f"not fetched from a task that has failed: {first_of(sorted(self._not_left))}")


def _put_with_time(part: AttemptOutput, path: Path, new: Path, target: Path) -> None:
    """Give a copy its name. If it is the whole part at `path`, it gets the time of its task's end."""
    if target == path:
        ended_s = int(part.task["updated_us"]) / 1e6
        os.utime(new, (ended_s, ended_s))
    new.replace(target)


async def fetch_declared(client: Client, parts: list[AttemptOutput], patterns: Collection[str]) -> bool:
    """Fetch the files of `run --output-file`. Returns False, after a note for each, if some are missing."""
    is_whole = True
    fetcher = Fetcher(client, patterns)
    hosts = await read_hosts(client, {part.task["agent_id"] for part in parts})
    addresses = {row["agent_id"]: row["address"] for row in hosts if row["state"] != "gone"}
    for part in parts:
        part.task["agent_address"] = addresses.get(part.task["agent_id"], Address(""))

    async def fetch_part(part: AttemptOutput) -> None:
        nonlocal is_whole
        try:
            await fetcher.deliver(part)
        except MesosActorError as error:
            await await_turn()
            if not fetcher.excuse(part, error):
                tell(f"{part.name} is missing: {error}")
                is_whole = False

    at_once = 1 if may_overlap([Path(part.directory, part.name) for part in parts]) else TASKS_AT_ONCE
    try:
        await fan_out_reads(client, parts, AttemptOutput.sources, fetch_part, at_once)
    finally:
        fetcher.report("this run")
    if is_whole:
        kept = {part.task["task_id"] for part in parts if part.origin in fetcher.partly_copied}
        tasks = [part.task for part in parts]
        if any(part.task["task_id"] != part.instance for part in parts):  # some were retried
            failed = await client.query("tasks", {"framework_id": tasks[0]["framework_id"], "state": "FAILED"})
            tasks += superseded_by(parts, failed)
        await report_fetched(client, (task for task in tasks if task["task_id"] not in kept))
    return is_whole


def may_overlap(targets: Collection[Path]) -> bool:
    """Whether two targets may be the same, or one within another, so that the order of their copies matters. A Mac
    tells neither cases nor forms of Unicode apart."""
    try:
        folders = {folder: os.path.realpath(folder) for folder in {target.parent for target in targets}}
    except ValueError:  # a NUL character, which the copy reports
        return True
    names = sorted(
        normalize("NFD", f"{folders[target.parent].rstrip('/')}/{target.name}/").casefold() for target in targets
    )
    return any(later.startswith(earlier) for earlier, later in pairwise(names))


@contextmanager
def writing() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise MesosActorError(f"{error.filename}: {error.strerror}; make that writable for the output files") from None


def check_names(path: Path, within: Path) -> None:
    """Raise MesosActorError if a name on the way from `within` to `path` is refused."""
    for place in (path, *path.parents):
        if place != within and place.is_relative_to(within):
            check_name(place)


def _make_parent(path: Path, within: Path) -> None:
    with writing():
        if (
            "\0" in str(path)
            or path.name == ".."
            or not Path(os.path.realpath(path.parent)).is_relative_to(os.path.realpath(within))
        ):
            raise MesosActorError(f"it is not below {within}; remove the link, or see: mesos-actor logs")
        path.parent.mkdir(parents=True, exist_ok=True)
