"""Finds the space that a team's removed sandboxes and volumes still take, because another task has their files open.

No scan sees such files, but their project still counts them. A leftover's record is the symlink `leftovers/PROJECT` to
the number of the directory's owner, which needs no block of a full disk.
"""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from .limit import TEAM_PROJECTS
from .projects import charge_of
from .quota import UNIT_BYTES, ProjectQuotas, QuotaError

_DIRECTORY = "leftovers"
_CLOSED_BYTES = UNIT_BYTES
"""A leftover's limit. It stops further writes. With no limit on files, it tells a leftover from a new project with the
same id."""
_MAX_BLOCK_BYTES = 64 << 10
"""XFS rounds a limit up to a block."""


def remove_project(work_dir: Path, path: Path, remove: Callable[[Path], bool]) -> bool:
    """Call `remove` for a sandbox or volume, and record what stays of its project. Returns the result of `remove`.
    Raises OSError."""
    try:
        with contextlib.closing(ProjectQuotas(str(path))) as quotas:
            project, found = quotas.project(), path.stat()
    except (QuotaError, OSError):  # it has no project, is gone, or only `remove` can make it readable
        return remove(path)
    if not remove(path):
        return False
    if project >= TEAM_PROJECTS.start and found.st_dev == work_dir.stat().st_dev:  # volumes' ids are above them
        with contextlib.closing(ProjectQuotas(str(work_dir))) as quotas:
            quotas.finish_removals(project)
            if quotas.used_inodes(project):
                quotas.set_limit(project, _CLOSED_BYTES)
                (work_dir / _DIRECTORY).mkdir(mode=0o700, exist_ok=True)
                (record := work_dir / _DIRECTORY / str(project)).unlink(missing_ok=True)
                record.symlink_to(str(found.st_uid))
    return True


def leftover_bytes(work_dir: Path) -> Counter[int]:
    """Return user id -> the size of that user's leftovers, and forget those that were freed. Raises OSError."""
    sizes_bytes: Counter[int] = Counter()
    if not (work_dir / _DIRECTORY).exists():
        return sizes_bytes
    try:
        quotas = ProjectQuotas(str(work_dir))
    except QuotaError:
        return sizes_bytes
    with contextlib.closing(quotas):
        for record in (work_dir / _DIRECTORY).iterdir():
            project = int(record.name)
            limit_bytes, limit_inodes = quotas.both_limits(project)
            if 0 < limit_bytes <= _MAX_BLOCK_BYTES and not limit_inodes and (size_bytes := charge_of(quotas, project)):
                sizes_bytes[int(record.readlink().name)] += size_bytes
            else:
                record.unlink()
    return sizes_bytes
