"""Encodes and decodes messages and records as typed msgpack, with a limit on every size.

A frame holds one turn's messages for one peer:

    [version, sender's node, epoch, sequence, notice, [[actor, sender's actor, cause, message], ...]]

The first frame that a dialling process sends on a connection has that process's release, such as "0.7.0", in place of
the version (releases.py). A frame without messages has one more item: true if it is a ping, which asks for any frame in
reply.

A message is a map with its class under `t`. Unknown fields, and extra items of a frame or envelope, are ignored. If one
message is unreadable, its sender gets a refusal and the rest of the frame is delivered. An unreadable frame is dropped
and counted. Decoding never runs code named by the data.

The message count is read from the header before decoding; otherwise 17 MiB of untrusted data could become gigabytes of
objects. Above `FRAME_TARGET_MESSAGES`, each message is decoded only on delivery (`Bulk`). For the same reason, the
values of a client's long message are counted before it is decoded.
"""

import contextlib
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, lru_cache
from typing import (
    TYPE_CHECKING,  # noqa: TID251 - see AnyMessage
    Any,
    Union,
)

import msgspec
lazy import msgpack

from mesos_actor._version import __version__
from mesos_actor.protocol import messages
from mesos_actor.protocol.errors import LocalError, PeerError, StorageError
from mesos_actor.protocol.ids import Node
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.questions import Refused

PROTOCOL_VERSION = 1
"""The version of the frame layout. Changes to message fields do not affect it (protocol/messages/base.py)."""

FRAME_TARGET_BYTES = 1 << 20
"""The size at which a batch is closed, so that a large turn does not delay later messages."""

FRAME_TARGET_MESSAGES = 1_024
"""The number of messages at which a batch is closed, because the receiver decodes a whole batch at once."""

SHORT_FRAME_BYTES = 1 << 16
"""The longest frame that is decoded without a check of its message count. It holds at most about 3,000 messages, since
a message takes about 20 bytes or more.
"""

MAX_FRAME_MESSAGES = 32_768
"""The most messages in a frame; a frame with more ends its link."""

MAX_MESSAGE_BYTES = 16 << 20
"""The longest message; a longer one is refused where it is sent (gRPC's default is 4 MiB; Mesos has no bound)."""

MAX_CLIENT_VALUES = 1 << 20
"""The number of values, the names of fields included, at which a client's message is refused: 16 MiB of empty maps
would take over a gigabyte. A launch of 10,000 plain tasks has a quarter of them.
"""
MAX_FRAME_BYTES = FRAME_TARGET_BYTES + MAX_MESSAGE_BYTES + (1 << 16)
"""The longest frame; a longer one ends its connection (ZMQ_MAXMSGSIZE). No batch can be longer, because a batch is
below its target size before its last message is added.
"""

MAX_HEADER_BYTES = 4_096
"""The size limit of a frame header, which includes the sender's node and a notice."""

MAX_TEXT_LENGTH = 500
"""Characters of a decoding error that are reported to the peer."""

EARLY_MESSAGES = 64
"""The number of received messages after which a process builds the faster decoder for all classes."""


if TYPE_CHECKING:
    type AnyMessage = Message
else:
    type AnyMessage = _any_of(messages.MESSAGES)  # evaluated for the first decoder, which so loads all messages

BAD_DATA = (msgspec.DecodeError, RecursionError, UnicodeDecodeError)
"""Exceptions from decoding untrusted bytes. msgspec.ValidationError is a DecodeError."""

BAD_VALUE = (msgspec.EncodeError, RecursionError, UnicodeEncodeError, OverflowError, TypeError, ValueError)
"""Exceptions from encoding a local value: a lone surrogate, an integer above 64 bits, a wrong type."""


