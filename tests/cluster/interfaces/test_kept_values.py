"""`keep`, and futures as arguments, on real workers."""

import os
import signal
from collections.abc import Iterator
from concurrent.futures import CancelledError, Future
from pathlib import Path
from typing import Any

import pytest

from mesos_actor import ClusterExecutor, WorkerLost
from mesos_actor.protocol.environment import HOME_QUOTA_BYTES
from tests.cluster.real_cluster import Cluster, until
from tests.patience import PATIENCE_S

MIB = 1 << 20
SCRIPT = """
def pieces(count):
    for number in range(count):
        yield bytes([number]) * (1 << 20)

def add_in_place(array):
    array += 1
    return array

def die_while_keeping():
    yield bytes(1 << 20)
    import os
    os._exit(1)
"""
script: dict[str, Any] = {"__name__": "__main__"}
exec(SCRIPT, script)  # noqa: S102 - so that no module of the tests travels


def open_pool(cluster: Cluster, home: Path, **options: Any) -> Any:
    env = {"HOME": str(home), HOME_QUOTA_BYTES: str(40 * MIB)}
    return ClusterExecutor(masters=cluster.masters, key_dir=cluster.key_dir, cpus=0.1, mem=64, env=env, **options)


def stored(home: Path) -> list[Path]:
    return list(home.glob(".cache/mesos-actor/values/*/[0-9a-f]*"))


@pytest.fixture(scope="module")
def home(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("home")


@pytest.fixture(scope="module")
def pool(shared: Cluster, home: Path) -> Iterator[Any]:
    with open_pool(shared, home, max_workers=1, retries=1) as made:
        yield made


def test_futures_are_arguments_anywhere_in_a_call(pool: Any) -> None:
    outside: Future[int] = Future()
    items = [pool.submit(abs, -1), pool.keep(abs, -2), outside]
    total = pool.submit(sum, items, start=pool.submit(abs, -10))
    items.clear()

    assert not total.done()
    outside.set_result(100)
    assert total.result(PATIENCE_S) == 113


def test_the_first_error_fails_a_long_chain_of_dependants(pool: Any) -> None:
    failing: Future[int] = Future()
    last = pool.submit(max, Future(), failing)
    for _ in range(1_500):
        last = pool.keep(abs, last)

    failing.set_exception(KeyError("first"))

    assert repr(last.exception(PATIENCE_S)) == "KeyError('first')"


def test_a_call_that_waits_for_a_future_can_be_cancelled(pool: Any) -> None:
    waiting = pool.submit(abs, Future())
    dependant = pool.submit(abs, waiting)

    assert waiting.cancel()
    assert isinstance(dependant.exception(PATIENCE_S), CancelledError)


def test_each_item_of_a_generator_is_kept_and_freed_by_itself(pool: Any, home: Path) -> None:
    handles = list(pool.keep(script["pieces"], 3).result(PATIENCE_S))
    assert [pool.submit(max, handle).result(PATIENCE_S) for handle in handles] == [0, 1, 2]

    del handles[1:]
    until(lambda: sum(map(_size_bytes, stored(home))) < 2 * MIB, "two items are freed")
    del handles[0]
    until(lambda: not stored(home), "all items are freed")


def _size_bytes(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0


def test_a_call_may_change_a_kept_array_without_harm_to_others(pool: Any) -> None:
    numpy = pytest.importorskip("numpy")
    zeros = pool.keep(numpy.zeros, MIB // 8)

    ones = [pool.submit(numpy.max, pool.keep(script["add_in_place"], zeros)) for _ in range(2)]

    assert [future.result(PATIENCE_S) for future in ones] == [1, 1]


def test_a_full_home_or_a_dead_process_fails_the_call_and_leaves_no_file(pool: Any, home: Path) -> None:
    with pytest.raises(OSError, match="drop handles that you no longer need"):
        pool.keep(script["pieces"], 60).result(PATIENCE_S)
    with pytest.raises(WorkerLost):
        pool.keep(script["die_while_keeping"]).result(PATIENCE_S)

    until(lambda: not stored(home), "nothing is left")


def test_after_a_workers_death_only_the_same_value_comes_back(pool: Any) -> None:
    same = pool.keep(bytes.upper, pool.keep(bytes, MIB)).result(PATIENCE_S)
    random = pool.keep(os.urandom, MIB).result(PATIENCE_S)
    worker_pid = pool.submit(os.getppid).result(PATIENCE_S)
    os.kill(worker_pid, signal.SIGKILL)
    until(lambda: not pool._calls.framework.workers, "the scheduler has heard of it")

    assert pool.submit(len, same).result(PATIENCE_S) == MIB
    with pytest.raises(WorkerLost, match="another value"):
        pool.submit(len, random).result(PATIENCE_S)


def test_a_handle_is_refused_where_it_cannot_work(shared: Cluster, pool: Any, tmp_path: Path) -> None:
    handle = pool.keep(bytes, MIB).result(PATIENCE_S)

    with pytest.raises(TypeError, match="its own executor"):
        open_pool(shared, tmp_path, initializer=len, initargs=[handle])
    with open_pool(shared, tmp_path) as other, pytest.raises(WorkerLost, match="another executor"):
        other.submit(len, handle).result(PATIENCE_S)
    with pytest.raises(TypeError, match="use its result"):
        pool.put(Future())


@pytest.mark.parametrize("lane", [True, False])
def test_workers_that_share_no_files_read_from_each_other(shared: Cluster, tmp_path: Path, lane: bool) -> None:
    (tmp_path / ".cache/mesos-actor/values").mkdir(0o755, parents=True)  # not private, so each worker has its own store
    held = tmp_path / "held"
    os.mkfifo(held)
    with open_pool(shared, tmp_path, max_workers=2, lane=lane) as pool:
        value = pool.keep(os.urandom, 5 * MIB).result(PATIENCE_S)
        busy = pool.submit(eval, f"open({str(held)!r}).read() or v", {"v": value})
        with held.open("w"):
            read_elsewhere = pool.submit(bytes, value).result(PATIENCE_S)
        last = pool.submit(len, pool.keep(bytes, value))

    assert read_elsewhere == busy.result(0)
    assert last.result(0) == 5 * MIB
