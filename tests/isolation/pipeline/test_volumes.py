"""The directories that a task group shares, and the owners of persistent volumes."""

import os
from pathlib import Path

import pytest

from mesos_actor.isolation.pipeline.volumes import adopt_files, directory_of, hand_over, make_group_volumes
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.messages.operations import BoundVolume, VolumeDirectory
from mesos_actor.protocol.messages.values import Command, GroupVolume
from mesos_actor.protocol.resources.bundle import Resources


def test_neither_a_name_nor_a_link_of_the_first_task_leads_the_agent_outside(tmp_path: Path) -> None:
    for name in ("first", "second", "outside"):
        (tmp_path / name).mkdir(0o700)
    (tmp_path / "first/volume-v").symlink_to("../outside")
    command = Command(("x",), group_volumes=(GroupVolume("v", "a"), GroupVolume("v/../../up", "b")))
    first = ContainerId("first")
    launch = LaunchContainer(ContainerId("second"), FrameworkId("f"), command, Resources(), group_container=first)

    make_group_volumes(launch, str(tmp_path / "second"))

    assert (tmp_path / "outside").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "second/b").resolve(strict=True).parent == tmp_path / "first"


@pytest.mark.parametrize("case", ["new", "read-only", "filled"])
def test_a_borrower_is_given_only_a_new_volume_that_it_may_write(
    case: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    volume = BoundVolume(VolumeDirectory("db", "v", "1"), "data", read_only=case == "read-only", borrowed=True)
    path = directory_of(tmp_path, volume.directory)
    path.mkdir(parents=True)
    if case == "filled":
        (path / "rows").touch()
    given: list[object] = []
    monkeypatch.setattr(os, "chown", lambda *arguments: given.append(arguments))  # the test may not be root

    hand_over(volume, str(tmp_path / "sandboxes/job/task"), (7, 8))

    assert given == ([(path, 7, 8)] if case == "new" else [])


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_a_volume_that_root_has_filled_goes_to_its_next_user_without_anything_outside(tmp_path: Path) -> None:
    volume = BoundVolume(VolumeDirectory("db", "v", "1"), "data")
    path = directory_of(tmp_path, volume.directory)
    (path / "tables").mkdir(parents=True)
    outside = tmp_path / "outside"
    outside.mkdir()
    for file in (path / "tables/rows", path / "of-another", outside / "file"):
        file.touch()
    os.chown(path / "of-another", 9, 9)
    (path / "second-name").hardlink_to(path / "tables/rows")
    (path / "hard-link").hardlink_to(outside / "file")
    (path / "link").symlink_to(outside)

    adopt_files(volume, str(tmp_path / "sandboxes/job/task"), (7, 8))

    owners = {str(file.relative_to(path)): file.lstat().st_uid for file in path.rglob("*")}
    assert owners == {"tables": 7, "tables/rows": 7, "second-name": 7, "link": 7, "of-another": 9, "hard-link": 0}
    assert outside.stat().st_uid == 0
