"""What `concurrent.futures` promises, asked of ProcessPoolExecutor and of ClusterExecutor alike.

ProcessPoolExecutor says what is right.
"""

import itertools
import multiprocessing
import os
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import (
    CancelledError,
    Executor,
    ProcessPoolExecutor,
    as_completed,
)
from concurrent.futures.process import BrokenProcessPool
from pathlib import Path
from typing import Any

import cloudpickle
import pytest

from tests.features.calls.shell.instant_cluster import InstantCluster, Served, executor

pytestmark = [pytest.mark.zmq, pytest.mark.slow]

LIMIT_S = 30
cloudpickle.register_pickle_by_value(sys.modules[__name__])  # no worker could import it


@pytest.fixture(params=["processes", "cluster"])
def pool(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Executor]:
    if request.param == "processes":
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload([__name__])  # or each worker imports pytest and the cluster anew
        with ProcessPoolExecutor(1, mp_context=context) as processes:
            yield processes
        return
    served = Served(InstantCluster(tmp_path, processes=True))
    with executor(served) as cluster:
        yield cluster
    served.close()


def double(number: int) -> int:
    return 2 * number


def nap(duration_s: float) -> float:
    time.sleep(duration_s)
    return duration_s


class Refused(Exception):
    def __init__(self, text: str) -> None:
        super().__init__(text)


def fails_for_a_reason() -> None:
    try:
        Path("/nowhere").stat()
    except OSError as error:
        refused = Refused("no")
        refused.add_note("try another")
        raise refused from error


def leaves() -> None:
    sys.exit(4)


def test_results_come_in_the_order_asked_for(pool: Executor) -> None:
    futures = [pool.submit(double, number) for number in range(5)]

    assert sorted(future.result(LIMIT_S) for future in as_completed(futures, LIMIT_S)) == [0, 2, 4, 6, 8]
    assert list(pool.map(double, range(5))) == [0, 2, 4, 6, 8]
    assert list(pool.map(pow, range(5), itertools.repeat(2), chunksize=2)) == [0, 1, 4, 9, 16]
    assert list(pool.map(double, [])) == []


def test_exceptions_keep_their_class_notes_and_reasons(pool: Executor) -> None:
    error = pool.submit(fails_for_a_reason).exception(LIMIT_S)

    assert isinstance(error, Refused) and error.args == ("no",)
    assert error.__notes__ == ["try another"]
    for part in ("FileNotFoundError", "The above exception was the direct cause", "fails_for_a_reason", "try another"):
        assert part in str(error.__cause__)


def test_a_call_that_exits_raises_where_its_result_is_asked_for(pool: Executor) -> None:
    with pytest.raises(SystemExit) as left:
        pool.submit(leaves).result(LIMIT_S)

    assert left.value.code == 4
    assert pool.submit(double, 1).result(LIMIT_S) == 2


@pytest.mark.parametrize("call", [(double, threading.Lock()), (threading.Lock,)])
def test_what_cannot_be_pickled_fails_its_future(pool: Executor, call: Any) -> None:
    assert isinstance(pool.submit(*call).exception(LIMIT_S), TypeError)
    assert pool.submit(double, 1).result(LIMIT_S) == 2


def test_a_process_that_dies_breaks_its_call(pool: Executor) -> None:
    die: Any = os._exit

    assert isinstance(pool.submit(die, 1).exception(LIMIT_S), BrokenProcessPool)


def wait_for_file(path: Path) -> Path:
    deadline_s = time.monotonic() + LIMIT_S
    while not path.exists() and time.monotonic() < deadline_s:
        time.sleep(0.01)
    return path


def test_map_gives_up_in_time_and_cancels_what_waits(pool: Executor, tmp_path: Path) -> None:
    gate = tmp_path / "go"
    assert next(pool.map(wait_for_file, [tmp_path], timeout=LIMIT_S)) == tmp_path
    results = pool.map(wait_for_file, [gate] * 5, timeout=0.1)

    with pytest.raises(TimeoutError):
        next(results)
    gate.touch()
    with pytest.raises(StopIteration):
        next(results)


def test_map_refuses_alike(pool: Executor) -> None:
    wrong: list[dict[str, Any]] = [{"chunksize": 0}, {"buffersize": 0}, {"buffersize": "2"}]
    for options, kind in zip(wrong, (ValueError, ValueError, TypeError), strict=True):
        with pytest.raises(kind):
            pool.map(double, [1], **options)


@pytest.mark.parametrize("chunksize", [1, 3])
def test_map_takes_no_more_than_its_buffer_ahead(pool: Executor, chunksize: int) -> None:
    taken = 0

    def numbers() -> Iterator[int]:
        nonlocal taken
        while True:
            taken += 1
            yield taken

    options: Any = {"buffersize": 2, "chunksize": chunksize}
    results = pool.map(double, numbers(), **options)
    assert taken == 2 * chunksize
    assert [next(results) for _ in range(6)] == [2, 4, 6, 8, 10, 12]
    assert taken == 2 * chunksize + 6


def test_shutdown_refuses_and_lets_what_was_submitted_run(pool: Executor) -> None:
    futures = [pool.submit(double, number) for number in range(4)]
    pool.shutdown(wait=False)

    with pytest.raises(RuntimeError, match="cannot schedule new futures after shutdown"):
        pool.submit(double, 1)
    assert [future.result(LIMIT_S) for future in futures] == [0, 2, 4, 6]
    pool.shutdown()


def test_shutdown_cancels_what_waits_on_request(pool: Executor) -> None:
    pool.submit(double, 1).result(LIMIT_S)
    futures = [pool.submit(nap, 0.3) for _ in range(12)]

    pool.shutdown(cancel_futures=True)

    assert futures[-1].cancelled()
    with pytest.raises(CancelledError):
        futures[-1].result()
