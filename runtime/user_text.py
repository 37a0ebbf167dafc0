"""Reads the text that a user has saved or piped in: job files, settings, lists, requirements and secrets.

The text is UTF-8, unless a byte order mark says UTF-16, as in the files that PowerShell writes. No encoding is guessed,
and the locale plays no part. Lines may end with LF, CRLF or CR.
"""

import io
import os
import sys
from collections.abc import Iterator
from typing import IO

lazy import webencodings

from mesos_actor.protocol.errors import InvalidInput

MAX_FILE_BYTES = 16 << 20
"""The largest text, unless its kind has a lower limit."""
STANDARD_INPUT = "-"
"""The argument that stands for standard input in place of a file."""
_PIECE_BYTES = 8 << 10


def decode_text(data: bytes, name: str) -> str:
    """Return the text in `data`, with LF as the end of each line. Raises InvalidInput, which begins with `name` and
    shows nothing of the content."""
    try:
        text, _ = webencodings.decode(data, webencodings.UTF8, errors="strict")
    except UnicodeDecodeError as error:
        before = _with_plain_newlines(error.object[: error.start].decode(error.encoding))
        number = before.count("\n") + 1
        raise InvalidInput(f"{name}:{number}: is not UTF-8 text; save it as UTF-8") from None
    return _with_plain_newlines(text)


def read_text(path: str | os.PathLike[str], max_bytes: int = MAX_FILE_BYTES) -> str:
    """Return the text of a file. Raises InvalidInput, which begins with the path."""
    try:
        with open(path, "rb") as file:
            return _read_stream(file, str(path), max_bytes)
    except OSError as error:
        raise InvalidInput(f"{path}: {error.strerror}; name a file of this host that you can read") from None
    except ValueError:
        raise InvalidInput(f"{str(path)!r} cannot be the name of a file; correct it") from None


def read_argument(argument: str | os.PathLike[str]) -> str:
    """Like `read_text`, but `-` is standard input."""
    if str(argument) != STANDARD_INPUT:
        return read_text(argument)
    try:
        return _read_stream(sys.stdin.buffer, name_of(argument), MAX_FILE_BYTES)
    except OSError as error:
        raise InvalidInput(f"standard input: {error.strerror}; redirect it from a file or a pipe") from None


def name_of(argument: str | os.PathLike[str]) -> str:
    """Return what messages call the file of `read_argument`."""
    return "standard input" if str(argument) == STANDARD_INPUT else str(argument)


def stream_lines(stream: io.BufferedIOBase, max_line_chars: int) -> Iterator[str]:
    """Yield the lines of a text that may be too large for the memory, each with its LF. What cannot be decoded becomes
    U+FFFD. Raises InvalidInput for a longer line, and what the stream raises."""
    pieces, _ = webencodings.iter_decode(iter(lambda: stream.read(_PIECE_BYTES), b""), webencodings.UTF8, "replace")
    newlines = io.IncrementalNewlineDecoder(None, translate=True)
    rest = ""
    for piece in pieces:
        *lines, rest = (rest + newlines.decode(piece)).split("\n")
        yield from (line + "\n" for line in lines)
        if len(rest) > max_line_chars:
            raise InvalidInput(f"the next line has more than {max_line_chars:,} characters; split it")
    if rest:
        yield rest + "\n"


def _read_stream(stream: IO[bytes], name: str, max_bytes: int) -> str:
    data = stream.read(max_bytes + 1)  # the stream may be endless
    if len(data) > max_bytes:
        raise InvalidInput(f"{name}: is larger than {max_bytes:,} bytes; shorten or split it")
    return decode_text(data, name)


def _with_plain_newlines(text: str) -> str:
    return io.IncrementalNewlineDecoder(None, translate=True).decode(text, final=True)
