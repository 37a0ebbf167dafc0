"""Deletes environments that nothing uses: before a user's next build, and for an agent whose disk is full.

A cache belongs to its user, who can put links and anything else there. So the agent deletes through a helper process,
with that user's rights.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import pwd
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .caches import DESCRIPTION_FILE, PACKAGE

MAX_CACHED = 8
DISK_SHARE = 10
"""A user's unused environments on one host stay within this number, and within one part in so many of their disk."""
HELPER_TIMEOUT_S = 30
NO_GROUP = 65_534
_NAME = re.compile("[0-9a-f]{32}")
_CACHE = "mesos-actor/environments"


@contextlib.contextmanager
def locked(directory: Path, flags: int) -> Iterator[None]:
    """Exclude others from building or deleting an environment. There are 256 lock files, so none needs deleting."""
    with directory.with_name(f".lock-{directory.name[:2]}").open("w+") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX | flags)
        yield


def evict_for(new: Path) -> None:
    """Make room for the environment `new`, and delete what interrupted builds have left. Raises OSError."""
    left_bytes = shutil.disk_usage(new.parent).total // DISK_SHARE
    others = [directory for directory in _environments(new.parent) if directory != new]
    for rank, directory in enumerate(reversed(others), 1):
        if _last_use_s(directory) and rank < MAX_CACHED:
            left_bytes -= _size_bytes(directory)
            if left_bytes >= 0:
                continue
        _remove_if_unused(directory)


def _environments(cache: Path) -> list[Path]:
    """Least recently started first."""
    return sorted((path for path in cache.iterdir() if _NAME.fullmatch(path.name) and path.is_dir()), key=_last_use_s)


def _last_use_s(directory: Path) -> float:
    try:
        return (directory / DESCRIPTION_FILE).stat().st_mtime
    except FileNotFoundError:
        return 0


def _size_bytes(directory: Path) -> int:
    size_bytes = 0
    with contextlib.suppress(FileNotFoundError):  # another build deletes it
        for _, _, names, descriptor in os.fwalk(directory):
            size_bytes += sum(os.lstat(name, dir_fd=descriptor).st_size for name in names)
    return size_bytes


def _remove_if_unused(directory: Path) -> bool:
    with contextlib.suppress(BlockingIOError, FileNotFoundError), locked(directory, fcntl.LOCK_NB):
        if (mark := directory / DESCRIPTION_FILE).exists():
            with mark.open("r+") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                mark.unlink()
        shutil.rmtree(directory)
        return True
    return False


# -- for the agent ----------------------------------------------------------------------------------------------------


def free_environments(work_dir: Path, missing_bytes: int) -> bool:
    """Delete unused environments on the file system of an agent's `work_dir`, until so many bytes are freed. Returns
    whether any went. Raises OSError if none went and something failed."""
    program = f"import sys; sys.path.append({str(PACKAGE.parent)!r}); from {__name__} import main; main()"
    command = [sys.executable, "-I", "-c", program, str(work_dir.absolute()), str(missing_bytes)]
    try:
        helper = subprocess.run(command, capture_output=True, errors="replace", timeout=HELPER_TIMEOUT_S, check=False)
    except subprocess.TimeoutExpired:
        raise OSError(f"deleting environments took more than {HELPER_TIMEOUT_S} s") from None

    if helper.stderr and not helper.stdout:
        raise OSError(f"environments cannot be deleted: {helper.stderr[-500:].strip()}")
    return bool(helper.stdout)


class _Place(NamedTuple):
    """Where a cache may be: at the relative path `cache` in `base`, which must belong to the user."""

    base: Path
    cache: str
    user_id: int


def _places(work_dir: Path) -> Iterator[_Place]:
    import psutil  # environments do not have it

    for pattern, parent, cache in (
        ("*", work_dir / "homes", f".cache/{_CACHE}"),
        ("mesos-actor-environments-*", Path("/var/tmp"), "."),
    ):
        for base in parent.glob(pattern):
            suffix = base.name.rpartition("-")[2]
            if suffix.isdecimal():
                yield _Place(base, cache, int(suffix))

    # Homes on other mounts are not even looked at, since a file server may hang.
    mounts = sorted((mount.mountpoint for mount in psutil.disk_partitions(all=True)), key=len, reverse=True)

    def mount_of(path: Path) -> str:
        return next(filter(path.is_relative_to, mounts), "/")

    homes = [_Place(Path(user.pw_dir), f".cache/{_CACHE}", user.pw_uid) for user in pwd.getpwall()]
    homes.append(_Place(Path(os.environ.get("HOME", "/")), f".cache/{_CACHE}", os.getuid()))
    own_mount = mount_of(work_dir.resolve())
    yield from (home for home in homes if mount_of(home.base) == own_mount)


def _free_in(place: _Place, device: int, wanted_bytes: int) -> None:
    descriptor = os.open(place.base, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    os.fchdir(descriptor)  # the user may be unable to reach a home in the work directory from outside a task
    os.close(descriptor)
    base = Path().stat()
    if base.st_uid != place.user_id:
        return

    if os.getuid() == 0 and place.user_id:
        os.setgroups([])
        os.setegid(NO_GROUP)
        os.seteuid(place.user_id)
    try:
        cache = Path(place.cache)
        for directory in _environments(cache) if cache.stat().st_dev == device else ():
            if shutil.disk_usage(cache).free < wanted_bytes and _remove_if_unused(directory):
                sys.stdout.write(f"{directory.name}\n")
    finally:
        os.seteuid(os.getuid())
        os.setegid(os.getgid())


def main() -> None:
    """Be the helper of `free_environments`: print the environments that were deleted."""
    work_dir = Path(sys.argv[1])
    wanted_bytes = shutil.disk_usage(work_dir).free + int(sys.argv[2])
    for place in _places(work_dir):
        try:
            if os.getuid() in (0, place.user_id):
                _free_in(place, work_dir.stat().st_dev, wanted_bytes)
        except (FileNotFoundError, NotADirectoryError):
            continue  # most accounts have no cache
        except (OSError, RecursionError) as error:
            sys.stderr.write(f"{place.base}: {error}\n")