_LENGTH_BYTES = {0xC4: 1, 0xC5: 2, 0xC6: 4, 0xC7: 1, 0xC8: 2, 0xC9: 4, 0xD9: 1, 0xDA: 2, 0xDB: 4}
"""First byte of a bin, ext or str -> the size of its length (msgpack's spec.md, "Formats")."""
_FIXED_BYTES = {
    **{0xA0 + size: size for size in range(32)},
    **dict(enumerate((1, 2, 4, 2, 3, 5, 4, 8, 1, 2, 4, 8, 1, 2, 4, 8, 2, 3, 5, 9, 17, 1, 2, 4, 2, 4, 2, 4), 0xC4)),
}
"""First byte of a value -> the bytes that always follow it."""


class FrameTooFull(PeerError):
    """The error for a frame that holds more messages than a correct sender ever sends."""


class Envelope(msgspec.Struct, array_like=True, frozen=True):
    """A message in transit. `to` and `sender` are actor names only; the link determines the nodes."""

    to: str
    sender: str
    cause: str
    message: AnyMessage


class Unreadable(msgspec.Struct, frozen=True):
    """A message that cannot be used. `reason`: `unknown-message` or `malformed`; `about`: its tag, if it has one."""

    to: str
    sender: str
    cause: str
    reason: str
    text: str
    about: str = ""

    def refusal(self) -> Refused | None:
        """The reply to send. None if the message was itself a refusal, which is never answered."""
        if self.about == Refused.__name__:
            return None
        return Refused(reason=self.reason, text=self.text, about=self.about)


class _Header(msgspec.Struct, array_like=True, frozen=True):
    version: int | str
    """PROTOCOL_VERSION or, in a dialling process's first frame, its release."""
    node: Node
    epoch: int
    sequence: int
    notice: str


class Frame(_Header, frozen=True):
    """A decoded frame: the messages that `node` has sent to this process in one turn. `notice`, if set, is the sender's
    reason for ending the link.
    """

    envelopes: list[Envelope]
    ping: bool = False


class Bulk(_Header, frozen=True):
    """A frame whose messages are decoded lazily (`read_envelope`). Undecoded, they take a fifth of the memory and cause
    no work for the garbage collector."""

    envelopes: list[msgspec.Raw]
    ping: bool = False


class _RawEnvelope(msgspec.Struct, array_like=True, frozen=True):
    to: str
    sender: str
    cause: str
    message: msgspec.Raw


class _RawFrame(_Header, frozen=True):
    envelopes: list[_RawEnvelope]
    ping: bool = False


class _Tag(msgspec.Struct):
    t: str = ""


class _LazyDecoder[T]:
    """A decoder that is built at its first use. One for all messages or records takes over 10 ms to build."""

    def __init__(self, kind: Callable[[], Any]) -> None:
        self._kind = kind

    @cached_property
    def decode(self) -> Callable[[bytes | memoryview | msgspec.Raw], T]:
        return msgspec.msgpack.Decoder(self._kind()).decode


class _FrameDecoder:
    """Decodes the first `EARLY_MESSAGES` class by class, so that a short command never builds the decoder for all."""

    def __init__(self) -> None:
        self._left = EARLY_MESSAGES
        self.decode: Callable[[bytes | memoryview], Frame] = self._decode_early

    def _decode_early(self, data: bytes | memoryview) -> Frame:
        with contextlib.suppress(KeyError, *BAD_DATA):  # the decoder for all reports what is wrong
            raw = _raw_frame_decoder.decode(data)
            self._left -= len(raw.envelopes)
            if self._left >= 0:
                envelopes = [
                    Envelope(envelope.to, envelope.sender, envelope.cause, _by_tag(envelope.message))
                    for envelope in raw.envelopes
                ]
                return Frame(raw.version, raw.node, raw.epoch, raw.sequence, raw.notice, envelopes, raw.ping)
        self.build()
        return self.decode(data)

    def build(self) -> None:
        self.decode = msgspec.msgpack.Decoder(Frame).decode


