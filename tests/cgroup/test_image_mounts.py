"""Images on a real kernel: overlayfs shows what the copy shows."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from mesos_actor.isolation.disk.quota import ProjectQuotas, QuotaError
from mesos_actor.isolation.images.rootfs import RootfsPlan, copy_rootfs
from tests.isolation.images.image_files import tree_of
from tests.isolation.images.layer_model import EXAMPLES, Node, unpacked_layers

pytestmark = pytest.mark.cgroup


@pytest.fixture
def memory(tmp_path: Path) -> Iterator[Path]:
    place = tmp_path / "memory"
    place.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "memory", str(place)], check=True)
    yield place
    subprocess.run(["umount", "-l", str(place)], check=True)


def test_overlay_shows_what_the_copy_shows(memory: Path) -> None:
    described: list[list[list[Node]]] = [
        *EXAMPLES,
        [
            [("file", "a/b", b"1", 0o644), ("link", "b", "a")],
            [("hide", "b"), ("directory", "a", 0o1777), ("opaque", "a")],
        ],
    ]
    shown = 0
    for number, layers in enumerate(described):
        store = memory / str(number)
        for name in ("root", "upper", "work"):
            (store / name).mkdir(parents=True)
        plan = RootfsPlan(str(store), unpacked_layers(layers, store))
        copy_rootfs(plan, str(store / "copy"))
        if plan.why_copy():
            continue
        mode, _, _ = plan.root_attributes()
        (store / "upper").chmod(mode)
        options = f"lowerdir={':'.join(plan.lower)},upperdir={store / 'upper'},workdir={store / 'work'}"
        mount = ["mount", "-t", "overlay", "-o", options, "overlay", str(store / "root")]
        subprocess.run(mount, check=True, cwd=store)
        try:
            expected, found = tree_of(store / "copy"), tree_of(store / "root")
            assert {path: node[:3] for path, node in found.items()} == {p: node[:3] for p, node in expected.items()}
        finally:
            subprocess.run(["umount", str(store / "root")], check=True)
        shown += 1

    assert shown >= len(described) - 2


def test_file_system_without_quotas_says_so(memory: Path) -> None:
    with pytest.raises(QuotaError, match="mounted with 'prjquota'"):
        ProjectQuotas(str(memory))
