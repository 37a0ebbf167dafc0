"""The main loops of a container's helper processes (waiter, init and terminal relay), which run once the command is
forked.

namespaces.py describes the waiter and init, and terminal.py the relay. They are forks of the launcher, and can import
nothing any more. The functions here never return, and raise OSError if they cannot go on. Standard library only.
"""

import contextlib
import os
import resource
import select
import signal
import socket
import struct
from collections.abc import Container, Sequence
from typing import NamedTuple, NoReturn

from mesos_actor.isolation.launcher import leftovers
from mesos_actor.isolation.launcher.output_note import add_warning, note_loss
from mesos_actor.isolation.launcher.process_tree import descendants_of
from mesos_actor.isolation.output_pipes import MAX_LAST_READS, PIPE_READ_BYTES
from mesos_actor.runtime.system import syscalls as linux_calls
from mesos_actor.runtime.system.portable_calls import pidfd_open, pidfd_send_signal

FAILED = 127
"""The exit status of a helper that cannot go on."""
PASSED_ON = (
    signal.SIGHUP,
    signal.SIGINT,
    signal.SIGQUIT,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGTERM,
    signal.SIGCONT,
    signal.SIGWINCH,
)
"""The signals that the waiter forwards to the command."""
INPUT, OUTPUT, TERMINAL = range(3)
"""The relay's descriptors of the input pipe, the output file and the command's side of the terminal."""
READ_BYTES = 4_096
"""The size of one read by a terminal's relay."""

KNOWN_TO_INIT = -2
"""The value that replaces the command's pidfd if init runs one command after another, and takes their signals on its
socket.
"""

DESCRIPTOR = struct.Struct("i")
"""The encoding of a descriptor that is passed over a socket."""
STATUS = struct.Struct("i")
"""The encoding of the wait status that init sends to the waiter."""


class OutputPipe(NamedTuple):
    """A pipe for a command's output, which the container's waiter process copies to its descriptor `stream`. It keeps
    `writer` open, so the pipe never ends.
    """

    stream: int
    reader: int
    writer: int
    redirections: int
    """A socket on which the command can send another file for `stream` before its exec."""


class _Output:
    """Writes a command's output, in a helper that ends as the command does and works in its sandbox. The command goes
    on after a write has failed, but does not succeed."""

    def __init__(self) -> None:
        self._loss: OSError | None = None

    def write(self, file: int, data: bytes) -> None:
        try:
            while data:
                data = data[os.write(file, data) :]
        except OSError as error:
            self._loss = error

    def copy(self, pipes: Sequence[OutputPipe], max_reads: int) -> None:
        """Copy what is in the pipes to their streams."""
        for pipe in pipes:
            with contextlib.suppress(BlockingIOError):  # the pipe is empty
                for _ in range(max_reads):
                    self.write(pipe.stream, os.read(pipe.reader, PIPE_READ_BYTES))

    def end_with(self, status: int) -> NoReturn:
        """End with the command's wait status, unless that would hide a loss."""
        if self._loss and not note_loss(self._loss) and not status:
            os._exit(os.EX_IOERR)
        _end_with(status)


def run_init(command: int, waiter: int, sandbox: str) -> NoReturn:
    """Reap until the process `command` has ended, and write its wait status to the socket `waiter`. After a SIGTERM
    from outside the namespace, which must be blocked, also wait for all other processes.
    Otherwise warn of them in `sandbox`."""
    pid = status = 0
    while pid != command:
        pid, status = os.wait()
    os.write(waiter, STATUS.pack(status))
    if is_being_stopped():
        with contextlib.suppress(ChildProcessError):
            while True:
                os.wait()
    warn_of_leftovers(sandbox)
    os._exit(0)  # the kernel then kills all processes in this namespace


def warn_of_leftovers(sandbox: str) -> None:
    """In init, before its exit kills the other processes: name them to the task's readers."""
    # Without a child there is no other process. A full disk must not cost the task its exit status.
    with contextlib.suppress(OSError):
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        has_own_proc = os.readlink("/proc/self") == "1"  # noqa: PTH115
        if sandbox and has_own_proc and (names := leftovers.names_of(descendants_of(1))):
            add_warning(sandbox, leftovers.describe(names))


def is_being_stopped() -> bool:
    """In init: whether a SIGTERM from outside the namespace is pending."""
    term = signal.sigtimedwait([signal.SIGTERM], 0)
    return term is not None and term.si_pid == 0


