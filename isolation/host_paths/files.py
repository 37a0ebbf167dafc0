"""Reads files of the host through a helper process. The agent never holds their descriptors: even closing one
can hang.
"""

import contextlib
import io
import os
import stat
from typing import Any

from mesos_actor.isolation.host_paths.processes import Helper, helper_of
from mesos_actor.isolation.host_paths.rights import ReadRules

MAX_READ_BYTES = 1 << 20
"""The most bytes that one call reads from a helper."""
_BUFFER_BYTES = 64 << 10


class _RawFile(io.RawIOBase):
    """A file that a helper has opened. It has no `fileno`."""

    def __init__(self, path: str, rules: ReadRules) -> None:
        self._undo = contextlib.ExitStack()
        self._offset_bytes = 0
        with contextlib.ExitStack() as undo:
            self._helper: Helper = undo.enter_context(helper_of(rules.reader))
            self._handle, self._size_bytes, mode = self._helper.call("open", path, rules.hidden, rules.shared_roots)
            self.permissions = stat.S_IMODE(mode)
            undo.callback(self._close_handle)
            self._undo = undo.pop_all()

    def _close_handle(self) -> None:
        with contextlib.suppress(OSError):  # nothing was written, and a helper that does not answer is killed
            self._helper.call("close", self._handle, limit_s=1)

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = os.SEEK_SET, /) -> int:
        origins: dict[int, int] = {os.SEEK_SET: 0, os.SEEK_CUR: self._offset_bytes, os.SEEK_END: self._size_bytes}
        self._offset_bytes = origins[whence] + offset
        return self._offset_bytes

    def readinto(self, buffer: Any, /) -> int:
        _, data = self._helper.exchange("read", self._handle, self._offset_bytes, min(len(buffer), MAX_READ_BYTES))
        buffer[: len(data)] = data
        self._offset_bytes += len(data)
        return len(data)

    def close(self) -> None:
        self._undo.close()
        super().close()


class HostFile(io.BufferedReader):
    """A regular file at the host's absolute `path`, read through a helper process as far as `rules` allow. Opening and
    reading block until they are cancelled (`processes.cancelled_by`), and raise OSError.
    """

    def __init__(self, path: str, rules: ReadRules) -> None:
        raw = _RawFile(path, rules)
        super().__init__(raw, _BUFFER_BYTES)
        self.permissions = raw.permissions
