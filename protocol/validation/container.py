"""Validation of a container's specification (ContainerSpec). Pure; used by both master and agent."""

import re

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_FEW, MAX_PATH_CHARS
from mesos_actor.protocol.messages.values import ContainerSpec, Volume
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.capabilities import remaining
from mesos_actor.protocol.validation.network import NETWORKS, ports_error
from mesos_actor.protocol.validation.secrets import secrets_error
lazy from mesos_actor.protocol.validation.image_reference import parse_image_reference

DOCKER = "docker"
"""The container type that Docker Engine runs."""
LINUX = "linux"
"""The container type that the agent runs itself, with namespaces and cgroups."""
TYPES = ("", DOCKER, LINUX)
"""The valid values of `ContainerSpec.type`."""
PULLS = ("missing", "always", "never")
"""The valid policies for pulling an image."""
MAX_VOLUMES = 1_000
"""The most volumes of one container."""
MAX_HOSTNAME = 64
"""The longest host name of a container: HOST_NAME_MAX of Linux."""
VOLUME_NAME = r"[a-zA-Z0-9][a-zA-Z0-9_.-]{0,254}"
"""A regular expression for the name of a Docker volume."""
MAX_PATH_BYTES = 4_095
"""The longest path: PATH_MAX without its NUL."""
MAX_IMAGE_CHARS = 5_000
"""The most characters in an image's name: enough for a path and a tag."""

OURS = ("/proc", "/sys", "/dev")
"""The container's own system mounts, which no volume may hide. A volume over the root would hide them too."""


def runs_in_engine(spec: ContainerSpec | None, image_types: tuple[str, ...]) -> bool:
    """Whether an agent gives the container to Docker Engine. `image_types` are the agent's, the preferred one first."""
    if spec is None or not spec.image or DOCKER not in image_types:
        return False
    return (spec.type or image_types[0]) == DOCKER


def container_error(spec: ContainerSpec) -> str | None:
    """Validate `spec` independently of any agent. Returns an error naming the field, value and fix, or None."""
    for field, value, allowed in (
        ("type", spec.type, TYPES),
        ("network", spec.network, NETWORKS),
        ("pull", spec.pull, PULLS),
    ):
        if value not in allowed:
            return f"'{field}' must be one of {', '.join(map(repr, allowed))}, not {shown(value)}"
    return (
        _image_error(spec)
        or _image_settings_error(spec)
        or hostname_error(spec.hostname)
        or _capabilities_error(spec)
        or _volumes_error(spec)
        or ports_error(spec)
    )


def _image_error(spec: ContainerSpec) -> str | None:
    if len(spec.image) > MAX_IMAGE_CHARS:
        return f"'image' {shown(spec.image)} has {len(spec.image)} characters; no image's name has {MAX_IMAGE_CHARS}"
    if spec.image:
        try:
            parse_image_reference(spec.image)
        except InvalidInput as error:
            return str(error)
    elif spec.type == DOCKER:
        return "'image' is empty, but 'type' is 'docker': name an image"
    elif spec.entrypoint is not None:
        return "'entrypoint' stands in place of an image's own, but 'image' is empty: leave it out, or name an image"
    if spec.pull_secret and (not spec.image or parse_image_reference(spec.image).is_on_disk):
        return "'pull_secret' is the login for a registry, but 'image' is in none: leave it out"
    if spec.pull_secret and (problem := secrets_error((spec.pull_secret,))):
        return f"'pull_secret': {problem}"
    if spec.entrypoint and (not spec.entrypoint[0] or "\0" in "".join(spec.entrypoint)):
        return f"'entrypoint' {shown(str(list(spec.entrypoint)))} is no program and its arguments, or has a NUL"
    return None


