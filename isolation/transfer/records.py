"""The records in which a volume is sent to another agent: one `Survey`, and then lists of records, of which the last is
empty.
"""

from typing import Annotated

import msgspec

CHUNK_BYTES = 512 << 10
"""The most file content in one record, and the size at which a frame is full."""
MAX_PATH_BYTES = 4_000
"""The longest path in a volume that can be moved."""
MAX_DEPTH = 200
"""The deepest nesting of directories in a volume that can be moved."""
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
    """A summary of the volumes to move, with their sizes and owners, taken while their users still run."""

    used_bytes: list[Count] = []
    file_counts: list[Count] = []
    """The number of files in each volume."""
    user_ids: set[UnixId] = set()
    accounts: list[UnixAccount] = []


class Begin(msgspec.Struct, tag=0, array_like=True):
    """A record of a volume transfer that creates an entry in the open directory, and opens that entry. With an empty
    name, it opens the next volume.
    """

    name: bytes
    kind: Count
    """The entry's file type, as `stat.S_IFMT` gives it."""
    size_bytes: Count = 0
    link_text: bytes = b""


class Data(msgspec.Struct, tag=1, array_like=True):
    """A record of a volume transfer that holds a part of the open file's content. What no such record covers
    is a hole.
    """

    offset_bytes: Count
    content: bytes


class Finish(msgspec.Struct, tag=2, array_like=True):
    """A record of a volume transfer that gives the open entry its attributes, and closes it."""

    mode: Count
    user_id: UnixId
    group_id: UnixId
    modified_ns: int
    xattrs: dict[bytes, bytes] = {}


class HardLink(msgspec.Struct, tag=3, array_like=True):
    """A record of a volume transfer that gives an earlier file a further name in the open directory."""

    name: bytes
    first_path: bytes


Record = Begin | Data | Finish | HardLink


def digested_parts(record: Record) -> tuple[bytes, ...]:
    """Return the bytes that a record adds to the digest."""
    if isinstance(record, Data):
        return msgspec.msgpack.encode((record.offset_bytes, len(record.content))), record.content
    return (msgspec.msgpack.encode(record),)
