"""The files of `--stdout`, `--stderr` and `--output-file`: `submit` prepares their directories, `wait` fetches them.

`submit` creates a marker in each directory: a hidden subdirectory with a random name. A task that sees the marker is in
the very same directory, so it writes its file itself, and leaves a receipt in the marker. `wait` fetches the files
without a receipt from the sandboxes, and removes the marker when the batch has ended and nothing is missing.

The patterns come back from the cluster, in a label of the batch. So `wait` writes only below a directory that its user
names, or whose marker this user has made for this batch.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, NamedTuple, cast

import msgspec

from ....protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from ....protocol.ids import Address, id_number
from ....protocol.messages.jobs import OUTPUT_LABEL
from ....protocol.task_state import TERMINAL, TaskState
from ....runtime.agent_client import ResultLost, SandboxClient
from ....runtime.client import Client, new_id
from ....runtime.connection import Connection
from ....runtime.progress import tell
from ...commands.runs import may_have_written
from ...jobs.batch.output_names import (
    DISCARD,
    file_name,
    locate,
    name_values,
    output_files,
    pattern_error,
    split_pattern,
)
from ...jobs.batch.scheduler import Batch, with_changes
from ...jobs.batch.state import BatchState
from ...jobs.hosting.submission import Submission
from ...jobs.shell.lookup import read_log
from ...jobs.shell.tasks import JobTarget, tasks_of_attempt
from ...jobs.specs.jobs import BatchSpec, batch_spec
from ...jobs.specs.placeholders import PLACEHOLDER
from ...jobs.summary import AGAIN_LABEL, instance_of, is_over
from . import jobs
from .copying import copy_files, copy_out
from .kept_files import find_removals, report_fetched

if TYPE_CHECKING:
    from ....protocol.rows.jobs import JobRow
    from ....protocol.rows.tasks import LocatedTask, TaskRow


BATCH_FILE = "batch"
"""The file in a marker that holds the batch's id and, in a second line, the items that are too many for a label. Tasks
copy its mode, which is that of the submitter's new files."""
MAX_LABEL_ITEMS_BYTES = 4_096
CLOCK_SLACK_S = 5
"""How far the clock of a host or a file server may be behind the leader's."""
FORGOTTEN = "its task has finished, but the cluster no longer has that task or its files, as after a restore"

Items = dict[str, tuple[str, ...]]


class OutputPlan(msgspec.Struct, frozen=True):
    """Which files a batch writes."""

    marker: str
    groups: dict[str, tuple[str, str, int]]
    """Name -> the patterns of stdout and stderr, and how many instances have surely run if the batch has finished."""
    fetched: dict[str, list[tuple[str, str]]] = {}
    """Group -> its `TaskSpec.fetched_files`."""
    retrying: tuple[str, ...] = ()
    """The groups that have retries."""
    items: Items | None = {}
    """Of the groups whose patterns need them; None if only the markers have them."""

    def patterns(self) -> set[str]:
        """Return the patterns of all files on the submitting host."""
        targets = {target for pairs in self.fetched.values() for _, target in pairs}
        return (targets | {pattern for *both, _ in self.groups.values() for pattern in both}) - {"", DISCARD}

    def directories(self) -> list[Path]:
        """Return the directories that get a marker."""
        return sorted({Path(split_pattern(pattern)[0]) for pattern in self.patterns()})


class AttemptOutput(NamedTuple):
    """What one attempt adds to the file `name` below `directory`: its `streams`, or the sandbox's `source`."""

    task: LocatedTask
    directory: str
    name: str
    receipt: str
    streams: tuple[str, ...] = ()
    source: str = ""
    is_replaced: bool = False
    """Whether the next attempt starts the file anew."""


def declared_parts(
    task: LocatedTask, fetched: list[tuple[str, str]], values: Mapping[str, str]
) -> Iterator[AttemptOutput]:
    """Yield the parts of a finished task for its group's `fetched_files`."""
    for number, (source, target) in enumerate(fetched):
        directory, name = locate(target, values)
        receipt = f"{task['task_id']}.file-{number}"
        yield AttemptOutput(task, directory, name, receipt, source=file_name(source, values), is_replaced=True)


