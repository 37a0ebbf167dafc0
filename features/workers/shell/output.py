"""Forwards what calls and actors print to the user's program. The output stays in their worker's sandbox too, where
`mesos-actor logs` reads it.
"""

from __future__ import annotations

import contextlib
import io
import re
import sys
from pathlib import Path

MAX_READ_BYTES = 64 << 10
"""Limit on what is forwarded of one stream at a time."""
NO_CWD = "actors run in a sandbox on hosts that cannot enter your directory"
"""The start of the line that a worker of actors writes to its stderr if it cannot enter the program's working
directory.
"""


class OutputTail:
    """Follows a sandbox's stdout and stderr. Reading the files costs the work nothing, and includes its children."""

    def __init__(self, sandbox: Path) -> None:
        self._paths = (sandbox / "stdout", sandbox / "stderr")
        self._offsets = [0, 0]

    def read(self) -> tuple[bytes, bytes]:
        """Return what is new in stdout and in stderr; of a flood, only the end."""
        return self._read(0), self._read(1)

    def _read(self, stream: int) -> bytes:
        try:
            if self._paths[stream].stat().st_size == self._offsets[stream]:
                return b""
            with self._paths[stream].open("rb") as file:
                end = file.seek(0, io.SEEK_END)
                offset = self._offsets[stream] if self._offsets[stream] <= end else 0  # it was truncated
                start = file.seek(max(offset, end - MAX_READ_BYTES))
                data = file.read(end - start)
        except (FileNotFoundError, PermissionError):  # the work has taken it away
            return b""
        self._offsets[stream] = end
        return b"[%d bytes left out; see mesos-actor logs]\n%b" % (start - offset, data) if start > offset else data


def show(origin: str, stdout: bytes, stderr: bytes) -> None:
    """Print each line after its origin, to the streams of the moment: notebooks replace them."""
    for stream, data in ((sys.stdout, stdout), (sys.stderr, stderr)):
        text = "".join(f"({origin}) {line}\n" for line in data.decode(errors="replace").splitlines())
        with contextlib.suppress(OSError, ValueError):  # a closed stream must not end the calls
            print(text, end="", file=stream, flush=True)


class ActorOutput:
    """A printer of actors' output in the user's program. Of the workers' NO_CWD lines, it shows only the first."""

    def __init__(self) -> None:
        self._has_told = False

    def __call__(self, origin: str, stdout: bytes, stderr: bytes) -> None:
        rest, count = re.subn(f"(?m)^{NO_CWD}.*\n".encode(), b"", stderr)
        show(origin, stdout, rest if self._has_told else stderr)
        self._has_told |= count > 0


def print_by_line() -> None:
    """Write each line at once and in one piece. Unbuffered, as in other tasks, `print` writes each word by itself, and
    the lines of a worker's processes would mix."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(line_buffering=True, write_through=False)
