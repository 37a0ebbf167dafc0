"""The launcher's end of a standard input: never waits, keeps nothing, and counts what went in."""

import os
import threading
from collections.abc import Iterator

import pytest

from mesos_actor.isolation.launcher.container import InputPipe
from tests.patience import PATIENCE_S


@pytest.fixture
def pipe() -> Iterator[InputPipe]:
    made = InputPipe()
    yield made
    made.close()
    if made.reader >= 0:
        made.started()


def test_a_full_pipe_takes_what_it_has_space_for_and_the_rest_later(pipe: InputPipe) -> None:
    data = bytes(range(256)) * 8_192  # 2 MiB, more than any pipe has by default
    arrived = b""

    while len(arrived) < len(data):
        before = pipe.taken_bytes
        pipe.write(before, data[before:], end=True)
        assert before < pipe.taken_bytes or not arrived
        pipe.write(pipe.taken_bytes, data[pipe.taken_bytes :], end=True)
        arrived += os.read(pipe.reader, 1 << 20)

    assert arrived == data
    pipe.write(pipe.taken_bytes, b"", end=True)
    assert os.read(pipe.reader, 1) == b""


def test_a_command_that_reads_no_more_has_all_it_wants(pipe: InputPipe) -> None:
    pipe.started()

    pipe.write(0, b"x", end=False)

    assert pipe.ended is True
    assert pipe.taken_bytes == 0


def test_input_is_closed_only_after_all_data_is_written(pipe: InputPipe) -> None:
    pipe.write(0, b"x" * (4 << 20), end=True)

    assert 0 < pipe.taken_bytes < 4 << 20
    assert not pipe.ended


def test_a_guarded_pipe_that_is_locked_keeps_nobody_waiting(monkeypatch: pytest.MonkeyPatch) -> None:
    pipe, unlocked, write = InputPipe(is_guarded=True), threading.Event(), os.write
    is_writing = threading.Event()

    def after_the_lock(descriptor: int, data: bytes) -> int:
        is_writing.set()
        unlocked.wait(PATIENCE_S)
        return write(descriptor, data)

    monkeypatch.setattr(os, "write", after_the_lock)
    pipe.write(0, b"once", end=False)
    assert is_writing.wait(PATIENCE_S)  # a write that has not begun would be cancelled by the close
    pipe.write(0, b"once", end=False)
    pipe.close()
    assert pipe.taken_bytes == 0
    unlocked.set()

    with os.fdopen(pipe.reader, "rb") as reader:
        assert reader.read() == b"once"
