"""Rotates and reads one output stream of a task: the live file that the task writes, and its rotated pieces.

The task keeps `stdout` open for appending and never reopens it, so it cannot be rotated by renaming. Instead, its
beginning is copied to `stdout.1` (`stdout.1` becomes `stdout.2`, and so on) and then removed in place by fallocate(2),
which loses no concurrent appends. If the file system cannot collapse ranges (tmpfs, btrfs), the range becomes a hole,
and `stdout` begins with zeros that use no space.

The first rotation also copies the stream's first lines to `.stdout.head`, which is never deleted. So a stream is its
head, perhaps a gap, and its newest bytes.

Readers see one byte sequence, with offsets counted from the task's first byte. `.stdout.layout` maps offsets to files.
It is replaced atomically between copying and cutting, so after any crash each retained byte has exactly one location.
Each step is synced before the next, so that holds for a power cut too, also after the task's success was reported.
The task owns the sandbox and may replace any of these files, so symlinks are never followed and only regular files with
a single link are touched.
"""

import contextlib
import errno
import os
import stat
from collections.abc import Iterator

import msgspec

from mesos_actor.isolation.inside import closed_after, open_inside
from mesos_actor.protocol.validation.output_limit import HEAD_BYTES, MAX_FILES, head_of
from mesos_actor.runtime.system.syscalls import COLLAPSE_RANGE, KEEP_SIZE, PUNCH_HOLE, fallocate

STREAMS = ("stdout", "stderr")
"""The names of a task's output streams, and of their files in the sandbox."""
MAX_LAYOUT_BYTES = 16 * 1024
"""Size limit for the layout file, which the task can overwrite. A layout with MAX_FILES pieces needs half of this."""
BLOCK_BYTES = 4096
"""The unit at whose multiples files are cut, unless the file system's own block is larger."""
COPY_BYTES = 16 << 20
"""The most bytes that one call copies during a rotation."""
HEADS_PER_FILE = 4
"""The divisor of a rotated file's size that limits the size of the head. The head is kept besides the rotated files, so
under a small limit it has only a quarter of a file's size.
"""
READ_TRIES = 20
"""Maximum attempts of a read that races with rotation."""

_CUT_BY_TASK = "the task has cut its own output"
_UNSUPPORTED = (errno.EOPNOTSUPP, errno.ENOSYS, errno.EINVAL, errno.EXDEV)
_READ = os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY
_WRITE = os.O_RDWR | os.O_NONBLOCK | os.O_NOCTTY


class CannotCut(Exception):
    """The error raised when the sandboxes' file system cannot remove the beginning of a file in place, as rotation
    needs.
    """


class Piece(msgspec.Struct, frozen=True, array_like=True):
    """A rotated file of a task's output. It is identified by inode, because its name changes."""

    inode: int
    size_bytes: int
    part: int = 0
    """The id in its temporary name (`_part`), used until it gets a rotation number."""


class Layout(msgspec.Struct, frozen=True, omit_defaults=True):
    """The index of a task's rotated output stream, which maps offsets in the stream to files."""

    front: int = 0
    """The first stream offset to read from the live file."""
    shift: int = 0
    """The stream offset of the live file's first byte, before any `cutting`."""
    cutting: int = 0
    """Bytes that may have been cut from the start of the live file since. A hole there means they were not."""
    pieces: tuple[Piece, ...] = ()
    """The data before `front`, newest first."""
    dropped: tuple[int, ...] = ()
    """Inodes of former pieces, to be removed."""
    head_bytes: int = 0
    """The size of the head."""


class Span(msgspec.Struct, frozen=True):
    """A range of bytes that was read from a task's output stream. If `begin_bytes` is after the requested offset, the
    bytes in between were discarded.
    """

    begin_bytes: int
    size_bytes: int
    """The total stream length, including discarded bytes."""
    data: bytes


def open_sandbox(path: str) -> int:
    """A descriptor of the directory. Raises OSError."""
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)


