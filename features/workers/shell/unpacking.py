"""Unpacks the archive of a program's own modules in a worker of calls or of actors; see module_store.py."""

import zipfile
from pathlib import Path

from mesos_actor.features.workers.environment import MODULES_FILE

MODULES_DIRECTORY = "modules"
"""The directory of the program's own modules in a worker's sandbox."""
_KEPT_MODE = 0o775
"""The mode bits that a file keeps, as in a workdir."""


def unpack_modules(sandbox: Path) -> Path | None:
    """Return the directory of the modules, which the first call fills; None if the worker has none. Raises OSError."""
    directory = sandbox / MODULES_DIRECTORY
    archive = sandbox / MODULES_FILE
    if archive.exists():
        with zipfile.ZipFile(archive) as opened:
            for member in opened.infolist():
                path = Path(opened.extract(member, directory))
                mode = member.external_attr >> 16 & _KEPT_MODE
                if not member.is_dir() and mode & 0o100:  # zipfile sets none
                    path.chmod(mode)
        archive.unlink()
    return directory if directory.exists() else None
