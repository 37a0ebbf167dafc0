"""Reads files of a sandbox, and copies them to this host.

A copy first lists all files. Then one sequence of requests covers them, so that the link stays full from one file to
the next: a large file takes many requests, and small files share one. A file that turns out to differ from its listing
is listed and copied again.
"""

import errno
import functools
import os
import shutil
import stat
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from mesos_actor.actors.file_cursor import dropped_text, truncated_text
from mesos_actor.features.job_client.shell.outputs.partial_copies import (
    PACK_IT,
    Journal,
    PartialFile,
    PutInPlace,
    check_name,
    check_replaceable,
    is_unfinished_copy,
    name_error,
    tree_name,
    write_whole,
)
from mesos_actor.features.job_client.shell.outputs.set_aside import SetAside
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.errors import MesosActorError, NotFound, Unavailable
from mesos_actor.protocol.flow import MIN_PIECE_BYTES, PIECE_BYTES
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.containers import MAX_OTHERS, STEP_LOG, STREAMS, FileData, FileList, ReadFile
from mesos_actor.protocol.messages.values import DirectoryEntry
from mesos_actor.protocol.resources.text import size_text
from mesos_actor.protocol.space import fit_error
from mesos_actor.protocol.validation.output_limit import gap_line
from mesos_actor.runtime.clients.agent_client import SandboxClient
from mesos_actor.runtime.clients.read_ahead import find_read_ahead
from mesos_actor.runtime.fan_out import OUT_OF_TURN_BYTES, await_turn
from mesos_actor.runtime.progress import Activity, activity, tell

LOGS = (*STREAMS, STEP_LOG)
"""The log files of a sandbox. They may have gaps, after a rotation or among saved results, so a listing does not give
their size.
"""
MAX_ROUNDS = 4
"""How often a file that keeps changing is tried."""
RATE_S = 10
"""The period over which the displayed rate of a copy is averaged."""


def read_pieces(sandbox: SandboxClient, path: str, offset_bytes: int, follow: bool) -> AsyncIterator[bytes]:
    """Yield a file's content, and tell the user of gaps."""
    return sandbox.pieces(
        path,
        offset_bytes,
        follow,
        lambda count: tell(dropped_text(sandbox.task_id, path, count)),
        lambda: tell(truncated_text(sandbox.task_id, path)),
    )


async def copy_out(
    sandbox: SandboxClient,
    source: str,
    destination: str,
    set_aside: SetAside,
    is_exact: bool = False,
    put_in_place: PutInPlace | None = None,
    on_left_out: Callable[[], object] | None = None,
) -> Path:
    """Copy a file or a directory tree, as `cp -r` does, or with `is_exact` as `cp -rT`. Return the path of the copy.

    What is in the way, or is no part of the tree, goes to `set_aside`; `put_in_place` decides for the files instead.
    Within a tree, links, special files and what `name_error` refuses are skipped with a notice. `on_left_out` is called
    if the copy so lacks some content. Goes on where an interrupted copy has stopped. Raises MesosActorError; for an
    unreadable part or a gap in a log, only after the rest is copied.
    """
    target = Path(destination)
    try:
        is_parent = destination.endswith("/") or (target.is_dir() and not is_unfinished_copy(target, source))
        if is_parent and not is_exact:
            target /= Path(source).name
            check_name(target)
        put_in_place = put_in_place or functools.partial(set_aside.put, target)
        if (whole := find_read_ahead(sandbox.container_id, source)) is not None:
            write_whole(target, whole, put_in_place)
        else:
            with activity(f"copying {source}") as shown:
                clear = functools.partial(set_aside.clear, target)
                copy = _Copy(sandbox, Progress(shown, source), put_in_place, clear)
                await copy.run(source, target)
                if on_left_out is not None and await copy.lacks_content():
                    on_left_out()
    except OSError as error:
        advice = "; make space, and repeat the command to go on" if error.errno in (errno.ENOSPC, errno.EDQUOT) else ""
        raise MesosActorError(f"cannot write to {str(target)!r}: {error.strerror}{advice}") from None
    return target


