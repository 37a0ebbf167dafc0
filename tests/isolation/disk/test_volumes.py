"""The directories of persistent volumes on a real file system."""

from pathlib import Path
from typing import Literal

import pytest

from mesos_actor.isolation.disk.volumes import VolumesPort, check_disks
from mesos_actor.isolation.pipeline.volumes import directory_of, hand_over
from mesos_actor.protocol.errors import ConfigError, InvalidInput
from mesos_actor.protocol.messages.operations import BoundVolume, TendVolume, VolumeDirectory, VolumeTended
from mesos_actor.protocol.resources.bundle import Resources

VOLUME = VolumeDirectory("eng/web", "v", "0a")


def tend(
    work_dir: Path, action: Literal["create", "delete", "measure"], volume: VolumeDirectory = VOLUME
) -> VolumeTended:
    return VolumesPort(work_dir)._tend(TendVolume(action, volume))


def test_repeats_keep_the_data_and_deleting_follows_no_link(tmp_path: Path) -> None:
    path = directory_of(tmp_path, VOLUME)
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/file").touch()
    assert not tend(tmp_path, "create").error
    (path / "data").write_bytes(bytes(100_000))
    (path / "link").symlink_to(tmp_path / "outside")

    assert not tend(tmp_path, "create").error
    assert tend(tmp_path, "measure").used_bytes >= 100_000
    assert tend(tmp_path, "delete").error == ""
    assert tend(tmp_path, "delete").error == ""
    assert not path.exists()
    assert (tmp_path / "outside/file").exists()


def test_a_missing_disk_or_directory_is_never_replaced_by_an_empty_one(tmp_path: Path) -> None:
    assert tend(tmp_path, "create", VolumeDirectory("eng", "v", "0a", f"{tmp_path}/absent")).error
    with pytest.raises(InvalidInput, match="is missing"):
        hand_over(BoundVolume(VOLUME, "data"), f"{tmp_path}/sandboxes/framework/container", None)
    with pytest.raises(ConfigError, match="not a mount point"):
        check_disks(Resources.parse(f"disk[mount={tmp_path}]:10"))
    check_disks(Resources.parse(f"disk[path={tmp_path}]:10;disk[mount=/proc]:10"))
