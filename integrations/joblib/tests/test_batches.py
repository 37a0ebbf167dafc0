"""Which buffers are sent and cached, with this process as the worker."""

from __future__ import annotations

from functools import partial
from typing import Any

import numpy as np
import pytest

from mesos_actor_joblib import batches
from mesos_actor_joblib.batches import MIN_SHARED_BYTES, Missing, PackedBatch, run_batch

CACHE_BYTES = 2 * MIN_SHARED_BYTES


@pytest.fixture(autouse=True)
def _new_worker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(batches, "_cache", {})
    monkeypatch.setattr(batches, "_limit_threads", lambda *_: None)


def array(value: int, size_bytes: int = MIN_SHARED_BYTES) -> Any:
    return np.full(size_bytes, value, np.uint8)


def pack(*arrays: Any) -> PackedBatch:
    return PackedBatch(partial(list, arrays), CACHE_BYTES)


def run(batch: PackedBatch) -> tuple[list[Any], int]:
    """Returns the results, and the number of requests."""
    for requests in range(1, 10):
        answer = run_batch(batch.request, 1, CACHE_BYTES)
        if not isinstance(answer, Missing):
            return answer, requests
        batch.attach(answer)
    raise AssertionError("the worker keeps asking")


def test_an_array_is_cached_once_it_repeats() -> None:
    first, second, third = (pack(array(1)) for _ in range(3))

    assert (run(first)[1], len(batches._cache)) == (1, 0)
    assert (run(second)[1], run(third)[1], third.request.attached) == (2, 1, {})


def test_an_array_that_changes_between_batches_is_sent_as_it_was() -> None:
    changing = array(0)
    packed = []
    for value in (1, 2, 1):
        changing[:] = value
        packed.append(pack(changing))
    changing[:] = 9

    assert [run(batch)[0][0].max() for batch in packed] == [1, 2, 1]


def test_more_arrays_than_the_cache_holds() -> None:
    packed = [pack(array(1), array(2), array(3), array(4, CACHE_BYTES + 1)) for _ in range(3)]

    assert [[one[0] for one in run(batch)[0]] for batch in packed] == [[1, 2, 3, 4]] * 3
    assert sum(map(len, batches._cache.values())) == CACHE_BYTES


def test_every_layout_arrives_equal() -> None:
    square = np.arange(100 * 100.0).reshape(100, 100)
    layouts = [square, square.T, square[:, 1:], square[::-1], square.astype(object)[::2], square.astype("M8[s]")[:, 1:]]
    packed = [pack(*layouts) for _ in range(2)]

    for batch in packed:
        assert all(map(np.array_equal, run(batch)[0], layouts))
