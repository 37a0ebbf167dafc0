"""Offers PMI to a rank of a gang: leaves a server beside its command, and then becomes that command.

So the command stays the task's main process, with its own signals and exit status. Each rank has a container of its
own, and is therefore a node of its own. The last rank has the hub, because the port of rank 0 is PyTorch's.
"""

# Each rank starts an interpreter for this module, whose imports are most of a short gang's cost. So until a rank uses
# MPI, it makes do with the C modules behind `signal`, `socket` and `threading`.

import _socket
import _thread
import os
import select
import sys
lazy import contextlib
lazy from collections.abc import Mapping
lazy from typing import NoReturn

from mesos_actor.features.pmi.shell.endpoints import Endpoints
from mesos_actor.features.pmi.world import World
from mesos_actor.isolation.launcher.execute import execute
from mesos_actor.isolation.launcher.process_names import PMI_SERVER_NAME
from mesos_actor.protocol import environment
from mesos_actor.runtime.system.portable_calls import pidfd_open, pidfd_send_signal

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal

TERM_AFTER_S = 5
"""The delay from an abort to the SIGTERM for the rank's command. Usually the gang is stopped before, and so its report
names the rank that has failed first.
"""
KILL_AFTER_S = 30
"""The further delay from that SIGTERM after an abort to SIGKILL."""


def read_world(env: Mapping[str, str]) -> World:
    """Return the world of the rank with these variables."""
    addresses = env[environment.GANG_HOSTS].split(",")
    last_port = env.get(environment.GANG_PORTS, "0").rpartition(",")[2]
    name, _, key = env[environment.GANG_KEY].partition(":")

    # PMIx takes nodes of one name for one node, so only this rank bears the name of its host.
    hosts = [f"rank-{rank}" for rank in range(len(addresses))]
    hosts[int(env[environment.GANG_RANK])] = _socket.gethostname()
    return World(name, key, hosts, [1] * len(hosts), addresses[-1], int(last_port))


def run_rank(file: str, argv: list[str]) -> NoReturn:
    """Execute the program `file` as a rank."""
    env = _read_original_environment()
    try:
        env = _start_server(env)
    except OSError as error:
        sys.exit(f"cannot offer MPI to this rank: {error}; if it needs none, set {environment.MPI}=none")
    del env[environment.GANG_KEY]

    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and the command would inherit that
        signal.signal(number, signal.SIG_DFL)
    try:
        execute(file, argv, env)
    except OSError as error:
        print(f"cannot execute {file!r}, or its interpreter: {error.strerror}", file=sys.stderr)
        sys.exit(127)


def _read_original_environment() -> dict[str, str]:
    """`os.environ` may have an LC_CTYPE that Python has added."""
    with open("/proc/self/environ", "rb") as file:
        entries = [entry.partition("=") for entry in os.fsdecode(file.read()).split("\0") if entry]
    return {name: value for name, _, value in entries}


def _start_server(env: dict[str, str]) -> dict[str, str]:
    """Return the rank's variables. Raises OSError."""
    rank = int(env[environment.GANG_RANK])
    endpoints = Endpoints(read_world(env), node=rank)
    descriptor = endpoints.open_rank(rank)
    command = _Command()

    # By a second fork the server is no child of the command, which may wait for all of its children.
    child = os.fork()
    if child == 0:
        with open("/proc/self/comm", "wb") as name:  # or the task's end would warn of a process that was left behind
            name.write(PMI_SERVER_NAME.encode())
        if os.fork() == 0:
            os.close(descriptor)
            _serve(endpoints, env, command)
        os._exit(0)
    if os.waitpid(child, 0)[1]:
        sys.exit(1)  # the child has said why

    os.set_inheritable(descriptor, True)
    return endpoints.add_variables(env, rank, descriptor)


def _serve(endpoints: Endpoints, env: Mapping[str, str], command: _Command) -> None:
    # Signals to the task are for the command, which may need us during its grace period.
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    null = os.open(os.devnull, os.O_RDWR)
    os.dup2(null, 0)
    os.dup2(null, 1)

    def stop_with_command() -> None:
        command.wait(limit_s=None)
        endpoints.report_exit(endpoints.node, status=0)
        endpoints.stop()

    def abort(_status: int, reason: str) -> None:
        print(f"mesos-actor: {reason}", file=sys.stderr, flush=True)
        _thread.start_new_thread(command.end, ())

    _thread.start_new_thread(stop_with_command, ())
    endpoints.serve(env, abort, has_hub=endpoints.node == endpoints.world.size - 1)


class _Command:
    """The process that creates this, as its server sees it."""

    def __init__(self) -> None:
        self._pidfd = pidfd_open(os.getpid())

    def wait(self, limit_s: float | None) -> bool:
        """Return whether it has ended."""
        readable, _, _ = select.select([self._pidfd], [], [], limit_s)
        return bool(readable)

    def end(self) -> None:
        """End it, unless it does so by itself."""
        for delay_s, number in ((TERM_AFTER_S, signal.SIGTERM), (KILL_AFTER_S, signal.SIGKILL)):
            if not self.wait(delay_s):
                with contextlib.suppress(ProcessLookupError):
                    pidfd_send_signal(self._pidfd, number)
