"""The submitter's end of the local channel, on real sockets. The test plays the lane task's process."""

import contextlib
import os
import queue
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.actors import callbacks
from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.shell.framework import Closing
from mesos_actor.features.calls.shell.framing import framed, read_framed
from mesos_actor.features.calls.shell.futures import MAX_LOCAL_CALL_BYTES, Calls, LocalChannel
from mesos_actor.features.calls.state import UNREAD, Returned
from mesos_actor.features.calls.wire import ENDED, LaneAddress, channel_name
from mesos_actor.features.workers.values import (
    Manifest,
    Parcel,
)
from mesos_actor.isolation.launcher.process_tree import boot_id
from mesos_actor.runtime.logs import MemoryLog
from tests.patience import PATIENCE_S

CALL = CallContent(Parcel(Manifest(b"call")))


class Loan:
    """A channel that has borrowed `lane_task`. `told` gets what it posts, and the calls that it settles."""

    def __init__(self, results: Path, channel: LocalChannel | None = None) -> None:
        self.told: queue.SimpleQueue[Returned | tuple[int, bytes]] = queue.SimpleQueue()
        self.channel = channel or LocalChannel(
            self.told.put, lambda number, result, _: self.told.put((number, result[0]))
        )
        found = results.stat()
        self.address = LaneAddress("", "", boot_id(), os.fsencode(results), (found.st_dev, found.st_ino))
        self.listener = socket.socket(socket.AF_UNIX)
        with contextlib.chdir(results):
            self.listener.bind(channel_name("lane_task"))
        self.listener.listen()
        assert self.channel.lend("lane_task", self.address, "")
        self.process = self.listener.accept()[0]

    def next(self) -> tuple[int | None, bytes]:
        number, result = self.told.get(timeout=PATIENCE_S)
        return number if number is None or isinstance(number, int) else number.number, result


@pytest.fixture
def loan(tmp_path: Path) -> Iterator[Loan]:
    made = Loan(tmp_path)
    with made.listener, made.process, contextlib.closing(made.channel):
        yield made
    assert made.told.empty()


def test_a_short_result_is_settled_without_the_scheduler(loan: Loan) -> None:
    for number in range(2):
        assert loan.channel.send(number, CALL) == "lane_task"
        assert loan.channel.send(9, CALL) == ""
        loan.process.sendall(framed(b"V" + read_framed(loan.process.fileno())[-1:]))
        assert loan.next()[0] == number

    assert loan.channel.recall(has_ended=False) and not loan.channel.send(9, CALL)


def test_a_recalled_lane_task_is_returned_after_its_call(loan: Loan) -> None:
    loan.channel.send(7, CALL)
    assert not loan.channel.recall(has_ended=False)
    loan.process.sendall(framed(b"V"))

    assert loan.next() == (None, b"")
    assert loan.next() == (7, b"V")
    assert not loan.channel.recall(has_ended=False), "the scheduler would take it back twice"


@pytest.mark.parametrize(
    ("read_bytes", "answer", "result"),
    [(0, b"", UNREAD), (5, b"", UNREAD), (99, b"", ENDED), (99, b"\0\0\0\2V", ENDED)],
)
def test_the_end_of_the_process_tells_whether_it_may_have_started_the_call(
    loan: Loan, read_bytes: int, answer: bytes, result: bytes
) -> None:
    loan.channel.send(7, CALL)
    os.read(loan.process.fileno(), read_bytes)
    loan.process.sendall(answer)
    loan.process.close()

    assert loan.next() == (7, result)
    assert not loan.channel.send(8, CALL)


def test_an_ended_lane_task_is_not_waited_for_while_a_child_keeps_its_socket(loan: Loan) -> None:
    loan.channel.send(7, CALL)
    loan.channel.recall(has_ended=True)

    assert loan.next() == (7, ENDED)


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
@pytest.mark.parametrize("is_sent", [False, True])
def test_a_signal_handlers_exception_never_sends_a_call_twice(
    loan: Loan, monkeypatch: pytest.MonkeyPatch, error: type[BaseException], is_sent: bool
) -> None:
    def interrupted(connection: socket.socket, message: bytes, flags: int) -> None:
        connection.send(message * is_sent, flags)
        raise error

    monkeypatch.setattr(socket.socket, "sendall", interrupted)
    with pytest.raises(error):
        loan.channel.send(7, CALL)
    assert bool(read_framed(loan.process.fileno())) == is_sent
    loan.process.close()

    assert loan.next() == (7, ENDED)


def test_a_full_queue_of_posts_loses_neither_the_lane_task_nor_the_shutdown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(callbacks, "MAX_POSTED", 0)
    calls = Calls(10, MemoryLog())
    scheduler: Any = BuiltInFramework()
    calls.framework = scheduler
    loan = Loan(tmp_path, calls.channel)
    with loan.listener, loan.process, contextlib.closing(loan.channel):
        loan.channel.send(7, CALL)
    calls.close()

    returned, closing = scheduler._posted_values
    assert returned.call.number == 7
    assert closing == Closing(drop=False)


def test_other_calls_are_left_to_the_scheduler(loan: Loan) -> None:
    assert not loan.channel.send(0, CallContent(Parcel(Manifest(bytes(MAX_LOCAL_CALL_BYTES + 1)))))
    assert not loan.channel.send(0, CallContent(Parcel(Manifest(b"call")), name="other modules"))
    loan.process.close()
    assert not loan.channel.send(0, CALL)


@pytest.mark.parametrize("fault", ["another host", "another directory", "no socket", "a symlink"])
def test_only_the_workers_own_socket_is_used(loan: Loan, tmp_path: Path, fault: str) -> None:
    address, path = loan.address, tmp_path / channel_name("next")
    if fault == "a symlink":
        path.symlink_to(channel_name("lane_task"))
    elif fault != "no socket":
        (tmp_path / channel_name("lane_task")).rename(path)
        address = replace(address, boot_id="x") if fault == "another host" else replace(address, results_inode=(0, 0))

    assert not loan.channel.lend("next", address, "")
