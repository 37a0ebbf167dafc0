"""Holds a process's large values (values.py) once, and answers the workers that ask for them."""

from __future__ import annotations

import hashlib
import os
import stat
import threading
from functools import cache
from pathlib import Path
from weakref import WeakValueDictionary

from ....protocol.flow import PIECE_BYTES
from ..values import (
    DIGEST_BYTES,
    DIRECT_BYTES,
    Answer,
    Block,
    Data,
    Missing,
    Part,
    Place,
    Poll,
    Question,
    Released,
    Written,
)
from .unpickling import HUGE_BYTES, allocate

SAMPLES = 64
COMPARED_BYTES = 64 << 10


@cache
def own_boot_id() -> str:
    """Return this host's boot id; empty on another system than Linux, where no worker runs."""
    if not hasattr(os, "O_PATH"):
        return ""
    from ....isolation.launcher.process_tree import boot_id

    return boot_id()


def unfinished_name(part: Part) -> str:
    """Return the name of a part's file while the part is fetched."""
    return f"{part.digest.hex()}.part"


class BlockTable:
    """The `Outbox` of values.py. It keeps no block alive. Thread-safe."""

    def __init__(self) -> None:
        self._by_digest: WeakValueDictionary[bytes, Block] = WeakValueDictionary()
        self._by_sample: WeakValueDictionary[tuple[int, bytes], Block] = WeakValueDictionary()
        self._lock = threading.RLock()

    def intern(self, data: bytes | memoryview) -> Block:
        # A comparison with a likely block is far cheaper than a copy and a digest.
        sample = (len(data), bytes(data[:: len(data) // SAMPLES + 1]))
        block = self._by_sample.get(sample)
        if block is not None and _is_equal(block.data, data):
            return block

        snapshot = _snapshot(data)
        digest = hashlib.sha256(snapshot).digest()[:DIGEST_BYTES]
        with self._lock:
            block = self._by_digest.setdefault(digest, Block(Part(digest, len(snapshot)), snapshot))
        self._by_sample[sample] = block
        return block

    def answer(self, question: Question) -> Answer:
        if isinstance(question, Poll):
            return Released(tuple(digest for digest in question.digests if digest not in self._by_digest))

        block = self._by_digest.get(question.digest)
        if block is None:
            return Missing(question.digest, question.transfer)

        begin = question.begin_bytes
        if question.place is None:
            data = bytes(block.data[begin : min(question.end_bytes, begin + PIECE_BYTES)])
            return Data(question.digest, question.transfer, begin, data)

        end = min(question.end_bytes, begin + DIRECT_BYTES)
        is_written = _write_directly(question.place, block, begin, end)
        return Written(question.digest, question.transfer, end if is_written else 0)


def _snapshot(data: bytes | memoryview) -> bytes | memoryview:
    if isinstance(data, bytes) or len(data) < HUGE_BYTES:
        return bytes(data)
    copy = allocate(len(data))
    copy[:] = data
    return copy


def _is_equal(first: bytes | memoryview, second: bytes | memoryview) -> bool:
    """Compare data of equal length. `==` would go through a memoryview item by item, some twenty times slower."""
    if isinstance(first, bytes):
        return first is second or first.startswith(second)
    stretches = (slice(begin, begin + COMPARED_BYTES) for begin in range(0, len(first), COMPARED_BYTES))
    return all(first[stretch].tobytes().startswith(second[stretch]) for stretch in stretches)


def _write_directly(place: Place, block: Block, begin_bytes: int, end_bytes: int) -> bool:
    """Write a range of a block into a worker's file. Returns False if the bytes must go by message instead.

    The worker names only the directory. The file must exist there with the block's own name and size, and be no
    symbolic link, so a worker cannot have another file of this user overwritten.
    """
    if not own_boot_id() or place.boot_id != own_boot_id():
        return False

    path = Path(os.fsdecode(place.directory), unfinished_name(block.part))
    try:
        with open(os.open(path, os.O_WRONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "wb") as file:
            found = os.fstat(file.fileno())
            if not stat.S_ISREG(found.st_mode) or found.st_size != len(block.data):
                return False
            file.seek(begin_bytes)
            file.write(memoryview(block.data)[begin_bytes:end_bytes])
    except (OSError, ValueError):  # such as another user's directory; a full disk is reported by the worker's own write
        return False
    return True


OUTBOX = BlockTable()
"""Shared by all executors and clusters of this process, so that a handle works with each of them."""
