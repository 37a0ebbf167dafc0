"""The directory of all sandboxes."""

import errno
import fcntl
import stat
import struct
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline.paths import make_sandboxes, sandboxes_of

EXTENTS, TOP_DIRECTORY = 0x80000, 0x20000


def test_the_sandboxes_directory_gets_the_top_directory_flag_and_keeps_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    arguments: list[bytes] = []

    def ioctl(_descriptor: int, _request: int, argument: bytes) -> bytes:
        arguments.append(argument)
        return struct.pack("I", EXTENTS)

    monkeypatch.setattr(fcntl, "ioctl", ioctl)

    make_sandboxes(tmp_path)

    assert arguments[-1] == struct.pack("I", EXTENTS | TOP_DIRECTORY)


def test_a_file_system_may_refuse_the_flag(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def ioctl(*_: object) -> bytes:
        raise OSError(errno.ENOTTY, "no such flag")

    monkeypatch.setattr(fcntl, "ioctl", ioctl)

    make_sandboxes(tmp_path / "work")

    assert not stat.S_IMODE(sandboxes_of(tmp_path / "work").stat().st_mode) & ~0o711
