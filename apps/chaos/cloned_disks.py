"""Cloned machines: runs a second agent from a copy of a killed agent's work directory."""

from __future__ import annotations

import shutil
from pathlib import Path

from .processes import ManagedProcess

ENDING = "-copy"


def copy_of(part: ManagedProcess, work_dir: Path) -> ManagedProcess:
    """An agent like `part`, not started yet, in a copy of `work_dir`. Sandboxes are left out, because tasks write
    there. Raises OSError."""
    name = part.name + ENDING
    directory = work_dir.with_name(name)
    shutil.copytree(work_dir, directory, symlinks=True, ignore=_not_copied, dirs_exist_ok=True)
    other = {str(work_dir): str(directory), str(part.ready): str(part.directory / f"{name}.ready")}
    return ManagedProcess(part.kind, name, part.directory, [other.get(word, word) for word in part.command], part.env)


def _not_copied(directory: str, names: list[str]) -> list[str]:
    return [name for name in names if name == "sandboxes" or Path(directory, name).is_socket()]
