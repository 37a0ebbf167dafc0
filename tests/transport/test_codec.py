"""The codec: what goes in comes out, and nothing that comes in breaks it."""

import msgpack
import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from mesos_actor.protocol.errors import LocalError, PeerError, StorageError
from mesos_actor.protocol.ids import AgentId, Node, Term
from mesos_actor.protocol.messages import MESSAGES, RECORDS
from mesos_actor.protocol.messages.agents import Ping, Pong
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.executors import ShutdownYourself
from mesos_actor.protocol.messages.records import UserRecord
from mesos_actor.protocol.messages.scheduler import FromExecutor, Refused
from mesos_actor.transport import codec
from mesos_actor.transport.codec import count_values
from tests.strategies import messages, records, structs

NODE = Node("peer:ab")
_TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=20)


def frame_of(*bodies: object, version: int = codec.PROTOCOL_VERSION) -> bytes:
    """A frame by hand, with any bodies."""
    return msgspec.msgpack.encode((version, NODE, 7, 1, "", [("master", "agent", "c1", body) for body in bodies]))


@pytest.mark.parametrize("name", sorted(MESSAGES))
def test_every_message_comes_out_as_it_went_in(name: str) -> None:
    @settings(max_examples=settings().max_examples // 6)
    @given(structs(MESSAGES[name]))
    def round_trip(message: Message) -> None:
        assert message == codec.decode_message(codec.encode_message(message))

    round_trip()


@pytest.mark.parametrize("name", sorted(RECORDS))
def test_every_record_comes_out_as_it_went_in(name: str) -> None:
    @settings(max_examples=settings().max_examples // 6)
    @given(structs(RECORDS[name]))
    def round_trip(record: Record) -> None:
        assert record == codec.decode_record(codec.encode_record(record))

    round_trip()


@settings(max_examples=30, deadline=None)
@given(
    st.lists(st.tuples(_TEXT, _TEXT, _TEXT, messages()), max_size=4),
    st.integers(0, 2**63),
    st.integers(1, 2**63),
    _TEXT,
)
def test_a_batch_comes_out_as_one_frame(
    sent: list[tuple[str, str, str, Message]], epoch: int, sequence: int, notice: str
) -> None:
    batch = codec.Batch()
    size = sum(batch.add(*item) for item in sent)

    frame, bad = codec.read_frame(batch.frame(NODE, epoch, sequence, notice))

    assert bad == []
    assert sent == [(e.to, e.sender, e.cause, e.message) for e in frame.envelopes]
    assert frame.node == NODE
    assert epoch == frame.epoch
    assert sequence == frame.sequence
    assert notice == frame.notice
    assert len(sent) == batch.count
    assert size == len(batch)


def test_an_unknown_message_spoils_only_itself() -> None:
    data = frame_of({"t": "Ping", "term": 1}, {"t": "FromTheFuture", "x": [1]}, {"t": "Pong", "agent_id": "a"})

    frame, bad = codec.read_frame(data)

    assert [Ping(Term(1)), Pong(AgentId("a"))] == [e.message for e in frame.envelopes]
    assert [(b.reason, b.about, b.to, b.sender, b.cause) for b in bad] == [
        ("unknown-message", "FromTheFuture", "master", "agent", "c1")
    ]
    refusal = bad[0].refusal()
    assert refusal is not None
    assert refusal.reason == "unknown-message"
    assert refusal.about == "FromTheFuture"
    assert "FromTheFuture" in refusal.text


@pytest.mark.parametrize(
    ("body", "about"),
    [
        ({"t": "Ping", "term": "one"}, "Ping"),
        ({"t": "Ping"}, "Ping"),
        ({"t": 5, "term": 1}, ""),
        ({"term": 1}, ""),
        ([1, 2], ""),
        (None, ""),
        (b"\xff", ""),
    ],
)
def test_a_malformed_message_spoils_only_itself(body: object, about: str) -> None:
    frame, bad = codec.read_frame(frame_of(body, {"t": "Ping", "term": 1}))

    assert [Ping(Term(1))] == [e.message for e in frame.envelopes]
    assert [("malformed", about)] == [(b.reason, b.about) for b in bad]
    assert len(bad[0].text) < 2 * codec.MAX_TEXT_LENGTH


def test_nobody_answers_a_refusal() -> None:
    _frame, bad = codec.read_frame(frame_of({"t": "Refused", "reason": 3}))

    assert bad[0].about == Refused.__name__
    assert bad[0].refusal() is None


def test_unknown_fields_are_ignored() -> None:
    envelope = ["master", "agent", "c1", {"t": "Ping", "term": 1, "mood": {"deep": [1, None]}}, "further"]
    data = msgspec.msgpack.encode((1, NODE, 7, 1, "", [envelope], False, {"further": 1}))

    frame, bad = codec.read_frame(data)

    assert bad == []
    assert [Ping(Term(1))] == [e.message for e in frame.envelopes]


@pytest.mark.parametrize("data", [frame_of(version=2), frame_of({"t": 1}, version=9), b"\x92\x05\xc0"])
def test_another_version_is_named(data: bytes) -> None:
    with pytest.raises(PeerError, match=r"protocol version \d, this process speaks 1"):
        codec.read_frame(data)


@pytest.mark.parametrize(
    "data",
    [
        b"\x91" * 1_000_000 + b"\xc0",
        b"\x96\x01\xa1n\x01\x01\xa0\x91\x94\xa1a\xa1b\xa1c" + b"\x91" * 1_000_000 + b"\xc0",
        b"\x96\x01\xa1n\x01\x01\xa0\x91\x94\xa1a\xa1b\xa1c\x82\xa1t\xa4Ping\xa1x" + b"\x81\xa1a" * 500_000 + b"\xc0",
        b"\x96\x01\xa1n\x01\x01\xa0\xdd\xff\xff\xff\xff",
        b"\x96\x01\xa2\xff\xfe\x01\x01\xa0\x90",
    ],
    ids=["deep arrays", "deep body", "deep unknown field", "endless array", "not UTF-8"],
)
def test_bombs_are_refused(data: bytes) -> None:
    with pytest.raises(PeerError):
        codec.read_frame(data)


def test_text_that_is_not_utf8_spoils_only_its_message() -> None:
    good = msgspec.msgpack.encode(("master", "agent", "c", Ping(Term(1))))
    bad_text = b"\x94\xa6master\xa5agent\xa1c\x82\xa1t\xa4Pong\xa8agent_id\xa2\xff\xfe"
    data = b"\x96\x01\xa1n\x01\x01\xa0\x92" + bad_text + good

    frame, bad = codec.read_frame(data)

    assert [Ping(Term(1))] == [e.message for e in frame.envelopes]
    assert [b.reason for b in bad] == ["malformed"]


@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=200))
def test_arbitrary_bytes_never_escape(data: bytes) -> None:
    for read, error in (
        (codec.read_frame, PeerError),
        (codec.decode_message, PeerError),
        (codec.decode_record, StorageError),
    ):
        try:
            read(data)
        except error:
            continue


