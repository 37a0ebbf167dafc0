"""Parsing of container image references, which say where an image is stored and which one is meant.

    busybox                                  registry docker.io, repository library/busybox, tag latest
    registry.example:5000/team/app:1.2       another registry
    registry.example/team/app@sha256:<hex>   exactly this manifest, whatever the tag says today
    oci:/images/app[:NAME]                   an OCI layout's directory on the agent; NAME: a tag, or podman's full name
    oci-archive:/images/app.tar[:NAME]       the same as a tarball
    docker-archive:/images/app.tar[:NAME]    what `docker save` writes
    oci-archive:app.tar                      a relative path: in the sandbox, fetched by the task's URIs

Source: distribution's reference/regexp.go for the first three, containers-transports(5) for the others; OCI image-spec
annotations.md for names in a layout.
"""

import contextlib
import re
from collections.abc import Iterable
from typing import NamedTuple

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.base import Value

DEFAULT_REGISTRY = "docker.io"
"""The registry of an image whose name has none."""
_FORMER_DEFAULT = "index.docker.io"
DEFAULT_TAG = "latest"
"""The tag of an image in a registry whose name has neither tag nor digest."""
MAX_REFERENCE_LENGTH = 4_096
"""The most characters in an image reference."""
MAX_REPOSITORY_LENGTH = 255
"""The most characters in an image's host and repository together (distribution: NameTotalLengthMax)."""

LAYOUT = "oci"
"""The transport of an image in an OCI layout's directory."""
LAYOUT_ARCHIVE = "oci-archive"
"""The transport of an image in a tarball of an OCI layout."""
DOCKER_ARCHIVE = "docker-archive"
"""The transport of an image in a file that `docker save` has written."""
REGISTRY = "docker"
"""The transport of an image in a registry."""
_ON_DISK = (LAYOUT, LAYOUT_ARCHIVE, DOCKER_ARCHIVE)

_LABEL = r"[A-Za-z0-9](?:[A-Za-z0-9-]*[A-Za-z0-9])?"
_HOST = re.compile(rf"(?:{_LABEL}(?:\.{_LABEL})*|\[[0-9a-fA-F:]+\])(?::[0-9]{{1,5}})?", re.ASCII).fullmatch
_COMPONENT = re.compile(r"[a-z0-9]+(?:(?:\.|_|__|-+)[a-z0-9]+)*", re.ASCII).fullmatch
_TAG = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,127}", re.ASCII).fullmatch
_LAYOUT_NAME = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9._:@+/-]*[A-Za-z0-9._+-])?", re.ASCII).fullmatch
_DIGEST = re.compile(r"sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128}", re.ASCII).fullmatch


class ImageReference(Value, frozen=True):
    """A parsed image name. `str` returns its full form."""

    transport: str
    """`docker` (a registry), `oci`, `oci-archive` or `docker-archive`."""
    registry: str = ""
    repository: str = ""
    tag: str = ""
    """Empty if a digest selects the image, or if no tag was given for a local path, which must then hold one image."""
    digest: str = ""
    path: str = ""
    """The path of a local image: absolute, or relative to the task's sandbox."""

    @property
    def is_on_disk(self) -> bool:
        return self.transport in _ON_DISK

    @property
    def tagged_name(self) -> str:
        """The full name without its digest; empty unless it has a tag in a registry."""
        return f"{self.registry}/{self.repository}:{self.tag}" if self.tag and not self.is_on_disk else ""

    def __str__(self) -> str:
        if self.is_on_disk:
            return f"{self.transport}:{self.path}" + (f":{self.tag}" if self.tag else "")
        tag = f":{self.tag}" if self.tag else ""
        return f"{self.registry}/{self.repository}{tag}" + (f"@{self.digest}" if self.digest else "")


def is_digest(text: str) -> bool:
    """Whether this is a digest that can be verified: `sha256:` or `sha512:` and its hexadecimal digits."""
    return _DIGEST(text) is not None


def is_movable(image: str) -> bool:
    """Whether the image is named by a tag in a registry, and by no digest. Raises InvalidInput."""
    reference = parse_image_reference(image)
    return not reference.is_on_disk and not reference.digest


