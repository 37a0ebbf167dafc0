"""Fetches and unpacks the layers that an image store lacks: several at a time, and each once for all pulls that need
it.

Only pulls from one **origin**, a registry or a path, wait for each other. An origin can hang for any time, which must
not hold up the images of another.
"""

import threading
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait
from contextvars import copy_context
from typing import NamedTuple

from mesos_actor.isolation.images.source import ImageSource, LayerBlob
from mesos_actor.isolation.images.tar import ByteSource
from mesos_actor.isolation.images.unpack import Unpacked
from mesos_actor.isolation.pipeline.fetch_context import current_context
from mesos_actor.protocol.fetching import Progress

_POLL_S = 0.1


class _Claim:
    """One pull's turn to fetch a layer."""

    def __init__(self) -> None:
        self.done_bytes = 0
        self.released = threading.Event()


class Claims:
    """Tracks which pull is fetching which layer of one image store. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._holders: dict[tuple[str, str], _Claim] = {}

    def take(self, origin: str, diff_id: str, claim: _Claim) -> _Claim:
        """Give the layer to `claim` unless another claim has it. Returns the holder."""
        with self._lock:
            return self._holders.setdefault((origin, diff_id), claim)

    def release(self, origin: str, diff_id: str) -> None:
        with self._lock:
            self._holders.pop((origin, diff_id)).released.set()


class Destination(NamedTuple):
    """The interface of the image store into which a pull puts its layers."""

    claims: Claims
    has_layer: Callable[[str], bool]
    unpack: Callable[[ByteSource, LayerBlob], Unpacked]


class _Counted:
    """A layer's stream, which counts its bytes and outlasts temporary errors."""

    def __init__(self, stream: ByteSource, diff_id: str, claim: _Claim, progress: Progress) -> None:
        self._stream = stream
        self._diff_id = diff_id
        self._claim = claim
        self._progress = progress

    def read(self, size: int, /) -> bytes:
        data = current_context().retry(lambda: self._stream.read(size))
        self._claim.done_bytes += len(data)
        self._progress.count(self._claim.done_bytes, self._diff_id)
        return data


class LayerFetches:
    """Fetches and unpacks the missing layers of one image pull. Use it within `FetchContext.fetching`, which gives the
    `progress`.
    """

    def __init__(
        self, source: ImageSource, origin: str, destination: Destination, progress: Progress, at_a_time: int
    ) -> None:
        self._at_a_time = at_a_time
        self._source = source
        self._origin = origin
        self._destination = destination
        self._progress = progress
        self._claimed: set[str] = set()

    def run(self, layers: Sequence[LayerBlob]) -> Generator[dict[str, Unpacked]]:
        """Yield the layers by diff id as they become complete, without those that another pull has stored. The caller
        stores each batch before it asks for the next. Raises the first error of any layer, and cancels the context."""
        self._progress.total_bytes = sum(max(0, layer.size_bytes) for layer in layers)
        largest_first = sorted(layers, key=lambda layer: -layer.size_bytes)  # so that no large one runs alone at last
        pool = ThreadPoolExecutor(self._at_a_time, "layer")
        unfinished = {pool.submit(copy_context().run, self._fetch, layer) for layer in largest_first}
        try:
            while unfinished:
                finished, unfinished = wait(unfinished, return_when=FIRST_COMPLETED)
                complete: dict[str, Unpacked] = {}
                for future in finished:
                    if future.exception() is None:
                        complete |= future.result()

                yield complete
                self._release(*complete)
                for future in finished:
                    future.result()
        finally:
            if unfinished:
                current_context().cancel()
            pool.shutdown(cancel_futures=True)
            self._release(*self._claimed)

    def _fetch(self, layer: LayerBlob) -> dict[str, Unpacked]:
        claim = self._await_turn(layer.diff_id)
        if self._destination.has_layer(layer.diff_id):
            self._progress.count(max(0, layer.size_bytes), layer.diff_id)
            self._release(layer.diff_id)
            return {}

        with self._source.open(layer) as stream:
            counted = _Counted(stream, layer.diff_id, claim, self._progress)
            return {layer.diff_id: self._destination.unpack(counted, layer)}

    def _await_turn(self, diff_id: str) -> _Claim:
        """Wait while another pull fetches the layer, whose bytes count as this pull's progress too."""
        claim = _Claim()
        while True:
            current_context().check()
            holder = self._destination.claims.take(self._origin, diff_id, claim)
            if holder is claim:
                self._claimed.add(diff_id)
                return claim
            holder.released.wait(_POLL_S)
            self._progress.count(holder.done_bytes, diff_id)

    def _release(self, *diff_ids: str) -> None:
        for diff_id in diff_ids:
            self._claimed.remove(diff_id)
            self._destination.claims.release(self._origin, diff_id)