@pytest.mark.slow
@settings(max_examples=100, deadline=None)
@given(st.data())
def test_mutated_frames_never_escape(data: st.DataObject) -> None:
    batch = codec.Batch()
    for message in data.draw(st.lists(messages("Ping", "RunTasks", "Refused", "Propose"), min_size=1, max_size=3)):
        batch.add("master", "agent", "c", message)
    frame = bytearray(batch.frame(NODE, 5, 6))
    for _ in range(data.draw(st.integers(1, 4))):
        where = data.draw(st.integers(0, len(frame) - 1))
        match data.draw(st.sampled_from(["set", "cut", "insert"])):
            case "set":
                frame[where] = data.draw(st.integers(0, 255))
            case "cut":
                del frame[where : where + data.draw(st.integers(1, 8))]
                frame = frame or bytearray(b"\x00")
            case _:
                frame[where:where] = data.draw(st.binary(min_size=1, max_size=8))
    try:
        codec.read_frame(bytes(frame))
    except PeerError:
        return


@pytest.mark.parametrize(
    "message",
    [
        ShutdownYourself(1 << 70),
        Pong(AgentId("\ud800")),
        FromExecutor("f", "a", "e", b"x" * codec.MAX_MESSAGE_BYTES),
    ],
    ids=["integer", "surrogate", "too long"],
)
def test_what_cannot_travel_is_refused_and_leaves_no_trace(message: Message) -> None:
    batch = codec.Batch()
    batch.add("a", "b", "", Ping(Term(1)))

    with pytest.raises(LocalError, match=type(message).__name__):
        batch.add("a", "b", "", message)
    batch.add("a", "b", "", Ping(Term(2)))

    frame, bad = codec.read_frame(batch.frame(NODE, 1, 1))
    assert [Ping(Term(1)), Ping(Term(2))] == [e.message for e in frame.envelopes]
    assert bad == []
    with pytest.raises(LocalError):
        codec.encode_message(message)