def _image_settings_error(spec: ContainerSpec) -> str | None:
    is_set = {
        "user": bool(spec.user),
        "init": spec.init is not None,
        "healthcheck": not spec.healthcheck,
        "ephemeral": bool(spec.ephemeral),
    }
    for field in filter(is_set.get, is_set):
        if not spec.image:
            return f"'{field}' is for an image, but 'image' is empty: leave it out, or name an image"

    if spec.user and not re.fullmatch(r"[\w.$-]{1,64}(:[\w.$-]{1,64})?", spec.user, re.ASCII):
        return f"'user' {shown(spec.user)} is no user; write USER or USER:GROUP, as names in the image or as numbers"
    if len(spec.ephemeral) > MAX_FEW:
        return f"'ephemeral' has {len(spec.ephemeral)} paths; at most {MAX_FEW} are accepted"
    for path in spec.ephemeral:
        if not path.startswith("/") or "\0" in path or len(path) > MAX_PATH_CHARS:
            return f"'ephemeral' needs absolute paths of at most {MAX_PATH_CHARS} characters, not {shown(path)}"
    return None


def _capabilities_error(spec: ContainerSpec) -> str | None:
    try:
        remaining(spec.dropped_capabilities)
    except InvalidInput as error:
        return str(error)
    return None


def _volumes_error(spec: ContainerSpec) -> str | None:
    if len(spec.volumes) > MAX_VOLUMES:
        return f"{len(spec.volumes)} 'volumes'; at most {MAX_VOLUMES} are accepted"
    seen: set[str] = set()
    for volume in spec.volumes:
        if sandbox_source(volume) and not spec.image:
            return f"volume: {shown(volume.host_path)} needs an image; without one, use the file in the sandbox"
        if (volume.name or volume.driver) and (spec.type != DOCKER or volume.host_path):
            return f"volume: the named volume {shown(volume.name)} needs 'type' 'docker' and no 'host_path'"
        if problem := _volume_error(volume):
            return problem
        where = _plain(volume.container_path)
        if where in seen:
            return f"volume: two volumes have 'container_path' {volume.container_path!r}"
        seen.add(where)
    return None


def hostname_error(name: str) -> str | None:
    """Return an error if `name` is neither empty nor a host name, or None."""
    if re.fullmatch(f"([a-zA-Z0-9][a-zA-Z0-9.-]{{0,{MAX_HOSTNAME - 1}}})?", name):
        return None
    return f"hostname: {name!r:.300} is not a host name: use at most {MAX_HOSTNAME} letters, digits, '-' and '.'"


def sandbox_source(volume: Volume) -> str:
    """The path in the sandbox that a `host_path` of the form `./PATH` names; otherwise empty."""
    return volume.host_path[2:] if volume.host_path.startswith("./") else ""


def _volume_error(volume: Volume) -> str | None:
    if volume.name and not re.fullmatch(VOLUME_NAME, volume.name):
        return f"volume: 'name' {shown(volume.name)} is no name of a Docker volume; use letters, digits and _ . -"
    host_path = volume.host_path[1:] if sandbox_source(volume) else volume.host_path
    source = () if volume.name else (("host_path", host_path),)
    for field, path in (*source, ("container_path", volume.container_path)):
        if len(path) > MAX_PATH_BYTES or len(path.encode("utf-8", "surrogatepass")) > MAX_PATH_BYTES:
            return f"volume: '{field}' has more than {MAX_PATH_BYTES} bytes"
        if not path.startswith("/") or "\0" in path or ".." in path.split("/"):
            return f"volume: '{field}' must be an absolute path without '..', not {path!r}"
    return mount_point_error(volume.container_path)


def mount_point_error(path: str) -> str | None:
    """Return an error if a volume at this absolute path would hide the container's own mounts, or None."""
    inside = _plain(path)
    if inside == "/" or any(inside == own or inside.startswith(own + "/") for own in OURS):
        return f"volume: 'container_path' {path!r} is the container's own; choose another place"
    return None


def _plain(path: str) -> str:
    return "/" + "/".join(part for part in path.split("/") if part not in ("", "."))
