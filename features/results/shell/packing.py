"""Packs a local folder as a .tar.gz with its times and modes. listing.py decides what the archive holds."""

import contextlib
import os
import stat
import tempfile
import time
import zlib
from collections.abc import Container, Generator, Mapping
from functools import cached_property
from itertools import islice
from pathlib import Path
from typing import IO, Any, NamedTuple
lazy import tarfile

from mesos_actor.features.results.shell.listing import Entry, Listing, Omission
from mesos_actor.features.results.shell.stamps import stamp_of
from mesos_actor.isolation.launcher.sandbox_layout import TEMPORARY, WORK
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import size_text
from mesos_actor.protocol.validation.workdirs import MAX_WORKDIR_BYTES, REQUIRED_LINK
from mesos_actor.runtime.progress import activity

MAX_NAMED = 5
"""The most paths of one kind that a message about a folder names."""
MAX_MEASURED_FILES = 5_000
"""The most files that are measured in each ignored directory. A data set may have millions."""
MAX_MEASURED_PATHS = 1_000
"""The most ignored paths whose sizes are measured."""
RESERVED_NAMES = ("stdin", "stdout", "stderr")
"""The file names that the sandbox itself uses, and that are therefore reserved in a workdir."""
_GZIP_WBITS = 16 + zlib.MAX_WBITS
"""With this, zlib writes the format of gzip, without a time."""


class Purpose(NamedTuple):
    """What a folder is sent as: the key that names it, and the limits."""

    key: str
    obeys_git: bool
    max_bytes: int
    max_entries: int
    advice: str


WORKDIR = Purpose(
    "workdir",
    obeys_git=True,
    max_bytes=MAX_WORKDIR_BYTES,
    max_entries=100_000,
    advice="list what the job does not need in .gitignore (and `git rm --cached` it), and keep data on the hosts",
)
"""The folder in which a task starts."""
URI = Purpose(
    "uris:",
    obeys_git=False,
    max_bytes=16 << 30,
    max_entries=199_999,
    advice="put it where the agents can read it, and name it by its absolute path or its URL",
)
"""A folder among `uris`. The limits are what an agent unpacks at most."""


