"""A stream of output that is moved from file to file while it is written and read: nothing that is kept is lost or told
twice, whenever the mover dies."""

import contextlib
import errno
import itertools
import json
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from mesos_actor.isolation.output import files as output_files
from mesos_actor.isolation.output.files import BLOCK_BYTES, CannotCut, OutputFiles, open_sandbox
from mesos_actor.runtime.system.syscalls import COLLAPSE_RANGE, fallocate
from tests.cluster.loop_disks import LoopDisk

KIB = 1024
FILE_BYTES = 16 * KIB
HEAD_BYTES = FILE_BYTES // 4


class Died(BaseException):
    """The agent was killed at this point."""


def only_holes(descriptor: int, mode: int, offset_bytes: int, length_bytes: int) -> None:
    """As on tmpfs and btrfs."""
    if mode & COLLAPSE_RANGE:
        raise OSError(95, "Operation not supported")
    fallocate(descriptor, mode, offset_bytes, length_bytes)


class Stream:
    """A sandbox with a task that writes, and what it has written in all."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.written = b""
        self.out = os.open(path / "stdout", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
        self.top = open_sandbox(str(path))
        self.files = OutputFiles(self.top, "stdout")

    def write(self, count: int) -> None:
        start = len(self.written) // 8
        data = b"".join(b"%07d\n" % number for number in range(start, start + count // 8))
        self.written += data
        os.write(self.out, data)

    def read_from(self, offset: int) -> tuple[int, bytes]:
        """Where what is kept from there on begins, and all of it."""
        begin, data, at = -1, b"", offset
        while True:
            span = self.files.read(at, 5_000)
            if begin < 0:
                begin = span.begin_bytes
            assert span.size_bytes == len(self.written)
            assert not data or span.begin_bytes == at, "a gap in the middle"
            data += span.data
            at = span.begin_bytes + len(span.data)
            if not span.data:
                return begin, data

    def check(self) -> int:
        """All that is told is what was written. Returns the first byte after the gap, or 0 without a gap."""
        head = self.files.read(0, HEAD_BYTES)
        assert head.begin_bytes == 0
        assert head.data == self.written[:HEAD_BYTES]
        begin, data = self.read_from(len(head.data))
        assert data == self.written[begin:]
        return begin if begin > len(head.data) else 0

    def close(self) -> None:
        os.close(self.out)
        os.close(self.top)


@pytest.fixture(params=["shifted", "holes"])
def stream(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Stream]:
    if request.param == "holes":
        monkeypatch.setattr(output_files, "fallocate", only_holes)
    made = Stream(tmp_path)
    yield made
    made.close()


def names(path: Path) -> list[str]:
    return sorted(entry.name for entry in path.iterdir() if not entry.name.startswith("."))


def taken(path: Path) -> int:
    return sum(entry.stat().st_blocks * 512 for entry in path.iterdir())


def test_what_an_operator_finds_is_what_rotation_always_leaves(stream: Stream) -> None:
    for _ in range(9):
        stream.write(FILE_BYTES + 100)
        assert stream.files.rotate(FILE_BYTES, 4)

    assert names(stream.path) == ["stdout", "stdout.1", "stdout.2", "stdout.3"]
    assert taken(stream.path) <= 4 * (FILE_BYTES + 2 * BLOCK_BYTES) + BLOCK_BYTES
    whole = b"".join((stream.path / f"stdout.{number}").read_bytes() for number in (3, 2, 1))
    live = (stream.path / "stdout").read_bytes().lstrip(b"\0")
    assert stream.written.endswith(whole + live)
    assert stream.check() == len(stream.written) - len(whole + live)


def test_little_output_is_left_alone(stream: Stream) -> None:
    stream.write(FILE_BYTES)

    assert not stream.files.rotate(FILE_BYTES, 4)
    assert [entry.name for entry in stream.path.iterdir()] == ["stdout"]
    assert stream.files.is_whole()


def test_of_a_burst_the_newest_is_kept_and_the_rest_is_not_copied(stream: Stream) -> None:
    stream.write(20 * FILE_BYTES)
    stream.files.rotate(FILE_BYTES, 3)

    assert names(stream.path) == ["stdout", "stdout.1", "stdout.2"]
    assert len(stream.written) - stream.check() >= 2 * FILE_BYTES


def test_with_one_file_there_is_no_other(stream: Stream) -> None:
    stream.write(3 * FILE_BYTES)
    stream.files.rotate(FILE_BYTES, 1)
    stream.write(100)

    assert names(stream.path) == ["stdout"]
    assert 0 < len(stream.written) - stream.check() <= BLOCK_BYTES + 100


def test_the_end_is_read_across_files(stream: Stream) -> None:
    stream.write(FILE_BYTES + 8)
    stream.files.rotate(FILE_BYTES, 3)

    span = stream.files.read(-2 * BLOCK_BYTES, 1)
    assert span.begin_bytes == FILE_BYTES + 8 - 2 * BLOCK_BYTES
    assert span.data == b"0"


def test_files_of_the_tasks_own_stay_as_they_are(stream: Stream) -> None:
    (stream.path / "stdout.1").write_text("mine")
    for _ in range(3):
        stream.write(FILE_BYTES + 8)
        stream.files.rotate(FILE_BYTES, 3)

    assert (stream.path / "stdout.1").read_text() == "mine"
    assert stream.check() <= 2 * FILE_BYTES


def test_what_an_operator_removed_is_missed_and_nothing_else(stream: Stream) -> None:
    for _ in range(3):
        stream.write(FILE_BYTES + 8)
        stream.files.rotate(FILE_BYTES, 5)
    kept = (stream.path / "stdout.1").stat().st_size
    (stream.path / "stdout.2").unlink()

    live = (stream.path / "stdout").read_bytes().lstrip(b"\0")
    assert stream.check() == len(stream.written) - len(live) - kept


@pytest.mark.parametrize(
    "bad", [b"", b"{", b'{"front":-1}', b'{"front":5,"shift":9}', b'{"front":1,"pieces":[[1,99]]}']
)
def test_a_layout_that_a_task_has_written_over_hurts_nobody(stream: Stream, bad: bytes) -> None:
    stream.write(100)
    (stream.path / ".stdout.layout").write_bytes(bad)

    assert stream.check() == 0


def test_a_layout_that_is_nested_too_deeply_counts_as_damaged(stream: Stream) -> None:
    stream.write(100)
    (stream.path / ".stdout.layout").write_bytes(b"{}")

    with patch("msgspec.json.decode", side_effect=RecursionError) as decode:
        assert stream.check() == 0
    assert decode.called


def test_a_layout_of_more_pieces_than_rotation_makes_opens_none_of_them(stream: Stream) -> None:
    """The agent reads for whoever asks, on its own loop: a task must not make that expensive."""
    stream.write(100)
    (stream.path / "stdout.1").write_bytes(b"y")
    piece = [(stream.path / "stdout.1").stat().st_ino, 1]
    (stream.path / ".stdout.layout").write_text(json.dumps({"front": 101, "pieces": [piece] * 101}))

    assert stream.check() == 0


def test_reading_looks_at_no_other_files_of_the_task(stream: Stream, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(3):
        stream.write(FILE_BYTES + 8)
        stream.files.rotate(FILE_BYTES, 4)

    def listing(*_: Any) -> None:
        raise AssertionError("there may be a million")

    monkeypatch.setattr(os, "scandir", listing)
    monkeypatch.setattr(os, "listdir", listing)
    assert stream.check() == 0


@pytest.mark.parametrize("exchange", [lambda path: path.symlink_to("/etc/passwd"), lambda path: os.mkfifo(path)])
def test_special_files_are_not_rotated(stream: Stream, exchange: Callable[[Path], None]) -> None:
    stream.write(2 * FILE_BYTES)
    (stream.path / "stdout").unlink()
    exchange(stream.path / "stdout")

    with pytest.raises(OSError):
        stream.files.rotate(FILE_BYTES, 3)


def test_a_second_name_of_a_file_keeps_it_whole(stream: Stream) -> None:
    stream.write(2 * FILE_BYTES)
    os.link(stream.path / "stdout", stream.path / "other")

    with pytest.raises(OSError, match="one name"):
        stream.files.rotate(FILE_BYTES, 3)
    assert (stream.path / "other").read_bytes() == stream.written


def test_a_full_disk_changes_nothing(stream: Stream, monkeypatch: pytest.MonkeyPatch) -> None:
    stream.write(2 * FILE_BYTES)

    def full(*arguments: Any) -> int:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(output_files, "_copy_range", full)
    with pytest.raises(OSError, match="No space"):
        stream.files.rotate(FILE_BYTES, 3)

    assert [entry.name for entry in stream.path.iterdir()] == ["stdout"]
    assert stream.check() == 0


def test_space_for_a_copy_is_made_by_the_oldest(stream: Stream, monkeypatch: pytest.MonkeyPatch) -> None:
    for _ in range(3):
        stream.write(FILE_BYTES + 8)
        stream.files.rotate(FILE_BYTES, 3)
    stream.write(FILE_BYTES + 8)
    copy = output_files._copy_range
    files = []

    def copying(*arguments: int) -> int:
        files.append(len([name for name in names(stream.path) if name != "stdout"]))
        return copy(*arguments)

    monkeypatch.setattr(output_files, "_copy_range", copying)
    stream.files.rotate(FILE_BYTES, 3)

    assert files == [1]
    stream.check()


@pytest.mark.parametrize(("number", "raised"), [(errno.EOPNOTSUPP, CannotCut), (errno.ENOSPC, OSError)])
def test_a_file_system_that_can_cut_nothing_is_told_from_a_full_quota(
    stream: Stream, monkeypatch: pytest.MonkeyPatch, number: int, raised: type[Exception]
) -> None:
    def unable(*arguments: int) -> None:
        raise OSError(number, os.strerror(number))

    monkeypatch.setattr(output_files, "fallocate", unable)
    stream.write(2 * FILE_BYTES)

    with pytest.raises(raised):
        stream.files.rotate(FILE_BYTES, 3)
    assert stream.check() == 0


STEPS = st.lists(
    st.one_of(
        st.tuples(st.just("write"), st.sampled_from((8, BLOCK_BYTES, 10_000, FILE_BYTES + 8, 5 * FILE_BYTES))),
        st.tuples(st.just("rotate"), st.integers(1, 4)),
        st.tuples(st.just("die"), st.integers(0, 35)),
    ),
    max_size=12,
)


@settings(
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow], deadline=None, max_examples=60
)
@given(steps=STEPS, holes=st.booleans())
def test_a_crash_during_rotation_neither_loses_nor_repeats_output(steps: list[tuple[str, int]], holes: bool) -> None:
    """`die` n: it is killed at the n-th thing that it does to the disk."""
    path = Path(tempfile.mkdtemp())
    stream = Stream(path)
    first = 0
    with pytest.MonkeyPatch.context() as patch:
        cut = only_holes if holes else fallocate
        left = [10_000]

        def counted(call: Callable[..., Any]) -> Callable[..., Any]:
            def counting(*arguments: Any, **more: Any) -> Any:
                left[0] -= 1
                if left[0] < 0:
                    raise Died
                return call(*arguments, **more)

            return counting

        patch.setattr(output_files, "fallocate", counted(cut))
        for name in ("rename", "unlink", "write", "fdatasync", "fsync", "copy_file_range"):
            if hasattr(os, name):
                patch.setattr(os, name, counted(getattr(os, name)))
        try:
            for step, number in steps:
                left[0] = 10_000
                if step == "write":
                    stream.write(number)
                    continue
                files = number if step == "rotate" else 3
                left[0] = number if step == "die" else 10_000
                with contextlib.suppress(Died):
                    stream.files.rotate(FILE_BYTES, files)
                left[0] = 10_000
                begin = stream.check()
                assert begin >= first
                assert len(stream.written) - begin >= min(len(stream.written) - first, (files - 1) * FILE_BYTES)
                first = begin
        finally:
            stream.close()
            shutil.rmtree(path)


def test_holes_are_read_as_zeros_and_take_no_space_after_a_rotation(tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, top := open_sandbox(str(tmp_path)))
        live = stack.enter_context((tmp_path / "stdout").open("wb", buffering=0))
        for at_bytes in (0, 3 << 20, 8 << 20):
            os.pwrite(live.fileno(), b"data", at_bytes)
        files = OutputFiles(top, "stdout")

        assert files.rotate(1 << 20, 100)
        assert [files.read(at, 4).data for at in (0, 1 << 20, 3 << 20, (8 << 20) - 4)] == [b"data", bytes(4)] * 2
    assert sum(path.stat().st_blocks for path in tmp_path.iterdir()) * 512 < 1 << 20


def test_a_stream_without_a_head_begins_with_its_gap(stream: Stream) -> None:
    stream.write(9 * FILE_BYTES)
    stream.files.rotate(FILE_BYTES, 2)
    (stream.path / ".stdout.head").unlink()
    stream.write(2 * FILE_BYTES)
    stream.files.rotate(FILE_BYTES, 2)

    begin, data = stream.read_from(0)
    assert begin > 0 and data == stream.written[begin:]


def rotate_until_power_cut(stream: Stream, disk: LoopDisk, steps: int, *, has_neighbour: bool) -> bool:
    """Cut the power after at most so many changes to the disk. Returns whether the rotation has ended."""
    numbers = itertools.count()

    def counted(call: Callable[..., Any]) -> Callable[..., Any]:
        def counting(*arguments: Any, **more: Any) -> Any:
            if next(numbers) == steps:
                raise Died
            return call(*arguments, **more)

        return counting

    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(Died):
        patch.setattr(output_files, "fallocate", counted(fallocate))
        for name in ("rename", "fsync", "fdatasync"):
            patch.setattr(os, name, counted(getattr(os, name)))
        assert stream.files.rotate(FILE_BYTES, 5)

    if has_neighbour:  # its sync commits the journal, and none of our data
        with (stream.path / "neighbour").open("w") as file:
            os.fsync(file)
    disk.cut_power()
    return next(numbers) <= steps


@pytest.mark.slow
@pytest.mark.skipif(not os.access("/dev/loop-control", os.W_OK), reason="needs root and loop devices")
@pytest.mark.parametrize("has_neighbour", [False, True])
def test_a_power_cut_at_any_step_of_a_rotation_loses_nothing_that_was_safe(tmp_path: Path, has_neighbour: bool) -> None:
    disk = LoopDisk(tmp_path / "disk", 32 << 20)
    try:
        for steps in itertools.count():
            with contextlib.closing(Stream(Path(tempfile.mkdtemp(dir=disk.directory)))) as before:
                before.write(2 * FILE_BYTES + 800)
                os.fsync(before.out)
                has_ended = rotate_until_power_cut(before, disk, steps, has_neighbour=has_neighbour)
            disk.restore_power()

            with contextlib.closing(Stream(before.path)) as after:
                after.written = before.written
                assert after.check() == 0, f"after {steps} steps"
            if has_ended:
                break
    finally:
        disk.unmount()
