"""Cache eviction of unused Python environments and large values, run by their user, or by an agent whose disk is full.

A user's environments share one cache of uv, and their files are hard links into that cache. So a package takes space
once, and frees that space only when the package has left the last environment and uv's cache.

A cache belongs to its user, who can put links and anything else there. So the agent deletes through a helper process,
with that user's rights.
"""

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

lazy import psutil  # environments do not have it

from mesos_actor.features.workers.shell.caches import DESCRIPTION_FILE, PACKAGE

DISK_SHARE = 10
"""The inverse of the share of a disk that a user's unused environments may add to the latest one. The same share bounds
the files that only uv's cache still has.
"""
MAX_CACHED = 32
"""Limit on the number of cached environments, which bounds the time for measuring environments that differ little."""
UV_CACHE = "uv"
"""The name of uv's cache directory, beside the environments."""
HELPER_TIMEOUT_S = 30
"""The timeout of the helper process that deletes environments for an agent."""
NO_GROUP = 65_534
"""The id of the Unix group `nogroup`, which the helper process takes."""
_NAME = re.compile("[0-9a-f]{32}")
_CACHE = "mesos-actor/environments"


@contextlib.contextmanager
def locked(directory: Path, flags: int) -> Iterator[None]:
    """Lock an environment or uv's cache, with the `flags` of flock. Lock files are few, so none needs deleting."""
    with directory.with_name(f".lock-{directory.name[:2]}").open("w+") as lock:
        fcntl.flock(lock, flags)
        yield


def evict_environments(cache: Path, is_disk_full: bool = False) -> None:
    """Delete the unused environments beyond the bounds, or all on a full disk, and what failed builds have left. Raises
    OSError."""
    share_bytes = shutil.disk_usage(cache).total // DISK_SHARE
    left_bytes = share_bytes
    kept: set[int] = set()
    for rank, directory in enumerate(reversed(_environments(cache))):
        files = measure_files(directory)
        added_bytes = sum(files[inode] for inode in files.keys() - kept) if rank else 0
        if _last_use_s(directory) and rank < MAX_CACHED and added_bytes <= left_bytes and not is_disk_full:
            left_bytes -= added_bytes
        elif _remove_if_unused(directory):
            continue
        kept.update(files)

    cached = measure_files(cache / UV_CACHE)
    if is_disk_full or sum(cached[inode] for inode in cached.keys() - kept) > share_bytes:
        _clear_uv_cache(cache)


def _clear_uv_cache(cache: Path) -> bool:
    """Delete uv's cache unless a build is under way, and return whether it went. Environments keep their files."""
    uv_cache = cache / UV_CACHE
    with contextlib.suppress(BlockingIOError, FileNotFoundError), locked(uv_cache, fcntl.LOCK_EX | fcntl.LOCK_NB):
        remove_uv_cache(cache)
        return True
    return False


def remove_uv_cache(cache: Path) -> None:
    """The caller must have the exclusive lock of uv's cache. Raises OSError."""
    trash = cache / "trash"
    if trash.exists():
        shutil.rmtree(trash)
    shutil.rmtree((cache / UV_CACHE).rename(trash))  # uv fails on a cache that is half deleted


def _environments(cache: Path) -> list[Path]:
    """Return the cached environments, least recently started first."""
    return sorted((path for path in cache.iterdir() if _NAME.fullmatch(path.name) and path.is_dir()), key=_last_use_s)


def _last_use_s(directory: Path) -> float:
    try:
        return (directory / DESCRIPTION_FILE).stat().st_mtime
    except FileNotFoundError:
        return 0


def measure_files(directory: Path) -> dict[int, int]:
    """Return the bytes of each file below `directory`, by inode."""
    sizes_bytes = {}
    for parent, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):  # another build deletes it
                file = os.lstat(f"{parent}/{name}")
                sizes_bytes[file.st_ino] = file.st_size
    return sizes_bytes


def _remove_if_unused(directory: Path) -> bool:
    with contextlib.suppress(BlockingIOError, FileNotFoundError), locked(directory, fcntl.LOCK_EX | fcntl.LOCK_NB):
        if (mark := directory / DESCRIPTION_FILE).exists():
            with mark.open("r+") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                mark.unlink()
        shutil.rmtree(directory)
        return True
    return False


def sweep_values(cache: Path) -> bool:
    """Delete the large values (store.py) that no living worker of this host holds, and return whether any went. Others
    may do the same meanwhile."""
    has_freed = False
    for shared in cache.glob("*"):
        if shared.stem != os.uname().nodename:  # other hosts may share the home, but not their locks
            continue
        for links in list(shared.glob("worker-" + "?" * 16)):
            with contextlib.suppress(OSError), links.with_suffix(".lock").open("ab") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                remove_links(links)

        for path in shared.glob("[0-9a-f]*"):
            with contextlib.suppress(OSError):
                if path.stat().st_nlink == 1:
                    path.unlink()
                    has_freed = True
    return has_freed


def remove_links(links: Path) -> None:
    """Delete a worker's links to large values, and its lock."""
    with contextlib.suppress(OSError):  # the next sweep tries again
        links.with_suffix(".lock").unlink()
        shutil.rmtree(links)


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
    """A possible location of a user's cache: the relative path `cache` in `base`, which must belong to the user."""

    base: Path
    cache: str
    user_id: int


def _places(work_dir: Path) -> Iterator[_Place]:
    for pattern, parent, cache in (
        ("*", work_dir / "homes", f".cache/{_CACHE}"),
        ("mesos-actor-environments-*", Path("/var/tmp"), "."),
        ("mesos-actor-values-*", Path("/var/tmp"), "."),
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
        values = cache.with_name("values") if cache.name else cache
        if values.is_dir() and values.stat().st_dev == device and sweep_values(values):
            sys.stdout.write("values\n")
        if cache.stat().st_dev == device:
            _free_cache(cache, wanted_bytes)
    finally:
        os.seteuid(os.getuid())
        os.setegid(os.getgid())


def _free_cache(cache: Path, wanted_bytes: int) -> None:
    """Delete, and print what went, until `wanted_bytes` of the disk are free."""
    if shutil.disk_usage(cache).free < wanted_bytes and _clear_uv_cache(cache):
        sys.stdout.write(f"{UV_CACHE}\n")
    for directory in _environments(cache):
        if shutil.disk_usage(cache).free < wanted_bytes and _remove_if_unused(directory):
            sys.stdout.write(f"{directory.name}\n")


def main() -> None:
    """Be the helper of `free_environments`: print the environments that were deleted."""
    work_dir = Path(sys.argv[1])
    wanted_bytes = shutil.disk_usage(work_dir).free + int(sys.argv[2])
    for place in _places(work_dir):
        try:
            if os.getuid() in (0, place.user_id):
                _free_in(place, work_dir.stat().st_dev, wanted_bytes)
        except FileNotFoundError, NotADirectoryError:
            continue  # most accounts have no cache
        except (OSError, RecursionError) as error:
            sys.stderr.write(f"{place.base}: {error}\n")
