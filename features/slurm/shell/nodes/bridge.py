"""The bridge that connects `srun` to a keeper, the process that runs its command on a node. The node starts a keeper
for each new name, and an exec session copies the bytes.

A keeper's socket stays in the folder until `srun` closes the link, so that its command cannot start twice.
"""

from __future__ import annotations

__lazy_modules__ = ["mesos_actor.runtime.system.portable_calls"]  # only a node needs it, and no command

import contextlib
import os
import socket
import sys
import threading
import time
from collections.abc import Iterator

from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.runtime.system.portable_calls import spawn_in_session

NAME = "MESOS_ACTOR_SLURM_KEEPER"
"""The variable with the name of the keeper's socket."""
NO_KEEPERS = 3
"""The bridge's exit status for `NoKeepers`."""
KEEPER_GONE = 4
"""The bridge's exit status for `KeeperGone`."""
PIECE_BYTES = 64 << 10
"""The size of one read."""
POLL_INTERVAL_S = 0.01
"""The interval at which the bridge checks whether a new job's node is ready."""
REQUEST_TIMEOUT_S = 5
"""How long the node waits for a connection to name its keeper."""
_NODE_SOCKET = "keepers"


class NoKeepers(MesosActorError):
    """The error for a job that is plain: it has no process of ours on this node that could start a keeper for
    `srun`.
    """


class KeeperGone(MesosActorError):
    """The error for a keeper that has ended, although `srun` has not closed its link."""


@contextlib.contextmanager
def _address_of(name: str) -> Iterator[str]:
    """The address of a socket has at most 107 bytes, which the path of a sandbox exceeds."""
    folder = os.open(sandbox.path_of(""), os.O_PATH)
    try:
        yield f"/proc/self/fd/{folder}/{name}"
    finally:
        os.close(folder)


def _listen(name: str) -> socket.socket:
    listener = socket.socket(socket.AF_UNIX)
    with _address_of(name) as address:
        listener.bind(address)
        os.chmod(address, 0o600)  # whatever the job's umask is: whoever connects runs commands
    listener.listen(socket.SOMAXCONN)
    return listener


def _connect(name: str) -> socket.socket:
    with socket.socket(socket.AF_UNIX) as connection, _address_of(name) as address:
        connection.connect(address)
        return connection.dup()


class Keepers:
    """The server on a job's node that starts a keeper process for each command of `srun`. Create it before the node's
    FIFO, by which `connect` tells that the node is ready.
    """

    def __init__(self) -> None:
        self.listener = _listen(_NODE_SOCKET)
        self._pids: set[int] = set()

    def serve_request(self) -> None:
        """Start the keeper that the next connection names, unless that was done before. Answers with any error."""
        connection, _ = self.listener.accept()
        connection.settimeout(REQUEST_TIMEOUT_S)
        with connection, contextlib.suppress(ConnectionError, TimeoutError):  # srun tries again
            name = os.fsdecode(connection.recv(PIECE_BYTES))
            try:
                self._start(name)
            except OSError as error:
                connection.sendall(os.fsencode(str(error)))

    def _start(self, name: str) -> None:
        if os.path.exists(sandbox.path_of(name)):
            return

        argv = [sys.executable, "-E", "-P", "-m", "mesos_actor.slurm", "keeper"]
        with _listen(name) as listener:
            as_input = (os.POSIX_SPAWN_DUP2, listener.fileno(), 0)
            self._pids.add(spawn_in_session(sys.executable, argv, os.environ | {NAME: name}, [as_input]))

    def reap(self) -> int:
        """Forget the keepers that have ended, and return how many are left."""
        self._pids = {pid for pid in self._pids if not os.waitpid(pid, os.WNOHANG)[0]}
        return len(self._pids)


def connect(name: str) -> socket.socket:
    """Return a connection to a keeper on this node, which is started if it is new. Raises NoKeepers, KeeperGone,
    MesosActorError if it cannot be started, and OSError."""
    while not any(os.path.exists(sandbox.path_of(sign)) for sign in ("control", sandbox.PLAIN_WRAPPER)):
        time.sleep(POLL_INTERVAL_S)  # the job has only just started
    if not os.path.exists(sandbox.path_of(_NODE_SOCKET)):
        raise NoKeepers

    if not os.path.exists(sandbox.path_of(name)):
        with _connect(_NODE_SOCKET) as node:
            node.sendall(name.encode())
            error = node.recv(PIECE_BYTES)
        if error:
            raise MesosActorError(os.fsdecode(error))

    try:
        return _connect(name)
    except ConnectionRefusedError:
        raise KeeperGone from None


def _copy_input(keeper: socket.socket) -> None:
    with contextlib.suppress(ConnectionError):  # the other thread sees that too
        while data := os.read(0, PIECE_BYTES):
            keeper.sendall(data)


def main() -> int:
    """In an exec session: connect our input and output to a keeper, until that hangs up."""
    try:
        keeper = connect(os.environ[NAME])
    except NoKeepers:
        return NO_KEEPERS
    except KeeperGone:
        return KEEPER_GONE

    threading.Thread(target=_copy_input, args=(keeper,), daemon=True).start()
    with contextlib.suppress(ConnectionResetError):
        while data := keeper.recv(PIECE_BYTES):
            sys.stdout.buffer.write(data)
            sys.stdout.buffer.flush()
    return 0