def _any_of(classes: Mapping[str, type]) -> Any:
    return Union[tuple(classes.values())]  # noqa: UP007


def _by_tag(data: msgspec.Raw) -> Message:
    return msgspec.msgpack.decode(data, type=messages.message_class(_tag_of(data)))


_encoder = msgspec.msgpack.Encoder()
_frame_decoder = _FrameDecoder()
_raw_frame_decoder = msgspec.msgpack.Decoder(_RawFrame)
_bulk_decoder = msgspec.msgpack.Decoder(Bulk)
_envelope_decoder = _LazyDecoder[Envelope](lambda: Envelope)
_raw_envelope_decoder = msgspec.msgpack.Decoder(_RawEnvelope)
_tag_decoder = msgspec.msgpack.Decoder(_Tag)
_message_decoder = _LazyDecoder[Message](lambda: _any_of(messages.MESSAGES))
_record_decoder = _LazyDecoder[Record](lambda: _any_of(messages.RECORDS))


def build_frame_decoder() -> None:
    """Build the decoder for all messages now. A daemon calls this at its start, so that it does not stall later."""
    _frame_decoder.build()


# -- frames out -----------------------------------------------------------------------------------------------------


class Batch:
    """Envelopes for one peer, encoded as they are added and turned into a frame when sent."""

    __slots__ = ("_envelopes", "count", "full", "ping")

    def __init__(self, ping: bool = False) -> None:
        #: Whether it is a ping, which holds no messages.
        self.ping = ping
        self._envelopes = bytearray()
        #: How many messages it holds.
        self.count = 0
        #: Whether the next message should begin another batch.
        self.full = ping

    def __len__(self) -> int:
        """Its length in bytes, without the header."""
        return len(self._envelopes)

    def add(self, to: str, sender: str, cause: str, message: Message) -> int:
        """Append a message; returns the bytes it takes.

        Raises LocalError, and appends nothing, when it is too long or holds what msgpack cannot express.
        """
        envelopes = self._envelopes
        before = len(envelopes)
        try:
            _encoder.encode_into((to, sender, cause, message), envelopes, -1)
        except BAD_VALUE as error:
            del envelopes[before:]
            raise LocalError(f"{type(message).__name__} for {to} cannot be encoded: {error}") from error
        size = len(envelopes) - before
        if size > MAX_MESSAGE_BYTES:
            del envelopes[before:]
            raise LocalError(
                f"{type(message).__name__} for {to} is {size} bytes long, the bound is {MAX_MESSAGE_BYTES}: "
                "send less at a time, large data by the sandbox"
            )
        self.count += 1
        if size + before >= FRAME_TARGET_BYTES or self.count >= FRAME_TARGET_MESSAGES:
            self.full = True
        return size

    def frame(self, node: Node, epoch: int, sequence: int, notice: str = "", *, is_inbound: bool = False) -> bytes:
        """Build the frame for this batch, sent by `node`. `is_inbound`: on a connection that the peer has dialled."""
        if not self.count:
            return _encoder.encode((_version_of(sequence, is_inbound), node, epoch, sequence, notice, (), self.ping))
        return encode_header(node, epoch, sequence, self.count, notice, is_inbound=is_inbound) + self._envelopes


def encode_header(
    node: Node, epoch: int, sequence: int, count: int, notice: str = "", *, is_inbound: bool = False
) -> bytes:
    """Encode the header of a frame from `node` with `count` envelopes. For `is_inbound`, see `Batch.frame`."""
    return _encoder.encode((_version_of(sequence, is_inbound), node, epoch, sequence, notice, _array_header(count)))


def _version_of(sequence: int, is_inbound: bool) -> int | str:
    if sequence == 1 and not is_inbound:
        return __version__
    return PROTOCOL_VERSION


@lru_cache(maxsize=FRAME_TARGET_MESSAGES)
def _array_header(count: int) -> msgspec.Raw:
    """The start of an array with `count` items (msgpack's spec.md, "array 32")."""
    return msgspec.Raw(b"\xdd" + count.to_bytes(4, "big"))


