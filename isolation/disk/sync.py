"""The `sync` port: writes a task's sandbox and volumes to disk. actors/agent_parts/file_syncs.py says when.

Each file is synced by itself, because syncfs(2) would also wait for all that the neighbours have written. The writes of
many files are begun together, and tasks that end together have a thread each. So they share the commits of the file
system's journal, and no task waits behind another's large file. Only the short tasks of a job's queues share a thread.
They also share one syncfs, while the host has so little to write that no neighbour can delay them much.

A task's inputs are not synced unless it changes, moves or declares them (inputs.py).
"""

import contextlib
import errno
import os
import re
import stat
import time
from collections.abc import Collection, Generator, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NamedTuple

from mesos_actor.isolation.checkpoint_links import is_link_in_place
from mesos_actor.isolation.disk.inputs import NO_INPUTS, FetchedInputs, Inputs, place_of
from mesos_actor.isolation.disk.quota import XFS_MAGIC, magic_of
from mesos_actor.isolation.disk.space import keep_write_errors, sync_file_system
from mesos_actor.isolation.inside import closed_after, open_inside
from mesos_actor.isolation.launcher.output_note import NOTE_NAMES, WARNINGS_NAME
from mesos_actor.isolation.launcher.sandbox_layout import TEMPORARY
from mesos_actor.isolation.output.files import STREAMS, is_empty
from mesos_actor.isolation.pipeline.paths import sandbox_of
from mesos_actor.isolation.pipeline.volumes import directory_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, FrameworkId, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.containers import FilesSynced, SyncFiles, SyncOutput
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.system import syscalls
from mesos_actor.runtime.system.threads import Threads

ACCEPTS: Mapping[type[Message], Sender] = {SyncFiles: Sender.PORT, SyncOutput: Sender.PORT}
"""The messages that this port accepts, and who may send each."""
THREADS_PER_JOB = 32
"""The most threads that sync the files of one job's tasks at a time."""
MAX_SHARING = 32
"""The most requests that share one sync."""
MIN_TOGETHER = 3
"""The fewest sandboxes for which one syncfs costs less than the fsyncs of their files."""
MAX_UNWRITTEN_KIB = 16 << 10
"""The most unwritten data on the whole host with which short tasks still use syncfs."""
MAX_OPEN_FILES = 64
"""The most files of one request whose writes are begun before the first is waited for."""
MAX_DEPTH = 50
"""The deepest tree that is synced file by file. For a deeper one, the whole file system is synced."""
MAX_SYNCED_FILES = 20_000
"""The most changed files that are synced one by one. For more, syncing the whole file system is quicker."""
MAX_REMEMBERED = 1_000
"""The most directories whose last sync is remembered. Any other has all its files synced."""
OUTPUT_QUEUE = "output"
"""The name of the thread queue that syncs tasks' output."""
MAX_WAITING_OUTPUTS = 1_000
"""The most requests to sync output that may wait. Beyond this, a warning says that a task's output is left to the
kernel, which writes within about 30 s.
"""
LONGEST_WRITE_S = 60.0
"""The longest time that one write is assumed to take. A file gets its time when a write begins, so it may have changed
for this long after that time.
"""

_OPEN = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC
_VANISHED = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO)
"""The errors that mean that another task that shares the directory has just removed or replaced an entry."""
_NOT_WALKABLE = (errno.EACCES, errno.EPERM, errno.EMFILE, errno.ENFILE, errno.EAGAIN, errno.E2BIG)
"""The errors that mean that a tree cannot be synced file by file, although nothing is wrong with the disk."""
_THOROUGH_SYNCFS = (0xEF53, XFS_MAGIC)
"""The file systems on which syncfs is as safe as fsync: ext4 and XFS. On FUSE, for example, it does not reach the
server.
"""
_HONEST_SYNCFS_LINUX = (5, 17)
"""The first release of Linux whose syncfs reports a failed commit of the journal."""


def _is_syncfs_safe(path: Path) -> bool:
    """Whether syncfs is as safe as fsync for this path. Raises OSError."""
    linux = tuple(map(int, re.findall(r"\d+", os.uname().release)[:2]))
    return linux >= _HONEST_SYNCFS_LINUX and magic_of(path) in _THOROUGH_SYNCFS


