"""Rebuilds the NumPy arrays in actors' messages. NumPy is imported only when an array arrives."""

from __future__ import annotations

from importlib import import_module
from typing import Any


def make_array(dtype: str, shape: tuple[int, ...], data: bytes) -> Any:
    """Return a writable array. Raises ValueError or TypeError if the parts do not fit, or NumPy is not installed."""
    try:
        numpy = import_module("numpy")
    except ImportError:
        raise ValueError("the message has a NumPy array; install numpy where it is received") from None
    return numpy.frombuffer(bytearray(data), dtype).reshape(shape)
