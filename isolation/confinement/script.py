"""Runs a list of system calls in place of this process's program, and frees all its other memory.

A fork of the launcher that stays alive keeps each page that the launcher changes later. That is megabytes in the
launcher's cgroup, and may be other tasks' commands and secrets. So such a process ends in a `Script`. The few
instructions in `_CODE` run it, and its first steps unmap everything else. Unlike exec, this needs no file in the
container's root, keeps the process untraceable, and allocates nothing that the task's rlimits could refuse.

On other processors than x86-64, or without executable memory, Python runs the same steps, and the memory stays.
Standard library only. Kernel documents: munmap(2), rseq(2).
"""

from __future__ import annotations

import ctypes
import errno
import functools
import mmap
import struct
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple, NoReturn

from ..launcher import machine_code
from . import syscalls as linux_calls

_CODE = bytes.fromhex(
    "4889fb"  # mov rbx, rdi              the first step
    # step:                               never touches the stack, which is unmapped
    "488b7b08 488b3f 48237b10"  # rdi = [[rbx+8]] & [rbx+16]
    "488b7318 488b36 48237320"  # rsi = [[rbx+24]] & [rbx+32]
    "488b5328 488b12 48235330"  # rdx = [[rbx+40]] & [rbx+48]
    "4c8b5338 4d8b12 4c235340"  # r10 = [[rbx+56]] & [rbx+64]
    "488b03"  # mov rax, [rbx]
    "4885c0"  # test rax, rax
    "7804"  # js compute
    "0f05"  # syscall
    "eb07"  # jmp store
    # compute:
    "488d0417"  # lea rax, [rdi+rdx]
    "4829f0"  # sub rax, rsi
    # store:
    "488b4b48"  # mov rcx, [rbx+72]
    "488901"  # mov [rcx], rax
    "4885c0"  # test rax, rax
    "488b4b58"  # mov rcx, [rbx+88]
    "480f484b50"  # cmovs rcx, [rbx+80]
    "480f4f4b60"  # cmovg rcx, [rbx+96]
    "4889cb"  # mov rbx, rcx
    "eba4"  # jmp step
)
"""`void code(step *)`, which never returns. `_interpret` does the same."""
_STEP = struct.Struct("13q")
"""The call's number; four operands, each an address and a mask; the address of the result; and the addresses of the
next step after a negative, zero and positive result."""
_OPERANDS = 4
_WORD = struct.Struct("q")
_SCRIPT_BYTES = 16 << 10

COMPUTE = "compute"
"""In place of a system call: the first operand, minus the second, plus the third."""
_BOTH_NUMBERS = {
    COMPUTE: (-1, -1),
    "exit_group": (231, 94),
    "kill": (62, 129),
    "munmap": (11, 215),
    "pidfd_send_signal": (424, 424),
    "ppoll": (271, 73),
    "read": (0, 63),
    "rt_sigaction": (13, 134),
    "rt_sigprocmask": (14, 135),
    "rt_sigtimedwait": (128, 137),
    "wait4": (61, 260),
    "write": (1, 64),
}
"""System call -> its number on x86-64 and in the generic table (arm64)."""
_NUMBERS = {call: both[linux_calls.PROCESSOR != "x86_64"] for call, both in _BOTH_NUMBERS.items()}

SIGSET_BYTES = 8
_IGNORE = struct.pack("4q", 1, 0, 0, 0)
_LIBC_SIGNALS = (32, 33)
"""The C library handles these once the launcher has had a thread. Python cannot ignore them."""
_SYS_SIGACTION = _NUMBERS["rt_sigaction"]
_SYS_RSEQ, _RSEQ_UNREGISTER, _RSEQ_SIGNATURE, _RSEQ_MIN_BYTES = 334, 1, 0x53053053, 32


class Variable:
    """Memory of a script, at first zero. As an operand, it is its first word."""

    def __init__(self, size_bytes: int = _WORD.size) -> None:
        self.size_bytes = size_bytes


class Field(NamedTuple):
    """An operand: the bits `mask` of the word at an offset in a variable."""

    variable: Variable
    offset_bytes: int
    mask: int


class Address(NamedTuple):
    """An operand: the address of a variable."""

    variable: Variable


Operand = int | bytes | Variable | Field | Address
"""Bytes stand for the address of a copy."""


class Step:
    """A system call, or COMPUTE. Its result, which is minus errno after a failure, is stored `into` a variable. By its
    sign, the script continues at the label `negative`, `zero` or `positive`; by default at the next step."""

    def __init__(
        self,
        call: str,
        *operands: Operand,
        into: Variable | None = None,
        negative: str = "",
        zero: str = "",
        positive: str = "",
    ) -> None:
        self.number = _NUMBERS[call]
        self.operands = (*operands, *[0] * (_OPERANDS - len(operands)))
        self.into = into
        self.targets = (negative, zero, positive)


