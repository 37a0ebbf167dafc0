"""The image source interface, and the sources for images on the agent's disk, in a directory or in a tarball.

Source: OCI image-spec image-layout.md; Docker's "Image Tarball" (manifest.json of `docker save`).
"""

import contextlib
import errno
import os
import tempfile
from contextlib import AbstractContextManager
from typing import IO, Protocol

import msgspec

from mesos_actor.isolation.host_paths.files import HostFile
from mesos_actor.isolation.host_paths.rights import AGENTS_RULES, UNREADABLE, Reader, ReadRules, read_if_regular
from mesos_actor.isolation.images.blob import (
    MAGIC_BYTES,
    Blob,
    Layer,
    UnpackLimits,
    checked_digest,
    digest_of,
    is_compressed,
    verified,
)
from mesos_actor.isolation.images.errors import ImageError, from_os_error
from mesos_actor.isolation.images.manifest import (
    FULL_NAME,
    MAX_INDEX_DEPTH,
    MAX_JSON_BYTES,
    MAX_LAYERS,
    REF_NAME,
    Descriptor,
    ImageConfig,
    Manifest,
    Platform,
    choose,
    decoded,
    own_platform,
    parse_config,
    parse_document,
)
from mesos_actor.isolation.images.tar import FILE, HARD_LINK, SYMLINK, ByteSource, TarReader
from mesos_actor.isolation.inside import INNER_LINKS, closed_after, open_inside
from mesos_actor.protocol.space import UNLIMITED_BYTES
from mesos_actor.protocol.validation.image_reference import (
    DOCKER_ARCHIVE,
    LAYOUT,
    LAYOUT_ARCHIVE,
    ImageReference,
    is_digest,
    is_named,
)

MAX_NAME_LENGTH = 512
"""The longest name or link in an image tarball; the agent keeps them all in memory. A blob's name has about 80
characters.
"""
MAX_ARCHIVE_FILES = 10_000
"""Maximum files in an image tarball, which has a few per layer."""
MAX_LINKS = 8
"""Maximum links followed within a tarball. Older Docker versions link identical layers."""


class LayoutFiles(Protocol):
    """The interface for opening the files of an image layout by name, in a directory or a tarball."""

    def open(self, name: str) -> AbstractContextManager[ByteSource]: ...
    def close(self) -> None: ...


def open_regular(path: str, rules: ReadRules, sandbox: str = "") -> IO[bytes]:
    """Open a regular file if `rules` allow it. A relative path must resolve inside `sandbox`, including through
    symlinks. The file may have no descriptor. Raises ImageError."""
    try:
        return HostFile(path, rules) if path.startswith("/") else _open_in_sandbox(path, rules.reader, sandbox)
    except OSError as error:
        if error.errno == errno.EINVAL:
            raise ImageError(f"{path}: it is not a regular file") from None
        if isinstance(error, PermissionError):
            raise ImageError(f"{path}: {UNREADABLE}") from None
        where = path if path.startswith("/") else f"{path} in the task's sandbox"
        raise from_os_error(f"{where}: cannot open", error) from None


def _open_in_sandbox(path: str, reader: Reader | None, sandbox: str) -> IO[bytes]:
    with closed_after(os.open(sandbox, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)) as top:
        file = read_if_regular(open_inside(top, path, os.O_PATH | os.O_CLOEXEC, INNER_LINKS, (sandbox,)))
    if file is None:
        raise OSError(errno.EINVAL, "not a regular file")
    if reader is not None and not reader.may_read(file.fileno()):
        file.close()
        raise PermissionError(errno.EACCES, UNREADABLE)
    return file


class DirectoryFiles:
    """The files of an image layout in a directory. Symlinks are allowed, because all data is verified by digest or
    validated as JSON.
    """

    def __init__(self, path: str, rules: ReadRules, sandbox: str = "") -> None:
        self._path = path
        self._rules = rules
        self._sandbox = sandbox

    def open(self, name: str) -> IO[bytes]:
        return open_regular(f"{self._path}/{name}", self._rules, self._sandbox)

    def close(self) -> None:
        """There is nothing to close."""


