"""A model of image layers, with examples."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

from mesos_actor.isolation.images.rootfs import StoredLayer
from tests.isolation.images.image_files import archive, link, member, unpack

Node = tuple[Any, ...]


def members_of(layer: list[Node]) -> Iterator[Any]:
    for entry in layer:
        kind, path = entry[0], entry[1]
        head, slash, name = path.rpartition("/")
        if kind == "file":
            yield member(path, entry[2], mode=entry[3])
        elif kind == "directory":
            yield member(path, mode=entry[2])
        elif kind in ("link", "hard"):
            yield link(path, entry[2], hard=kind == "hard")
        elif kind == "hide":
            yield member(f"{head}{slash}.wh.{name}", b"")
        else:
            yield member(f"{path}/.wh..wh..opq", b"")


def unpacked_layers(described: list[list[Node]], store: Path) -> tuple[StoredLayer, ...]:
    """As a store has them: equal ones once."""
    found: list[StoredLayer] = []
    for number, layer in enumerate(described):
        known = described.index(layer)
        if known < number:
            found.append(found[known])
        else:
            found.append(StoredLayer(str(number), unpack(archive(*members_of(layer)), store / str(number))))
    return tuple(found)


EXAMPLES: list[list[list[Node]]] = [
    [[("file", "a/b", b"1", 0o644)], [("hide", "a")], [("file", "a/c", b"22", 0o644)]],
    [[("directory", "a", 0o1777)], [("file", "a/b", b"1", 0o644)]],
    [[("directory", "a", 0o1777), ("file", "a/b", b"1", 0o644)], [("opaque", "a"), ("file", "a/c", b"", 0o644)]],
    [[("file", "a", b"1", 0o644)], [("file", "a/b", b"22", 0o644)]],
    [[("file", "a/b", b"1", 0o644), ("hard", "c", "a/b")], [("hide", "a/b")]],
    [[("file", "a/b/c", b"1", 0o644)], [("link", "a", "/etc")], [("directory", "a", 0o755)]],
    [[("file", "a/b", b"1", 0o644)], [("directory", "a", 0o755), ("hide", "a")]],
    [[("file", "a/b", b"1", 0o644)], [("directory", "a", 0o755), ("opaque", "a"), ("hide", "a/b")]],
    [[("link", "a", "/c")], [("directory", "a", 0o755), ("file", "a/a", b"22", 0o644)]],
    [[], [("file", "a/b", b"1", 0o644)], [], [("file", "c", b"1", 0o644)], []],
    [[("file", "a/b", b"1", 0o644)], [("hide", "a/b"), ("file", "a/c", b"", 0o644)], [("file", "a/b", b"1", 0o644)]],
]
"""Layers that overlayfs shows as they are, but for the second and third."""
ACROSS: list[list[list[Node]]] = [
    [[("link", "a", "/c"), ("file", "c/b", b"1", 0o644)], [("file", "a/a", b"22", 0o644), ("hide", "a/b")]],
    [[("link", "a", "/c")], [("file", "a/a", b"22", 0o644)]],
    [[("file", "a/b", b"1", 0o644)], [("hard", "c", "a/b"), ("hide", "a/b")]],
    [[("file", "a/b", b"1", 0o644), ("link", "b", "c")], [("hard", "b/a", "a/b"), ("file", "a/b", b"22", 0o644)]],
    [[("file", "a", b"1", 0o644)], [("hard", "b", "a/b")]],
    [[("link", "a", "/c"), ("file", "c", b"1", 0o644)], [("file", "a/b", b"22", 0o644)]],
    [[("file", "b", b"1", 0o644)], [("file", "a/c", b"1", 0o644), ("hide", "a/b")]],
    [[("file", "a", b"1", 0o644)], [("hide", "a/b"), ("opaque", "b/a"), ("hide", "c/a/b")]],
]
"""What a layer says by way of those below it, which overlayfs does not hear."""
