"""The store: each layer once, nothing half, nothing removed that is in use."""

import bz2
import gzip
import io
import lzma
import os
import tarfile
import threading
from compression import zstd
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.disk.fullness import Space
from mesos_actor.isolation.images.blob import Blob, UnpackLimits
from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.manifest import ImageConfig
from mesos_actor.isolation.images.rootfs import CopyReason, copy_rootfs
from mesos_actor.isolation.images.source import LayerBlob, Resolved, disk_source
from mesos_actor.isolation.images.store import (
    ImageCaches,
    ImageFacts,
    ImageStore,
    StoredImage,
    fair_level,
    free_images,
    to_remove,
)
from mesos_actor.protocol.validation.image_reference import parse_image_reference
from tests.isolation.images.image_files import archive, docker_archive, member, sha, tree_of, write_layout
from tests.patience import PATIENCE_S

BASE, UPPER = archive(member("a", b"1"), member("b", b"2")), archive(member("b", b"3"), member(".wh.a", b""))
OTHER = archive(member("c", b"4"))


class MemorySource:
    """Layers in memory, and how often each was read."""

    def __init__(self, *layers: bytes, blobs: dict[bytes, bytes] | None = None, **changed: Any) -> None:
        self.read: list[str] = []
        self._blobs = {sha(layer): (blobs or {}).get(layer, layer) for layer in layers}
        self._changed = changed
        self.layers = [sha(layer) for layer in layers]
        self.closed = False

    def resolve(self) -> Resolved:
        image_id = sha("".join(self.layers).encode())
        return Resolved(
            image_id,
            ImageConfig(cmd=("x",), diff_ids=tuple(self.layers)),
            tuple(
                LayerBlob(
                    self._changed.get("diff_id", diff_id),
                    diff_id,
                    self._changed.get("digest", sha(self._blobs[diff_id])),
                    self._changed.get("size", len(self._blobs[diff_id])),
                )
                for diff_id in self.layers
            ),
        )

    def open(self, layer: LayerBlob) -> Any:
        self.read.append(layer.name)
        return io.BytesIO(self._blobs[layer.name])

    def close(self) -> None:
        self.closed = True


@pytest.fixture
def store(tmp_path: Path) -> ImageStore:
    found = ImageStore(tmp_path / "store")
    found.open()
    return found


def names(root: Path) -> dict[str, int]:
    return {path.name: sum(1 for _ in path.iterdir()) for path in root.iterdir() if path.is_dir()}


EMPTY = {"layers": 0, "s": 0, "images": 0, "names": 0, "holds": 0, "staging": 0}


def test_image_is_found_by_its_name_and_its_layers_are_shared(store: ImageStore, tmp_path: Path) -> None:
    image = store.add(MemorySource(BASE, UPPER), "app:1")
    again = MemorySource(BASE, OTHER)
    store.add(again, "app:2")

    assert store.find("app:1") == image
    assert image.layers == (sha(BASE), sha(UPPER))
    assert again.read == [sha(OTHER)]
    assert again.closed
    assert store.find("app:3") is None
    assert names(tmp_path / "store") == {**EMPTY, "layers": 3, "s": 3, "images": 2, "names": 2}


def test_plan_and_copy(store: ImageStore, tmp_path: Path) -> None:
    image = store.add(MemorySource(BASE, UPPER), "app")

    plan = store.hold(image.image_id, "c.1")

    assert plan is not None
    # Layers are unpacked side by side, and numbered as they are completed.
    assert sorted(plan.lower) == ["s/1", "s/2"]
    assert Path(plan.store, plan.lower[0], "b").read_bytes() == b"3"
    assert plan.why_copy() is None
    copy_rootfs(plan, str(tmp_path / "root"))
    assert tree_of(tmp_path / "root") == {"b": ("file", 0o644, b"3", "b")}


