"""The lane on real processes: killed processes and cut links run no call twice, and lose none silently."""

import os
import signal
import socket
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import psutil
import pytest

from mesos_actor.features.calls.lane_tasks import LANE_TASK
from mesos_actor.features.calls.shell.executor import CallFuture, ClusterExecutor, WorkerLost
from mesos_actor.protocol.task_state import TERMINAL
from mesos_actor.transport.lane import LaneDialer
from tests.cluster.real_cluster import LIMIT_S, Cluster, until

PATIENCE_S = 4 * LIMIT_S


@pytest.fixture(scope="module")
def one_worker(shared: Cluster) -> Iterator[ClusterExecutor]:
    with ClusterExecutor(masters=shared.masters, key_dir=shared.key_dir, cpus=0.1, mem=64, max_workers=1) as made:
        yield made
        made.kill_workers()
    # An idle lane task outlives `shutdown` for a moment, and other tests expect no running task.
    own = made._calls.framework.framework_id
    until(
        lambda: all(row["state"] in TERMINAL for row in shared.rows("tasks") if row["framework_id"] == own),
        "the last lane task has ended",
        PATIENCE_S,
    )


@pytest.fixture
def pool(one_worker: ClusterExecutor) -> ClusterExecutor:
    def uses_the_lane() -> bool:
        call = one_worker.submit(abs, -1)
        return call.result(PATIENCE_S) == 1 and call.task_id.startswith(LANE_TASK)

    until(uses_the_lane, "a call has used the lane", PATIENCE_S)
    return one_worker


def lost_calls(pool: ClusterExecutor, marks: Path, victim: str = "", number: int = signal.SIGKILL) -> list[int]:
    """Run 200 calls, of which call 100 signals `victim`. Checks that none ran twice, and returns the lost ones."""

    def mark(path: str, call: int) -> int:
        with open(path, "a") as file:
            print(call, file=file)
        if victim and call == 100:
            os.kill(os.getppid() if victim == "worker" else os.getpid(), number)
        return call

    futures = [pool.submit(mark, str(marks), call) for call in range(200)]
    lost = [call for call, future in enumerate(futures) if isinstance(future.exception(PATIENCE_S), WorkerLost)]
    started = list(map(int, marks.read_text().split()))
    assert len(started) == len(set(started))
    assert all(future.result() == call for call, future in enumerate(futures) if call not in lost)
    return lost


def test_calls_are_independent_and_may_be_large(pool: ClusterExecutor) -> None:
    state = [1, 2]
    sizes = [400_000, 400_000, 600_000, 2_000_000, 1]
    pool.submit(socket.setdefaulttimeout, 0)

    assert list(pool.map(lambda _: state.pop(), range(5))) == [2] * 5
    assert [len(data) for data in pool.map(bytes, map(bytes, sizes))] == sizes
    assert [len(data) for data in pool.map(bytes, sizes)] == sizes
    assert len(pool.submit(os.listdir, "/proc/self/task").result(PATIENCE_S)) == 1


def test_calls_with_the_same_large_function_share_a_lane_task(pool: ClusterExecutor, tmp_path: Path) -> None:
    table = bytearray(1 << 20)

    def add(number: int) -> int:
        table[7] += number
        return table[7]

    pool.submit(os.system, f"until [ -e {tmp_path}/go ]; do sleep 0.01; done")  # so that the calls wait together
    futures = []
    for version in (10, 20, 10):
        table[7] = version
        futures += [pool.submit(add, number) for number in range(3)]
    (tmp_path / "go").touch()

    assert [future.result(PATIENCE_S) for future in futures] == [10, 11, 12, 20, 21, 22, 10, 11, 12]
    assert any(future.task_id.startswith(LANE_TASK) for future in futures)


def submit_locally(pool: ClusterExecutor, function: Callable[..., Any], *args: Any) -> CallFuture[Any]:
    """Submit a call at a moment when it can take the local channel."""
    channel = pool._calls.channel
    while True:
        until(lambda: pool.submit(abs, 0).result(PATIENCE_S) == 0 and channel._takes_calls, "a loan", PATIENCE_S)
        before, future = channel.calls, pool.submit(function, *args)
        if channel.calls > before:
            return future
        future.exception(PATIENCE_S)  # the lane task has just expired