async def copy_files(
    sandbox: SandboxClient, paths: Sequence[str], target: Path, mode: int, put_in_place: PutInPlace
) -> int:
    """Copy files of a sandbox, one after the other, into `target`, which is replaced only once the copy is complete.
    Returns how many bytes are missing because the agent has rotated them away. Raises MesosActorError, OSError."""
    check_replaceable(target)
    with activity(f"copying {paths[0]}") as shown:
        partial = PartialFile(Journal(), target, mode, "")
        return await _copy_streams(sandbox, paths, partial, Progress(shown, paths[0]), put_in_place)


async def _copy_streams(
    sandbox: SandboxClient, paths: Sequence[str], partial: PartialFile, progress: Progress, put_in_place: PutInPlace
) -> int:
    def dropped(count: int) -> None:
        gaps.append(count)
        partial.set_resumable(is_resumable=False)
        if partial.size_bytes:
            partial.write(gap_line(count))
        tell(dropped_text(sandbox.task_id, path, count))

    def truncated() -> None:
        partial.set_resumable(is_resumable=False)
        raise MesosActorError(f"{' or '.join(map(repr, paths))} was truncated during the copy; copy it again")

    gaps = list[int]()
    offset_bytes = partial.size_bytes
    try:
        for path in paths:
            pieces = sandbox.pieces(path, offset_bytes, follow=False, on_dropped=dropped, on_truncated=truncated)
            async for piece in pieces:
                sandbox.is_patient = True
                partial.write(piece)
                progress.add(len(piece), time.monotonic())
            offset_bytes = 0
        partial.finish(put_in_place)
    except BaseException:
        partial.interrupt()
        raise
    return sum(gaps)


class Progress:
    """A progress display for a file copy, which writes the share, the rate and the remaining time into the progress
    line.
    """

    def __init__(self, shown: Activity, name: str) -> None:
        self._shown = shown
        self._name = name
        self._done_bytes = self._total_bytes = 0
        #: (time, bytes done), about once a second.
        self._marks: deque[tuple[float, int]] = deque(maxlen=RATE_S)

    def expect(self, total_bytes: int, done_bytes: int) -> None:
        """Begin to count anew."""
        self._total_bytes = total_bytes
        self._done_bytes = done_bytes
        self._marks.clear()

    def add(self, size_bytes: int, now_s: float) -> None:
        """Count bytes that have arrived."""
        self._done_bytes += size_bytes
        if not self._marks or now_s >= self._marks[-1][0] + 1:
            self._marks.append((now_s, self._done_bytes))

        text = size_text(self._done_bytes)
        left_bytes = self._total_bytes - self._done_bytes
        if left_bytes > 0:
            text += f" of {size_text(self._total_bytes)}"
        since_s, since_bytes = self._marks[0]
        if now_s > since_s and self._done_bytes > since_bytes:
            bytes_per_s = (self._done_bytes - since_bytes) / (now_s - since_s)
            text += f", {size_text(int(bytes_per_s))}/s"
            if left_bytes > 0:
                text += f", {rounded_up(left_bytes / bytes_per_s)} left"
        self._shown.fraction = self._done_bytes / self._total_bytes if left_bytes > 0 else None
        self._shown.moved_s = now_s
        self._shown.text = f"{text}: {self._name}"


@dataclass(slots=True)
class _File:
    path: str
    target: Path
    entry: DirectoryEntry
    kept_bytes: int = 0
    """What an interrupted copy has left of it."""

    @property
    def is_log(self) -> bool:
        return os.path.normpath(self.path) in LOGS


