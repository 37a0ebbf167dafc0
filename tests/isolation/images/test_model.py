"""Layers unpacked and laid over each other are what a simple model of a union file system says."""

import shutil
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from hypothesis import given, reject, settings
from hypothesis import strategies as st

from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.rootfs import RootfsPlan, copy_rootfs
from tests.isolation.images.image_files import tree_of
from tests.isolation.images.layer_model import ACROSS, EXAMPLES, Node, unpacked_layers

Tree = dict[str, Node]
NAMES = ("a", "b", "c")
PATHS = [*NAMES, *(f"{x}/{y}" for x in NAMES for y in NAMES), *(f"a/{x}/{y}" for x in NAMES for y in NAMES)]

paths = st.sampled_from(PATHS)
entries = st.one_of(
    st.tuples(st.just("file"), paths, st.sampled_from([b"", b"1", b"22"]), st.sampled_from([0o644, 0o4755])),
    st.tuples(st.just("directory"), paths, st.sampled_from([0o755, 0o1777])),
    st.tuples(st.just("link"), paths, st.sampled_from(["a", "../b", "/etc", "/a/b", "c/../b"])),
    st.tuples(st.just("hard"), paths, paths),
    st.tuples(st.just("hide"), paths),
    st.tuples(st.just("opaque"), paths),
)
layers = st.lists(st.lists(entries, max_size=8), min_size=1, max_size=4)


class Refused(Exception):
    pass


def below(tree: Collection[str], path: str) -> list[str]:
    return [other for other in tree if other.startswith(f"{path}/")]


def parents(path: str) -> list[str]:
    parts = path.split("/")
    return ["/".join(parts[:depth]) for depth in range(1, len(parts))]


def resolve(tree: Tree, path: str) -> str:
    """Where `path` leads in a root file system that holds `tree`."""
    waiting = path.split("/")[::-1]
    real: list[str] = []
    links = 0
    while waiting:
        part = waiting.pop()
        node = tree.get("/".join([*real, part]), ("nothing",))
        if part == "..":
            real = real[:-1]
        elif node[0] == "link":
            links += 1
            if links > 40:
                raise Refused
            real = [] if node[1].startswith("/") else real
            waiting += [step for step in reversed(node[1].split("/")) if step]
        else:
            real.append(part)
    return "/".join(real)


def place(tree: Tree, path: str) -> str:
    """The same but for the last part, which may be a link itself."""
    head, slash, name = path.rpartition("/")
    return f"{resolve(tree, head)}/{name}".lstrip("/") if slash else path


class ModelLayer:
    """One layer: its own tree, what it hides, and its hard links to files of the layers below."""

    def __init__(self) -> None:
        self.tree: Tree = {}
        self.implied: set[str] = set()
        self.hidden: set[str] = set()
        self.opaque: set[str] = set()
        self.only_hiding: set[str] = set()
        self.lower_links: dict[str, str] = {}

    def imply(self, path: str) -> None:
        for parent in parents(path):
            if parent not in self.tree:
                self.tree[parent] = ("directory", 0o755)
                self.implied.add(parent)
                self.lower_links.pop(parent, None)
            elif self.tree[parent][0] != "directory":
                raise Refused

    def original(self, path: str, to: str) -> str:
        """What the hard link `path` is another name of."""
        to = place(self.tree, to)
        blocked = any(self.tree.get(parent, ("directory",))[0] != "directory" for parent in parents(to))
        if blocked or to == path or to.startswith(f"{path}/") or self.tree.get(to, ("",))[0] == "directory":
            raise Refused
        return to

    def add(self, number: int, entry: Node) -> None:
        kind = entry[0]
        if kind == "opaque":
            self.opaque.add(resolve(self.tree, entry[1]))
            return
        path = place(self.tree, entry[1])
        if kind == "hide":
            self.hidden.add(path)
            return
        to = self.original(path, entry[2]) if kind == "hard" else ""
        self.imply(path)
        self.lower_links.pop(path, None)
        if kind != "directory" or self.tree.get(path, ("directory",))[0] != "directory":
            for gone in [path, *below(self.tree, path)]:
                self.tree.pop(gone, None)
                self.implied.discard(gone)
            for gone in below(self.lower_links, path):
                del self.lower_links[gone]
        self.implied.discard(path)
        if kind == "hard":
            if self.tree.get(to, ("",))[0] == "directory":
                raise Refused  # it is on the way to the link
            if to in self.tree:
                self.tree[path] = self.tree[to]
            else:
                self.lower_links[path] = self.lower_links.get(to, to)
        elif kind == "file":
            self.tree[path] = ("file", entry[3], entry[2], number)
        else:
            self.tree[path] = ("directory", entry[2]) if kind == "directory" else ("link", entry[2], number)

    def finish(self) -> None:
        """Whiteouts and opaque marks take effect when all entries are there."""
        own = set(self.tree)
        for path in sorted(self.hidden, key=lambda path: path.split("/")):
            if self.opaque & set(parents(path)):
                continue
            try:
                self.imply(path)
            except Refused:
                continue
            if path not in self.tree:
                self.tree[path] = ("whiteout",)
            elif self.tree[path][0] == "directory":
                self.opaque.add(path)
                self.implied.discard(path)
        for path in sorted(self.opaque, key=lambda path: path.split("/")):
            try:
                self.imply(f"{path}/x")
            except Refused:
                self.opaque.discard(path)
        self.only_hiding = self.implied - own


