"""Seeds a new volume: copies the files that an image has at the volume's path into the volume, once, as Docker does.

The files are copied into the directory COPYING of the volume, which is renamed to COPIED when they are on the disk.
Then they are moved up. So after a crash the next launch either starts again or finishes the move, and the volume's task
never sees a part of them. Other tasks may write to the volume meanwhile, so only descriptors are used, and only the
agent's user can enter those two directories.
"""

import errno
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from weakref import WeakValueDictionary

from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.rootfs import RootfsPlan, copy_rootfs, shift_owners, subtree
from mesos_actor.isolation.inside import closed_after, open_inside, remove_all
from mesos_actor.isolation.pipeline.volumes import has_entries
from mesos_actor.runtime.system.syscalls import sync_file_system

COPYING = ".mesos-actor-copying"
"""The directory in a volume into which the image's files are being copied."""
COPIED = ".mesos-actor-copied"
"""The directory in a volume that holds the complete copy until its files are moved up."""
SEEDED = "user.mesos_actor.seeded"
"""The extended attribute that marks a volume as seeded, so that it stays empty if its task deletes all files."""
_FILES = "files"
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY

type HostIds = Callable[[int, int], tuple[int, int]]


class VolumeSeeder:
    """Fills the new volumes of one agent with the files that an image has at their paths. Thread-safe: the tasks of a
    group start together, and may share a volume.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._volume_locks: WeakValueDictionary[Path, threading.Lock] = WeakValueDictionary()

    def seed(self, volume: Path, image: RootfsPlan, path: str, host_ids: HostIds | None) -> None:
        """Give a new `volume` the files below `path` in the image, with their owners translated by `host_ids`.
        Blocks. Raises ImageError, OSError."""
        with self._lock:
            volume_lock = self._volume_locks.setdefault(volume, threading.Lock())

        with volume_lock, closed_after(os.open(volume, _DIRECTORY)) as top:
            remove_all(volume / COPYING)
            if not has_entries(volume) and not _is_seeded(top):
                _copy(subtree(image, path), top, host_ids)
            if os.path.lexists(volume / COPIED):
                _move_up(top)
                remove_all(volume / COPIED)
                os.fsync(top)


def _copy(files: RootfsPlan, top: int, host_ids: HostIds | None) -> None:
    if not any(has_entries(Path(files.store, layer.name)) for layer in files.layers):
        return

    os.mkdir(COPYING, 0o700, dir_fd=top)
    with closed_after(_open_own(top, COPYING)) as staging:
        target = f"/proc/self/fd/{staging}/{_FILES}"
        copy_rootfs(files, target)
        if host_ids is not None:
            shift_owners(target, host_ids)
        Path(target).chmod(0o700)  # without root, files cannot be moved out of a read-only directory
        sync_file_system(staging)

    os.rename(COPYING, COPIED, src_dir_fd=top, dst_dir_fd=top)
    os.fsync(top)


def _move_up(top: int) -> None:
    with (
        closed_after(_open_own(top, COPIED)) as staging,
        suppress(FileNotFoundError),  # a crash came while the empty directories were removed
        closed_after(open_inside(staging, _FILES, _DIRECTORY)) as files,
    ):
        for name in os.listdir(files):  # noqa: PTH208
            if not os.access(name, os.F_OK, dir_fd=top, follow_symlinks=False):  # a restore may have written it
                os.rename(name, name, src_dir_fd=files, dst_dir_fd=top)

    try:
        os.setxattr(top, SEEDED, b"1")
    except OSError as error:
        # Without the attribute, an emptied volume is seeded again.
        if error.errno not in (errno.EOPNOTSUPP, errno.ENOSPC):
            raise
    os.fsync(top)


def _is_seeded(top: int) -> bool:
    try:
        return SEEDED in os.listxattr(top)
    except OSError as error:
        if error.errno != errno.EOPNOTSUPP:
            raise
        return False


def _open_own(top: int, name: str) -> int:
    """Open a directory in the volume, unless a task has put its own in that place."""
    directory = open_inside(top, name, _DIRECTORY | os.O_NOFOLLOW)
    found = os.fstat(directory)
    if found.st_uid != os.geteuid() or found.st_mode & 0o077:
        os.close(directory)
        raise ImageError(f"volume: the name {name} is reserved for the agent; remove that directory from the volume")
    return directory
