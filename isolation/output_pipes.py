"""Pipes in front of the files that take a command's output. Standard library only: the launcher imports this.

A command that opens /dev/stderr for writing would empty a file, and cannot empty a pipe. These pipes are for a process
that waits for the command anyway, and copies meanwhile. Other tasks get a relay (launcher/output_relay.py).
"""

import os
import stat
from collections.abc import Container
from typing import NamedTuple

PIPE_READ_BYTES = 64 << 10
"""The size of one read from a pipe."""
MAX_LAST_READS = 256
"""The most reads that empty a pipe, to which a process that was left behind may write for ever."""


class Pipe(NamedTuple):
    """A pipe, and the file to which its content is copied."""

    file: int
    about: os.stat_result
    reader: int
    writer: int
    """Kept open, so that the pipe never ends."""


class OutputPipes:
    """The pipes of one command after another."""

    def __init__(self) -> None:
        self.pipes: list[Pipe] = []
        self._loss = ""

    @property
    def readers(self) -> list[int]:
        """The descriptors to wait for before `copy`."""
        return [pipe.reader for pipe in self.pipes]

    def writer_for(self, file: int) -> int:
        """Return the descriptor that a command gets in place of `file`. Streams that go to one file share a pipe, which
        keeps their order. Raises OSError."""
        about = os.fstat(file)
        if not stat.S_ISREG(about.st_mode):
            return file
        for pipe in self.pipes:
            if os.path.samestat(pipe.about, about):
                return pipe.writer

        reader, writer = os.pipe()
        os.set_blocking(reader, False)
        os.fchmod(writer, 0o666)  # every user of the container may open /dev/stdout
        self.pipes.append(Pipe(os.dup(file), about, reader, writer))
        return writer

    def insert(self) -> None:
        """Replace our standard output and error by pipes, for the command to inherit. Raises OSError."""
        for stream in (1, 2):
            os.dup2(self.writer_for(stream), stream)

    def copy(self, ready: Container[int]) -> None:
        """Copy a piece of each pipe that is among the descriptors `ready`."""
        for pipe in self.pipes:
            if pipe.reader in ready:
                self.copy_piece(pipe)

    def copy_piece(self, pipe: Pipe) -> bool:
        """Copy one read's worth, and return whether the pipe had any output."""
        try:
            data = rest = os.read(pipe.reader, PIPE_READ_BYTES)
        except BlockingIOError:
            return False

        try:
            while rest:
                rest = rest[os.write(pipe.file, rest) :]
        except OSError as error:
            self._on_loss(error)
        return bool(data)

    def _on_loss(self, error: OSError) -> None:
        self._loss = error.strerror or "it cannot be written"

    def copy_rest(self) -> None:
        """Copy what the pipes hold."""
        for pipe in self.pipes:
            for _ in range(MAX_LAST_READS):
                if not self.copy_piece(pipe):
                    break

    def finish(self) -> str:
        """Copy the rest, and close the pipes. Returns why some output could not be written, if so."""
        self.copy_rest()
        while self.pipes:
            file, _, reader, writer = self.pipes.pop()
            os.close(reader)
            os.close(writer)
            try:
                os.close(file)
            except OSError as error:  # NFS tells of a full disk only now
                self._on_loss(error)
        loss = self._loss
        self._loss = ""
        return loss
