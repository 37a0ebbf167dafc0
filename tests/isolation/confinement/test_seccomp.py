"""The default system call filter, judged by an interpreter of classic BPF, its numbers by libseccomp."""

from __future__ import annotations

import ctypes
import ctypes.util
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.isolation.confinement.seccomp import (
    ALLOW,
    AUDIT_ARCH,
    DENIED,
    EAFNOSUPPORT,
    ENOSYS,
    EOPNOTSUPP,
    EPERM,
    EPROTONOSUPPORT,
    JUDGED,
    LAST_KNOWN,
    Call,
    default_program,
    with_team_rules,
)
from mesos_actor.protocol.errors import InvalidInput

MACHINES = sorted(AUDIT_ARCH)
I386 = 0x40000003
MSEAL = 462
"""The last call of Linux 6.10. The libseccomp that is installed may be older than the calls after it."""


def number_of(call: Call, machine: str) -> int:
    return call.x86_64 if machine == "x86_64" else call.aarch64


def verdict(program: bytes, machine: str, number: int, arguments: tuple[int, ...] = (), arch: int = 0) -> int:
    padded = (*arguments, *[0] * 6)[:6]
    data = struct.pack("<iIQ6Q", number - (1 << 32 if number >> 31 else 0), arch or AUDIT_ARCH[machine], 0, *padded)
    accumulator, position = 0, 0
    while True:
        code, if_true, if_false, constant = struct.unpack_from("<HBBI", program, position * 8)
        position += 1
        if code == 0x20:
            accumulator = struct.unpack_from("<I", data, constant)[0]
        elif code == 0x54:
            accumulator &= constant
        elif code == 0x05:
            position += constant
        elif code == 0x06:
            return int(constant)
        else:
            tests = {0x15: accumulator == constant, 0x25: accumulator > constant, 0x35: accumulator >= constant}
            taken = bool(accumulator & constant) if code == 0x45 else tests[code]
            position += if_true if taken else if_false


@pytest.mark.parametrize("machine", MACHINES)
def test_numbers_are_libseccomps(machine: str) -> None:
    name = ctypes.util.find_library("seccomp")
    if name is None:
        pytest.skip("libseccomp is not installed")
    resolve = ctypes.CDLL(name).seccomp_syscall_resolve_name_arch
    resolve.argtypes = [ctypes.c_uint32, ctypes.c_char_p]
    theirs = {call.name: max(-1, resolve(AUDIT_ARCH[machine], call.name.encode())) for call in (*DENIED, *JUDGED)}
    # One that was installed before a call was made has no number for it.
    unknown = {call.name for call in DENIED if number_of(call, machine) > MSEAL and theirs[call.name] == -1}

    ours = {call.name: number_of(call, machine) for call in (*DENIED, *JUDGED)}
    known = ours.keys() - unknown
    assert {name: ours[name] for name in known} == {name: theirs[name] for name in known}


@pytest.mark.parametrize("machine", MACHINES)
@given(number=st.integers(0, LAST_KNOWN))
def test_only_what_is_named_is_denied(machine: str, number: int) -> None:
    denied = {number_of(call, machine) for call in DENIED}
    judged = {number_of(call, machine) for call in JUDGED}
    program = default_program((), machine)

    if number not in judged:
        assert verdict(program, machine, number) == (EPERM if number in denied else ALLOW)


@pytest.mark.parametrize("machine", MACHINES)
def test_capability_opens_what_is_its_own(machine: str) -> None:
    mount = next(call for call in DENIED if call.name == "mount")
    reboot = next(call for call in DENIED if call.name == "reboot")
    program = default_program(("SYS_ADMIN",), machine)

    assert verdict(program, machine, number_of(mount, machine)) == ALLOW
    assert verdict(program, machine, number_of(reboot, machine)) == EPERM


@pytest.mark.parametrize("number", [LAST_KNOWN + 1, 1 << 29, 0x40000000, 0x40000000 | 39, 0xFFFFFFFF])
def test_unknown_calls_seem_not_to_exist(number: int) -> None:
    assert verdict(default_program((), "x86_64"), "x86_64", number) == ENOSYS


def test_other_machines_calls_seem_not_to_exist() -> None:
    """Number 165 is mount here and getresuid there."""
    assert verdict(default_program((), "x86_64"), "x86_64", 1, arch=I386) == ENOSYS


