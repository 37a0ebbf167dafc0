"""Starts a resident when commands follow each other. A single command leaves no process behind.

Commands leave their times in one small file for each user. It is only a hint, so it has no lock: a lost record delays
the start by one command.
"""

import os
import signal
import stat
import struct
import sys
import time

from mesos_actor.apps.resident import address, headroom, peers

REPEATED_WITHIN_S = 10.0
"""The longest time since the previous command's start at which a command starts a resident."""
START_PAUSE_S = 10.0
"""The least time between two starts, which bounds the cost of a resident that cannot live."""
LISTENER = 3
"""The descriptor at which a resident finds its socket."""
PROGRAM = "mesos_actor.apps.resident"
"""The module that a resident's process runs."""

_RECORD = struct.Struct("=16sdd")
"""The end of a socket's name, the time of its last command, and that of its last start."""
_RECORDS = 64


def start_if_repeated(name: bytes, inherited: list[int]) -> None:
    """Note a command that has found no resident at `name`, and start one if that is due. Raises OSError."""
    if _note_command(name) and headroom.has_headroom(headroom.TO_START):
        start(name, inherited)


def start(name: bytes, inherited: list[int]) -> int:
    """Start a resident without our descriptors `inherited`, and return its pid. Raises OSError if the name is taken."""
    listener = peers.new_socket()
    try:
        listener.bind(name)  # of several commands that come at once, only one gets past this

        actions: list[tuple[object, ...]] = [(os.POSIX_SPAWN_CLOSE, number) for number in inherited if number > 2]
        actions.append((os.POSIX_SPAWN_DUP2, listener.fileno(), 0))  # by way of 0, because it may be LISTENER itself
        actions.append((os.POSIX_SPAWN_DUP2, 0, LISTENER))
        actions += [(os.POSIX_SPAWN_OPEN, number, os.devnull, os.O_RDWR, 0) for number in range(3)]

        command = address.interpreter()
        if sys.dont_write_bytecode:
            command.append("-B")
        # Its own group keeps Ctrl-C away. It stays in our session, by which a launcher finds a task's processes.
        return os.posix_spawn(
            sys.executable,
            [*command, "-m", PROGRAM, address.PACKAGE],
            address.startup_variables(),
            file_actions=actions,
            setpgroup=0,
            setsigmask=(),
            setsigdef=signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP},
        )
    finally:
        listener.close()


def _note_command(name: bytes) -> bool:
    """Record a command, and return whether a start is due. Raises OSError."""
    key = name[-16:]
    offset_bytes = int(key, 16) % _RECORDS * _RECORD.size
    file = _open_records()
    try:
        record = os.pread(file, _RECORD.size, offset_bytes).ljust(_RECORD.size, b"\0")
        recorded_key, last_command_s, last_start_s = _RECORD.unpack(record)
        if recorded_key != key:
            last_command_s = last_start_s = 0.0

        now_s = time.time()
        is_repeated = abs(now_s - last_command_s) <= REPEATED_WITHIN_S  # the clock may have been set back
        is_due: bool = is_repeated and abs(now_s - last_start_s) >= START_PAUSE_S
        os.pwrite(file, _RECORD.pack(key, now_s, now_s if is_due else last_start_s), offset_bytes)
        return is_due
    finally:
        os.close(file)


def _open_records() -> int:
    """Open the file of commands' times. Raises OSError, also if somebody else has put something in the file's place."""
    directory = os.environ.get("XDG_RUNTIME_DIR", "")
    if not os.access(directory, os.W_OK):  # `su` and batch jobs inherit one that is another's, or absent
        directory = "/tmp"

    path = f"{directory}/.mesos-actor-commands-{os.geteuid()}"
    file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)
    found = os.fstat(file)
    if not stat.S_ISREG(found.st_mode) or found.st_uid != os.geteuid() or found.st_nlink != 1:
        os.close(file)
        raise PermissionError(f"{path} is not ours")
    return file
