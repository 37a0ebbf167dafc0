"""Detects that the installed code has changed since the resident process loaded it."""

import os
import sys


class Installation:
    """A snapshot of the change times of the loaded modules' files.

    Ours are watched one by one, since an editable installation is changed in place. An installer that replaces a
    library or the interpreter changes a directory of `sys.path`.
    """

    def __init__(self) -> None:
        libraries = tuple(f"{path}/" for path in sys.path if path.startswith((sys.prefix, sys.base_prefix)))
        self._paths = [sys.executable, *sys.path]
        for name, module in list(sys.modules.items()):
            path = getattr(module, "__file__", None)
            if path and (name.startswith("mesos_actor") or not path.startswith(libraries)):
                self._paths.append(path)
        self._changed_ns = self._read_times()

    def has_changed(self) -> bool:
        """Whether a file was changed, replaced, added or removed since this object was made."""
        return self._read_times() != self._changed_ns

    def was_changed_between(self, from_ns: int, to_ns: int) -> bool:
        """Whether the last change of a file lies in this time, during which either version may have been loaded."""
        return any(from_ns <= changed_ns <= to_ns for changed_ns in self._changed_ns)

    def _read_times(self) -> list[int]:
        return [_changed_ns(path) for path in self._paths]


def _changed_ns(path: str) -> int:
    """The time of the inode's last change, which no installer can set back; 0 for a file that is missing."""
    try:
        return os.stat(path).st_ctime_ns
    except OSError:
        return 0