def _unwritten_kib() -> int:
    """Return how much data the host has yet to write. Raises OSError, and ValueError if the kernel does not
    report it.
    """
    words = Path("/proc/meminfo").read_bytes().split()
    return sum(int(words[words.index(name) + 1]) for name in (b"Dirty:", b"Writeback:"))


def _device_for_syncfs(directory: Path) -> int | None:
    """Return the device of `directory` if a syncfs of it is safe, and quick just now."""
    with contextlib.suppress(OSError, ValueError):  # fsync is always right
        if _is_syncfs_safe(directory) and _unwritten_kib() <= MAX_UNWRITTEN_KIB:
            keep_write_errors(directory)
            return directory.stat().st_dev
    return None


def _sync_together(descriptors: Sequence[int]) -> bool:
    """Sync files with one syncfs. Returns False if each still needs its fsync. Raises OSError if one is not on disk."""
    try:
        syscalls.sync_file_system(descriptors[0])
    except OSError:
        return False  # the failed write may be a neighbour's

    # syncfs tells only its first caller of a failed write, but each file remembers its own.
    for descriptor in descriptors:
        syscalls.check_writeback(descriptor)
    # Some kernels' syncfs succeeds on a file system that was shut down. Without a journal, it also leaves its last
    # writes in the disk's cache.
    os.fsync(descriptors[-1])
    return True


class _TreeSync:
    """Syncs the files and directories below one directory, without following links or entering other mounts.

    The files of the device `together` share a syncfs.
    """

    def __init__(self, together: int | None = None) -> None:
        self._together = together
        self._changed_since_s = 0.0
        self._open: list[int] = []
        self._count = 0

    def add_top(
        self, top: Path, changed_since_s: float, without: Collection[str] = (), inputs: Inputs = NO_INPUTS
    ) -> None:
        """Add what has changed in a tree since this Unix time, apart from `inputs`. `without` names entries at its top
        to leave out.
        """
        self._changed_since_s = changed_since_s
        with closed_after(os.open(top, _OPEN | os.O_DIRECTORY)) as directory:
            self.add_tree(directory, inputs, without=without)

    def add_tree(self, directory: int, inputs: Inputs, depth: int = 0, without: Collection[str] = ()) -> None:
        if depth > MAX_DEPTH:
            raise OSError(errno.E2BIG, "too deep")

        found = os.fstat(directory)
        count_before = self._count
        with os.scandir(directory) as entries:
            for entry in entries:
                if entry.name in without:
                    continue
                try:
                    self._add_entry(directory, entry, found, inputs, depth)
                except OSError as error:
                    if error.errno not in _VANISHED:
                        raise
        leads_to_news = inputs is not NO_INPUTS and self._count > count_before
        if leads_to_news or self._is_new(found, inputs):
            self.add(os.dup(directory))

    def _is_new(self, found: os.stat_result, inputs: Inputs) -> bool:
        return found.st_ctime >= max(self._changed_since_s, inputs.until_s)

    def _add_entry(
        self, directory: int, entry: os.DirEntry[str], parent: os.stat_result, inputs: Inputs, depth: int
    ) -> None:
        found = entry.stat(follow_symlinks=False)
        if entry.name.startswith(inputs.result_prefixes):
            inputs = NO_INPUTS

        if stat.S_ISDIR(found.st_mode) and found.st_dev == parent.st_dev:
            # The files in a directory that was moved keep their times, but are results now.
            if self._is_new(found, inputs) and place_of(parent.st_ino, entry) not in inputs.places:
                inputs = NO_INPUTS
            with closed_after(open_inside(directory, entry.name, _OPEN | os.O_DIRECTORY)) as inner:
                self.add_tree(inner, inputs, depth + 1)
        elif stat.S_ISREG(found.st_mode) and self._is_new(found, inputs):
            descriptor = open_inside(directory, entry.name, _OPEN)
            if found.st_size and found.st_dev != self._together:
                syscalls.begin_writeback(descriptor)
            self.add(descriptor)

    def add_parents(self, path: Path, count: int) -> None:
        for parent in path.parents[:count]:
            self.add(os.open(parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC))

    def add(self, descriptor: int) -> None:
        """Take over an open file or directory."""
        self._open.append(descriptor)
        self._count += 1
        if self._count > MAX_SYNCED_FILES:
            raise OSError(errno.E2BIG, "too many files")
        if len(self._open) >= MAX_OPEN_FILES:
            self.wait()

    def wait(self) -> None:
        """Return when all that was added is on disk."""
        if self._can_share() and _sync_together(self._open):
            self.close()
        for descriptor in self._open:
            try:
                os.fsync(descriptor)
            except OSError as error:
                if error.errno != errno.EINVAL:  # some network file systems have no sync for directories
                    raise
        self.close()

    def _can_share(self) -> bool:
        if self._together is None:
            return False
        return {os.fstat(descriptor).st_dev for descriptor in self._open} == {self._together}

    def close(self) -> None:
        while self._open:
            os.close(self._open.pop())