# -- frames in ------------------------------------------------------------------------------------------------------


def count_messages(data: bytes | memoryview) -> int:
    """How many messages the frame in `data` claims to hold, by its header alone. Raises PeerError when it has none."""
    header = msgpack.Unpacker()
    header.feed(data[:MAX_HEADER_BYTES])
    try:
        if header.read_array_header() > 5:
            for _ in range(5):
                header.skip()
            return int(header.read_array_header())
    except msgpack.UnpackException, ValueError:
        pass
    raise PeerError("frame cannot be read: it does not begin with a header and a list of messages")


def open_frame(data: bytes | memoryview, late: bool = False) -> tuple[Frame | Bulk, list[Unreadable]]:
    """Like `read_frame`, but returns an undecoded Bulk if the frame has many messages or `late` is set.

    Raises FrameTooFull above `MAX_FRAME_MESSAGES`, and PeerError as `read_frame` does.
    """
    if len(data) > SHORT_FRAME_BYTES and (count := count_messages(data)) > FRAME_TARGET_MESSAGES:
        if count > MAX_FRAME_MESSAGES:
            raise FrameTooFull(
                f"frame of {count} messages, the bound is {MAX_FRAME_MESSAGES}: send them in several frames"
            )
        late = True
    if not late:
        return read_frame(data)
    try:
        bulk = _bulk_decoder.decode(data)
    except BAD_DATA as error:
        raise PeerError(f"frame cannot be read: {_text(error)}") from error
    _check_version(bulk)
    return bulk, []


def packed(envelopes: Sequence[Envelope | msgspec.Raw]) -> Sequence[Envelope | msgspec.Raw]:
    """Encode received envelopes again, for `read_envelope`. Decoded messages take several times the memory."""
    try:
        return msgspec.msgpack.decode(_encoder.encode(envelopes), type=list[msgspec.Raw])
    except BAD_VALUE:
        return envelopes  # they are delivered all the same


def read_envelope(data: msgspec.Raw, of_client: bool = False) -> Envelope | Unreadable:
    """One message of a Bulk. Raises PeerError when not even its addresses can be read."""
    try:
        if of_client and len(data) >= MAX_CLIENT_VALUES <= count_values(memoryview(data), MAX_CLIENT_VALUES):
            raise msgspec.DecodeError(f"it has {MAX_CLIENT_VALUES} values or more; send fewer at once")
        return _envelope_decoder.decode(data)
    except BAD_DATA as error:
        try:
            return _unreadable(_raw_envelope_decoder.decode(data), error)
        except BAD_DATA:
            raise PeerError(f"envelope cannot be read: {_text(error)}") from error


def count_values(data: memoryview, most: int) -> int:
    """Return the number of msgpack values in `data`, at most `most`, without building them. Arrays and maps count
    beside their items. Accepts any bytes."""
    at = 0
    for count in range(most):
        if at >= len(data):
            return count
        first = data[at]
        body = at + 1 + _FIXED_BYTES.get(first, 0)
        length_bytes = _LENGTH_BYTES.get(first)
        at = body + int.from_bytes(data[at + 1 : at + 1 + length_bytes]) if length_bytes else body
    return most


def read_frame(data: bytes | memoryview) -> tuple[Frame, list[Unreadable]]:
    """Decode a frame. Returns the frame with its valid messages in order, and the unreadable messages.

    Raises PeerError if the whole frame is unusable: wrong version, wrong layout, or not msgpack.
    """
    try:
        frame = _frame_decoder.decode(data)
    except BAD_DATA:
        return _read_frame_by_message(data)
    _check_version(frame)
    return frame, []


