"""Sandbox paths, which are always `<work_dir>/sandboxes/<framework id>/<container id>/`."""

import contextlib
import fcntl
import hashlib
import os
import struct
from pathlib import Path

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ContainerId, FrameworkId

_NAME_MAX_BYTES = 255
_DIGEST_CHARACTERS = 16
_GET_FLAGS = 0x80086601
_SET_FLAGS = 0x40086602
_TOP_DIRECTORY = 0x20000
"""FS_IOC_GETFLAGS, FS_IOC_SETFLAGS and FS_TOPDIR_FL of ioctl_iflags(2)."""
_FLAGS = struct.Struct("I")
SANDBOX_INSIDE = "/mnt/mesos/sandbox"
"""The path at which a container with an image sees its sandbox. (Mesos: --sandbox_directory)"""
RESOLVER = "/etc/resolv.conf"
"""The path of the DNS resolver's configuration."""
LONG_NAME = 50
"""The longest id, in characters, that is never shortened (255 bytes, minus the digest, at 4 bytes per character)."""


def directory_name(field: str, name: str) -> str:
    """Convert `name` to a directory name. A name too long for the file system becomes a prefix plus a digest.

    Raises InvalidInput if the name could escape its parent directory.
    """
    if not name or name in (".", "..") or "/" in name or "\0" in name:
        raise InvalidInput(f"{field}: {name!r} cannot name a directory: it must not be empty, '.', '..' nor hold a '/'")
    try:
        encoded = name.encode()
    except UnicodeEncodeError:
        raise InvalidInput(f"{field}: {name!r} is not valid Unicode") from None
    if len(encoded) <= _NAME_MAX_BYTES:
        return name
    digest = hashlib.sha256(encoded).hexdigest()[:_DIGEST_CHARACTERS]
    head = encoded[: _NAME_MAX_BYTES - _DIGEST_CHARACTERS - 1].decode(errors="ignore")
    return f"{head}-{digest}"


def sandboxes_of(work_dir: Path) -> Path:
    return work_dir / "sandboxes"


def roots_of(work_dir: Path) -> Path:
    """Return the directory that has a subdirectory for each container with an image."""
    return work_dir / "roots"


def writable_layer_of(work_dir: Path, container_id: ContainerId) -> str:
    """The directory that takes a container's writes to its image: that of a reused container (reuse/task_mounts.py),
    an overlay's upper one, or a copy of the image. Empty if there is none."""
    own = roots_of(work_dir) / directory_name("container_id", container_id)
    return next((str(own / name) for name in ("reused/upper", "upper", "root") if (own / name).is_dir()), "")


def make_sandboxes(work_dir: Path) -> None:
    """Create the directory of all sandboxes, and mark it as a top directory (`chattr +T`). Raises OSError.

    ext4 then puts each framework's sandboxes into block groups of their own. Without a journal, it steps over every
    recently deleted inode of a group when it creates a file, which took 0.5 ms for a sandbox after a mass deletion.
    """
    sandboxes_of(work_dir).mkdir(mode=0o711, parents=True, exist_ok=True)
    descriptor = os.open(sandboxes_of(work_dir), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    with contextlib.suppress(OSError):  # only a hint, which other file systems refuse
        [flags] = _FLAGS.unpack(fcntl.ioctl(descriptor, _GET_FLAGS, bytes(_FLAGS.size)))
        fcntl.ioctl(descriptor, _SET_FLAGS, _FLAGS.pack(flags | _TOP_DIRECTORY))
    os.close(descriptor)


def sandbox_of(work_dir: Path, framework_id: FrameworkId, container_id: ContainerId) -> str:
    """The absolute path of a container's sandbox. Raises InvalidInput naming the id that cannot be used."""
    framework = directory_name("framework_id", framework_id)
    container = directory_name("container_id", container_id)
    return f"{work_dir}/sandboxes/{framework}/{container}"


def make_sandbox(sandbox: str) -> None:
    """Create the sandbox with one mkdir, or two for a framework's first container. Reuses an existing directory, left
    by an agent that died before the launch. Raises OSError."""
    try:
        os.mkdir(sandbox, 0o700)  # noqa: PTH102 - once for every task: a Path would cost as much as the call
    except FileExistsError:
        if Path(sandbox).is_symlink() or not Path(sandbox).is_dir():
            raise
    except FileNotFoundError:
        for directory in reversed(Path(sandbox).parents[:2]):  # not the work directory, which may have been moved away
            directory.mkdir(mode=0o711, exist_ok=True)
        Path(sandbox).mkdir(mode=0o700, exist_ok=True)