async def fetch_declared(client: Client, parts: list[AttemptOutput]) -> bool:
    """Fetch the files of `run --output-file`. Returns False, after a note for each, if some are missing."""
    is_whole = True
    silent = set[str]()
    addresses = {row["agent_id"]: row["address"] for row in await client.query("agents") if row["state"] != "gone"}
    for part in parts:
        part.task["agent_address"] = addresses.get(part.task["agent_id"], Address(""))
        try:
            await _fetch_file(client, part, Path(part.directory, part.name), Path(part.directory), silent)
        except MesosActorError as error:
            tell(f"{part.name} is missing: {error}")
            is_whole = False

    if is_whole:
        await report_fetched(client, (part.task for part in parts))
    return is_whole


def _make_plan(spec: BatchSpec) -> OutputPlan:
    dependencies = (*spec.after, *(text for group in spec.task for text in group.after))
    waits_for_failure = any(text.endswith(":failed") for text in dependencies)

    groups = {}
    fetched = {}
    retrying = []
    items = {}
    for group in spec.task:
        if not group.output_patterns():
            continue
        may_be_skipped = waits_for_failure and (spec.after or group.after)
        groups[group.name] = (group.stdout, group.stderr, 0 if may_be_skipped else len(group.chosen()))

        if group.output_files:
            fetched[group.name] = group.fetched_files()
        if group.retries and not (group.requeues or group.gang):
            retrying.append(group.name)
        if PLACEHOLDER.search(str((group.stdout, group.stderr, group.fetched_files()))):
            items[group.name] = group.each
    return OutputPlan(f".mesos-actor-{new_id()}", groups, fetched, tuple(retrying), items)


def submit_batch(cluster: Connection, spec: BatchSpec, submission: Submission, operation_id: str) -> str:
    """Submit a batch that names output files, and return its id. Prepares their directories, and says how the files get
    there. Raises InvalidInput, Unavailable, and MesosActorError if a directory cannot be written."""
    plan = _make_plan(spec)
    items_line = b""
    encoded_items = msgspec.json.encode(plan.items)
    if len(encoded_items) > MAX_LABEL_ITEMS_BYTES:
        plan = msgspec.structs.replace(plan, items=None)
        items_line = b"\n" + encoded_items

    markers = [directory / plan.marker for directory in plan.directories()]
    labels = submission.labels | {OUTPUT_LABEL: msgspec.json.encode(plan).decode()}
    marked = Submission("batch", submission.spec | {"output_marker": plan.marker}, labels)
    with _writing(), contextlib.ExitStack() as opened, contextlib.ExitStack() as undo:
        batch_files = []
        for marker in markers:
            marker.mkdir(parents=True)
            undo.callback(shutil.rmtree, marker, ignore_errors=True)
            batch_files.append(opened.enter_context((marker / BATCH_FILE).open("xb")))
            marker.chmod(marker.parent.stat().st_mode)  # who may write a file may leave its receipt
        framework_id = jobs.submit(cluster, marked, operation_id, Batch(spec))
        undo.pop_all()
        for file in batch_files:
            file.write(framework_id.encode() + items_line)

    shared = f"tasks write to {markers[0].parent} where their host shares that directory; the other"
    tell(f"{'output' if plan.fetched else shared} files are fetched by: mesos-actor wait {id_number(framework_id)}")
    return framework_id


@contextlib.contextmanager
def _writing() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise MesosActorError(f"{error.filename}: {error.strerror}; make that writable for the output files") from None


async def fetch(client: Client, batch: JobRow, output_dir: Path | None, *, is_earlier_run: bool = False) -> bool:
    """Fetch the missing output files of a batch, a row of `frameworks`; before its end, those of finished tasks. With
    `output_dir` they go there, and replace nothing. Returns False, after a note, if it has ended and files are not
    here. At its end, it also fetches those of the batches that it runs `--again`.
    Raises Unavailable if no master answers."""
    is_whole = await _fetch_batch(client, batch, output_dir, is_earlier_run)
    if is_over(batch) and (before := batch["labels"].get(AGAIN_LABEL)):
        for row in await client.query("frameworks", {"framework_id": before}):
            if OUTPUT_LABEL in row["labels"]:
                is_whole &= await fetch(client, row, output_dir, is_earlier_run=True)
    return is_whole


