"""Packs a batch of joblib's calls, and runs it in a worker process.

A search passes the same training data to every call. So the buffers of large arrays are taken out of the pickle and
named by their digest, and a worker caches those that repeat.
"""

from __future__ import annotations

import hashlib
import io
import os
import pickle
import sys
from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any
from weakref import WeakValueDictionary

import cloudpickle
from joblib import ParallelBackendBase
from threadpoolctl import threadpool_limits

MIN_SHARED_BYTES = 64 << 10
"""Smaller buffers stay in the pickle."""

Batch = Callable[[], list[Any]]


@dataclass(frozen=True)
class Request:
    """A batch as it is sent. `digests` names its buffers in order, and `attached` has the content of some of them."""

    pickled: bytes
    digests: tuple[bytes, ...]
    attached: dict[bytes, bytes]
    to_cache: frozenset[bytes] = frozenset()


@dataclass(frozen=True)
class Missing:
    """The answer of a worker that lacks these buffers. No call of the batch has run."""

    digests: frozenset[bytes]


# -- in the caller's process ------------------------------------------------------------------------------------------


@dataclass
class _Buffer:
    content: bytes


_unfinished: WeakValueDictionary[bytes, _Buffer] = WeakValueDictionary()
"""The buffers of all unfinished batches, by digest."""


class _Pickler(cloudpickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """NumPy gives a separate buffer only for a contiguous array, and a slice of columns is not one."""
        if type(value) is getattr(sys.modules.get("numpy"), "ndarray", None) and not value.flags.forc:
            return value.copy().__reduce_ex__(pickle.HIGHEST_PROTOCOL)
        return super().reducer_override(value)


class PackedBatch:
    """A snapshot of a batch. Its `request` omits the buffers that another unfinished batch has too, if they fit into a
    worker's cache of `cache_bytes`. Raises pickling errors."""

    def __init__(self, batch: Batch, cache_bytes: int) -> None:
        self._buffers: dict[bytes, _Buffer] = {}
        digests: list[bytes] = []
        attached: dict[bytes, bytes] = {}

        def stays_in_pickle(buffer: pickle.PickleBuffer) -> bool:
            with buffer.raw() as view:
                if not MIN_SHARED_BYTES <= view.nbytes <= cache_bytes:
                    return True
                digests.append(digest := hashlib.sha256(view).digest())
                if (known := _unfinished.get(digest)) is None:
                    known = _unfinished[digest] = _Buffer(bytes(view))
                    attached[digest] = known.content
            self._buffers[digest] = known
            return False

        file = io.BytesIO()
        _Pickler(file, pickle.HIGHEST_PROTOCOL, stays_in_pickle).dump(batch)
        self.request = Request(file.getvalue(), tuple(digests), attached)

    def attach(self, missing: Missing) -> None:
        """Add buffers to `request`. The earlier ones stay, because the request may reach another worker next."""
        attached = self.request.attached | {digest: self._buffers[digest].content for digest in missing.digests}
        self.request = replace(self.request, attached=attached, to_cache=self.request.to_cache | missing.digests)


# -- in a worker ------------------------------------------------------------------------------------------------------

_cache: dict[bytes, bytes] = {}
"""Buffers by digest, the least recently used first."""


def run_batch(request: Request, threads: int, cache_bytes: int) -> list[Any] | Missing:
    """Return the results. BLAS and OpenMP get `threads` threads, instead of one for each core of the host."""
    known = _cache | request.attached
    if missing := frozenset(request.digests).difference(known):
        return Missing(missing)
    _remember(((one, known[one]) for one in request.digests if one in _cache or one in request.to_cache), cache_bytes)
    copies = [bytearray(known[digest]) for digest in request.digests]  # a call may write to its arguments
    batch: Batch = pickle.loads(request.pickled, buffers=copies)  # noqa: S301 - the caller's own, like the call itself
    _limit_threads(threads, len(sys.modules))
    return batch()


def _remember(buffers: Iterable[tuple[bytes, bytes]], cache_bytes: int) -> None:
    for digest, content in buffers:
        _cache.pop(digest, None)
        _cache[digest] = content
    size_bytes = sum(map(len, _cache.values()))
    while size_bytes > cache_bytes:
        size_bytes -= len(_cache.pop(next(iter(_cache))))


@lru_cache(maxsize=1)
def _limit_threads(threads: int, _modules: int) -> None:
    """Finding the loaded libraries takes milliseconds, so it is repeated only after an import."""
    os.environ.update(dict.fromkeys(ParallelBackendBase.MAX_NUM_THREADS_VARS, str(threads)))  # for later imports
    threadpool_limits(threads)