def test_directory_that_a_layer_only_implies_needs_a_copy(store: ImageStore, tmp_path: Path) -> None:
    layers = archive(member("tmp", mode=0o1777)), archive(member("tmp/x", b""))
    plan = store.hold(store.add(MemorySource(*layers), "app").image_id, "c.1")

    assert plan is not None
    assert plan.why_copy() == CopyReason("a layer uses a directory of another without naming it", "tmp")
    copy_rootfs(plan, str(tmp_path / "root"))
    assert tree_of(tmp_path / "root")["tmp"] == ("directory", 0o1777)


def test_root_has_the_attributes_of_the_highest_layer_that_names_it(store: ImageStore) -> None:
    layers = archive(member("./", mode=0o555)), archive(member("x", b""))
    plan = store.hold(store.add(MemorySource(*layers), "app").image_id, "c.1")

    assert plan is not None
    assert plan.root_attributes()[0] == (0o555 if os.geteuid() == 0 else 0o755)


@pytest.mark.parametrize(
    "pack",
    [
        bytes,
        gzip.compress,
        zstd.compress,
        lzma.compress,
        bz2.compress,
        lambda data: lzma.compress(data[:99]) + bytes(8) + lzma.compress(data[99:]) + bytes(4),
    ],
)
def test_compressed_layers(store: ImageStore, pack: Any) -> None:
    assert store.add(MemorySource(BASE, blobs={BASE: pack(BASE)}), "app").layers == (sha(BASE),)


@pytest.mark.parametrize("cut", [0, 1, 10])
def test_zeros_after_the_end_of_an_archive_may_be_missing(store: ImageStore, cut: int) -> None:
    """Its digest stays the one that it has with them."""
    assert store.add(MemorySource(BASE, blobs={BASE: BASE[: len(BASE) - 512 * cut]}), "app").layers == (sha(BASE),)


def test_zstd_in_frames_with_others_between_them(store: ImageStore) -> None:
    """As `zstd:chunked` has it: a frame for each file, and what is said of them in frames to be skipped."""
    skipped = b"\x50\x2a\x4d\x18" + (5).to_bytes(4, "little") + b"about"
    frames = [zstd.compress(BASE[at : at + 700]) for at in range(0, len(BASE), 700)]

    store.add(MemorySource(BASE, blobs={BASE: skipped.join([*frames, b""])}), "app")


def test_space_reserved_in_zeros_is_no_bomb_and_takes_none(store: ImageStore, tmp_path: Path) -> None:
    reserved = archive(member("data", b"x" + bytes(80 << 20)))
    plan = store.hold(store.add(MemorySource(reserved, blobs={reserved: gzip.compress(reserved)}), "app").image_id, "c")

    assert plan is not None
    found = Path(plan.store, plan.layers[0].name, "data").stat()
    assert found.st_size == 1 + (80 << 20)
    assert found.st_blocks * 512 < 4 << 20


ZEROS = archive(member("zeros", b"\0" * (1 << 20)))
BOMB = gzip.compress(ZEROS)
LARGE = [{"id": lzma.FILTER_LZMA2, "preset": 0, "dict_size": 1 << 28}]
BAD: dict[str, tuple[MemorySource, str]] = {
    "bad digest": (MemorySource(BASE, digest=f"sha256:{'0' * 64}"), "its digest is sha256:.*, not sha256:000"),
    "bad content": (MemorySource(BASE, diff_id=f"sha256:{'1' * 64}"), "its content's digest is .*, not sha256:111"),
    "shorter": (MemorySource(BASE, size=1 << 20), "it is cut off: 10240 bytes, not the 1048576 promised"),
    "longer": (MemorySource(BASE, size=100), "it is longer than the 100 bytes promised"),
    "cut off": (MemorySource(BASE, blobs={BASE: gzip.compress(BASE)[:-20]}), "damaged or cut off"),
    "cut off zstd": (MemorySource(BASE, blobs={BASE: zstd.compress(BASE)[:-20]}), "cut off|content's digest"),
    "damaged zstd": (MemorySource(BASE, blobs={BASE: b"\x28\xb5\x2f\xfd" + b"x" * 99}), "damaged or cut off"),
    "cut off xz": (MemorySource(BASE, blobs={BASE: lzma.compress(BASE)[:-20]}), "damaged or cut off: it ends"),
    "damaged bzip2": (MemorySource(BASE, blobs={BASE: b"BZh91AY&SY" + b"x" * 99}), "damaged or cut off: Invalid"),
    "xz that wants 256 MiB": (
        MemorySource(BASE, blobs={BASE: lzma.compress(BASE, filters=LARGE)}),
        "damaged or cut off: Memory usage limit",
    ),
    "bomb": (MemorySource(ZEROS, blobs={ZEROS: BOMB}), "past 200 to 1 it is taken for a bomb"),
    "second layer": (MemorySource(OTHER, archive(member(".wh.", b""))), "whiteout of no file"),
    "no digest": (MemorySource(BASE, diff_id="sha256:../../etc"), "not a sha256 or sha512 digest"),
}


