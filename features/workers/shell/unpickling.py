"""Rebuilds a large value from its parts (values.py), in a worker. Buffers are mapped copy-on-write, so they are not
copied.
"""

import contextlib
import io
import mmap
import os
import pickle
from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from typing import Any

import msgspec

from mesos_actor.features.workers.values import Manifest, Part

HUGE_BYTES = 4 << 20
"""The size from which a copy uses the huge pages of `allocate`."""
SPARED_BYTES = 8 << 30
"""The disk space that mapped values leave free. They also leave at least a tenth of the disk."""
_UNPICKLE: ContextVar[Callable[[Manifest], Any]] = ContextVar("unpickle")
_INPUTS: ContextVar[Sequence[Any]] = ContextVar("inputs")


def unpickle(manifest: Manifest, read: Callable[[Part], memoryview]) -> Any:
    """Return the value, with the values of its handles in their places. Raises whatever the pickle raises."""
    if not (manifest.stream or manifest.buffers or manifest.of_handles):
        return pickle.loads(manifest.inline)  # noqa: S301 - from the program whose code this process runs

    pieces = map(read, manifest.stream) if manifest.stream else [memoryview(manifest.inline)]
    token = _UNPICKLE.set(partial(unpickle, read=read))
    try:
        return pickle.load(io.BufferedReader(Pieces(pieces)), buffers=map(read, manifest.buffers))  # noqa: S301 - as above
    finally:
        _UNPICKLE.reset(token)


def resolve_handle(encoded_manifest: bytes) -> Any:
    """Return a handle's value. A handle is pickled as a call of this function."""
    manifest = msgspec.msgpack.decode(encoded_manifest, type=Manifest)
    if (resolve := _UNPICKLE.get(None)) is not None:
        return resolve(manifest)
    return unpickle(manifest, partial(map_part, Path()))  # a call without parts, and so a handle without any


def resolve_call(encoded_manifest: bytes, inputs: Sequence[Any]) -> Any:
    """Return a call that has waited for futures, with `inputs` in their places."""
    token = _INPUTS.set(inputs)
    try:
        return resolve_handle(encoded_manifest)
    finally:
        _INPUTS.reset(token)


def resolve_input(position: int) -> Any:
    """Return a future's result. A future is pickled as a call of this function."""
    return _INPUTS.get()[position]


def allocate(size_bytes: int) -> memoryview:
    """Return new memory for a copy. Most of a copy's time goes to page faults, so this asks for huge pages."""
    memory = mmap.mmap(-1, size_bytes, access=mmap.ACCESS_COPY)
    with contextlib.suppress(AttributeError, OSError):  # this system has none
        memory.madvise(mmap.MADV_HUGEPAGE)
    return memoryview(memory)


def map_part(directory: Path, part: Part) -> memoryview:
    """Map a part's file, as `map_file` does. Raises OSError."""
    with (directory / part.digest.hex()).open("rb", buffering=0) as file:
        return map_file(file.fileno(), part.size_bytes)


def map_file(file: int, size_bytes: int) -> memoryview:
    """Map a file of this size. Only the pages that are changed become this process's own. Raises OSError."""
    if os.fstat(file).st_size != size_bytes:
        raise OSError(f"a value's file does not have the {size_bytes} bytes that were sent")
    # Without a descriptor of its own, because a model may have thousands of buffers.
    return memoryview(mmap.mmap(file, size_bytes, access=mmap.ACCESS_COPY, trackfd=False))


def has_ample_space(directory: str | Path, size_bytes: int) -> bool:
    """Whether a file of this size may stand in for memory there, which it does for as long as its value lives."""
    found = os.statvfs(directory)
    left_bytes = found.f_bavail * found.f_frsize - size_bytes
    return left_bytes >= max(SPARED_BYTES, found.f_blocks * found.f_frsize // 10)


class Pieces(io.RawIOBase):
    """Reads the pieces of a large value as a stream, without another copy."""

    def __init__(self, pieces: Iterable[bytes | memoryview]) -> None:
        self._pieces = iter(pieces)
        self._rest = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, target: Any) -> int:
        if not self._rest:
            self._rest = memoryview(next(self._pieces, b""))
        size = min(len(self._rest), len(target))
        target[:size] = self._rest[:size]
        self._rest = self._rest[size:]
        return size
