"""Pickle reducers that expose the buffers of those arrays and tensors that do not expose them by themselves. Imports
none of their libraries.

Contiguous NumPy arrays of numbers need no help, and neither do whole Arrow arrays. pandas consists of those two.
"""

import sys
from collections.abc import Callable
from importlib import import_module
from pickle import PickleBuffer
from typing import Any
lazy import ctypes

from mesos_actor.features.workers.values import MIN_BUFFER_BYTES

type Reduced = tuple[Any, ...] | None
"""The result of a reducer, in the form of `__reduce__`; None leaves the object to pickle."""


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


def _reduce_tensor(tensor: Any) -> Reduced:
    """PyTorch would pickle a slice with all of the storage that it was cut from."""
    if not _is_exactly(tensor, "torch"):
        return None
    is_dense = tensor.layout is sys.modules["torch"].strided and not (tensor.is_nested or tensor.is_quantized)
    if not is_dense or tensor.untyped_storage().nbytes() - tensor.nbytes < MIN_BUFFER_BYTES:
        return None

    if tensor.is_cpu and tensor.nbytes and tensor.is_contiguous() and not (tensor.is_conj() or tensor.is_neg()):
        begin = tensor.storage_offset() * tensor.element_size()
        window = tensor.untyped_storage()[begin : begin + tensor.nbytes]  # this copies nothing
        compact = tensor.new_empty(0).set_(window, 0, tensor.shape)
    else:
        compact = tensor.detach().clone()
    compact.requires_grad_(tensor.requires_grad)
    vars(compact).update(vars(tensor))
    return tuple(compact.__reduce_ex__(5))


def _reduce_typed_storage(storage: Any) -> Reduced:
    """PyTorch pickles a tensor as its shape and its storage, and a storage as a copy by `torch.save`."""
    untyped = getattr(storage, "_untyped_storage", None) if _is_exactly(storage, "torch") else None
    if untyped is None or not _is_in_memory(untyped):
        return None
    return _make_typed_storage, (untyped, storage.dtype)


def _reduce_storage(storage: Any) -> Reduced:
    if not _is_exactly(storage, "torch") or not _is_in_memory(storage):
        return None
    if not storage.nbytes():
        return _make_storage, (bytearray(),)
    memory: Any = (ctypes.c_ubyte * storage.nbytes()).from_address(storage.data_ptr())
    memory.owner = storage
    return _make_storage, (PickleBuffer(memory),)


def _is_in_memory(storage: Any) -> bool:
    return bool(storage.device.type == "cpu" and (storage.data_ptr() or not storage.nbytes()))


def _make_storage(buffer: bytearray | memoryview) -> Any:
    """Return a typed storage of bytes, as `torch.load` does. The newer dtypes, such as uint16, rely on that."""
    torch = import_module("torch")
    tensor = torch.frombuffer(buffer, dtype=torch.uint8) if buffer else torch.empty(0, dtype=torch.uint8)
    if isinstance(buffer, bytearray):  # a small one, from inside the pickle; PyTorch's own memory can be resized
        tensor = tensor.clone()
    return torch.TypedStorage(wrap_storage=tensor.untyped_storage(), dtype=torch.uint8, _internal=True)


def _make_typed_storage(of_bytes: Any, dtype: Any) -> Any:
    untyped = of_bytes._untyped_storage  # noqa: SLF001 - the public method warns that typed storages are deprecated
    return import_module("torch").TypedStorage(wrap_storage=untyped, dtype=dtype, _internal=True)


# Stored pickles know these by that module.
_make_storage.__module__ = _make_typed_storage.__module__ = "mesos_actor.features.calls.shell.arrays"


def _reduce_arrow(value: Any) -> Reduced:
    """Arrow would pickle a slice with all of the buffers that it was cut from. Tables consist of such arrays."""
    arrow = sys.modules["pyarrow"]
    if not isinstance(value, arrow.Array):
        return None
    try:
        if value.get_total_buffer_size() - value.nbytes < MIN_BUFFER_BYTES:
            return None
        return tuple(arrow.concat_arrays([value]).__reduce__())
    except arrow.ArrowException, TypeError:  # a type that Arrow cannot measure or join travels whole
        return None


_REDUCERS: dict[str, Callable[[Any], Reduced]] = {
    "ndarray": _reduce_ndarray,
    "Tensor": _reduce_tensor,
    "TypedStorage": _reduce_typed_storage,
    "UntypedStorage": _reduce_storage,
}
"""The reducer for each kind of array, by the name of its class."""


def reduce_array(value: Any) -> Reduced:
    """Return how an array or a tensor travels, whether in an argument, a result or an exception."""
    kind = type(value)
    reduce = _reduce_arrow if kind.__module__ == "pyarrow.lib" else _REDUCERS.get(kind.__name__)
    return reduce(value) if reduce else None
