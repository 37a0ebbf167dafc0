"""The parts of a checkpoint become one folder, which is read as a part of the sandbox."""

import os
import shutil
from pathlib import Path

import pytest

from mesos_actor.isolation.checkpoint_links import CheckpointLink, write_link
from mesos_actor.isolation.disk.deletions import LIST_NAME
from mesos_actor.isolation.disk.merging import link_folders, merge_directories
from mesos_actor.isolation.sandbox import ReadError, list_directory, read_piece


def folder(path: Path, modified_s: int = 0, **texts: str) -> Path:
    path.mkdir(parents=True)
    for name, text in texts.items():
        (path / name).write_text(text)
        os.utime(path / name, (modified_s, modified_s))
    return path


@pytest.mark.parametrize("order", [("old", "new"), ("new", "old")])
def test_the_newer_file_stays_with_its_time_and_the_parts_do_not_change(tmp_path: Path, order: tuple[str, str]) -> None:
    folder(tmp_path / "old/step", 100, last="old", shard0="0")
    folder(tmp_path / "new/step", 200, last="new", shard1="1")
    target = folder(tmp_path / "live")

    for _ in range(2):  # as after an interruption
        merge_directories(target, [tmp_path / name for name in order])

    found = {path.name: (path.read_text(), path.stat().st_mtime) for path in (target / "step").iterdir()}
    assert found == {"last": ("new", 200), "shard0": ("0", 100), "shard1": ("1", 200)}
    assert (tmp_path / "old/step/last").read_text() == "old"


@pytest.mark.parametrize("link_s", [1, 4_000_000_000])
@pytest.mark.parametrize("is_link_in_target", [False, True])
def test_a_link_is_data_and_leads_the_merge_nowhere(tmp_path: Path, link_s: int, *, is_link_in_target: bool) -> None:
    outside = folder(tmp_path / "outside", marker="theirs")
    folder(tmp_path / "plain/way", 100, planted="ours")
    link = folder(tmp_path / "linked") / "way"
    link.symlink_to(outside)
    os.utime(link, (link_s, link_s), follow_symlinks=False)
    target, source = ("linked", "plain") if is_link_in_target else ("plain", "linked")

    merge_directories(tmp_path / target, [tmp_path / source])

    assert [path.name for path in outside.iterdir()] == ["marker"]
    assert (outside / "marker").stat().st_nlink == 1
    assert (tmp_path / target / "way").is_symlink() == (link_s > 1)


def test_without_mounts_handed_on_files_lose_their_write_permission_and_links_are_not_followed(tmp_path: Path) -> None:
    outside = folder(tmp_path / "outside", marker="theirs")
    made = folder(tmp_path / "made/deep", rows="1")
    (made / "link").symlink_to(outside / "marker")

    link_folders(folder(tmp_path / "from"), {"a/0": made.parent}, protects_files=True)

    assert (tmp_path / "from/a/0/deep/rows").samefile(made / "rows")
    assert not (made / "rows").stat().st_mode & 0o222
    assert (outside / "marker").stat().st_mode & 0o200


def files_in(path: Path) -> list[str]:
    return sorted(str(entry.relative_to(path)) for entry in path.rglob("*") if entry.name != LIST_NAME)


@pytest.mark.parametrize("order", [("h0", "h1"), ("h1", "h0"), ("new", "h0", "h1"), ("new", "h1", "h0")])
def test_what_one_host_has_deleted_stays_away_unless_another_has_changed_it(
    tmp_path: Path, order: tuple[str, ...]
) -> None:
    folder(tmp_path / "first", 100, changed="old", kept="old")
    folder(tmp_path / "first/step-10", 100, model="10")
    folder(tmp_path / "first/step-20", 100, model="20")
    for host in ("h0", "h1"):
        shutil.copytree(tmp_path / "first", tmp_path / f"for-{host}")
        merge_directories(folder(tmp_path / host), [tmp_path / f"for-{host}"], has_peers=True)
    folder(tmp_path / "new")

    shutil.rmtree(tmp_path / "h0/step-10")
    shutil.rmtree(tmp_path / "h0/step-20")
    (tmp_path / "h0/changed").unlink()
    folder(tmp_path / "h0/step-30", 1, model="30")
    (tmp_path / "h1/changed").write_text("new")
    (tmp_path / "h1/step-20/shard").write_text("new")

    target, *sources = (tmp_path / name for name in order)
    merge_directories(target, sources, has_peers=True)

    assert files_in(target) == ["changed", "kept", "step-20", "step-20/shard", "step-30", "step-30/model"]


@pytest.mark.parametrize("kind", ["link", "directory", "pipe", "nonsense"])
def test_a_list_that_a_task_has_replaced_deletes_nothing_and_leads_nowhere(tmp_path: Path, kind: str) -> None:
    outside = folder(tmp_path / "outside", marker="theirs") / "marker"
    planted = folder(tmp_path / "live", 100, model="ours") / LIST_NAME
    if kind == "link":
        planted.symlink_to(outside)
    elif kind == "directory":
        planted.mkdir()
    elif kind == "pipe":
        os.mkfifo(planted)
    else:
        planted.write_text("nonsense")

    merge_directories(tmp_path / "live", [folder(tmp_path / "other", 100, shard="1")], has_peers=True)

    assert files_in(tmp_path / "live") == ["model", "shard"]
    assert outside.read_text() == "theirs"


def test_readers_get_the_folder_that_the_agent_has_noted_and_nothing_beside_it(tmp_path: Path) -> None:
    sandbox = folder(tmp_path / "sandboxes/job/task")
    own = folder(tmp_path / "volumes/own", model="ours")
    other = folder(tmp_path / "volumes/other", model="theirs")
    write_link(str(sandbox), CheckpointLink("out", str(own)))
    (sandbox / "out").symlink_to(other)
    (own / "way").symlink_to(other)

    assert read_piece(str(sandbox), "out/model", 0, 10).data == b"ours"
    assert [entry.name for entry in list_directory(str(sandbox), "out", 10)[0]] == ["model", "way"]
    with pytest.raises(ReadError, match="leads out"):
        read_piece(str(sandbox), "out/way/model", 0, 10)
