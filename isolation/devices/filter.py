"""The device filter: builds an eBPF program that restricts device access, and attaches it to a cgroup.

cgroup v2 has no device files. Instead, on every mknod and open the kernel runs a CGROUP_DEVICE program with the device
type, numbers and requested access; a result of 0 denies it. Our program allows only what a rule covers. It is assembled
by hand because it needs only loads, compares and jumps; a library would be larger than this module. Loading requires
CAP_BPF or root. An ordinary user's containers are restricted by file permissions and by their user namespace, which
cannot create devices.

Mesos: src/linux/cgroups2.cpp (devices), src/slave/containerizer/mesos/isolators/cgroups/subsystems/devices.cpp.
Kernel document: Documentation/admin-guide/cgroup-v2.rst, "Device controller"; struct
bpf_cgroup_dev_ctx in include/uapi/linux/bpf.h.
"""

import contextlib
import ctypes
import errno
import os
import struct
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from mesos_actor.isolation.cgroups.cgroup import CgroupError
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.system import syscalls as linux_calls

ANY: Final = -1
"""Wildcard for a major or minor number."""

MAX_RULES: Final = 512
"""The most rules in a device filter. They stay far below the 4,096 instructions that every kernel accepts."""
MAX_MAJOR: Final = (1 << 12) - 1
"""The highest major number of a device."""
MAX_MINOR: Final = (1 << 20) - 1
"""The highest minor number of a device."""

MKNOD: Final = 1
"""The access bit for creating a device node (BPF_DEVCG_ACC_MKNOD)."""
READ: Final = 2
"""The access bit for reading a device (BPF_DEVCG_ACC_READ)."""
WRITE: Final = 4
"""The access bit for writing to a device (BPF_DEVCG_ACC_WRITE)."""
_ACCESS: Final = {"m": MKNOD, "r": READ, "w": WRITE}
_KIND: Final = {"b": 1, "c": 2}


class DeviceRule(msgspec.Struct, frozen=True):
    """A rule of the device filter. It allows `access`, a combination of r, w and m (mknod), to devices with this kind
    and these numbers.
    """

    kind: str
    major: int
    minor: int
    access: str


DEFAULT_RULES: Final = (
    DeviceRule("c", ANY, ANY, "m"),
    DeviceRule("b", ANY, ANY, "m"),
    DeviceRule("c", 5, 1, "rwm"),  # /dev/console
    DeviceRule("c", 4, 0, "rwm"),  # /dev/tty0
    DeviceRule("c", 4, 1, "rwm"),  # /dev/tty1
    DeviceRule("c", 136, ANY, "rwm"),  # /dev/pts/*
    DeviceRule("c", 5, 2, "rwm"),  # /dev/ptmx
    DeviceRule("c", 10, 200, "rwm"),  # /dev/net/tun
    DeviceRule("c", 1, 3, "rwm"),  # /dev/null
    DeviceRule("c", 1, 5, "rwm"),  # /dev/zero
    DeviceRule("c", 1, 7, "rwm"),  # /dev/full
    DeviceRule("c", 5, 0, "rwm"),  # /dev/tty
    DeviceRule("c", 1, 9, "rwm"),  # /dev/urandom
    DeviceRule("c", 1, 8, "rwm"),  # /dev/random
)
"""The rules that every container gets: any node may be created, but only these opened. They are Mesos' whitelist
(devices.cpp, DEFAULT_WHITELIST_ENTRIES).
"""

FUSE_RULE: Final = DeviceRule("c", 10, 229, "rw")
"""The rule that allows /dev/fuse, for tasks without an image. Apptainer needs it for a .sif file. The host's file mode
still decides.
"""


