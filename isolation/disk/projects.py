"""Assigns a project quota (quota.py) to each sandbox, on file systems that support them."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable

from ..images.directory import Parts, Tree
from ..inside import open_inside
from .limit import HEADROOM_BYTES, ProjectIds
from .quota import ProjectQuotas

MAX_TRIES = 64
"""Maximum ids tried to find one with no remaining usage."""
MAX_DEPTH = 100
"""Maximum directory depth of the files fetched into a sandbox, as in usage.py."""


class DiskProjects:
    """Manages the projects of sandboxes. The caller holds the isolator's lock."""

    def __init__(self, quotas: ProjectQuotas, used: Iterable[int] = ()) -> None:
        self._quotas = quotas
        self._ids = ProjectIds(used=used)

    def close(self) -> None:
        self._quotas.close()

    def give(self, sandbox: str, limit_bytes: int | None) -> int:
        """Charge the sandbox's current and future files to a new project. The sandbox must not be in use yet. Returns
        the project id, or 0 if all ids are taken or still have usage.

        Raises OSError, with EDQUOT if the sandbox already exceeds the limit.
        """
        project = self._empty()
        if project:
            try:
                self.limit(project, limit_bytes)
                self.assign(sandbox, project)
            except BaseException:
                self.take_back(project)
                raise
        return project

    def _empty(self) -> int:
        for _ in range(MAX_TRIES):
            project = self._ids.take()
            if project is None:
                return 0
            if not self._quotas.used_bytes(project):
                return project
            self._ids.release(project)  # an uncollected sandbox is still charged to this id
        return 0

    def assign(self, sandbox: str, project: int) -> None:
        """Assign the directory and the files already fetched into it to `project`."""
        waiting: list[Parts] = [()]
        with Tree(sandbox) as tree:
            while waiting:
                at = waiting.pop()
                if len(at) > MAX_DEPTH:
                    raise OSError(f"what was fetched is more than {MAX_DEPTH} directories deep: {sandbox}")
                folder = tree.directory(at)
                self._quotas.assign(folder, project)
                for name in os.listdir(folder):  # noqa: PTH208
                    mode = os.stat(name, dir_fd=folder, follow_symlinks=False).st_mode
                    if stat.S_ISDIR(mode):
                        waiting.append((*at, name))
                    elif stat.S_ISREG(mode):
                        file = open_inside(folder, name, os.O_RDONLY | os.O_NONBLOCK)
                        try:
                            self._quotas.assign(file, project)
                        finally:
                            os.close(file)

    def limit(self, project: int, limit_bytes: int | None) -> None:
        """Set the hard quota to the limit plus headroom; None removes it. Raises OSError."""
        self._quotas.set_limit(project, 0 if limit_bytes is None else limit_bytes + HEADROOM_BYTES)

    def used_bytes(self, project: int) -> int:
        """Return the project's usage. Raises OSError."""
        return self._quotas.used_bytes(project)

    def take_back(self, project: int) -> None:
        """Release the project. Files left in the sandbox are no longer limited."""
        with contextlib.suppress(OSError):
            self._quotas.set_limit(project, 0)
        self._ids.release(project)
