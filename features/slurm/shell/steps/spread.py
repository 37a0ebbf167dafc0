"""The side of `srun` in a step that has other nodes than its own: it passes its streams and signals to the node's step
server. server.py has the protocol. Each step loads this anew, so it imports no client and no event loop.
"""

import contextlib
import fcntl
import json
import os
import signal
import socket
import threading
from collections.abc import Callable, Iterator

from mesos_actor.features.slurm.link import Frame, FrameDecoder, Kind
from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.nodes import bridge
from mesos_actor.features.slurm.shell.nodes.step import Step, write_all
from mesos_actor.features.slurm.step_log import TaskExit
from mesos_actor.protocol.errors import MesosActorError

_DESCRIPTORS: dict[int, int] = {Kind.OUTPUT: 1, Kind.ERROR_OUTPUT: 2}


class _Relay:
    """Input and signals each have a thread, so that they get through while the output is blocked."""

    def __init__(self, server: socket.socket, fifo_name: str) -> None:
        self._server = server
        self._fifo_name = fifo_name
        self._sending = threading.Lock()
        self._input_taken = threading.Semaphore(0)
        self._is_output_broken = False

    def run(self, step: Step, report: Callable[[TaskExit], None]) -> int:
        """Return the step's exit status. Raises MesosActorError."""
        self._send(Kind.START, json.dumps(step.pack()).encode())
        for frame in self._receive():
            if frame.kind == Kind.READY:
                self._begin()
            elif frame.kind in _DESCRIPTORS:
                self._write(_DESCRIPTORS[frame.kind], frame.data)
            elif frame.kind == Kind.INPUT_TAKEN:
                self._input_taken.release()
            elif frame.kind == Kind.TASK_EXITS:
                report(TaskExit(*json.loads(frame.data)))
            elif frame.kind == Kind.FAILURE:
                raise MesosActorError(os.fsdecode(frame.data))
            elif frame.kind == Kind.EXIT:
                return 128 + signal.SIGPIPE if self._is_output_broken else int(frame.data)
        raise MesosActorError("the step was ended, because the job's step server on this node has failed or was killed")

    def _begin(self) -> None:
        """Until now there were no tasks, and a signal has simply ended us."""
        requests = sandbox.listen(self._fifo_name, (*sandbox.FORWARDED, sandbox.ABORT))
        self._send(Kind.READY)
        threading.Thread(target=self._copy_requests, args=(requests,), daemon=True).start()
        threading.Thread(target=self._copy_input, daemon=True).start()

    def _receive(self) -> Iterator[Frame]:
        decoder = FrameDecoder()
        with contextlib.suppress(ConnectionError):
            while data := self._server.recv(bridge.PIECE_BYTES):
                yield from decoder.feed(data)

    def _send(self, kind: Kind, data: bytes = b"") -> None:
        with self._sending, contextlib.suppress(OSError):  # `run` sees the end of the connection too
            self._server.sendall(Frame(kind, data).encode())

    def _write(self, descriptor: int, data: bytes) -> None:
        try:
            write_all(descriptor, data)
        except BrokenPipeError:
            self._is_output_broken = True
            self._send(Kind.SIGNAL, bytes([sandbox.ABORT]))
        except OSError as error:
            raise MesosActorError(f"the step's output cannot be written: {error.strerror}") from None

    def _copy_requests(self, requests: int) -> None:
        while True:
            self._send(Kind.SIGNAL, os.read(requests, 256))

    def _copy_input(self) -> None:
        with contextlib.suppress(OSError):  # an input that cannot be read has ended
            while data := os.read(0, bridge.PIECE_BYTES):
                self._send(Kind.INPUT, data)
                self._input_taken.acquire()
        self._send(Kind.INPUT)


def _connect() -> socket.socket:
    """Connect to the step server, which is started if there is none, or if the last one was killed."""
    with open(sandbox.path_of(f"{bridge.STEP_SERVER}.lock"), "wb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)  # or we might remove the socket of a server that another step has just started
        try:
            return bridge.connect(bridge.STEP_SERVER)
        except bridge.KeeperGone:
            os.unlink(sandbox.path_of(bridge.STEP_SERVER))
            return bridge.connect(bridge.STEP_SERVER)


def run_on_nodes(step: Step, report: Callable[[TaskExit], None]) -> int:
    """Run a step from inside its job, and return the highest exit status. `report` gets the exit of each task.
    Raises MesosActorError and OSError."""
    fifo_name = f"srun-{step.number}"
    fifo = sandbox.fifo(fifo_name)
    try:
        with open(fifo, "r+b", buffering=0), _connect() as server:  # the open FIFO holds early requests of `scancel`
            return _Relay(server, fifo_name).run(step, report)
    finally:
        os.unlink(fifo)
