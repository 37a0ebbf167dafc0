"""Plans the mount of a layered root file system, or copies its layers, and looks up files in it.

The caller mounts an overlay of `plan.lower` (relative to `plan.store`) with an upper directory that has
`plan.root_attributes()`, or copies the layers; see `why_copy`. Source: Documentation/filesystems/overlayfs.rst.

A copy resolves references between layers: the contents of an implied directory follow a symlink in the lower layers,
as in umoci, and hard links are connected to their targets.
"""

import contextlib
import errno
import fcntl
import heapq
import os
import stat
from collections.abc import Callable
from pathlib import Path

import msgspec

from mesos_actor.isolation.images.directory import (
    NotADirectory,
    Parts,
    Tree,
    entries_of,
    follow,
    is_whiteout,
    set_xattr,
)
from mesos_actor.isolation.images.errors import ImageError, from_os_error
from mesos_actor.isolation.images.unpack import IMPLIED_MODE, OPAQUE_XATTRS, WHITEOUT, Unpacked
from mesos_actor.isolation.inside import closed_after, remove_tree

_TRUSTED, _USER = OPAQUE_XATTRS


class StoredLayer(msgspec.Struct, frozen=True):
    """An unpacked layer in the image store: the short name of its directory, and its metadata."""

    name: str
    unpacked: Unpacked


class CopyReason(msgspec.Struct, frozen=True):
    """The reason why an image must be copied instead of mounted as an overlay. Every user may read `text`, so only
    `path` names a file of the image.
    """

    text: str
    path: str = ""


class RootfsPlan(msgspec.Struct, frozen=True):
    """The plan of a container's root file system: an image's layers in their store, lowest first."""

    store: str
    layers: tuple[StoredLayer, ...]

    def why_copy(self, user_xattr: bool = False) -> CopyReason | None:
        """Why overlayfs cannot represent the image, so that it must be copied; None if an overlay works.

        `user_xattr`: the overlay is mounted in a user namespace, where only `user.` attributes are read.
        """
        if not self.layers:
            return CopyReason("the image has no layers")
        sign = _USER if user_xattr else _TRUSTED
        for number, layer in enumerate(self.layers):
            if layer.unpacked.opaque and sign not in layer.unpacked.opaque_xattrs:
                return CopyReason(f"the work directory's file system did not keep the attribute {sign}")
            if number and "" in layer.unpacked.opaque:  # overlayfs ignores that mark on a layer's root
                return CopyReason("a layer removes all files of the layers below it")
            if layer.unpacked.lower_links:
                return CopyReason("a layer has a hard link to a file of another", layer.unpacked.lower_links[0][0])
            for path in layer.unpacked.hiding:
                if path and not self._is_merged(number, path):
                    return CopyReason("a layer takes files out of a directory that no other has", path)
            for path in layer.unpacked.implied:
                if number and path and self._would_change(number, path):
                    return CopyReason("a layer uses a directory of another without naming it", path)
        return None

    def _is_merged(self, number: int, path: str) -> bool:
        """Whether a layer below `number` also has the directory. Only then does overlayfs hide whiteouts in listings;
        otherwise they appear as names that cannot be opened."""
        found = self._below(number, path)
        return found is not None and stat.S_ISDIR(found.st_mode)

    def _would_change(self, number: int, path: str) -> bool:
        """Whether the implied directory of layer `number` would hide a lower layer's symlink or directory
        attributes."""
        if (found := self._below(number, path)) is None:
            return False
        same = (stat.S_IMODE(found.st_mode), found.st_uid, found.st_gid) == (IMPLIED_MODE, *_ours())
        is_behind = stat.S_ISLNK(found.st_mode) and path not in self.layers[number].unpacked.opaque
        return is_behind or (stat.S_ISDIR(found.st_mode) and not same)

    def _below(self, number: int, path: str) -> os.stat_result | None:
        """The lstat result of `path` in the layers below `number`; None if they lack it."""
        found = _found(RootfsPlan(self.store, self.layers[:number]), tuple(path.split("/")))
        return None if found is None else found[1]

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