def run_waiter(
    init: int, from_init: int, command: int, launcher: int, stop_signal: int, pipes: Sequence[OutputPipe]
) -> NoReturn:
    """Forward signals to the pidfd `command` until the process `init` has ended. Then end with the status that it has
    written to the socket `from_init`, or else with its own. PASSED_ON and SIGCHLD must be blocked. With `pipes`,
    the working directory must be the sandbox."""
    os.set_blocking(from_init, False)
    _forbid_core_dump()
    awaited = (*PASSED_ON, signal.SIGCHLD)
    signals = linux_calls.signal_descriptor(struct.pack("Q", sum(1 << number - 1 for number in awaited)))
    poll = select.poll()
    poll.register(signals, select.POLLIN)
    for pipe in pipes:
        os.set_blocking(pipe.reader, False)
        poll.register(pipe.reader, select.POLLIN)
        poll.register(pipe.redirections, select.POLLIN)

    output = _Output()
    while True:
        ready = dict(poll.poll())
        _serve_pipes(pipes, ready, poll, output)
        received = signal.sigtimedwait(awaited, 0) if signals in ready else None
        if received is None:
            continue

        is_stop = received.si_signo == signal.SIGTERM and stop_signal
        if received.si_signo == signal.SIGCHLD:
            pid, status = os.waitpid(init, os.WNOHANG)
            if pid:
                output.copy(pipes, MAX_LAST_READS)
                told = _read(from_init)
                output.end_with(STATUS.unpack(told)[0] if told else status)
        elif is_stop or received.si_pid != launcher:
            _forward(stop_signal if is_stop else received.si_signo, command, from_init)


def _forward(number: int, command: int, to_init: int) -> None:
    with contextlib.suppress(OSError):  # the command has just exited
        if command == KNOWN_TO_INIT:
            os.write(to_init, bytes([number]))
        else:
            pidfd_send_signal(command, number)


def _serve_pipes(pipes: Sequence[OutputPipe], ready: Container[int], poll: select.poll, output: _Output) -> None:
    for pipe in pipes:
        if pipe.reader in ready or pipe.redirections in ready:
            output.copy([pipe], max_reads=1)

        if pipe.redirections in ready:
            poll.unregister(pipe.redirections)
            with socket.socket(fileno=pipe.redirections) as command:  # it waits until this is closed
                for _, _, data in command.recvmsg(1, socket.CMSG_LEN(DESCRIPTOR.size))[1]:
                    os.dup2(DESCRIPTOR.unpack(data)[0], pipe.stream)


def run_relay(master: int, command: int, forwards_sigterm: bool) -> NoReturn:
    """Copy from INPUT to the terminal `master`, and from that to OUTPUT. End as the process `command` does. With
    `forwards_sigterm`, send that signal, which must be blocked, on to it."""
    os.set_blocking(master, False)
    os.set_blocking(INPUT, False)
    _forbid_core_dump()
    signals = linux_calls.signal_descriptor(struct.pack("Q", forwards_sigterm << signal.SIGTERM - 1))
    poll = select.poll()
    output = _Output()
    typed = b""
    for descriptor in (signals, pidfd_open(command)):
        poll.register(descriptor, select.POLLIN)
    while True:
        poll.register(INPUT, 0 if typed else select.POLLIN)
        poll.register(master, select.POLLIN | (select.POLLOUT if typed else 0))
        poll.poll()
        if typed := typed or _read(INPUT):
            with contextlib.suppress(BlockingIOError):
                typed = typed[os.write(master, typed) :]
        _show(master, output)
        if _read(signals):
            os.kill(command, signal.SIGTERM)
        pid, status = os.waitpid(command, os.WNOHANG)
        if pid:
            for _ in range(MAX_LAST_READS):
                if not _show(master, output):
                    break
            output.end_with(status)


def _read(descriptor: int) -> bytes:
    try:
        return os.read(descriptor, READ_BYTES)
    except BlockingIOError:
        return b""


def _show(master: int, output: _Output) -> bool:
    """Copy a piece of the terminal's output. Returns whether there was any."""
    shown = _read(master)
    output.write(OUTPUT, shown)
    return bool(shown)


def _forbid_core_dump() -> None:
    """A helper ends by the command's signal, but its dump would hold the launcher's memory, with others' secrets."""
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))


def _end_with(status: int) -> NoReturn:
    """End this process with the exit code or the signal of a wait status."""
    if (code := os.waitstatus_to_exitcode(status)) >= 0:
        os._exit(code)
    with contextlib.suppress(OSError, ValueError):  # SIGKILL and the C library's own signals have no other action
        signal.signal(-code, signal.SIG_DFL)
    os.kill(os.getpid(), -code)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    os._exit(128 - code)
