"""The pipes for the output of a reused container's commands, which the runner itself copies to the streams' files.

A relay (launcher/output_relay.py) would cost each task the fork that reuse saves.
"""

from __future__ import annotations

import os
import select
import signal
import struct
from collections.abc import Container
from typing import NamedTuple

from mesos_actor.isolation.confinement import syscalls as linux_calls
from mesos_actor.isolation.confinement.wait_loops import MAX_LAST_READS, PIPE_READ_BYTES
from mesos_actor.isolation.launcher.leftovers import RELAY_NAME


class _Pipe(NamedTuple):
    file: int
    reader: int
    writer: int
    """Kept open, so that the pipe never ends."""


class OutputPipes:
    """The pipes of one command after another. `exits` is readable when a child has ended; SIGCHLD must be blocked."""

    def __init__(self) -> None:
        self.exits = linux_calls.signal_descriptor(struct.pack("Q", 1 << (signal.SIGCHLD - 1)))
        self._pipes: list[_Pipe] = []
        self._loss = ""

    @property
    def are_in_use(self) -> bool:
        return bool(self._pipes)

    def insert(self) -> None:
        """Replace our standard output and error by pipes, for the command to inherit. Raises OSError."""
        is_one_file = os.path.sameopenfile(1, 2)
        for stream in (1,) if is_one_file else (1, 2):
            reader, writer = os.pipe()
            os.set_blocking(reader, False)
            os.fchmod(writer, 0o666)  # every user of the container may open /dev/stdout
            self._pipes.append(_Pipe(os.dup(stream), reader, writer))
            os.dup2(writer, stream)
        if is_one_file:
            os.dup2(1, 2)

    def new_poll(self) -> select.poll:
        """Return a poll for output, and for the end of a child. Pass what it finds to `copy`."""
        poll = select.poll()
        poll.register(self.exits, select.POLLIN)
        for pipe in self._pipes:
            poll.register(pipe.reader, select.POLLIN)
        return poll

    def copy(self, ready: Container[int]) -> None:
        """Copy a piece of each pipe that is among the descriptors `ready`."""
        if self.exits in ready:
            signal.sigtimedwait([signal.SIGCHLD], 0)
        for pipe in self._pipes:
            if pipe.reader in ready:
                self._copy_piece(pipe)

    def _copy_piece(self, pipe: _Pipe) -> bool:
        """Returns whether the pipe had any output."""
        try:
            data = rest = os.read(pipe.reader, PIPE_READ_BYTES)
        except BlockingIOError:
            return False

        try:
            while rest:
                rest = rest[os.write(pipe.file, rest) :]
        except OSError as error:
            self._loss = error.strerror or "it cannot be written"
        return bool(data)

    def await_child(self) -> None:
        """Copy output until a child can be waited for."""
        poll = self.new_poll()
        while os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT | os.WNOHANG) is None:
            self.copy(dict(poll.poll()))

    def copy_rest(self) -> None:
        """Copy what the pipes hold."""
        for pipe in self._pipes:
            for _ in range(MAX_LAST_READS):
                if not self._copy_piece(pipe):
                    break

    def finish(self) -> str:
        """Copy the rest, and close the pipes. Returns why some output could not be written, if so."""
        self.copy_rest()
        while self._pipes:
            for descriptor in self._pipes.pop():
                os.close(descriptor)
        loss = self._loss
        self._loss = ""
        return loss

    def leave_to_child(self) -> None:
        """Before the runner's end: copy the rest, and fork a child that goes on until the pipes have no writers. The
        command's other processes may have a grace period."""
        self.copy_rest()
        if not self._pipes:
            return
        os.dup2(self._pipes[0].file, 1)  # by this the launcher knows whose process the child is, from its first moment
        if os.fork():
            return

        try:
            linux_calls.set_name(RELAY_NAME)
            poll = select.poll()
            for pipe in self._pipes:
                os.close(pipe.writer)
                poll.register(pipe.reader, select.POLLIN)
            open_pipes = {pipe.reader: pipe for pipe in self._pipes}
            while open_pipes:
                for reader, events in poll.poll():
                    if not self._copy_piece(open_pipes[reader]) and events & select.POLLHUP:
                        poll.unregister(reader)
                        del open_pipes[reader]
        finally:
            os._exit(0)
