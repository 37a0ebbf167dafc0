"""Unpacks one layer blob into a directory, in this process or in a helper process."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import IO

import msgspec

from ..pipeline.helper_process import Failed, answer, order_of, run_apart
from .blob import Blob, Layer
from .errors import Cancelled, ImageError
from .tar import Source, TarReader
from .unpack import LayerUnpacker, Unpacked, UnpackLimits

MAX_MEMORY_BYTES = 1 << 30
"""Data memory limit of the helper. A zstd frame may need 128 MiB, and all directories of a layer are kept in memory."""
_PROGRAM = "from mesos_actor.isolation.images.layer import main; main()"


class LayerOrder(msgspec.Struct, frozen=True, kw_only=True):
    """A request to unpack a layer into the empty directory `path` and verify it. `what` names the layer in errors."""

    what: str
    path: str
    digest: str
    size_bytes: int
    diff_id: str
    limits: UnpackLimits


Unpack = Callable[[Source, LayerOrder, threading.Event], Unpacked]
"""An unpack function. Raises ImageError, after which the directory must be discarded."""


def unpack_here(blob: Source, order: LayerOrder, cancelled: threading.Event) -> Unpacked:
    """Unpack and verify the layer in this thread."""
    what = order.what
    plain = Layer(Blob(blob, what, order.digest, order.size_bytes), what, order.diff_id, order.limits)
    unpacked = LayerUnpacker(order.path, what, order.limits, cancelled).run(TarReader(plain, what))
    plain.finish()
    return unpacked


def unpack_apart(blob: Source, order: LayerOrder, cancelled: threading.Event) -> Unpacked:
    """Unpack and verify the layer in a helper process. It keeps our privileges, because files have many owners."""
    try:
        return msgspec.convert(run_apart(_PROGRAM, order, blob, order.path, cancelled, is_file=False), Unpacked)
    except Failed as error:
        if cancelled.is_set():
            raise Cancelled(f"{order.what}: cancelled") from None
        text = str(error)
        raise ImageError(text if text.startswith(order.what) else f"{order.what}: {text}", error.full) from None


def main() -> None:
    """Entry point of the helper process."""
    order = msgspec.convert(order_of(), LayerOrder)

    def work(blob: IO[bytes]) -> Unpacked:
        try:
            return unpack_here(blob, order, threading.Event())
        except ImageError as error:
            raise Failed(str(error), error.full) from None

    answer(work, MAX_MEMORY_BYTES, None)