def replace(tree: Tree, path: str) -> None:
    for gone in [path, *below(tree, path)]:
        tree.pop(gone, None)


def union(lower: Tree, layer: ModelLayer) -> Tree:
    """What a layer only uses and those below have as a link is laid, after all else, where that leads."""
    result = dict(lower)
    kept = {}
    for path, to in layer.lower_links.items():
        kept[path] = result.get(place(result, to), ("nothing",))
        if kept[path][0] in ("nothing", "directory"):
            raise Refused
    moved = {"": ""}
    behind = [""]
    while behind:
        top = min(behind, key=lambda path: path.split("/"))
        behind.remove(top)
        if top:
            moved[top] = resolve(result, at_last(moved, top))
            if top in layer.only_hiding and result.get(moved[top], ("nothing",))[0] != "directory":
                continue
            for parent in parents(f"{moved[top]}/x"):
                if result.setdefault(parent, ("directory", 0o755))[0] != "directory":
                    raise Refused
        for path in sorted(layer.tree, key=lambda path: path.split("/")):
            if (
                path != top
                and (not top or path.startswith(f"{top}/"))
                and not any(path == other or path.startswith(f"{other}/") for other in behind)
            ):
                lay(result, layer, path, at_last(moved, path), behind)
    for path, node in kept.items():
        to = at_last(moved, path)
        replace(result, to)
        result[to] = node
    return result


def at_last(moved: dict[str, str], path: str) -> str:
    top = max((top for top in moved if top and path.startswith(f"{top}/")), key=len, default="")
    return f"{moved[top]}{path[len(top) :]}".lstrip("/") if top else path


def lay(result: Tree, layer: ModelLayer, path: str, to: str, behind: list[str]) -> None:
    node, before = layer.tree[path], result.get(to, ("nothing",))
    if before[0] == "link" and path in layer.implied and path not in layer.opaque:
        behind.append(path)
        return
    if path in layer.only_hiding and before[0] != "directory":
        return
    if path in layer.opaque or node[0] != "directory" or before[0] != "directory":
        for gone in below(result, to):
            del result[gone]
    if node[0] == "whiteout":
        result.pop(to, None)
    elif path not in layer.implied or before[0] != "directory":
        result[to] = node


def normal(tree: Tree) -> Tree:
    """Hard links named by the first of them, as tree_of does; a link's own names are not compared."""
    first: dict[int, str] = {}
    result: Tree = {}
    for path in sorted(tree, key=lambda path: path.split("/")):
        node = tree[path]
        if node[0] == "file":
            node = (*node[:3], first.setdefault(node[3], path))
        result[path] = node[:2] if node[0] == "link" else node
    return result


@contextmanager
def scratch() -> Iterator[Path]:
    path = Path(tempfile.mkdtemp())
    try:
        yield path
    finally:
        shutil.rmtree(path)


def model_of(described: list[list[Node]]) -> Tree:
    merged: Tree = {}
    for number, layer in enumerate(described):
        model = ModelLayer()
        for place, entry in enumerate(layer):
            model.add(number * 1_000 + place, entry)
        model.finish()
        merged = union(merged, model)
    return merged


def check(described: list[list[Node]], store: Path) -> None:
    try:
        expected = normal(model_of(described))
    except Refused:
        with pytest.raises(ImageError):
            copy_rootfs(RootfsPlan(str(store), unpacked_layers(described, store)), str(store / "root"))
        return
    plan = RootfsPlan(str(store), unpacked_layers(described, store))
    copy_rootfs(plan, str(store / "root"))

    assert expected == tree_of(store / "root")


@settings(max_examples=60, deadline=None)
@given(layers)
def test_copy_of_unpacked_layers_is_their_union(described: list[list[Node]]) -> None:
    with scratch() as store:
        check(described, store)


@settings(max_examples=30, deadline=None)
@given(layers, st.integers(0, 3), st.integers(0, 3))
def test_layer_that_an_image_has_twice_covers_itself(described: list[list[Node]], which: int, where: int) -> None:
    described = [*described[:where], described[which % len(described)], *described[where:]]
    try:
        model_of(described)
    except Refused:
        reject()
    with scratch() as store:
        plan = RootfsPlan(str(store), unpacked_layers(described, store))
        if plan.why_copy():
            return
        by_name = {layer.name: layer for layer in plan.layers}
        once = RootfsPlan(str(store), tuple(by_name[name] for name in reversed(plan.lower)))
        copy_rootfs(plan, str(store / "all"))
        copy_rootfs(once, str(store / "once"))

        assert len(once.layers) < len(plan.layers)
        assert tree_of(store / "once") == tree_of(store / "all")


@pytest.mark.parametrize("described", [*EXAMPLES, *ACROSS])
def test_known_unions(described: list[list[Node]], tmp_path: Path) -> None:
    check(described, tmp_path)


@pytest.mark.parametrize("described", ACROSS)
def test_what_overlayfs_would_show_otherwise_is_copied(described: list[list[Node]], tmp_path: Path) -> None:
    assert RootfsPlan(str(tmp_path), unpacked_layers(described, tmp_path)).why_copy()
