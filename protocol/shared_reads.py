"""Batched reads of small files in one request and answer, both at an agent and among the masters' saved results."""

from collections.abc import Callable

from msgspec.structs import replace

from mesos_actor.protocol.flow import MIN_PIECE_BYTES, PIECE_BYTES
from mesos_actor.protocol.messages.containers import FileData, ReadFile


def with_others(request: ReadFile, answer: FileData, read: Callable[[ReadFile], FileData | None]) -> FileData:
    """Return `answer` with the contents of `request.others`. `read` reads one file."""
    free_bytes = min(request.length_bytes, PIECE_BYTES) - len(answer.data)
    contents: list[bytes | None] = []
    for path in request.others:
        other = read(replace(request, path=path, offset_bytes=0, length_bytes=free_bytes, others=()))
        if other is None or other.error:
            contents.append(None)
        else:
            free_bytes -= len(other.data)
            contents.append(other.data if len(other.data) == other.size_bytes else None)
    return replace(answer, others=tuple(contents))


def read_whole_files(request: ReadFile, read: Callable[[ReadFile], FileData]) -> FileData:
    """Answer `request.whole_files`. A file is left out unless its content and its mode are all that there is to say."""
    free_bytes = min(request.length_bytes, PIECE_BYTES)
    contents: list[bytes | None] = []
    modes = []
    for place in request.whole_files:
        piece = read(
            ReadFile(place.container_id, request.framework_id, place.path, 0, min(free_bytes, MIN_PIECE_BYTES))
        )
        modes.append(piece.mode)
        if piece.error or piece.direct or piece.warning or not piece.mode or len(piece.data) != piece.size_bytes:
            contents.append(None)
        else:
            free_bytes -= len(piece.data)
            contents.append(piece.data)
    return FileData(request.operation_id, 0, 0, others=tuple(contents), other_modes=tuple(modes))
