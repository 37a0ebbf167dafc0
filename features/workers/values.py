"""The formats and limits of the large values that calls and actors exchange (docs/internals/values.md).

A large call is cut into **parts**, which are named by their content. So calls share equal parts, and a changed value is
never taken for its former self. The call itself carries only the names. A worker's `Inbox` asks the sender's `Outbox`
for the parts that the worker's host lacks, and keeps them in that host's `Store`.

A **kept** part is one of a result that `keep` has left on a worker. The program has only its name; see shell/kept.py.
"""

import zlib
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Annotated, NoReturn, Protocol, Self

import msgspec
from msgspec import Meta, Struct

from mesos_actor.protocol.errors import InvalidInput

INLINE_BYTES = 512 << 10
"""A call up to this size travels whole."""
MAX_VALUE_BYTES = (1 << 30) + (1 << 20)
"""Limit on a call, a result and the value of a `put`: 1 GiB of data, and space for its encoding."""
MIN_BUFFER_BYTES = 64 << 10
"""A shorter buffer stays in its encoding, since a copy costs less than a file."""
PART_BYTES = 256 << 10
"""Shorter pieces of an encoding are joined up to this size."""
MAX_PARTS = 20_000
"""Limit on the parts of one call, with those of its handles."""
DIRECT_BYTES = 32 << 20
"""The most that a sender writes into a worker's file for one request."""
DIGEST_BYTES = 16
"""The length of the digest that names a part."""
SCALARS = frozenset({type(None), bool, int, float, complex, str, bytes})
"""The types whose values refer to no other object, and so are pickled by shorter ways."""
SEED_BYTES = 10
"""The length of the random prefix that the names of one call's kept parts share."""

Digest = Annotated[bytes, Meta(min_length=DIGEST_BYTES, max_length=DIGEST_BYTES)]
Digests = Annotated[tuple[Digest, ...], Meta(max_length=MAX_PARTS)]
Position = Annotated[int, Meta(ge=0, lt=1 << 62)]
Offset = Annotated[int, Meta(ge=0, le=MAX_VALUE_BYTES)]


class Part(Struct, frozen=True, array_like=True):
    """The name and size of one part of a large value: a buffer, or a stretch of the value's encoding."""

    digest: Digest
    size_bytes: Annotated[int, Meta(gt=0, le=MAX_VALUE_BYTES)]


Parts = Annotated[tuple[Part, ...], Meta(max_length=MAX_PARTS)]


class Manifest(Struct, frozen=True, array_like=True):
    """The list of the parts that a large value consists of. Its encoding is either `inline`, or the parts of `stream`
    in a row.
    """

    inline: bytes = b""
    stream: Parts = ()
    buffers: Parts = ()
    """The data of arrays, to which the encoding refers by position."""
    of_handles: Parts = ()
    """The parts of the handles in the value. A host keeps these for as long as the sender has them."""

    @property
    def parts(self) -> tuple[Part, ...]:
        """All that a worker needs to decode the value."""
        return self.stream + self.buffers + self.of_handles


class Keeping(Struct, frozen=True, array_like=True):
    """The instruction for a worker to keep a call's result, instead of sending it to the program."""

    seed: Annotated[bytes, Meta(min_length=SEED_BYTES, max_length=SEED_BYTES)]
    is_checked: bool
    """Whether the call may run again, and so must give other names to other bytes."""

    def name(self, position: int, data: bytes | memoryview) -> Part:
        """Return the name of the part at this position of the result."""
        checksum = zlib.crc32(data) if self.is_checked else 0
        return Part(self.seed + position.to_bytes(2) + checksum.to_bytes(4), len(data))


class Holder(Struct, frozen=True, array_like=True):
    """A worker from which another worker is to read kept parts. `secret` is a key that can do nothing else there."""

    endpoint: str
    key: str
    secret: str
    parts: Parts


def size_of(parts: Iterable[Part]) -> int:
    """Return the bytes of all `parts`."""
    return sum(part.size_bytes for part in parts)


def check_size(size_bytes: int) -> None:
    """Raise InvalidInput if a call or value of this size cannot be sent."""
    if size_bytes > MAX_VALUE_BYTES:
        raise InvalidInput(
            f"the value has at least {size_bytes} bytes, and at most {MAX_VALUE_BYTES} can be sent at once; "
            "split it over several `put`s, or write it to files that the hosts can read"
        )


# -- a worker's questions, and their answers ---------------------------------------------------------------------------


class Place(Struct, frozen=True, array_like=True):
    """The directory of a worker's unfinished parts of large values, on the host with this boot id."""

    boot_id: str
    directory: bytes


class Read(Struct, frozen=True, array_like=True, tag=True):
    """A worker's request for a byte range of a part of a large value. With a `place`, the sender is to write the range
    into the part's file there.
    """

    digest: Digest
    transfer: int
    """Repeated in the answer, so that a late answer is not taken for that of a new file."""
    begin_bytes: Offset
    end_bytes: Offset
    place: Place | None = None


class Data(Struct, frozen=True, array_like=True, tag=True):
    """The answer to a `Read` without a place: the requested bytes of a large value."""

    digest: Digest
    transfer: int
    begin_bytes: Offset
    data: bytes