@contextlib.contextmanager
def _syncing(above: Path, together: int | None = None) -> Generator[_TreeSync]:
    """After the block, all that it adds is on disk. If a tree cannot be walked, the block is left, and the whole file
    system of `above` is synced. Raises OSError."""
    try:
        with contextlib.closing(_TreeSync(together)) as tree:
            yield tree
            tree.wait()
    except OSError as error:
        if error.errno not in _NOT_WALKABLE:
            raise
        sync_file_system(above)


def sync_tree(top: Path, changed_since_s: float, parents: int = 0) -> None:
    """Write to disk what has changed in a directory since this Unix time, and so many of the directories above.

    Raises OSError, and FileNotFoundError if `top` is missing.
    """
    with _syncing(top.parent) as tree:
        tree.add_top(top, changed_since_s)
        tree.add_parents(top, parents)


def _sync_sandboxes(changed_since_s: Mapping[Path, float], parents: int, fetched: FetchedInputs) -> list[Path]:
    """Like `sync_tree`, for sandboxes of one job. Returns those that exist: an empty sandbox is removed at once."""
    found = list(changed_since_s)
    job = found[0].parent
    with _syncing(job, _device_for_syncfs(job.parent) if len(found) >= MIN_TOGETHER else None) as tree:
        for sandbox, since_s in changed_since_s.items():
            # An empty stream is no more than an entry of the directory.
            silent = [stream for stream in STREAMS if is_empty(str(sandbox), stream)]
            try:
                tree.add_top(sandbox, since_s, without=(*silent, *TEMPORARY.values()), inputs=fetched.take(sandbox))
            except FileNotFoundError:
                found.remove(sandbox)
        if found:
            tree.add_parents(found[0], parents)
    return found


def sync_streams(sandbox: Path) -> None:
    """Write a sandbox's standard output and error to disk, with their notes and their parent directories. Raises
    OSError.
    """
    with contextlib.closing(_TreeSync()) as tree:
        with closed_after(os.open(sandbox, _OPEN | os.O_DIRECTORY)) as directory:
            for name in (*STREAMS, *NOTE_NAMES.values(), WARNINGS_NAME):
                with contextlib.suppress(FileNotFoundError):  # the task may have removed or replaced it
                    if stat.S_ISREG(os.lstat(name, dir_fd=directory).st_mode):
                        tree.add(open_inside(directory, name, _OPEN))
            tree.add(os.dup(directory))
        tree.add_parents(sandbox, 2)
        tree.wait()


class _Moment(NamedTuple):
    """When a sync began, by both clocks."""

    wall_s: float
    monotonic_s: float


class _Result(NamedTuple):
    """The directories that a sync has written to disk, or else the fields of FilesSynced that say why it has not."""

    synced: Sequence[Path] = ()
    error: str = ""
    lacks_link: bool = False


