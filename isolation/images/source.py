"""The image source interface, and the sources for images on the agent's disk.

Source: OCI image-spec image-layout.md; Docker's "Image Tarball" (manifest.json of `docker save`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import Protocol

import msgspec

from ...protocol.validation.image_reference import (
    DOCKER_ARCHIVE,
    LAYOUT,
    LAYOUT_ARCHIVE,
    ImageReference,
    is_digest,
    is_named,
)
from ..pipeline.fetch import AnyReader
from .blob import (
    checked_digest,
    digest_of,
    verified,
)
from .disk import MAX_ARCHIVE_BYTES, ArchiveFiles, DirectoryFiles, Files, read_all
from .errors import ImageError
from .manifest import (
    FULL_NAME,
    MAX_INDEX_DEPTH,
    MAX_LAYERS,
    REF_NAME,
    Descriptor,
    ImageConfig,
    Manifest,
    Platform,
    decoded,
    parse_config,
    parse_document,
)
from .platform import choose, own_platform
from .tar import Source


class LayerBlob(msgspec.Struct, frozen=True):
    """A reference to one layer in its source."""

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
    """One image at its source. Every method may block, and raises ImageError."""

    def resolve(self) -> Resolved:
        """Read the image's metadata."""
        ...

    def open(self, layer: LayerBlob) -> AbstractContextManager[Source]:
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
    """An OCI layout: `oci-layout`, `index.json` and `blobs/`. `tag`: the name or the digest of one of its images."""

    def __init__(self, files: Files, what: str, tag: str = "", own: Platform | None = None) -> None:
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

    @contextlib.contextmanager
    def open(self, layer: LayerBlob) -> Iterator[Source]:
        with self._files.open(_blob_name(layer.digest)) as file:
            yield file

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
    """A `docker save` archive. `name` (`repository:tag`) selects an image; it may be empty if there is only one."""

    def __init__(self, files: Files, what: str, name: str = "") -> None:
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

    @contextlib.contextmanager
    def open(self, layer: LayerBlob) -> Iterator[Source]:
        with self._files.open(layer.name) as file:
            yield file

    def close(self) -> None:
        self._files.close()


def disk_source(
    reference: ImageReference,
    reader: AnyReader | None = None,
    scratch: str | None = None,
    sandbox: str = "",
    max_scratch_bytes: int = MAX_ARCHIVE_BYTES,
) -> ImageSource:
    """Open the local image `reference` with the permissions of `reader`. Relative paths start at `sandbox`."""
    what = f"image {str(reference)!r}"
    if reference.transport == LAYOUT:
        return LayoutSource(DirectoryFiles(reference.path, reader, sandbox), what, reference.tag)
    files = ArchiveFiles(reference.path, reader, scratch, sandbox, max_scratch_bytes)
    kinds = {DOCKER_ARCHIVE: "manifest.json", LAYOUT_ARCHIVE: "oci-layout"}
    if kinds[reference.transport] not in files:
        others = [f"name it {kind}:{reference.path}" for kind, name in kinds.items() if name in files]
        files.close()
        fix = others[0] if others else "`podman import` makes an image of a root file system"
        raise ImageError(f"{what}: it has no file {kinds[reference.transport]!r}; {fix}")
    if reference.transport == DOCKER_ARCHIVE:
        return DockerArchiveSource(files, what, reference.tag)
    return LayoutSource(files, what, reference.tag)
