"""Packs one local file or folder of a job's `uris`."""

import io
import os
import stat
import time
from typing import IO, Any

from mesos_actor.features.results.shell.listing import Entry
from mesos_actor.features.results.shell.packing import URI, Folder
from mesos_actor.features.results.shell.private_files import is_key
from mesos_actor.features.results.shell.stamps import stamp_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.validation.workdirs import MAX_ARCHIVE_BYTES

_CHUNK_BYTES = 1 << 20


class TooLarge(InvalidInput):
    """The error for a local file that exceeds the size limit of the way in which it was to be sent."""


class SentFile:
    """A local file that is sent as it is, or a folder that is sent as an archive. Raises InvalidInput."""

    def __init__(self, path: str, *, keeps_times: bool = True) -> None:
        self._path = path
        self._listed_ns = time.time_ns()
        try:
            self.found = os.stat(path)  # noqa: PTH116 - Path takes an empty text for this directory
        except OSError as error:
            raise self._explain(error) from None

        self.folder = None
        if stat.S_ISDIR(self.found.st_mode):
            self.folder = Folder(path, URI, keeps_times=keeps_times)
        elif not stat.S_ISREG(self.found.st_mode):
            raise InvalidInput(f"uris: {path!r} is neither a file nor a directory")
        elif is_key(os.path.realpath(path), self.found):
            raise InvalidInput(
                f"uris: {path!r} is a secret key, which your whole team could read in the sandbox; if the task needs "
                "it, store it with `mesos-actor secret set`"
            )

    def _explain(self, error: OSError) -> InvalidInput:
        where = "a relative path names a file of this host, and an absolute path a file of the agent"
        return InvalidInput(f"uris: {self._path!r}: {error.strerror}: {error.filename}; {where}")

    def stamp(self) -> str:
        """Return a text that changes whenever the packed content would."""
        if self.folder is not None:
            return self.folder.stamp()
        return stamp_of([Entry(os.path.realpath(self._path), self._path, self.found)], self._listed_ns, "file")

    def packed(self, max_bytes: int) -> bytes | None:
        """Return what `pack` writes; None if that is more than `max_bytes`. Raises InvalidInput."""
        content = io.BytesIO()
        try:
            self.pack(content, max_bytes, level=9)  # each task carries it
        except TooLarge:
            return None
        return content.getvalue()

    def pack(self, file: IO[bytes], max_bytes: int = MAX_ARCHIVE_BYTES, level: int = 1) -> None:
        """Write the file's content or the folder's archive to the empty `file`. Raises InvalidInput, TooLarge."""
        bounded: Any = _BoundedWriter(file, max_bytes)
        try:
            if self.folder is not None:
                self.folder.pack(bounded, level)
            elif self.found.st_size > max_bytes:
                raise TooLarge(self._path)
            else:
                self._copy(bounded)
        except TooLarge:
            largest = "" if self.folder is None else f" (its largest files are {self.folder.name_largest_files()})"
            raise TooLarge(
                f"uris: {self._path!r} has more than {max_bytes >> 20} MiB, packed if it is a directory, too much "
                f"to travel with a task{largest}: {URI.advice}"
            ) from None

    def _copy(self, target: IO[bytes]) -> None:
        try:
            with open(self._path, "rb") as source:
                while data := source.read(_CHUNK_BYTES):
                    target.write(data)
        except OSError as error:
            raise self._explain(error) from None


class _BoundedWriter(io.RawIOBase):
    """Writes to a file, and raises TooLarge before that has more than `max_bytes`."""

    def __init__(self, file: IO[bytes], max_bytes: int) -> None:
        self._file = file
        self._max_bytes = max_bytes

    def write(self, data: Any, /) -> int:
        if self._file.tell() + len(data) > self._max_bytes:
            raise TooLarge(f"more than {self._max_bytes} bytes")
        return self._file.write(data)