def written_bytes(path: str, name: str) -> int:
    """The total length of the stream `name` in the sandbox at `path`, including discarded bytes. Raises OSError."""
    with closed_after(open_sandbox(path)) as sandbox:
        return OutputFiles(sandbox, name).read(0, 0).size_bytes


class OutputFiles:
    """Reads and rotates the files of a task's output stream `name` in an open sandbox. Allows one writer, and
    concurrent readers in other threads and processes.
    """

    def __init__(self, sandbox: int, name: str) -> None:
        self._sandbox = sandbox
        self._name = name
        self._record = f".{name}.layout"
        self._head = f".{name}.head"

    # -- reading ------------------------------------------------------------------------------------------------------

    def is_whole(self) -> bool:
        """Whether the stream was never rotated, so the live file holds all of it."""
        try:
            os.stat(self._record, dir_fd=self._sandbox, follow_symlinks=False)
        except FileNotFoundError:
            return True
        return False

    def read(self, offset_bytes: int, length_bytes: int) -> Span:
        """Read up to `length_bytes` at `offset_bytes`. A negative offset counts from the end, and never
        reaches back across a gap. Raises OSError."""
        for _ in range(READ_TRIES):
            layout = self._layout()
            with self._opened(self._name, _READ) as live:
                shift = self._shift(live, layout)
                size = max(layout.front, shift + os.fstat(live).st_size)
                first, pieces = self._pieces(layout)
                try:
                    begin = min(size, max(first, size + offset_bytes if offset_bytes < 0 else offset_bytes))
                    data = _read_at(begin, length_bytes, layout.front, (live, shift), pieces)
                finally:
                    for descriptor, _, _ in pieces:
                        os.close(descriptor)
                if self._layout() == layout and self._shift(live, layout) == shift:
                    if 0 <= offset_bytes < min(first, layout.head_bytes) and (head := self._read_head(layout)):
                        return Span(offset_bytes, size, head[offset_bytes:][:length_bytes])
                    return Span(begin, size, data)
        raise OSError(errno.EAGAIN, "the file is being rotated", self._name)

    def _read_head(self, layout: Layout) -> bytes:
        """Return the head, or nothing if the task has removed or shortened its file. Raises OSError."""
        try:
            with self._opened(self._head, _READ) as descriptor:
                head = os.read(descriptor, HEAD_BYTES)
        except FileNotFoundError:
            return b""
        return head if len(head) == layout.head_bytes else b""

    def _pieces(self, layout: Layout) -> tuple[int, list[tuple[int, int, int]]]:
        """The first available offset, and the pieces as (descriptor, begin, end), newest first. The list stops at a
        missing piece, so the data has no hidden gap."""
        begin = layout.front
        found = []
        opened = self._open_pieces({piece.inode: piece for piece in layout.pieces})
        for piece in layout.pieces:
            descriptor = opened.pop(piece.inode, None)
            if descriptor is None:
                break
            found.append((descriptor, begin - piece.size_bytes, begin))
            begin -= piece.size_bytes
        for descriptor in opened.values():
            os.close(descriptor)
        return begin, found

    def _open_pieces(self, wanted: dict[int, Piece]) -> dict[int, int]:
        """Open the existing pieces; returns inode -> descriptor. Probes names instead of listing the directory, which
        may hold millions of files. Names are probed in rename order (temporary, then rising numbers), so a concurrent
        rename cannot hide a piece."""
        parts = [self._part(piece.part) for piece in wanted.values() if piece.part]
        opened: dict[int, int] = {}
        for name in (*parts, *(f"{self._name}.{number}" for number in range(1, MAX_FILES + 1))):
            if len(opened) == len(wanted):
                break
            try:
                descriptor = open_inside(self._sandbox, name, _READ)
            except OSError:
                continue
            found = os.fstat(descriptor)
            piece = wanted.get(found.st_ino)
            if piece is None or found.st_ino in opened or found.st_size != piece.size_bytes:
                os.close(descriptor)  # not one of our pieces
            else:
                opened[found.st_ino] = descriptor
        return opened

    def _part(self, number: int) -> str:
        return f".{self._name}.part{number:08x}"

    def _names(self, layout: Layout) -> dict[int, str]:
        """The current name of each file in the layout. Checks only names that rotation uses."""
        wanted = {piece.inode for piece in layout.pieces} | set(layout.dropped)
        found: dict[int, str] = {}
        if wanted:
            with os.scandir(self._sandbox) as entries:
                for entry in entries:
                    number = entry.name.removeprefix(f"{self._name}.")
                    ours = number.isdecimal() or entry.name.startswith(f".{self._name}.part")
                    if ours and entry.inode() in wanted:
                        found[entry.inode()] = entry.name
        return found

    def _layout(self) -> Layout:
        """Read the layout. If the task has corrupted it, the stream counts as never rotated. Raises OSError."""
        try:
            with self._opened(self._record, _READ) as descriptor:
                layout = msgspec.json.decode(os.read(descriptor, MAX_LAYOUT_BYTES), type=Layout)
        except FileNotFoundError, msgspec.DecodeError, RecursionError:
            return Layout()
        sizes = (layout.front, layout.cutting, *(piece.size_bytes for piece in layout.pieces))
        if max(len(layout.pieces), len(layout.dropped)) > MAX_FILES:
            return Layout()
        sound = min(sizes) >= 0 and 0 <= layout.shift <= layout.front and sum(sizes[2:]) <= layout.front < 1 << 62
        return layout if sound else Layout()

    @staticmethod
    def _shift(live: int, layout: Layout) -> int:
        """The current stream offset of the live file's first byte."""
        if not layout.cutting:
            return layout.shift
        try:
            is_cut = os.lseek(live, 0, os.SEEK_DATA) < layout.cutting
        except OSError:  # there is no data at all: the task has emptied it
            is_cut = True
        return layout.front if is_cut else layout.shift

    @contextlib.contextmanager
    def _opened(self, name: str, flags: int) -> Iterator[int]:
        """Open `name`. Raises OSError unless it is a regular file with a single link."""
        with closed_after(open_inside(self._sandbox, name, flags)) as descriptor:
            found = os.fstat(descriptor)
            if not stat.S_ISREG(found.st_mode) or found.st_nlink > 1:
                raise OSError(errno.EINVAL, "is not a regular file with one name", name)
            yield descriptor

    # -- rotation -----------------------------------------------------------------------------------------------------

    def rotate(self, file_bytes: int, files: int, until_bytes: int | None = None) -> bool:
        """Rotate the live file if it exceeds `file_bytes`, keeping `files` files in total. Returns whether it did.
        What follows the stream's offset `until_bytes` neither counts nor moves.

        Raises CannotCut or OSError. After ENOSPC (no space for the copy), nothing has changed.
        """
        with self._opened(self._name, _WRITE) as live:
            found = os.fstat(live)
            if found.st_size <= file_bytes:
                return False
            layout = self._layout()
            shift = self._shift(live, layout)
            start = layout.front - shift
            end = found.st_size if until_bytes is None else min(found.st_size, until_bytes - shift)
            if end - start <= file_bytes:
                return False
            if not _can(live, PUNCH_HOLE | KEEP_SIZE):
                raise CannotCut("its file system cannot free the beginning of a file")
            self._settle(layout)
            block = max(BLOCK_BYTES, os.fstatvfs(live).f_frsize)
            cut = (end - 1) // block * block
            if cut <= start:
                return False
            count = max(1, (cut - start) // file_bytes)
            # Remove expired pieces first, to free space for the copy.
            old = self._keep(layout, shift, max(0, files - 1 - count))
            new = self._copied(live, found, (start, cut), count, files - 1)
            head_bytes = layout.head_bytes
            if not layout.front:
                head_bytes = self._copy_head(live, found, file_bytes // HEADS_PER_FILE)
            os.fsync(self._sandbox)  # the copies' names

            layout = Layout(shift + cut, shift, 0, (*new, *old), head_bytes=head_bytes)
            self._write(layout)
            self._settle(layout)
            fallocate(live, PUNCH_HOLE | KEEP_SIZE, 0, cut)
            os.fsync(live)
            if _can(live, COLLAPSE_RANGE):
                # From here on, a hole at the start means that the range is not collapsed yet.
                self._write(msgspec.structs.replace(layout, cutting=cut))
                with contextlib.suppress(OSError):
                    fallocate(live, COLLAPSE_RANGE, 0, cut)
                os.fsync(live)
            return True

    def _copy_head(self, live: int, found: os.stat_result, max_bytes: int) -> int:
        """Copy the first lines of a stream that was never rotated, and return their size."""
        size_bytes = len(head_of(os.pread(live, min(HEAD_BYTES, max_bytes), 0)))
        try:
            copy = self._copy(live, found, 0, size_bytes)
            os.rename(self._part(copy.part), self._head, src_dir_fd=self._sandbox, dst_dir_fd=self._sandbox)
        except OSError:
            self._settle(self._layout())
            raise
        return size_bytes

    def _keep(self, layout: Layout, shift: int, most: int) -> tuple[Piece, ...]:
        """Keep the newest `most` pieces. The others are dropped from the layout before they are deleted, because their
        inodes may be reused immediately."""
        if len(layout.pieces) > most:
            gone = tuple(piece.inode for piece in layout.pieces[most:])
            layout = Layout(layout.front, shift, 0, layout.pieces[:most], gone, layout.head_bytes)
            self._write(layout)
            self._settle(layout)
        return layout.pieces

    def _copied(
        self, live: int, found: os.stat_result, part: tuple[int, int], count: int, most: int
    ) -> tuple[Piece, ...]:
        """Copy the range `part` of the live file into `count` pieces, newest first. Stops after `most` pieces, because
        older ones would be deleted immediately."""
        start, cut = part
        size = -(-(cut - start) // count // BLOCK_BYTES) * BLOCK_BYTES if count > 1 else cut - start
        pieces: list[Piece] = []
        end = cut
        try:
            while end > start and len(pieces) < most:
                begin = max(start, end - size)
                pieces.append(self._copy(live, found, begin, end))
                end = begin
        except OSError:
            self._settle(self._layout())
            raise
        return tuple(pieces)

    def _copy(self, live: int, found: os.stat_result, begin: int, end: int) -> Piece:
        part = int.from_bytes(os.urandom(4), "big") or 1
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        with closed_after(os.open(self._part(part), flags, 0o600, dir_fd=self._sandbox)) as new:
            # Holes stay holes: a task makes them for free, and root's writes can be exempt from the sandbox's quota.
            for at, stop in _data_ranges(live, begin, end):
                os.lseek(new, at - begin, os.SEEK_SET)
                while at < stop:
                    at += _copy_range(live, new, min(stop - at, COPY_BYTES), at)
            os.ftruncate(new, end - begin)
            if os.geteuid() == 0:
                os.fchown(new, found.st_uid, found.st_gid)
            os.fchmod(new, stat.S_IMODE(found.st_mode))
            os.fsync(new)  # soon it is the only copy
            return Piece(os.fstat(new).st_ino, end - begin, part)

    def _settle(self, layout: Layout) -> None:
        """Rename the pieces to their final names and remove stale files. Repeated after a crash."""
        names = self._names(layout)
        for inode in layout.dropped:
            if inode in names:
                self._remove(names.pop(inode))
        numbered = {f"{self._name}.{number}" for number in range(1, MAX_FILES + 1)}
        taken = set[str]()
        with os.scandir(self._sandbox) as entries:  # the task may have made millions
            for entry in entries:
                if entry.name in numbered:
                    taken.add(entry.name)
                elif entry.name.startswith(f".{self._name}.part") and entry.name not in names.values():
                    self._remove(entry.name)
        for number in range(len(layout.pieces), 0, -1):
            name = names.get(layout.pieces[number - 1].inode)
            wanted = f"{self._name}.{number}"
            if name is not None and name != wanted and wanted not in taken:  # else the task has a file of that name
                os.rename(name, wanted, src_dir_fd=self._sandbox, dst_dir_fd=self._sandbox)
                taken.discard(name)
                taken.add(wanted)

    def _write(self, layout: Layout) -> None:
        """Replace the layout atomically, and return when the new one is on disk."""
        new = f"{self._record}.new"
        self._remove(new)
        with closed_after(
            os.open(new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644, dir_fd=self._sandbox)
        ) as descriptor:
            os.write(descriptor, msgspec.json.encode(layout))
            os.fdatasync(descriptor)
        os.rename(new, self._record, src_dir_fd=self._sandbox, dst_dir_fd=self._sandbox)
        os.fsync(self._sandbox)

    def _remove(self, name: str) -> None:
        with contextlib.suppress(FileNotFoundError):
            os.unlink(name, dir_fd=self._sandbox)


def _can(live: int, mode: int) -> bool:
    """Whether the file system supports the fallocate `mode`. Probes a range past the end of the file, which changes
    nothing; a supported collapse then fails as invalid rather than as unsupported. Raises OSError for what concerns
    only this file, such as a full quota."""
    try:
        fallocate(live, mode, 1 << 42, BLOCK_BYTES)
    except OSError as error:
        if error.errno not in (*_UNSUPPORTED, errno.EFBIG):
            raise
        return error.errno == errno.EINVAL
    return True


def _data_ranges(file: int, at: int, end: int) -> Iterator[tuple[int, int]]:
    """The parts of the range that are no holes. Raises OSError, also if the file ends before `end`."""
    try:
        while at < end and (begin := os.lseek(file, at, os.SEEK_DATA)) < end:
            at = min(end, max(begin + 1, os.lseek(file, begin, os.SEEK_HOLE)))
            yield begin, at
    except OSError as error:
        if error.errno != errno.ENXIO:  # no more data
            raise
    if os.fstat(file).st_size < end:
        raise OSError(errno.ESTALE, _CUT_BY_TASK)


def _copy_range(source: int, target: int, count: int, at: int) -> int:
    """Copy from `at` to the position of `target`, by the kernel where it can (XFS and btrfs share the blocks)."""
    try:
        copied = os.copy_file_range(source, target, count, at)
    except (OSError, AttributeError) as error:  # conda's Python lacks the function
        if isinstance(error, OSError) and error.errno not in _UNSUPPORTED:
            raise
        copied = os.write(target, os.pread(source, min(count, 1 << 20), at))
    if not copied:
        raise OSError(errno.ESTALE, _CUT_BY_TASK)
    return copied


def _read_at(
    begin: int, length_bytes: int, front: int, live: tuple[int, int], pieces: list[tuple[int, int, int]]
) -> bytes:
    """Read up to `length_bytes` at the offset `begin`, from a single file."""
    if begin >= front:
        descriptor, shift = live
        return os.pread(descriptor, length_bytes, begin - shift)
    for descriptor, start, end in pieces:
        if start <= begin < end:
            return os.pread(descriptor, min(length_bytes, end - begin), begin - start)
    return b""


def is_empty(sandbox: str, name: str) -> bool:
    """Whether a stream is known to have no bytes, neither in its live file nor in rotated pieces."""
    try:
        found = os.lstat(f"{sandbox}/{name}")
    except OSError:
        return False
    if found.st_size or not stat.S_ISREG(found.st_mode):
        return False
    return not os.access(f"{sandbox}/.{name}.layout", os.F_OK, follow_symlinks=False)
