"""The files of `submit --stdout` and `--stderr`: `submit` prepares their directories, and `wait` fetches the files.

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
from collections.abc import Iterator
from pathlib import Path

import msgspec

from ....features.commands.runs import may_have_written
from ....features.jobs.batch.output_names import DISCARD, output_files, pattern_error, split_pattern
from ....features.jobs.hosting.submission import Submission
from ....features.jobs.specs.jobs import BatchSpec
from ....protocol.errors import InvalidInput, MesosActorError, Unavailable
from ....protocol.messages.values import OutputFile
from ....runtime.agent_client import SandboxClient
from ....runtime.client import Client, Row, new_id
from ....runtime.connection import Connection
from ..file_transfer import copy_files
from ..names import Target, tasks_of
from ..output import note
from . import jobs
from .jobs import AGAIN_LABEL, OUTPUT_LABEL

BATCH_FILE = "batch"
"""The file in a marker that holds the batch's id. Tasks copy its mode, which is that of the submitter's new files."""


class Plan(msgspec.Struct, frozen=True):
    """Which files a batch writes."""

    marker: str
    groups: dict[str, tuple[str, str, int]]
    """Name -> the patterns of stdout and stderr, and how many instances have surely run if the batch has finished."""

    def directories(self) -> list[Path]:
        """Return the directories that get a marker."""
        patterns = {one for *both, _ in self.groups.values() for one in both} - {"", DISCARD}
        return sorted({Path(split_pattern(pattern)[0]) for pattern in patterns})


def submit_batch(cluster: Connection, spec: BatchSpec, submission: Submission, operation_id: str) -> str:
    """Submit a batch and return its id. If it names output files, prepare their directories, and say how the files get
    there. Raises InvalidInput, Unavailable, and MesosActorError if a directory cannot be written."""
    waits = (*spec.after, *(text for group in spec.task for text in group.after))
    may_skip = any(text.endswith(":failed") for text in waits)
    groups = {
        one.name: (one.stdout, one.stderr, 0 if may_skip and (spec.after or one.after) else len(one.chosen()))
        for one in spec.task
        if {one.stdout, one.stderr} - {"", DISCARD}
    }
    if not groups:
        return jobs.submit(cluster, submission, operation_id)
    plan = Plan(f".mesos-actor-{new_id()}", groups)
    markers = [directory / plan.marker for directory in plan.directories()]
    labels = submission.labels | {OUTPUT_LABEL: msgspec.json.encode(plan).decode()}
    marked = Submission("batch", submission.spec | {"output_marker": plan.marker}, labels)
    with _writing(), contextlib.ExitStack() as opened, contextlib.ExitStack() as undo:
        batch_files = []
        for marker in markers:
            marker.mkdir(parents=True)
            undo.callback(shutil.rmtree, marker, ignore_errors=True)
            batch_files.append(opened.enter_context((marker / BATCH_FILE).open("x")))
            marker.chmod(marker.parent.stat().st_mode)  # who may write a file may leave its receipt
        framework_id = jobs.submit(cluster, marked, operation_id)
        undo.pop_all()
        for file in batch_files:
            file.write(framework_id)
    note(
        f"mesos-actor: tasks write to {markers[0].parent} where their host shares that directory; the other files are "
        f"fetched by: mesos-actor wait {framework_id}"
    )
    return framework_id


@contextlib.contextmanager
def _writing() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise MesosActorError(f"{error.filename}: {error.strerror}; make that writable for the output files") from None


async def fetch(client: Client, batch: Row, output_dir: Path | None) -> bool:
    """Fetch the missing output files of a batch, a row of `frameworks`; before its end, those of finished tasks. With
    `output_dir` they go there, and replace nothing. Returns False, after a note, if it has ended and files are lost.
    At its end, it also fetches those of the batches that it runs `--again`. Raises Unavailable if no master answers."""
    is_whole = await _fetch_batch(client, batch, output_dir)
    if batch["state"] == "removed" and (before := batch["labels"].get(AGAIN_LABEL)):
        for row in await client.query("frameworks", {"framework_id": before}):
            is_whole &= OUTPUT_LABEL not in row["labels"] or await fetch(client, row, output_dir)
    return is_whole


async def _fetch_batch(client: Client, batch: Row, output_dir: Path | None) -> bool:
    framework_id, has_ended = batch["framework_id"], batch["state"] == "removed"
    plan = _plan_of(batch)
    files, unknown = _files_of(plan, framework_id, await _tasks_of(client, batch))
    problems: list[str] = []
    if unknown and batch.get("outcome") == "finished":
        problems.append(f"the cluster remembers no task of {unknown} instances; were they cancelled?")
    silent: set[str] = set()
    complete: list[Path] = []
    for directory in plan.directories():
        own = [(task, file) for task, file in files if Path(file.directory) == directory]
        marker, target = directory / plan.marker, directory
        receipts = _receipts(marker, framework_id)
        if output_dir is not None:
            target = output_dir / directory.relative_to(os.path.commonpath(plan.directories()))
        elif receipts is None:
            if has_ended and not all(os.path.lexists(directory / file.name) for _, file in own):
                advice = f"run `wait` where it was submitted, or: mesos-actor wait --output-dir DIR {framework_id}"
                note(f"mesos-actor: output files for {directory} are not fetched here; {advice}")
            continue
        else:
            complete.append(marker)
        for task, file in {file.name: (task, file) for task, file in own if _has_output(task, file, receipts)}.values():
            path = target / file.name
            if os.path.lexists(path) if output_dir else file.receipt in (receipts or ()):
                continue
            try:
                if output_dir or not _is_newer(path, task, marker):
                    await _fetch_file(client, task, file, path, output_dir or directory, silent)
                with _writing(), contextlib.suppress(FileNotFoundError):  # another `wait` has removed the marker
                    if output_dir is None:
                        (marker / file.receipt).touch()
            except MesosActorError as error:
                problems.append(f"{path}: {error}")
    if has_ended and problems:
        more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        note(f"mesos-actor: output of {framework_id} is missing: {problems[0]}{more}; `wait` tries again each time")
        return False
    for marker in complete if has_ended else ():
        with _writing(), contextlib.suppress(FileNotFoundError):
            shutil.rmtree(marker.rename(f"{marker}.done"))  # so that no other `wait` sees a part of the receipts
    return True


def _plan_of(batch: Row) -> Plan:
    """Raises InvalidInput for a label that `submit` has not written."""
    with contextlib.suppress(msgspec.DecodeError):
        plan = msgspec.json.decode(batch["labels"][OUTPUT_LABEL], type=Plan)
        patterns = [one for *both, _ in plan.groups.values() for one in both if one]
        if all(one.startswith("/") and not pattern_error(one, 1) for one in patterns) and "\0" not in plan.marker:
            return plan
    raise InvalidInput(f"{batch['framework_id']}: its label {OUTPUT_LABEL} is malformed; see: mesos-actor logs")


async def _tasks_of(client: Client, batch: Row) -> list[Row]:
    """Return the batch's tasks; before its end, the finished ones. The history has those that the leader forgot."""
    if batch["state"] == "removed":
        return await tasks_of(client, Target(batch))
    return await client.query("tasks", {"framework_id": batch["framework_id"], "state": "FINISHED"})