def test_the_local_channel_carries_results_errors_and_losses(pool: ClusterExecutor) -> None:
    sizes = [1, 400_000, 2_000_000]
    submit_locally(pool, socket.setdefaulttimeout, 0).result(PATIENCE_S)

    assert [len(submit_locally(pool, bytes, size).result(PATIENCE_S)) for size in sizes] == sizes
    assert isinstance(submit_locally(pool, int, "x").exception(PATIENCE_S), ValueError)
    with pytest.raises(WorkerLost, match="exited with status 3"):
        submit_locally(pool, os._exit, 3).result(PATIENCE_S)


def test_a_local_call_that_was_not_read_runs_in_another_process(pool: ClusterExecutor) -> None:
    def leave_a_child() -> tuple[int, int]:
        """The child leaves the process group, and so outlives the process."""
        if not (child := os.fork()):
            time.sleep(PATIENCE_S)
        else:
            os.setpgid(child, child)
        return os.getpid(), child

    pid, child = submit_locally(pool, leave_a_child).result(PATIENCE_S)
    os.kill(pid, signal.SIGSTOP)
    until(lambda: psutil.Process(pid).status() == psutil.STATUS_STOPPED, "the process has stopped", PATIENCE_S)
    call = pool.submit(os.getpid)
    os.kill(pid, signal.SIGKILL)

    assert call.result(PATIENCE_S) != pid
    os.kill(child, signal.SIGKILL)


def test_a_cut_link_loses_nothing(pool: ClusterExecutor, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    send = LaneDialer.send
    cuts: list[str] = []

    def send_and_cut(dialer: LaneDialer, name: str, frame: bytes) -> None:
        send(dialer, name, frame)
        if not cuts and b"marks" in frame:
            cuts.append(name)
            dialer.hang_up(name)

    monkeypatch.setattr(LaneDialer, "send", send_and_cut)

    for _ in range(5):  # an overloaded host may run a whole round as tasks
        assert lost_calls(pool, tmp_path / "marks") == []
        (tmp_path / "marks").unlink()
        if cuts:
            break
    assert cuts


def test_an_operator_kills_only_the_running_call(pool: ClusterExecutor, shared: Cluster, tmp_path: Path) -> None:
    def nap(path: str) -> None:
        if path:
            Path(path).touch()
            time.sleep(600)

    list(pool.map(nap, [""] * 20))
    first, *others = (pool.submit(nap, path) for path in (str(tmp_path / "runs"), "", "", ""))
    until((tmp_path / "runs").exists, "the long call runs", PATIENCE_S)
    until(others.pop().cancel, "the calls behind it are returned", PATIENCE_S)

    shared.ok("kill", "--job", pool._calls.framework.framework_id, first.task_id)

    assert isinstance(first.exception(PATIENCE_S), WorkerLost)
    assert [call.result(PATIENCE_S) for call in others] == [None, None]


def test_a_killed_process_loses_only_its_call(pool: ClusterExecutor, tmp_path: Path) -> None:
    assert lost_calls(pool, tmp_path / "marks", "process") == [100]


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_killed_worker_loses_at_most_one_call(pool: ClusterExecutor, tmp_path: Path, number: int) -> None:
    assert len(lost_calls(pool, tmp_path / "marks", "worker", number)) <= 1


@pytest.mark.thorough
@pytest.mark.parametrize(("before", "size_bytes"), [(0, 0), (20, 0), (0, 600_000)], ids=["local", "lane", "task"])
def test_terminate_ends_one_call_even_if_it_ignores_sigterm(
    pool: ClusterExecutor, tmp_path: Path, before: int, size_bytes: int
) -> None:
    def stubborn(_padding: bytes) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        (tmp_path / "runs").touch()
        signal.pause()

    others = [pool.submit(abs, -1) for _ in range(before)]
    victim = pool.submit(stubborn, bytes(size_bytes))
    others += [pool.submit(abs, -1) for _ in range(20)]
    until((tmp_path / "runs").exists, "the call runs", PATIENCE_S)

    assert not victim.cancel()
    assert victim.terminate(grace_s=0.1)

    with pytest.raises(WorkerLost, match="terminated"):
        victim.result(PATIENCE_S)
    assert {other.result(PATIENCE_S) for other in others} == {1}
    assert not victim.terminate()
