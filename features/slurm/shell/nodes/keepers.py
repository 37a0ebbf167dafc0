"""Starts the keepers of a job's node, as forks of `node`, and its step server."""

import contextlib
import os
import signal
import socket
import sys
from collections.abc import Callable
from typing import NoReturn

from mesos_actor.features.slurm.shell import sandbox
from mesos_actor.features.slurm.shell.nodes.bridge import NAME, NODE_SOCKET, PIECE_BYTES, STEP_SERVER, listen
from mesos_actor.runtime.system.portable_calls import spawn_in_session
lazy from mesos_actor.features.slurm.shell.nodes import keeper, step
lazy from mesos_actor.isolation.confinement.namespaces import close_from

REQUEST_TIMEOUT_S = 5
"""How long the node waits for a connection to name its keeper."""


class Keepers:
    """The server on a job's node that starts a keeper process for each command of `srun`. Create it before the node's
    FIFO, by which `bridge.connect` tells that the node is ready. `run_program` runs an internal program, and exits.
    """

    def __init__(self, run_program: Callable[[str], object]) -> None:
        self._run_program = run_program
        self.listener = listen(NODE_SOCKET)
        self._pids: set[int] = set()
        self._server_pids: set[int] = set()
        self._installed_ns = _read_installation_time()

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

        with listen(name) as listener:
            if name == STEP_SERVER:
                self._server_pids.add(_spawn(name, listener))
            elif _read_installation_time() == self._installed_ns:
                self._pids.add(_fork(name, listener, self._run_program))
            else:  # after an upgrade, a fork would load new modules beside our old ones
                self._pids.add(_spawn(name, listener))

    def reap(self) -> int:
        """Forget the processes that have ended, and return how many keepers are left."""
        for pids in (self._pids, self._server_pids):
            pids -= {pid for pid in pids if os.waitpid(pid, os.WNOHANG)[0]}
        return len(self._pids)


def _read_installation_time() -> int | None:
    try:
        return os.stat(__file__).st_ctime_ns
    except OSError:
        return None


def _spawn(name: str, listener: socket.socket) -> int:
    argv = [sys.executable, "-E", "-P", "-m", "mesos_actor.slurm", "keeper"]
    as_input = (os.POSIX_SPAWN_DUP2, listener.fileno(), 0)
    return spawn_in_session(sys.executable, argv, os.environ | {NAME: name}, [as_input])


def _fork(name: str, listener: socket.socket, run_program: Callable[[str], object]) -> int:
    _ = step  # resolves the import here, so that all later forks find the module loaded
    pid = keeper.fork_with_default_signals()
    if pid == 0:
        _become_keeper(name, listener, run_program)
    return pid


def _become_keeper(name: str, listener: socket.socket, run_program: Callable[[str], object]) -> NoReturn:
    try:
        os.setsid()
        signal.signal(signal.SIGWINCH, signal.SIG_DFL)
        os.dup2(listener.fileno(), 0)
        close_from(3)
        os.environ[NAME] = name
        run_program("keeper")
    except Exception as error:  # noqa: BLE001 - it must not unwind into the node's code
        sys.excepthook(type(error), error, error.__traceback__)
    finally:
        os._exit(1)
