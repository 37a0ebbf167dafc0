"""Selects the images to evict when the store is too large. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

import msgspec

IMAGES_MAX_BYTES = 20 << 30
"""Above this total, unused images are evicted, least recently used first. (AgentSettings.images_max_bytes)"""


class ImageFacts(msgspec.Struct, frozen=True):
    image_id: str
    layers: tuple[str, ...]
    used_ns: int
    """When it was last used."""
    held: bool


class LayerFacts(msgspec.Struct, frozen=True):
    diff_id: str
    size_bytes: int


def to_remove(
    images: Iterable[ImageFacts], layers: Iterable[LayerFacts], max_bytes: int
) -> tuple[list[str], list[str], int]:
    """The (images, layers, bytes) to remove to get down to `max_bytes`. Held images are never removed.

    The least recently used image is removed first, and a layer with its last image. Unreferenced layers are always
    removed.
    """
    images = list(images)
    sizes = {layer.diff_id: layer.size_bytes for layer in layers}
    uses = Counter(diff_id for image in images for diff_id in set(image.layers))
    unused = [diff_id for diff_id in sizes if not uses[diff_id]]
    left_bytes = sum(sizes.values()) - sum(sizes[diff_id] for diff_id in unused)
    gone = []
    for image in sorted(images, key=lambda image: (image.used_ns, image.image_id)):
        if left_bytes <= max_bytes:
            break
        if image.held:
            continue
        gone.append(image.image_id)
        for diff_id in sorted(set(image.layers)):
            uses[diff_id] -= 1
            if not uses[diff_id] and diff_id in sizes:
                unused.append(diff_id)
                left_bytes -= sizes[diff_id]
    return gone, unused, sum(sizes[diff_id] for diff_id in unused)


def fair_level(sizes_bytes: Iterable[int], max_bytes: int) -> int:
    """The largest size to which the larger stores must shrink so that all fit into `max_bytes` (max-min fairness)."""
    sizes, left_bytes = sorted(sizes_bytes, reverse=True), max_bytes
    while sizes and sizes[-1] * len(sizes) <= left_bytes:
        left_bytes -= sizes.pop()
    return left_bytes // len(sizes) if sizes else max_bytes
