"""The launcher's memory survives torn writes and full disks, and never invents a record."""

import _thread
import errno
import os
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.isolation.launcher import exit_log, supervision
from mesos_actor.isolation.launcher.container import Container, replay
from mesos_actor.isolation.launcher.exit_log import (
    HEAD_BYTES,
    SYNC_AFTER_S,
    SYNC_SUCCESS_AFTER_S,
    ExitLog,
    LogDamaged,
    frame,
    head,
    read_records,
)
from mesos_actor.isolation.launcher.supervision import Watcher
from mesos_actor.runtime.storage.high_water import decode_mark
from tests.patience import PATIENCE_S

# When the launcher syncs its log, and that it works on meanwhile.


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
        assert self.may_end.wait(PATIENCE_S), "the loop waits for the disk"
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
    assert bench.syncs == 0

    bench.now_s += SYNC_AFTER_S
    assert bench.watcher.next_time() == bench.now_s
    bench.watcher.on_time()
    bench.synced_bytes()
    assert bench.syncs == 1
    assert bench.watcher.next_time() is None


def test_a_success_is_synced_later_and_delays_no_other_exit(bench: Bench) -> None:
    bench.watcher.sync.exited("success", is_success=True)
    assert bench.watcher.next_time() == bench.now_s + SYNC_SUCCESS_AFTER_S

    size_bytes = bench.end("killed")
    bench.watcher.on_time()
    assert bench.synced_bytes() == size_bytes


def test_exits_during_a_sync_are_reported_and_get_the_next_one(bench: Bench) -> None:
    first_bytes = bench.end("a")
    bench.watcher.on_time()
    second_bytes = bench.end("b")
    bench.watcher.on_time()

    assert [event["id"] for event in bench.watcher.events] == ["a", "b"]
    assert bench.syncs == 0
    assert bench.synced_bytes() == first_bytes
    assert bench.syncs == 1
    bench.watcher.on_time()
    assert bench.synced_bytes() == second_bytes
    assert bench.syncs == 2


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
    assert bench.syncs == 2
    assert bench.said == []


def test_a_sync_covers_the_exits_of_its_own_turn(bench: Bench) -> None:
    bench.end("a")
    bench.watcher.never_ran("b")
    bench.watcher.on_time()
    assert bench.watcher.flush()

    assert bench.synced_bytes() == bench.log.size_bytes
    assert bench.watcher.next_time() is None


def test_a_failed_sync_is_logged_and_not_marked(bench: Bench) -> None:
    before_bytes, bench.fails = bench.synced_bytes(), True
    bench.end("a")
    bench.watcher.on_time()

    assert bench.synced_bytes() == before_bytes
    assert bench.said == ["cannot sync the exit log: [Errno 5] broken"]


