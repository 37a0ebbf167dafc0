"""The location of a user's caches on a host, and the functions that find and lock a Python environment in them."""

import fcntl
import hashlib
import json
import os
import sys
from pathlib import Path

PACKAGE = Path(__file__).parents[3]
"""The directory of the installed package `mesos_actor`."""
VERSION = f"{sys.version_info[0]}.{sys.version_info[1]}"
"""This interpreter's Python version, such as `3.15`."""
DESCRIPTION_FILE = "mesos-actor.json"
"""The file that marks an environment as complete. Whoever uses the environment has a shared lock on it."""


def activate(directory: Path) -> str:
    """Put the programs of an environment first on PATH, and return its interpreter. Raises OSError."""
    (directory / "bin/python").stat()  # another host may have built the environment while this one waited
    os.environ.update(VIRTUAL_ENV=str(directory), PATH=":".join([f"{directory}/bin", *os.get_exec_path()]))
    return f"{directory}/bin/python"


def fingerprint(path: str) -> str:
    """Return what tells a file from another host's file at the same path; empty if it cannot be read. The owner is
    part of it, since another user could forge the rest."""
    if not os.access(path, os.R_OK):
        return ""
    found = os.lstat(path)
    return f"{found.st_uid}:{found.st_size}:{found.st_mtime_ns}"


def cache_directory(kind: str) -> Path:
    """Return this user's cache of `kind` on this host. The caller must check its owner. Raises OSError."""
    uid = os.getuid()
    try:
        caches = os.environ.get("XDG_CACHE_HOME") or Path(os.environ["HOME"], ".cache")
        cache = Path(caches, "mesos-actor", kind).absolute()
        cache.mkdir(0o700, parents=True, exist_ok=True)
        cache.touch()
    except KeyError, OSError:
        cache = Path(f"/var/tmp/mesos-actor-{kind}-{uid}")
        cache.mkdir(0o700, exist_ok=True)
    return cache


def split_description(description: str) -> tuple[str, list[str]]:
    """Return what describes the shared environment, and the folders of the packages that each task installs itself."""
    shared = json.loads(description)
    own_packages = shared.pop("own_packages", [])
    return json.dumps(shared), own_packages


def directory_of(description: str) -> Path:
    """Return the place of an environment in this user's cache. Raises OSError."""
    cache = cache_directory("environments")
    found = cache.lstat()
    if found.st_uid != os.getuid() or found.st_mode & 0o022:
        raise PermissionError(f"other users can change {cache}, so remove it")
    settings = sorted(item for item in os.environ.items() if item[0].startswith(("UV_", "PIP_")))
    key = [description, settings, os.uname().machine, sys.executable, sys.version, str(PACKAGE), fingerprint(__file__)]
    while True:
        directory = cache / hashlib.sha256(json.dumps(key).encode()).hexdigest()[:32]
        python = directory / "bin/python"
        if os.access(python, os.X_OK) or not python.is_symlink():
            return directory
        # The interpreter is gone, or is on another host that shares this home. PATH would lead to some other Python.
        key.append("next")


def hold(directory: Path) -> bool:
    """Keep an environment from eviction until this process ends, also after an exec. Returns False if there is none."""
    try:
        with (directory / DESCRIPTION_FILE).open() as file:
            fcntl.flock(file, fcntl.LOCK_SH)
            if not os.path.samestat(os.fstat(file.fileno()), Path(file.name).stat()):  # evicted meanwhile
                return False
            os.utime(fcntl.fcntl(file, fcntl.F_DUPFD, 50))  # shell scripts reuse the low numbers
    except FileNotFoundError:
        return False
    return True
