"""Stores each task's curve (its resource usage over time) as JSON in `<work_dir>/curves/`, under the names that its
sandbox has.

A task cannot change its curve, and copies of its sandbox do not include it. The files are not synced: a curve that a
power cut has damaged counts as none.
"""

import contextlib
import os
from collections.abc import Callable
from pathlib import Path

import msgspec

from mesos_actor.isolation.inside import closed_after
from mesos_actor.protocol.curves import Curve, add_sample
from mesos_actor.protocol.messages.values import UseSample

MAX_FILE_BYTES = 64 << 10
"""The most bytes that are read of a curve's file."""
_DECODER = msgspec.json.Decoder(Curve)


def _decode(data: bytes) -> Curve | None:
    try:
        return _DECODER.decode(data)
    except ValueError, msgspec.DecodeError:
        return None


class CurveFiles:
    """The files that store tasks' curves of resource usage over time. Sandboxes are named by their paths. Use `add` and
    `read` on one thread.
    """

    def __init__(self, work_dir: Path) -> None:
        self._directory = work_dir / "curves"

    def _path_of(self, sandbox: str) -> str:
        _, framework, container = sandbox.rsplit("/", 2)
        return f"{self._directory}/{framework}/{container}"

    def add(self, sandbox: str, sample: UseSample, output_bytes: int) -> None:
        """Add a sample to the sandbox's curve. Raises OSError."""
        with closed_after(self._open(self._path_of(sandbox))) as file:
            before = os.read(file, MAX_FILE_BYTES)
            curve = add_sample(_decode(before) or Curve(sample.started_us), sample, output_bytes)
            # One write, padded with spaces. Truncating or replacing the file would make ext4 flush it each time.
            os.pwrite(file, msgspec.json.encode(curve).ljust(len(before)), 0)

    def _open(self, path: str) -> int:
        try:
            return os.open(path, os.O_RDWR)
        except FileNotFoundError:
            self._directory.mkdir(0o700, exist_ok=True)
            Path(path).parent.mkdir(exist_ok=True)
            return os.open(path, os.O_RDWR | os.O_CREAT, 0o600)

    def read(self, sandbox: str) -> bytes:
        """Return the sandbox's Curve as JSON; nothing if it has none. Raises OSError."""
        try:
            data = Path(self._path_of(sandbox)).read_bytes()
        except FileNotFoundError:
            return b""
        return data if _decode(data) else b""

    def remove(self, sandbox: str) -> None:
        """Delete the sandbox's curve, if there is one. `remove_old` takes what cannot be deleted now."""
        with contextlib.suppress(OSError):
            Path(self._path_of(sandbox)).unlink()

    def remove_old(self, framework: str, before_s: float, has_sandbox: Callable[[str], bool]) -> None:
        """Delete a framework's curves that were last written before `before_s`, and whose sandboxes have gone early
        because they were empty. Raises OSError."""
        directory = self._directory / framework
        with contextlib.suppress(FileNotFoundError):
            files = list(directory.iterdir())
            old = [file for file in files if not has_sandbox(file.name) and file.stat().st_mtime < before_s]
            for file in old:
                file.unlink()
            if len(old) == len(files):
                directory.rmdir()