def real_path_in(plan: RootfsPlan, path: str) -> str:
    """The absolute path to which `path` leads in the image."""
    return "/" + "/".join(_leads_to(plan, path))


def subtree(plan: RootfsPlan, path: str) -> RootfsPlan:
    """The layers of the directory `path` alone; none if the image lacks it. `plan` must be fit for an overlay."""
    parts = _leads_to(plan, path)
    top = "/".join(parts)

    def rebase(paths: tuple[str, ...]) -> tuple[str, ...]:
        return tuple(below[len(top) + 1 :] for below in paths if f"{below}/".startswith(f"{top}/"))

    layers: list[StoredLayer] = []
    for count, layer in enumerate(plan.layers, 1):
        found = _found(RootfsPlan(plan.store, plan.layers[:count]), parts)
        is_directory = found is not None and stat.S_ISDIR(found[1].st_mode)
        whole = layer.unpacked
        if not is_directory or any("/".join(parts[:depth]) in whole.opaque for depth in range(len(parts))):
            layers.clear()
        if is_directory and _found(RootfsPlan(plan.store, (layer,)), parts) is not None:
            part = Unpacked(0, 0, rebase(whole.opaque), rebase(whole.implied), only_hiding=rebase(whole.only_hiding))
            layers.append(StoredLayer(f"{layer.name}/{top}", part))
    return RootfsPlan(plan.store, tuple(layers))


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


_FICLONE = 0x40049409
_CHUNK_BYTES = 16 << 20


def copy_rootfs(plan: RootfsPlan, target: str) -> None:
    """Copy the layers into the new directory `target`, using reflinks where supported.

    Raises ImageError and leaves nothing behind.
    """
    attributes: dict[Parts, tuple[os.stat_result | None, dict[str, bytes]]] = {(): (None, {})}
    try:
        Path(target).mkdir(mode=0o700)
        with contextlib.ExitStack() as undo, Tree(target) as tree:
            undo.callback(remove_tree, Path(target))
            for layer in plan.layers:
                with Tree(f"{plan.store}/{layer.name}/.") as source:
                    _Copy(source, tree, layer.unpacked, attributes).run()
            for parts in sorted(attributes, key=len, reverse=True):
                _set_directory(tree.directory(parts), *attributes[parts])
            undo.pop_all()
    except OSError as error:
        raise from_os_error(f"root file system {target}", error) from None
    except NotADirectory as error:
        raise ImageError(
            f"root file system: a layer has files below {str(error)!r}, which is not a directory"
        ) from None


def shift_owners(root: str, host_ids: Callable[[int, int], tuple[int, int]]) -> None:
    """Give each file of a new copy to the `host_ids` of its user and group. Raises OSError."""
    linked: set[int] = set()

    def shift(folder: int, name: str) -> None:
        found = os.stat(name, dir_fd=folder, follow_symlinks=False)
        if found.st_ino in linked:
            return
        if found.st_nlink > 1 and not stat.S_ISDIR(found.st_mode):
            linked.add(found.st_ino)

        os.chown(name, *host_ids(found.st_uid, found.st_gid), dir_fd=folder, follow_symlinks=False)
        if found.st_mode & (stat.S_ISUID | stat.S_ISGID):  # chown has cleared them; a symlink has none
            os.chmod(name, stat.S_IMODE(found.st_mode), dir_fd=folder)

    waiting: list[Parts] = [()]
    with Tree(root) as tree:
        while waiting:
            parts = waiting.pop()
            folder = tree.directory(parts)
            shift(folder, ".")
            for name, is_directory in entries_of(folder):
                if is_directory:
                    waiting.append((*parts, name))
                else:
                    shift(folder, name)


def _set_directory(descriptor: int, found: os.stat_result | None, xattrs: dict[str, bytes]) -> None:
    if found is None:
        os.fchmod(descriptor, IMPLIED_MODE)
        os.utime(descriptor, (0, 0))
        return
    _set(descriptor, found, xattrs)


