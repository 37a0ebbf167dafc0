"""Wrappers, through the C library, for system calls that Python's standard library lacks.

Functions raise only OSError, with the kernel's errno. Standard library only, because the launcher's child imports this.
Call numbers are for x86-64 and the generic table (arm64); from 424 on they are the same on all architectures.
The earlier calls fail with ENOSYS on other processors.

Kernel documents: mount_setattr(2), open_tree, move_mount and fsopen in Documentation/filesystems/mount_api.rst,
openat2(2), capabilities(7), seccomp(2).
"""

import ctypes
import errno
import os
lazy from typing import Any

PROCESSOR = os.uname().machine + ("" if ctypes.sizeof(ctypes.c_void_p) == 8 else " with a 32-bit Python")
"""This host's processor architecture, which decides the numbers of its system calls."""
_X86 = PROCESSOR == "x86_64"
_KNOWN_PROCESSORS = ("x86_64", "aarch64", "riscv64", "loongarch64")
"""The architectures whose system call numbers this module has. All but the first use the generic table."""
_FIRST_COMMON_CALL = 424

# The constants below copy those of the kernel's C headers, under the same or shortened names.
SYNC_FILE_RANGE_WAIT_BEFORE = 1
SYNC_FILE_RANGE_WRITE = 2
SYS_PIVOT_ROOT = 155 if _X86 else 41
SYS_CAPSET = 126 if _X86 else 91
SYS_BPF = 321 if _X86 else 280
SYS_KEYCTL = 250 if _X86 else 219
SYS_MEMFD_CREATE = 319 if _X86 else 279
SYS_IOPRIO_GET = 252 if _X86 else 31
SYS_WAITID = 247 if _X86 else 95
_SYS_SIGNALFD = 289 if _X86 else 74
_SYS_SECCOMP = 317 if _X86 else 277
_SYS_OPEN_TREE = 428
_SYS_MOVE_MOUNT = 429
_SYS_FSOPEN = 430
_SYS_FSCONFIG = 431
_SYS_FSMOUNT = 432
SYS_CLOSE_RANGE = 436
_SYS_OPENAT2 = 437
_SYS_MOUNT_SETATTR = 442

CLONE_NEWNS = 0x00020000
CLONE_NEWCGROUP = 0x02000000
CLONE_NEWUTS = 0x04000000
CLONE_NEWIPC = 0x08000000
CLONE_NEWUSER = 0x10000000
CLONE_NEWPID = 0x20000000
CLONE_NEWNET = 0x40000000

MOUNT_ATTR_RDONLY = 0x1
MOUNT_ATTR_NOSUID = 0x2
MOUNT_ATTR_NODEV = 0x4
MOUNT_ATTR_NOEXEC = 0x8
_MOUNT_ATTR_IDMAP = 0x100000
MS_SLAVE = 1 << 19
MS_PRIVATE = 1 << 18
_MS_NODEV = 4
_MNT_DETACH = 2
_MAX_MOUNT_DATA_BYTES = 4_095

KEEP_SIZE = 0x01
PUNCH_HOLE = 0x02
COLLAPSE_RANGE = 0x08

RESOLVE_NO_XDEV = 0x01
RESOLVE_NO_MAGICLINKS = 0x02
RESOLVE_NO_SYMLINKS = 0x04
RESOLVE_BENEATH = 0x08
RESOLVE_IN_ROOT = 0x10

PR_SET_PDEATHSIG = 1
PR_GET_PDEATHSIG = 2
PR_SET_DUMPABLE = 4
PR_SET_KEEPCAPS = 8
PR_SET_NAME = 15
PR_CAPBSET_DROP = 24
PR_SET_SECUREBITS = 28
PR_SET_CHILD_SUBREAPER = 36
PR_SET_NO_NEW_PRIVS = 38
PR_CAP_AMBIENT = 47
PR_CAP_AMBIENT_RAISE = 2
PR_CAP_AMBIENT_CLEAR_ALL = 4
SECBIT_NOROOT_LOCKED = 0b11
SECBIT_NO_SETUID_FIXUP = 0b100

_AT_FDCWD = -100
_AT_EMPTY_PATH = 0x1000
_AT_RECURSIVE = 0x8000
_OPEN_TREE_CLONE = 1
_OPEN_TREE_CLOEXEC = os.O_CLOEXEC
_FSOPEN_CLOEXEC = _FSMOUNT_CLOEXEC = 1
_FSCONFIG_SET_FLAG = 0
_FSCONFIG_SET_STRING = 1
_FSCONFIG_CMD_CREATE = 6
_MOVE_MOUNT_F_EMPTY_PATH = 0x04
_MOVE_MOUNT_T_EMPTY_PATH = 0x40
_CAPABILITY_VERSION_3 = 0x20080522
_SECCOMP_SET_MODE_FILTER = 1
_MAX_TRIES = 128
"""The most attempts to resolve a path with `..`. The kernel aborts the lookup on any concurrent rename or mount on the
host.
"""

