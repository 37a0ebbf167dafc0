"""The code for forking the launcher that the two processes of a reused container, runner and keeper, share."""

import contextlib
import gc
import os
import signal
import socket
from collections.abc import Callable, Iterator

from mesos_actor.isolation.confinement.namespaces import close_all_but
from mesos_actor.isolation.confinement.wait_loops import FAILED
from mesos_actor.isolation.launcher.spawn import RESET_SIGNALS, drop_oom_protection
from mesos_actor.isolation.launcher.wire import pack
from mesos_actor.isolation.reuse.terms import REFUSED
from mesos_actor.runtime.system import syscalls as linux_calls


def fork(serve: Callable[[socket.socket, socket.socket], None], launcher: socket.socket, peer: socket.socket) -> int:
    """Call `serve` in a child that has only these sockets, and blocks all signals. Returns its pid. Raises OSError."""
    parent = os.getpid()
    if pid := os.fork():
        return pid

    try:
        with refusing(launcher):
            gc.freeze()  # the launcher's garbage would close descriptors whose numbers are ours by then
            os.setsid()
            end_with_parent(parent)
            drop_oom_protection()
            linux_calls.prctl(linux_calls.PR_SET_DUMPABLE, 0)

            signal.set_wakeup_fd(-1)
            signal.pthread_sigmask(signal.SIG_SETMASK, signal.valid_signals())
            for number in RESET_SIGNALS:
                signal.signal(number, signal.SIG_DFL)

            nothing = os.open(os.devnull, os.O_RDWR)
            for stream in range(3):
                os.dup2(nothing, stream)
            close_all_but(launcher.fileno(), peer.fileno())
        serve(launcher, peer)
    finally:
        os._exit(FAILED)  # never a success: it becomes the status of a task whose start was not reported


def end_with_parent(parent: int) -> None:
    """Die with the launcher, so that no command starts after its successor has looked for it."""
    linux_calls.prctl(linux_calls.PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent:
        os._exit(FAILED)


@contextlib.contextmanager
def refusing(launcher: socket.socket) -> Iterator[None]:
    """Tell the launcher of an error in steps that come before the start of a command, and raise it."""
    try:
        yield
    except Exception as error:
        launcher.send(pack([REFUSED, repr(error)[:500]]))
        raise
