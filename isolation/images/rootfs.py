"""Plans the mount of a layered root file system, and looks up files in it.

The caller mounts an overlay of `plan.lower` (relative to `plan.store`) with an upper directory that has
`plan.root_attributes()`, or copies the layers; see `why_copy`. Source: Documentation/filesystems/overlayfs.rst.
"""

from __future__ import annotations

import errno
import os
import stat
from pathlib import Path

import msgspec

from .directory import NotADirectory, Parts, Tree, follow, is_whiteout
from .unpack import IMPLIED_MODE, OPAQUE_XATTRS, Unpacked

MAX_LOWER = 500
"""Layers in one overlay (fs/overlayfs/super.c: OVL_MAX_STACK)."""
_TRUSTED, _USER = OPAQUE_XATTRS


class StoredLayer(msgspec.Struct, frozen=True):
    """A stored layer: the short name of its directory, and its metadata."""

    name: str
    unpacked: Unpacked


class RootfsPlan(msgspec.Struct, frozen=True):
    """The layers of an image in their store, lowest first."""

    store: str
    layers: tuple[StoredLayer, ...]

    def why_copy(self, user_xattr: bool = False) -> str:
        """Why overlayfs cannot represent the image, so that it must be copied; empty if an overlay works.

        `user_xattr`: the overlay is mounted in a user namespace, where only `user.` attributes are read.
        """
        if not self.layers:
            return "the image has no layers"
        if len(self.layers) > MAX_LOWER:
            return f"the image has {len(self.layers)} layers, overlayfs takes {MAX_LOWER}"
        sign = _USER if user_xattr else _TRUSTED
        for number, layer in enumerate(self.layers):
            if layer.unpacked.opaque and sign not in layer.unpacked.opaque_xattrs:
                return f"the store's file system did not keep {sign}"
            if layer.unpacked.lower_links:
                return f"{layer.unpacked.lower_links[0][0]!r} is a hard link to a file of another layer"
            for path in layer.unpacked.hiding:
                if path and not self._is_merged(number, path):
                    return f"a layer takes files out of the directory {path!r}, which no other has"
            for path in layer.unpacked.implied:
                if number and path and self._would_change(number, path):
                    return f"a layer uses the directory {path!r} of another without naming it"
        return ""

    def _is_merged(self, number: int, path: str) -> bool:
        """Whether a layer below `number` also has the directory. Only then does overlayfs hide whiteouts in listings;
        otherwise they appear as names that cannot be opened."""
        below = RootfsPlan(self.store, self.layers[:number])
        found = _found(below, tuple(path.split("/")))
        return found is not None and stat.S_ISDIR(found[1].st_mode)

    def _would_change(self, number: int, path: str) -> bool:
        """Whether the implied directory of layer `number` would hide a lower layer's symlink or directory
        attributes."""
        for layer in reversed(self.layers[:number]):
            parts = tuple(path.split("/"))
            with Tree(f"{self.store}/{layer.name}/.") as tree:
                try:
                    found = tree.found(parts)
                except NotADirectory:
                    return False
            if found is not None:
                same = (stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid) == (IMPLIED_MODE, *_ours())
                is_behind = stat.S_ISLNK(found.st_mode) and path not in self.layers[number].unpacked.opaque
                return is_behind or (stat.S_ISDIR(found.st_mode) and not same)
            if any("/".join(parts[:depth]) in layer.unpacked.opaque for depth in range(len(parts))):
                return False
        return False

    @property
    def lower(self) -> tuple[str, ...]:
        """The lower directories, topmost first. overlayfs rejects duplicates, so a repeated layer (usually an empty
        one) appears only at its highest position, which hides the others anyway."""
        return tuple(dict.fromkeys(layer.name for layer in reversed(self.layers)))

    def root_attributes(self) -> tuple[int, int, int]:
        """Mode, user and group of the root directory: an overlay shows those of its upper directory."""
        for layer in reversed(self.layers):
            if "" not in layer.unpacked.implied:
                found = Path(f"{self.store}/{layer.name}/.").stat()
                return stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid
        return IMPLIED_MODE, *_ours()


def is_in(plan: RootfsPlan, path: str) -> bool:
    """Whether `path` exists in the image. Symlinks resolve within the image."""
    return _found(plan, _leads_to(plan, path)) is not None


def text_of(plan: RootfsPlan, path: str, max_bytes: int) -> str:
    """Read up to `max_bytes` of a regular file; empty if there is none. Symlinks resolve within the image."""
    parts = _leads_to(plan, path)
    found = _found(plan, parts)
    if found is None or not stat.S_ISREG(found[1].st_mode):
        return ""
    with Tree(found[0]) as tree:
        descriptor = os.open(parts[-1], os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=tree.directory(parts[:-1]))
        with os.fdopen(descriptor, "rb") as file:
            return file.read(max_bytes).decode(errors="replace")


def _leads_to(plan: RootfsPlan, path: str) -> Parts:
    """Resolve symlinks in `path`. For a loop, returns the path itself, where a lookup finds only a symlink."""

    def link_at(parts: Parts) -> str | None:
        found = _found(plan, parts)
        if found is None or not stat.S_ISLNK(found[1].st_mode):
            return None
        with Tree(found[0]) as tree:
            return tree.link(parts)

    parts = tuple(part for part in path.split("/") if part)
    try:
        return follow(parts, link_at)
    except OSError as error:
        if error.errno != errno.ELOOP:
            raise
        return parts


def _found(plan: RootfsPlan, parts: Parts) -> tuple[str, os.stat_result] | None:
    """The directory of the topmost layer that contains `parts`, and the entry's lstat result."""
    for layer in reversed(plan.layers):
        directory = f"{plan.store}/{layer.name}/."
        with Tree(directory) as tree:
            try:
                found = tree.found(parts)
            except NotADirectory:
                return None
        if found is not None:
            return None if is_whiteout(found) else (directory, found)
        if any("/".join(parts[:depth]) in layer.unpacked.opaque for depth in range(len(parts))):
            return None
    return None


def _ours() -> tuple[int, int]:
    return (0, 0) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