class _Copy:
    """One call of `copy_out`."""

    def __init__(
        self,
        sandbox: SandboxClient,
        progress: Progress,
        put_in_place: PutInPlace,
        clear: Callable[[Path, Mapping[str, int]], None],
    ) -> None:
        self._sandbox = sandbox
        self._clear = clear
        self._progress = progress
        self._put_in_place = put_in_place
        self._journal = Journal()
        self._partial: PartialFile | None = None
        #: By path: the files of this round, and those among them that need another.
        self._files: dict[str, _File] = {}
        self._again: dict[str, _File] = {}
        #: The links and the refused names that were skipped, and the versions of the files that were not.
        self._links: list[str] = []
        self._has_refused_names = False
        self._versions = {""}
        self._is_tree = False
        self._unread = 0
        self._lost_bytes = 0
        self._round = 0

    async def run(self, source: str, target: Path) -> None:
        entries, self._is_tree = await self._sandbox.entries(source)
        self._sandbox.is_patient = True  # only now: a host that is down from the start is reported soon
        if self._is_tree:
            target.mkdir(exist_ok=True)
            self._journal.open(target, tree_name(source))
        else:
            self._add_file(source, target, entries[0])
            if entries[0].size_bytes > PIECE_BYTES:
                self._journal.open(target.parent, target.name)

        is_interrupted = True
        try:
            if self._is_tree:
                await self._list_tree(source, target, entries)
            await self._copy_all()
            is_interrupted = False
        except NotFound:
            is_interrupted = False
            raise
        except Unavailable as error:
            raise Unavailable(f"{error}; repeat the command to go on with the copy") from None
        finally:
            if self._partial is not None:
                self._partial.interrupt()
            self._journal.close(is_needed=is_interrupted)

        for path in self._files:
            self._skip(MesosActorError(f"{path!r} keeps changing; copy it when the task has finished writing it"))
        if self._unread:
            raise MesosActorError(
                f"{self._unread} of the entries in {source!r} could not be read; the others are copied"
            )
        if self._lost_bytes:
            raise MesosActorError(
                f"{str(target)!r} lacks {self._lost_bytes:,} bytes of output that were not kept; the rest is copied"
            )

    async def lacks_content(self) -> bool:
        """After `run`: whether something was skipped, other than a link to what is copied or is outside the sandbox."""
        if self._has_refused_names:
            return True

        async with aclosing(self._sandbox.ask_each(map(self._sandbox.list_request, self._links), FileList)) as pages:
            async for _, page in pages:
                if isinstance(page, NotFound):
                    continue
                files = {entry.version for entry in page.entries if stat.S_ISREG(entry.mode)}
                if not files <= self._versions or (page.entries and not files):  # only folders tell nothing
                    return True
        return False

    def _skip(self, error: MesosActorError) -> None:
        """Leave out an entry, such as one that was removed since the listing, or whose name is not UTF-8."""
        if not self._is_tree:
            raise error
        tell(f"{str(error)!r}")
        self._unread += 1

    # -- listing

    async def _list_tree(self, source: str, target: Path, entries: Sequence[DirectoryEntry]) -> None:
        folders = self._add_folder(source, target, entries)
        while folders:
            level, folders = folders, {}
            async with aclosing(self._sandbox.ask_each(map(self._sandbox.list_request, level), FileList)) as pages:
                async for request, page in pages:
                    try:
                        folders |= await self._add_listed(request.path, level[request.path], page)
                    except NotFound as error:
                        self._skip(error)

    async def _add_listed(self, source: str, target: Path, page: FileList | NotFound) -> dict[str, Path]:
        if isinstance(page, NotFound):
            raise page
        if not page.is_directory:
            self._add_file(source, target, page.entries[0])
            return {}
        rest = (await self._sandbox.entries(source, page.next))[0] if page.next else []
        return self._add_folder(source, target, [*page.entries, *rest])

    def _add_folder(self, source: str, target: Path, entries: Sequence[DirectoryEntry]) -> dict[str, Path]:
        """Create a folder, note its files, and return the targets of its folders by their paths."""
        target.mkdir(exist_ok=True)
        for entry in entries:
            if entry.name in ("", ".", "..") or "/" in entry.name or "\0" in entry.name:
                raise MesosActorError(f"the agent lists {entry.name!r}, which is not a file name")
        self._clear(target, {entry.name: entry.mode for entry in entries})

        folders = {}
        names = {entry.name.casefold() for entry in entries}
        for entry in entries:
            path = os.path.normpath(f"{source or '.'}/{entry.name}")
            local = target / entry.name
            if problem := name_error(local, names):
                tell(f"{path!r} is not copied, because {problem}; {PACK_IT}")
                self._has_refused_names = True
            elif stat.S_ISREG(entry.mode):
                self._add_file(path, local, entry)
            elif local.is_symlink():  # the task chooses the names, and must not write through a link of ours
                raise MesosActorError(f"{str(local)!r} is a link; remove it, or copy to another directory")
            elif stat.S_ISDIR(entry.mode):
                folders[path] = local
            else:
                tell(f"{path!r} is a link or a special file, and is not copied")
                if stat.S_ISLNK(entry.mode):
                    self._links.append(path)
        return folders

    def _add_file(self, path: str, target: Path, entry: DirectoryEntry) -> None:
        check_replaceable(target)
        self._files[path] = _File(path, target, entry)
        self._versions.add(entry.version)

    # -- copying

    async def _copy_all(self) -> None:
        """Leaves in `_files` those that have changed in every round."""
        for number in range(MAX_ROUNDS):
            self._round = number
            if sum(file.entry.size_bytes for file in self._files.values()) > OUT_OF_TURN_BYTES:
                await await_turn()
            files = self._plan_round()
            _check_space(files)
            requests = self._requests([file for file in files if not file.is_log], may_share=number == 0)
            async with aclosing(self._sandbox.ask_each(requests, FileData)) as answers:
                async for request, answer in answers:
                    await self._take_answer(request, answer)
            for file in files:
                if file.is_log:
                    await self._copy_log(file)
            await self._list_again()

    def _origin_of(self, file: _File) -> str:
        return f"{self._sandbox.container_id} {file.entry.version} {file.entry.size_bytes} {file.path}"

    def _plan_round(self) -> list[_File]:
        """Return the files that an earlier copy has not finished."""
        files = []
        done_bytes = 0
        for file in self._files.values():
            if self._journal.is_finished(file.target, self._origin_of(file)):
                done_bytes += file.entry.size_bytes
            else:
                file.kept_bytes = self._journal.kept_bytes(file.target, self._origin_of(file))
                done_bytes += file.kept_bytes
                files.append(file)

        if done_bytes:
            tell(f"going on with an interrupted copy, of which {size_text(done_bytes)} are here")
        self._progress.expect(sum(file.entry.size_bytes for file in self._files.values()), done_bytes)
        return files

    async def _list_again(self) -> None:
        again, self._again = self._again, {}
        self._files = {}
        async with aclosing(self._sandbox.ask_each(map(self._sandbox.list_request, again), FileList)) as pages:
            async for request, page in pages:
                if isinstance(page, NotFound):
                    self._skip(page)
                elif page.is_directory:
                    self._skip(NotFound(f"{request.path!r} has become a directory during the copy; copy it again"))
                else:
                    self._add_file(request.path, again[request.path].target, page.entries[0])

    def _requests(self, files: list[_File], may_share: bool) -> Iterator[ReadFile]:
        waiting = deque(files)
        while waiting:
            file = waiting.popleft()
            length_bytes = max(0, file.entry.size_bytes - file.kept_bytes)
            piece_bytes = self._sandbox.flow.piece_bytes
            if length_bytes > piece_bytes:
                for request in self._sandbox.read_requests(file.path, file.kept_bytes, file.entry.size_bytes):
                    if file.path in self._again or file.path not in self._files:
                        break
                    yield request
                continue

            others: list[str] = []
            while may_share and waiting and len(others) < MAX_OTHERS and _fits(waiting[0], piece_bytes - length_bytes):
                length_bytes += waiting[0].entry.size_bytes
                others.append(waiting.popleft().path)
            yield self._sandbox.read_request(file.path, file.kept_bytes, length_bytes, tuple(others))

    async def _take_answer(self, request: ReadFile, answer: FileData | NotFound) -> None:
        file = self._files.get(request.path)
        if file is not None and file.path not in self._again:
            try:
                await self._take_piece(file, request, answer)
            except NotFound as error:
                self._discard()
                del self._files[file.path]
                self._skip(error)

        contents = iter(() if isinstance(answer, NotFound) else answer.others)
        shared_bytes = 0
        for path in request.others:
            content = next(contents, None)
            if content is None:
                self._again[path] = self._files[path]
            else:
                self._partial = self._begin(self._files[path])
                self._partial.write(content)
                self._finish(self._files[path])
                shared_bytes += len(content)
        if shared_bytes:
            self._progress.add(shared_bytes, time.monotonic())

    async def _take_piece(self, file: _File, request: ReadFile, answer: FileData | NotFound) -> None:
        if isinstance(answer, NotFound):
            raise answer
        partial = self._partial = self._partial or self._begin(file)
        end_bytes = request.offset_bytes + len(answer.data)
        is_whole = request.offset_bytes == 0 and end_bytes == answer.size_bytes
        is_last = end_bytes >= file.entry.size_bytes
        is_short = len(answer.data) < request.length_bytes and not is_last
        is_replaced = answer.version.partition(":")[0] != file.entry.version.partition(":")[0]
        if not is_whole and (is_short or is_replaced or answer.size_bytes < file.entry.size_bytes):
            self._start_again(file)
            return

        # A large tree was listed minutes ago. A file that was written anew since must not be cut to its old size.
        is_outdated = request.offset_bytes == 0 and answer.size_bytes > file.entry.size_bytes
        if is_outdated and not is_whole and self._round < MAX_ROUNDS - 1:
            self._discard()
            self._again[file.path] = file
            return

        partial.write(answer.data)
        self._progress.add(len(answer.data), time.monotonic())
        if is_whole or (is_last and await self._is_intact(file, partial, answer)):
            self._finish(file)
            del self._files[file.path]
        elif is_last:
            self._start_again(file)

    async def _is_intact(self, file: _File, partial: PartialFile, last: FileData) -> bool:
        """Whether the source is as it was listed, or has grown like a log, which might never be at rest."""
        if last.size_bytes == file.entry.size_bytes:
            return last.version == file.entry.version

        # A file that was written anew may differ anywhere, so all of the copy is compared.
        reads = self._sandbox.read_requests(file.path, 0, partial.size_bytes)
        requests = (replace(read, wants_digest=True) for read in reads)
        async with aclosing(self._sandbox.ask_each(requests, FileData)) as answers:
            async for request, answer in answers:
                if isinstance(answer, NotFound) or not partial.matches(request, answer):
                    return False

        tell(f"{file.path!r} is still being written; the copy has its first {size_text(partial.size_bytes)}")
        return True

    async def _copy_log(self, file: _File) -> None:
        try:
            self._lost_bytes += await _copy_streams(
                self._sandbox, [file.path], self._begin(file), self._progress, self._put_in_place
            )
        except NotFound as error:
            self._skip(error)

    def _begin(self, file: _File) -> PartialFile:
        partial = PartialFile(self._journal, file.target, file.entry.mode, self._origin_of(file), file.kept_bytes)
        if file.entry.size_bytes > MIN_PIECE_BYTES:
            partial.set_resumable(is_resumable=True)
        return partial

    def _finish(self, file: _File) -> None:
        assert self._partial is not None
        self._partial.finish(self._put_in_place, file.entry.modified_s)
        self._partial = None

    def _discard(self) -> None:
        if self._partial is not None:
            self._partial.discard()
            self._partial = None

    def _start_again(self, file: _File) -> None:
        tell(f"{file.path!r} has changed during the copy")
        self._discard()
        self._again[file.path] = file


def _check_space(files: Sequence[_File]) -> None:
    """Raise MesosActorError if this host's disk cannot take the files. Logs do not count: they may have gaps."""
    files = [file for file in files if not file.is_log]
    if sum(file.entry.size_bytes for file in files) <= PIECE_BYTES:
        return

    # A copy that proves equal to the file in its place is dropped, so such copies need space only one at a time.
    new_bytes = beside_bytes = 0
    for file in files:
        if os.path.lexists(file.target):
            beside_bytes = max(beside_bytes, file.entry.size_bytes - file.kept_bytes)
        else:
            new_bytes += file.entry.size_bytes - file.kept_bytes

    folder = files[0].target.parent
    disk = shutil.disk_usage(folder)
    if disk.total and (error := fit_error(max(new_bytes, beside_bytes), disk.free)):  # some mounts tell no size
        raise MesosActorError(f"{str(folder)!r} has no space for the copy: {error}; make space, or copy elsewhere")


def _fits(file: _File, free_bytes: int) -> bool:
    """Whether a file can be one of `ReadFile.others`."""
    return not file.kept_bytes and file.entry.size_bytes <= free_bytes and len(file.path) <= MAX_ID_CHARS
