"""Unpacks a layer archive into a lower directory for overlayfs.

Whiteouts apply only to lower layers, regardless of their position in the archive (OCI image-spec layer.md,
"Whiteouts"), so they are collected and applied last. `.wh.x` becomes a character device 0:0 named `x`, or makes the
layer's own directory `x` opaque. `.wh..wh..opq` makes its directory opaque. Other AUFS `.wh..wh.` names are skipped, as
in Docker; files under `.wh..wh.plnk` serve as hard link targets.

A directory that the layer uses but has no entry for is *implied*: it takes its attributes from the lower layers.

Paths are interpreted as in umoci and podman: absolute paths, `..` and the layer's own symlinks resolve within the image
root. References to lower layers (a hard link to a file there, or an implied directory that is a symlink there) are
recorded and resolved when the layers are combined. Device nodes are skipped, because the agent provides /dev.
"""

import os
import stat
import sys
from collections.abc import Callable
from typing import IO

import msgspec

from mesos_actor.isolation.images.blob import Blob, Layer, UnpackLimits
from mesos_actor.isolation.images.directory import NotADirectory, Parts, Tree, cleaned, make_whiteout, set_xattr
from mesos_actor.isolation.images.errors import FULL_ERRNOS, LAYER_BOUND, ImageError, ImageTooLarge, from_os_error
from mesos_actor.isolation.images.tar import (
    BLOCK,
    CHARACTER,
    DIRECTORY,
    FILE,
    HARD_LINK,
    SYMLINK,
    ByteSource,
    TarEntry,
    TarReader,
)
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.pipeline.helper_process import (
    FetchError,
    TooLarge,
    answer,
    request_of,
    run_in_helper,
    zygote_with,
)
lazy from mesos_actor.isolation.pipeline.fetch_context import current_context

WHITEOUT = ".wh."
"""The prefix of a name that deletes a file of the lower layers."""
OPAQUE = ".wh..wh..opq"
"""The name of the entry that hides all that the lower layers have in its directory."""
_AUFS = ".wh..wh."
_AUFS_LINKS = ".wh..wh.plnk"
OPAQUE_XATTRS = ("trusted.overlay.opaque", "user.overlay.opaque")
"""The attributes that mark an opaque directory: the first for root, the second with the mount option `userxattr`."""

IMPLIED_MODE = 0o755
"""The mode of a directory that a layer uses but has no entry for."""
DISK_BLOCK_BYTES = 4_096
"""The block size to which the disk usage of a layer's entries is rounded."""
MAX_RECORD_BYTES = 16 << 20
"""Limit on the `Unpacked` of all layers of an image. The agent's own process decodes them for each launch."""
_MAX_TIME_S = sys.maxsize
_CHUNK_BYTES = 1 << 18
_ZEROS = bytes(_CHUNK_BYTES)
_CAPABILITY = "security.capability"


class Unpacked(msgspec.Struct, frozen=True):
    """The metadata of an unpacked image layer that cannot be derived from its directory."""

    size_bytes: int
    """The layer's size on disk, with each entry rounded up to a block."""
    entries: int
    opaque: tuple[str, ...] = ()
    """Directories that hide what the layers below have in them; `` is the root."""
    implied: tuple[str, ...] = ()
    """Directories whose attributes are those of the layers below, if they have them."""
    opaque_xattrs: tuple[str, ...] = OPAQUE_XATTRS
    """The opaque-directory attributes that the file system accepted."""
    skipped: dict[str, int] = {}
    """What was left out, and how often."""
    lower_links: tuple[tuple[str, str], ...] = ()
    """Hard links to files in lower layers, as (link path, target path)."""
    hiding: tuple[str, ...] = ()
    """Directories with whiteouts."""
    only_hiding: tuple[str, ...] = ()
    """Directories that exist only for their whiteouts. The image contains them only if a lower layer does."""


def checked_record_bytes(unpacked: Unpacked, what: str, before_bytes: int = 0) -> int:
    """Return `before_bytes` plus the whole blocks of the layer's record. Raises ImageError above MAX_RECORD_BYTES,
    and for a path that the record cannot hold."""
    try:
        record = msgspec.json.encode(unpacked)
    except UnicodeEncodeError as error:
        raise ImageError(f"{what}: the path {error.object[:200]!r} is not UTF-8; rename it in the image") from None

    size_bytes = before_bytes + len(record) // DISK_BLOCK_BYTES * DISK_BLOCK_BYTES
    if size_bytes > MAX_RECORD_BYTES:
        text = f"the paths of its whiteouts and of directories without an entry have more than {MAX_RECORD_BYTES} bytes"
        raise ImageError(f"{what}: {text}; build it with an entry for each directory")
    return size_bytes


_IMPLIED = TarEntry("", DIRECTORY, 0, IMPLIED_MODE)


