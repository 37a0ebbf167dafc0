"""What the source of a move sends: one `Survey`, and then lists of records, of which the last is empty."""

from __future__ import annotations

from typing import Annotated

import msgspec

CHUNK_BYTES = 512 << 10
MAX_PATH_BYTES = 4_000
MAX_DEPTH = 200
UnixId = Annotated[int, msgspec.Meta(ge=0, lt=(1 << 32) - 1)]
Count = Annotated[int, msgspec.Meta(ge=0)]


class UnixAccount(msgspec.Struct, frozen=True):
    """The ids of a team's Unix user on one host. An empty `name` is the agent's own user."""

    name: str
    user_id: UnixId
    group_id: UnixId
    first_id: UnixId = 0
    """The start of its range for the users of images; 0 if it has none."""


class Survey(msgspec.Struct):
    """What the volumes hold while their users still run."""

    used_bytes: list[Count] = []
    file_counts: list[Count] = []
    """Both for each volume."""
    user_ids: set[UnixId] = set()
    accounts: list[UnixAccount] = []


class Begin(msgspec.Struct, tag=0, array_like=True):
    """Creates an entry in the open directory, and opens that entry. With an empty name, it opens the next volume."""

    name: bytes
    kind: Count
    """As `stat.S_IFMT` gives it."""
    size_bytes: Count = 0
    link_text: bytes = b""


class Data(msgspec.Struct, tag=1, array_like=True):
    """A part of the open file. What no such record covers is a hole."""

    offset_bytes: Count
    content: bytes


class Finish(msgspec.Struct, tag=2, array_like=True):
    """Gives the open entry its attributes, and closes it."""

    mode: Count
    user_id: UnixId
    group_id: UnixId
    modified_ns: int
    xattrs: dict[bytes, bytes] = {}


class HardLink(msgspec.Struct, tag=3, array_like=True):
    """Gives an earlier file of the volume a further name in the open directory."""

    name: bytes
    first_path: bytes


Record = Begin | Data | Finish | HardLink


def digested_parts(record: Record) -> tuple[bytes, ...]:
    """Return the bytes that a record adds to the digest."""
    if isinstance(record, Data):
        return msgspec.msgpack.encode((record.offset_bytes, len(record.content))), record.content
    return (msgspec.msgpack.encode(record),)
