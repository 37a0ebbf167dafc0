"""Teams' image stores share nothing but their limit."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesos_actor.isolation.images.caches import ImageCaches
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.garbage import fair_level
from mesos_actor.isolation.images.store import ImageStore
from tests.isolation.images.image_files import archive, member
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


def test_the_records_of_an_images_layers_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.isolation.images.unpack.MAX_RECORD_BYTES", 10_000)
    first, second = (archive(member("/".join([name * 90] * 13) + "/file")) for name in "ab")
    store = opened(tmp_path).of("")

    assert store.add(MemorySource(first), "one")
    with pytest.raises(ImageError, match="directories without an entry have more than 10000 bytes"):
        store.add(MemorySource(first, second), "two")
