"""Forwards what calls and actors print to the user's program. The output stays in their worker's sandbox too, where
`mesos-actor logs` reads it.
"""

import contextlib
import io
import sys
from collections import deque
from pathlib import Path

MAX_READ_BYTES = 64 << 10
"""Limit on what is forwarded of one stream at a time."""
NOTICE = "note from a worker: "
"""The start of a line that each worker of a program may print, and that the user sees once."""
MAX_NOTICES = 1_000
"""Limit on the notices that a program remembers."""
_shown: deque[str] = deque(maxlen=MAX_NOTICES)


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
        except FileNotFoundError, PermissionError:  # the work has taken it away
            return b""
        self._offsets[stream] = end
        return b"[%d bytes left out; see mesos-actor logs]\n%b" % (start - offset, data) if start > offset else data


def show(origin: str, stdout: bytes, stderr: bytes) -> None:
    """Print each line after its origin, to the streams of the moment: notebooks replace them."""
    for stream, data in ((sys.stdout, stdout), (sys.stderr, stderr)):
        lines = filter(_is_news, data.decode(errors="replace").splitlines())
        text = "".join(f"({origin}) {line}\n" for line in lines)
        with contextlib.suppress(OSError, ValueError):  # a closed stream must not end the calls
            print(text, end="", file=stream, flush=True)


def _is_news(line: str) -> bool:
    if not line.startswith(NOTICE):
        return True
    is_new = line not in _shown
    if is_new:
        _shown.append(line)
    return is_new


def notify(text: str) -> None:
    """Tell the user something from a worker. The same text from other workers is not shown again."""
    print(NOTICE + text, file=sys.stderr, flush=True)


def print_by_line() -> None:
    """Write each line at once and in one piece. Unbuffered, as in other tasks, `print` writes each word by itself, and
    the lines of a worker's processes would mix."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(line_buffering=True, write_through=False)