class _Fetcher:
    """Fetches the files of one batch, a directory at a time, and collects what has failed."""

    def __init__(self, client: Client, plan: OutputPlan, framework_id: str, has_ended: bool) -> None:
        self._client = client
        self._plan = plan
        self._framework_id = framework_id
        self._has_ended = has_ended
        self._silent_agents: set[str] = set()
        self._own_markers: list[Path] = []
        self.problems: list[str] = []
        self.has_lost_results = False
        self.has_undelivered_files = False
        """Whether files are absent from a directory in which this `wait` may not write."""

    async def fetch_in_place(self, directory: Path, parts: list[AttemptOutput], began_s: float) -> None:
        """Complete the files without a receipt, if this user has submitted the batch for this directory."""
        marker = directory / self._plan.marker
        receipts = _receipts(marker, self._framework_id)
        if receipts is None:
            finished = (part for part in parts if part.task["state"] == TaskState.FINISHED)
            if self._has_ended and not all(_exists_since(directory / part.name, began_s) for part in finished):
                self.has_undelivered_files = True
                elsewhere = f"mesos-actor wait --output-dir DIR {id_number(self._framework_id)}"
                cause = "`wait` puts them there only once, and only for the user and machine that submitted the job"
                tell(f"output files are not in {directory}: {cause}; for a copy: {elsewhere}")
            return

        self._own_markers.append(marker)
        for attempts in _by_file(parts, receipts):
            last = attempts[-1]
            if last.receipt in receipts:
                continue

            path = directory / last.name
            with self._collecting_problem(path):
                is_newer = _is_newer(path, _ended_s(last.task), marker)
                if not is_newer or (path.is_dir() and not await _is_lost(self._client, last)):
                    await _fetch_attempts(self._client, attempts, receipts, path, directory, self._silent_agents)
                with _writing(), contextlib.suppress(FileNotFoundError):  # another `wait` has removed the marker
                    (marker / last.receipt).touch()

    async def fetch_into(self, output_dir: Path, directory: Path, parts: list[AttemptOutput]) -> None:
        """Copy the files that were meant for `directory` below `output_dir`, and replace none."""
        receipts = _receipts(directory / self._plan.marker, self._framework_id)
        target = _directory_below(output_dir, self._plan, directory)
        for attempts in _by_file(parts, receipts or set()):
            path = target / attempts[-1].name
            if not os.path.lexists(path):
                with self._collecting_problem(path):
                    await _fetch_attempts(self._client, attempts, set(), path, output_dir, self._silent_agents)

    @property
    def has_all_markers(self) -> bool:
        """Whether every directory was completed in place."""
        return len(self._own_markers) == len(self._plan.directories())

    def remove_markers(self) -> None:
        for marker in self._own_markers:
            with _writing(), contextlib.suppress(FileNotFoundError):
                shutil.rmtree(marker.rename(f"{marker}.done"))  # so that no other `wait` sees a part of the receipts

    @contextlib.contextmanager
    def _collecting_problem(self, path: Path) -> Iterator[None]:
        try:
            yield
        except MesosActorError as error:
            self.problems.append(f"{path}: {error}")
            self.has_lost_results |= isinstance(error, ResultLost)


async def _fetch_batch(client: Client, batch: JobRow, output_dir: Path | None, is_earlier_run: bool) -> bool:
    framework_id = batch["framework_id"]
    has_ended = is_over(batch)
    plan = _plan_of(batch)
    items = _items_of(plan, framework_id)
    if items is None:
        if has_ended:
            tell(
                f"the files of job {id_number(framework_id)} are fetched only once, "
                "by `wait` where it was submitted, so this `wait` cannot tell whether they are in place"
            )
        # An earlier run has lost its marker, which held the names of its files, when all of them were delivered.
        return output_dir is None and (is_earlier_run or not has_ended)

    tasks = await _tasks_of(client, batch)
    parts, unknown = _parts_of(plan, items, batch, tasks)
    fetcher = _Fetcher(client, plan, framework_id, has_ended)
    problems = fetcher.problems
    if unknown and has_ended:
        forgotten = await _forgotten_parts(client, plan, items, batch, tasks)
        for part in _not_here(plan, batch, forgotten, output_dir):
            path = Path(part.directory, part.name)
            is_made_again = _is_newer(path, batch.get("since_us", 0) / 1e6, Path(part.directory, plan.marker))
            if output_dir is not None or not is_made_again:
                problems.append(f"{path}: {FORGOTTEN}")
                fetcher.has_lost_results = True
        never_run = unknown - len({part.task["task_id"] for part in forgotten})
        if never_run > 0 and batch.get("outcome") == "finished":
            problems.append(f"the cluster remembers no task of {never_run} instances; were they cancelled?")

    began_s = min((task["launched_us"] for task in tasks), default=0) / 1e6
    for directory in plan.directories():
        own = [part for part in parts if Path(part.directory) == directory]
        if output_dir is None:
            await fetcher.fetch_in_place(directory, own, began_s)
        else:
            await fetcher.fetch_into(output_dir, directory, own)

    if has_ended and problems:
        more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        advice = "if that cause can be mended, repeat `wait` afterwards"
        if fetcher.has_lost_results:
            advice = f"to run those instances: mesos-actor submit --again {id_number(framework_id)}"
        tell(f"output of job {id_number(framework_id)} is missing: {problems[0]}{more}; {advice}")
        return False
    if has_ended:
        fetcher.remove_markers()
        if fetcher.has_all_markers:
            await report_fetched(client, (part.task for part in parts))
    return not fetcher.has_undelivered_files