def _files_of(plan: Plan, framework_id: str, tasks: list[Row]) -> tuple[list[tuple[Row, OutputFile]], int]:
    """Return the files of these tasks, later attempts last, and the number of expected instances without a task."""
    found: list[tuple[int, Row, OutputFile]] = []
    seen: dict[str, set[str]] = {group: set() for group in plan.groups}
    for task in tasks:
        for group, *numbers in (task["task_id"].rsplit(".", count) for count in (1, 2)):  # GROUP.INDEX[.ATTEMPT]
            if group in plan.groups and numbers and all(map(str.isdecimal, numbers)):
                seen[group].add(numbers[0])
                values = {"index": numbers[0], "framework": framework_id, "task": task["task_id"], "group": group}
                files = output_files(*plan.groups[group][:2], plan.marker, values)
                found += ((int([*numbers, "0"][1]), task, file) for file in files)
                break
    unknown = sum(max(0, plan.groups[group][2] - len(indexes)) for group, indexes in seen.items())
    return [(task, file) for _, task, file in sorted(found, key=lambda one: one[0])], unknown


def _has_output(task: Row, file: OutputFile, receipts: set[str] | None) -> bool:
    return file.receipt in (receipts or ()) or may_have_written(task["state"], task["reason"])


def _receipts(marker: Path, framework_id: str) -> set[str] | None:
    """Return the names in the marker; None unless this user has made it for this batch."""
    try:
        names = {path.name for path in marker.iterdir()}
        is_own = all(path.lstat().st_uid == os.geteuid() for path in (marker, marker / BATCH_FILE))
        return names if is_own and (marker / BATCH_FILE).read_bytes() == framework_id.encode() else None
    except OSError:
        return None


def _ended_s(task: Row) -> float:
    return int(task["updated_us"]) / 1e6


def _is_newer(path: Path, task: Row, marker: Path) -> bool:
    """Whether a later batch has written `path`. The marker's time guards against clocks that differ."""
    try:
        written_s, submitted_s = path.lstat().st_mtime, (marker / BATCH_FILE).stat().st_mtime
    except OSError:
        return False
    return written_s > max(_ended_s(task) + 0.001, submitted_s)


async def _fetch_file(client: Client, task: Row, file: OutputFile, path: Path, within: Path, silent: set[str]) -> None:
    """Copy a task's streams to `path`, which must be below `within`. `silent` collects the agents that do not answer,
    so that each is waited for once. Raises MesosActorError."""
    if task["agent_id"] in silent:
        raise Unavailable(f"the agent on {task['hostname']} does not answer")
    with _writing():
        if not Path(os.path.realpath(path.parent)).is_relative_to(os.path.realpath(within)):
            raise MesosActorError(f"it is not below {within}; remove the link, or see: mesos-actor logs")
        path.parent.mkdir(parents=True, exist_ok=True)
        mode = path.stat().st_mode if path.is_file() else 0o666
        try:
            lost_bytes = await copy_files(SandboxClient(client, task), file.streams, path, mode)
        except Unavailable:
            silent.add(task["agent_id"])
            raise
        os.utime(path, (_ended_s(task), _ended_s(task)))  # for `_is_newer`
    if lost_bytes:
        raise MesosActorError(f"its first {lost_bytes:,} bytes exceeded the output limit, or the task's `disk`")
