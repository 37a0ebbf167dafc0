"""What the processes beside a container do once its command has been forked, as scripts (script.py).

namespaces.py describes the waiter and init, and terminal.py the relay. The functions here never return, and need all
their descriptors open. Standard library only.
"""

from __future__ import annotations

import errno
import functools
import os
import resource
import select
import signal
import struct
from collections.abc import Iterable
from typing import NamedTuple, NoReturn

from . import syscalls as linux_calls
from .script import COMPUTE, SIGSET_BYTES, Address, Field, Script, Step, Variable

FAILED = 127
"""The exit status of a helper that cannot go on."""
PASSED_ON = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGTERM,
    signal.SIGCONT,
    signal.SIGWINCH,
)
INPUT, OUTPUT, TERMINAL = range(3)
"""The relay's descriptors of the input pipe, the output file and the command's side of the terminal."""
READ_BYTES = 4_096
MAX_LAST_READS = 256
"""Limit on the relay's reads after the command's exit, because its descendants may still be writing."""

_STATUS_BYTES = 4
_SIGINFO_BYTES = 128
_POLLFD = struct.Struct("ihh")
_POLLED = 4
_ZEROS = bytes(32)
"""An empty set of signals, a timeout of 0, and the default action."""

_SELF, _COMMAND, _INIT, _LAUNCHER, _SOCKET, _STOP_SIGNAL, _MASTER, _SIGNALS = (Variable() for _ in range(8))
_RESULT, _STATUS, _SIGNAL, _TYPED_AT, _LEFT = (Variable() for _ in range(5))
_INFO, _TYPED, _SHOWN = Variable(_SIGINFO_BYTES), Variable(READ_BYTES), Variable(READ_BYTES)
_WHILE_IDLE, _WHILE_TYPING = Variable(_POLLED * _POLLFD.size), Variable(_POLLED * _POLLFD.size)
_SENDER = Field(_INFO, 16, 0xFFFF_FFFF)
_EXIT_SIGNAL, _EXIT_CODE = Field(_STATUS, 0, 0x7F), Field(_STATUS, 1, 0xFF)


def be_init(command: int, waiter: int) -> NoReturn:
    """Reap until the process `command` has ended, and write its wait status to the socket `waiter`."""
    scripts().init.run({_COMMAND: command, _SOCKET: waiter})


def be_waiter(init: int, from_init: int, command: int, launcher: int, stop_signal: int) -> NoReturn:
    """Forward signals to the pidfd `command` until the process `init` has ended. Then end with the status that it has
    written to the socket `from_init`, or else with its own. PASSED_ON and SIGCHLD must be blocked."""
    os.set_blocking(from_init, False)
    values = {_INIT: init, _SOCKET: from_init, _COMMAND: command, _LAUNCHER: launcher, _STOP_SIGNAL: stop_signal}
    _forbid_core_dump()
    scripts().waiter.run(values | {_SELF: os.getpid()})


def be_relay(master: int, command: int, forwarded: Iterable[int]) -> NoReturn:
    """Copy from INPUT to the terminal `master`, and from that to OUTPUT. End as the process `command` does. The signals
    in `forwarded`, which must be blocked, are sent to it."""
    os.set_blocking(master, False)
    os.set_blocking(INPUT, False)
    signals = linux_calls.signal_descriptor(_set_of(forwarded))
    always = b"".join(_POLLFD.pack(one, select.POLLIN, 0) for one in (master, signals, os.pidfd_open(command)))
    idle, typing = _POLLFD.pack(INPUT, select.POLLIN, 0), _POLLFD.pack(master, select.POLLOUT, 0)
    values = {_SELF: os.getpid(), _COMMAND: command, _MASTER: master, _SIGNALS: signals}
    _forbid_core_dump()
    scripts().relay.run({**values, _WHILE_IDLE: always + idle, _WHILE_TYPING: always + typing})


def _forbid_core_dump() -> None:
    """A helper ends by the command's signal, but only the command should dump core."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def _set_of(signals: Iterable[int]) -> bytes:
    return struct.pack("Q", sum(1 << number - 1 for number in signals))


class Scripts(NamedTuple):
    init: Script
    waiter: Script
    relay: Script


@functools.cache
def scripts() -> Scripts:
    """Return the helpers' scripts. Call it once before any fork. Raises OSError."""
    return Scripts(_init(), _waiter(), _relay())