async def lost_instances(client: Client, batch: JobRow) -> set[tuple[str, int]]:
    """Return the group and index of each finished instance with a file that is neither here nor in the cluster.

    A batch without output files has its results in the sandboxes, if anywhere in the cluster.
    """
    if OUTPUT_LABEL not in batch["labels"]:
        return await _instances_without_sandbox(client, batch)

    plan = _plan_of(batch)
    items = _items_of(plan, batch["framework_id"])
    if items is None:
        return set()

    tasks = await _tasks_of(client, batch)
    parts, unknown = _parts_of(plan, items, batch, tasks)
    finished = [part for part in parts if part.task["state"] == "FINISHED"]
    missing = _not_here(plan, batch, finished)
    removals = await find_removals(client, (part.task for part in missing))
    off_host = [part for part in missing if not part.task["agent_address"] or part.task["container_id"] in removals]
    lost = [part for part in off_host if await _is_lost(client, part)]
    if unknown and is_over(batch):
        lost += _not_here(plan, batch, await _forgotten_parts(client, plan, items, batch, tasks))

    return _instances_of(part.task for part in lost)


async def _instances_without_sandbox(client: Client, batch: JobRow) -> set[tuple[str, int]]:
    finished = [task for task in await _tasks_of(client, batch) if task["state"] == "FINISHED"]
    removals = await find_removals(client, finished)
    recorded = {name for name, removal in removals.items() if removal.removed_s}  # the others were empty
    return _instances_of(task for task in finished if task["container_id"] in recorded or not task["agent_address"])


def _instances_of(tasks: Iterable[LocatedTask]) -> set[tuple[str, int]]:
    names = (instance_of(task["task_id"]).rpartition(".") for task in tasks)
    return {(group, int(index)) for group, _, index in names if index.isdecimal()}  # not sidecars


def _not_here(
    plan: OutputPlan, batch: JobRow, parts: list[AttemptOutput], output_dir: Path | None = None
) -> list[AttemptOutput]:
    """Return the parts that were neither written in place nor fetched; with `output_dir`, not fetched to there."""
    receipts = {path: _receipts(path / plan.marker, batch["framework_id"]) for path in plan.directories()}
    missing = []
    for part in parts:
        directory = Path(part.directory)
        known = receipts[directory]
        if output_dir is not None:
            is_here = os.path.lexists(_directory_below(output_dir, plan, directory) / part.name)
        elif known is None:
            is_here = os.path.lexists(directory / part.name)
        else:
            is_here = part.receipt in known
        if not is_here:
            missing.append(part)
    return missing


def _directory_below(output_dir: Path, plan: OutputPlan, directory: Path) -> Path:
    return output_dir / directory.relative_to(os.path.commonpath(plan.directories()))


async def _forgotten_parts(
    client: Client, plan: OutputPlan, items: Items, batch: JobRow, tasks: list[TaskRow]
) -> list[AttemptOutput]:
    """Return the parts of the instances that have finished by the batch's own records, and of which the cluster knows
    no task. A backup has those records, but neither the tasks nor their saved files."""
    try:
        submission, kept = await read_log(client, batch["framework_id"])
    except InvalidInput:  # not everybody who may fetch a batch's files may read its records
        return []

    state = BatchState(batch_spec(with_changes(submission.spec, kept)), kept)
    known = {instance_of(task["task_id"]) for task in tasks}

    parts: list[AttemptOutput] = []
    for name in plan.groups.keys() & state.groups.keys():
        group = state.groups[name]
        for index in group.spec.chosen():
            record = state.instances.get((name, index))
            if record is None or record.state != "done" or f"{name}.{index}" in known:
                continue
            task_id = group.task_id(index, record.attempt)
            task = cast("LocatedTask", {"task_id": task_id, "state": TaskState.FINISHED})  # all that names its files
            parts += _task_parts(plan, task, _name_values(items, batch, name, index, task_id))
    return sorted(parts, key=lambda part: (part.directory, part.name))


