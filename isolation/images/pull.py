"""Finds an image in the store or pulls it, according to the pull policy. Blocks: call it on a thread."""

from __future__ import annotations

import threading
from pathlib import Path

from ...protocol.messages.values import ContainerSpec
from ...protocol.validation.image_reference import parse_image_reference
from ..pipeline.fetch import AnyReader
from .errors import ImageError
from .registry import RegistryOptions, RegistrySource
from .source import disk_source
from .store import ImageStore, StoredImage


def provide(
    store: ImageStore,
    spec: ContainerSpec,
    registries: RegistryOptions | None = None,
    reader: AnyReader | None = None,
    scratch: Path | None = None,
    cancelled: threading.Event | None = None,
    sandbox: str = "",
) -> StoredImage:
    """Get the image named by `spec`. Host files are read with the permissions of `reader`. Compressed tarballs are
    decompressed in `scratch`. Relative paths start at the task's `sandbox`.

    A local image is checked every time, regardless of the policy: it may have changed, or this user may lack
    permission. Only new layers are read. Raises ImageError, or InvalidInput for an invalid name.
    """
    reference = parse_image_reference(spec.image)
    name = str(reference)
    if reference.is_on_disk:
        return store.add(disk_source(reference, reader, str(scratch) if scratch else None, sandbox), name, cancelled)
    # An image referenced by digest never changes.
    found = store.find(name) if spec.pull != "always" or reference.digest else None
    if found is not None:
        return found
    if spec.pull == "never":
        raise ImageError(f"image {spec.image!r} is not on this host, and 'pull' is 'never'")
    return store.add(RegistrySource(reference, registries, cancelled), name, cancelled)
