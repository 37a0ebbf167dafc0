"""The local side of a resumable file copy: files that get their names only when complete, and the journal for resuming.

An interrupted copy leaves two hidden files: `.mesos-actor-KEY.part`, and a journal that says which version of which
source that file and each finished one came from. The journal holds only digests, never a path to act on.

A folder has its name from the start. So `wait`, which must not take half a folder for a result, keeps the file
`.mesos-actor-KEY.incomplete` beside the folder until the folder is whole.
"""

import contextlib
import fcntl
import hashlib
import os
import stat
from collections.abc import Callable, Collection, Iterator
from itertools import groupby, pairwise
from pathlib import Path
from typing import BinaryIO

from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.runtime.clients.read_ahead import WholeFile

PREFIX = ".mesos-actor-"
"""The reserved prefix of the hidden files that a copy makes."""
PACK_IT = "to get it all the same, let the task pack it with tar"
"""The advice for a file from the cluster whose name is refused."""
type PutInPlace = Callable[[Path, Path], object]
"""A function that gives a complete copy its name, like `os.replace`. Raises OSError."""
_ZEROS = bytes(4096)
"""The smallest hole: one block of the usual file systems."""
_BESIDE_HEAD = ("refs", "commondir")
_FLAGS = os.O_RDWR | os.O_APPEND | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK


def short_digest(*parts: object) -> str:
    """Return a text that stands for these values in a file's name or in a record."""
    return hashlib.blake2b(ascii(parts).encode(), digest_size=12).hexdigest()


def _describe(path: Path) -> os.stat_result | None:
    try:
        return path.lstat()
    except FileNotFoundError:
        return None


def _is_own(about: os.stat_result | None) -> bool:
    """Whether this is a regular file of this user, with no other link. The names can be guessed, so in a folder such as
    /tmp another user may have made the file.
    """
    return about is not None and stat.S_ISREG(about.st_mode) and (about.st_uid, about.st_nlink) == (os.geteuid(), 1)


def name_error(target: Path, siblings: Collection[str] = ()) -> str | None:
    """Why a file or folder from the cluster must not become `target`, or None. Every name that a task or another user
    has chosen passes here. `siblings` are the names, in lower case, that arrive in the same folder."""
    # A Mac ignores the case of a name, and some invisible characters.
    name = "".join(filter(str.isprintable, target.name)).casefold()
    if name.startswith(PREFIX):  # such a file could mark a folder as this user's choice
        return f"a name that begins with {PREFIX} is reserved"
    if name == ".git" or _completes_repository(target.parent, name, siblings):
        return "git would obey the settings of that repository, which can name programs"
    return None


def _completes_repository(folder: Path, name: str, siblings: Collection[str]) -> bool:
    """Whether this name would turn the folder into a git repository. Git takes any folder for a repository that has
    HEAD beside one of `_BESIDE_HEAD`.
    """
    if name == "head":
        return any(other in siblings or os.path.lexists(folder / other) for other in _BESIDE_HEAD)
    return name in _BESIDE_HEAD and os.path.lexists(folder / "HEAD")


def check_name(target: Path) -> None:
    """Raise MesosActorError if `name_error` has an objection."""
    if problem := name_error(target):
        raise MesosActorError(f"{str(target)!r} is not written, because {problem}; {PACK_IT}")


def check_replaceable(target: Path) -> None:
    """Raise MesosActorError unless `target` is a regular file or missing. Raises OSError."""
    about = _describe(target)
    if about is not None and stat.S_ISLNK(about.st_mode):
        raise MesosActorError(f"{str(target)!r} is a link; remove it, or copy to another directory")
    if about is not None and not stat.S_ISREG(about.st_mode):
        raise MesosActorError(f"{str(target)!r} is not a regular file; name another, or use `files cat`")


def tree_name(source: str) -> str:
    """Return the name of the journal of a whole folder that is copied from `source`. No file has such a name."""
    return f"/{os.path.normpath(source)}"


def _journal_path(folder: Path, name: str) -> Path:
    return folder / f"{PREFIX}{short_digest(name)}.journal"