class ArchiveFiles:
    """The files of an image layout in a tarball, indexed once. A compressed tarball is first decompressed into
    `scratch`, up to `max_bytes`.
    """

    def __init__(
        self,
        path: str,
        rules: ReadRules,
        scratch: str | None = None,
        sandbox: str = "",
        max_bytes: int = UNLIMITED_BYTES,
    ) -> None:
        self._what = path
        self._file = _seekable(open_regular(path, rules, sandbox), path, scratch, max_bytes)
        try:
            self._size_bytes = self._file.seek(0, os.SEEK_END)
            self._file.seek(0)
            self._found = self._index()
        except BaseException:
            self._file.close()
            raise

    def _index(self) -> dict[str, tuple[int, int] | str]:
        """File name -> (offset, size) of its content, or its link target."""
        found: dict[str, tuple[int, int] | str] = {}
        archive = TarReader(self._file, self._what)
        for number, entry in enumerate(archive):
            if number >= MAX_ARCHIVE_FILES:
                raise ImageError(f"{self._what}: more than {MAX_ARCHIVE_FILES} files, the bound for one image")
            if len(entry.name) + len(entry.link) > MAX_NAME_LENGTH:
                raise ImageError(f"{self._what}: {entry.name[:80]!r} has a name of over {MAX_NAME_LENGTH} characters")
            name = os.path.normpath(entry.name)
            if entry.is_sparse:
                raise ImageError(f"{self._what}: {entry.name!r} was packed without its holes: pack it without --sparse")
            if entry.kind == FILE:
                found[name] = (archive.offset, entry.size_bytes)
                if archive.offset + entry.size_bytes > self._size_bytes:
                    raise ImageError(f"{self._what}: it is cut off inside {entry.name!r}")
                self._file.seek(archive.skip_content(), os.SEEK_SET)
            elif entry.kind == SYMLINK:
                found[name] = os.path.normpath(f"{os.path.dirname(name)}/{entry.link}".lstrip("/"))  # noqa: PTH120
            elif entry.kind == HARD_LINK:
                found[name] = os.path.normpath(entry.link)
        return found

    def __contains__(self, name: str) -> bool:
        return name in self._found

    def open(self, name: str) -> AbstractContextManager[_Section]:
        at: tuple[int, int] | str | None = os.path.normpath(name)
        for _ in range(MAX_LINKS):
            if not isinstance(at, str):
                break
            at = self._found.get(at)
        if at is None:
            raise ImageError(f"{self._what}: it has no file {name[:200]!r}")
        if isinstance(at, str):
            raise ImageError(f"{self._what}: {name[:200]!r} is more than {MAX_LINKS} links from a file")
        return contextlib.nullcontext(_Section(self._file, *at))  # the archive stays open

    def close(self) -> None:
        self._file.close()


class _Section:
    """A part of an open file, which keeps a position of its own."""

    def __init__(self, file: IO[bytes], offset: int, size: int) -> None:
        self._file = file
        self._offset = offset
        self._end = offset + size

    def read(self, size: int = -1, /) -> bytes:
        left = self._end - self._offset
        self._file.seek(self._offset)
        data = self._file.read(left if size < 0 else min(size, left))
        self._offset += len(data)
        return data


def _seekable(file: IO[bytes], what: str, scratch: str | None, max_bytes: int) -> IO[bytes]:
    """Return `file` if it is a plain tarball, else an anonymous temporary file with the decompressed content."""
    try:
        if not is_compressed(file.peek(MAGIC_BYTES)[:MAGIC_BYTES]):  # type: ignore[attr-defined]
            file.seek(0)
            return file
        limits = UnpackLimits(max_bytes=max_bytes, max_ratio=1_000)
        plain = Layer(Blob(file, what), what, f"sha256:{'0' * 64}", limits)
        copy = tempfile.TemporaryFile(dir=scratch)  # noqa: SIM115 - it is given away
        with file, contextlib.ExitStack() as undo:
            undo.callback(copy.close)
            while data := plain.read(1 << 20):
                if plain.count > max_bytes:
                    raise ImageError(f"{what}: it decompresses to over the agent's images_max_bytes, {max_bytes}")
                copy.write(data)
            copy.seek(0)
            undo.pop_all()
    except OSError as error:
        raise from_os_error(what, error) from None
    return copy


