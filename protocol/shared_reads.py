"""Small files share one read and its answer, both at an agent and among the masters' saved results."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from .flow import PIECE_BYTES
from .messages.containers import FileData, ReadFile


def with_others(request: ReadFile, answer: FileData, read: Callable[[ReadFile], FileData | None]) -> FileData:
    """Return `answer` with the contents of `request.others`. `read` reads one file."""
    room_bytes = min(request.length_bytes, PIECE_BYTES) - len(answer.data)
    contents: list[bytes | None] = []
    for path in request.others:
        other = read(replace(request, path=path, offset_bytes=0, length_bytes=room_bytes, others=()))
        if other is None or other.error:
            contents.append(None)
        else:
            room_bytes -= len(other.data)
            contents.append(other.data if len(other.data) == other.size_bytes else None)
    return replace(answer, others=tuple(contents))