class Folder:
    """A local folder that is to be packed. Without `keeps_times`, equal contents and modes give equal archives. Raises
    InvalidInput if the files cannot be listed, or are too many or too large.
    """

    def __init__(self, path: str, purpose: Purpose = WORKDIR, *, keeps_times: bool = True) -> None:
        self._top = Path(path)
        self._where = f"{purpose.key} {path!r}"
        self._purpose = purpose
        self._keeps_times = keeps_times
        self._listed_ns = time.time_ns()
        with self._explaining_errors(), activity(f"listing the files of {path}"):
            if not self._top.is_dir():
                raise InvalidInput(
                    f"{self._where}: is no directory of this host; for a directory on the task's host, use cwd"
                )
            self.listing = Listing(path, self._where, purpose.max_entries, obeys_git=purpose.obeys_git)

        files = (entry for entry in self.listing.entries if not stat.S_ISDIR(entry.found.st_mode))
        self._sizes_bytes = {entry.name: entry.found.st_size for entry in files}
        self._check_size()
        if purpose is WORKDIR:
            self._check_workdir()

    @contextlib.contextmanager
    def _explaining_errors(self) -> Generator[None]:
        try:
            yield
        except OSError as error:
            if error.errno is None:
                text = f"a file has changed while it was packed ({error}); try again"
            else:
                text = f"{error.strerror}: {error.filename or tempfile.gettempdir()}"
            raise InvalidInput(f"{self._where}: {text}") from None

    def _check_size(self) -> None:
        purpose = self._purpose
        is_cut_off = len(self.listing.entries) > purpose.max_entries
        if is_cut_off or sum(self._sizes_bytes.values()) > purpose.max_bytes:
            raise InvalidInput(
                f"{self._where}: has {'at least ' if is_cut_off else ''}{self._total_text()}, and at most "
                f"{size_text(purpose.max_bytes)} in {purpose.max_entries:,} files and folders can be sent. The largest "
                f"are {self.name_largest_files()}{self._added_text()}; {purpose.advice}"
            )

    def _check_workdir(self) -> None:
        if self.listing.git.is_empty:
            raise InvalidInput(f"{self._where}: has no files that git does not ignore; see: git status --ignored")

        for name in {name.partition("/")[0] for name in self._sizes_bytes}:
            if name in TEMPORARY.values():
                raise InvalidInput(f"{self._where}: {name!r} is the task's temporary folder; rename or ignore it")
            if name == WORK:
                raise InvalidInput(f"{self._where}: {name!r} is the name of the task's own copy; rename or ignore it")
            if name in RESERVED_NAMES:
                raise InvalidInput(f"{self._where}: {name!r} would replace the task's own stream; rename or ignore it")

    @cached_property
    def names(self) -> frozenset[str]:
        """The relative paths of all that the copy holds."""
        return frozenset(entry.name for entry in self.listing.entries)

    # -- telling the user ---------------------------------------------------------------------------------------------

    @property
    def differs(self) -> bool:
        """Whether the copy lacks something of the folder, or holds something from outside it."""
        return bool(self.listing.left_out or self.listing.added)

    def describe(self) -> str:
        """Return a line with the size, and with what the copy lacks or has in addition."""
        line = f"{self._where}: {self._total_text()}{self._added_text()}"
        if self._purpose.obeys_git and self.listing.git.is_in_repository:
            line += "; without '.git'"
        for omission in Omission:
            if names := sorted(self.listing.left_out.get(omission, ())):
                named = self._name_ignored(names) if omission is Omission.IGNORED else _name_first(names)
                line += f"; left out, {omission.value}: {named}{_count_rest(names)}"
        if links := self.listing.broken_links:
            line += f"; these links lead to what is left out: {_name_first(links)}{_count_rest(links)}"
        return line

    def name_largest_files(self) -> str:
        return _name_largest(self._sizes_bytes)

    def _total_text(self) -> str:
        noun = "file" if len(self._sizes_bytes) == 1 else "files"
        return f"{size_text(sum(self._sizes_bytes.values()))} in {len(self._sizes_bytes):,} {noun}"

    def _added_text(self) -> str:
        added = sorted(self.listing.added)
        if not added:
            return ""
        return f"; links lead out of it, so its copy also holds {_name_first(added)}{_count_rest(added)}"

    def _name_ignored(self, names: list[str]) -> str:
        shallowest = sorted(names, key=lambda name: name.count("/"))[:MAX_MEASURED_PATHS]
        measured = {name: _measure(self._top / name) for name in shallowest}
        inexact = [name for name, (_, is_exact) in measured.items() if not is_exact]
        return _name_largest({name: size_bytes for name, (size_bytes, _) in measured.items()}, inexact)

    # -- packing ------------------------------------------------------------------------------------------------------

    def stamp(self) -> str:
        """Return a text that changes whenever the archive would; see stamps.py."""
        return stamp_of(self.listing.entries, self._listed_ns, f"folder, times: {self._keeps_times}")

    def pack(self, file: IO[bytes], level: int = 1) -> None:
        """Write the archive to `file`, compressed at gzip's `level`. Raises InvalidInput."""
        entries = self.listing.entries
        first_names: dict[tuple[int, int], str] = {}
        with (
            self._explaining_errors(),
            activity(f"packing {self._top}") as progress,
            _gzipped(file, level) as packed,
            tarfile.open(fileobj=packed, mode="w") as archive,
        ):
            top = tarfile.TarInfo(".")  # an empty folder arrives too
            top.type = tarfile.DIRTYPE
            top.mode = 0o755
            archive.addfile(top)
            for number, entry in enumerate(entries):
                progress.fraction = number / len(entries)
                self._pack_entry(archive, entry, first_names)

    def _pack_entry(self, archive: tarfile.TarFile, entry: Entry, first_names: dict[tuple[int, int], str]) -> None:
        """`first_names` maps the device and inode of each packed file to its name, for hard links."""
        member = tarfile.TarInfo(entry.name)
        member.mode = stat.S_IMODE(entry.found.st_mode)
        if self._keeps_times and entry.found.st_mtime > 0:
            # make compares fractions of a second, and a float would round them.
            member.mtime, fraction_ns = divmod(entry.found.st_mtime_ns, 1_000_000_000)
            member.pax_headers = {"mtime": f"{member.mtime}.{fraction_ns:09}"}

        identity = (entry.found.st_dev, entry.found.st_ino)
        if entry.link:
            member.type = tarfile.SYMTYPE
            member.linkname = entry.link
            if entry.link.startswith("/"):
                member.pax_headers = {**member.pax_headers, "comment": REQUIRED_LINK}
        elif stat.S_ISDIR(entry.found.st_mode):
            member.type = tarfile.DIRTYPE
        elif entry.found.st_nlink > 1 and first_names.setdefault(identity, entry.name) != entry.name:
            member.type = tarfile.LNKTYPE
            member.linkname = first_names[identity]
        if not member.isreg():
            archive.addfile(member)
            return

        with open(entry.path, "rb") as content:
            member.size = os.fstat(content.fileno()).st_size
            archive.addfile(member, content)


class _GzipWriter:
    """A file that compresses into another. After a failed write, `gzip.GzipFile` would print a traceback at the end."""

    def __init__(self, file: IO[bytes], level: int) -> None:
        self._file = file
        self._compressor = zlib.compressobj(level, wbits=_GZIP_WBITS)
        self._size_bytes = 0

    def write(self, data: bytes) -> None:
        self._size_bytes += len(data)
        if compressed := self._compressor.compress(data):
            self._file.write(compressed)

    def tell(self) -> int:
        return self._size_bytes

    def finish(self) -> None:
        self._file.write(self._compressor.flush())


@contextlib.contextmanager
def _gzipped(file: IO[bytes], level: int) -> Generator[Any]:
    writer = _GzipWriter(file, level)
    yield writer
    writer.finish()


def _measure(path: Path) -> tuple[int, bool]:
    """Return the bytes of a file or a directory, and whether that is all of them."""
    files = [str(path)]
    if not path.is_symlink() and path.is_dir():
        below = (f"{directory}/{name}" for directory, _, names in os.walk(path) for name in names)
        files = list(islice(below, MAX_MEASURED_FILES))

    size_bytes = 0
    is_exact = len(files) < MAX_MEASURED_FILES
    for file in files:
        try:
            size_bytes += os.lstat(file).st_size
        except OSError:
            is_exact = False
    return size_bytes, is_exact


def _name_largest(sizes_bytes: Mapping[str, int], inexact: Container[str] = ()) -> str:
    largest = sorted(sizes_bytes, key=sizes_bytes.__getitem__, reverse=True)[:MAX_NAMED]
    return ", ".join(
        f"{name!r} ({'over ' if name in inexact else ''}{size_text(sizes_bytes[name])})" for name in largest
    )


def _name_first(names: list[str]) -> str:
    return ", ".join(map(repr, names[:MAX_NAMED]))


def _count_rest(names: list[str]) -> str:
    return f" and {len(names) - MAX_NAMED:,} more" if len(names) > MAX_NAMED else ""
