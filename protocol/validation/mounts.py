"""Validates how a command uses persistent volumes. Source: Mesos src/master/validation.cpp `validateDiskInfo`."""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import pairwise

from mesos_actor.protocol.messages.values import Command, VolumeMount
from mesos_actor.protocol.resources.bundle import Resource, Resources
from mesos_actor.protocol.resources.details import mount_path_error
from mesos_actor.protocol.resources.text import shown

MAX_MOUNTS = 32
"""The most persistent volumes of one command."""


def mounts_of(command: Command, resources: Resources) -> list[VolumeMount]:
    """All volumes that a command sees: its `mounts`, and the other volumes in `resources` at their own paths."""
    named = {(mount.role, mount.volume_id) for mount in command.mounts}
    others = (entry for entry in resources if entry.volume_id and (entry.role, entry.volume_id) not in named)
    return [*command.mounts, *map(mount_of, others)]


def mount_of(volume: Resource, path: str = "", *, read_only: bool = False) -> VolumeMount:
    """Return the mount of a persistent volume, for `command_task(mounts=…)`.

    Example:
        (volume,) = offer.resources.volumes("db-1")
        mount = mount_of(volume, "input", read_only=True)

    Args:
        volume: The volume's entry in an offer.
        path: Where the command sees it. Empty: at the volume's own path.
        read_only: Whether the command cannot write it.
    """
    own = "" if volume.details is None else volume.details.volume.path
    return VolumeMount(volume.role, volume.volume_id, path or own, read_only)


def shared_mounts(command: Command, resources: Resources) -> Iterator[VolumeMount]:
    """The command's mounts that are not among its resources, and so must be shared volumes."""
    own = {(entry.role, entry.volume_id) for entry in resources}
    return (mount for mount in command.mounts if (mount.role, mount.volume_id) not in own)


def mounts_error(command: Command, resources: Resources) -> str | None:
    """Why a command with valid `resources` cannot see its volumes, or None."""
    mounts = mounts_of(command, resources)
    paths = sorted([*(f"{mount.path}/" for mount in mounts), *(f"{volume.path}/" for volume in command.group_volumes)])
    if len(mounts) > MAX_MOUNTS or any(b.startswith(a) for a, b in pairwise(paths)):
        return f"it may have at most {MAX_MOUNTS}, and no path may be that of another or lie inside it"
    for mount in mounts:
        if problem := mount_path_error(mount.path):
            return problem
        if not command.image and (mount.read_only or "/" in mount.path):
            return f"without an image, the path {shown(mount.path)} must be a name in the sandbox, and be writable"
    return None


# -- the directories that an image declares with VOLUME ---------------------------------------------------------------

NO_VOLUME = "no volume is mounted where the image keeps its data"
"""The warning for an image whose data would be lost with its container."""
NO_VOLUME_REMEDY = "add a `volume` with that `path`; if the data may be lost, list the path in `container.ephemeral`"
"""The advice that goes with the warning NO_VOLUME."""
MAX_DATA_PATHS = 16
"""The most VOLUME paths of an image that are considered."""
MAX_DATA_PATH_CHARS = 200
"""The length to which an image's VOLUME path is cut."""


def unmounted_paths(
    declared: Iterable[str], command: Command, resolve: Callable[[str], str] = lambda path: path
) -> tuple[str, ...]:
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


def missing_volume_error(paths: Sequence[str]) -> str:
    """Return the refusal for a result of `unmounted_paths` that is not empty, with the lines to add."""
    volume = f'volume = {{ name = "data", size = "1GiB", path = {json.dumps(paths[0])} }}'
    return (
        f"the image keeps data in {', '.join(paths)}, which each restart would empty; add a volume for each path, as "
        f"in `{volume}`, or, if the data may be lost, add to `container`: ephemeral = {json.dumps(list(paths))}"
    )
