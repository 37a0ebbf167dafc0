"""Builds seccomp system call filters, as the bytes of classic BPF programs. Pure.

The default filter denies calls used in past container escapes and those that Docker's profile denies to ordinary
containers: loading kernel code, mounting, entering namespaces, setting the clock, and accessing memory or files other
than by path. A capability allows the same calls as in Docker's profile. Calls newer than this table, or of another ABI
(32-bit, x32), get ENOSYS so that programs use their fallbacks. All other calls are allowed.

libseccomp is not used: the program has about 150 instructions, needs no library, and is identical on every host. A test
checks the call numbers against libseccomp if it is installed.

Sources: moby, profiles/seccomp/default_linux.go; kernel document: Documentation/userspace-api/seccomp_filter.rst.
"""

import struct
from collections.abc import Collection
from typing import Final, NamedTuple

from mesos_actor.protocol.errors import InvalidInput

AUDIT_ARCH: Final = {"x86_64": 0xC000003E, "aarch64": 0xC00000B7}
"""The kernel's AUDIT_ARCH number of each supported architecture."""
ALLOW: Final = 0x7FFF0000
"""The filter's result that allows a call (SECCOMP_RET_ALLOW)."""
EPERM: Final = 0x00050000 | 1
"""The filter's result that fails a call with EPERM."""
ENOSYS: Final = 0x00050000 | 38
"""The filter's result that fails a call with ENOSYS."""

LAST_KNOWN: Final = 472
"""The highest system call number that the filter knows: fchroot, of Linux 7.3."""
_X32_BIT: Final = 0x40000000
_NEW_NAMESPACES: Final = 0x7E020000
"""All CLONE_NEW flags but that of time namespaces, which clone cannot take."""
_NEW_CGROUP_NAMESPACE: Final = 0x02000000
_PERSONALITIES: Final = (0x0, 0x8, 0x20000, 0x20008, 0xFFFFFFFF)
_AF_VSOCK: Final = 40
_TERMINAL_INJECTION: Final = (0x5412, 0x541C)
"""TIOCSTI and TIOCLINUX, which inject input into the terminal that a process was started from."""


class Call(NamedTuple):
    """A system call that is denied without one of the capabilities in `unless`. -1: absent on that architecture."""

    name: str
    x86_64: int
    aarch64: int
    unless: tuple[str, ...] = ()


_ADMIN = ("SYS_ADMIN",)
DENIED: Final = (
    Call("_sysctl", 156, -1),
    Call("acct", 163, 89, ("SYS_PACCT",)),
    Call("add_key", 248, 217),
    Call("bpf", 321, 280, ("SYS_ADMIN", "BPF")),
    Call("chroot", 161, 51, ("SYS_CHROOT",)),
    Call("clock_adjtime", 305, 266, ("SYS_TIME",)),
    Call("clock_settime", 227, 112, ("SYS_TIME",)),
    Call("create_module", 174, -1),
    Call("delete_module", 176, 106, ("SYS_MODULE",)),
    Call("fanotify_init", 300, 262, _ADMIN),
    Call("fchroot", 472, 472, ("SYS_CHROOT",)),
    Call("finit_module", 313, 273, ("SYS_MODULE",)),
    Call("fsconfig", 431, 431, _ADMIN),
    Call("fsmount", 432, 432, _ADMIN),
    Call("fsopen", 430, 430, _ADMIN),
    Call("fspick", 433, 433, _ADMIN),
    Call("get_kernel_syms", 177, -1),
    Call("init_module", 175, 105, ("SYS_MODULE",)),
    Call("io_uring_enter", 426, 426),
    Call("io_uring_register", 427, 427),
    Call("io_uring_setup", 425, 425),
    Call("ioperm", 173, -1, ("SYS_RAWIO",)),
    Call("iopl", 172, -1, ("SYS_RAWIO",)),
    Call("kexec_file_load", 320, 294, ("SYS_BOOT",)),
    Call("kexec_load", 246, 104, ("SYS_BOOT",)),
    Call("keyctl", 250, 219),
    Call("listns", 470, 470, _ADMIN),
    Call("lookup_dcookie", 212, 18, _ADMIN),
    Call("mbind", 237, 235, ("SYS_NICE",)),
    Call("migrate_pages", 256, 238, ("SYS_NICE",)),
    Call("mount", 165, 40, _ADMIN),
    Call("mount_setattr", 442, 442, _ADMIN),
    Call("move_mount", 429, 429, _ADMIN),
    Call("move_pages", 279, 239, ("SYS_NICE",)),
    Call("nfsservctl", 180, 42),
    Call("open_by_handle_at", 304, 265, ("DAC_READ_SEARCH",)),
    Call("open_tree", 428, 428, _ADMIN),
    Call("open_tree_attr", 467, 467, _ADMIN),
    Call("perf_event_open", 298, 241, ("SYS_ADMIN", "PERFMON")),
    Call("pivot_root", 155, 41),
    Call("query_module", 178, -1),
    Call("quotactl", 179, 60, _ADMIN),
    Call("quotactl_fd", 443, 443, _ADMIN),
    Call("reboot", 169, 142, ("SYS_BOOT",)),
    Call("request_key", 249, 218),
    Call("set_mempolicy", 238, 237, ("SYS_NICE",)),
    Call("set_mempolicy_home_node", 450, 450, ("SYS_NICE",)),
    Call("setns", 308, 268, _ADMIN),
    Call("settimeofday", 164, 170, ("SYS_TIME",)),
    Call("swapoff", 168, 225, _ADMIN),
    Call("swapon", 167, 224, _ADMIN),
    Call("sysfs", 139, -1),
    Call("syslog", 103, 116, ("SYS_ADMIN", "SYSLOG")),
    Call("umount2", 166, 39, _ADMIN),
    Call("unshare", 272, 97, _ADMIN),
    Call("uselib", 134, -1),
    Call("userfaultfd", 323, 282, ("SYS_PTRACE",)),
    Call("ustat", 136, -1),
    Call("vhangup", 153, 58, ("SYS_TTY_CONFIG",)),
)
"""The system calls that the default filter denies, unless a capability allows them."""
JUDGED: Final = (
    Call("clone", 56, 220, _ADMIN),
    Call("clone3", 435, 435, _ADMIN),
    Call("ioctl", 16, 29),
    Call("personality", 135, 92),
    Call("socket", 41, 198),
)
"""The system calls that are filtered by their arguments. clone3 passes them behind a pointer, so it gets ENOSYS and
callers fall back to clone.
"""