def read_all(files: LayoutFiles, name: str, what: str, max_bytes: int = MAX_JSON_BYTES) -> bytes:
    """Read a whole file of at most `max_bytes`. Raises ImageError."""
    with files.open(name) as file:
        try:
            data = file.read(max_bytes + 1)
        except OSError as error:
            raise from_os_error(f"{what}: {name}", error) from None
    if len(data) > max_bytes:
        raise ImageError(f"{what}: {name} has more than {max_bytes} bytes")
    return data


class LayerBlob(msgspec.Struct, frozen=True):
    """A reference to one layer of an image in the image's source."""

    diff_id: str
    name: str
    """The blob's digest, or the file's name in a tarball of Docker."""
    digest: str = ""
    size_bytes: int = -1


class Resolved(msgspec.Struct, frozen=True):
    """An image's metadata, without the layer contents."""

    image_id: str
    """The digest of its configuration, as for Docker."""
    config: ImageConfig
    layers: tuple[LayerBlob, ...]
    """Lowest first."""


class ImageSource(Protocol):
    """The interface for reading one image from a registry, a directory or a tarball. Every method may block, and raises
    ImageError, or SourceAway if a repeat may succeed.
    """

    def resolve(self) -> Resolved:
        """Read the image's metadata."""
        ...

    def open(self, layer: LayerBlob) -> AbstractContextManager[ByteSource]:
        """Open a layer. Its bytes are not verified yet."""
        ...

    def close(self) -> None:
        """Release the source's resources."""


def resolved(config_json: bytes, layers: tuple[Descriptor, ...], what: str) -> Resolved:
    """Combine a manifest's layers with its configuration. Raises ImageError if they do not match."""
    config = parse_config(config_json, what)
    if len(config.diff_ids) != len(layers):
        raise ImageError(f"{what}: {len(layers)} layers, but its configuration knows {len(config.diff_ids)}")
    for layer in layers:
        if layer.urls:
            raise ImageError(f"{what}: the layer {layer.digest} lies elsewhere ('urls'); such layers are not fetched")
    blobs = tuple(
        LayerBlob(diff_id, layer.digest, layer.digest, layer.size)
        for diff_id, layer in zip(config.diff_ids, layers, strict=True)
    )
    return Resolved(digest_of(config_json), config, blobs)


# -- the two layouts ------------------------------------------------------------------------------------------------


class _Index(msgspec.Struct, frozen=True, rename="camel"):
    schema_version: int
    manifests: list[Descriptor]


class LayoutSource:
    """An image source that reads an OCI layout: `oci-layout`, `index.json` and `blobs/`. `tag`: the name or the digest
    of one of its images.
    """

    def __init__(self, files: LayoutFiles, what: str, tag: str = "", own: Platform | None = None) -> None:
        self._files = files
        self._what = what
        self._tag = tag
        self._own = own or own_platform()

    def resolve(self) -> Resolved:
        entry = self._named()
        for _ in range(MAX_INDEX_DEPTH):
            what = f"{self._what}: {entry.digest[:19]}"
            document = parse_document(self._blob(entry), what)
            if isinstance(document, Manifest):
                return resolved(self._blob(document.config), document.layers, what)
            entry = choose(document, self._own, what)
        raise ImageError(f"{self._what}: more than {MAX_INDEX_DEPTH} indexes inside each other")

    def _named(self) -> Descriptor:
        layout = decoded(read_all(self._files, "oci-layout", self._what), dict[str, str], f"{self._what}: oci-layout")
        version = layout.get("imageLayoutVersion", "")
        if not version.startswith("1."):
            raise ImageError(f"{self._what}: its imageLayoutVersion is {version!r}; 1.0.0 is known")
        index = decoded(read_all(self._files, "index.json", self._what), _Index, f"{self._what}: index.json")
        names = [_names_of(entry) for entry in index.manifests]
        if is_digest(self._tag):
            fitting = [entry for entry in index.manifests if entry.digest == self._tag]
        elif self._tag:
            fitting = [e for e, names_of in zip(index.manifests, names, strict=True) if is_named(self._tag, names_of)]
        else:
            fitting = index.manifests
        one_for_each = all(entry.platform for entry in fitting) and len(set(names)) == 1
        if len(fitting) > 1 and (self._tag or one_for_each):
            return choose(tuple(fitting), self._own, self._what)
        if len(fitting) != 1:
            known = {(*found, entry.digest)[0] for found, entry in zip(names, index.manifests, strict=True)}
            has = ", ".join(sorted(known)[:20]) or "none"
            wanted = (
                f"no image is named {self._tag!r}" if self._tag else f"{len(fitting)} images: say which after a ':'"
            )
            raise ImageError(f"{self._what}: {wanted}; it has {has}")
        checked_digest(fitting[0].digest, self._what)
        return fitting[0]

    def _blob(self, descriptor: Descriptor) -> bytes:
        return verified(read_all(self._files, _blob_name(descriptor.digest), self._what), descriptor.digest, self._what)

    def open(self, layer: LayerBlob) -> AbstractContextManager[ByteSource]:
        return self._files.open(_blob_name(layer.digest))

    def close(self) -> None:
        self._files.close()