@pytest.mark.parametrize(
    ("name", "arguments", "expected"),
    [
        ("clone", (0x1200011,), ALLOW),  # fork
        ("clone", (0x3D0F00,), ALLOW),  # a thread
        ("clone", (0x10000011,), EPERM),
        ("clone", (0x00020011,), EPERM),
        ("clone", (0x40000011,), EPERM),
        ("clone3", (1,), ENOSYS),
        ("socket", (1, 1), ALLOW),
        ("socket", (40, 1), EPERM),
        ("socket", (1 << 32 | 40, 1), EPERM),  # the kernel looks at 32 bits
        ("ioctl", (0, 0x5401), ALLOW),
        ("ioctl", (0, 0x5412), EPERM),
        ("ioctl", (0, 1 << 32 | 0x5412), EPERM),
        ("ioctl", (0, 0x541C), EPERM),
        ("personality", (0,), ALLOW),
        ("personality", (0x20008,), ALLOW),
        ("personality", (0xFFFFFFFF,), ALLOW),
        ("personality", (0x0040000,), EPERM),  # ADDR_NO_RANDOMIZE
    ],
)
@pytest.mark.parametrize("machine", MACHINES)
def test_arguments_are_judged(machine: str, name: str, arguments: tuple[int, ...], expected: int) -> None:
    call = next(call for call in JUDGED if call.name == name)

    assert verdict(default_program((), machine), machine, number_of(call, machine), arguments) == expected


def test_machine_without_a_table_is_refused() -> None:
    with pytest.raises(InvalidInput, match=r"seccomp: there is no default profile for 'riscv64'.*use 'none'"):
        default_program((), "riscv64")


@pytest.mark.parametrize(
    ("machine", "arch", "base", "ioctl"),
    [
        ("x86_64", 0, 0, 16),
        ("x86_64", 0, 0x40000000, 514),
        ("x86_64", I386, 0, 54),
        ("aarch64", 0, 0, 29),
        ("aarch64", 0x40000028, 0, 54),
    ],
)
def test_no_abi_sets_a_files_project_and_all_other_calls_are_judged_as_before(
    machine: str, arch: int, base: int, ioctl: int
) -> None:
    default = default_program((), machine)
    alone, both = (with_team_rules(program, machine) for program in (b"", default))
    denied = [(ioctl, 0x401C5820), (ioctl, 1 << 32 | 0x401C5820), (ioctl, 0x40086602), (ioctl, 0x40046602), (469, 0)]
    others = [(ioctl, 0x801C581F), (ioctl, 0x5412), (1, 0x401C5820), (165, 0), (468, 0)]

    def verdicts(program: bytes, calls: list[tuple[int, int]]) -> list[int]:
        return [verdict(program, machine, base | number, (0, request), arch) for number, request in calls]

    assert {*verdicts(alone, denied), *verdicts(both, denied)} == {EOPNOTSUPP}
    assert (set(verdicts(alone, others)), verdicts(both, others)) == ({ALLOW}, verdicts(default, others))


@pytest.mark.parametrize(
    ("machine", "arch", "base", "numbers"),
    [
        ("x86_64", 0, 0, (56, 272)),
        ("x86_64", 0, 0x40000000, (56, 272)),
        ("x86_64", I386, 0, (120, 310)),
        ("aarch64", 0, 0, (220, 97)),
        ("aarch64", 0x40000028, 0, (120, 337)),
    ],
)
def test_no_abi_lets_a_team_make_a_user_namespace(machine: str, arch: int, base: int, numbers: tuple[int, int]) -> None:
    def of(number: int, flags: int) -> int:
        return verdict(with_team_rules(b"", machine), machine, base | number, (flags, 0), arch)

    assert [of(number, flags) for number in numbers for flags in (0x10020011, 0x3D0F00)] == [EPERM, ALLOW] * 2
    assert (of(435, 0), of(1, 0x10000000)) == (ENOSYS, ALLOW)


@pytest.mark.parametrize(
    ("machine", "arch", "numbers"),
    [
        ("x86_64", 0, (41, 53, 0x40000000 | 41)),
        ("x86_64", I386, (359, 360)),
        ("aarch64", 0, (198, 199)),
        ("aarch64", 0x40000028, (281, 288)),
    ],
)
def test_no_abi_gives_a_team_rare_kinds_of_sockets(machine: str, arch: int, numbers: tuple[int, ...]) -> None:
    program = with_team_rules(b"", machine)
    expected = {
        ALLOW: [(1, 5, 0), (2, 0x80801, 0), (10, 1, 6), (2, 2, 17), (10, 2, 58), (2, 3, 255), (16, 3, 0), (16, 2, 4)],
        EPROTONOSUPPORT: [(16, 3, 2), (16, 3, 16), (2, 1, 132), (10, 1, 262), (2, 5, 0), (1 << 32 | 16, 3, 2)],
        EAFNOSUPPORT: [(30, 2, 0), (38, 5, 0), (40, 1, 0)],
    }
    for result, kinds in expected.items():
        assert {verdict(program, machine, number, kind, arch) for number in numbers for kind in kinds} == {result}
    assert verdict(program, machine, 425, (), arch) == ENOSYS
    socketcalls = [verdict(program, machine, 102, (call,), arch) for call in (1, 8, 3)]
    assert socketcalls == ([ENOSYS, ENOSYS, ALLOW] if arch == I386 else [ALLOW] * 3)
