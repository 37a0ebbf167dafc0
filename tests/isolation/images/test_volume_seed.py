"""A new volume gets its image's files once, whenever the agent dies."""

import itertools
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.images import volume_seed
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.rootfs import RootfsPlan, StoredLayer, copy_rootfs
from mesos_actor.isolation.images.volume_seed import COPIED, VolumeSeeder
from mesos_actor.isolation.inside import remove_all
from tests.isolation.images.image_files import archive, link, member, tree_of, unpack

BASE = archive(
    member("app/data/a", b"a"),
    member("app/data/deep/b", b"b", mode=0o600),
    link("app/data/same", "app/data/a", hard=True),
    link("app/data/out", "/etc"),
    link("data", "app/data"),
)


class Crash(BaseException):
    pass


@pytest.fixture
def volume(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(volume_seed, "sync_file_system", os.fsync)  # it would wait for the other tests' files
    (tmp_path / "volume").mkdir()
    return tmp_path / "volume"


def image_of(store: Path, *layers: bytes) -> RootfsPlan:
    stored = (StoredLayer(str(number), unpack(layer, store / str(number))) for number, layer in enumerate(layers))
    return RootfsPlan(str(store), tuple(stored))


@pytest.mark.parametrize(
    "change",
    ["other", "app/data/a", "app/data/.wh.a", "app/data/deep/.wh..wh..opq", "app/.wh.data", "app/.wh..wh..opq"],
)
def test_a_volume_gets_what_the_whole_image_shows_at_its_path(tmp_path: Path, volume: Path, change: str) -> None:
    image = image_of(tmp_path, BASE, archive(member(change, b"")), archive(member("app/data/new", b"new")))
    copy_rootfs(image, str(tmp_path / "whole"))

    VolumeSeeder().seed(volume, image, "/data", None)

    assert tree_of(volume) == tree_of(tmp_path / "whole/app/data")


def test_a_used_volume_gets_nothing_even_if_it_was_emptied(tmp_path: Path, volume: Path) -> None:
    image = image_of(tmp_path, BASE)
    (volume / "rows").touch()

    for expected in (["rows"], ["a", "deep", "out", "same"], []):
        VolumeSeeder().seed(volume, image, "/data", None)
        assert sorted(path.name for path in volume.iterdir()) == expected
        for name in expected:
            remove_all(volume / name)


@pytest.mark.slow
def test_the_next_launch_completes_a_copy_that_broke_off_at_any_step(tmp_path: Path, volume: Path) -> None:
    image = image_of(tmp_path, BASE)
    VolumeSeeder().seed(volume, image, "/data", None)
    steps_left = 0

    def counted(call: Callable[..., Any]) -> Callable[..., Any]:
        def call_or_crash(*arguments: Any, **named: Any) -> Any:
            nonlocal steps_left
            steps_left -= 1
            if steps_left < 0:
                raise Crash
            return call(*arguments, **named)

        return call_or_crash

    for steps in itertools.count():
        broken = tmp_path / f"broken{steps}"
        broken.mkdir()
        steps_left = steps
        try:
            with pytest.MonkeyPatch.context() as patch:
                for name in ("mkdir", "rename", "rmdir", "unlink", "fchmod", "fsync", "setxattr"):
                    patch.setattr(os, name, counted(getattr(os, name)))
                VolumeSeeder().seed(broken, image, "/data", None)
        except Crash:
            VolumeSeeder().seed(broken, image, "/data", None)
            assert tree_of(broken) == tree_of(volume), steps
        else:
            assert steps > 10
            return


def test_a_tasks_link_moves_nothing_of_the_host(tmp_path: Path, volume: Path) -> None:
    (tmp_path / "host/files/secret").mkdir(parents=True)
    (tmp_path / "host").chmod(0o700)
    (volume / COPIED).symlink_to(tmp_path / "host")

    with pytest.raises((ImageError, OSError)):
        VolumeSeeder().seed(volume, image_of(tmp_path, BASE), "/data", None)

    assert (tmp_path / "host/files/secret").exists()