class Written(Struct, frozen=True, array_like=True, tag=True):
    """The answer to a `Read` with a place: the sender has written the bytes into the worker's file. `end_bytes` is 0 if
    the sender cannot write there.
    """

    digest: Digest
    transfer: int
    end_bytes: Offset


class Missing(Struct, frozen=True, array_like=True, tag=True):
    """The answer to a `Read`: the sender no longer has that part of a large value."""

    digest: Digest
    transfer: int


class Poll(Struct, frozen=True, array_like=True, tag=True):
    """A worker's query about which of these parts of handles the sender has released."""

    digests: Digests


class Released(Struct, frozen=True, array_like=True, tag=True):
    """The answer to a `Poll`: the parts of large values that the sender has released."""

    digests: Digests


Question = Read | Poll
Answer = Data | Written | Missing | Released


# -- in the sender -----------------------------------------------------------------------------------------------------


class Block(Struct, eq=False, weakref=True):
    """The sender's copy of one part of a large value. The copy lives as long as a call or a handle has it."""

    part: Part
    data: bytes | memoryview

    @property
    def is_kept(self) -> bool:
        """Whether only workers have the bytes."""
        return not self.data

    def __repr__(self) -> str:
        return f"Block({self.part})"


class Parcel(Struct, frozen=True):
    """An encoded value, which keeps the blocks of its parts alive."""

    manifest: Manifest
    blocks: tuple[Block, ...] = ()
    needs_credential: bool = False
    """Whether the value holds something that uses the cluster, such as a reference to an actor."""
    names: frozenset[str] = frozenset()
    """The globals of the program's script that the value needs."""

    @property
    def has_kept_parts(self) -> bool:
        """Whether the value holds a handle of `keep`, which only the calls of its own executor can read."""
        return any(block.is_kept for block in self.blocks)


class Handle:
    """A reference to a large value, as `put` and `keep` return it. A call or an actor that is given the handle receives
    the value.
    """

    def __init__(self, parcel: Parcel) -> None:
        self.parcel = parcel
        self.encoded_manifest = msgspec.msgpack.encode(parcel.manifest)

    def __repr__(self) -> str:
        manifest = self.parcel.manifest
        return f"<handle of {len(manifest.inline) + size_of(manifest.parts)} bytes>"

    def __reduce__(self) -> NoReturn:
        raise TypeError("a handle can only be passed to a call or an actor, by the program that has made it")

    def __copy__(self) -> Self:
        return self

    def __deepcopy__(self, _memo: object) -> Self:
        return self


class BlockMaker(Protocol):
    """The interface that takes the parts of a large value while the value is encoded."""

    def intern(self, data: bytes | memoryview) -> Block:
        """Return the one block with these bytes."""
        ...


class Outbox(BlockMaker, Protocol):
    """The interface to the parts of large values that one process can send to workers."""

    def answer(self, question: Question) -> Answer: ...


class Packer:
    """Collects the buffers and handles of one value while the value is encoded. Its methods raise InvalidInput."""

    def __init__(self, outbox: BlockMaker) -> None:
        self.handles: list[Handle] = []
        self.buffers: list[Block] = []
        self._outbox = outbox
        self._buffers_bytes = 0

    def add_buffer(self, buffer: memoryview) -> int:
        """Take a snapshot of a buffer of bytes, and return its position."""
        self._buffers_bytes += len(buffer)
        check_size(self._buffers_bytes)
        self.buffers.append(self._outbox.intern(buffer))
        return len(self.buffers) - 1

    def finish(
        self, sections: list[deque[bytes]], inline_bytes: int, needs_credential: bool = False, names: Iterable[str] = ()
    ) -> Parcel:
        """Consume the pieces of the encoding. Above `inline_bytes` they become parts, each within one section."""
        size_bytes = sum(len(piece) for section in sections for piece in section)
        check_size(size_bytes + self._buffers_bytes)

        inline = b""
        stream: list[Block] = []
        if size_bytes <= inline_bytes:
            inline = b"".join(piece for section in sections for piece in section)
        else:
            stream = [self._outbox.intern(data) for section in sections for data in _join_short(section) if data]

        of_handles = list(dict.fromkeys(block for handle in self.handles for block in handle.parcel.blocks))
        blocks = (*stream, *self.buffers, *of_handles)
        if len(blocks) > MAX_PARTS:
            raise InvalidInput(f"the call has {len(blocks)} large parts, and at most {MAX_PARTS} can be sent; split it")

        needs_credential |= any(handle.parcel.needs_credential for handle in self.handles)
        manifest = Manifest(inline, _parts_of(stream), _parts_of(self.buffers), _parts_of(of_handles))
        names = frozenset(names).union(*(handle.parcel.names for handle in self.handles))
        return Parcel(manifest, blocks, needs_credential, names)


def _parts_of(blocks: list[Block]) -> tuple[Part, ...]:
    return tuple(block.part for block in blocks)


def _join_short(pieces: deque[bytes]) -> Iterator[bytes]:
    """Consume `pieces`. A long one, such as a large string, stays by itself, whatever is around it."""
    while pieces:
        run = [pieces.popleft()]
        size_bytes = len(run[0])
        while pieces and size_bytes < PART_BYTES and len(pieces[0]) < PART_BYTES:
            size_bytes += len(pieces[0])
            run.append(pieces.popleft())
        yield b"".join(run)