def program_of(rules: Iterable[DeviceRule]) -> bytes:
    """Compile `rules` to a program. Rules for the same device are merged, so `r` and `w` give `rw`. Rules that only
    overlap through wildcards are not merged.

    Raises InvalidInput naming the invalid rule.
    """
    merged = _merged(rules)
    program = [
        load(2, 0),
        _move(3, 2),
        _shift_right(3, 16),  # the requested access
        _and(2, 0xFFFF),  # the kind of device
        load(4, 4),  # major
        load(5, 8),  # minor
    ]
    for (kind, major, minor), access in merged.items():
        allow = [set_register(0, 1), exit_program()]
        tests = [] if minor == ANY else [(5, minor)]
        tests += [] if major == ANY else [(4, major)]
        block = allow
        for register, number in tests:
            block = [_skip_unless_equal(register, number, len(block)), *block]
        if access != MKNOD | READ | WRITE:
            block = [_move(1, 3), _and(1, ~access & 7), _skip_unless_equal(1, 0, len(block)), *block]
        program += [_skip_unless_equal(2, kind, len(block)), *block]
    program += [set_register(0, 0), exit_program()]
    return b"".join(program)


def _merged(rules: Iterable[DeviceRule]) -> dict[tuple[int, int, int], int]:
    merged: dict[tuple[int, int, int], int] = {}
    for number, rule in enumerate(rules):
        if number >= MAX_RULES:
            raise InvalidInput(f"devices: more than {MAX_RULES} rules: join some by {ANY} (any) as minor number")
        if rule.kind not in _KIND:
            raise InvalidInput(f"devices[{number}].kind: {rule.kind!r} is no kind of device: use 'c' or 'b'")
        if not ANY <= rule.major <= MAX_MAJOR or not ANY <= rule.minor <= MAX_MINOR:
            text = f"devices[{number}]: {rule.major}:{rule.minor} is no device number: at most {MAX_MAJOR}:{MAX_MINOR}"
            raise InvalidInput(f"{text}, {ANY} for any")
        if not rule.access or set(rule.access) - set(_ACCESS):
            raise InvalidInput(f"devices[{number}].access: {rule.access!r} is not valid: use letters of 'rwm'")
        key = (_KIND[rule.kind], rule.major, rule.minor)
        for letter in rule.access:
            merged[key] = merged.get(key, 0) | _ACCESS[letter]
    return merged


# -- instructions: 8-bit code, 4-bit source and destination register, 16-bit offset, 32-bit constant ------


def instruction(code: int, to: int = 0, source: int = 0, offset: int = 0, constant: int = 0) -> bytes:
    return struct.pack("<BBhi", code, source << 4 | to, offset, constant)


def load(register: int, offset: int) -> bytes:
    return instruction(0x61, register, 1, offset)  # 32 bits of the context, which r1 points to


def _move(to: int, source: int) -> bytes:
    return instruction(0xBC, to, source)


def set_register(to: int, constant: int) -> bytes:
    return instruction(0xB4, to, constant=constant)


def _and(to: int, constant: int) -> bytes:
    return instruction(0x54, to, constant=constant)


def _shift_right(to: int, bits: int) -> bytes:
    return instruction(0x74, to, constant=bits)


def _skip_unless_equal(register: int, constant: int, count: int) -> bytes:
    return instruction(0x55, register, offset=count, constant=constant)


def exit_program() -> bytes:
    return instruction(0x95)


# -- the kernel ------------------------------------------------------------

_PROG_LOAD = 5
_PROG_ATTACH = 8
_PROG_GET_FD_BY_ID = 13
_PROG_QUERY = 16
_ALLOW_MULTI = 1 << 1
_REPLACE = 1 << 2
_LOG_BYTES = 4_096
_MAX_ATTACHED = 64
"""The most programs that the kernel attaches to one hook of a cgroup (BPF_CGROUP_MAX_PROGS)."""


class Hook(msgspec.Struct, frozen=True):
    """A point at which the kernel runs a cgroup's eBPF program: a `bpf_prog_type` and a `bpf_attach_type`."""

    name: str
    program_type: int
    attach_type: int


DEVICES: Final = Hook("device filter", 15, 6)
"""The hook at which the kernel checks access to devices."""


