"""The program of the helper process that accesses the host's accounts and files for the agent, and its wire format.
Standard library only, so that a helper starts quickly.

Standard input is a socket to the agent. A frame is two lengths, a JSON value and bytes. A request is the name of a
method of `Calls` with its arguments. The reply has `result`, or the `errno` and `text` of an OSError.
"""

import contextlib
import errno
import grp
import json
import os
import pwd
import select
import socket
import struct
import sys
import threading
from collections.abc import Callable
from io import BufferedReader
from typing import Any

from mesos_actor.isolation.host_paths.home_states import find_home_state, find_mount
from mesos_actor.isolation.host_paths.passwd import find_user
from mesos_actor.isolation.host_paths.rights import Hidden, Reader, ReadRules, read_if_regular
from mesos_actor.isolation.inside import real_path

MAX_FRAME_BYTES = 16 << 20
"""The largest frame between the agent and a helper."""
_LENGTHS = struct.Struct("II")
_MAX_SHEBANG_BYTES = 256


def pack_frame(value: object, data: bytes = b"") -> bytes:
    text = json.dumps(value).encode()
    return _LENGTHS.pack(len(text), len(data)) + text + data


def read_frame(receive: Callable[[int], bytes]) -> tuple[Any, bytes]:
    """Read one frame with `receive`, which returns up to so many bytes. Raises OSError, and EOFError at the end."""

    def read(size_bytes: int) -> bytes:
        pieces = []
        while size_bytes:
            piece = receive(size_bytes)
            if not piece:
                raise EOFError
            pieces.append(piece)
            size_bytes -= len(piece)
        return b"".join(pieces)

    text_bytes, data_bytes = _LENGTHS.unpack(read(_LENGTHS.size))
    if text_bytes + data_bytes > MAX_FRAME_BYTES:
        raise OSError(errno.EMSGSIZE, f"an answer has more than {MAX_FRAME_BYTES} bytes")
    value = json.loads(read(text_bytes))
    return value, read(data_bytes)


class Calls:
    """The operations on the host's accounts and files that a helper process performs for the agent. Each method may
    block for any time, and raises OSError.
    """

    def __init__(self, reader: Reader | None) -> None:
        self._reader = reader
        self._files: dict[int, BufferedReader] = {}

    def find_account(self, user: str) -> tuple[str, int, int, list[int], str, str] | None:
        """The name, user id, group id, groups, home and shell of a user, given by name or number; None if unknown."""
        entry = find_user(user)
        if entry is None:
            return None
        groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
        return entry.pw_name, entry.pw_uid, entry.pw_gid, groups, entry.pw_dir, entry.pw_shell

    def list_ids(self) -> list[int]:
        """The ids of all users and groups that the host lists."""
        return [*(user.pw_uid for user in pwd.getpwall()), *(group.gr_gid for group in grp.getgrall())]

    def find_home_state(self, home: str, user_id: int, seen_on: str) -> str:
        return find_home_state(home, user_id, seen_on)

    def find_mount_point(self, path: str) -> str:
        return find_mount(path).point

    def real_path(self, path: str) -> str:
        return real_path(path)

    def touch(self, path: str) -> str:
        """Return once the file system of `path` has answered. The result is a script's interpreter, or empty."""
        with contextlib.suppress(OSError, ValueError):  # an error is an answer too
            os.statvfs(path)  # unlike a file's attributes, this never comes from a cache
            file = read_if_regular(os.open(path, os.O_PATH)) if os.access(path, os.X_OK) else None
            if file is not None:
                with file:
                    line = file.readline(_MAX_SHEBANG_BYTES)
                words = line[2:].split()
                if line.startswith(b"#!") and words:
                    return os.fsdecode(words[0])
        return ""

    def open(self, path: str, hidden: list[Any] | None, shared_roots: list[str] | None) -> tuple[int, int, int]:
        """Open a file by `ReadRules`. Returns its handle, its size in bytes and its mode."""
        rules = ReadRules(
            self._reader,
            None if hidden is None else tuple(Hidden(*folder) for folder in hidden),
            None if shared_roots is None else tuple(shared_roots),
        )
        file = rules.open(path)
        self._files[file.fileno()] = file
        found = os.fstat(file.fileno())
        return file.fileno(), found.st_size, found.st_mode

    def read(self, handle: int, offset_bytes: int, size_bytes: int) -> bytes:
        return os.pread(self._files[handle].fileno(), size_bytes, offset_bytes)

    def close(self, handle: int) -> None:
        self._files.pop(handle).close()


def _exit_with_agent() -> None:
    """End the helper when the agent goes. Runs on a thread of its own, because the main thread may hang."""
    agent = select.poll()
    agent.register(0, select.POLLRDHUP)
    agent.poll()
    os._exit(0)


def _answer(calls: Calls, name: str, arguments: list[Any]) -> bytes:
    try:
        result = getattr(calls, name)(*arguments)
    except OSError as error:
        return pack_frame({"errno": error.errno, "text": error.strerror or str(error)})
    except ValueError as error:  # a path with a NUL
        return pack_frame({"errno": errno.EINVAL, "text": str(error)})

    if isinstance(result, bytes):
        return pack_frame({"result": None}, result)
    return pack_frame({"result": result})


def main() -> None:
    """Serve the agent. The argument is `Reader.ids` in JSON, or null."""
    threading.Thread(target=_exit_with_agent, daemon=True).start()
    ids = json.loads(sys.argv[1])
    reader = None
    if ids is not None:
        user_id, group_id, groups = ids
        reader = Reader(user_id, groups, group_id)
        if os.geteuid() == 0:
            os.setgroups(groups)
            os.setresgid(group_id, group_id, group_id)
            os.setresuid(user_id, user_id, user_id)

    calls = Calls(reader)
    agent = socket.socket(fileno=0)
    with contextlib.suppress(EOFError, ConnectionError):
        while True:
            (name, *arguments), _ = read_frame(agent.recv)
            agent.sendall(_answer(calls, name, arguments))