@pytest.mark.parametrize("name", BAD)
def test_bad_layer_leaves_nothing_behind(tmp_path: Path, name: str) -> None:
    source, text = BAD[name]
    store = ImageStore(tmp_path / "store", UnpackLimits(ratio_floor_bytes=1 << 16))
    store.open()

    with pytest.raises(ImageError, match=text):
        store.add(source, "bad")

    assert source.closed
    kept = {"layers": 1, "s": 1, "images": 1} if name == "second layer" else {}  # the sound first layer
    assert names(tmp_path / "store") == EMPTY | kept
    assert store.find("bad") is None


def test_what_is_left_out_is_told_once(tmp_path: Path) -> None:
    told = []
    store = ImageStore(tmp_path / "store", left_out=lambda image, parts: told.append((image, dict(parts))))
    store.open()
    nodes = [archive(member(name, type=tarfile.CHRTYPE, devmajor=1)) for name in ("dev/null", "dev/zero")]

    for _ in range(2):
        store.add(MemorySource(BASE, *nodes), "app")

    assert told == [("app", {"device nodes": 2})]


def test_the_operators_bound_on_an_image_is_the_only_one_on_its_layers(tmp_path: Path) -> None:
    store = ImageStore(tmp_path / "store", UnpackLimits(max_bytes=1))
    store.open()

    assert store.add(MemorySource(BASE), "app").image_id


def test_image_past_its_bound_is_refused(tmp_path: Path) -> None:
    store = ImageStore(tmp_path / "store", max_image_bytes=20_000)
    store.open()

    with pytest.raises(ImageError, match="image 'app': more than 20000 bytes"):
        store.add(MemorySource(BASE, UPPER, OTHER), "app")
    assert names(tmp_path / "store") == EMPTY


def test_padding_without_end_is_refused() -> None:
    class Endless:
        def read(self, size: int, /) -> bytes:
            return b"\0" * size

    with pytest.raises(ImageError, match="longer than the 100 bytes"):
        Blob(Endless(), "x", size_bytes=100).finish()


def test_what_a_crash_left_is_removed_at_the_start(store: ImageStore, tmp_path: Path) -> None:
    root = tmp_path / "store"
    store.add(MemorySource(BASE), "app")
    (root / "staging" / "half" / "fs").mkdir(parents=True)
    (root / "s" / "7").symlink_to("../layers/none/fs")

    ImageStore(root).open()

    assert names(root) == {**EMPTY, "layers": 1, "s": 1, "images": 1, "names": 1}


def test_damaged_layer_is_unpacked_anew(store: ImageStore, tmp_path: Path) -> None:
    store.add(MemorySource(BASE), "app")
    (record,) = (tmp_path / "store" / "layers").glob("*/layer.json")
    record.write_text("{")

    assert store.find("app") is None
    store.add(MemorySource(BASE), "app")

    assert store.find("app") is not None
    assert names(tmp_path / "store") == {**EMPTY, "layers": 1, "s": 1, "images": 1, "names": 1}


