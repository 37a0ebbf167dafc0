"""Records are read in whatever pieces they come, and bounded."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.mesos_api.encoding import codec
from mesos_actor.features.mesos_api.encoding.recordio import MAX_RECORD_BYTES, RecordReader, record


def test_a_record_is_its_length_and_its_data() -> None:
    assert codec.records("scheduler.Event", {"type": "HEARTBEAT"}, json=True) == b'20\n{"type":"HEARTBEAT"}'
    assert codec.records("scheduler.Event", {"type": "HEARTBEAT"}, json=False) == b"2\n\x08\x08"


@given(st.lists(st.binary(max_size=12)), st.lists(st.integers(1, 9)))
def test_records_are_read_from_pieces_of_any_size(datas: list[bytes], sizes: list[int]) -> None:
    stream = b"".join(map(record, datas))
    reader = RecordReader()
    found = []
    for size in sizes:
        found += reader.feed(stream[:size])
        stream = stream[size:]

    assert found + reader.feed(stream) == datas


@pytest.mark.parametrize(
    ("data", "status", "text"),
    [
        (b"x\n", 400, "Failed to decode length 'x'"),
        (b"-1\n", 400, "Failed to decode length '-1'"),
        (b"\n", 400, "Failed to decode length ''"),
        (b"1" * 30, 400, "Failed to decode length '11111111111111111111'"),
        (b"%d\n" % (MAX_RECORD_BYTES + 1), 413, "A record of 16777217 bytes is longer than 16777216"),
    ],
)
def test_a_malformed_record_is_refused_before_it_is_buffered(data: bytes, status: int, text: str) -> None:
    with pytest.raises(CallError) as caught:
        RecordReader().feed(data)

    assert caught.value.status == status
    assert caught.value.text == text
