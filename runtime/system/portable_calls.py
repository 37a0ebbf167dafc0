"""Fallbacks for functions of the standard library that some builds of Python lack, although the host supports them.

A build has only what the headers of its own host declared, and conda's are built for glibc 2.17. There these functions
go through the C library. Each raises OSError like its original. Standard library only: the launcher imports this.
"""

import os
import sys
lazy import ctypes
lazy import signal
lazy from collections.abc import Iterable, Mapping, Sequence
lazy from typing import Any

_SYS_PIDFD_SEND_SIGNAL = 424
_SYS_PIDFD_OPEN = 434
_MFD_CLOEXEC = 1
_SPAWN_SETSIGDEF = 0x04
_SPAWN_SETSIGMASK = 0x08
_SPAWN_SETSID = 0x80
_OPAQUE_BYTES = 512
"""The size of a buffer that holds any of the C library's structures for posix_spawn."""

_syscalls: Any = None
if sys.platform == "linux" and not (hasattr(os, "pidfd_open") and hasattr(os, "memfd_create")):
    from mesos_actor.runtime.system import syscalls as _syscalls  # now, because a confined child cannot import


def pidfd_open(pid: int) -> int:
    """A descriptor that stands for the process, and is readable once that has ended."""
    return int(_syscalls.syscall(_SYS_PIDFD_OPEN, pid, 0)) if _syscalls else os.pidfd_open(pid)


def pidfd_send_signal(pidfd: int, number: int) -> None:
    """Signal the process that the descriptor stands for, and never a later one with its pid."""
    if _syscalls:
        _syscalls.syscall(_SYS_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)
    else:
        signal.pidfd_send_signal(pidfd, number)


def memfd_create(name: str) -> int:
    """A descriptor of a new file in memory. It closes on exec."""
    if _syscalls:
        return int(_syscalls.syscall(_syscalls.SYS_MEMFD_CREATE, name.encode(), _MFD_CLOEXEC))
    return os.memfd_create(name)


def spawn_in_session(
    file: str,
    argv: Sequence[str],
    env: Mapping[str, str],
    actions: Sequence[tuple[Any, ...]],
    reset: Iterable[int] = (),
) -> int:
    """posix_spawn in a new session, with no signal blocked and those in `reset` at their defaults. Returns the pid.
    `actions` are POSIX_SPAWN_OPEN and POSIX_SPAWN_DUP2. Raises ValueError for a text that exec cannot pass."""
    try:
        return os.posix_spawn(file, list(argv), env, file_actions=actions, setsid=True, setsigmask=(), setsigdef=reset)
    except NotImplementedError:  # only after it has checked the arguments
        return _spawn_by_libc(file, argv, [f"{name}={value}" for name, value in env.items()], actions, reset)


def _spawn_by_libc(
    file: str, argv: Sequence[str], env: Sequence[str], actions: Sequence[tuple[Any, ...]], reset: Iterable[int]
) -> int:
    def call(function: str, *arguments: object) -> None:
        if error := libc[function](
            *(os.fsencode(argument) if isinstance(argument, str) else argument for argument in arguments)
        ):
            raise OSError(error, os.strerror(error), file)

    libc = ctypes.CDLL(None)
    pid = ctypes.c_int()
    files, attributes, signals = (ctypes.create_string_buffer(_OPAQUE_BYTES) for _ in range(3))
    for number in reset:
        libc.sigaddset(signals, number)
    call("posix_spawnattr_init", attributes)  # with an empty mask
    call("posix_spawnattr_setsigdefault", attributes, signals)
    call("posix_spawnattr_setflags", attributes, _SPAWN_SETSIGDEF | _SPAWN_SETSIGMASK | _SPAWN_SETSID)
    call("posix_spawn_file_actions_init", files)
    try:
        for kind, *arguments in actions:
            action = {os.POSIX_SPAWN_OPEN: "open", os.POSIX_SPAWN_DUP2: "dup2"}[kind]
            call(f"posix_spawn_file_actions_add{action}", files, *arguments)
        arrays = ((ctypes.c_char_p * (len(words) + 1))(*map(os.fsencode, words)) for words in (argv, env))
        call("posix_spawn", ctypes.byref(pid), file, files, attributes, *arrays)
    finally:
        libc.posix_spawn_file_actions_destroy(files)
    return pid.value
