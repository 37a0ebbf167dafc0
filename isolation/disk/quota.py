"""Project quotas of ext4 and XFS, with which the file system measures and limits a directory's usage.

Everything that is made below the directory inherits its project. A write past the limit fails with EDQUOT. Needs a file
system mounted with `prjquota` (ext4: made with `-O project,quota`), root, and Linux 5.14 for quotactl_fd(2).

Source: include/uapi/linux/{fs,quota,dqblk_xfs}.h, Documentation/filesystems/quota.rst, quotactl_fd(2).
"""

import contextlib
import ctypes
import errno
import fcntl
import os
import stat
import struct
from pathlib import Path

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.file_names import naming
from mesos_actor.runtime.system.syscalls import syscall

_QUOTACTL_FD = 443
"""The number of the system call quotactl_fd, the same on every architecture."""
_Q_GETQUOTA = 0x800007
_Q_SETQUOTA = 0x800008
_PROJECT = 2
_BLOCK_LIMITS = 1
_DQBLK = struct.Struct("=8QI4x")
"""struct if_dqblk: hard and soft limit in units, bytes in use, the same for inodes, two times, valid-field flags."""
UNIT_BYTES = 1_024
"""The unit of quota limits, regardless of block size. Limits are rounded up to it."""
_GET_XATTR = 0x801C581F
_SET_XATTR = 0x401C5820
_FSXATTR = struct.Struct("=5I8x")
"""struct fsxattr: flags, two sizes, project, one size more."""
_INHERIT = 0x200
XFS_MAGIC = 0x58465342
"""The number by which statfs(2) identifies XFS."""
_STATFS_LONGS = 32
"""The length of a buffer that is larger than struct statfs. Its first field is the file system's type."""
_LIBC = ctypes.CDLL(None, use_errno=True)


class QuotaError(InvalidInput):
    """The error raised when project quotas are unavailable. The message gives the unmet requirement and its fix."""


class ProjectQuotas:
    """The project quotas of the file system that holds the directory `path`."""

    def __init__(self, path: str) -> None:
        """Raises QuotaError if quotas are unavailable, OSError if the directory cannot be opened."""
        self._path = path
        self._descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            self._read(0)
        except OSError as error:
            os.close(self._descriptor)
            raise QuotaError(f"{path}: {_why(error)}") from None

    def close(self) -> None:
        os.close(self._descriptor)

    def assign(self, descriptor: int, project: int) -> None:
        """Charge the open file to `project`. For a directory this covers new entries only. Raises OSError."""
        flags, extent, extents, _, cow = _attributes(descriptor)
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            flags = flags | _INHERIT if project else flags & ~_INHERIT
        fcntl.ioctl(descriptor, _SET_XATTR, _FSXATTR.pack(flags, extent, extents, project, cow))

    def project(self) -> int:
        """The project of the directory `path`; 0 if it has none. Raises OSError."""
        return _attributes(self._descriptor)[3]

    def set_limit(self, project: int, limit_bytes: int) -> None:
        """Set the project's hard limit; 0 removes it. Raises OSError."""
        units = -(-limit_bytes // UNIT_BYTES)
        limits = _DQBLK.pack(units, 0, 0, 0, 0, 0, 0, 0, _BLOCK_LIMITS)
        self._quotactl(_Q_SETQUOTA, project, ctypes.create_string_buffer(limits, _DQBLK.size))

    def used_bytes(self, project: int) -> int:
        """The project's current usage. Raises OSError."""
        return self._read(project)[2]

    def _read(self, project: int) -> tuple[int, ...]:
        block = ctypes.create_string_buffer(_DQBLK.size)
        with contextlib.suppress(FileNotFoundError):  # XFS has no record of a project that was never used
            self._quotactl(_Q_GETQUOTA, project, block)
        return _DQBLK.unpack(block.raw)

    def _quotactl(self, command: int, project: int, block: ctypes.Array[ctypes.c_char]) -> None:
        with naming(self._path):
            syscall(_QUOTACTL_FD, self._descriptor, command << 8 | _PROJECT, project, block)


def why_no_quotas(path: Path) -> str:
    """Why this process cannot use project quotas in the directory; empty if it can. Raises OSError."""
    try:
        ProjectQuotas(str(path)).close()
    except QuotaError as error:
        return str(error)
    return ""


def magic_of(path: Path) -> int:
    """Return the number by which statfs(2) names the type of the file system. Raises OSError."""
    found = (ctypes.c_long * _STATFS_LONGS)()
    if _LIBC.statfs(os.fsencode(path), found):
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), str(path))
    return int(found[0])


def allocates_ahead(path: Path) -> bool:
    """Whether `path` is on an XFS that gives a growing file up to twice its size, which counts as used for minutes.
    Raises OSError."""
    if magic_of(path) != XFS_MAGIC:
        return False
    device = path.stat().st_dev
    mounts = (line.split() for line in Path("/proc/self/mountinfo").read_text(errors="replace").splitlines())
    return not any(
        mount[2] == f"{os.major(device)}:{os.minor(device)}" and "allocsize=" in mount[-1] for mount in mounts
    )


def _attributes(descriptor: int) -> tuple[int, ...]:
    return _FSXATTR.unpack(fcntl.ioctl(descriptor, _GET_XATTR, bytes(_FSXATTR.size)))


def _kernel_has_quotas() -> bool:
    """ENOSYS is ambiguous: a file system without quotas also returns it (fs/quota/quota.c `do_quotactl`)."""
    try:
        syscall(_QUOTACTL_FD, -1, _Q_GETQUOTA << 8 | _PROJECT, 0, None)
    except OSError as error:
        return error.errno != errno.ENOSYS
    return True


def _why(error: OSError) -> str:
    if error.errno == errno.ENOSYS and not _kernel_has_quotas():
        return "this kernel has no quotactl_fd(2) or no quotas: Linux 5.14 with CONFIG_QUOTA is needed"
    if error.errno in (errno.ENOSYS, errno.ESRCH, errno.ENOTTY, errno.EOPNOTSUPP, errno.ENODEV, errno.EINVAL):
        return "the file system has no project quotas: use ext4 (mkfs -O project,quota) or XFS, mounted with 'prjquota'"
    if error.errno in (errno.EPERM, errno.EACCES):
        return "only root may read and set project quotas"
    return error.strerror or str(error)
