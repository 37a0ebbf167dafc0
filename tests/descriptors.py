"""Checks that a block of a test leaves exactly the file descriptors that it found."""

import contextlib
import gc
from collections.abc import Iterator
from pathlib import Path


def open_descriptors() -> dict[int, str]:
    """Return this process's descriptors, each with what it leads to."""
    targets = {}
    for entry in list(Path("/proc/self/fd").iterdir()):
        with contextlib.suppress(FileNotFoundError):  # the listing's own descriptor, or one that a thread has closed
            targets[int(entry.name)] = str(entry.readlink())
    return targets


@contextlib.contextmanager
def same_descriptors() -> Iterator[None]:
    """Fail if the block leaks a descriptor, or closes a descriptor that it did not open.

    The garbage collector is off meanwhile. It could close what an earlier test has left, or hide the block's own leak.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        before = open_descriptors()
        yield
        after = open_descriptors()
    finally:
        if was_enabled:
            gc.enable()

    assert after == before, f"opened or closed: {sorted(after.items() ^ before.items())}"
