"""Our standard input as a task's: files by offset, pipes in order, and nothing of what nobody may read."""

from __future__ import annotations

import os
import queue
from pathlib import Path

import pytest

from mesos_actor.apps.cli.submission.task_input import TaskInput
from mesos_actor.features.commands.input import InputRead


def begun(descriptor: int) -> tuple[TaskInput, queue.Queue[InputRead]]:
    source, posted = TaskInput(descriptor), queue.Queue[InputRead]()
    source.begin(posted.put)
    return source, posted


def test_a_file_is_read_by_offset_from_where_it_stands_and_stays_there(tmp_path: Path) -> None:
    (tmp_path / "lines").write_bytes(b"first\nsecond\n")
    with (tmp_path / "lines").open("rb", buffering=0) as file:
        file.read(6)
        source, posted = begun(file.fileno())
        for offset in (0, 3, 7):
            source.read(offset)
        read = [posted.get(timeout=10) for _ in range(3)]

        assert read == [InputRead(0, b"second\n"), InputRead(3, b"ond\n"), InputRead(7, b"")]
        assert file.tell() == 6
        assert (source.here, source.repeatable, source.waits()) == (True, True, True)


def test_a_pipe_is_read_when_it_is_asked_for_only() -> None:
    reader, writer = os.pipe()
    source, posted = begun(reader)
    assert not source.waits()
    os.write(writer, b"x")
    assert (source.here, source.repeatable, source.waits()) == (True, False, True)
    os.close(writer)
    source.read(0)
    source.read(1)

    assert [posted.get(timeout=10), posted.get(timeout=10)] == [InputRead(0, b"x"), InputRead(1, b"")]
    os.close(reader)


def test_a_pipe_that_does_not_wait_is_waited_for() -> None:
    """Programs that share it with us may have set that: ssh, node."""
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    source, posted = begun(reader)
    source.read(0)
    with pytest.raises(queue.Empty):
        posted.get(timeout=0.1)
    os.write(writer, b"x")

    assert posted.get(timeout=10) == InputRead(0, b"x")
    os.close(writer)


def test_nothing_is_no_input(tmp_path: Path) -> None:
    with Path(os.devnull).open("rb") as nothing:
        assert not TaskInput(nothing.fileno()).here


def test_a_terminal_of_nobodys_session_is_read() -> None:
    master, terminal = os.openpty()
    source, posted = begun(terminal)
    os.write(master, b"line\n\x04")
    source.read(0)
    source.read(5)

    assert [posted.get(timeout=10), posted.get(timeout=10)] == [InputRead(0, b"line\n"), InputRead(5, b"")]
    os.close(master)
    os.close(terminal)


def test_what_cannot_be_read_says_why(tmp_path: Path) -> None:
    directory = os.open(tmp_path, os.O_RDONLY)
    source, posted = begun(directory)
    source.read(0)

    assert "directory" in posted.get(timeout=10).error
    os.close(directory)
