"""Decides whether something of a known size fits, before its first byte is written."""

from mesos_actor.protocol.resources.text import size_text

UNLIMITED_BYTES = 1 << 62
"""The available space of a disk that is not measured."""


def fit_error(needed_bytes: int, available_bytes: int) -> str:
    """Return why `needed_bytes` do not fit, with both numbers; empty if they fit. `available_bytes` is what is free
    above the mark that the disk's other users need, and so may be negative.
    """
    if needed_bytes <= available_bytes:
        return ""

    available_bytes = max(0, available_bytes)
    needed = size_text(needed_bytes)
    available = size_text(available_bytes)
    if needed == available:
        return f"{needed_bytes:,} bytes are needed, and {available_bytes:,} are available"
    return f"{needed} are needed, and {available} are available"
