"""Tasks that fill their disk, on a real kernel: counted by the project quotas of an ext4."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.containerizer import ContainerizerConfig
from mesos_actor.isolation.disk.image import mount_image
from mesos_actor.isolation.disk.limit import FIRST_PROJECT
from mesos_actor.isolation.disk.quota import UNIT_BYTES, ProjectQuotas, why_no_quotas
from mesos_actor.isolation.disk.volumes import VolumesPort
from mesos_actor.isolation.linux import LinuxContainerizer
from mesos_actor.isolation.pipeline.volumes import directory_of
from mesos_actor.protocol.container_settings import ContainerSettings
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import (
    ContainerExited,
    ContainersRecovered,
    KillContainer,
    RecoverContainers,
)
from mesos_actor.protocol.messages.operations import TendVolume, VolumeDirectory
from tests.isolation.disk.disk_bench import DiskBench

pytestmark = pytest.mark.cgroup

MIB = 1 << 20
HOG, NEIGHBOUR, HOLDER = ContainerId("hog.1"), ContainerId("neighbour.2"), ContainerId("holder.3")


@pytest.fixture
def bench(ext4: Path) -> Iterator[DiskBench]:
    def make(path: Path) -> LinuxContainerizer:
        settings = ContainerSettings(disk_watch_interval_ms=500)
        config = ContainerizerConfig(work_dir=path, executor_environment=lambda _: {}, settings=settings)
        return LinuxContainerizer(config, launcher_idle_s=5, exit_repeat_us=10**9)

    made = DiskBench(ext4 / "agent", make)
    yield made
    print("launcher:", (made.work_dir / "launcher" / "launcher.log").read_text())  # shown when the test fails
    made.close()


@pytest.fixture
def ext4(_only_in_the_machine: None, tmp_path: Path) -> Iterator[Path]:
    """An ext4 that counts projects, in memory."""
    memory, place = tmp_path / "memory", tmp_path / "ext4"
    for path in (memory, place):
        path.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "memory", str(memory)], check=True)
    with (memory / "disk").open("wb") as file:
        file.truncate(96 * MIB)
    quota = ["-O", "project,quota", "-E", "quotatype=prjquota"]
    subprocess.run(["mkfs.ext4", "-q", "-i16384", *quota, str(memory / "disk")], check=True)
    subprocess.run(["modprobe", "-a", "loop", "ext4", "quota_v2", "quota_tree"], check=False)
    subprocess.run(["mount", "-o", "loop,prjquota", str(memory / "disk"), str(place)], check=True)
    yield place
    for path in (place, memory):
        subprocess.run(["umount", "-l", str(path)], check=True)


def test_project_quota_stops_a_hog_and_sees_what_is_deleted(ext4: Path, bench: DiskBench) -> None:
    assert [event for event, _ in bench.inbox.logged if event.startswith("disk")] == []
    bench.shell(HOLDER, 4, "until [ -e go ]; do sleep 0.1; done; exec 3>x; rm x; head -c 6M /dev/zero >&3; sleep 1000")
    bench.shell(NEIGHBOUR, 4, "head -c 1M /dev/zero >mine; sync; sleep 1000")
    bench.restart_agent()
    bench.send(RecoverContainers((HOLDER, NEIGHBOUR)))
    assert all(one.running for one in bench.expect(ContainersRecovered).containers)
    (bench.sandbox(HOLDER) / "go").touch()
    held = bench.expect(ContainerExited, HOLDER)
    assert held.limitation == "disk"
    assert "disk limit of 4 MiB exceeded, in use " in held.text
    assert "biggest" not in held.text

    # Without the capability by which root passes every quota; and near the kernel's limit before anybody looks.
    lesser = "setpriv --inh-caps=-sys_resource --bounding-set=-sys_resource"
    bench.shell(HOG, 4, f"exec {lesser} sh -c 'fallocate -l 13M big; head -c 60M /dev/zero >>big; exit 7'")
    exited = bench.expect(ContainerExited, HOG)
    assert exited.limitation == "disk"
    assert "disk limit of 4 MiB exceeded, in use " in exited.text  # the agent may look in the middle of fallocate
    assert (bench.sandbox(HOG) / "big").stat().st_size <= 14 * MIB
    assert bench.usage(NEIGHBOUR).disk_limit_bytes == 4 * MIB

    quotas = ProjectQuotas(str(ext4))
    projects = range(FIRST_PROJECT, FIRST_PROJECT + 20)
    assert [quotas._read(project)[0] * UNIT_BYTES for project in projects].count(14 * MIB) == 3
    bench.send(KillContainer(NEIGHBOUR, 0))
    bench.expect(ContainerExited, NEIGHBOUR)
    bench.forget(HOG, HOLDER, NEIGHBOUR)
    assert not any(quotas._read(project)[0] * UNIT_BYTES for project in projects)
    quotas.close()


def test_a_volume_cannot_be_filled_beyond_its_project_quota_until_it_is_grown(ext4: Path) -> None:
    port, volume = VolumesPort(ext4), VolumeDirectory("eng", "v", "0a")
    assert not port._tend(TendVolume("create", volume)).error
    path = directory_of(ext4, volume)
    path.chmod(0o777)

    def fits(size_mib: int) -> bool:
        # Root is exempt from quotas.
        command = ["fallocate", "-l", f"{size_mib}M", "file"]
        return subprocess.run(command, cwd=path, user=65534, check=False).returncode == 0

    assert not port._tend(TendVolume("limit", volume, 5 * MIB)).error
    assert fits(14) is True
    assert fits(16) is False
    assert not port._tend(TendVolume("limit", volume, 20 * MIB)).error
    assert fits(29) is True
    assert fits(31) is False


def test_a_disk_image_has_project_quotas_and_is_mounted_again_after_a_reboot(tmp_path: Path) -> None:
    subprocess.run(["modprobe", "-a", "loop", "ext4", "quota_v2"], check=False)
    mount_image(tmp_path, 64 * MIB)
    (tmp_path / "state").touch()
    mount_image(tmp_path, 64 * MIB)  # a restart
    subprocess.run(["umount", str(tmp_path)], check=True)
    assert [(path.name, path.stat().st_blocks * 512 >= 64 * MIB) for path in tmp_path.iterdir()] == [("disk.img", True)]

    mount_image(tmp_path, 0)

    assert (tmp_path / "state").exists()
    assert why_no_quotas(tmp_path) == ""
    subprocess.run(["umount", str(tmp_path)], check=True)


def test_project_quota_counts_and_refuses(ext4: Path) -> None:
    quotas = ProjectQuotas(str(ext4))
    try:
        for name, project in (("one", 4_000), ("two", 4_001)):
            (ext4 / name).mkdir()
            descriptor = os.open(ext4 / name, os.O_RDONLY)
            quotas.assign(descriptor, project)
            os.close(descriptor)
        quotas.set_limit(4_000, 4 * MIB)
        (ext4 / "one" / "sub").mkdir()
        (ext4 / "one" / "sub" / "a").write_bytes(b"x" * (2 * MIB))
        os.sync()
        assert 2 * MIB <= quotas.used_bytes(4_000) < 3 * MIB

        refused = subprocess.run(  # without the capability by which root passes every quota
            [
                *("setpriv", "--inh-caps=-sys_resource", "--bounding-set=-sys_resource"),
                *("dd", "if=/dev/zero", f"of={ext4}/one/b", "bs=1M", "count=3"),
            ],
            capture_output=True,
            text=True,
        )
        assert "Disk quota exceeded" in refused.stderr
        (ext4 / "two" / "c").write_bytes(b"z" * (6 * MIB))
        os.sync()
        assert quotas.used_bytes(4_001) >= 6 * MIB
        quotas.set_limit(4_000, 0)
        (ext4 / "one" / "b").write_bytes(b"y" * (3 * MIB))
        held = (ext4 / "one" / "open").open("wb")
        held.write(b"w" * MIB)
        held.flush()
        (ext4 / "one" / "open").unlink()
        os.sync()
        assert quotas.used_bytes(4_000) >= 6 * MIB
        held.close()
    finally:
        quotas.close()
