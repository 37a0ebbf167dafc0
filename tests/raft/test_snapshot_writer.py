"""Snapshots that are written in steps, with writes, crashes and a full disk between the steps."""

from pathlib import Path

import pytest

from mesos_actor.protocol.errors import DiskFull
from mesos_actor.raft.files import DirectoryFiles
from mesos_actor.raft.node import SnapshotWriter
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.raft.snapshot import Snapshot, SnapshotStore, snapshot_name
from mesos_actor.raft.state_machine import decode_image
from tests.raft.group import Group, founded

SETTINGS = NodeSettings(compact_entries=3, keep_entries=0, snapshot_step_bytes=100)


def writer_of(group: Group) -> SnapshotWriter:
    return SnapshotWriter(group.up["b"], SnapshotStore(group.files["b"]), SETTINGS)


def begun() -> tuple[Group, SnapshotWriter]:
    group = founded()
    for number in range(8):
        group.write("a", role=f"role{number}")
    group.until(group.same)
    writer = writer_of(group)
    assert writer.step() == 0
    return group, writer


def finish(writer: SnapshotWriter) -> int:
    size_bytes = writer.step()
    while writer.is_writing:
        size_bytes += writer.step()
    return size_bytes


def test_a_snapshot_has_the_state_of_its_first_step() -> None:
    group, writer = begun()
    replica = group.up["b"]
    index, image = replica.engine.applied_index, decode_image(replica.machine.image())
    group.write("a", 7_000, "role7")
    group.until(group.same)

    assert finish(writer)
    snapshot, _ = SnapshotStore(group.files["b"]).load()
    assert snapshot is not None
    assert snapshot.index == index
    assert replica.journal.first_index == index
    assert decode_image(snapshot.state) == image


@pytest.mark.slow
def test_a_crash_after_any_step_loses_nothing_and_leaves_no_file() -> None:
    for steps in range(100):
        group, writer = begun()
        is_done = any(writer.step() for _ in range(steps))
        group.restart("b")
        writer_of(group)
        group.until(group.same)
        assert "partial-snapshot" not in group.files["b"].names()
        if is_done:
            return
    pytest.fail("the snapshot was never finished")


def test_a_snapshot_begins_again_after_a_full_disk() -> None:
    group, writer = begun()
    files = group.files["b"]
    assert any(not writer.step() and "partial-snapshot" in files.names() for _ in range(100))
    files.full = True
    with pytest.raises(DiskFull):
        finish(writer)
    files.full = False

    assert finish(writer)
    index = group.up["b"].engine.applied_index
    assert group.restart("b").snapshot_index == index


def test_a_snapshot_from_the_leader_cancels_the_steps() -> None:
    group, writer = begun()
    group.isolate("b")
    group.write("a")
    group.up["a"].take_snapshot(0)
    group.heal()
    group.until(group.same)

    assert not finish(writer)
    assert group.restart("b").snapshot_index == group.up["a"].snapshot_index


def test_steps_in_a_real_directory(tmp_path: Path) -> None:
    files = DirectoryFiles(tmp_path)
    list(SnapshotStore(files).save_in_steps(5, 2, [b"abc", b"de"], 16))

    assert SnapshotStore(files).load() == (Snapshot(5, 2, b"abcde"), False)
    assert files.names() == [snapshot_name(5)]
    files.close()


@pytest.mark.parametrize(
    ("entries", "state_bytes", "is_due"),
    [(4_999, 1, False), (5_000, 999_999, True), (19_999, 1_000_000, False), (20_000, 1 << 30, True)],
)
def test_a_snapshot_comes_early_if_it_is_smaller_than_its_entries(entries: int, state_bytes: int, is_due: bool) -> None:
    assert NodeSettings().compaction(entries, 1_000_000, state_bytes) == (is_due, 5_000)
