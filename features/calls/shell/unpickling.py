"""Makes a value of its parts (values.py), in a worker. Buffers are mapped copy-on-write, so they are not copied."""

from __future__ import annotations

import contextlib
import io
import mmap
import os
import pickle
import weakref
from collections.abc import Callable, Iterable
from contextvars import ContextVar
from functools import cache, partial
from pathlib import Path
from typing import Any

import msgspec

from ..values import Manifest, Part

HUGE_BYTES = 4 << 20
"""From this size on, `allocate` pays."""
_UNPICKLE: ContextVar[Callable[[Manifest], Any]] = ContextVar("unpickle")


def unpickle(manifest: Manifest, read: Callable[[Part], memoryview], load: Callable[..., Any] = pickle.load) -> Any:
    """Return the value, with the values of its handles in their places. Raises whatever the pickle raises."""
    pieces = map(read, manifest.stream) if manifest.stream else [memoryview(manifest.inline)]
    token = _UNPICKLE.set(partial(unpickle, read=read, load=load))
    try:
        return load(io.BufferedReader(Pieces(pieces)), buffers=map(read, manifest.buffers))
    finally:
        _UNPICKLE.reset(token)


def resolve_handle(encoded_manifest: bytes) -> Any:
    """Return a handle's value. A handle is pickled as a call of this function."""
    return _UNPICKLE.get()(msgspec.msgpack.decode(encoded_manifest, type=Manifest))


def allocate(size_bytes: int) -> memoryview:
    """Return new memory for a copy. Most of a copy's time goes to page faults, so this asks for huge pages."""
    memory = mmap.mmap(-1, size_bytes, access=mmap.ACCESS_COPY)
    with contextlib.suppress(AttributeError, OSError):  # this system has none
        memory.madvise(mmap.MADV_HUGEPAGE)
    return memoryview(memory)


def map_part(directory: Path, part: Part) -> memoryview:
    """Map a part's file. Only the pages that are changed become this process's own. Raises OSError."""
    import ctypes

    # Before Python 3.13, each `mmap.mmap` keeps a descriptor open, and a model may have thousands of buffers.
    with (directory / part.digest.hex()).open("rb", buffering=0) as file:
        if os.fstat(file.fileno()).st_size != part.size_bytes:
            raise OSError(f"{file.name} does not have the {part.size_bytes} bytes that were sent")
        access = mmap.PROT_READ | mmap.PROT_WRITE
        address = _libc().mmap(None, part.size_bytes, access, mmap.MAP_PRIVATE, file.fileno(), 0)
    if address == ctypes.c_void_p(-1).value:
        raise OSError(f"{part.size_bytes} bytes cannot be mapped: {os.strerror(ctypes.get_errno())}")

    memory = (ctypes.c_ubyte * part.size_bytes).from_address(address)
    weakref.finalize(memory, _libc().munmap, address, part.size_bytes).atexit = False
    return memoryview(memory).cast("B")


@cache
def _libc() -> Any:
    from ctypes import CDLL, c_int, c_long, c_size_t, c_void_p

    libc = CDLL(None, use_errno=True)
    libc.mmap.argtypes = (c_void_p, c_size_t, c_int, c_int, c_int, c_long)
    libc.mmap.restype = c_void_p
    libc.munmap.argtypes = (c_void_p, c_size_t)
    return libc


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
