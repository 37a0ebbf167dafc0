"""When the launcher syncs its log, and that it works on meanwhile."""

from __future__ import annotations

import _thread
import errno
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.launcher import supervision
from mesos_actor.isolation.launcher.exit_log import ExitLog
from mesos_actor.isolation.launcher.log_sync import SYNC_AFTER_S
from mesos_actor.isolation.launcher.supervision import Watcher
from mesos_actor.runtime.high_water import decode_mark


class Bench:
    """A watcher with a clock that the test moves, and a disk whose syncs end when the test says so."""

    def __init__(self, path: Path, directory: int, patch: pytest.MonkeyPatch) -> None:
        self.path, self.log = path, ExitLog(directory, "exits.log")
        self.said: list[str] = []
        self.watcher = Watcher(self.log, self.said.append)
        self.now_s, self.syncs, self.fails = 100.0, 0, False
        self.may_end = threading.Event()
        patch.setattr(time, "monotonic", lambda: self.now_s)
        patch.setattr(os, "fdatasync", self._sync)

    def _sync(self, descriptor: int) -> None:
        assert self.may_end.wait(10), "the loop waits for the disk"
        os.fstat(descriptor)
        self.syncs += 1
        if self.fails:
            raise OSError(errno.EIO, "broken")

    def end(self, container_id: str) -> int:
        """End a container, and let its exit grow old. Returns the log's length."""
        self.watcher.never_ran(container_id)
        assert self.watcher.flush()
        self.now_s += SYNC_AFTER_S
        return self.log.size_bytes

    def synced_bytes(self) -> int:
        """Let the running sync end, and return the synced length in the log's mark."""
        self.may_end.set()
        self.watcher.sync.wait()
        mark = decode_mark((self.path / "exits.log.mark").read_bytes())
        assert mark is not None
        return mark.numbers[1]


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Bench]:
    directory = os.open(tmp_path, os.O_RDONLY)
    made = Bench(tmp_path, directory, monkeypatch)
    yield made
    made.log.close()
    os.close(directory)


def test_the_log_is_synced_only_for_an_exit_that_is_old_and_unacknowledged(bench: Bench) -> None:
    bench.end("a")
    bench.watcher.never_ran("b")
    bench.watcher.forget("a")
    bench.watcher.on_time()
    bench.synced_bytes()
    assert not bench.syncs

    bench.now_s += SYNC_AFTER_S
    assert bench.watcher.next_time() == bench.now_s
    bench.watcher.on_time()
    bench.synced_bytes()
    assert (bench.syncs, bench.watcher.next_time()) == (1, None)


def test_exits_during_a_sync_are_reported_and_get_the_next_one(bench: Bench) -> None:
    first_bytes = bench.end("a")
    bench.watcher.on_time()
    second_bytes = bench.end("b")
    bench.watcher.on_time()

    assert ([event["id"] for event in bench.watcher.events], bench.syncs) == (["a", "b"], 0)
    assert (bench.synced_bytes(), bench.syncs) == (first_bytes, 1)
    bench.watcher.on_time()
    assert (bench.synced_bytes(), bench.syncs) == (second_bytes, 2)


def test_a_compaction_waits_for_the_running_sync_and_goes_before_the_next(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench.end("a")
    bench.watcher.on_time()
    monkeypatch.setattr(supervision, "COMPACT_ABOVE_BYTES", -10_000)
    bench.watcher.forget("a")
    long_bytes = bench.end("b")
    bench.watcher.on_time()
    assert not (bench.path / "exits.log.new").exists()
    bench.synced_bytes()
    bench.watcher.on_time()

    assert bench.synced_bytes() == (bench.path / "exits.log").stat().st_size < long_bytes
    assert (bench.syncs, bench.said) == (2, [])


def test_a_sync_covers_the_exits_of_its_own_turn(bench: Bench) -> None:
    bench.end("a")
    bench.watcher.never_ran("b")
    bench.watcher.on_time()
    assert bench.watcher.flush()

    assert (bench.synced_bytes(), bench.watcher.next_time()) == (bench.log.size_bytes, None)


def test_a_failed_sync_is_logged_and_not_marked(bench: Bench) -> None:
    before_bytes, bench.fails = bench.synced_bytes(), True
    bench.end("a")
    bench.watcher.on_time()

    assert (bench.synced_bytes(), bench.said) == (before_bytes, ["cannot sync the exit log: [Errno 5] broken"])


def test_the_loop_syncs_when_no_thread_can_be_started(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(_thread, "start_new_thread", refuse)
    bench.may_end.set()
    written_bytes = bench.end("a")
    bench.watcher.on_time()

    assert (bench.syncs, bench.synced_bytes()) == (1, written_bytes)