def attach(directory: str, rules: Sequence[DeviceRule]) -> None:
    """Restrict the cgroup and its descendants to the devices in `rules`, replacing the filter of an earlier call.
    Devices that are already open stay open.

    Raises InvalidInput for invalid rules, or CgroupError with the kernel's reason.
    """
    attach_program(directory, program_of(rules), DEVICES)


def attach_program(directory: str, instructions: bytes, hook: Hook) -> None:
    """Attach a program to the cgroup, in place of that of an earlier call for `hook`. Raises CgroupError."""
    program = _loaded(instructions, hook)
    cgroup = -1
    try:
        cgroup = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        old = _attached(cgroup, hook)
        if len(old) > 1:
            raise CgroupError(f"{directory}: somebody else attached a {hook.name} too: remove it, or use another tree")
        replaced = _bpf(_PROG_GET_FD_BY_ID, struct.pack("<III", old[0], 0, 0)) if old else 0
        flags = _ALLOW_MULTI | (_REPLACE if old else 0)
        _bpf(_PROG_ATTACH, struct.pack("<IIIII", cgroup, program, hook.attach_type, flags, replaced))
        if replaced:
            os.close(replaced)
    except OSError as error:
        raise CgroupError(f"{directory}: cannot attach a {hook.name}: {_explained(error)}") from None
    finally:
        os.close(program)
        if cgroup >= 0:
            os.close(cgroup)


def _loaded(program: bytes, hook: Hook) -> int:
    """Load the program through the kernel's verifier and return its descriptor."""
    instructions = ctypes.create_string_buffer(program, len(program))
    license_name = ctypes.create_string_buffer(b"Apache-2.0")
    log = ctypes.create_string_buffer(_LOG_BYTES)
    attributes = struct.pack(
        "<IIQQIIQ28xI",
        hook.program_type,
        len(program) // 8,
        ctypes.addressof(instructions),
        ctypes.addressof(license_name),
        0,
        0,
        0,
        hook.attach_type,
    )
    try:
        return _bpf(_PROG_LOAD, attributes)
    except OSError as error:
        if error.errno in (errno.EPERM, errno.ENOSYS):
            raise CgroupError(f"cannot load a {hook.name}: {_explained(error)}") from None
        told = struct.pack("<IIQ", 1, _LOG_BYTES, ctypes.addressof(log))
        with contextlib.suppress(OSError):  # retry to get the verifier's log
            os.close(_bpf(_PROG_LOAD, attributes[:24] + told + attributes[40:]))
        words = log.value.decode(errors="replace").strip().splitlines()[-1:]
        raise CgroupError(f"cannot load a {hook.name}: {_explained(error)} {' '.join(words)}".rstrip()) from None


def _attached(cgroup: int, hook: Hook) -> tuple[int, ...]:
    """Ids of the hook's programs attached to this cgroup itself."""
    ids = (ctypes.c_uint32 * _MAX_ATTACHED)()
    attributes = struct.pack("<IIIIQII", cgroup, hook.attach_type, 0, 0, ctypes.addressof(ids), len(ids), 0)
    buffer = ctypes.create_string_buffer(attributes, len(attributes))
    linux_calls.syscall(linux_calls.SYS_BPF, _PROG_QUERY, ctypes.byref(buffer), len(attributes))
    count = struct.unpack_from("<I", buffer.raw, 24)[0]
    return tuple(ids[:count])


def _bpf(command: int, attributes: bytes) -> int:
    buffer = ctypes.create_string_buffer(attributes, len(attributes))
    return linux_calls.syscall(linux_calls.SYS_BPF, command, ctypes.byref(buffer), len(attributes))


def _explained(error: OSError) -> str:
    if error.errno == errno.EPERM:
        return "not permitted: it takes root or CAP_BPF; run the agent as root, or leave devices unfiltered"
    if error.errno == errno.ENOSYS:
        return "this kernel has no bpf: it needs CONFIG_BPF_SYSCALL and CONFIG_CGROUP_BPF"
    return error.strerror or str(error)