def test_the_loop_syncs_when_no_thread_can_be_started(bench: Bench, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(_thread, "start_new_thread", refuse)
    bench.may_end.set()
    written_bytes = bench.end("a")
    bench.watcher.on_time()

    assert bench.syncs == 1
    assert bench.synced_bytes() == written_bytes


NAME = "exits.log"
RECORDS = st.lists(st.lists(st.text(max_size=8) | st.integers(-99, 99) | st.none(), min_size=1, max_size=4), max_size=6)


LOG = b"0123456789abcdef"
MISSING = ["boot", ""]


def written(records: list[list[Any]]) -> bytes:
    """A log that holds these."""
    data = head(LOG)
    for record in records:
        data += frame(record, LOG, len(data))
    return data


def reopened(directory: int) -> ExitLog:
    log = ExitLog(directory, NAME, salvage=True)
    log.close()
    return log


@pytest.fixture
def directory(tmp_path: Path) -> Iterator[int]:
    descriptor = os.open(tmp_path, os.O_RDONLY)
    yield descriptor
    os.close(descriptor)


def test_records_come_back(directory: int) -> None:
    log = ExitLog(directory, NAME)
    log.add(["intent", "a", "/x"])
    log.add(["exited", "a", -9, True, ""])
    log.flush()
    log.close()

    again = ExitLog(directory, NAME)
    assert again.recovered == [["intent", "a", "/x"], ["exited", "a", -9, True, ""]]
    assert again.cut_bytes == 0
    again.close()


def test_torn_tail_is_cut_kept_aside_and_written_over(directory: int, tmp_path: Path) -> None:
    log = ExitLog(directory, NAME)
    log.add(["forget", "a"])
    log.flush()
    log.close()
    with (tmp_path / NAME).open("ab") as file:
        file.write(frame(["forget", "b"], log._log, log.size_bytes)[:-2])

    again = ExitLog(directory, NAME)
    assert again.recovered == [["forget", "a"]]
    assert again.damage == ""
    assert again.cut_bytes > 0
    assert (tmp_path / "exits.log.damaged").stat().st_size == again.cut_bytes
    again.add(["forget", "c"])
    again.flush()
    again.close()
    assert reopened(directory).recovered == [["forget", "a"], ["forget", "c"]]


def test_damage_in_the_middle_costs_what_it_hit_and_is_told_until_somebody_knows(
    directory: int, tmp_path: Path
) -> None:
    log = ExitLog(directory, NAME)
    for number in range(9):
        log.add(["exited", str(number), 0, False, ""])
    log.flush()
    log.close()
    data = bytearray((tmp_path / NAME).read_bytes())
    data[HEAD_BYTES + 60] ^= 1
    (tmp_path / NAME).write_bytes(data)

    with pytest.raises(LogDamaged, match=r"exits\.log, byte \d+ to \d+: records are missing"):
        ExitLog(directory, NAME)
    log = reopened(directory)
    assert [record[1] for record in log.recovered[:9]] == ["0", "1", "", "3", "4", "5", "6", "7", "8"]
    assert log.damage.startswith("exits.log, byte ")
    assert (tmp_path / "exits.log.damaged").read_bytes() == data
    again = ExitLog(directory, NAME)
    assert again.damage == log.damage
    again.forget_damage()
    again.close()
    assert reopened(directory).damage == ""


def test_a_log_that_lost_its_end_says_how_much(directory: int, tmp_path: Path) -> None:
    log = ExitLog(directory, NAME)
    log.add(["exited", "a", 0, False, ""])
    log.flush()
    log.close()
    os.truncate(tmp_path / NAME, HEAD_BYTES)

    again = reopened(directory)
    assert again.recovered[0] == MISSING
    assert again.damage == f"exits.log, byte {HEAD_BYTES}: it ends here, and 23 bytes more were safe"


def test_what_a_power_cut_took_of_what_was_not_synced_is_no_damage(
    directory: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = ExitLog(directory, NAME)
    log.add(["forget", "synced"])
    log.flush()
    log.sync()
    log.add(["forget", "written"])
    log.flush()
    log.close()
    os.truncate(tmp_path / NAME, log.size_bytes - 3)
    monkeypatch.setattr(exit_log, "boot_id", lambda: "the next boot")

    again = reopened(directory)
    assert again.recovered == [["forget", "synced"]]
    assert again.damage == ""


def test_foreign_file_is_refused(directory: int, tmp_path: Path) -> None:
    (tmp_path / NAME).write_text("something else altogether, and long enough")

    with pytest.raises(LogDamaged, match="something else"):
        ExitLog(directory, NAME)


def test_link_in_its_place_is_refused(directory: int, tmp_path: Path) -> None:
    (tmp_path / "elsewhere").write_bytes(head(LOG))
    (tmp_path / NAME).symlink_to("elsewhere")

    with pytest.raises(OSError, match="symbolic"):
        ExitLog(directory, NAME)


def test_rewrite_replaces_everything_and_goes_on(directory: int, tmp_path: Path) -> None:
    log = ExitLog(directory, NAME)
    for number in range(50):
        log.add(["forget", str(number)])
    log.flush()
    log.rewrite([["boot", "b"]])
    log.add(["forget", "z"])
    log.flush()
    log.close()

    assert reopened(directory).recovered == [["boot", "b"], ["forget", "z"]]


def test_full_disk_loses_nothing(directory: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    log = ExitLog(directory, NAME)
    empty = (tmp_path / NAME).read_bytes()
    really = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda fd, data, at: really(fd, data[:5], at) if at else 0)
    log.add(["exited", "a", 0, False, ""])
    with pytest.raises(OSError, match="no space"):
        log.flush()
    assert (tmp_path / NAME).read_bytes() == empty
    monkeypatch.undo()
    log.flush()
    log.close()

    assert reopened(directory).recovered == [["exited", "a", 0, False, ""]]


@given(records=RECORDS, cut=st.integers(HEAD_BYTES, 400))
def test_any_prefix_gives_a_prefix_of_the_records(records: list[list[Any]], cut: int) -> None:
    whole = written(records)
    data = whole[:cut]

    found, good, damage = read_records(data, LOG, 0)
    assert found == records[: len(found)]
    assert damage == ""
    assert good <= len(data)
    found, _, damage = read_records(data, LOG, len(whole))
    assert (found == records) == (damage == "")


@given(records=RECORDS, at=st.integers(HEAD_BYTES, 400), byte=st.integers(0, 255))
def test_any_changed_byte_is_noticed_and_costs_no_other_record(records: list[list[Any]], at: int, byte: int) -> None:
    whole = written(records)
    data = bytearray(whole)
    if at < len(data):
        data[at] = byte
    found, _, damage = read_records(bytes(data), LOG, len(whole))

    if data == whole:
        assert found == records
        assert damage == ""
    else:
        lost = found.index(MISSING)
        assert found[:lost] + records[lost : lost + 1] + found[lost + 1 :] == records
        assert damage.startswith("byte ")


def test_replay_gives_what_was_written_down() -> None:
    running, ended = Container("r", "/r"), Container("e", "/e")
    running.pid, running.times, running.killed, running.deadline = 7, (1, 2), True, 0.0
    ended.ended, ended.code, ended.text = True, -15, "words"

    found, boots = replay([["boot", "x"], *running.records(), *ended.records(), ["kill", "unheard of", 1]])

    assert boots == {"r": "x", "e": "x"}
    assert found["r"].pid == 7
    assert found["r"].times == (1, 2)
    assert found["r"].killed is True
    assert found["r"].ended is False
    assert found["e"].ended is True
    assert found["e"].code == -15
    assert found["e"].text == "words"
    assert set(found) == {"r", "e"}


def test_replay_goes_on_behind_missing_records() -> None:
    found, boots = replay(
        [["boot", "x"], MISSING, ["started", "r", 7, 1, 2], ["exited", "e", 3, False, ""], ["kill", "?", 1]]
    )

    assert found["r"].pid == 7
    assert found["e"].code == 3
    assert found["e"].ended is True
    assert boots["r"] == ""
    assert set(found) == {"r", "e"}