def test_a_batch_says_when_it_is_full() -> None:
    batch = codec.Batch()
    batch.add("a", "b", "", FromExecutor("f", "a", "e", b"x" * (codec.FRAME_TARGET_BYTES - 200)))
    assert not batch.full
    batch.add("a", "b", "", FromExecutor("f", "a", "e", b"x" * 200))
    assert batch.full


def test_a_newer_record_is_named() -> None:
    with pytest.raises(StorageError, match="'LaterRecord' was written by a newer version"):
        codec.decode_record(msgspec.msgpack.encode({"t": "LaterRecord", "x": 1}))


def test_a_damaged_record_is_named() -> None:
    with pytest.raises(StorageError, match="UserRecord is damaged"):
        codec.decode_record(msgspec.msgpack.encode({"t": "UserRecord", "data": 5}))
    with pytest.raises(StorageError, match="damaged"):
        codec.decode_record(codec.encode_record(UserRecord(b"abc"))[:-2])


@settings(max_examples=20, deadline=None)
@given(records())
def test_a_record_is_no_message(record: Record) -> None:
    with pytest.raises(PeerError):
        codec.decode_message(codec.encode_record(record))


# -- many messages in a frame -----------------------------------------------------------------------------------------


def full_frame(count: int) -> bytes:
    one = codec.Batch()
    one.add("master", "a", "", Ping(Term(1)))
    return codec.encode_header(Node("peer:1"), 5, 1, count) + bytes(one._envelopes) * count


def test_a_batch_of_many_small_messages_is_full_before_a_receiver_minds() -> None:
    batch = codec.Batch()
    while not batch.full:
        batch.add("a", "b", "", Ping(Term(1)))

    assert batch.count == codec.FRAME_TARGET_MESSAGES < codec.MAX_FRAME_MESSAGES


def test_many_messages_stay_bytes_until_their_turn() -> None:
    frame, bad = codec.open_frame(full_frame(4 * codec.FRAME_TARGET_MESSAGES))

    assert isinstance(frame, codec.Bulk)
    assert frame.node == "peer:1"
    assert frame.epoch == 5
    assert len(frame.envelopes) == 4 * codec.FRAME_TARGET_MESSAGES
    assert bad == []
    assert codec.read_envelope(frame.envelopes[0]) == codec.Envelope("master", "a", "", Ping(Term(1)))


def test_a_frame_may_have_as_many_messages_as_the_bound_and_no_more() -> None:
    frame, _ = codec.open_frame(full_frame(codec.MAX_FRAME_MESSAGES))

    assert len(frame.envelopes) == codec.MAX_FRAME_MESSAGES
    with pytest.raises(codec.FrameTooFull):
        codec.open_frame(full_frame(codec.MAX_FRAME_MESSAGES + 1))