class SyncPort:
    """The port (I/O adapter) that writes tasks' files to disk, and answers each SyncFiles. The agent's number of
    containers bounds those that wait. Also serves SyncOutput.
    """

    def __init__(self, work_dir: Path, fetched: FetchedInputs | None = None) -> None:
        self._work_dir = work_dir.absolute()
        self._fetched = fetched or FetchedInputs()
        #: Directory -> its last sync, the oldest first. So a volume's old files are not synced after every task.
        self._synced: dict[Path, _Moment] = {}
        #: The requests of each job that wait for others.
        self._gathered: dict[FrameworkId, list[SyncFiles]] = {}

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet
        self._threads = Threads(THREADS_PER_JOB, "sync")

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not (may_send(ACCEPTS, principal, message) and isinstance(message, SyncFiles | SyncOutput)):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
            return
        if isinstance(message, SyncOutput):
            self._queue_output(message)
            return

        if message.volumes:  # a volume's error must not fail other tasks
            self._begin(sender, [message])
            return

        requests = self._gathered.setdefault(message.framework_id, [])
        requests.append(message)
        if not message.wait_us or len(requests) >= MAX_SHARING:
            self._begin_gathered(sender, requests)
        elif len(requests) == 1:
            self._outlet.call_later(message.wait_us, partial(self._begin_gathered, sender, requests))

    def _begin_gathered(self, agent: Address, requests: list[SyncFiles]) -> None:
        job = requests[0].framework_id
        if self._gathered.get(job) is requests:  # else they have begun before their timer
            self._begin(agent, self._gathered.pop(job))

    def _begin(self, agent: Address, requests: Sequence[SyncFiles]) -> None:
        began = _Moment(time.time(), time.monotonic())
        answer = partial(self._answer, agent, requests, began)
        self._threads.run(partial(self._sync, requests), answer, requests[0].framework_id)

    def close(self) -> None:
        """Drop the waiting requests, which the next agent makes again."""
        self._gathered.clear()
        self._threads.close()

    def _queue_output(self, request: SyncOutput) -> None:
        def report(error: str) -> None:
            if error:
                self._outlet.log("output_not_synced", "warning", container=request.container_id, text=error)

        if self._threads.unfinished(OUTPUT_QUEUE) < MAX_WAITING_OUTPUTS:
            self._threads.run(partial(self._sync_output, request), report, OUTPUT_QUEUE)
        else:
            report("too many tasks' output waits for the disk")

    def _sync_output(self, request: SyncOutput) -> str:
        """Return an error, or nothing. Runs on a thread. Rotated output was synced when it was rotated."""
        try:
            sync_streams(Path(sandbox_of(self._work_dir, request.framework_id, request.container_id)))
        except FileNotFoundError:
            return ""  # an empty sandbox is removed at once
        except (InvalidInput, OSError) as error:
            return str(error)
        return ""

    def _sync(self, requests: Sequence[SyncFiles]) -> _Result:
        """Runs on a thread. A request with volumes is the only one."""
        job = requests[0].framework_id
        names = [
            name
            for request in requests
            for name in (request.container_id, request.group_container or request.container_id)
        ]
        try:
            sandboxes = [Path(sandbox_of(self._work_dir, job, name)) for name in dict.fromkeys(names)]
            if requests[0].checks_link and not is_link_in_place(str(sandboxes[0])):
                return _Result(lacks_link=True)

            parents = 1 if sandboxes[0].parent in self._synced else 2  # the job's own directory is new only once
            changed_since_s = {sandbox: self._changed_since_s(sandbox) for sandbox in sandboxes}
            synced = _sync_sandboxes(changed_since_s, parents, self._fetched)
            if synced:
                synced.append(synced[0].parent)

            for volume in requests[0].volumes:
                directory = directory_of(self._work_dir, volume)
                sync_tree(directory, self._changed_since_s(directory))
                synced.append(directory)
        except (InvalidInput, OSError) as error:
            return _Result(error=str(error))
        return _Result(synced)

    def _changed_since_s(self, directory: Path) -> float:
        last = self._synced.get(directory)
        if last is None:
            return 0

        # If the clock was set back since, newer files have older times.
        by_present_clock_s = time.time() - (time.monotonic() - last.monotonic_s)
        return min(last.wall_s, by_present_clock_s) - LONGEST_WRITE_S

    def _answer(self, agent: Address, requests: Sequence[SyncFiles], began: _Moment, result: _Result) -> None:
        for request in requests:
            self._outlet.send(agent, FilesSynced(request.number, request.container_id, result.error, result.lacks_link))

        for directory in result.synced:
            self._synced.pop(directory, None)
            self._synced[directory] = began
        while len(self._synced) > MAX_REMEMBERED:
            del self._synced[next(iter(self._synced))]
