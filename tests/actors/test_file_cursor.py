"""A cursor accounts for every byte of a file that grows, is rotated or is truncated."""

from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.actors.file_cursor import MIN_POLL_S, FileCursor, Piece
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.containers import FileData


def read(cursor: FileCursor, content: bytes, dropped_bytes: int = 0) -> Piece:
    """Read four bytes as an agent would, from a file whose first `dropped_bytes` are gone."""
    start = cursor.offset_bytes
    if start < 0:
        start += len(content)
    start = max(start, dropped_bytes)
    return cursor.advance(FileData(OperationId("read"), start, len(content), content[start : start + 4]))


@given(st.lists(st.tuples(st.binary(max_size=9), st.integers(0, 12))))
def test_each_byte_is_delivered_in_its_place_or_counted_as_skipped(steps: list[tuple[bytes, int]]) -> None:
    cursor = FileCursor()
    content = b""
    dropped_bytes = seen_bytes = 0
    for written, kept_bytes in [*steps, (b"end", 3)]:
        content += written
        dropped_bytes = max(dropped_bytes, len(content) - kept_bytes)
        piece = read(cursor, content, dropped_bytes)
        seen_bytes += piece.skipped_bytes
        assert content[seen_bytes:].startswith(piece.data)
        seen_bytes += len(piece.data)

    assert seen_bytes == len(content)


def test_a_truncated_file_is_read_again_from_its_start() -> None:
    cursor = FileCursor(6)

    assert read(cursor, b"new") == Piece(was_truncated=True)
    assert read(cursor, b"new") == Piece(b"new", is_at_end=True)


def test_the_tail_of_an_empty_file_misses_nothing_that_is_written_later() -> None:
    cursor = FileCursor(-2)

    assert read(cursor, b"") == Piece(is_at_end=True)
    assert read(cursor, b"abcdef") == Piece(b"abcd")


def test_pauses_grow_until_the_file_does() -> None:
    cursor = FileCursor()
    assert cursor.next_pause_s() < cursor.next_pause_s()

    read(cursor, b"a")

    assert cursor.next_pause_s() == MIN_POLL_S