def is_named(wanted: str, names: Iterable[str]) -> bool:
    """Whether `wanted` matches one of an image's stored `names`, literally or when expanded to its full form. A name
    without a registry expands to docker.io or to localhost, where podman puts the images it builds."""
    names = tuple(names)
    if wanted in names:
        return True
    known = {full for name in names if "/" in name or ":" in name for full in _full(name)}  # else it is a tag alone
    return not known.isdisjoint(_full(wanted, "localhost/"))


def _full(name: str, *more: str) -> set[str]:
    found = set()
    for text in (name, *(f"{prefix}{name}" for prefix in more)):
        with contextlib.suppress(InvalidInput):
            found.add(str(_in_registry(text, text)))
    return found


def parse_image_reference(text: str) -> ImageReference:
    """Parse an image name. Raises InvalidInput naming the invalid part and the fix."""
    if not text or len(text) > MAX_REFERENCE_LENGTH or "\0" in text or not text.isprintable():
        raise InvalidInput(f"image: {text[:80]!r} is not an image's name; give e.g. 'busybox:1.36' or 'oci:/path:TAG'")
    transport, colon, rest = text.partition(":")
    if colon and transport in _ON_DISK:
        return _on_disk(text, transport, rest)
    return _in_registry(text, text.removeprefix("docker://"))


def _on_disk(text: str, transport: str, rest: str) -> ImageReference:
    path, _, tag = rest.partition(":")
    if not path or ".." in path.split("/"):
        raise InvalidInput(f"image: {text!r}: '{transport}:' is followed by a path without '..', not {path!r}")
    if transport == DOCKER_ARCHIVE and tag:
        named = _in_registry(text, tag)
        if named.digest:
            raise InvalidInput(f"image: {text!r}: an archive of docker knows names, not digests; give NAME:TAG")
    elif tag and not _LAYOUT_NAME(tag):
        raise InvalidInput(f"image: {text!r}: {tag!r} names no image there; give '1.2' or 'localhost/app:1.2'")
    return ImageReference(transport, tag=tag, path=path)


def _in_registry(text: str, rest: str) -> ImageReference:
    name, at, digest = rest.partition("@")
    if at and not is_digest(digest):
        raise InvalidInput(f"image: {text!r}: {digest!r} is not a digest: give sha256: and 64 hexadecimal digits")
    head, slash, last = name.rpartition("/")
    last, colon, tag = last.partition(":")
    if colon and not _TAG(tag):
        raise InvalidInput(f"image: {text!r}: {tag!r} is not a tag: letters, digits, '_', '.', '-', at most 128")
    path = head + slash + last
    first, slash, below = path.partition("/")
    if slash and ("." in first or ":" in first or first == "localhost" or first != first.lower()):
        registry = first
        repository = below
    else:
        registry = DEFAULT_REGISTRY
        repository = path
    if registry in (DEFAULT_REGISTRY, _FORMER_DEFAULT):
        registry = DEFAULT_REGISTRY
        repository = repository if "/" in repository else f"library/{repository}"
    if not _HOST(registry):
        raise InvalidInput(f"image: {text!r}: {registry!r} is not a registry's HOST or HOST:PORT")
    for component in repository.split("/"):
        if not _COMPONENT(component):
            raise InvalidInput(
                f"image: {text!r}: {component!r} cannot be part of a repository's name: lower-case letters and digits,"
                " parted by '.', '_', '__' or '-'"
            )
    if len(registry) + len(repository) >= MAX_REPOSITORY_LENGTH:
        raise InvalidInput(f"image: the name {path[:40]!r}... has more than {MAX_REPOSITORY_LENGTH} characters")
    if not tag and not digest:
        tag = DEFAULT_TAG
    return ImageReference(REGISTRY, registry, repository, tag, digest)


def is_in_sandbox(image: str) -> bool:
    """Whether a valid image is a file or directory of the task's own sandbox."""
    reference = parse_image_reference(image)
    return reference.is_on_disk and not reference.path.startswith("/")


class ImageSummary(NamedTuple):
    """An image's digest and declared data paths, as its registry reports them. `data_paths` are read only for an image
    that is named by its digest.
    """

    digest: str
    data_paths: tuple[str, ...] = ()