def test_no_changed_byte_of_a_record_changes_what_is_run(store: ImageStore, tmp_path: Path) -> None:
    right = store.add(MemorySource(BASE), "app")
    (record,) = (tmp_path / "store" / "images").iterdir()
    whole = record.read_bytes()
    for at in range(len(whole)):
        record.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])
        assert store.find("app") is None, at
    record.write_bytes(whole)
    assert store.find("app") == right


def test_nothing_is_collected_while_nobody_knows_what_is_held(store: ImageStore, tmp_path: Path) -> None:
    image = store.add(MemorySource(BASE), "app")
    store.hold(image.image_id, "c.1")
    (hold,) = (tmp_path / "store" / "holds").iterdir()
    hold.write_bytes(hold.read_bytes()[:-1] + b"\xff")

    assert store.collect(0).images == ()
    store.release("c.1")
    assert store.collect(0).images == (image.image_id,)


def test_collection_removes_the_image_used_longest_ago_and_never_one_in_use(store: ImageStore, tmp_path: Path) -> None:
    images: dict[str, StoredImage] = {}
    for number, name in enumerate(("held", "old", "new")):
        images[name] = store.add(MemorySource(BASE, archive(member(name, b"x" * 5_000))), name)
        store.hold(images[name].image_id, f"c.{number}")
        path = tmp_path / "store" / "images" / f"{images[name].image_id.replace(':', '-')}.json"
        os.utime(path, (number, number))
    store.release("c.1")
    store.release("c.2")

    first = store.collect(max_bytes=45_000)
    assert first.images == (images["old"].image_id,)
    assert store.find("old") is None
    assert store.collect(max_bytes=0).images == (images["new"].image_id,)
    assert store.find("held") == images["held"]
    assert names(tmp_path / "store") == {**EMPTY, "layers": 2, "s": 2, "images": 1, "names": 1, "holds": 1}
    store.release_others(set())
    store.collect(max_bytes=0)
    assert names(tmp_path / "store") == EMPTY


def test_hold_of_an_image_that_is_gone(store: ImageStore) -> None:
    assert store.hold(sha(b"nothing"), "c.1") is None


class SlowSource(MemorySource):
    """Waits in the middle of a layer."""

    def __init__(self, *layers: bytes) -> None:
        super().__init__(*layers)
        self.entered, self.go_on = threading.Event(), threading.Event()

    def open(self, layer: LayerBlob) -> Any:
        self.entered.set()
        assert self.go_on.wait(PATIENCE_S)
        return super().open(layer)


def test_an_origin_that_hangs_holds_up_neither_other_images_nor_the_collection(
    store: ImageStore, tmp_path: Path
) -> None:
    store.add(MemorySource(BASE, OTHER), "unused")
    hanging = SlowSource(BASE, UPPER)
    with ThreadPoolExecutor(1) as pool:
        late = pool.submit(store.add, hanging, "late", origin="/nfs/alice/app")
        assert hanging.entered.wait(PATIENCE_S)

        prompt = store.add(MemorySource(UPPER), "prompt", origin="registry.example")
        mounted = store.hold(prompt.image_id, "c.1")
        store.collect(0)
        assert store.find("unused") is None
        assert not late.done()
        hanging.go_on.set()

    assert store.find("late") == late.result()
    assert store.hold(prompt.image_id, "c.1") == mounted
    assert names(tmp_path / "store")["layers"] == 2


def test_one_origin_unpacks_a_layer_once(store: ImageStore) -> None:
    slow, second = SlowSource(BASE), MemorySource(BASE)
    found: list[StoredImage] = []
    threads = [threading.Thread(target=lambda: found.append(store.add(slow, "a")))]
    threads[0].start()
    assert slow.entered.wait(PATIENCE_S)

    threads.append(threading.Thread(target=lambda: found.append(store.add(second, "b"))))
    threads[1].start()
    slow.go_on.set()
    for thread in threads:
        thread.join(PATIENCE_S)

    assert len(found) == 2
    assert second.read == []


