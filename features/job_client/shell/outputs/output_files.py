"""Fetches the files of `--stdout`, `--stderr` and `--output-file` for `wait`. markers.py says where to.

A file holds only the newest attempt of its instance, also if the whole batch was run again.

A file counts as a task's result only if it is the very file that the task's receipt names, or has the content that was
fetched from the task (deliveries.py). Its name and its age prove nothing: another job may have left it.
"""

import contextlib
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple, cast

import msgspec

from mesos_actor.features.job_client.shell.finding.lookup import read_log
from mesos_actor.features.job_client.shell.finding.tasks import JobTarget, tasks_of_attempt
from mesos_actor.features.job_client.shell.outputs.deliveries import Deliveries
from mesos_actor.features.job_client.shell.outputs.fetching import (
    AttemptOutput,
    Fetcher,
    check_names,
    declared_parts,
    may_overlap,
    superseded_by,
    writing,
)
from mesos_actor.features.job_client.shell.outputs.kept_files import find_removals, report_fetched
from mesos_actor.features.job_client.shell.outputs.markers import BATCH_FILE, claim_markers, read_receipts
from mesos_actor.features.job_client.shell.outputs.output_plan import (
    Items,
    OutputPlan,
    plan_of,
    read_task_id,
)
from mesos_actor.features.job_client.shell.outputs.partial_copies import (
    incomplete_origin,
)
from mesos_actor.features.job_client.shell.outputs.set_aside import SetAside, first_of, is_same_file
from mesos_actor.features.jobs.batch.attempts import may_have_written
from mesos_actor.features.jobs.batch.order import PART_FINISHED
from mesos_actor.features.jobs.batch.output_names import (
    name_values,
    output_files,
    split_pattern,
)
from mesos_actor.features.jobs.batch.scheduler import with_changes
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.report.origin import rerun_command
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.features.jobs.summary import AGAIN_LABEL, instance_of, is_over
from mesos_actor.protocol.direct_output import MAX_NOTE_BYTES, parse_note
from mesos_actor.protocol.errors import InvalidInput, MesosActorError, NotFound
from mesos_actor.protocol.ids import id_number, is_sidecar
from mesos_actor.protocol.messages.jobs import OUTPUT_LABEL
from mesos_actor.protocol.messages.values import DirectOutput
from mesos_actor.protocol.suggestions import command
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.runtime.client import Client
from mesos_actor.runtime.clients.agent_client import ResultLost, SandboxClient
from mesos_actor.runtime.clients.direct_output import is_output_of
from mesos_actor.runtime.clients.read_ahead import fan_out_reads
from mesos_actor.runtime.fan_out import TASKS_AT_ONCE, await_turn
from mesos_actor.runtime.progress import tell
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import LocatedTask, TaskRow

FORGOTTEN = "its task has finished, but the cluster no longer has that task or its files, as after a restore"
"""The reason for a missing output file whose finished task the cluster no longer has."""


