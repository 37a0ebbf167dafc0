"""Handles standard input, output and error that are closed, full, or have no reader.

If descriptor 0, 1 or 2 is closed, the next file or socket opened would take its number and receive printed output.
"""

import codecs
import contextlib
import io
import os
import sys
lazy from typing import IO, Any

lazy from mesos_actor.runtime.escaping import escaped

MAX_SHOWN_BYTES = 200
"""The longest unwritten line that the error message repeats: the line may be an id."""
ESCAPING = "mesos-actor-escaping"
"""The name of the error handler of standard output, for text that the locale's encoding lacks."""


class OutputLost(Exception):
    """The error for standard output that cannot be written. Not an OSError, which libraries in the call stack would
    handle themselves.
    """

    def __init__(self, error: OSError, data: bytes) -> None:
        line = data.decode(errors="replace").strip()
        is_short = bool(line) and len(data) <= MAX_SHOWN_BYTES and line.isprintable()
        text = f"standard output: {error.strerror}"
        super().__init__(f"{text}; it was to say: {line}" if is_short else text)
        #: The reader has exited (`| head`), which is not a failure.
        self.is_unread = isinstance(error, BrokenPipeError)

    def tell(self) -> int:
        """Report the error in one line on standard error and discard later output. Returns the exit status for a
        command that has no other error."""
        silence(sys.stdout)
        if not self.is_unread:
            complain(f"mesos-actor: {self}")
        return 0 if self.is_unread else 1


class _Output(io.FileIO):
    """Descriptor 1, whose errors are OutputLost."""

    def write(self, data: Any) -> int:
        try:
            return super().write(data)
        except OSError as error:
            raise OutputLost(error, bytes(data[: MAX_SHOWN_BYTES + 1])) from None


def _escape_character(error: Any) -> tuple[str | bytes, int]:
    """Write the undecodable bytes of an argument or a file's name as they came, and escape any other character."""
    try:
        return codecs.lookup_error("surrogateescape")(error)
    except UnicodeError:
        return codecs.backslashreplace_errors(error)


def prepare() -> None:
    """Make the three standard streams safe to use. Call once, before opening anything."""
    for number in range(3):
        try:
            os.fstat(number)
        except OSError:
            # Open in the wrong direction, as libc does for setuid programs, so each use fails as if it were closed.
            os.set_inheritable(os.open(os.devnull, os.O_WRONLY if number == 0 else os.O_RDONLY), True)
    codecs.register_error(ESCAPING, _escape_character)
    before: Any = sys.stdout
    sys.stdout = io.TextIOWrapper(
        io.BufferedWriter(_Output(1, "w", closefd=False)),
        encoding=before.encoding if before else None,
        errors=ESCAPING,
        line_buffering=before is not None and bool(before.line_buffering),
        write_through=before is not None and bool(before.write_through),
    )
    if sys.stdin is None:
        sys.stdin = os.fdopen(0, closefd=False)
    if sys.stderr is None:
        sys.stderr = os.fdopen(2, "w", closefd=False)


def guard_terminals() -> None:
    """Escape the control sequences in all text that is printed to a terminal, since names, items and messages come from
    other users. Call this once in a command. Our own sequences, other than colours, go to the streams' `buffer`."""
    for stream in (sys.stdout, sys.stderr):
        if stream is not None and stream.isatty():
            _guard(stream)


def _guard(stream: Any) -> None:
    write = stream.write

    def write_escaped(text: str) -> int:
        write(escaped(text))
        return len(text)

    stream.write = write_escaped


def complain(text: str) -> None:
    """Print a line on standard error. If that is closed or full, the line is dropped."""
    try:
        print(text, file=sys.stderr, flush=True)
    except OSError:
        silence(sys.stderr)


def say(text: str) -> None:
    """Print and flush a line. A failure is reported on standard error and is not fatal."""
    try:
        print(text, flush=True)
    except OutputLost as lost:
        lost.tell()


def silence(stream: IO[Any]) -> None:
    """Discard buffered and future output of `stream`. Otherwise the interpreter would flush it again at exit, print an
    error, and change the exit status."""
    with contextlib.suppress(OSError, ValueError):
        null = os.open(os.devnull, os.O_WRONLY)
        os.dup2(null, stream.fileno())
        os.close(null)


_front_pids: list[int] = []


def adopt_from(pid: int) -> None:
    """Note that our streams are those of another process, for which this one runs the command."""
    _front_pids[:] = [pid]


def owner_pid() -> int:
    """Return the process that the user has started with our streams."""
    return _front_pids[0] if _front_pids else os.getpid()