def _paths(found: set[Parts]) -> tuple[str, ...]:
    return tuple(sorted("/".join(parts) for parts in found))


class LayerUnpacker:
    """Unpacks the archive of one image layer into the empty directory `path`. Root preserves ownership. Otherwise the
    current user owns all files and keeps permission to read and delete them.
    """

    def __init__(self, path: str, what: str, limits: UnpackLimits | None = None) -> None:
        self._path = path
        self._what = what
        self._limits = limits or UnpackLimits()
        self._is_root = os.geteuid() == 0
        self._directories: dict[Parts, TarEntry] = {}
        self._implied: set[Parts] = {()}
        self._hidden: set[Parts] = set()
        self._hiding: set[Parts] = set()
        self._only_hiding: set[Parts] = set()
        self._opaque: set[Parts] = set()
        #: Directory -> entry name -> hard link target in the lower layers.
        self._lower_links: dict[Parts, dict[str, Parts]] = {}
        self._skipped: dict[str, int] = {}
        self._entries = 0
        self._content_bytes = 0
        self._disk_bytes = 0

    def run(self, archive: TarReader) -> Unpacked:
        """Unpack the whole archive. Raises ImageError, after which the directory must be discarded."""
        with Tree(self._path) as self._tree:
            for entry in archive:
                self._check(entry)
                try:
                    self._apply(entry, archive)
                except NotADirectory as error:
                    raise self._error(entry, f"{str(error)!r} on its way is no directory") from None
                except OSError as error:
                    full = error.errno in FULL_ERRNOS
                    raise self._error(entry, error.strerror or str(error), full) from None
            try:
                if self._tree.found((_AUFS_LINKS,)) is not None:
                    self._tree.remove((_AUFS_LINKS,), self._forget_directory)
                signs = self._mark()
                self._set_directories()
            except OSError as error:
                raise from_os_error(self._what, error) from None
        unpacked = Unpacked(
            self._disk_bytes,
            self._entries,
            _paths(self._opaque),
            _paths(self._implied),
            signs,
            self._skipped,
            tuple(
                ("/".join((*folder, name)), "/".join(to))
                for folder, links in sorted(self._lower_links.items())
                for name, to in sorted(links.items())
            ),
            _paths(self._hiding),
            _paths(self._only_hiding),
        )
        checked_record_bytes(unpacked, self._what)
        return unpacked

    def _error(self, entry: TarEntry, text: str, full: bool = False) -> ImageError:
        return ImageError(f"{self._what}: entry {entry.name[:200]!r}: {text}", full)

    def _check(self, entry: TarEntry) -> None:
        self._entries += 1
        if self._entries > self._limits.max_entries:
            raise ImageTooLarge(f"{self._what}: more than {self._limits.max_entries} entries, {LAYER_BOUND}")
        if abs(entry.mtime_s) > _MAX_TIME_S:
            raise self._error(entry, f"no file can have its time, {entry.mtime_s} s after 1970")
        self._content_bytes += entry.size_bytes
        if self._content_bytes > self._limits.max_bytes:
            error = self._error(entry, f"with it, more than {self._limits.max_bytes} bytes, {LAYER_BOUND}")
            raise ImageTooLarge(str(error))
        self._disk_bytes += DISK_BLOCK_BYTES + entry.size_bytes + -entry.size_bytes % DISK_BLOCK_BYTES

    # -- one entry --------------------------------------------------------------------------------------------------

    def _apply(self, entry: TarEntry, archive: TarReader) -> None:
        if not entry.name:
            raise self._error(entry, "it has no name")
        parts = self._place(entry, entry.name)
        name = parts[-1] if parts else ""
        if len(parts) > 1 and parts[0].startswith(_AUFS):
            if parts[:-1] == (_AUFS_LINKS,) and entry.kind == FILE:
                self._make(parts, entry, archive)
        elif any(part.startswith(WHITEOUT) for part in parts[:-1]):
            raise self._error(entry, "it is below a whiteout, which is no directory")
        elif name == OPAQUE:
            self._opaque.add(parts[:-1])
        elif name.startswith(_AUFS):
            self._skip("AUFS metadata")
        elif name.startswith(WHITEOUT):
            hidden = name.removeprefix(WHITEOUT)
            if hidden in ("", ".", ".."):
                raise self._error(entry, "it is a whiteout of no file")
            self._hidden.add((*parts[:-1], hidden))
        elif entry.kind == DIRECTORY:
            self._make_directory(parts, entry)
        elif not parts:
            raise self._error(entry, "the root must be a directory")
        elif entry.kind in (CHARACTER, BLOCK):
            self._skip("device nodes")
        else:
            self._make(parts, entry, archive)

    def _place(self, entry: TarEntry, path: str) -> Parts:
        """Resolve `path` in this layer, following symlinks in all components except the last."""
        parts = cleaned(path)
        if len(parts) <= self._limits.max_depth:
            try:
                self._tree.directory(parts[:-1])
            except FileNotFoundError:
                return parts
            except NotADirectory as error:
                if error.is_link:
                    parts = (*self._tree.resolved(parts[:-1]), parts[-1])
        if len(parts) > self._limits.max_depth:
            raise self._error(entry, f"it is more than {self._limits.max_depth} directories deep")
        return parts

    def _imply(self, parts: Parts) -> None:
        self._implied.add(parts)
        self._forget_link(parts)

    def _imply_for_marks(self, parts: Parts) -> None:
        self._imply(parts)
        self._only_hiding.add(parts)

    def _forget_link(self, parts: Parts) -> None:
        """Drop the recorded hard link at `parts`, because another entry replaces it."""
        self._lower_links.get(parts[:-1], {}).pop(parts[-1], None)

    def _make_directory(self, parts: Parts, entry: TarEntry) -> None:
        self._implied.discard(parts)
        if parts:
            self._forget_link(parts)
            folder = self._tree.directory(parts[:-1], self._imply)
            found = self._tree.found(parts)
            if found is not None and not stat.S_ISDIR(found.st_mode):
                os.unlink(parts[-1], dir_fd=folder)
                found = None
            if found is None:
                os.mkdir(parts[-1], 0o700, dir_fd=folder)
        self._directories[parts] = msgspec.structs.replace(entry, name="", link="")  # names can be long

    def _make(self, parts: Parts, entry: TarEntry, archive: TarReader) -> None:
        """Create a non-directory entry, replacing any earlier entry at the path."""
        original = self._original(parts, entry) if entry.kind == HARD_LINK else ()
        self._forget_link(parts)
        self._tree.directory(parts[:-1], self._imply)
        if self._tree.found(parts) is not None:
            self._tree.remove(parts, self._forget_directory)
        folder = self._tree.directory(parts[:-1])
        name = parts[-1]
        if entry.kind == FILE:
            self._write(folder, name, entry, archive)
            return
        if entry.kind == HARD_LINK:
            self._link(original, parts)
            return
        if entry.kind == SYMLINK:
            if not entry.link:
                raise self._error(entry, "it is a link to nothing")
            os.symlink(entry.link, name, dir_fd=folder)
        else:
            os.mkfifo(name, 0o600, dir_fd=folder)
        if self._is_root:
            os.chown(name, entry.uid, entry.gid, dir_fd=folder, follow_symlinks=False)
        if entry.kind != SYMLINK:
            os.chmod(name, entry.mode, dir_fd=folder)  # not a symlink: just created, with no other writers
        os.utime(name, (entry.mtime_s, entry.mtime_s), dir_fd=folder, follow_symlinks=False)

    def _original(self, parts: Parts, entry: TarEntry) -> Parts:
        """The target of a hard link: a non-directory in this layer or a lower one."""
        to = self._place(entry, entry.link)
        found = self._tree.found(to)
        if to[: len(parts)] == parts or (found is not None and stat.S_ISDIR(found.st_mode)):
            raise self._error(entry, f"it is a hard link to {entry.link[:200]!r}, which cannot be")
        return to

    def _link(self, original: Parts, parts: Parts) -> None:
        if self._tree.found(original) is None:
            original = self._lower_links.get(original[:-1], {}).get(original[-1], original)
            self._lower_links.setdefault(parts[:-1], {})[parts[-1]] = original
        else:
            self._tree.hard_link(original, parts)

    def _write(self, folder: int, name: str, entry: TarEntry, archive: TarReader) -> None:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
        with closed_after(os.open(name, flags, 0o600, dir_fd=folder)) as file:
            has_holes = False
            while data := archive.read(_CHUNK_BYTES):
                if _ZEROS.startswith(data):
                    os.lseek(file, len(data), os.SEEK_CUR)  # leave a hole, which uses no disk space
                    has_holes = True
                    continue
                view = memoryview(data)
                while view:
                    view = view[os.write(file, view) :]
            if has_holes:
                os.ftruncate(file, entry.size_bytes)
            self._set(file, entry, 0o600)

    def _set(self, descriptor: int, attributes: TarEntry, kept: int) -> None:
        """Set the attributes, owner first, because chown clears setuid bits and capabilities."""
        mode = attributes.mode
        if self._is_root:
            os.fchown(descriptor, attributes.uid, attributes.gid)
        else:
            mode |= kept
        os.fchmod(descriptor, mode)
        for name, value in attributes.xattrs:
            is_users = name.startswith("user.") and not name.startswith("user.overlay.")
            wanted = is_users or (name == _CAPABILITY and self._is_root)
            if not wanted or not set_xattr(descriptor, name, value):
                self._skip(f"extended attribute {os.fsencode(name[:60]).decode(errors='replace')}")
        os.utime(descriptor, (attributes.mtime_s, attributes.mtime_s))

    def _skip(self, what: str) -> None:
        if what in self._skipped or len(self._skipped) < 100:
            self._skipped[what] = self._skipped.get(what, 0) + 1

    def _forget_directory(self, parts: Parts) -> None:
        self._directories.pop(parts, None)
        self._implied.discard(parts)
        self._lower_links.pop(parts, None)

    # -- finishing --------------------------------------------------------------------------------------------------

    def _mark(self) -> tuple[str, ...]:
        """Apply whiteouts and opaque markers. Returns the attributes that could be set on all opaque directories."""
        opaque: set[Parts] = set()
        for parts in sorted(self._hidden):
            self._hide(parts, opaque)
        for parts in sorted(self._opaque):
            try:
                self._tree.directory(parts, self._imply_for_marks)
            except NotADirectory:
                continue  # a non-directory entry there already hides the lower layers
            opaque.add(parts)
            if parts in self._only_hiding:
                self._hiding.add(parts)
        self._opaque = opaque
        signs = set(OPAQUE_XATTRS)
        for parts in opaque:
            folder = self._tree.directory(parts)
            signs &= {name for name in OPAQUE_XATTRS if set_xattr(folder, name, b"y")}
        return tuple(sorted(signs))

    def _hide(self, parts: Parts, opaque: set[Parts]) -> None:
        if any(parts[:depth] in self._opaque or parts[:depth] in opaque for depth in range(len(parts))):
            return  # the lower layers are not visible there
        try:
            folder = self._tree.directory(parts[:-1], self._imply_for_marks)
        except NotADirectory:
            return  # already hidden by this layer's entry
        found = self._tree.found(parts)
        if found is None:
            make_whiteout(parts[-1], folder)
            self._hiding.add(parts[:-1])
        elif stat.S_ISDIR(found.st_mode):
            opaque.add(parts)
            if parts in self._implied:  # there is no lower directory to inherit attributes from
                self._implied.discard(parts)
                self._directories[parts] = _IMPLIED

    def _set_directories(self) -> None:
        """Set directory attributes, deepest first: a mode may deny us access, and later writes change the mtime."""
        for parts in self._implied:
            self._directories[parts] = _IMPLIED
        for parts in sorted(self._directories, key=len, reverse=True):
            self._set(self._tree.directory(parts), self._directories[parts], 0o700)