_libc: Any = ctypes.CDLL(None, use_errno=True)
_NO_ARGUMENTS = (0, 0, 0, 0, 0, 0)
_libc.syscall.restype = ctypes.c_long
_libc.syscall.argtypes = [ctypes.c_long, *(ctypes.c_void_p for _ in _NO_ARGUMENTS)]  # converts faster than Python


def processor_error() -> str:
    """Why this module lacks the numbers of this host's system calls; empty if it has them."""
    if PROCESSOR in _KNOWN_PROCESSORS:
        return ""
    return f"the system calls of {PROCESSOR} are not known, only those of {', '.join(_KNOWN_PROCESSORS)}"


def syscall(number: int, *arguments: object) -> int:
    """Make a system call and return its result. Arguments are integers, bytes, None, or arrays and pointers."""
    if number < _FIRST_COMMON_CALL and (problem := processor_error()):
        raise OSError(errno.ENOSYS, problem)
    return _checked(_libc.syscall(number, *arguments, *_NO_ARGUMENTS[len(arguments) :]))


def _checked(result: int) -> int:
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number))
    return result


def begin_writeback(descriptor: int) -> None:
    """Start to write a file's changes to its disk, without waiting. A later fsync(2) reports any failure."""
    whole_file = ctypes.c_int64(0)
    _libc.sync_file_range(descriptor, whole_file, whole_file, SYNC_FILE_RANGE_WRITE)


def check_writeback(descriptor: int) -> None:
    """Wait for a file's writes that have begun. Raises OSError if one has failed that nobody was told of."""
    whole_file = ctypes.c_int64(0)
    _checked(_libc.sync_file_range(descriptor, whole_file, whole_file, SYNC_FILE_RANGE_WAIT_BEFORE))


def sync_file_system(descriptor: int) -> None:
    """Write all changes of this descriptor's file system to its disk."""
    _checked(_libc.syncfs(descriptor))


# -- namespaces ---------------------------------------------------------------


def unshare(flags: int) -> None:
    """Move into new namespaces of the kinds in `flags`. A new pid namespace applies only to children."""
    _checked(_libc.unshare(ctypes.c_int(flags)))


def setns(descriptor: int, kind: int) -> None:
    """Join the namespace that this descriptor stands for."""
    _checked(_libc.setns(descriptor, kind))


def prctl(option: int, second: int, third: int = 0) -> int:
    """prctl with up to two arguments."""
    return _checked(_libc.prctl(ctypes.c_int(option), *map(ctypes.c_long, (second, third, 0, 0))))


def parent_death_signal() -> int:
    """The signal that this process gets when its parent ends; 0: none."""
    number = ctypes.c_int()
    prctl(PR_GET_PDEATHSIG, ctypes.addressof(number))
    return number.value


def set_name(name: str) -> None:
    """Set the process name shown by `ps`, truncated to 15 bytes."""
    _checked(_libc.prctl(ctypes.c_int(PR_SET_NAME), ctypes.c_char_p(name.encode()), *map(ctypes.c_long, (0, 0, 0))))


def signal_descriptor(signals: bytes) -> int:
    """signalfd: a non-blocking descriptor from which the pending ones of this set of signals can be read."""
    return syscall(_SYS_SIGNALFD, -1, signals, len(signals), os.O_NONBLOCK | os.O_CLOEXEC)


# -- files and mounts ---------------------------------------------------------------


def fallocate(descriptor: int, mode: int, offset_bytes: int, length_bytes: int) -> None:
    """Free a range of a file (PUNCH_HOLE | KEEP_SIZE), or take it out (COLLAPSE_RANGE, whole blocks only)."""
    _checked(_libc.fallocate(descriptor, mode, ctypes.c_int64(offset_bytes), ctypes.c_int64(length_bytes)))


class _OpenHow(ctypes.Structure):
    _fields_ = [("flags", ctypes.c_uint64), ("mode", ctypes.c_uint64), ("resolve", ctypes.c_uint64)]


class _MountAttributes(ctypes.Structure):
    _fields_ = [(name, ctypes.c_uint64) for name in ("attr_set", "attr_clr", "propagation", "userns_fd")]


def open_at(directory: int, path: str, flags: int, resolve: int) -> int:
    """openat2: a descriptor of `path`, resolved from `directory` as the RESOLVE_ flags say."""
    how = _OpenHow(flags | os.O_CLOEXEC, 0, resolve)
    for tried in range(1, _MAX_TRIES + 1):
        try:
            return syscall(_SYS_OPENAT2, directory, os.fsencode(path), ctypes.byref(how), ctypes.sizeof(how))
        except BlockingIOError:
            if tried == _MAX_TRIES:
                raise
    raise AssertionError


def clone_mount(descriptor: int) -> int:
    """Create a detached, recursive bind mount of the file or directory at `descriptor`."""
    flags = _OPEN_TREE_CLONE | _OPEN_TREE_CLOEXEC | _AT_EMPTY_PATH | _AT_RECURSIVE
    return syscall(_SYS_OPEN_TREE, descriptor, b"", flags)


