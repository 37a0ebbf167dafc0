"""Finds the space that a team's evicted layers still take, because a task has their files or their mount open.

No scan sees such files, but a project quota (disk/quota.py) counts them. So all layers of a team's store are one
project, which has no limit. On a file system without project quotas, nothing is found.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from pathlib import Path

from ..disk.limit import IMAGE_PROJECTS
from ..disk.projects import DiskProjects, charge_of
from ..disk.quota import ProjectQuotas, QuotaError


def add_to_project(store: Path, directory: Path) -> None:
    """Charge a layer's new directory, and all that is made in it, to the project of `store`. Raises OSError."""
    with contextlib.suppress(QuotaError), contextlib.closing(DiskProjects(ProjectQuotas(str(store)))) as projects:
        projects.assign(str(directory), _project_of(store))


def evicted_bytes(store: Path, stored_bytes: Callable[[], int]) -> int:
    """What the project of `store` has beyond the size of its stored layers. Raises OSError."""
    with contextlib.suppress(QuotaError), contextlib.closing(ProjectQuotas(str(store))) as quotas:
        project, known_bytes = _project_of(store), stored_bytes()
        if charge_of(quotas, project) > known_bytes:
            quotas.finish_removals(project)
            return max(0, charge_of(quotas, project) - known_bytes)
    return 0


def _project_of(store: Path) -> int:
    return IMAGE_PROJECTS[store.stat().st_ino % len(IMAGE_PROJECTS)]