def is_unfinished_copy(folder: Path, source: str) -> bool:
    """Whether a copy of the folder `source` was begun as `folder`. Raises OSError."""
    return _is_own(_describe(_journal_path(folder, tree_name(source))))


def _mark_path(target: Path) -> Path:
    return target.parent / f"{PREFIX}{short_digest(target.name)}.incomplete"


@contextlib.contextmanager
def marked_incomplete(target: Path, origin: str) -> Iterator[None]:
    """Mark `target` while the block copies to it from `origin`. If the block fails, a folder stays marked. Raises
    OSError."""
    mark = _mark_path(target)
    mark.unlink(missing_ok=True)
    with contextlib.suppress(FileExistsError), mark.open("x") as file:  # another `wait` copies it too
        file.write(origin)
    try:
        yield
    except BaseException:
        if not target.is_dir():
            mark.unlink(missing_ok=True)
        raise
    mark.unlink(missing_ok=True)


def incomplete_origin(target: Path) -> str:
    """Return the origin of a folder that this user has left marked; empty for any other path. Raises OSError."""
    mark = _mark_path(target)
    if not target.is_dir() or not _is_own(_describe(mark)):
        return ""
    return mark.read_text(errors="replace")


class Journal:
    """The journal of the file copies to one target, from which an interrupted copy resumes. Without `open` it keeps
    nothing. The methods raise OSError.
    """

    def __init__(self) -> None:
        self._name = os.urandom(12).hex()
        self._path = Path()
        self._file: BinaryIO | None = None
        #: The key of a local file -> the digest of its state.
        self._earlier: dict[str, str] = {}

    @property
    def is_open(self) -> bool:
        return self._file is not None

    def open(self, folder: Path, name: str) -> None:
        """Use the journal of the file `name` in `folder`, or with a `tree_name` that of the whole folder. If another
        copy uses that journal, this one stays closed."""
        path = _journal_path(folder, name)
        before = _describe(path)
        if before is not None and not _is_own(before):
            return

        with contextlib.ExitStack() as undo:
            exclusive = os.O_EXCL if before is None else 0
            try:
                file = undo.enter_context(os.fdopen(os.open(path, _FLAGS | exclusive, 0o600), "r+b", buffering=0))
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except FileExistsError, BlockingIOError:
                return
            except OSError:  # as on a file system without locks; if nothing can be written, the copy will say so
                path.unlink(missing_ok=True)
                return
            if not os.fstat(file.fileno()).st_nlink:  # the other copy has just finished
                return

            for line in file.read().decode(errors="replace").splitlines():
                key, _, state = line.partition(" ")
                self._earlier[key] = state
            undo.pop_all()
        self._name = name
        self._path = path
        self._file = file

    def close(self, is_needed: bool) -> None:
        """Remove the journal, unless it `is_needed` for going on later."""
        if self._file is not None:
            with self._file:
                # Even an empty journal marks a folder as an unfinished copy.
                if not is_needed or not (self._file.tell() or self._name.startswith("/")):
                    self._path.unlink(missing_ok=True)

    def key_of(self, target: Path) -> str:
        """Return what stands for a local file in the journal, and in the name of its partial file."""
        return short_digest(self._name, target.parts[len(self._path.parts) - 1 :])

    def record(self, key: str, state: str) -> None:
        """Replace what is known of a local file."""
        self._earlier.pop(key, None)
        line = f"\n{key} {state}".encode()  # the newline comes first, because a full disk may have cut the last line
        while self._file is not None and line:
            line = line[self._file.write(line) :]

    def is_finished(self, target: Path, origin: str) -> bool:
        """Whether an earlier copy has made `target` from `origin`, and nobody has changed it since."""
        about = _describe(target) if self._earlier else None
        return about is not None and self._earlier.get(self.key_of(target)) == _finished_state(origin, about)

    def kept_bytes(self, target: Path, origin: str) -> int:
        """Return how much of `origin` an earlier copy has left in the partial file of `target`."""
        if not self._earlier or self._earlier.get(key := self.key_of(target)) != short_digest(origin):
            return 0
        about = _describe(_partial_path(target, key))
        return about.st_size if about is not None and _is_own(about) else 0


