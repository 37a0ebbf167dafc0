"""`ClusterExecutor` and its worker, against a master that runs the worker's code itself."""

import operator
import os
import re
import sys
import weakref
from collections.abc import Iterator
from concurrent.futures import BrokenExecutor, ProcessPoolExecutor, wait
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.actors import callbacks
from mesos_actor.features.calls.shell.executor import ClusterExecutor, RemoteError, RemoteTraceback
from mesos_actor.features.calls.shell.results import opened
from mesos_actor.features.calls.wire import VALUE
from mesos_actor.features.workers import values
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.runtime.logs import MemoryLog
from tests.features.calls.shell.instant_cluster import InstantCluster, Served, executor
from tests.patience import PATIENCE_S


@pytest.fixture
def served(tmp_path: Path) -> Iterator[Served]:
    made = Served(InstantCluster(tmp_path))
    yield made
    made.close()


def fails(text: str) -> None:
    raise LookupError(text)


class Awkward(Exception):
    """The plain pickler cannot bring it back: its arguments are not those of its base."""

    def __init__(self, one: int, two: int) -> None:
        super().__init__(f"{one} and {two}")


def awkward() -> None:
    raise Awkward(1, 2)


@pytest.mark.zmq
def test_results_come_back(served: Served) -> None:
    factor = 3
    with executor(served) as pool:
        futures = [pool.submit(lambda x: x * factor, number) for number in range(20)]

        assert [future.result(PATIENCE_S) for future in futures] == [number * 3 for number in range(20)]
        assert pool.submit(pow, 2, exp=5).result(PATIENCE_S) == 32


@pytest.mark.zmq
def test_exceptions_come_back_with_the_traceback_of_the_worker(served: Served) -> None:
    with executor(served) as pool:
        error = pool.submit(fails, "gone").exception(10)
        strange = pool.submit(awkward).exception(10)

    assert isinstance(error, LookupError) and error.args == ("gone",)
    assert isinstance(error.__cause__, RemoteTraceback)
    assert "in fails" in str(error.__cause__)
    assert isinstance(strange, Awkward) and strange.args == ("1 and 2",)


@pytest.mark.zmq
def test_tracebacks_name_the_file_of_a_function_that_travelled_by_value(served: Served) -> None:
    def local() -> None:
        raise LookupError

    with executor(served) as pool:
        error = pool.submit(local).exception(10)

    assert error is not None and f'File "{__file__}"' in str(error.__cause__)


@pytest.mark.zmq
@pytest.mark.parametrize("chunksize", [1, 7])
def test_map_keeps_the_order(served: Served, chunksize: int) -> None:
    with executor(served) as pool:
        result = list(pool.map(operator.add, range(20), range(100, 120), chunksize=chunksize))

    assert result == [100 + 2 * number for number in range(20)]


@pytest.mark.zmq
def test_waiting_calls_can_be_cancelled(served: Served) -> None:
    with executor(served) as pool:
        assert pool.submit(abs, 0).result(PATIENCE_S) == 0
        served.cluster.hold = True
        waiting = [pool.submit(abs, number) for number in range(40)]
        cancelled = [future.cancel() for future in waiting]
        pool.shutdown(cancel_futures=True)

    assert sum(cancelled) > 0
    assert wait(waiting, 1).not_done == set()
    with pytest.raises(RuntimeError, match="after shutdown"):
        pool.submit(abs, 1)


@pytest.mark.zmq
def test_submit_waits_while_too_many_calls_are_unfinished(served: Served) -> None:
    with executor(served, max_pending=2) as pool:
        futures = [pool.submit(abs, number) for number in range(30)]
        done, _ = wait(futures, 10)

    assert len(done) == 30


@pytest.mark.zmq
def test_a_scheduler_that_is_refused_breaks_everything_with_the_reason(served: Served) -> None:
    served.cluster.refuse = True
    with executor(served) as pool:
        try:
            error = pool.submit(abs, 1).exception(10)
        except BrokenExecutor as raised:
            error = raised
        assert isinstance(error, BrokenExecutor)
        assert "unauthorized: not you" in str(error)
        with pytest.raises(BrokenExecutor, match="not you"):
            pool.submit(abs, 2)


@pytest.mark.zmq
def test_calls_that_cannot_be_sent_say_why(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    with executor(served) as pool:
        monkeypatch.setattr(values, "MAX_VALUE_BYTES", 1000)
        assert isinstance(pool.submit(len, [bytes(100_001)]).exception(10), InvalidInput)


@pytest.mark.zmq
def test_an_exception_may_name_a_file_that_is_not_utf_8(served: Served) -> None:
    name = os.fsdecode(b"\xff")
    with executor(served) as pool:
        error = pool.submit(fails, name).exception(30)

    assert isinstance(error, LookupError) and error.args == (name,)


def test_an_exit_while_a_result_is_decoded_fails_only_its_call(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patched:
        patched.setattr("pickle.loads", sys.exit)
        _, error = opened([VALUE])

    assert isinstance(error, RemoteError)


@pytest.mark.zmq
def test_only_max_pending_limits_the_queue(served: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(callbacks, "MAX_POSTED", 0)
    with executor(served) as pool:
        assert list(pool.map(str, range(3))) == ["0", "1", "2"]


@pytest.mark.zmq
def test_a_function_and_its_arguments_keep_their_shared_objects(served: Served) -> None:
    items = [1]
    with executor(served) as pool:
        assert pool.submit(lambda given: given is items, items).result(30)


@pytest.mark.zmq
@pytest.mark.parametrize("chunksize", [1, 2])
def test_map_keeps_no_result_that_it_has_given(served: Served, chunksize: int) -> None:
    with executor(served) as pool:
        results = pool.map(lambda item: {item}, range(3), chunksize=chunksize)
    given = weakref.ref(next(results))
    assert given() is None


@pytest.mark.parametrize(
    "options",
    [
        {"max_workers": 0},
        {"max_workers": "2"},
        {"initializer": 1},
        {"max_tasks_per_child": 0},
        {"max_tasks_per_child": 1.5},
    ],
)
def test_wrong_arguments_raise_what_the_standard_executor_raises(options: dict[str, Any]) -> None:
    with pytest.raises((TypeError, ValueError)) as standard:
        ProcessPoolExecutor(**options)
    with pytest.raises(standard.type, match=re.escape(str(standard.value))):
        ClusterExecutor(insecure=True, **options)


def test_wrong_options_are_named() -> None:
    wrong: list[dict[str, Any]] = [{"slots": 0}, {"retries": -1}, {"max_pending": 0}, {"max_workers": 0}]
    wrong += [{"lane_ports": range(0)}, {"lane_ports": range(1, 70_000)}, {"lane_ports": range(1, 2), "lane": False}]
    wrong += [
        {"max_tasks_per_child": 0},
        {"constraints": "a==b"},
        {"custom_resources": {"gpus": 1}},
        {"slots": 2, "gpus": 1},
    ]
    wrong += [{"env": {"THREADS": 1}}]
    for options in wrong:
        with pytest.raises(InvalidInput, match=next(iter(options))):
            ClusterExecutor(insecure=True, **options)
    with pytest.raises(InvalidInput, match="role: "):
        ClusterExecutor(insecure=True, role="bad role", log=MemoryLog())
