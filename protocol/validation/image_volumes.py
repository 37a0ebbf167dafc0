"""Finds the directories that an image declares with VOLUME, and for which a task has no volume. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from ..messages.values import Command

NO_VOLUME = "no volume is mounted where the image keeps its data"
REMEDY = "add a `volume` with that `path`; if the data may be lost, list the path in `container.ephemeral`"
MAX_PATHS = 16
"""Of an image's paths, so many are considered."""
MAX_PATH_CHARS = 200


class ImageSummary(NamedTuple):
    """What a registry says about an image. `data_paths` are read only for an image that is named by its digest."""

    digest: str
    data_paths: tuple[str, ...] = ()


def unmounted_paths(declared: Iterable[str], command: Command, resolve: Callable[[str], str] = str) -> tuple[str, ...]:
    """Return those of the `declared` paths that the command writes to its container's own layer, unless it calls them
    ephemeral. `resolve` follows the image's links in a path."""
    container = command.container
    if container is None or container.read_only_root:
        return ()

    mounted = [mount.path for mount in command.mounts]
    mounted += [volume.path for volume in command.group_volumes]
    mounted += [volume.container_path for volume in container.volumes]
    covered = tuple(_as_prefix(resolve(path)) for path in (*mounted, *container.ephemeral) if path.startswith("/"))
    return tuple(path for path in declared if not _as_prefix(resolve(path)).startswith(covered))


def _as_prefix(path: str) -> str:
    return "".join(f"{part}/" for part in path.split("/") if part not in ("", "."))


def describe_unmounted(paths: Iterable[str]) -> str:
    """Return the warning for the result of `unmounted_paths`; empty if there are none."""
    listed = ", ".join(paths)
    return f"{NO_VOLUME}: {listed}" if listed else ""
