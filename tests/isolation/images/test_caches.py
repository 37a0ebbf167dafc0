"""Teams' image stores share nothing but their limit."""

from __future__ import annotations

import gzip
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.images import store as image_store
from mesos_actor.isolation.images.caches import ImageCaches
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.garbage import fair_level
from mesos_actor.isolation.images.pull import provide
from mesos_actor.isolation.images.source import Resolved
from mesos_actor.isolation.images.store import ImageStore
from mesos_actor.protocol.messages.values import ContainerSpec
from tests.isolation.images.image_files import archive, member, sha
from tests.isolation.images.test_store import BASE, OTHER, MemorySource


def opened(root: Path) -> ImageCaches:
    caches = ImageCaches(root, ImageStore)
    caches.open()
    return caches


def test_a_team_cannot_name_the_layer_of_another(tmp_path: Path) -> None:
    caches = opened(tmp_path)
    caches.of("ads").add(MemorySource(BASE), "private")

    for other in ("lab", ""):
        assert caches.of(other).find("private") is None
        with pytest.raises(ImageError):
            caches.of(other).add(MemorySource(BASE, blobs={BASE: OTHER}), "named")


def test_the_team_that_has_most_loses_its_images_also_after_a_restart(tmp_path: Path) -> None:
    opened(tmp_path).of("ads").add(MemorySource(archive(member("a", bytes(200_000)))), "oldest")
    caches = opened(tmp_path)
    for number in range(4):
        caches.of("lab").add(MemorySource(archive(member(f"b{number}", bytes(200_000)))), f"new{number}")
        caches.collect(caches.of("lab"), 700_000)

    assert caches.of("ads").find("oldest") is not None
    assert sum(caches.of("lab").find(f"new{number}") is not None for number in range(4)) == 2


@pytest.mark.parametrize(("sizes", "level"), [([], 10), ([4, 6], 10), ([1, 20], 9), ([1, 7, 20], 4), ([11], 10)])
def test_only_the_largest_stores_shrink(sizes: list[int], level: int) -> None:
    assert fair_level(sizes, 10) == level


def limited(root: Path) -> ImageCaches:
    return ImageCaches(root, ImageStore, team_max_bytes=500_000)


def large(name: str) -> MemorySource:
    return MemorySource(archive(member(name, bytes(200_000))))


def test_a_teams_images_in_use_and_their_copies_are_limited(tmp_path: Path) -> None:
    caches = limited(tmp_path)
    for store in (caches.of(""), lab := caches.of("lab")):
        for name in "ab":
            store.hold(store.add(large(name), name).image_id, name)
    held = lab.add(large("a"), "a").image_id

    with pytest.raises(ImageError, match=r"bytes that are left; .*team_images_max_bytes"):
        lab.add(large("c"), "c")
    with pytest.raises(ImageError, match="with a copy of this image"):
        lab.hold(held, "copy", is_copied=True)
    assert lab.hold(held, "again") and caches.of("").add(large("c"), "c") and caches.of("ads").add(large("c"), "c")
    lab.release("b")
    assert lab.hold(held, "copy", is_copied=True)
    with pytest.raises(ImageError, match="with this image"):
        limited(tmp_path).of("lab").hold(lab.add(large("b"), "b").image_id, "b")


class Configured(MemorySource):
    """An image of the common layer, with a large configuration of its own."""

    def __init__(self, name: str) -> None:
        super().__init__(BASE)
        self._name = name

    def resolve(self) -> Resolved:
        found = super().resolve()
        return Resolved(sha(self._name.encode()), replace(found.config, cmd=(self._name * 200_000,)), found.layers)


def test_a_teams_configurations_and_names_are_limited_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(image_store, "MAX_TEAM_NAMES", 3)
    lab = limited(tmp_path).of("lab")
    for name in "abcde":
        lab.add(Configured(name), name)
    assert [name for name in "abcde" if lab.find(name)] == ["c", "d", "e"]

    with pytest.raises(ImageError, match="with this image"):
        for name in "edc":
            lab.hold(lab.add(Configured(name), name).image_id, name)
    assert sum(map(bool, map(lab.find, [name for name in "uvwxyz" if lab.add(Configured("e"), name)]))) == 4


def test_the_only_teams_images_are_not_limited(tmp_path: Path) -> None:
    lab = limited(tmp_path).of("lab", is_limited=False)

    assert all(lab.hold(lab.add(large(name), name).image_id, name) for name in "abc")


def test_a_team_that_keeps_unpacking_loses_its_unused_images(tmp_path: Path) -> None:
    lab = limited(tmp_path).of("lab")
    for name in "abcd":
        lab.add(large(name), name)

    assert [name for name in "abcd" if lab.find(name)] == ["c", "d"]


def test_a_teams_tarball_is_decompressed_only_up_to_half_of_its_limit(tmp_path: Path) -> None:
    (tarball := tmp_path / "image.tgz").write_bytes(gzip.compress(archive(member("a", bytes(300_000)))))

    with pytest.raises(ImageError, match="decompresses to more than 250000 bytes"):
        provide(limited(tmp_path / "images").of("lab"), ContainerSpec(f"oci-archive:{tarball}"))


def test_the_records_of_a_teams_layers_count_and_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.images.unpack.MAX_RECORD_BYTES", 10_000)
    first, second, third = (archive(member("/".join([name * 90] * 13) + "/file")) for name in "abc")
    caches = limited(tmp_path)

    sizes_bytes = [caches.of(team).add(MemorySource(first), "one").size_bytes for team in ("", "lab")]
    assert sizes_bytes[1] - sizes_bytes[0] == 13 * 4_096 + 8_192  # the directories, and their paths
    with pytest.raises(ImageError, match="directories without an entry have more than 10000 bytes"):
        caches.of("lab").add(MemorySource(first, second), "two")
    assert caches.of("").add(MemorySource(first, second, third), "three")