def _init() -> Script:
    return Script(
        "reap",
        Step("wait4", -1, Address(_STATUS), into=_RESULT, negative="fail"),
        Step(COMPUTE, _RESULT, _COMMAND, negative="reap", positive="reap"),
        Step("write", _SOCKET, Address(_STATUS), _STATUS_BYTES, negative="fail"),
        Step("rt_sigtimedwait", _set_of([signal.SIGTERM]), Address(_INFO), _ZEROS, SIGSET_BYTES, negative="exit"),
        Step(COMPUTE, _SENDER, positive="exit"),  # 0 is a sender outside the namespace
        "await the others",
        Step("wait4", -1, positive="await the others"),
        "exit",
        Step("exit_group", 0),  # the kernel then kills all processes in this namespace
        "fail",
        Step("exit_group", FAILED),
    )


def _waiter() -> Script:
    awaited = _set_of((*PASSED_ON, signal.SIGCHLD))
    return Script(
        "wait",
        Step("rt_sigtimedwait", awaited, Address(_INFO), 0, SIGSET_BYTES, into=_SIGNAL, negative="wait"),
        Step(COMPUTE, _SIGNAL, signal.SIGCHLD, zero="reap"),
        Step(COMPUTE, _SIGNAL, signal.SIGTERM, negative="forward", positive="forward"),
        Step(COMPUTE, _STOP_SIGNAL, zero="forward"),
        Step("pidfd_send_signal", _COMMAND, _STOP_SIGNAL, negative="wait", zero="wait"),
        "forward",
        Step(COMPUTE, _SENDER, _LAUNCHER, zero="wait"),
        Step("pidfd_send_signal", _COMMAND, _SIGNAL, negative="wait", zero="wait"),  # fails if it has just exited
        "reap",
        Step("wait4", _INIT, Address(_STATUS), os.WNOHANG, negative="fail", zero="wait"),
        Step("read", _SOCKET, Address(_STATUS), _STATUS_BYTES),
        *_end_with_status(),
    )


def _relay() -> Script:
    return Script(
        "idle",
        Step("ppoll", Address(_WHILE_IDLE), _POLLED, negative="fail"),
        Step("read", INPUT, Address(_TYPED), READ_BYTES, into=_LEFT, negative="show", zero="fail"),
        Step(COMPUTE, Address(_TYPED), into=_TYPED_AT),
        "type",
        Step("write", _MASTER, _TYPED_AT, _LEFT, into=_RESULT, zero="typed", positive="typed"),
        Step(COMPUTE, _RESULT, -errno.EAGAIN, negative="fail", zero="show", positive="fail"),
        "typed",
        Step(COMPUTE, _TYPED_AT, 0, _RESULT, into=_TYPED_AT),
        Step(COMPUTE, _LEFT, _RESULT, into=_LEFT),
        "show",
        Step("read", _MASTER, Address(_SHOWN), READ_BYTES, into=_RESULT, zero="fail", positive="write"),
        Step(COMPUTE, _RESULT, -errno.EAGAIN, negative="fail", zero="forward", positive="fail"),
        "write",
        Step("write", OUTPUT, Address(_SHOWN), _RESULT),  # as for other tasks, a full disk only loses output
        "forward",
        Step("read", _SIGNALS, Address(_INFO), _SIGINFO_BYTES, negative="reap"),
        Step("kill", _COMMAND, Field(_INFO, 0, 0xFF)),
        "reap",
        Step("wait4", _COMMAND, Address(_STATUS), os.WNOHANG, negative="fail", positive="ended"),
        Step(COMPUTE, _LEFT, negative="idle", zero="idle"),
        Step("ppoll", Address(_WHILE_TYPING), _POLLED, negative="fail", positive="type"),
        "ended",
        Step(COMPUTE, MAX_LAST_READS, into=_LEFT),
        "show the rest",
        Step("read", _MASTER, Address(_SHOWN), READ_BYTES, into=_RESULT, negative="end", zero="end"),
        Step("write", OUTPUT, Address(_SHOWN), _RESULT),
        Step(COMPUTE, _LEFT, 1, into=_LEFT, positive="show the rest"),
        "end",
        *_end_with_status(),
    )


def _end_with_status() -> list[Step | str]:
    """The steps that end the process with the exit code or the signal in _STATUS, and the label `fail`."""
    return [
        Step(COMPUTE, _EXIT_SIGNAL, into=_SIGNAL, positive="die"),
        Step("exit_group", _EXIT_CODE),
        "die",
        Step("rt_sigaction", _SIGNAL, _ZEROS, 0, SIGSET_BYTES),
        Step("kill", _SELF, _SIGNAL),
        Step("rt_sigprocmask", signal.SIG_SETMASK, _ZEROS, 0, SIGSET_BYTES),
        Step(COMPUTE, 128, 0, _SIGNAL, into=_RESULT),
        Step("exit_group", _RESULT),
        "fail",
        Step("exit_group", FAILED),
    ]
