"""Reads files of a sandbox, and copies them to this host."""

from __future__ import annotations

import os
import stat
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

from ....protocol.errors import MesosActorError, NotFound
from ....protocol.resources.text import size_text
from ....protocol.validation.output_limit import gap_line
from ....runtime.agent_client import SandboxClient
from ....runtime.client import new_id
from ....runtime.progress import activity, tell


def dropped_text(task_id: str, path: str, size_bytes: int) -> str:
    """Return the notice that part of a task's output is no longer stored."""
    return f"{size_text(size_bytes)} of {task_id}'s {path} are not kept any more; what follows is newer"


def truncated_text(task_id: str, path: str) -> str:
    """Return the notice that a task has truncated the file that is being followed."""
    return f"{task_id} has truncated its {path}, so output may be missing; let it append (>>, tee -a)"


def read_pieces(sandbox: SandboxClient, path: str, offset_bytes: int, follow: bool) -> AsyncIterator[bytes]:
    """Yield a file's content, and tell the user of gaps."""
    return sandbox.pieces(
        path,
        offset_bytes,
        follow,
        lambda count: tell(dropped_text(sandbox.task_id, path, count)),
        lambda: tell(truncated_text(sandbox.task_id, path)),
    )


async def copy_out(sandbox: SandboxClient, source: str, destination: str, is_exact: bool = False) -> Path:
    """Copy a file or a directory tree, as `cp -r` does, or with `is_exact` as `cp -rT`. Links and special files within
    a tree are skipped with a notice. Returns the path of the copy. Raises MesosActorError; for an unreadable part, only
    after the rest is copied."""
    target = Path(destination)
    unread = 0
    try:
        if not is_exact and (target.is_dir() or destination.endswith("/")):
            target /= Path(source).name
        pending = await _copy_entry(sandbox, source, target, 0)
        with activity(f"copying {source}") as shown:
            while pending:
                shown.text = f"copying {source}: {len(pending):,} entries left"
                try:
                    pending += await _copy_entry(sandbox, *pending.pop())
                except NotFound as error:  # removed since the listing, or its name is not UTF-8
                    tell(f"{str(error)!r}")
                    unread += 1
    except OSError as error:
        raise MesosActorError(f"cannot write to {str(target)!r}: {error.strerror}") from None
    if unread:
        raise MesosActorError(f"{unread} of the entries in {source!r} could not be read; the others are copied")
    return target


async def _copy_entry(sandbox: SandboxClient, source: str, target: Path, mode: int) -> list[tuple[str, Path, int]]:
    """Copy a file, or create a directory and return these arguments for its entries. `mode` is 0 if unknown."""
    if stat.S_ISREG(mode):
        await copy_files(sandbox, [source], target, mode)
        return []
    entries, is_directory = await sandbox.entries(source)
    if not is_directory:
        await copy_files(sandbox, [source], target, entries[0].mode)
        return []
    target.mkdir(exist_ok=True)
    below = []
    for entry in entries:
        if entry.name in ("", ".", "..") or "/" in entry.name or "\0" in entry.name:
            raise MesosActorError(f"the agent lists {entry.name!r}, which is not a file name")
        path = str(Path(source, entry.name))
        local = target / entry.name
        if local.is_symlink():  # the task chooses the names, and must not write through a link of ours
            raise MesosActorError(f"{str(local)!r} is a link; remove it, or copy to another directory")
        if stat.S_ISDIR(entry.mode) or stat.S_ISREG(entry.mode):
            below.append((path, local, entry.mode))
        else:
            tell(f"{path!r} is a link or a special file, and is not copied")
    return below


async def copy_files(sandbox: SandboxClient, paths: Sequence[str], target: Path, mode: int) -> int:
    """Copy files of a sandbox, one after the other, into `target`, which is replaced only once the copy is complete.
    Returns how many bytes are missing because the agent has rotated them away. Raises MesosActorError, OSError."""
    if target.is_symlink() or (target.exists() and not target.is_file()):
        raise MesosActorError(f"{str(target)!r} is not a regular file; name another, or use `files cat`")

    def dropped(count: int) -> None:
        gaps.append(count)
        if file.tell():
            file.write(gap_line(count))
        tell(dropped_text(sandbox.task_id, path, count))

    def truncated() -> None:
        raise MesosActorError(f"{' or '.join(map(repr, paths))} was truncated during the copy; copy it again")

    partial = target.with_name(f".{new_id()}.part")
    gaps = list[int]()
    try:
        with (
            os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode & 0o777), "wb") as file,
            activity(f"copying {paths[0]}") as shown,
        ):
            for path in paths:
                async for piece in sandbox.pieces(path, 0, follow=False, on_dropped=dropped, on_truncated=truncated):
                    file.write(piece)
                    shown.text = f"copying {path}: {size_text(file.tell())}"
        partial.replace(target)
    finally:
        partial.unlink(missing_ok=True)
    return sum(gaps)
