"""Long calls on the submitter's side: what a worker asks for is what was pickled."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.features.calls.shell import content as call_content
from mesos_actor.features.calls.shell.content import CallContent, Content
from mesos_actor.features.calls.shell.wire import CALLS, INLINE_CALL_BYTES, PIECE, CallData, Piece, Wanted
from mesos_actor.protocol.flow import PIECE_BYTES


@given(st.lists(st.binary(max_size=5), max_size=6), st.integers(0, 40), st.integers(0, 40))
def test_any_part_reads_as_if_it_were_in_one_piece(pieces: list[bytes], begin: int, end: int) -> None:
    content = Content(pieces)

    assert content.size_bytes == len(b"".join(pieces))
    assert content.read(begin, end) == b"".join(pieces)[begin:end]


def test_short_calls_travel_with_their_tasks_and_long_ones_apart() -> None:
    short = msgspec.msgpack.decode(CallContent(Content([b"ab", b"c"])).data, type=CallData)
    long = CallContent(Content([bytes(INLINE_CALL_BYTES), b"c"]), Content([b"zip"]), "name")

    assert short == CallData(pickled=b"abc")
    assert len(long.data) < 100
    assert msgspec.msgpack.decode(long.data, type=CallData) == CallData(b"", INLINE_CALL_BYTES + 1)


def test_a_question_is_answered_in_pieces_up_to_a_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_content, "MAX_WANTED_BYTES", PIECE_BYTES + 10)
    call = CallContent(Content([bytes(2 * PIECE_BYTES)]), Content([b"zip"]), "name")

    def answers(what: str, begin: int, end: int) -> list[tuple[str, int, int]]:
        messages = list(call.answers(Wanted("t", what, begin, end)))
        assert all(message[:1] == PIECE for message in messages)
        pieces = [msgspec.msgpack.decode(message[1:], type=Piece) for message in messages]
        return [(piece.what, piece.offset_bytes, len(piece.data)) for piece in pieces]

    assert answers(CALLS, 5, 1 << 40) == [(CALLS, 5, PIECE_BYTES), (CALLS, 5 + PIECE_BYTES, 10)]
    assert answers(CALLS, 1 << 40, 1 << 41) == answers(CALLS, 9, 3) == []