MAX_MEMORY_BYTES = 1 << 30
"""Data memory limit of the helper. A zstd frame may need 128 MiB, and all directories of a layer are kept in memory."""
_PROGRAM = "from mesos_actor.isolation.images.unpack import main; main()"
_ZYGOTE = zygote_with("mesos_actor.isolation.images.unpack")


class LayerRequest(msgspec.Struct, frozen=True, kw_only=True):
    """A request to unpack a layer into the empty directory `path` and verify it. `what` names the layer in errors."""

    what: str
    path: str
    digest: str
    size_bytes: int
    diff_id: str
    limits: UnpackLimits


type Unpack = Callable[[ByteSource, LayerRequest], Unpacked]
"""An unpack function. Raises ImageError, after which the directory must be discarded."""


def unpack_here(blob: ByteSource, request: LayerRequest) -> Unpacked:
    """Unpack and verify the layer in this thread."""
    what = request.what
    plain = Layer(Blob(blob, what, request.digest, request.size_bytes), what, request.diff_id, request.limits)
    unpacked = LayerUnpacker(request.path, what, request.limits).run(TarReader(plain, what))
    plain.finish()
    return unpacked


def unpack_in_helper(blob: ByteSource, request: LayerRequest) -> Unpacked:
    """Unpack and verify the layer in a helper process. It keeps our privileges, because files have many owners."""
    cancelled = current_context().cancelled
    try:
        reply = run_in_helper(_PROGRAM, request, blob, request.path, cancelled, is_file=False, zygote=_ZYGOTE)
        return msgspec.convert(reply, Unpacked)
    except TooLarge as error:
        raise ImageTooLarge(str(error)) from None
    except FetchError as error:
        text = str(error)
        raise ImageError(text if text.startswith(request.what) else f"{request.what}: {text}", error.full) from None


def main() -> None:
    """Entry point of the helper process."""
    request = msgspec.convert(request_of(), LayerRequest)

    def work(blob: IO[bytes]) -> Unpacked:
        try:
            return unpack_here(blob, request)
        except ImageTooLarge as error:
            raise TooLarge(str(error)) from None
        except ImageError as error:
            raise FetchError(str(error), error.full) from None

    answer(work, MAX_MEMORY_BYTES, None)
