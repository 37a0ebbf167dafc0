"""When no disk image is made, and what an agent then reports. tests/cgroup/test_disk_limits.py mounts one."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from mesos_actor.isolation.disk.image import mount_image
from mesos_actor.isolation.disk.quota import why_no_quotas
from mesos_actor.isolation.unenforced import unenforced
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.resources.bundle import Resources


@pytest.mark.skipif(os.geteuid() != 0, reason="only root mounts an image")
@pytest.mark.parametrize(("files", "text"), [(["state.sqlite3"], "would hide its files"), ([], "give a smaller size")])
def test_an_image_needs_an_empty_directory_and_free_space(tmp_path: Path, files: list[str], text: str) -> None:
    if not why_no_quotas(tmp_path):
        pytest.skip("this file system has project quotas")
    for name in files:
        (tmp_path / name).touch()

    with pytest.raises(ConfigError, match=text):
        mount_image(tmp_path, 1 << 60)
    assert [path.name for path in tmp_path.iterdir()] == files


def test_an_agent_names_what_its_host_lacks(tmp_path: Path) -> None:
    limits = {"kernel/pid_max": 32_768, "kernel/pty/max": 1_280, "kernel/pty/reserve": 1_024, "fs/aio-max-nr": 1 << 27}
    for name, value in limits.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{value}\n")

    def lacking(mem_mib: int, isolation: str, *containerizers: str) -> set[str]:
        return {*unenforced(Path("/proc"), Resources.of(mem=mem_mib), isolation, containerizers, tmp_path)} - {"root"}

    assert lacking(4_096, "cgroups") == {"project-quotas"}
    for last, overlaps in ((32_767, False), (32_768, True)):
        offered = Resources.parse(f"ports:[31000-{last}]")
        assert ("source-ports" in unenforced(Path("/proc"), offered, "cgroups", (), tmp_path)) == overlaps
    assert lacking(4_112, "process", "docker") == {
        "project-quotas",
        "pid-max",
        "pty-max",
        "aio-max",
        "cgroups",
        "docker",
    }
    (neighbours := tmp_path / "net/ipv4/neigh/default").mkdir(parents=True)
    (tmp_path / "net/netfilter").mkdir()
    for value, is_low in ((1_024, True), (1 << 22, False)):
        (tmp_path / "net/netfilter/nf_conntrack_max").write_text(f"{value}\n")
        (neighbours / "gc_thresh3").write_text(f"{value}\n")
        assert {name in lacking(4_096, "cgroups") for name in ("neighbours", "conntrack")} == {is_low}
    (tmp_path / "net/ipv4/udp_mem").write_text("17179869184\n")
    for size_bytes, time_s, is_low in ((4 << 20, 2, True), (1 << 28, 30, True), (1 << 28, 2, False)):
        (tmp_path / "net/ipv4/ipfrag_high_thresh").write_text(f"{size_bytes}\n")
        (tmp_path / "net/ipv4/ipfrag_time").write_text(f"{time_s}\n")
        assert ("fragments" in lacking(4_096, "cgroups")) == is_low
    for name, setting, low in (
        ("file-max", "fs/file-max", "400000"),
        ("socket-memory", "net/ipv4/tcp_mem", "47000\t63000\t94000"),
        ("socket-memory", "net/ipv4/udp_mem", "94000\t126000\t188000"),
    ):
        for text in (low, "17179869184"):
            (tmp_path / setting).write_text(f"{text}\n")
            assert (name in lacking(4_096, "cgroups")) == (text == low)
