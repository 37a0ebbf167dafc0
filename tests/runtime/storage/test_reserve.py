"""The space that a process keeps for its records."""

import os
from pathlib import Path

import pytest

from mesos_actor.protocol.errors import DiskFull
from mesos_actor.runtime.storage import reserve
from mesos_actor.runtime.storage.reserve import PAUSE_S, PIECES, Reserve


class Clock:
    now_s = 100.0

    def __call__(self) -> float:
        return self.now_s


def test_its_space_is_taken_and_given_up_piece_by_piece(tmp_path: Path) -> None:
    clock = Clock()
    kept = Reserve(tmp_path / "reserve", 1 << 20, clock)
    assert not kept.give_up()
    assert kept.allocate()
    files = list((tmp_path / "reserve").iterdir())
    assert [path.stat().st_blocks * 512 for path in files] == [(1 << 20) // PIECES] * PIECES

    assert kept.give_up()
    assert not kept.give_up()  # whoever filled the disk would have the next piece as well
    assert kept.pieces == PIECES - 1
    clock.now_s += PAUSE_S
    assert kept.give_up()
    assert Reserve(tmp_path / "reserve", 1 << 20).allocate()  # by the next process
    assert kept.pieces == PIECES


def test_a_small_file_is_written_whole_or_not_at_all(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    kept, path = Reserve(tmp_path / "reserve", 1 << 20), tmp_path / "port"
    kept.write(path, "5051")
    assert kept.allocate()
    space = [0]

    def write_text(self: Path, text: str) -> int:
        if not space.pop():
            space.append(1)
            raise OSError(28, "No space left on device")
        return self.write_bytes(text.encode())

    monkeypatch.setattr(Path, "write_text", write_text)
    kept.write(path, "5052")
    assert path.read_text() == "5052"
    assert kept.pieces == PIECES - 1

    space[:] = [0]
    with pytest.raises(DiskFull, match=r"port: the disk is full; free some space"):
        kept.write(path, "5053")
    assert path.read_text() == "5052"
    assert [one.name for one in tmp_path.iterdir() if one.name.startswith("port")] == ["port"]


def test_only_want_of_space_is_a_full_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert not reserve.is_full(tmp_path)
    for number, full in ((28, True), (122, True), (5, False), (30, False)):

        def refuse(*_: object, number: int = number) -> None:
            raise OSError(number, "refused")

        monkeypatch.setattr(os, "posix_fallocate", refuse)
        assert reserve.is_full(tmp_path) is full
    assert list(tmp_path.iterdir()) == []


def test_a_file_gets_its_name_only_when_its_text_is_on_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "port"
    synced: list[tuple[bytes, bool]] = []
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.append((os.read(descriptor, 99), path.exists())))

    Reserve(tmp_path / "reserve").write(path, "port 40123")

    assert synced == [(b"port 40123", False)]
    assert path.read_text() == "port 40123"