def detach_mount(path: str) -> None:
    """Unmount the topmost mount at `path`, with all below it."""
    _checked(_libc.umount2(os.fsencode(path), _MNT_DETACH))


def attach_mount(mount: int, target: int) -> None:
    """Attach a mount from `clone_mount` or `new_mount` at the open file or directory `target`."""
    flags = _MOVE_MOUNT_F_EMPTY_PATH | _MOVE_MOUNT_T_EMPTY_PATH
    syscall(_SYS_MOVE_MOUNT, mount, b"", target, b"", flags)


def new_mount(kind: str, options: dict[str, str], attributes: int) -> int:
    """Create a detached mount of a new file system of type `kind`. Returns a descriptor of its root."""
    context = syscall(_SYS_FSOPEN, kind.encode(), _FSOPEN_CLOEXEC)
    try:
        for name, value in options.items():
            if value:
                syscall(_SYS_FSCONFIG, context, _FSCONFIG_SET_STRING, name.encode(), value.encode(), 0)
            else:
                syscall(_SYS_FSCONFIG, context, _FSCONFIG_SET_FLAG, name.encode(), None, 0)
        syscall(_SYS_FSCONFIG, context, _FSCONFIG_CMD_CREATE, None, None, 0)
        return syscall(_SYS_FSMOUNT, context, _FSMOUNT_CLOEXEC, attributes)
    finally:
        os.close(context)


def mount_overlay(path: str, options: dict[str, str]) -> None:
    """Mount an overlay without devices at `path`. mount(2) takes a page of options, `new_mount` 255 bytes for each."""
    data = os.fsencode(",".join(f"{name}={value}" if value else name for name, value in options.items()))
    if len(data) > _MAX_MOUNT_DATA_BYTES:  # the kernel would cut the rest off
        raise OSError(errno.ENAMETOOLONG, os.strerror(errno.ENAMETOOLONG))
    _checked(_libc.mount(b"overlay", os.fsencode(path), b"overlay", ctypes.c_ulong(_MS_NODEV), data))


def change_mount(mount: int, attributes: int, *, recursive: bool, propagation: int = MS_PRIVATE) -> None:
    """Add MOUNT_ATTR_ flags to a mount, and to its submounts if `recursive`. Also sets their propagation."""
    wanted = _MountAttributes(attr_set=attributes, propagation=propagation)
    flags = _AT_EMPTY_PATH | (_AT_RECURSIVE if recursive else 0)
    syscall(_SYS_MOUNT_SETATTR, mount, b"", flags, ctypes.byref(wanted), ctypes.sizeof(wanted))


def map_mount_ids(mount: int, user_namespace: int) -> None:
    """Make a detached mount take the owners of its files for ids in this user namespace."""
    wanted = _MountAttributes(attr_set=_MOUNT_ATTR_IDMAP, userns_fd=user_namespace)
    syscall(_SYS_MOUNT_SETATTR, mount, b"", _AT_EMPTY_PATH, ctypes.byref(wanted), ctypes.sizeof(wanted))


def set_propagation(propagation: int) -> None:
    """MS_PRIVATE or MS_SLAVE for every mount of this namespace."""
    wanted = _MountAttributes(propagation=propagation)
    syscall(_SYS_MOUNT_SETATTR, _AT_FDCWD, b"/", _AT_RECURSIVE, ctypes.byref(wanted), ctypes.sizeof(wanted))


def pivot_root(root: int) -> None:
    """Make the mount at `root` the root of this namespace, and detach the old root."""
    os.fchdir(root)
    syscall(SYS_PIVOT_ROOT, b".", b".")
    detach_mount(".")
    os.chdir("/")


# -- privileges ---------------------------------------------------------------


class _CapabilityHeader(ctypes.Structure):
    _fields_ = [("version", ctypes.c_uint32), ("pid", ctypes.c_int)]


class _FilterProgram(ctypes.Structure):
    _fields_ = [("length", ctypes.c_ushort), ("filter", ctypes.c_char_p)]


def set_capabilities(effective: int, permitted: int, inheritable: int) -> None:
    """Set this thread's capabilities (capset). Each argument is a bit mask."""
    words = [mask >> shift & 0xFFFFFFFF for shift in (0, 32) for mask in (effective, permitted, inheritable)]
    header = _CapabilityHeader(_CAPABILITY_VERSION_3, 0)
    syscall(SYS_CAPSET, ctypes.byref(header), (ctypes.c_uint32 * 6)(*words))


def set_seccomp_filter(program: bytes) -> None:
    """Filter all further system calls of this thread and its children with the BPF `program`."""
    wanted = _FilterProgram(len(program) // 8, program)
    syscall(_SYS_SECCOMP, _SECCOMP_SET_MODE_FILTER, 0, ctypes.byref(wanted))
