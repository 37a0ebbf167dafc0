"""Loads x86-64 machine code, for the two moments at which Python cannot run. Standard library only."""

from __future__ import annotations

import ctypes
import mmap
import platform

_KEPT: list[mmap.mmap] = []
"""Keeps the memory of `allocate` mapped."""


def allocate(size_bytes: int) -> int:
    """Return the address of new zeroed pages, which are never freed. Raises OSError."""
    _KEPT.append(mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS))
    return ctypes.addressof(ctypes.c_char.from_buffer(_KEPT[-1]))


def load(code: bytes) -> int | None:
    """Return the address of an executable page with `code`; None on another processor, or if the host refuses."""
    if platform.machine() != "x86_64" or ctypes.sizeof(ctypes.c_void_p) != 8:
        return None
    try:
        address = allocate(mmap.PAGESIZE)
    except OSError:
        return None
    ctypes.memmove(address, code, len(code))
    protect = ctypes.CDLL(None, use_errno=True).mprotect
    protect.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int)
    if protect(address, mmap.PAGESIZE, mmap.PROT_READ | mmap.PROT_EXEC):
        return None  # for example, SELinux denies execmem
    return address
