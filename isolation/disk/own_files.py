"""Finds the provided homes (homes.py) that hold files of their users' own, which must outlive a drain."""

import os
from pathlib import Path

from mesos_actor.isolation.inside import closed_after
from mesos_actor.protocol.messages.bounds import MAX_FEW

CACHES = {(".cache",), (".local", "share", "uv", "python")}
"""The directories of a home whose content can be fetched or built again."""
MAX_DEPTH = 20
"""The depth from which a directory counts as the user's own, whatever it holds."""
MAX_DIRECTORIES = 1_000
"""The number of a home's directories from which they count as the user's own, whatever they hold."""
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


def find_used_homes(work_dir: Path) -> tuple[str, ...]:
    """Return the names of the homes that hold more than caches. Whatever cannot be examined counts as such."""
    try:
        with closed_after(os.open(work_dir / "homes", _DIRECTORY & ~os.O_NOFOLLOW)) as homes:
            names = sorted(os.listdir(homes))  # noqa: PTH208 - a descriptor
            return tuple(name for name in names if _Search().finds_file(homes, name, ()))[:MAX_FEW]
    except FileNotFoundError:
        return ()
    except OSError:
        return ("*",)


class _Search:
    """The search of one home, which follows no link."""

    def __init__(self) -> None:
        self._directories = 0

    def finds_file(self, parent: int, name: str, parts: tuple[str, ...]) -> bool:
        """Whether the entry, at `parts` within the home, is or holds anything but caches and empty directories."""
        if parts in CACHES:
            return False
        self._directories += 1
        if self._directories > MAX_DIRECTORIES or len(parts) > MAX_DEPTH:
            return True

        try:
            with closed_after(os.open(name, _DIRECTORY, dir_fd=parent)) as directory, os.scandir(directory) as entries:
                return any(self.finds_file(directory, entry.name, (*parts, entry.name)) for entry in entries)
        except OSError as error:  # mostly because it is no directory
            return not isinstance(error, FileNotFoundError)