def test_images_of_both_kinds_of_files(store: ImageStore, tmp_path: Path) -> None:
    layout = write_layout(tmp_path / "layout", [BASE, UPPER], Cmd=["sh"], Env=["A=1"])
    (tmp_path / "saved.tar").write_bytes(docker_archive([BASE, UPPER, BASE], "app:1"))
    for name, layers in ((f"oci:{layout}", 2), (f"docker-archive:{tmp_path}/saved.tar", 3)):
        image = store.add(disk_source(parse_image_reference(name)), name)
        assert len(image.layers) == layers
    assert names(tmp_path / "store")["layers"] == 2


def test_the_order_of_eviction() -> None:
    layers = {"base": 10, "a": 5, "b": 5, "orphan": 100}
    images = [ImageFacts("A", ("base", "a"), 2, False), ImageFacts("B", ("base", "b"), 1, False)]

    assert to_remove(images, layers, 1_000) == ([], ["orphan"], 100)
    assert to_remove(images, layers, 15) == (["B"], ["orphan", "b"], 105)
    assert to_remove(images, layers, 0) == (["B", "A"], ["orphan", "b", "a", "base"], 120)


# Teams' image stores share nothing but their limit.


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


@pytest.mark.parametrize("cause", ["full disk", "small disk"])
def test_unused_images_of_every_team_give_way(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, cause: str) -> None:
    caches = ImageCaches(tmp_path, ImageStore)
    for team in ("", "ads"):
        caches.of(team).add(MemorySource(OTHER), "unused")
        caches.of(team).hold(caches.of(team).add(MemorySource(BASE), "used").image_id, "c.1")

    if cause == "full disk":
        assert [free_images(tmp_path, 1) for _ in range(3)] == [True, True, False]
    else:
        monkeypatch.setattr("mesos_actor.isolation.images.store.space_of", lambda _: Space(100, 0))
        caches.collect(caches.of(""), 1 << 40)

    assert all(store.find("used") and not store.find("unused") for store in caches.all())


def test_complete_layers_outlast_a_failed_pull_until_space_is_needed(store: ImageStore, tmp_path: Path) -> None:
    for max_bytes, is_kept in ((1 << 30, True), (0, False)):
        with pytest.raises(ImageError):
            store.add(MemorySource(BASE, UPPER, blobs={UPPER: b"damaged"}), "app")
        assert store.find("app") is None
        store.collect(max_bytes)

        store.add(again := MemorySource(BASE, UPPER), "app")
        assert (sha(BASE) not in again.read) == is_kept
        store.collect(0)
        assert names(tmp_path / "store") == EMPTY


def test_layers_are_read_several_at_a_time(store: ImageStore) -> None:
    together = threading.Barrier(3, timeout=PATIENCE_S)

    class Meeting(MemorySource):
        def open(self, layer: LayerBlob) -> Any:
            together.wait()
            return super().open(layer)

    assert len(store.add(Meeting(BASE, UPPER, OTHER), "app", at_a_time=3).layers) == 3


@pytest.mark.parametrize(("pack", "reads"), [(bytes, 0), (zstd.compress, 1)])
@pytest.mark.parametrize("size_bytes", [99_999, 200_000])
def test_an_image_that_cannot_fit_is_refused_early_and_once(
    tmp_path: Path, pack: Any, reads: int, size_bytes: int
) -> None:
    store = ImageStore(tmp_path / "store", max_image_bytes=100_000)
    store.open()
    large = archive(member("large", b"x" * size_bytes))
    source = MemorySource(large, blobs={large: pack(large)})

    for _ in range(3):
        with pytest.raises(ImageError, match="more than 100000 bytes"):
            store.add(source, "app")
    assert len(source.read) == reads
    assert names(tmp_path / "store") == EMPTY
