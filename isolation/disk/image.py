"""Gives the agent's directory project quotas on any file system, by mounting a preallocated ext4 image on it.

The image is a file in the directory on which it is mounted. So no task can reach it, and a visible image means that it
is not mounted, as after a reboot. It is never unmounted, because tasks outlive the agent.
"""

import contextlib
import fcntl
import os
import shutil
import subprocess
from pathlib import Path

from mesos_actor.isolation.disk.quota import why_no_quotas
from mesos_actor.isolation.inside import closed_after
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.space import fit_error
from mesos_actor.runtime.work_directory import IMAGE_FILE

TIMEOUT_S = 240.0
"""The timeout of each program that creates or mounts the image. It is below the start timeout of the systemd unit."""
BYTES_PER_INODE = 4_096
"""The image's space per inode. The image has an inode for each block, so that small files cannot use them up before the
space.
"""
_UNFINISHED = f"{IMAGE_FILE}.new"
_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
# With -m 0, all that the agent offers is available to tasks. Discards would punch holes into the image.
_MKFS = ("mkfs.ext4", "-qF", "-b4096", "-I256", f"-i{BYTES_PER_INODE}", "-m0", "-Oproject,quota")
_MKFS_OPTIONS = "-Equotatype=prjquota,nodiscard,lazy_itable_init=1"
_MOUNT = ("mount", "-t", "ext4", "-o", "loop,prjquota,noinit_itable")
_KERNEL_NEEDS = (
    "the kernel needs loop devices and the module quota_v2 (Ubuntu's cloud kernels: package linux-modules-extra-*), "
    "and root needs the right to mount"
)


def needs_image(directory: Path, size_bytes: int) -> bool:
    """Whether `mount_image` would create an image. Raises ConfigError if it could not, or OSError."""
    nearest = next(path for path in (directory, *directory.parents) if path.exists())
    if not size_bytes or (directory / IMAGE_FILE).exists() or not why_no_quotas(nearest):
        return False
    if os.geteuid() != 0:
        raise ConfigError("disk_image: only root can mount it; start the agent as root, or omit --disk-image")
    if any(path.name not in (_UNFINISHED, "lost+found") for path in directory.glob("*")):
        raise ConfigError(
            f"disk_image: {directory} is in use, and the image would hide its files; drain the agent and move that "
            "directory away, or name another --work-dir"
        )
    if shutil.which(_MKFS[0], path=_PATH) is None:
        raise ConfigError(f"disk_image: this host has no {_MKFS[0]}; install e2fsprogs, or omit --disk-image")
    left_bytes = sum(path.stat().st_size for path in directory.glob(_UNFINISHED))
    if error := fit_error(size_bytes, shutil.disk_usage(nearest).free + left_bytes):
        raise ConfigError(f"disk_image: {error} in {nearest}; give a smaller size")
    return True


def mount_image(directory: Path, size_bytes: int) -> None:
    """Mount the directory's image, if it has one that is not mounted. First creates one of `size_bytes`, unless that
    is 0 or the directory has project quotas. Raises ConfigError, and then leaves no new image; or OSError."""
    image = directory / IMAGE_FILE
    if not (size_bytes or image.exists()):
        return
    with closed_after(os.open(directory, os.O_RDONLY | os.O_DIRECTORY)) as locked:
        fcntl.flock(locked, fcntl.LOCK_EX)  # excludes a second process that starts on the same directory
        if needs_image(directory, size_bytes):
            _create(directory, size_bytes)
        elif image.exists():
            _mount(image)
        else:
            return
    directory.chmod(0o711)


def _create(directory: Path, size_bytes: int) -> None:
    unfinished = directory / _UNFINISHED
    image = directory / IMAGE_FILE
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, parent := os.open(directory, os.O_RDONLY | os.O_DIRECTORY))
        stack.callback(os.close, file := os.open(unfinished, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600))
        try:
            os.posix_fallocate(file, 0, size_bytes)
            _run("install e2fsprogs 1.43 or later", *_MKFS, _MKFS_OPTIONS, str(unfinished))
            os.posix_fallocate(file, 0, size_bytes)  # mkfs may clear blocks by punching holes
            os.fsync(file)
            unfinished.rename(image)
            os.fsync(parent)
            _mount(image)
        except (ConfigError, OSError) as error:
            for path in (unfinished, image):
                path.unlink(missing_ok=True)
            raise ConfigError(f"disk_image: {str(error).removeprefix('disk_image: ')}") from None


def _mount(image: Path) -> None:
    _run(_KERNEL_NEEDS, *_MOUNT, str(image), str(image.parent))


def _run(fix: str, *argv: str) -> None:
    try:
        done = subprocess.run(argv, env={"PATH": _PATH}, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise ConfigError(f"disk_image: {error}; {fix}") from None
    if done.returncode:
        raise ConfigError(f"disk_image: {argv[0]} failed: {' '.join(done.stderr.split()).rstrip('.')}; {fix}")
