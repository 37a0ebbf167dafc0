"""Offers pickle the buffers of those arrays that do not offer them by themselves. Imports none of their libraries.

Contiguous NumPy arrays of numbers need no help, and neither does Arrow. pandas consists of those two.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from importlib import import_module
from pickle import PickleBuffer
from typing import Any

from ..values import MIN_BUFFER_BYTES

Reduced = tuple[Any, ...] | None
"""As from `__reduce__`; None leaves the object to pickle."""


def _is_exactly(value: Any, module: str) -> bool:
    return type(value) is getattr(sys.modules.get(module), type(value).__name__, None)


def _reduce_ndarray(array: Any) -> Reduced:
    if not _is_exactly(array, "numpy") or array.nbytes < MIN_BUFFER_BYTES or array.dtype.hasobject:
        return None
    if array.dtype.kind in "mM":  # the buffer protocol knows no times
        return type(array).view, (array.view("i8"), array.dtype)
    if not array.flags.forc:
        return tuple(array.copy().__reduce_ex__(5))
    return None


def _reduce_typed_storage(storage: Any) -> Reduced:
    """PyTorch pickles a tensor as its shape and its storage, and a storage as a copy by `torch.save`."""
    untyped = getattr(storage, "_untyped_storage", None) if _is_exactly(storage, "torch") else None
    if untyped is None or not _is_in_memory(untyped):
        return None
    return _make_typed_storage, (untyped, storage.dtype)


def _reduce_storage(storage: Any) -> Reduced:
    if not _is_exactly(storage, "torch") or not _is_in_memory(storage):
        return None
    import ctypes

    memory: Any = (ctypes.c_ubyte * storage.nbytes()).from_address(storage.data_ptr())
    memory.owner = storage
    return _make_storage, (PickleBuffer(memory),)


def _is_in_memory(storage: Any) -> bool:
    return bool(storage.device.type == "cpu" and storage.nbytes() and storage.data_ptr())


def _make_storage(buffer: bytearray | memoryview) -> Any:
    """Return a typed storage of bytes, as `torch.load` does. The newer dtypes, such as uint16, rely on that."""
    torch = import_module("torch")
    tensor = torch.frombuffer(buffer, dtype=torch.uint8)
    if isinstance(buffer, bytearray):  # a small one, from inside the pickle; PyTorch's own memory can be resized
        tensor = tensor.clone()
    return torch.TypedStorage(wrap_storage=tensor.untyped_storage(), dtype=torch.uint8, _internal=True)


def _make_typed_storage(of_bytes: Any, dtype: Any) -> Any:
    untyped = of_bytes._untyped_storage  # noqa: SLF001 - the public method warns that typed storages are deprecated
    return import_module("torch").TypedStorage(wrap_storage=untyped, dtype=dtype, _internal=True)


ARRAY_REDUCERS: dict[str, Callable[[Any], Reduced]] = {
    "ndarray": _reduce_ndarray,
    "TypedStorage": _reduce_typed_storage,
    "UntypedStorage": _reduce_storage,
}
"""By the name of the class."""
