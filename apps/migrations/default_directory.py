"""Finds the work directory that 0.4 and 0.5 gave a user's daemons. Its next start records the host there."""

from collections.abc import Collection
from pathlib import Path


def is_former_default(base: Path, newer_names: Collection[str]) -> bool:
    """Whether the user's state directory `base` is itself a work directory: it has entries besides `newer_names`."""
    return any(entry.name not in newer_names for entry in base.glob("*"))
