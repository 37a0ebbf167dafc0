"""The exit log's compaction: the loop works on at each of its steps, and a crash or an error there loses nothing."""

import errno
import os
import queue
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.launcher import exit_log, supervision
from mesos_actor.isolation.launcher.container import replay
from mesos_actor.isolation.launcher.exit_log import COMPACT_RETRY_S, SYNC_AFTER_S, ExitLog
from mesos_actor.isolation.launcher.supervision import Watcher
from tests.patience import PATIENCE_S

NAME = "exits.log"
STEPS = ["fsync", "rename", "fdatasync", "fsync"]
"""The new file's sync and its renaming; then the next sync, which includes the directory."""


class Bench:
    """A watcher whose log is due for compaction, on a disk that holds each slow call until `step`, and that knows
    what a power cut would leave."""

    def __init__(self, root: Path, patch: pytest.MonkeyPatch) -> None:
        self.root, self.path, self.patch = root, root / "launcher", patch
        self.path.mkdir()
        self.directory = os.open(self.path, os.O_RDONLY)
        self.log = ExitLog(self.directory, NAME)
        self.said: list[str] = []
        self.watcher = Watcher(self.log, self.said.append)
        self.now_s = 100.0
        patch.setattr(time, "monotonic", lambda: self.now_s)
        for number in range(200):
            self.watcher.never_ran(f"old {number}")
            self.watcher.forget(f"old {number}")
        self.reported: set[str] = set()
        self.end()
        self.log.sync()
        self.long_bytes = self.log.size_bytes
        #: The inode that the synced directory names, and the synced content of each inode.
        self.named = (self.path / NAME).stat().st_ino
        self.synced = {self.named: (self.path / NAME).read_bytes()}
        self.held: queue.SimpleQueue[str] = queue.SimpleQueue()
        self.verdicts: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self.is_copy = False
        for name in set(STEPS):
            patch.setattr(os, name, self._slow(name, getattr(os, name)))
        patch.setattr(supervision, "COMPACT_ABOVE_BYTES", 4_000)

    def _slow(self, name: str, real: Callable[..., None]) -> Callable[..., None]:
        def call(first: Any, *rest: Any, **options: Any) -> None:
            if threading.get_ident() == threading.main_thread().ident:
                assert self.is_copy, f"the loop waits in {name}"
                return real(first, *rest, **options) if name == "rename" else None
            content = b"" if name == "rename" or first == self.directory else os.pread(first, 1 << 20, 0)
            self.held.put(name)
            if not self.verdicts.get(timeout=PATIENCE_S):
                raise OSError(errno.EIO, "broken")
            if name == "rename":
                real(first, *rest, **options)
            elif first == self.directory:
                self.named = (self.path / NAME).stat().st_ino
            else:
                self.synced[os.fstat(first).st_ino] = content
            return None

        return call

    def end(self) -> None:
        """End a container and report its exit."""
        self.watcher.never_ran(f"exit {len(self.reported)}")
        assert self.watcher.flush()
        self.reported.add(f"exit {len(self.reported)}")

    def step(self, succeeds: bool = True) -> str:
        """Begin the due job, and let its next slow call end. Checks crashes before and after it. Returns its name."""
        self.watcher.on_time()
        name = self.held.get(timeout=PATIENCE_S)
        self.end()
        self.check_crashes()
        self.verdicts.put(succeeds)
        job = self.watcher.sync._job
        assert job is not None
        deadline_s = time.monotonic() + PATIENCE_S
        while self.held.empty() and job.running.locked():
            assert time.monotonic() < deadline_s, f"the job neither ended nor made another call after {name}"
            time.sleep(0.001)
        self.end()
        self.check_crashes()
        return name

    def check_crashes(self) -> None:
        assert self.after_crash() == self.reported
        for inode in (self.named, (self.path / NAME).stat().st_ino):  # a rename may be durable without a sync
            assert "exit 0" in self.after_crash(self.synced[inode])

    def after_crash(self, left_by_power_cut: bytes | None = None) -> set[str]:
        """The exits that the next launcher would find. It must see no damage."""
        copy = shutil.copytree(self.path, self.root / "copy", dirs_exist_ok=True)
        with self.patch.context() as patch:
            patch.setattr(self, "is_copy", True)
            if left_by_power_cut is not None:
                (copy / NAME).write_bytes(left_by_power_cut)
                patch.setattr(exit_log, "boot_id", lambda: "the next boot")
            directory = os.open(copy, os.O_RDONLY)
            log = ExitLog(directory, NAME)
            log.close()
            os.close(directory)
        self.damage = log.damage
        return {name for name, container in replay(log.recovered)[0].items() if container.ended}

    def finish(self) -> None:
        """Run the due jobs without faults. Afterwards every exit must survive a power cut."""
        self.watcher.sync.wait()
        self.now_s += SYNC_AFTER_S
        for _ in STEPS:
            self.verdicts.put(True)
        self.watcher.on_time()
        self.watcher.sync.wait()
        assert self.after_crash(self.synced[self.named]) == self.reported
        assert not (self.path / f"{NAME}.new").exists()


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Bench]:
    made = Bench(tmp_path, monkeypatch)
    yield made
    made.log.close()
    os.close(made.directory)
    assert not [link for link in Path("/proc/self/fd").iterdir() if link.resolve().is_relative_to(tmp_path)]


def test_exits_are_reported_at_every_step_and_survive_a_crash_there(bench: Bench) -> None:
    assert [bench.step() for _ in STEPS] == STEPS
    bench.finish()

    assert (bench.path / NAME).stat().st_size == bench.log.size_bytes < bench.long_bytes / 10
    assert not bench.said


@pytest.mark.parametrize("failing", range(len(STEPS)))
def test_an_error_at_any_step_is_logged_and_loses_nothing(bench: Bench, failing: int) -> None:
    for number in range(failing + 1):
        bench.step(succeeds=number < failing)
    bench.finish()

    assert [line.endswith("broken") for line in bench.said] == [True]
    assert (bench.log.size_bytes > bench.long_bytes) == (failing < 2)


def test_a_full_disk_postpones_the_compaction(bench: Bench) -> None:
    with bench.patch.context() as patch:
        patch.setattr(os, "pwrite", lambda *_: 0)
        bench.watcher.on_time()
    bench.finish()
    assert len(bench.said) == 1 and bench.log.size_bytes == bench.long_bytes

    bench.now_s += COMPACT_RETRY_S
    bench.finish()
    assert bench.log.size_bytes < bench.long_bytes


def test_an_exit_that_only_the_old_file_takes_is_held_back(bench: Bench) -> None:
    bench.step()
    new, really = (bench.path / f"{NAME}.new").stat().st_ino, os.pwrite
    with bench.patch.context() as patch:
        patch.setattr(
            os, "pwrite", lambda fd, data, at: really(fd, data[:3] if os.fstat(fd).st_ino == new else data, at)
        )
        bench.watcher.never_ran("late")
        assert not bench.watcher.flush()
    bench.check_crashes()

    bench.reported.add("late")
    assert [bench.step() for _ in STEPS[1:]] == STEPS[1:]


def test_known_damage_is_still_told_after_a_compaction(bench: Bench) -> None:
    bench.log.damage = "byte 5 to 9"
    bench.finish()

    assert bench.damage == "byte 5 to 9"
