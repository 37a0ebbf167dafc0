"""After a boot, NVIDIA's nodes exist only once `nvidia-modprobe` has run (NVIDIA/enroot#106)."""

from pathlib import Path

import pytest

from mesos_actor.isolation.devices import nvidia_nodes
from mesos_actor.isolation.devices.discovery import NVIDIA
from mesos_actor.isolation.devices.nvidia_nodes import GpuFinder
from mesos_actor.isolation.devices.selection import GpuSelection
from tests.isolation.devices.made_up_host import Host

MODPROBE = """case "$*" in
  "-u -c 0") /bin/ln -s /dev/zero dev/nvidia-uvm;;
  "-c 255") /bin/ln -s /dev/full dev/nvidiactl;;
  *) /bin/ln -sf /dev/null dev/nvidia$2;;
esac"""


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    host = Host(tmp_path)
    host.device("0000:41:00.0", "0x030200", NVIDIA)
    host.write("proc/driver/nvidia/gpus/0000:41:00.0/information", "Device Minor: 3")
    (tmp_path / "dev").mkdir()
    monkeypatch.setenv("PATH", str(tmp_path))
    return host


def install(host: Host, script: str) -> None:
    host.write("nvidia-modprobe", f"#!/bin/sh\ncd {host.root}\necho >>runs\n{script}\n")
    (host.root / "nvidia-modprobe").chmod(0o755)


def test_the_nodes_are_made_before_the_first_task(host: Host) -> None:
    install(host, MODPROBE)

    (gpu,) = GpuSelection(1, (), GpuFinder(str(host.root))).present()

    assert [node.path for node in gpu.devices] == ["/dev/nvidia3", "/dev/nvidiactl", "/dev/nvidia-uvm"]


def test_a_card_without_unified_memory_is_reported_and_given_to_no_task(host: Host) -> None:
    (host.root / "dev/nvidia3").symlink_to("/dev/null")
    install(host, "exit 1")
    selection = GpuSelection(1, (), GpuFinder(str(host.root)))

    assert selection.present() == ()
    counted = selection.count()
    assert counted.count == 0
    assert counted.fault == (
        "CUDA needs /dev/nvidia-uvm, which is missing; `nvidia-modprobe -u -c 0` has failed: exit status 1"
    )
    assert (host.root / "runs").read_text() == "\n"


def test_a_card_is_given_out_once_the_program_is_installed(host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(nvidia_nodes, "RETRY_S", 0)
    (host.root / "dev/nvidia3").symlink_to("/dev/null")
    selection = GpuSelection(1, (), GpuFinder(str(host.root)))
    assert selection.count().fault.endswith("nvidia-modprobe cannot be run: No such file or directory")

    install(host, MODPROBE)
    counted = selection.count()
    assert counted.count == 1
    assert not counted.fault
