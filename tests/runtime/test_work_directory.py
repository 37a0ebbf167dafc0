"""Who may write where a process keeps its state, and how its machine is told from others."""

import os
import re
from pathlib import Path

import pytest

from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.messages.operations import ResourcesRecord, VolumeDirectory
from mesos_actor.protocol.messages.records import AgentIdentityRecord, Location
from mesos_actor.runtime.work_directory import check_copied_volumes, check_owner, forget_copied_launcher, location_of


@pytest.mark.parametrize("mode", [0o700, 0o711, 0o755])
def test_a_directory_that_others_may_read_is_fine(tmp_path: Path, mode: int) -> None:
    tmp_path.chmod(mode)
    check_owner(tmp_path)


@pytest.mark.parametrize("mode", [0o777, 0o757, 0o1777])
def test_a_directory_writable_by_others_is_refused_with_the_fix(tmp_path: Path, mode: int) -> None:
    tmp_path.chmod(mode)
    with pytest.raises(ConfigError, match=re.escape(f"chmod go-w {tmp_path}")):
        check_owner(tmp_path)


@pytest.mark.skipif(os.geteuid() != 0, reason="only root may give directories away")
def test_a_directory_of_another_user_is_refused_with_the_fix(tmp_path: Path) -> None:
    os.chown(tmp_path, 65534, -1)
    with pytest.raises(ConfigError, match=re.escape(f"chown root {tmp_path}")):
        check_owner(tmp_path)
    os.chown(tmp_path, 0, 65534)
    tmp_path.chmod(0o775)
    with pytest.raises(ConfigError, match="chmod go-w"):
        check_owner(tmp_path)


def test_marks_are_read_where_linux_has_them(tmp_path: Path) -> None:
    def write(name: str, content: str) -> None:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(content)

    assert location_of(tmp_path, tmp_path) == Location(
        path=str(tmp_path.resolve()), inode=tmp_path.stat().st_ino, file_system=f"{os.statvfs(tmp_path).f_fsid:x}"
    )
    write("sys/class/dmi/id/product_uuid", "00000000-0000-0000-0000-000000000000\n")
    write("sys/class/net/lo/address", "00:00:00:00:00:00\n")
    assert location_of(tmp_path, tmp_path).hardware == ""
    assert location_of(tmp_path, tmp_path).network == ()

    write("sys/class/dmi/id/product_uuid", "4C4C4544-0043-5310-8052-B4C04F564433\n")
    write("sys/class/net/eth0/address", "52:54:00:12:34:56\n")
    (tmp_path / "sys/class/net/eth0/device").mkdir()
    write("etc/machine-id", "3d1219c7c4c5404aaa1f6d2a48adfda4\n")
    write("var/lib/cloud/data/instance-id", "i-0123456789\n")
    found = location_of(tmp_path, tmp_path)
    marks = (found.hardware, found.instance, *found.network, found.system)
    assert len(set(marks)) == 4
    assert all(re.fullmatch("[0-9a-f]{16}", mark) for mark in marks)
    write("sys/class/dmi/id/product_uuid", "4c4c4544-0043-5310-8052-b4c04f564433")
    assert location_of(tmp_path, tmp_path) == found


def test_only_a_copy_loses_its_launchers_records(tmp_path: Path) -> None:
    log = tmp_path / "launcher" / "exits.log"
    log.parent.mkdir()
    log.write_text("started")
    here = location_of(tmp_path)

    for identity in (None, AgentIdentityRecord("r"), AgentIdentityRecord("r", location=here)):
        forget_copied_launcher(tmp_path, identity)
        assert log.exists()
    forget_copied_launcher(tmp_path, AgentIdentityRecord("r", location=Location(path="/elsewhere", inode=1)))
    assert not log.parent.exists()


def test_a_moved_directory_with_volumes_does_not_become_a_new_agent(tmp_path: Path) -> None:
    moved = AgentIdentityRecord("r", location=Location(path="/elsewhere", inode=1))
    volumes = ResourcesRecord(directories=(VolumeDirectory("db", "v", "1", ""),))
    check_copied_volumes(tmp_path, AgentIdentityRecord("r", location=location_of(tmp_path)), volumes)
    check_copied_volumes(tmp_path, moved, ResourcesRecord())

    with pytest.raises(ConfigError, match=r"1 persistent volumes.*--moved"):
        check_copied_volumes(tmp_path, moved, volumes)