def _name_values(items: Items, batch: JobRow, group: str, index: int, task_id: str) -> Mapping[str, str]:
    item = next(iter(items.get(group, ())[index : index + 1]), None)
    return name_values(group, index, batch["framework_id"], task_id, item)


async def _is_lost(client: Client, part: AttemptOutput) -> bool:
    try:
        for path in part.streams or (part.source,):
            await SandboxClient(client, part.task).entries(path)
    except NotFound as error:
        return isinstance(error, ResultLost)
    return False


def _plan_of(batch: JobRow) -> OutputPlan:
    """Raises InvalidInput for a label that `submit` has not written."""
    with contextlib.suppress(msgspec.DecodeError):
        plan = msgspec.json.decode(batch["labels"][OUTPUT_LABEL], type=OutputPlan)
        patterns = plan.patterns() | {f"/{source}" for pairs in plan.fetched.values() for source, _ in pairs}
        if (
            all(pattern.startswith("/") and not pattern_error(pattern, 1) for pattern in patterns)
            and "\0" not in plan.marker
        ):
            return plan
    raise InvalidInput(
        f"job {id_number(batch['framework_id'])}: its label {OUTPUT_LABEL} is malformed; see: mesos-actor logs"
    )


async def _tasks_of(client: Client, batch: JobRow) -> list[TaskRow]:
    """Return the batch's tasks; before its end, the finished ones. The history has those that the leader forgot."""
    if not is_over(batch):
        return await client.query("tasks", {"framework_id": batch["framework_id"], "state": "FINISHED"})

    tasks = await tasks_of_attempt(client, JobTarget(batch))
    if batch.get("outcome") == "finished":
        # A host can vanish before the history has heard of a task's end. The batch would have repeated a lost task.
        for task in {instance_of(task["task_id"]): task for task in tasks}.values():
            if not task["agent_address"] and task["state"] not in TERMINAL:
                task["state"] = TaskState.FINISHED
    return tasks


def _items_of(plan: OutputPlan, framework_id: str) -> Items | None:
    for marker in (directory / plan.marker for directory in plan.directories()):
        if plan.items is None and _receipts(marker, framework_id) is not None:
            with contextlib.suppress(OSError, msgspec.DecodeError):  # another `wait` removes it, or `submit` writes it
                return msgspec.json.decode((marker / BATCH_FILE).read_bytes().partition(b"\n")[2], type=Items)
    return plan.items


def _parts_of(plan: OutputPlan, items: Items, batch: JobRow, tasks: list[TaskRow]) -> tuple[list[AttemptOutput], int]:
    """Return the parts of these tasks, later attempts last, and the number of expected instances without a task. Until
    the batch ends, `tasks` lacks unfinished attempts, so the streams of the attempts after them are left out."""
    found: list[tuple[int, AttemptOutput]] = []
    seen: dict[str, set[str]] = {group: set() for group in plan.groups}
    for task in tasks:
        for group, *numbers in (task["task_id"].rsplit(".", count) for count in (2, 1)):  # GROUP.INDEX[.ATTEMPT]
            if group in plan.groups and numbers and all(map(str.isdecimal, numbers)):
                seen[group].add(numbers[0])
                index = int(numbers[0])
                attempt = int(numbers[1]) if len(numbers) > 1 else 0
                parts = _task_parts(plan, task, _name_values(items, batch, group, index, task["task_id"]))
                found += ((attempt, part) for part in parts if part.source or not attempt or is_over(batch))
                break
    unknown = sum(max(0, plan.groups[group][2] - len(indexes)) for group, indexes in seen.items())
    return [part for _, part in sorted(found, key=lambda item: item[0])], unknown


def _task_parts(plan: OutputPlan, task: LocatedTask, values: Mapping[str, str]) -> Iterator[AttemptOutput]:
    group = values["group"]
    is_retried = task["state"] == "FAILED" and group in plan.retrying
    for file in output_files(*plan.groups[group][:2], plan.marker, values):
        yield AttemptOutput(task, file.directory, file.name, file.receipt, file.streams, is_replaced=is_retried)
    if task["state"] == "FINISHED":
        yield from declared_parts(task, plan.fetched.get(group, []), values)


