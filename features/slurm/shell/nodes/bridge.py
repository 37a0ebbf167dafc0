"""The bridge that connects `srun` to a keeper, the process that runs its command on a node. The node starts a keeper
for each new name, and an exec session copies the bytes.

A keeper's socket stays in the folder until `srun` closes the link, so that its command cannot start twice.
"""

import contextlib
import os
import socket
import sys
import threading
import time
from collections.abc import Iterator

from mesos_actor.features.slurm.link import Frame, FrameDecoder, Kind
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.protocol.errors import MesosActorError

NAME = "MESOS_ACTOR_SLURM_KEEPER"
"""The variable with the name of the keeper's socket."""
LASTS = "MESOS_ACTOR_SLURM_BRIDGE_LASTS"
"""The variable that asks a bridge to serve further keepers after the first."""
STEP_SERVER = "server"
"""The name under which the node starts its step server (steps/server.py) in place of a keeper."""
NO_KEEPERS = 3
"""The bridge's exit status for `NoKeepers`."""
KEEPER_GONE = 4
"""The bridge's exit status for `KeeperGone`."""
PIECE_BYTES = 64 << 10
"""The size of one read."""
POLL_INTERVAL_S = 0.01
"""The interval at which the bridge checks whether a new job's node is ready."""
NODE_SOCKET = "keepers"
"""The name of the socket at which the node starts keepers."""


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


def listen(name: str) -> socket.socket:
    """Return a new listening socket in the job's folder. Raises OSError."""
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


def connect(name: str) -> socket.socket:
    """Return a connection to a keeper on this node, which is started if it is new. Raises NoKeepers, KeeperGone,
    MesosActorError if it cannot be started, and OSError."""
    while not any(os.path.exists(sandbox.path_of(sign)) for sign in ("control", sandbox.PLAIN_WRAPPER)):
        time.sleep(POLL_INTERVAL_S)  # the job has only just started
    if not os.path.exists(sandbox.path_of(NODE_SOCKET)):
        raise NoKeepers

    if not os.path.exists(sandbox.path_of(name)):
        with _connect(NODE_SOCKET) as node:
            node.sendall(name.encode())
            error = node.recv(PIECE_BYTES)
        if error:
            raise MesosActorError(os.fsdecode(error))

    try:
        return _connect(name)
    except ConnectionRefusedError:
        raise KeeperGone from None


def _read_frames() -> Iterator[Frame]:
    decoder = FrameDecoder()
    while data := os.read(0, PIECE_BYTES):
        yield from decoder.feed(data)


def _copy_input(frames: Iterator[Frame], keeper: socket.socket, has_closed: threading.Event) -> None:
    with contextlib.suppress(OSError):  # the other thread sees the keeper's end too
        for frame in frames:
            if frame.kind == Kind.CLOSE:
                has_closed.set()
            keeper.sendall(frame.encode())
            if has_closed.is_set():
                return


def _write_frames(frames: list[Frame]) -> None:
    sys.stdout.buffer.write(b"".join(frame.encode() for frame in frames))
    sys.stdout.buffer.flush()


def _serve(name: str, frames: Iterator[Frame]) -> bool:
    """Copy frames until the keeper hangs up, and return whether its link was closed. Raises as `connect` does."""
    has_closed = threading.Event()
    decoder = FrameDecoder()  # a keeper may hang up within a frame, which must not run into the next
    with connect(name) as keeper:
        copier = threading.Thread(target=_copy_input, args=(frames, keeper, has_closed), daemon=True)
        copier.start()
        with contextlib.suppress(ConnectionResetError):
            while data := keeper.recv(PIECE_BYTES):
                _write_frames(decoder.feed(data))

        if not has_closed.is_set():
            return False
        copier.join()
        return True


def main() -> int:
    """In an exec session: connect our input and output to a keeper until that hangs up, and with LASTS to the next."""
    name = os.environ[NAME]
    frames = _read_frames()
    try:
        while _serve(name, frames) and LASTS in os.environ:
            _write_frames([Frame(Kind.DETACHED)])
            attach = next(frames, None)
            if attach is None:
                break
            name = attach.data.decode()
    except NoKeepers:
        return NO_KEEPERS
    except KeeperGone:
        return KEEPER_GONE
    return 0
