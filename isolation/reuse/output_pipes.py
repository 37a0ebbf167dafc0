"""The pipes for the output of a reused container's commands, which the runner itself copies to the streams' files.

A relay (launcher/output_relay.py) would cost each task the fork that reuse saves. But the task must outlive its runner.
So the runner leaves the pipes and files as an unread message in a socket, the **escrow**, whose reading end the
launcher has too. If the runner dies, the launcher gives that socket to a relay. It never holds the files itself, since
closing a file on NFS can hang.
"""

import contextlib
import os
import select
import signal
import socket
import struct
from collections.abc import Container

from mesos_actor.isolation.launcher.output_note import note_loss
from mesos_actor.isolation.launcher.process_names import RELAY_NAME
from mesos_actor.isolation.output_pipes import OutputPipes
from mesos_actor.runtime.system import syscalls as linux_calls


class RunnerPipes(OutputPipes):
    """The pipes of a runner. `exits` is readable when a child has ended; SIGCHLD must be blocked."""

    def __init__(self) -> None:
        super().__init__()
        self.sandbox = ""
        """That of the present task, as the runner sees it."""
        self.exits = linux_calls.signal_descriptor(struct.pack("Q", 1 << (signal.SIGCHLD - 1)))
        self._to_escrow, self.escrow = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.descriptors = (self.exits, self._to_escrow.fileno(), self.escrow.fileno())

    def insert(self) -> None:
        super().insert()
        if self.pipes:
            socket.send_fds(self._to_escrow, [b"f"], [end for pipe in self.pipes for end in (pipe.reader, pipe.file)])

    def _on_loss(self, error: OSError) -> None:
        super()._on_loss(error)
        note_loss(error, self.sandbox)  # the runner does not report every exit itself

    def finish(self) -> str:
        self._empty_escrow()
        return super().finish()

    def _empty_escrow(self) -> None:
        if self.pipes:
            self.escrow.recv(1)  # without space for them, the descriptors are closed

    @property
    def are_in_use(self) -> bool:
        return bool(self.pipes)

    def new_poll(self) -> select.poll:
        """Return a poll for output, and for the end of a child. Pass what it finds to `copy`."""
        poll = select.poll()
        for descriptor in (self.exits, *self.readers):
            poll.register(descriptor, select.POLLIN)
        return poll

    def copy(self, ready: Container[int]) -> None:
        if self.exits in ready:
            signal.sigtimedwait([signal.SIGCHLD], 0)
        super().copy(ready)

    def await_child(self) -> None:
        """Copy output until a child can be waited for."""
        poll = self.new_poll()
        while os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT | os.WNOHANG) is None:
            self.copy(dict(poll.poll()))

    def leave_to_child(self, sandbox: str) -> None:
        """Before the runner's end: copy the rest, and fork a child that goes on until the pipes have no writers. The
        command's other processes may have a grace period."""
        self.copy_rest()
        if not self.pipes:
            return
        self._empty_escrow()

        # From the child's first moment, the launcher must know whose process it is, and that it is one of ours.
        linux_calls.set_name(RELAY_NAME)
        with contextlib.suppress(OSError):  # the child also ends by itself
            os.chdir(sandbox)
        if os.fork():
            return

        try:
            poll = select.poll()
            for pipe in self.pipes:
                os.close(pipe.writer)
                poll.register(pipe.reader, select.POLLIN)
            open_pipes = {pipe.reader: pipe for pipe in self.pipes}
            while open_pipes:
                for reader, events in poll.poll():
                    if not self.copy_piece(open_pipes[reader]) and events & select.POLLHUP:
                        poll.unregister(reader)
                        del open_pipes[reader]
        finally:
            os._exit(0)