def _set(descriptor: int, found: os.stat_result, xattrs: dict[str, bytes]) -> None:
    os.fchown(descriptor, found.st_uid, found.st_gid)
    os.fchmod(descriptor, stat.S_IMODE(found.st_mode))
    for name, value in xattrs.items():
        set_xattr(descriptor, name, value)
    os.utime(descriptor, ns=(found.st_mtime_ns, found.st_mtime_ns))


def _xattrs(descriptor: int) -> dict[str, bytes]:
    try:
        names = os.listxattr(descriptor)
    except OSError:
        return {}  # the file system has no extended attributes
    return {name: os.getxattr(descriptor, name) for name in names if name not in OPAQUE_XATTRS}


def _kept(number: int) -> str:
    """A temporary name that no image file can have, because it would be a whiteout."""
    return f"{WHITEOUT}{number}"


class _Copy:
    """Copies one layer onto the target. `at` is a path in the layer; `to` is the corresponding target path."""

    def __init__(
        self,
        source: Tree,
        target: Tree,
        unpacked: Unpacked,
        attributes: dict[Parts, tuple[os.stat_result | None, dict[str, bytes]]],
    ) -> None:
        self._source = source
        self._target = target
        self._implied = set(unpacked.implied)
        self._opaque = set(unpacked.opaque)
        self._only_hiding = set(unpacked.only_hiding)
        self._lower_links = unpacked.lower_links
        self._attributes = attributes
        #: This layer's hard-linked files: inode -> path of the first copy, and the reverse map.
        self._names: dict[tuple[int, int], Parts] = {}
        self._named: dict[Parts, tuple[int, int]] = {}
        #: Layer directories that a symlink redirects to another path in the target.
        self._moved: dict[Parts, Parts] = {}

    def run(self) -> None:
        for number, (name, original) in enumerate(self._lower_links):
            self._keep(number, name, original)
        # Copy through lower-layer symlinks last, because this layer may change where they point.
        behind: list[tuple[Parts, Parts]] = [((), ())]
        while behind:
            at, to = heapq.heappop(behind)
            real = self._target.resolved(to)
            if self._hides_nothing(at, real):
                continue
            if real != to:
                self._moved[at] = real
                self._target.directory(real, self._made)
            self._lay(at, real, behind)
        for number, (name, _) in enumerate(self._lower_links):
            self._name(number, tuple(name.split("/")))

    def _lay(self, top: Parts, place: Parts, behind: list[tuple[Parts, Parts]]) -> None:
        waiting = [(top, place)]
        while waiting:
            at, to = waiting.pop()
            self._directory(at, to)
            for name, is_directory in sorted(entries_of(self._source.directory(at))):
                below = (*at, name), (*to, name)
                if not is_directory:
                    self._entry(*below)
                elif self._leads_on(*below):
                    heapq.heappush(behind, below)
                elif not self._hides_nothing(*below):
                    waiting.append(below)

    def _leads_on(self, at: Parts, to: Parts) -> bool:
        """Whether the directory is implied in this layer and is a symlink in the lower layers."""
        path = "/".join(at)
        if path not in self._implied or path in self._opaque:
            return False
        found = self._target.found(to)
        return found is not None and stat.S_ISLNK(found.st_mode)

    def _hides_nothing(self, at: Parts, to: Parts) -> bool:
        """Whether the directory exists only for its whiteouts, and the lower layers have no such directory."""
        if "/".join(at) not in self._only_hiding:
            return False
        try:
            found = self._target.found(to)
        except NotADirectory:
            return True
        return found is None or not stat.S_ISDIR(found.st_mode)

    def _gone(self, to: Parts) -> None:
        self._attributes.pop(to, None)

    def _made(self, to: Parts) -> None:
        self._attributes[to] = None, {}

    def _directory(self, at: Parts, to: Parts) -> None:
        found = self._target.found(to)
        if found is not None and not stat.S_ISDIR(found.st_mode):
            self._target.remove(to)
            found = None
        if found is not None and "/".join(at) in self._opaque:
            self._target.clear(to, self._gone)
        if found is None:
            os.mkdir(to[-1], 0o700, dir_fd=self._target.directory(to[:-1]))
            self._made(to)
        if "/".join(at) not in self._implied:
            descriptor = self._source.directory(at)
            self._attributes[to] = os.fstat(descriptor), _xattrs(descriptor)

    def _entry(self, at: Parts, to: Parts) -> None:
        here = self._source.directory(at[:-1])
        name = at[-1]
        found = os.stat(name, dir_fd=here, follow_symlinks=False)
        if to in self._named:  # a file copied through a symlink may replace one of this layer
            del self._names[self._named.pop(to)]
        if self._target.found(to) is not None:
            self._target.remove(to, self._gone)
        if is_whiteout(found):
            return
        first = self._first_name(found) if found.st_nlink > 1 else None
        if first is not None:
            self._target.hard_link(first, to)
            return
        there = self._target.directory(to[:-1])
        times = (found.st_mtime_ns, found.st_mtime_ns)
        if stat.S_ISREG(found.st_mode):
            self._file(name, here, there)
        elif stat.S_ISLNK(found.st_mode):
            os.symlink(os.readlink(name, dir_fd=here), name, dir_fd=there)
            os.chown(name, found.st_uid, found.st_gid, dir_fd=there, follow_symlinks=False)
            os.utime(name, ns=times, dir_fd=there, follow_symlinks=False)
        else:
            os.mknod(name, found.st_mode, found.st_rdev, dir_fd=there)
            os.chown(name, found.st_uid, found.st_gid, dir_fd=there, follow_symlinks=False)
            os.chmod(name, stat.S_IMODE(found.st_mode), dir_fd=there)
            os.utime(name, ns=times, dir_fd=there, follow_symlinks=False)
        if found.st_nlink > 1:
            key = found.st_dev, found.st_ino
            self._names[key] = to
            self._named[to] = key

    # -- hard links -------------------------------------------------------------------------------------------------

    def _first_name(self, found: os.stat_result) -> Parts | None:
        """The target path of an already copied hard link to this file, if it still exists."""
        first = self._names.get((found.st_dev, found.st_ino))
        if first is None:
            return None
        try:
            there = self._target.found(first)
        except NotADirectory:
            return None
        return None if there is None or stat.S_ISDIR(there.st_mode) else first

    def _keep(self, number: int, name: str, original: str) -> None:
        """Give a lower-layer file a temporary hard link, because this layer may remove its other names."""
        parts = tuple(original.split("/"))
        parts = (*self._target.resolved(parts[:-1]), parts[-1])
        found = self._target.found(parts)
        if found is None or stat.S_ISDIR(found.st_mode):
            text = f"{name!r} is a hard link to {original!r}, which neither its layer has before it nor one below"
            raise ImageError(f"root file system: {text}")
        self._target.hard_link(parts, (_kept(number),))

    def _name(self, number: int, at: Parts) -> None:
        to = at
        for depth in range(1, len(at)):
            if at[:depth] in self._moved:
                to = self._moved[at[:depth]] + at[depth:]
        if self._target.found(to) is not None:
            self._target.remove(to, self._gone)
        os.rename(_kept(number), to[-1], src_dir_fd=self._target.root, dst_dir_fd=self._target.directory(to[:-1]))

    def _file(self, name: str, here: int, there: int) -> None:
        """Copy a regular file: by reflink, or else in the kernel."""
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        with (
            closed_after(os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=here)) as source,
            closed_after(os.open(name, flags, 0o600, dir_fd=there)) as target,
        ):
            try:
                fcntl.ioctl(target, _FICLONE, source)
            except OSError as error:
                if error.errno == errno.ENOSPC:
                    raise
                while os.sendfile(target, source, None, _CHUNK_BYTES):
                    pass
            _set(target, os.fstat(source), _xattrs(source))