def _finished_state(origin: str, about: os.stat_result) -> str:
    return short_digest(origin, about.st_size, about.st_mtime_ns)


def _partial_path(target: Path, key: str) -> Path:
    return target.with_name(f"{PREFIX}{key}.part")


def write_whole(target: Path, file: WholeFile, put_in_place: PutInPlace) -> None:
    """Replace `target` with a file that has arrived in one piece. Raises MesosActorError, OSError."""
    check_replaceable(target)
    partial = PartialFile(Journal(), target, file.mode, "")
    try:
        partial.write(file.data)
        partial.finish(put_in_place)
    except BaseException:
        partial.discard()
        raise


class PartialFile:
    """A hidden file that receives a copy, and replaces `target` once it is complete. `origin` names the source and its
    version, and `kept_bytes` is 0 or what the journal has said. End with `finish`, `discard` or `interrupt`. Raises
    OSError.
    """

    def __init__(self, journal: Journal, target: Path, mode: int, origin: str, kept_bytes: int = 0) -> None:
        self.size_bytes = kept_bytes
        self._journal = journal
        self._target = target
        self._mode = mode & 0o777
        self._origin = origin
        self._key = journal.key_of(target)
        self._path = _partial_path(target, self._key)
        self._is_resumable = bool(kept_bytes)
        descriptor = os.open(self._path, _FLAGS & ~os.O_CREAT) if kept_bytes else self._create()
        self._file = os.fdopen(descriptor, "r+b", buffering=0)

    def _create(self) -> int:
        mode = self._mode | 0o600  # a later copy must be able to open it
        try:
            return os.open(self._path, _FLAGS | os.O_EXCL, mode)
        except FileExistsError:
            self._path.unlink()
            return os.open(self._path, _FLAGS | os.O_EXCL, mode)

    def set_resumable(self, is_resumable: bool) -> None:
        """Say whether the content is the beginning of the source. Call this before writing."""
        self._journal.record(self._key, short_digest(self._origin) if is_resumable else "")
        self._is_resumable = is_resumable and self._journal.is_open

    def write(self, data: bytes) -> None:
        """Append all of `data`. Blocks of zeros become holes, so that a sparse file takes no more space than it did."""
        if _ZEROS not in data:
            self._append(data)
            return

        first_end = -self.size_bytes % len(_ZEROS)
        ends = (0, *range(first_end, len(data), len(_ZEROS)), len(data))
        blocks = (data[start:end] for start, end in pairwise(ends) if start < end)
        for is_hole, run in groupby(blocks, lambda block: block == _ZEROS[: len(block)]):
            if is_hole:
                self.size_bytes += sum(map(len, run))
                self._file.truncate(self.size_bytes)
            else:
                self._append(b"".join(run))

    def _append(self, data: bytes) -> None:
        self.size_bytes += len(data)
        while data:
            data = data[self._file.write(data) :]

    def matches(self, request: ReadFile, answer: FileData) -> bool:
        """Whether the content has the bytes that a read of the source has found."""
        data = os.pread(self._file.fileno(), request.length_bytes, request.offset_bytes)
        if answer.digest:
            return answer.digest == hashlib.sha256(data).hexdigest()
        return answer.data == data

    def finish(self, put_in_place: PutInPlace, modified_s: int | None = None) -> None:
        """Replace the target, which gets the source's time if that is given."""
        if modified_s is not None:
            with contextlib.suppress(OverflowError, PermissionError):  # a share may keep no times
                os.utime(self._file.fileno(), (modified_s, modified_s))
        about = os.fstat(self._file.fileno())
        if self._mode & 0o600 != 0o600:
            os.fchmod(self._file.fileno(), about.st_mode & self._mode)
        self._file.close()  # a network file system reports a full disk only now
        put_in_place(self._path, self._target)
        self._journal.record(self._key, _finished_state(self._origin, about))

    def discard(self) -> None:
        """Remove the content."""
        self._path.unlink(missing_ok=True)
        self._file.close()

    def interrupt(self) -> None:
        """Keep the content if a later copy can go on with it."""
        if self._is_resumable and self.size_bytes:
            self._file.close()
        else:
            self.discard()