def test_a_message_of_many_that_cannot_be_read_spoils_only_itself() -> None:
    unknown = codec.read_envelope(msgspec.Raw(msgspec.msgpack.encode(("master", "a", "c", {"t": "Future"}))))

    assert isinstance(unknown, codec.Unreadable)
    assert unknown.sender == "a"
    assert unknown.cause == "c"
    assert unknown.reason == "unknown-message"
    with pytest.raises(PeerError, match="envelope cannot be read"):
        codec.read_envelope(msgspec.Raw(b"\x01"))


def test_more_messages_than_the_bound_are_refused_by_the_header_alone() -> None:
    header = codec.encode_header(Node("peer:1"), 5, 1, 1_000_000)
    with pytest.raises(codec.FrameTooFull, match="frame of 1000000 messages, the bound is 32768"):
        codec.open_frame(header + b"\xc1" * 100_000)  # 0xc1 is no msgpack: nothing behind the header was looked at


@pytest.mark.parametrize(
    "data", [b"\x00" * 99_000, b"\x95" + b"\x01" * 99_000, b"\x96\x01\xdb\xff\xff\xff\xff" * 20_000]
)
def test_a_long_frame_without_a_header_is_refused(data: bytes) -> None:
    with pytest.raises(PeerError, match="cannot be read"):
        codec.open_frame(data)


def test_the_longest_frame_that_a_batch_can_make_is_below_the_bound_of_the_socket() -> None:
    longest = codec.FRAME_TARGET_BYTES - 1 + codec.MAX_MESSAGE_BYTES
    header = codec.encode_header(
        Node("tcp://" + "h" * 253 + ":65535"), 1 << 60, 1 << 60, 1, "n" * codec.MAX_TEXT_LENGTH
    )

    assert longest + len(header) <= codec.MAX_FRAME_BYTES


def test_the_first_frames_of_a_process_are_read_like_all_later_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    good = msgspec.to_builtins(Refused(reason="r", text="t"))
    bodies = (good, {**good, "new": 1}, {**good, "reason": 5}, {"t": "Later"}, {"reason": "r"}, {"t": 1}, 7)
    late = codec._FrameDecoder()
    late.decode(frame_of(*[good] * (codec.EARLY_MESSAGES + 1)))
    assert late.decode != late._decode_early

    for body in bodies:
        results = []
        for decoder in (codec._FrameDecoder(), late):
            monkeypatch.setattr(codec, "_frame_decoder", decoder)
            results.append(codec.read_frame(frame_of(good, body)))
        assert results[0] == results[1]


SIZES = (0, 1, 2, 4, 8, 16, 31, 32, 300, 70_000)
BLOBS = [one for size in SIZES for one in (b"\x90" * size, "x" * size, msgpack.ExtType(1, b"\x90" * size))]
NUMBERS = [sign * (1 << bits) for sign in (1, -1) for bits in (0, 7, 8, 16, 32)]
SCALARS = st.sampled_from([None, True, 0.5, *NUMBERS, *BLOBS])
VALUES = st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner), max_leaves=10)


def values_in(value: object) -> int:
    if isinstance(value, dict):
        return len(value) + values_in(list(value.values()))
    return 1 + sum(map(values_in, value)) if isinstance(value, list) else 1


@given(VALUES)
@example([*BLOBS, *NUMBERS, [0] * 70_000, dict.fromkeys(map(str, range(20)))])
def test_every_value_counts_once_whatever_its_size(value: object) -> None:
    data, count = memoryview(msgpack.Packer().pack(value)), values_in(value)

    assert count_values(data, count + 5) == count
    assert count_values(data, count - 1) == count - 1


@given(st.binary())
def test_any_bytes_have_a_count(data: bytes) -> None:
    assert count_values(memoryview(data), 1_000) <= len(data)