class Script:
    """Steps, and the labels before them. Create it before the fork, so that all forks share it. Raises OSError."""

    def __init__(self, *lines: Step | str) -> None:
        self._start = machine_code.allocate(_SCRIPT_BYTES)
        self._memory = memoryview((ctypes.c_char * _SCRIPT_BYTES).from_address(self._start)).cast("B")
        self._used_bytes = _RSEQ_MIN_BYTES  # for `_leave_rseq`
        self._variables: dict[Variable, int] = {}
        self._ones = self._place(_WORD.pack(-1))
        self._discarded = self._place(_WORD.pack(0))
        code = _code()
        self._entry = ctypes.PYFUNCTYPE(None, ctypes.c_void_p)(code) if code else None
        self._rseq_area = _rseq_area()
        unmapping = list(_unmapping(self._start, code)) if code else []
        self._first = self._assemble([*unmapping, *lines])
        self._after_unmapping = self._first + len(unmapping) * _STEP.size

    def run(self, values: Mapping[Variable, int | bytes]) -> NoReturn:
        """Set these variables and run the script, which must end the process. The process must have no other thread,
        and no signal handler of its own. Raises OSError."""
        for variable, value in values.items():
            self._write(self._variables[variable], value if isinstance(value, bytes) else _WORD.pack(value))
        for number in _LIBC_SIGNALS:
            linux_calls.syscall(_SYS_SIGACTION, number, _IGNORE, 0, SIGSET_BYTES)
        if self._entry is not None and _leave_rseq(self._rseq_area, self._start):
            self._entry(self._first)
        _interpret(self._after_unmapping)

    def _assemble(self, lines: Sequence[Step | str]) -> int:
        """Return the address of the first step."""
        count = sum(isinstance(line, Step) for line in lines)
        first = self._place(bytes(count * _STEP.size))
        steps: dict[int, Step] = {}
        labels: dict[str, int] = {}
        for line in lines:
            address = first + len(steps) * _STEP.size
            if isinstance(line, str):
                labels[line] = address
            else:
                steps[address] = line
        for address, step in steps.items():
            operands = [word for operand in step.operands for word in self._operand(operand)]
            result = self._address_of(step.into) if step.into else self._discarded
            targets = [labels[label] if label else address + _STEP.size for label in step.targets]
            self._write(address, _STEP.pack(step.number, *operands, result, *targets))
        return first

    def _operand(self, operand: Operand) -> tuple[int, int]:
        """Return its address and mask. A constant is a mask of a word of ones."""
        if isinstance(operand, Variable):
            return self._address_of(operand), -1
        if isinstance(operand, Field):
            return self._address_of(operand.variable) + operand.offset_bytes, operand.mask
        if isinstance(operand, Address):
            return self._ones, self._address_of(operand.variable)
        return self._ones, self._place(operand) if isinstance(operand, bytes) else operand

    def _address_of(self, variable: Variable) -> int:
        if variable not in self._variables:
            self._variables[variable] = self._place(bytes(variable.size_bytes))
        return self._variables[variable]

    def _place(self, data: bytes) -> int:
        address = self._start + self._used_bytes
        self._write(address, data)
        self._used_bytes += len(data) + -len(data) % _WORD.size
        return address

    def _write(self, address: int, data: bytes) -> None:
        """Raises ValueError beyond _SCRIPT_BYTES."""
        offset = address - self._start
        self._memory[offset : offset + len(data)] = data


@functools.cache
def _code() -> int | None:
    return machine_code.load(_CODE)


def _unmapping(script: int, code: int) -> Iterator[Step]:
    """Yield the steps that leave only the script, the code, and the kernel's own pages, which may be sealed."""
    kept = [(script, script + _SCRIPT_BYTES), (code, code + mmap.PAGESIZE)]
    with open("/proc/self/maps", "rb") as lines:
        for line in lines:
            start, end = (int(address, 16) for address in line.split()[0].split(b"-"))
            if line.endswith((b" [vdso]\n", b" [vvar]\n", b" [vvar_vclock]\n")):
                kept.append((start, end))
            elif line.endswith(b" [stack]\n"):
                kept.append((end, end))  # nothing is mapped above it later
    done = 0
    for start, end in sorted(kept):
        if start > done:
            yield Step("munmap", done, start - done)
        done = end


def _rseq_area() -> tuple[int, int] | None:
    """Return the address and size of this thread's rseq area, if glibc (2.35 and later) has registered one."""
    libc = ctypes.CDLL(None)
    libc.pthread_self.restype = ctypes.c_long
    try:
        offset_bytes = ctypes.c_long.in_dll(libc, "__rseq_offset").value
        size_bytes = ctypes.c_uint.in_dll(libc, "__rseq_size").value
    except ValueError:
        return None
    return (libc.pthread_self() + offset_bytes, max(size_bytes, _RSEQ_MIN_BYTES)) if size_bytes else None


def _leave_rseq(area: tuple[int, int] | None, spare: int) -> bool:
    """Stop the kernel from writing to an rseq area, which ends the process once that is unmapped. Returns whether that
    has worked. Another library may have an area; the kernel then refuses the unused memory at `spare` as a new one."""
    try:
        if area:
            linux_calls.syscall(_SYS_RSEQ, *area, _RSEQ_UNREGISTER, _RSEQ_SIGNATURE)
        else:
            linux_calls.syscall(_SYS_RSEQ, spare, _RSEQ_MIN_BYTES, 0, _RSEQ_SIGNATURE)
    except OSError as error:
        return not area and error.errno != errno.EINVAL
    return True


def _interpret(address: int) -> NoReturn:
    word = ctypes.c_int64.from_address
    while True:
        number, *pairs, into, negative, zero, positive = _STEP.unpack(ctypes.string_at(address, _STEP.size))
        operands = [word(at).value & mask for at, mask in zip(pairs[::2], pairs[1::2], strict=True)]
        try:
            result = operands[0] - operands[1] + operands[2] if number < 0 else linux_calls.syscall(number, *operands)
        except OSError as error:
            result = -(error.errno or errno.EIO)
        word(into).value = result
        address = negative if result < 0 else positive if result else zero
