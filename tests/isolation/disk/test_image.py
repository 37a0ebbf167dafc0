"""When no disk image is made, and what an agent then reports. tests/cgroup/test_disk_limits.py mounts one."""

import os
from pathlib import Path

import pytest

from mesos_actor.isolation.disk import image
from mesos_actor.isolation.disk.image import mount_image
from mesos_actor.isolation.disk.quota import why_no_quotas
from mesos_actor.isolation.selection import unenforced
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.resources.bundle import Resources


@pytest.fixture
def has_mkfs(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """A minimal Debian has no e2fsprogs. The program is only looked for, since these tests make no image."""
    programs = tmp_path_factory.mktemp("programs")
    (programs / "mkfs.ext4").touch(0o755)
    monkeypatch.setattr(image, "_PATH", str(programs))


@pytest.mark.usefixtures("has_mkfs")
@pytest.mark.skipif(os.geteuid() != 0, reason="only root mounts an image")
@pytest.mark.parametrize(("files", "text"), [(["state.sqlite3"], "would hide its files"), ([], "give a smaller size")])
def test_an_image_needs_an_empty_directory_and_free_space(tmp_path: Path, files: list[str], text: str) -> None:
    if not why_no_quotas(tmp_path):
        pytest.skip("not applicable: this file system has project quotas")
    for name in files:
        (tmp_path / name).touch()

    with pytest.raises(ConfigError, match=text):
        mount_image(tmp_path, 1 << 60)
    assert [path.name for path in tmp_path.iterdir()] == files


def test_an_agent_names_what_its_host_lacks() -> None:
    def lacking(last_port: int, isolation: str, *containerizers: str) -> set[str]:
        offered = Resources.parse(f"ports:[31000-{last_port}]")
        return {*unenforced(Path("/proc"), offered, isolation, containerizers)} - {"root"}

    assert lacking(32_767, "cgroups") == {"project-quotas"}
    assert lacking(32_768, "process", "docker") == {"project-quotas", "cgroups", "source-ports", "docker"}
