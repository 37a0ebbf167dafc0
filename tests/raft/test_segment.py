"""Records that a segment must not be taken to hold."""

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.errors import StorageError
from mesos_actor.raft.segment import (
    HEADER_BYTES,
    MAX_BODY_BYTES,
    EntryRecord,
    Header,
    Replayed,
    encode_header,
    encode_record,
)

HEADER = Header(bytes(16), 1, True, 1, 0, 0, None)


def test_a_record_above_the_bound_is_not_read_whatever_its_checksum() -> None:
    record = encode_record(EntryRecord(2, 1, bytes(MAX_BODY_BYTES)), HEADER.seed, HEADER_BYTES)
    replayed = Replayed()
    replayed.begin("log", HEADER)

    assert replayed.read("log", HEADER, encode_header(HEADER) + record, last=True) == HEADER_BYTES
    assert len(replayed.entries) == 1


@pytest.mark.parametrize("term", [1, 3])
def test_a_segment_that_gives_the_entry_before_it_another_term_is_refused(term: int) -> None:
    replayed = Replayed()
    replayed.begin("first", replace(HEADER, term=2))

    with pytest.raises(StorageError, match="it contradicts entry 1 before it"):
        replayed.begin("second", replace(HEADER, sequence=2, reset=False, term=term))