_LOAD = 0x20
_RETURN = 0x06
_IF_EQUAL = 0x15
_IF_GREATER = 0x25
_IF_AT_LEAST = 0x35
_IF_SET = 0x45
_NUMBER = 0
_ARCH = 4
_ARGUMENTS = 16

type _Block = list[tuple[int, int, int, int]]


def default_program(capabilities: Collection[str], machine: str) -> bytes:
    """Build the filter for a container with `capabilities` (names without `CAP_`) on the architecture `machine`.

    Raises InvalidInput for an unsupported architecture.
    """
    if machine not in AUDIT_ARCH:
        known = " and ".join(sorted(AUDIT_ARCH))
        raise InvalidInput(f"seccomp: there is no default profile for {machine!r}, only for {known}")
    program: _Block = [
        (_LOAD, 0, 0, _ARCH),
        (_IF_EQUAL, 1, 0, AUDIT_ARCH[machine]),
        (_RETURN, 0, 0, ENOSYS),
        (_LOAD, 0, 0, _NUMBER),
    ]
    program += [(_IF_AT_LEAST, 0, 1, _X32_BIT), (_RETURN, 0, 0, ENOSYS)]
    program += [(_IF_GREATER, 0, 1, LAST_KNOWN), (_RETURN, 0, 0, ENOSYS)]
    held = frozenset(capabilities)
    for call in (*DENIED, *JUDGED):
        number = call.x86_64 if machine == "x86_64" else call.aarch64
        if number < 0 or held & set(call.unless):
            continue
        block = _judgement(call.name)
        program += [(_IF_EQUAL, 0, len(block), number), *block]
    program.append((_RETURN, 0, 0, ALLOW))
    return b"".join(struct.pack("<HBBI", *instruction) for instruction in program)


def _judgement(name: str) -> _Block:
    """The instructions that filter the call `name`. The checked arguments are 32-bit little-endian."""
    deny = (_RETURN, 0, 0, EPERM)
    allow = (_RETURN, 0, 0, ALLOW)
    if name == "clone3":
        return [(_RETURN, 0, 0, ENOSYS)]
    if name == "clone":
        return [(_LOAD, 0, 0, _ARGUMENTS), (_IF_SET, 0, 1, _NEW_NAMESPACES), deny, allow]
    if name == "unshare":  # for a reused container's runner; the kernel refuses it to tasks, which lack SYS_ADMIN
        return [(_LOAD, 0, 0, _ARGUMENTS), (_IF_EQUAL, 1, 0, _NEW_CGROUP_NAMESPACE), deny, allow]
    if name == "socket":
        return [(_LOAD, 0, 0, _ARGUMENTS), (_IF_EQUAL, 0, 1, _AF_VSOCK), deny, allow]
    if name == "ioctl":
        first, other = _TERMINAL_INJECTION
        return [(_LOAD, 0, 0, _ARGUMENTS + 8), (_IF_EQUAL, 1, 0, first), (_IF_EQUAL, 0, 1, other), deny, allow]
    if name == "personality":
        tests = [(_IF_EQUAL, len(_PERSONALITIES) - i, 0, value) for i, value in enumerate(_PERSONALITIES)]
        return [(_LOAD, 0, 0, _ARGUMENTS), *tests, deny, allow]
    return [deny]