def _by_file(parts: list[AttemptOutput], receipts: set[str]) -> list[list[AttemptOutput]]:
    """Return the parts that each file consists of."""
    files: dict[str, list[AttemptOutput]] = {}
    for part in parts:
        if part.receipt in receipts or may_have_written(part.task["state"], part.task["reason"]):
            earlier = files.get(part.name, [])
            files[part.name] = [part] if earlier and earlier[-1].is_replaced else [*earlier, part]
    return list(files.values())


def _receipts(marker: Path, framework_id: str) -> set[str] | None:
    """Return the names in the marker; None unless this user has made it for this batch."""
    try:
        names = {path.name for path in marker.iterdir()}
        is_own = all(path.lstat().st_uid == os.geteuid() for path in (marker, marker / BATCH_FILE))
        return names if is_own and (marker / BATCH_FILE).read_bytes().split(b"\n")[0] == framework_id.encode() else None
    except OSError:
        return None


def _ended_s(task: LocatedTask) -> float:
    return int(task["updated_us"]) / 1e6


def _exists_since(path: Path, began_s: float) -> bool:
    """Whether `path` exists, and is no leftover from before the batch's first task."""
    try:
        return path.lstat().st_mtime >= began_s - CLOCK_SLACK_S
    except OSError:
        return False


def _is_newer(path: Path, ended_s: float, marker: Path) -> bool:
    """Whether a later batch has written `path`. The marker's time guards against clocks that differ."""
    try:
        written_s = path.lstat().st_mtime
        submitted_s = (marker / BATCH_FILE).stat().st_mtime
    except OSError:
        return False
    return written_s > max(ended_s + 0.001, submitted_s)


async def _fetch_attempts(
    client: Client, parts: list[AttemptOutput], written: set[str], path: Path, within: Path, silent: set[str]
) -> None:
    """Join `parts` in `path`, which holds those already whose receipts are in `written`. Raises MesosActorError if the
    last one is missing."""
    if len(parts) > 1:
        _make_parent(path, within)
        with _writing(), TemporaryDirectory(prefix=".", dir=path.parent) as folder:
            joined = Path(folder, "joined")
            if path.is_file() and not path.is_symlink():
                joined.touch(path.stat().st_mode & 0o777)
                if any(part.receipt in written for part in parts):
                    shutil.copyfile(path, joined)
            for part in (part for part in parts if part.receipt not in written):
                piece = Path(folder, "piece")
                piece.write_bytes(b"")
                try:
                    await _fetch_file(client, part, piece, within, silent)
                except MesosActorError as error:
                    if part is parts[-1]:
                        raise
                    tell(f"{path} lacks output of the earlier attempt {part.task['task_id']}: {error}")
                with piece.open("rb") as source, joined.open("ab") as target:
                    shutil.copyfileobj(source, target)
            ended_s = _ended_s(parts[-1].task)
            os.utime(joined.replace(path), (ended_s, ended_s))
    else:
        await _fetch_file(client, parts[0], path, within, silent)


def _make_parent(path: Path, within: Path) -> None:
    with _writing():
        if (
            "\0" in str(path)
            or path.name == ".."
            or not Path(os.path.realpath(path.parent)).is_relative_to(os.path.realpath(within))
        ):
            raise MesosActorError(f"it is not below {within}; remove the link, or see: mesos-actor logs")
        path.parent.mkdir(parents=True, exist_ok=True)


async def _fetch_file(client: Client, part: AttemptOutput, path: Path, within: Path, silent: set[str]) -> None:
    """Copy a part to `path`, which must be below `within`. `silent` collects the agents that do not answer, so that
    each is waited for once. Raises MesosActorError."""
    task = part.task
    lost_bytes = 0
    if task["agent_id"] in silent:
        raise Unavailable(f"the agent on {task['hostname']} does not answer")
    _make_parent(path, within)
    with _writing():
        if path.is_symlink():
            raise MesosActorError("the target is a link; remove the link")
        mode = path.stat().st_mode if path.is_file() else 0o666
        try:
            if part.source:
                await copy_out(SandboxClient(client, task), part.source, str(path), is_exact=True)
            else:
                lost_bytes = await copy_files(SandboxClient(client, task), part.streams, path, mode)
        except Unavailable:
            silent.add(task["agent_id"])
            raise
        os.utime(path, (_ended_s(task), _ended_s(task)))  # for `_is_newer`
    if lost_bytes:
        raise MesosActorError(f"{lost_bytes:,} of its bytes exceeded the output limit, or the task's `disk`")