class _BatchFiles:
    """The files of one attempt of a job, and where they belong: in their own directories, or below `output_dir`."""

    def __init__(self, batch: JobRow, output_dir: Path | None) -> None:
        self.batch = batch
        self.output_dir = output_dir
        self.plan = plan_of(batch)
        self.items = _items_of(self.plan, batch["framework_id"])
        #: For each directory; None unless this user has submitted the batch for that directory, and its marker exists.
        self.receipts = {
            path: read_receipts(path / self.plan.marker, batch["framework_id"]) for path in self.plan.directories()
        }
        self.parts: list[AttemptOutput] = []
        #: The parts of instances that a later attempt has run again.
        self.outdated: list[AttemptOutput] = []
        #: The failed tasks whose files nobody fetches, because their instances have made a later attempt.
        self.superseded: list[TaskRow] = []
        #: The parts of finished instances whose tasks the cluster no longer knows.
        self.forgotten: list[AttemptOutput] = []
        #: How many other instances should have a task, and have none.
        self.never_run = 0
        #: How many instances of a finished batch have tasks, of which none is known to have finished.
        self.unconfirmed = 0
        self.deliveries = Deliveries(batch["framework_id"])

    async def find_parts(self, client: Client, rerun: set[str]) -> set[str]:
        """Fill in the parts, given the instances that later attempts have run. Returns those that this one has run."""
        tasks = await _tasks_of(client, self.batch)
        own = _instances_run_by(tasks)
        if self.items is None:
            return own

        parts, unknown = _parts_of(self.plan, self.items, self.batch, tasks)
        self.parts = [part for part in parts if part.instance not in rerun]
        self.outdated = [part for part in parts if part.instance in rerun]
        self.superseded = superseded_by(parts, tasks)
        lacks_success = _has_succeeded(self.batch) and bool(_find_unfinished(tasks))
        if is_over(self.batch) and (unknown or lacks_success):
            successes = await _read_successes(client, self.batch)
            if successes is None and lacks_success:
                self.unconfirmed = len({instance_of(task["task_id"]) for task in _find_unfinished(tasks)} - rerun)
            forgotten = _forgotten_parts(successes or (), self.plan, self.items, self.batch, tasks)
            self.forgotten = [part for part in forgotten if part.instance not in rerun]
            # What a failed attempt has left must not replace the result of a success that the cluster has forgotten.
            succeeded = {part.instance for part in forgotten}
            self.parts = [
                part for part in self.parts if part.is_promised or not (self.unconfirmed or part.instance in succeeded)
            ]
            known = {instance_of(task["task_id"]) for task in tasks}
            self.never_run = unknown - len(succeeded - known)
        return own | {part.instance for part in self.forgotten}

    def path_of(self, part: AttemptOutput) -> Path:
        return self._local_directory(part.directory) / part.name

    def _local_directory(self, directory: str) -> Path:
        if self.output_dir is None:
            return Path(directory)
        return self.output_dir / Path(directory).relative_to(os.path.commonpath(list(self.receipts)))

    def local_patterns(self) -> list[str]:
        """Return the patterns of the paths that `path_of` gives."""
        places = map(split_pattern, self.plan.patterns())
        return [f"{str(self._local_directory(folder)).replace('%', '%%')}/{name}" for folder, name in places]

    def has_receipt(self, part: AttemptOutput) -> bool:
        """Whether the part was in its own directory at some time."""
        return part.receipt in (self.receipts[Path(part.directory)] or ())

    def is_here(self, part: AttemptOutput) -> bool:
        """Whether the file of the part's name is known to be the part."""
        path = self.path_of(part)
        if self.deliveries.knows(part.origin):
            return self.deliveries.matches(part.origin, path)
        if self.output_dir is not None or not self.has_receipt(part):
            return False

        with contextlib.suppress(OSError, ValueError):
            direct = self._read_receipt(part)
            if direct and is_output_of(part.task, direct, path.lstat()):
                self.deliveries.record(part.origin, path)
                self.deliveries.record(f"{part.origin} direct", path)
                return True
        return False

    def check_unchanged(self, part: AttemptOutput) -> None:
        """Raise MesosActorError if the task has written the file by itself, and the file has changed since a `wait`
        saw it. The cluster would only point to that same file."""
        origin = f"{part.origin} direct"
        if self.deliveries.knows(origin) and not self.deliveries.matches(origin, Path(part.directory, part.name)):
            raise MesosActorError("its task has written the file directly, and it was changed or removed since")

    def _read_receipt(self, part: AttemptOutput) -> DirectOutput | None:
        """Return the file that the task has written by itself. Raises OSError."""
        receipt = Path(part.directory, self.plan.marker, part.receipt)
        with open(os.open(receipt, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
            direct = parse_note(os.pread(file.fileno(), MAX_NOTE_BYTES, 0))

        # The receipt proves that the folder is shared. Some mounts, such as sshfs, have inode numbers of their own.
        if direct and direct.folder_inode != str(self.path_of(part).parent.stat().st_ino):
            return msgspec.structs.replace(direct, inode="")
        return direct

    def is_uncertain(self, part: AttemptOutput) -> bool:
        """Whether the file of the part's name may have been delivered without a record here, as on another machine."""
        is_delivered = self.receipts[Path(part.directory)] is None or self.has_receipt(part)
        return is_delivered and not self.deliveries.knows(part.origin) and os.path.lexists(self.path_of(part))

    def by_path(self, parts: list[AttemptOutput]) -> dict[Path, list[AttemptOutput]]:
        """Return the attempts that have each file's name, oldest first. The file is the last one's."""
        files: dict[Path, list[AttemptOutput]] = {}
        for part in parts:
            if self.has_receipt(part) or may_have_written(part.task["state"], part.task["reason"]):
                files.setdefault(self.path_of(part), []).append(part)
        return files


async def _find_files(client: Client, attempts: Sequence[JobRow], output_dir: Path | None) -> list[_BatchFiles]:
    """Return the files of a job's attempts, the newest first."""
    found = []
    rerun = set[str]()
    for batch in reversed(attempts):
        if OUTPUT_LABEL in batch["labels"]:
            await claim_markers(client, batch)
            found.append(_BatchFiles(batch, output_dir))
            rerun |= await found[-1].find_parts(client, rerun)
        else:  # a rerun that saves nothing does not make the output of a failed attempt the result
            rerun |= _instances_run_by(await _tasks_of(client, batch))
    return found


def _instances_run_by(tasks: list[TaskRow]) -> set[str]:
    return {instance_of(task["task_id"]) for task in tasks if may_have_written(task["state"], task["reason"])}


async def fetch(client: Client, attempts: Sequence[JobRow], output_dir: Path | None) -> bool:
    """Fetch the missing output files of a job's attempts; of one that has not ended, those of finished tasks.

    With `output_dir` they go there, and replace only the files of earlier attempts. Returns False, after a notice, if
    files of an ended attempt are not here. Raises Unavailable if no master answers.
    """
    found = await _find_files(client, attempts, output_dir)
    outdated: dict[Path, list[_Outdated]] = {}
    for files in found:
        for path, parts in files.by_path(files.outdated).items():
            outdated.setdefault(path, []).append(_Outdated(files, parts[-1]))

    is_whole = True
    for files in found:
        if files.items is not None:
            is_whole &= await _BatchFetcher(client, files, outdated).fetch()
        # An earlier attempt has lost its marker, which held the names of its files, when all of them were delivered.
        elif is_over(files.batch) and (files is found[0] or output_dir is not None):
            is_whole = False
            tell(
                f"the files of job {id_number(files.batch['framework_id'])} are fetched only once, "
                "by `wait` where it was submitted, so this `wait` cannot tell whether they are in place"
            )

    if is_over(attempts[0]) and (before := attempts[0]["labels"].get(AGAIN_LABEL)):
        tell(
            f"job {id_number(before)} has run other instances, but is forgotten or not yours; its files are not fetched"
        )
        return False
    return is_whole


class _Outdated(NamedTuple):
    """A file that a later attempt has made anew."""

    files: _BatchFiles
    part: AttemptOutput


class _BatchFetcher:
    """Fetches the files of one attempt, and collects what has failed."""

    def __init__(self, client: Client, files: _BatchFiles, outdated: Mapping[Path, list[_Outdated]]) -> None:
        self._client = client
        self._files = files
        self._outdated = outdated
        self._has_ended = is_over(files.batch)
        self._number = id_number(files.batch["framework_id"])
        self._fetcher = Fetcher(client, files.local_patterns())
        self._problems: list[str] = []
        self._has_lost_results = False
        #: The directories that lack files, and in which this user may not have them written.
        self._undelivered: set[str] = set()

    async def fetch(self) -> bool:
        """Fetch the missing files. Returns False, after a notice, if the attempt has ended and files are missing."""
        files = self._files
        self._check_forgotten()
        targets = files.by_path(files.parts)
        at_once = 1 if may_overlap(targets) else TASKS_AT_ONCE
        due = [parts for parts in targets.values() if not self._needs_nothing(parts[-1])]
        if due and at_once == 1:  # one copy may change what another has delivered
            due = list(targets.values())
        try:
            await fan_out_reads(self._client, due, lambda parts: parts[-1].sources(), self._fetch_target, at_once)
        finally:
            self._fetcher.report(f"job {self._number}")

        if not self._has_ended:
            return True
        self._tell_of_missing()
        if not self._problems and files.output_dir is None:
            self._remove_markers()
        if self._problems or self._undelivered:
            return False

        # Where `wait` may not write, it has compared the files of the finished tasks only.
        has_all = files.output_dir is not None or None not in files.receipts.values()
        kept = {part.task["task_id"] for part in files.parts if self._is_partly_copied(part)}
        tasks = [part.task for part in (*files.parts, *files.outdated)] + [*files.superseded]
        tasks = [task for task in tasks if task["task_id"] not in kept]
        await report_fetched(self._client, (task for task in tasks if has_all or task["state"] == TaskState.FINISHED))
        return True

    def _is_partly_copied(self, part: AttemptOutput) -> bool:
        """A later `wait` copies nothing, and so needs a record of that."""
        origin = f"{part.origin} in part"
        if part.origin in self._fetcher.partly_copied:
            self._files.deliveries.record(origin, self._files.path_of(part))
        return self._files.deliveries.knows(origin)

    async def _fetch_target(self, parts: list[AttemptOutput]) -> None:
        files = self._files
        last = parts[-1]
        if self._needs_nothing(last):
            return
        try:
            files.check_unchanged(last)
            if files.output_dir is None:
                await self._fetch_in_place(files.path_of(last), parts)
            else:
                await self._fetch_copy(files.path_of(last), last, files.output_dir)
        except MesosActorError as error:
            await await_turn()
            if not self._fetcher.excuse(last, error):
                self._add_problem(last, error)

    def _needs_nothing(self, part: AttemptOutput) -> bool:
        """Whether the part need not be fetched. While the batch runs, this is asked again and again, so what was
        delivered is examined only at the end.
        """
        files = self._files
        if self._has_ended:
            return files.is_here(part)
        return files.has_receipt(part) if files.output_dir is None else files.path_of(part).is_file()

    def _add_problem(self, part: AttemptOutput, error: MesosActorError) -> None:
        text = str(error)
        if isinstance(error, ResultLost) and self._files.is_uncertain(part):
            text = f"this file may be the result, but nothing is left to compare it with: {error}"
        elif isinstance(error, ResultLost):
            self._has_lost_results = True
        self._problems.append(f"{self._files.path_of(part)}: {text}")

    def _check_forgotten(self) -> None:
        files = self._files
        for part in files.forgotten:
            if not files.is_here(part):
                self._add_problem(part, ResultLost(FORGOTTEN))
        if files.never_run > 0 and files.batch.get("outcome") == "finished":
            self._problems.append(f"the cluster remembers no task of {files.never_run} instances; were they cancelled?")
        if files.unconfirmed and files.plan.fetched:
            self._problems.append(
                f"the cluster shows no success of {files.unconfirmed} instances; were they cancelled?"
            )

    async def _fetch_in_place(self, path: Path, parts: list[AttemptOutput]) -> None:
        *earlier, last = parts
        directory = Path(last.directory)
        if self._files.receipts[directory] is None:
            is_due = self._has_ended and last.task["state"] == TaskState.FINISHED
            if is_due and not (os.path.lexists(path) and await self._has_content(path, last, None)):
                self._undelivered.add(last.directory)
            return

        def is_earlier_attempts() -> bool:
            if any(map(self._files.has_receipt, earlier)):
                return True
            return any(files.is_here(part) for files, part in self._outdated.get(path, ()))

        await self._fetcher.deliver(last, is_earlier_attempts)
        self._files.deliveries.record(last.origin, path)
        receipt = directory / self._files.plan.marker / last.receipt
        with writing(), contextlib.suppress(FileNotFoundError, FileExistsError):  # another `wait` was first
            receipt.touch(exist_ok=False)

    async def _fetch_copy(self, path: Path, part: AttemptOutput, output_dir: Path) -> None:
        """Fetch a part into `output_dir`. The job's owner has chosen the names, so no file is replaced unless it is
        this job's own.
        """
        check_names(path, output_dir)
        if os.path.lexists(path) and _incomplete_origin(path) != part.origin:
            if not self._has_ended or await self._has_content(path, part, output_dir):
                return
            if not await self._is_outdated(path, output_dir):
                raise MesosActorError("another file has this name; remove that file, or choose another --output-dir")

        await self._fetcher.copy(part, path, output_dir)
        self._files.deliveries.record(part.origin, path)

    async def _is_outdated(self, path: Path, output_dir: Path) -> bool:
        for files, part in self._outdated.get(path, ()):
            if _incomplete_origin(path) == part.origin:
                return True
            with contextlib.suppress(NotFound):  # nothing is left to compare the file with
                if files.is_here(part) or await self._has_content(path, part, output_dir):
                    return True
        return False

    async def _has_content(self, path: Path, part: AttemptOutput, scratch_directory: Path | None) -> bool:
        """Compare a file with a copy that is made in `scratch_directory`, or else among the temporary files. Raises
        MesosActorError if it cannot be compared."""
        with writing(), TemporaryDirectory(prefix=".", dir=scratch_directory) as folder:
            fetched = Path(folder, "fetched")
            await self._fetcher.copy(part, fetched, Path(folder))
            is_equal = _is_equal(path, path, fetched, self._fetcher.set_aside)
        if is_equal:
            self._files.deliveries.record(part.origin, path)
        return is_equal

    def _tell_of_missing(self) -> None:
        for directory in sorted(self._undelivered):
            elsewhere = command("wait", "--output-dir", "DIR", self._number)
            cause = "`wait` puts them there only once, and only for the user and machine that submitted the job"
            tell(f"output files are not in {directory}: {cause}; for a copy: {elsewhere}")
        if not self._problems:
            return

        advice = "if that cause can be mended, repeat `wait` afterwards"
        if self._has_lost_results:
            advice = f"to run those instances: {rerun_command(self._files.batch)}"
        tell(f"output of job {self._number} is missing: {first_of(self._problems)}; {advice}")

    def _remove_markers(self) -> None:
        files = self._files
        markers = [path / files.plan.marker for path, receipts in files.receipts.items() if receipts is not None]
        for marker in markers:
            with writing(), contextlib.suppress(FileNotFoundError):
                shutil.rmtree(marker.rename(f"{marker}.done"))  # so that no other `wait` sees a part of the receipts


def _incomplete_origin(path: Path) -> str:
    with writing():
        return incomplete_origin(path)


def _is_equal(result: Path, path: Path, fetched: Path, set_aside: SetAside) -> bool:
    """Whether fetching would leave `path` as it is, which is `result` or lies below it."""
    if not fetched.is_dir():
        return is_same_file(path, fetched)
    modes = {entry.name: entry.lstat().st_mode for entry in fetched.iterdir()}
    if not path.is_dir() or any(set_aside.find_strays(result, path, modes)):
        return False
    return all(_is_equal(result, path / name, fetched / name, set_aside) for name in modes)


async def lost_instances(client: Client, attempts: Sequence[JobRow]) -> dict[str, set[int]]:
    """Return, by group, the finished instances of a job with a file that is neither here nor in the cluster.

    A job without output files has its results in the sandboxes, if anywhere in the cluster. Those count only once the
    job has finished: until then its user wants the failures repeated, and its results may be on a file server.
    """
    names = []
    if any(OUTPUT_LABEL in batch["labels"] for batch in attempts):
        for files in await _find_files(client, attempts, output_dir=None):
            names += [part.instance for part in await _lost_parts(client, files)]
    elif attempts[-1].get("outcome") == "finished":
        names = await _instances_without_sandbox(client, attempts)

    lost: dict[str, set[int]] = {}
    for group, _, index in (name.rpartition(".") for name in names):
        if index.isdecimal():  # not a sidecar
            lost.setdefault(group, set()).add(int(index))
    return lost


async def _lost_parts(client: Client, files: _BatchFiles) -> list[AttemptOutput]:
    def is_missing(part: AttemptOutput) -> bool:
        return not (files.is_uncertain(part) or files.is_here(part))

    missing = [part for part in files.parts if part.task["state"] == "FINISHED" and is_missing(part)]
    removals = await find_removals(client, (part.task for part in missing))
    off_host = [part for part in missing if not part.task["agent_address"] or part.task["container_id"] in removals]
    lost = [part for part in off_host if await _is_lost(client, part)]
    return lost + list(filter(is_missing, files.forgotten))


async def _instances_without_sandbox(client: Client, attempts: Sequence[JobRow]) -> list[str]:
    finished: dict[str, TaskRow] = {}
    for batch in attempts:
        tasks = await _tasks_of(client, batch)
        finished |= {instance_of(task["task_id"]): task for task in tasks if task["state"] == "FINISHED"}

    removals = await find_removals(client, finished.values())
    recorded = {name for name, removal in removals.items() if removal.removed_s}  # the others were empty
    return [name for name, task in finished.items() if task["container_id"] in recorded or not task["agent_address"]]


def _forgotten_parts(
    successes: Iterable[str], plan: OutputPlan, items: Items, batch: JobRow, tasks: list[TaskRow]
) -> list[AttemptOutput]:
    """Return the parts of the instances that have finished by the batch's own records, and of which the cluster knows
    no finished task. A backup has those records, but neither the tasks nor their saved files."""
    known = {instance_of(task["task_id"]) for task in tasks if task["state"] == TaskState.FINISHED}

    parts: list[AttemptOutput] = []
    for task_id in successes:
        place = read_task_id(plan, task_id)
        if place is None or instance_of(task_id) in known:
            continue
        end = {"state": TaskState.FINISHED, "updated_us": batch.get("since_us", 0)}
        task = cast("LocatedTask", {"framework_id": batch["framework_id"], "task_id": task_id, **end})
        parts += _task_parts(plan, task, _name_values(items, batch, place.group, place.instance, task_id))
    return sorted(parts, key=lambda part: (part.directory, part.name))


async def _read_successes(client: Client, batch: JobRow) -> set[str] | None:
    """Return the ids of the tasks that have finished by the batch's own records; None if these cannot be read."""
    try:
        submission, kept = await read_log(client, batch["framework_id"])
    except InvalidInput:  # not everybody who may fetch a batch's files may read its records
        return None

    state = BatchState(batch_spec(with_changes(submission.spec, kept)), kept)
    task_ids = set[str]()
    for name, group in state.groups.items():
        for index in group.spec.chosen():
            record = state.instances.get((name, index))
            if record is not None and record.state == "done":
                task_ids.add(group.task_id(index, record.attempt))
    return task_ids


def _name_values(items: Items, batch: JobRow, group: str, index: int, task_id: str) -> Mapping[str, str]:
    of_group = items.get(group, ())
    item = of_group[index] if index < len(of_group) else None
    return name_values(group, index, batch["framework_id"], task_id, item)


async def _is_lost(client: Client, part: AttemptOutput) -> bool:
    try:
        for path in part.streams or (part.source,):
            await SandboxClient(client, part.task).entries(path)
    except NotFound as error:
        return isinstance(error, ResultLost)
    return False


async def _tasks_of(client: Client, batch: JobRow) -> list[TaskRow]:
    """Return the batch's tasks; before its end, the finished ones. The history has those that the leader forgot."""
    if not is_over(batch):
        return await client.query("tasks", {"framework_id": batch["framework_id"], "state": "FINISHED"})

    tasks = await tasks_of_attempt(client, JobTarget(batch))
    if _has_succeeded(batch):
        await _mark_successes(client, batch, tasks)
    return tasks


async def _mark_successes(client: Client, batch: JobRow, tasks: list[TaskRow]) -> None:
    """Mark the tasks of a finished batch as finished, if their leader or host vanished before the history heard so."""
    unsettled = [task for task in _find_unfinished(tasks) if task["state"] not in TERMINAL]
    if not unsettled:
        return

    successes = await _read_successes(client, batch)
    for task in unsettled:
        # Without its host a task has only the files that were saved at its success, so a wrong guess fetches nothing.
        has_finished = not task["agent_address"] if successes is None else task["task_id"] in successes
        if has_finished:
            task["state"] = TaskState.FINISHED
            task["updated_us"] = batch.get("since_us", task["updated_us"])


def _has_succeeded(batch: JobRow) -> bool:
    return batch.get("outcome") in ("finished", PART_FINISHED)


def _find_unfinished(tasks: list[TaskRow]) -> list[TaskRow]:
    """Return the newest task of each instance that has no finished task."""
    finished = {instance_of(task["task_id"]) for task in tasks if task["state"] == TaskState.FINISHED}
    newest = {instance_of(task["task_id"]): task for task in tasks if not is_sidecar(task["task_id"])}
    return [task for instance, task in newest.items() if instance not in finished]


def _items_of(plan: OutputPlan, framework_id: str) -> Items | None:
    for marker in (directory / plan.marker for directory in plan.directories()):
        if plan.items is None and read_receipts(marker, framework_id) is not None:
            with contextlib.suppress(OSError, msgspec.DecodeError):  # another `wait` removes it, or `submit` writes it
                return msgspec.json.decode((marker / BATCH_FILE).read_bytes().partition(b"\n")[2], type=Items)
    return plan.items


def _parts_of(plan: OutputPlan, items: Items, batch: JobRow, tasks: list[TaskRow]) -> tuple[list[AttemptOutput], int]:
    """Return the parts of these tasks, later attempts last, and the number of expected instances without a task. Until
    the batch ends, `tasks` lacks unfinished attempts, so the streams of the attempts after them are left out."""
    found: list[tuple[int, AttemptOutput]] = []
    seen: dict[str, set[int]] = {group: set() for group in plan.groups}
    for task in tasks:
        place = read_task_id(plan, task["task_id"])
        if place is None:
            continue

        seen[place.group].add(place.instance)
        values = _name_values(items, batch, place.group, place.instance, task["task_id"])
        for part in _task_parts(plan, task, values):
            if part.source or not place.attempt or is_over(batch):
                found.append((place.attempt, part))

    unknown = sum(max(0, plan.groups[group].sure_instances - len(indexes)) for group, indexes in seen.items())
    parts = [part for _, part in sorted(found, key=lambda item: item[0])]

    # What a failed attempt has left counts only if no other attempt has finished, or has failed later.
    finished = {part.instance for part in parts if part.task["state"] == TaskState.FINISHED}
    last_tasks = {part.instance: part.task for part in parts if part.source and part.instance not in finished}
    return [part for part in parts if part.is_promised or last_tasks.get(part.instance) is part.task], unknown


def _task_parts(plan: OutputPlan, task: LocatedTask, values: Mapping[str, str]) -> Iterator[AttemptOutput]:
    group = values["group"]
    patterns = plan.groups[group]
    for file in output_files(patterns.stdout, patterns.stderr, plan.marker, values):
        yield AttemptOutput(task, file.directory, file.name, file.receipt, file.streams)
    yield from declared_parts(task, plan.fetched.get(group, []), values)
