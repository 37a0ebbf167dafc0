"""Gives the launcher's child a pseudo-terminal. The child forks, and the parent stays behind as the terminal's relay.

The relay appends the terminal's output to the file `stdout`, copies a pipe to the terminal's input, and exits with the
command's status. It needs neither the agent nor the launcher. To attach a client, the agent opens the relay's
descriptors INPUT and TERMINAL through /proc. Its loop is in wait_loops.py. Standard library only.
"""

import fcntl
import os
import signal
import termios

from mesos_actor.isolation.confinement.namespaces import close_all_but
from mesos_actor.isolation.confinement.wait_loops import FAILED, INPUT, OUTPUT, TERMINAL, run_relay
from mesos_actor.runtime.system import syscalls as linux_calls

FIRST_WINDOW = (24, 80)
"""The initial size of a terminal, in rows and columns."""


def start_relay(forwards_sigterm: bool) -> None:
    """Return in a new session leader whose standard streams are a new terminal. Raises OSError.

    `forwards_sigterm` is for a container with a stop signal, where the launcher signals only the relay.
    """
    master, terminal = os.openpty()
    termios.tcsetwinsize(terminal, FIRST_WINDOW)
    os.fchown(terminal, os.fstat(OUTPUT).st_uid, -1)
    # The launcher signals the whole process tree, and the relay must outlast the command.
    ignored = signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP, signal.SIGCHLD}
    signal.pthread_sigmask(signal.SIG_BLOCK, ignored)
    if command := os.fork():
        try:
            for number in ignored:
                signal.signal(number, signal.SIG_IGN)
            os.dup2(terminal, TERMINAL)
            # Also open for writing, so that the pipe does not end when a client detaches.
            os.dup2(os.open(f"/proc/self/fd/{os.pipe()[0]}", os.O_RDWR), INPUT)
            linux_calls.set_name("mesos-terminal")
            linux_calls.set_capabilities(0, 0, 0)
            close_all_but(master)
            run_relay(master, command, forwards_sigterm)
        finally:
            os._exit(FAILED)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os.setsid()
    for descriptor in range(3):
        os.dup2(terminal, descriptor)


def take_control() -> None:
    """Make standard input the controlling terminal of this session leader. Raises OSError."""
    fcntl.ioctl(0, termios.TIOCSCTTY, 0)
