"""Assigns a project quota (quota.py) to each sandbox, on file systems that support them."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path

from ..images.directory import Parts, Tree
from ..inside import open_inside
from .limit import BYTES_PER_INODE, HEADROOM_BYTES, TEAM_PROJECTS, ProjectIds
from .quota import ProjectQuotas, QuotaError

MAX_TRIES = 64
"""Maximum ids tried to find one with no remaining usage."""
PROBE_STEP = 1_000_003
"""The distance between the ids tried for a team's sandbox. Its neighbours' ids are probably in use."""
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

    def give_to_team(self, sandbox: str) -> int:
        """Like `give`, for a team's container, whose limits the caller sets. Raises OSError, also if no id is free."""
        # Ids follow inode numbers, which are reused. So the limits of removed sandboxes do not accumulate.
        inode = Path(sandbox).stat().st_ino
        ids = (TEAM_PROJECTS[(inode + tries * PROBE_STEP) % len(TEAM_PROJECTS)] for tries in range(MAX_TRIES))
        if not (project := next((one for one in ids if not self._quotas.used_inodes(one)), 0)):
            raise OSError(f"{MAX_TRIES} project ids for {sandbox} are in use")
        self.limit(project, None)
        self.assign(sandbox, project)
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

    def limit(self, project: int, limit_bytes: int | None, root_bytes: int = 0) -> None:
        """Set the hard quota to the limit plus `root_bytes` and headroom; None removes it. Raises OSError."""
        quota_bytes = 0 if limit_bytes is None else limit_bytes + root_bytes + HEADROOM_BYTES
        self._quotas.set_limit(project, quota_bytes, quota_bytes // BYTES_PER_INODE if project in TEAM_PROJECTS else 0)

    def used_bytes(self, project: int, root_bytes: int = 0) -> int:
        """The usage above `root_bytes`. Raises OSError."""
        return max(0, self._quotas.used_bytes(project) - root_bytes)

    def take_back(self, project: int) -> None:
        """Release the project. Files left in the sandbox are no longer limited, unless they are a team's: its other
        tasks can still write there."""
        if project in TEAM_PROJECTS:
            return
        with contextlib.suppress(OSError):
            self._quotas.set_limit(project, 0)
        self._ids.release(project)


def charged_bytes(sandbox: str) -> int | None:
    """The usage of a team's sandbox, with its deleted files and its root. None if it has no such project. Raises
    OSError."""
    try:
        quotas = ProjectQuotas(sandbox)
    except QuotaError:
        return None
    with contextlib.closing(quotas):
        return charge_of(quotas, project) if (project := quotas.project()) in TEAM_PROJECTS else None


def charge_of(quotas: ProjectQuotas, project: int) -> int:
    """The project's bytes, or BYTES_PER_INODE for each of its files if that is more. Raises OSError."""
    return max(quotas.used_bytes(project), quotas.used_inodes(project) * BYTES_PER_INODE)