def _read_frame_by_message(data: bytes | memoryview) -> tuple[Frame, list[Unreadable]]:
    try:
        raw = _raw_frame_decoder.decode(data)
    except BAD_DATA as error:
        # Another version's layout may not decode, but the version number is always at this position.
        if len(data) > 1 and data[0] >> 4 == 9 and data[1] < 128 and data[1] != PROTOCOL_VERSION:
            raise _wrong_version(data[1]) from error
        raise PeerError(f"frame cannot be read: {_text(error)}") from error
    _check_version(raw)
    good: list[Envelope] = []
    bad: list[Unreadable] = []
    for item in raw.envelopes:
        try:
            good.append(Envelope(item.to, item.sender, item.cause, _message_decoder.decode(item.message)))
        except BAD_DATA as error:
            bad.append(_unreadable(item, error))
    return Frame(raw.version, raw.node, raw.epoch, raw.sequence, raw.notice, good, raw.ping), bad


def _unreadable(item: _RawEnvelope, error: Exception) -> Unreadable:
    tag = _tag_of(item.message)
    if tag and tag not in messages.MESSAGES:
        reason = "unknown-message"
        text = f"no message '{tag[:MAX_TEXT_LENGTH]}' is known to this version"
    else:
        reason = "malformed"
        text = f"{tag or 'message'} cannot be read: {_text(error)}"
    return Unreadable(item.to, item.sender, item.cause, reason, text, tag[:MAX_TEXT_LENGTH])


def _tag_of(data: bytes | msgspec.Raw) -> str:
    try:
        return _tag_decoder.decode(data).t
    except BAD_DATA:
        return ""


def _check_version(header: _Header) -> None:
    """Raise PeerError for another layout of frames. The listener judges a release when it admits the connection."""
    if isinstance(header.version, str):
        if header.sequence != 1:
            raise PeerError("frame cannot be read: only the first frame of a connection names a release")
    elif header.version != PROTOCOL_VERSION:
        raise _wrong_version(header.version)


def _wrong_version(version: int) -> PeerError:
    return PeerError(f"frame of protocol version {version}, this process speaks {PROTOCOL_VERSION}")


def _text(error: Exception) -> str:
    return str(error)[:MAX_TEXT_LENGTH]


# -- single messages and records ------------------------------------------------------------------------------------


def encode_message(message: Message) -> bytes:
    """Encode a single message. Raises LocalError if it is too long or msgpack cannot express it."""
    try:
        data = _encoder.encode(message)
    except BAD_VALUE as error:
        raise LocalError(f"{type(message).__name__} cannot be encoded: {error}") from error
    if len(data) > MAX_MESSAGE_BYTES:
        raise LocalError(f"{type(message).__name__} is {len(data)} bytes long, the bound is {MAX_MESSAGE_BYTES}")
    return data


def decode_message(data: bytes) -> Message:
    """The message in `data`. Raises PeerError when it is unknown or malformed."""
    try:
        return _message_decoder.decode(data)
    except BAD_DATA as error:
        raise PeerError(_unreadable(_RawEnvelope("", "", "", msgspec.Raw(data)), error).text) from error


def encode_record(record: Record) -> bytes:
    """Encode a record for storage. Raises LocalError if msgpack cannot express it."""
    try:
        return _encoder.encode(record)
    except BAD_VALUE as error:
        raise LocalError(f"{type(record).__name__} cannot be encoded: {error}") from error


def decode_record(data: bytes) -> Record:
    """The record in `data`. Raises StorageError, naming it, when it is damaged or of a newer version than this code:
    state is never guessed."""
    try:
        return _record_decoder.decode(data)
    except BAD_DATA as error:
        tag = _tag_of(data)
        if tag and tag not in messages.RECORDS:
            raise StorageError(
                f"record '{tag[:MAX_TEXT_LENGTH]}' was written by a newer version of mesos-actor: "
                "start that version, or name another work directory"
            ) from error
        raise StorageError(f"{tag or 'record'} is damaged: {_text(error)}") from error
