"""The standard streams of `run`: its input for a task, and the output of one task or several."""

import os
import queue
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.apps.cli.submission.task_streams import MAX_LINE_BYTES, Lines, TaskInput, TaskOutput
from mesos_actor.apps.cli.submission.unread_input import has_unread_input
from mesos_actor.features.commands.input import InputRead
from mesos_actor.protocol.ids import TaskId
from tests.patience import PATIENCE_S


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
        read = [posted.get(timeout=PATIENCE_S) for _ in range(3)]

        assert read == [InputRead(0, b"second\n"), InputRead(3, b"ond\n"), InputRead(7, b"")]
        assert file.tell() == 6
        assert source.here is True
        assert source.repeatable is True
        assert has_unread_input(file.fileno())


def test_a_pipe_is_read_when_it_is_asked_for_only() -> None:
    reader, writer = os.pipe()
    source, posted = begun(reader)
    assert not has_unread_input(reader)
    os.write(writer, b"x")
    assert source.here is True
    assert source.repeatable is False
    assert has_unread_input(reader)
    os.close(writer)
    source.read(0)
    source.read(1)

    assert posted.get(timeout=PATIENCE_S) == InputRead(0, b"x")
    assert posted.get(timeout=PATIENCE_S) == InputRead(1, b"")
    os.close(reader)


def test_a_nonblocking_pipe_is_waited_for() -> None:
    """Programs that share it with us may have set that: ssh, node."""
    reader, writer = os.pipe()
    os.set_blocking(reader, False)
    source, posted = begun(reader)
    source.read(0)
    with pytest.raises(queue.Empty):
        posted.get(timeout=0.1)
    os.write(writer, b"x")

    assert posted.get(timeout=PATIENCE_S) == InputRead(0, b"x")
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

    assert posted.get(timeout=PATIENCE_S) == InputRead(0, b"line\n")
    assert posted.get(timeout=PATIENCE_S) == InputRead(5, b"")
    os.close(master)
    os.close(terminal)


def test_unreadable_input_reports_the_cause(tmp_path: Path) -> None:
    directory = os.open(tmp_path, os.O_RDONLY)
    source, posted = begun(directory)
    source.read(0)

    assert "directory" in posted.get(timeout=PATIENCE_S).error
    os.close(directory)


@given(st.lists(st.binary(max_size=5).map(lambda data: data.replace(b"\r", b"\n")), max_size=8))
def test_lines_are_the_same_however_they_arrive(pieces: list[bytes]) -> None:
    lines = Lines()

    given = [line for piece in pieces for line in lines.feed(piece)] + lines.end()

    whole = b"".join(pieces)
    assert given == whole.removesuffix(b"\n").split(b"\n") if whole else not given


@pytest.mark.parametrize("written", [b"\r10%\r20%\r30%\n", b"10%\r20%\r30%\r\n"])
def test_of_a_rewritten_line_the_last_state_is_shown(written: bytes) -> None:
    assert Lines().feed(written) == [b"30%"]


@pytest.mark.parametrize("states", [[b"\r10%", b"\r20%"], [b"10%\r", b"20%\r"]])
def test_a_progress_bar_is_shown_before_its_line_ends_and_each_state_once(states: list[bytes]) -> None:
    lines = Lines()

    seen = []
    for state in states:
        assert lines.feed(state) == []
        seen += [lines.progress(), lines.progress()]

    assert seen == [b"10%", b"", b"20%", b""]
    assert lines.feed(b"\n") == [], "its last state was shown already"
    assert lines.feed(b"done\n") == [b"done"]


def test_a_plain_line_waits_for_its_end() -> None:
    lines = Lines()

    assert lines.feed(b"half ") == []
    assert lines.progress() == b""
    assert lines.feed(b"a line\n") == [b"half a line"]


@pytest.mark.parametrize("unit", [b"x", b"\r", b"\rx"])
def test_an_endless_line_takes_bounded_memory_and_nothing_of_it_is_lost(unit: bytes) -> None:
    lines = Lines()
    shown = []

    for _ in range(40):
        shown += lines.feed(unit * (MAX_LINE_BYTES // 4 // len(unit)))
        assert len(lines._rest) <= MAX_LINE_BYTES

    shown += lines.feed(b"\n")
    assert sum(map(len, shown)) == (10 * MAX_LINE_BYTES if unit == b"x" else len(unit) - 1)


def test_lines_of_several_tasks_name_them(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    output = TaskOutput(several=True)

    output.write(TaskId("a"), "stdout", b"1\n2")
    output.write(TaskId("b"), "stderr", b"\r50%")
    output.finish()

    assert tuple(capfdbinary.readouterr()) == (b"[a] 1\n[a] 2\n", b"[b] 50%\n")


def test_the_output_of_a_single_task_has_no_prefix(capfdbinary: pytest.CaptureFixture[bytes]) -> None:
    output = TaskOutput(several=False)

    output.write(TaskId("a"), "stdout", b"\r50%")

    assert capfdbinary.readouterr().out == b"\r50%"