def _names_of(entry: Descriptor) -> tuple[str, ...]:
    """The entry's names, most qualified first."""
    return tuple(filter(None, (entry.annotations.get(FULL_NAME), entry.annotations.get(REF_NAME))))


def _blob_name(digest: str) -> str:
    algorithm, _, number = digest.partition(":")
    return f"blobs/{algorithm}/{number}"


class _Saved(msgspec.Struct, frozen=True, rename="pascal"):
    config: str
    layers: list[str]
    repo_tags: list[str] | None = None


class DockerArchiveSource:
    """An image source that reads a `docker save` archive. `name` (`repository:tag`) selects an image; it may be empty
    if there is only one.
    """

    def __init__(self, files: LayoutFiles, what: str, name: str = "") -> None:
        self._files = files
        self._what = what
        self._name = name

    def resolve(self) -> Resolved:
        saved = decoded(read_all(self._files, "manifest.json", self._what), list[_Saved], self._what)
        wanted = [image for image in saved if not self._name or is_named(self._name, image.repo_tags or ())]
        if len(wanted) != 1:
            has = ", ".join(sorted({tag for image in saved for tag in image.repo_tags or ()})[:20]) or "none named"
            problem = f"no image is named {self._name!r}" if self._name else f"{len(wanted)} images: say which"
            raise ImageError(f"{self._what}: {problem}; it has {has}")
        image = wanted[0]
        if len(image.layers) > MAX_LAYERS:
            raise ImageError(f"{self._what}: {len(image.layers)} layers; at most {MAX_LAYERS} are accepted")
        config_json = read_all(self._files, image.config, self._what)
        config = parse_config(config_json, f"{self._what}: {image.config}")
        if len(config.diff_ids) != len(image.layers):
            raise ImageError(
                f"{self._what}: {len(image.layers)} layers, but its configuration knows {len(config.diff_ids)}"
            )
        blobs = tuple(LayerBlob(*pair) for pair in zip(config.diff_ids, image.layers, strict=True))
        return Resolved(digest_of(config_json), config, blobs)

    def open(self, layer: LayerBlob) -> AbstractContextManager[ByteSource]:
        return self._files.open(layer.name)

    def close(self) -> None:
        self._files.close()


def disk_source(
    reference: ImageReference,
    rules: ReadRules = AGENTS_RULES,
    scratch: str | None = None,
    sandbox: str = "",
    max_bytes: int = UNLIMITED_BYTES,
) -> ImageSource:
    """Open the local image `reference` as far as `rules` allow. Relative paths start at `sandbox`."""
    what = f"image {str(reference)!r}"
    if reference.transport == LAYOUT:
        return LayoutSource(DirectoryFiles(reference.path, rules, sandbox), what, reference.tag)
    files = ArchiveFiles(reference.path, rules, scratch, sandbox, max_bytes)
    kinds = {DOCKER_ARCHIVE: "manifest.json", LAYOUT_ARCHIVE: "oci-layout"}
    if kinds[reference.transport] not in files:
        others = [f"name it {kind}:{reference.path}" for kind, name in kinds.items() if name in files]
        files.close()
        fix = others[0] if others else "`podman import` makes an image of a root file system"
        raise ImageError(f"{what}: it has no file {kinds[reference.transport]!r}; {fix}")
    if reference.transport == DOCKER_ARCHIVE:
        return DockerArchiveSource(files, what, reference.tag)
    return LayoutSource(files, what, reference.tag)
