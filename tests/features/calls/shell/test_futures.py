"""The unfinished calls of one `ClusterExecutor`, between threads."""

import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor, wait
from pathlib import Path
from queue import SimpleQueue
from typing import Any

import cloudpickle
import pytest
from msgspec.structs import replace

from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.shell import futures as call_futures
from mesos_actor.features.calls.shell.futures import OPENED_APART_BYTES, CallFuture, Calls
from mesos_actor.features.calls.wire import VALUE, FileNote, LaneAddress
from mesos_actor.features.workers.values import (
    Manifest,
    Parcel,
    Part,
)
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.protocol.errors import LocalError
from mesos_actor.runtime.logs import MemoryLog
from tests.patience import PATIENCE_S

CALL = CallContent(Parcel(Manifest()))


class Idle:
    """In the place of the scheduler: does nothing until it is told to end."""

    def __init__(self) -> None:
        self.over = threading.Event()
        self.run_has_ended = False

    def post(self, _value: Any) -> None:
        if self.run_has_ended:
            raise LocalError("the run is over")

    def post_beyond_limit(self, _value: Any) -> None:
        pass

    def run(self, _framework: Any) -> None:
        self.over.wait(PATIENCE_S)


@pytest.fixture
def idle() -> Iterator[Idle]:
    made = Idle()
    yield made
    made.over.set()


def started(idle: Idle, max_pending: int = 10) -> Calls:
    calls = Calls(max_pending, MemoryLog())
    framework: Any = idle
    calls.start(framework, idle.run, "idle")
    return calls


@pytest.mark.parametrize(
    "meanwhile",
    [lambda calls: calls.claim(0, "call-0"), lambda calls: calls.settle(0, (), "the cluster refused the call")],
)
def test_a_call_may_be_cancelled_while_the_scheduler_takes_it(
    idle: Idle, meanwhile: Callable[[Calls], object], caplog: pytest.LogCaptureFixture
) -> None:
    calls = started(idle)
    future = calls.submit(CALL)
    canceller = threading.Thread(target=future.cancel)
    with calls._lock:  # the other thread has cancelled and waits for it before it says so
        canceller.start()
        while not future.cancelled():
            threading.Event().wait(0.001)
        assert not meanwhile(calls)
    canceller.join(PATIENCE_S)

    assert wait([future], PATIENCE_S).done == {future}
    assert caplog.records == []


def test_a_call_submitted_while_the_scheduler_ends_fails_with_its_reason(idle: Idle) -> None:
    calls = started(idle)
    idle.run_has_ended = True

    future = calls.submit(CALL)
    idle.over.set()

    assert isinstance(future.exception(PATIENCE_S), BrokenExecutor)


def test_large_calls_wait_for_space_and_one_alone_never_does(idle: Idle, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_futures, "MAX_PENDING_BYTES", 10)
    calls = started(idle)
    first = calls.submit(CallContent(Parcel(Manifest(bytes(11)))))
    second: list[Any] = []
    submitter = threading.Thread(target=lambda: second.append(calls.submit(CallContent(Parcel(Manifest(b"x"))))))
    submitter.start()
    submitter.join(0.05)
    assert not second

    first.cancel()
    submitter.join(PATIENCE_S)

    assert len(second) == 1


def test_a_shared_part_takes_space_once_until_its_last_call_ends() -> None:
    capacity = call_futures._Capacity(10)
    shared, other = ([Part(digest, call_futures.MAX_PENDING_BYTES - 10)] for digest in (b"a", b"b"))
    assert all(capacity.reserve(1, parts, wait=False) for parts in ([], shared, shared))

    for _ in range(2):
        assert not capacity.reserve(1, other, wait=False)
        capacity.leave(1, shared)

    assert capacity.reserve(1, other, wait=False)


def test_a_callback_that_submits_cannot_hold_up_the_end(idle: Idle) -> None:
    calls = started(idle, max_pending=2)
    long, other = calls.submit(CALL), calls.submit(CALL)
    said: list[BaseException] = []

    def submits(_: Any) -> None:
        idle.over.set()
        try:
            calls.submit(CALL).result(PATIENCE_S)
        except BrokenExecutor as error:
            said.append(error)

    long.add_done_callback(submits)
    calls.settle(0, (VALUE, cloudpickle.dumps(bytes(OPENED_APART_BYTES))), "")
    calls.thread.ended.result(PATIENCE_S)

    assert isinstance(other.exception(0), BrokenExecutor)
    assert len(said) == 1


def test_a_callback_that_exits_is_logged_and_does_not_end_the_scheduler(idle: Idle) -> None:
    calls = started(idle)
    calls.thread._log = log = MemoryLog()
    calls.submit(CALL).add_done_callback(lambda _: sys.exit(1))

    calls.settle(0, (), "lost")

    assert log.events("callback_failed")


def test_the_callback_of_a_large_result_does_not_wait_for_the_scheduler(idle: Idle) -> None:
    calls = started(idle)
    seen: SimpleQueue[bool] = SimpleQueue()
    calls.submit(CALL).add_done_callback(lambda _: seen.put(calls.in_own_thread()))

    calls.settle(0, (VALUE, cloudpickle.dumps(bytes(OPENED_APART_BYTES))), "")

    assert seen.get(timeout=PATIENCE_S) and not calls.in_own_thread()


def test_a_falsy_exception_is_raised() -> None:
    class Empty(Exception):
        def __len__(self) -> int:
            return 0

    future: CallFuture[None] = CallFuture()
    future.set_exception(Empty())

    with pytest.raises(Empty):
        future.result()


def test_a_returned_call_can_be_cancelled_again(idle: Idle) -> None:
    calls = started(idle)
    future = calls.submit(CALL)
    assert calls.claim(0, "calls.0") and not future.cancel()

    calls.unclaim(0, cancel=False)

    assert future.cancel() and wait([future], 0).done and not calls.claim(0, "calls.1")


def test_a_result_file_is_read_here_only_if_it_is_the_workers_own(idle: Idle, tmp_path: Path) -> None:
    calls = started(idle)
    future = calls.submit(CALL)
    note = FileNote("results/r", (tmp_path / "r").write_bytes(VALUE + cloudpickle.dumps(7)))
    address = LaneAddress("", "", boot_id(), bytes(tmp_path), (tmp_path.stat().st_dev, tmp_path.stat().st_ino))

    assert not calls.settle_from_file(0, replace(address, boot_id="another host"), note)
    assert not calls.settle_from_file(0, replace(address, results_inode=(1, 1)), note)
    assert calls.settle_from_file(0, address, note) and future.result(0) == 7
