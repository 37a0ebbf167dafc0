"""What we unpack of an image is what umoci unpacks, entry by entry. scripts/checks/images builds them and runs this.

Left out: device nodes, which we do not make, and the times of directories, which umoci sets only for those that a layer
names.
"""

import hashlib
import os
import stat
import subprocess
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.rootfs import copy_rootfs
from mesos_actor.isolation.images.store import ImageStore, provide
from mesos_actor.protocol.messages.values import ContainerSpec
from tests.isolation.images.image_files import archive, write_layout
from tests.isolation.images.layer_model import ACROSS, EXAMPLES, Node, members_of

IMAGES = Path(os.environ["MESOS_ACTOR_IMAGES"])
REPLACED = [[("file", "a", b"1", 0o644)], [("file", "a/b", b"22", 0o644)]]
"""A file of one layer is a directory of the next, without an entry: umoci refuses that, overlayfs replaces it."""


def entries_of(root: Path) -> dict[str, Any]:
    """Path -> kind, mode, owner, and what kind of thing it is; names of one file are told by the first of them."""
    found: dict[str, Any] = {}
    first: dict[int, str] = {}
    for path in sorted(root.rglob("*")):
        name, stats = str(path.relative_to(root)), path.lstat()
        kind = stat.S_IFMT(stats.st_mode)
        if kind in (stat.S_IFCHR, stat.S_IFBLK):
            continue
        what: list[Any] = [oct(stats.st_mode), stats.st_uid, stats.st_gid]
        if kind != stat.S_IFDIR:
            what += [stats.st_mtime_ns // 10**9, first.setdefault(stats.st_ino, name)]
        if kind == stat.S_IFLNK:
            what.append(str(path.readlink()))
        elif kind == stat.S_IFREG:
            with path.open("rb") as file:
                what.append(hashlib.file_digest(file, "sha256").hexdigest())
        if kind != stat.S_IFLNK:
            what += [(key, os.getxattr(path, key)) for key in sorted(os.listxattr(path))]
        found[name] = what
    return found


def ours(image: str, place: Path) -> dict[str, Any]:
    store = ImageStore(place / "store")
    store.open()
    plan = store.hold(provide(store, ContainerSpec(image)).image_id, "c.1")
    assert plan is not None
    copy_rootfs(plan, str(place / "ours"))
    return entries_of(place / "ours")


def umocis(layout: Path, tag: str, place: Path) -> dict[str, Any]:
    subprocess.run(["umoci", "unpack", "--image", f"{layout}:{tag}", str(place / "bundle")], check=True)
    return entries_of(place / "bundle" / "rootfs")


def tagged(layout: Path) -> Path:
    """A layout whose image is named `1`: umoci takes no other names than tags."""
    index = layout / "index.json"
    index.write_text(index.read_text().replace(f"localhost/{layout.name}:1", "1"))
    return layout


@pytest.mark.parametrize(
    ("image", "same"),
    [
        ("oci:{}/debian", "debian"),
        ("oci:{}/absolute:1", "absolute"),
        ("oci:{}/repeated:1", "repeated"),
        ("oci:{}/changed", "changed"),
        ("docker-archive:{}/changed.docker.tar:changed:1", "changed"),
        ("oci:{}/zstd", "changed"),  # which umoci does not read
        ("oci:{}/zstd-chunked", "changed"),
    ],
)
def test_images_of_real_tools(image: str, same: str, tmp_path: Path) -> None:
    found = ours(image.format(IMAGES), tmp_path)

    assert len(found) > 1
    assert found == umocis(tagged(IMAGES / same), "1", tmp_path)


@pytest.mark.parametrize("layers", [layers for layers in [*EXAMPLES, *ACROSS] if layers != REPLACED])
def test_layers_that_say_odd_things(layers: list[list[Node]], tmp_path: Path) -> None:
    layout = write_layout(tmp_path / "layout", [archive(*members_of(layer)) for layer in layers], "1")
    try:
        expected = umocis(layout, "1", tmp_path)
    except subprocess.CalledProcessError:
        with pytest.raises(ImageError):
            ours(f"oci:{layout}", tmp_path)
        return

    assert ours(f"oci:{layout}", tmp_path) == expected
