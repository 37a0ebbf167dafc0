"""Lets large calls share the equal parts of their pickles, in the submitter's memory and in a worker's sandbox.

Parts are named by their content, not by the object that they came from, so a changed value is never taken for its
former self. Joined, a call's parts are one ordinary pickle. pickling.py arranges that equal values give equal parts.
"""

from __future__ import annotations

import hashlib
import io
import itertools
from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple
from weakref import WeakValueDictionary

import msgspec

from .content import Content
from .wire import CALLS, Part, call_path

# -- in the submitter --------------------------------------------------------------------------------------------------

PART_BYTES = 256 << 10
"""Shorter pieces of a pickle are joined up to this size, which bounds the number of a call's parts."""
DIGEST_BYTES = 16
SAMPLES = 64


class _Block:
    """The bytes of a part. It lives as long as a call has it."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.part = Part(hashlib.sha256(data).digest()[:DIGEST_BYTES], len(data))


_BY_PART: WeakValueDictionary[Part, _Block] = WeakValueDictionary()
_BY_SAMPLE: WeakValueDictionary[bytes, _Block] = WeakValueDictionary()


def _intern(data: bytes) -> _Block:
    """Return the one block with these bytes. A comparison with a likely block is far cheaper than a digest."""
    sample = data[:: len(data) // SAMPLES + 1]
    block = _BY_SAMPLE.get(sample)
    if block is None or block.data != data:
        block = _Block(data)
        block = _BY_PART.setdefault(block.part, block)
        _BY_SAMPLE[sample] = block
    return block


def _join_short(pieces: deque[bytes]) -> Iterator[bytes]:
    """Consume `pieces`. A long one, such as an array's buffer, stays by itself, whatever is around it."""
    while pieces:
        run = [pieces.popleft()]
        size_bytes = len(run[0])
        while pieces and size_bytes < PART_BYTES and len(pieces[0]) < PART_BYTES:
            size_bytes += len(pieces[0])
            run.append(pieces.popleft())
        yield b"".join(run)


class SharedContent(Content):
    """A pickle that is made of `sections`, which it consumes. No part spans two of them."""

    def __init__(self, sections: Iterable[deque[bytes]], needs_credential: bool) -> None:
        self._blocks = [_intern(data) for section in sections for data in _join_short(section)]
        self.parts = tuple(block.part for block in self._blocks)
        super().__init__((block.data for block in self._blocks), needs_credential)


# -- in the worker -----------------------------------------------------------------------------------------------------

MAX_SPARE_BYTES = 128 << 20
MAX_SPARE_FILES = 256
"""Limits on the files that are kept although no present call needs them. The least recently used go first."""


class Extent(NamedTuple):
    """The place of a part, in a file of the directory CALLS."""

    file_name: str
    offset_bytes: int
    size_bytes: int


class Gap(NamedTuple):
    """Consecutive parts that a worker lacks, and their range in the call's pickle."""

    parts: tuple[Part, ...]
    begin_bytes: int
    end_bytes: int


def size_of(parts: Iterable[Part]) -> int:
    """Return the bytes of all `parts`."""
    return sum(part.size_bytes for part in parts)


class PartCache:
    """The parts in a worker's sandbox, in one file for each gap that was fetched. Its methods raise OSError."""

    def __init__(self, sandbox: Path) -> None:
        self._sandbox = sandbox
        self._extents: dict[Part, Extent] = {}
        #: File name -> what it has filled, the least recently used first.
        self._files: OrderedDict[str, Gap] = OrderedDict()
        #: Task id -> the parts of an unfinished call.
        self._pinned: dict[str, Sequence[Part]] = {}
        self._numbers = itertools.count()

    def pin(self, task_id: str, parts: Sequence[Part]) -> None:
        """Keep these parts until `release`. Others are evicted only now, so that a value of any size stays from one
        call to the next."""
        if task_id in self._pinned:
            return
        self._pinned[task_id] = parts

        pinned = itertools.chain.from_iterable(self._pinned.values())
        needed = {self._extents[part].file_name for part in pinned if part in self._extents}
        for name in needed:
            self._files.move_to_end(name)

        spare = [name for name in reversed(self._files) if name not in needed]
        spare_bytes = 0
        for count, name in enumerate(spare, 1):
            spare_bytes += self._files[name].end_bytes - self._files[name].begin_bytes
            if spare_bytes > MAX_SPARE_BYTES or count > MAX_SPARE_FILES:
                self._evict(name)

    def release(self, task_id: str) -> None:
        """Note that a task has ended."""
        if self._pinned.pop(task_id, None):
            call_path(self._sandbox, task_id).unlink(missing_ok=True)

    def first_gap(self, parts: Sequence[Part]) -> Gap | None:
        """Return what to fetch next for a call, or None if all its parts are here."""
        present = tuple(itertools.takewhile(lambda part: part in self._extents, parts))
        missing = tuple(itertools.takewhile(lambda part: part not in self._extents, parts[len(present) :]))
        if not missing:
            return None
        return Gap(missing, size_of(present), size_of(present + missing))

    def add(self, gap: Gap, fetched: Path) -> None:
        """Take over the file that fills `gap`. No other file may have any of its parts."""
        name = f"parts.{next(self._numbers)}"
        fetched.rename(self._sandbox / CALLS / name)
        self._files[name] = gap

        offset_bytes = 0
        for part in gap.parts:
            self._extents[part] = Extent(name, offset_bytes, part.size_bytes)
            offset_bytes += part.size_bytes

    def write_extents(self, task_id: str) -> None:
        """Write the file for `open_parts`, once a pinned call has no gap."""
        extents = [self._extents[part] for part in self._pinned[task_id]]
        call_path(self._sandbox, task_id).write_bytes(msgspec.msgpack.encode(extents))

    def clear(self) -> None:
        """Delete all files, which would otherwise stay as long as the sandbox."""
        for name in list(self._files):
            self._evict(name)

    def _evict(self, name: str) -> None:
        for part in set(self._files.pop(name).parts):
            del self._extents[part]
        (self._sandbox / CALLS / name).unlink(missing_ok=True)


# -- in a call's process -----------------------------------------------------------------------------------------------


class _ExtentReader(io.RawIOBase):
    def __init__(self, directory: Path, extents: Iterable[Extent]) -> None:
        self._directory = directory
        self._extents = deque(extents)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if not self._extents:
            return 0

        name, offset_bytes, size_bytes = self._extents.popleft()
        with (self._directory / name).open("rb") as file:
            file.seek(offset_bytes)
            read_bytes = file.readinto(memoryview(buffer)[:size_bytes])

        if read_bytes < size_bytes:
            self._extents.appendleft(Extent(name, offset_bytes + read_bytes, size_bytes - read_bytes))
        return read_bytes


def open_parts(path: Path) -> BinaryIO:
    """Open the pickle whose extents the file `path` lists. Raises OSError."""
    extents = msgspec.msgpack.decode(path.read_bytes(), type=list[Extent])
    return io.BufferedReader(_ExtentReader(path.parent, extents), PART_BYTES)
