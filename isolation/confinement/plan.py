"""Declares and validates a container's confinement in the agent. Pure.

`fields_of` converts a Confinement to a plain map, which is sent to the launcher and applied by entry.enter in its
child. Settings that are known to fail are rejected here, with the field, the value and the fix.
"""

import os
import platform
import posixpath
from typing import Any, Final, Literal

import msgspec

from mesos_actor.isolation.confinement import seccomp
from mesos_actor.isolation.confinement.id_mapping import IdMapping, User
from mesos_actor.isolation.confinement.id_ranges import FIRST_ID, RANGE_SIZE
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.validation import capabilities
from mesos_actor.protocol.validation.container import hostname_error

MAX_VOLUMES: Final = 256
"""The most volumes of one container."""
MAX_GROUPS: Final = 1_000
"""The most supplementary groups of a container's user."""
MAX_ID: Final = (1 << 32) - 2
"""The largest valid user or group id; the next value means "no id"."""
MAX_PATH_BYTES: Final = 4_095
"""The longest path in a confinement."""
MAX_OPTION_BYTES: Final = 1_300
"""Maximum length of each of an overlay's three options, which share one page. Enough for 127 layers."""

MASKED: Final = (
    *("/proc/acpi", "/proc/asound", "/proc/interrupts", "/proc/kcore", "/proc/keys", "/proc/latency_stats"),
    *("/proc/sched_debug", "/proc/scsi", "/proc/timer_list", "/proc/timer_stats"),
    *("/sys/devices/virtual/powercap", "/sys/firmware"),
)
"""The kernel's paths that are hidden in a container, as by Docker's defaults (moby, oci/defaults.go)."""
READ_ONLY_PATHS: Final = ("/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger")
"""The kernel's paths that are read-only in a container, as by Docker's defaults (moby, oci/defaults.go)."""


class Volume(msgspec.Struct, frozen=True, kw_only=True):
    """A bind mount of the host path `source` at `target` in a container. If `within` is set, `source` is relative to
    that directory and must resolve inside it at mount time, including through symlinks.
    """

    source: str
    target: str
    read_only: bool = False
    within: str = ""
    opened_as: User | None = None
    """The user whose ids open the path below `within`; None: the agent's."""
    follows_host: bool = False
    """Whether the volume shows what the host mounts below `source` later, with the host's flags (later_mounts.py)."""


class Overlay(msgspec.Struct, frozen=True, kw_only=True):
    """An overlayfs root file system, mounted in the container's own mount namespace so that no mount remains on the
    host.

    All paths are absolute, or relative to `store`. `lower`: the topmost layer first.
    """

    store: str
    lower: tuple[str, ...]
    upper: str
    work: str
    user_xattr: bool = False
    """For a user namespace: overlayfs reads the layers' `user.` extended attributes."""


class Confinement(msgspec.Struct, frozen=True, kw_only=True):
    """A description of how a container is confined: its root, volumes, network, user and privileges. It always has its
    own mount, pid, ipc and uts namespaces, no_new_privs, and Docker's system call filter.
    """

    network: Literal["host", "loopback", "join"] = "host"
    """loopback: 127.0.0.1 of its own; join: the namespace at `network_path`."""
    network_path: str = ""
    root_ids: tuple[int, int] | None = None
    """If set, it gets a user namespace whose root is this user and group, which must be the agent's own."""
    id_mapping: IdMapping | None = None
    """If set, the command runs in a user namespace with these ids, and so do the layers of `overlay`."""
    group_entries: str = ""
    """With `id_mapping`: text to append to the image's /etc/group."""
    shows_cgroup: bool = False
    """With `root`: /sys/fs/cgroup is the container's own cgroup, read-only."""
    pipes_output: bool = False
    """Standard output and error are pipes, which can be opened again without loss."""
    shm_bytes: int | None = None
    hostname: str = ""
    root: str = ""
    """The directory that becomes /, with its own /proc, /sys and /dev. Mount points are created in it."""
    overlay: Overlay | None = None
    """An overlay to mount as the root; `root` is then only its name."""
    read_only_root: bool = False
    """Without an image, this applies to all host files: only volumes and /dev/shm stay writable."""
    volumes: tuple[Volume, ...] = ()
    sandbox: str = ""
    sandbox_target: str = ""
    """The sandbox's path in the container. Also the working directory, unless `cwd` is set."""
    sandbox_mapping: IdMapping | None = None
    """Without `id_mapping`: the users of the container have these ids on the sandbox's disk."""
    has_init: bool = True
    """False: the command is process 1."""
    cwd: str = ""
    directories: tuple[str, ...] = ()
    """Directories to create in the root."""
    stop_signal: int = 0
    """A kill sends this signal to the command alone; 0: SIGTERM to all processes."""
    user: User | None = None
    effective: tuple[str, ...] = ()
    """The command's capabilities."""
    bounding: tuple[str, ...] = ()
    """The capability bounding set, which must include the `effective` capabilities."""
    warning: str = ""
    """A line for the command's standard error."""


def fields_of(confinement: Confinement, machine: str = "") -> dict[str, Any]:
    """Build the launcher's fields, described in entry.py. `machine` is the result of platform.machine().

    Raises InvalidInput naming the field, the value and the fix.
    """
    plan = confinement
    if problem := plan.hostname and hostname_error(plan.hostname):
        raise InvalidInput(problem)
    cwd = plan.cwd or plan.sandbox_target
    fields: dict[str, Any] = {
        "namespaces": ["mount", "pid", "ipc", "uts", *(("net",) if plan.network == "loopback" else ())],
        "joined": {"net": _path("network_path", plan.network_path)} if plan.network == "join" else {},
        "hostname": plan.hostname,
        "loopback": plan.network == "loopback" or None,
        "stop_signal": plan.stop_signal or None,
        "cwd": cwd and _path("cwd", cwd),
        "output_pipes": plan.pipes_output or None,
        "no_init": not plan.has_init or None,
        "shm_bytes": plan.shm_bytes,
        "warning": plan.warning,
        **_files(plan),
        **_privileges(plan, machine or platform.machine()),
    }
    if plan.shows_cgroup:
        fields["namespaces"].append("cgroup")
    if plan.id_mapping is not None:
        fields["id_mapping"] = {
            "owner": plan.id_mapping.owner.user_id,
            "root": list(plan.id_mapping.host_ids(0, 0)),
            "uid_map": [list(extent) for extent in plan.id_mapping.user_extents()],
            "gid_map": [list(extent) for extent in plan.id_mapping.group_extents()],
            "group_entries": plan.group_entries,
        }
    if plan.root_ids is not None:
        fields["namespaces"].insert(0, "user")
        fields["uid_map"], fields["gid_map"] = ([[0, outside, 1]] for outside in plan.root_ids)
    return {name: value for name, value in fields.items() if value not in ([], {}, None, "")}


# -- files ---------------------------------------------------------------


def _path(field: str, path: str) -> str:
    """Validate and normalize an absolute path."""
    if not path.startswith("/") or "\0" in path or ".." in path.split("/") or len(path.encode()) > MAX_PATH_BYTES:
        text = f"{field}: {path!r} cannot be used: give an absolute path without '..' of at most {MAX_PATH_BYTES} bytes"
        raise InvalidInput(text)
    return "/" + posixpath.normpath(path).lstrip("/")


def _files(plan: Confinement) -> dict[str, Any]:
    own_dev = bool(plan.root or plan.read_only_root)
    if plan.directories and not plan.root:
        raise InvalidInput(f"directories: nothing is made on the host: make {plan.directories[0]!r} there, or set root")
    return {
        "root": _root(plan.root) if plan.root else "",
        "overlay": _overlay(plan),
        "directories": [_path("directories", path) for path in plan.directories],
        "read_only": plan.read_only_root,
        "proc": True,
        "sys": bool(plan.root),
        "dev": own_dev,
        "volumes": _volumes(plan, own_dev=own_dev),
        "masked": [path for path in MASKED if plan.root or path.startswith("/proc/")],
        "read_only_paths": list(READ_ONLY_PATHS),
    }


def _root(path: str) -> str:
    root = _path("root", path)
    if root == "/":
        raise InvalidInput("root: '/' is the host's own: name an image's directory, or leave it empty")
    return root


def _overlay(plan: Confinement) -> list[Any] | None:
    overlay = plan.overlay
    if overlay is None:
        return None
    if not plan.root or not overlay.lower:
        raise InvalidInput(f"overlay: of {len(overlay.lower)} layers for root {plan.root!r}: both must be given")
    options = {"lowerdir": ":".join(overlay.lower), "upperdir": overlay.upper, "workdir": overlay.work}
    for name, value in options.items():
        if len(os.fsencode(value)) > MAX_OPTION_BYTES or "," in value or "\\" in value or not value:
            text = f"{len(os.fsencode(value))} bytes: at most {MAX_OPTION_BYTES}, without ',' and '\\'; copy the layers"
            raise InvalidInput(f"overlay: {name} has {text} instead")
    if overlay.user_xattr:
        options["userxattr"] = ""
    return [_path("overlay.store", overlay.store), options]


def _volumes(plan: Confinement, *, own_dev: bool) -> list[dict[str, Any]]:
    if bool(plan.sandbox) != bool(plan.sandbox_target):
        raise InvalidInput("sandbox_target: sandbox and sandbox_target go together: give both, or none")
    volumes = list(plan.volumes)
    if plan.sandbox:
        volumes.insert(0, Volume(source=plan.sandbox, target=plan.sandbox_target))
    if len(volumes) > MAX_VOLUMES:
        raise InvalidInput(f"volumes: {len(volumes)} are too many, at most {MAX_VOLUMES}: mount a common directory")
    found: dict[str, dict[str, Any]] = {}
    for number, volume in enumerate(volumes):
        field = f"volumes[{number - bool(plan.sandbox)}]" if number or not plan.sandbox else "sandbox"
        target = _path(f"{field}.target", volume.target)
        kernels = ("/proc", "/sys", "/dev") if own_dev else ("/proc", "/sys")
        if target in ("/", *kernels) or target.startswith(("/proc/", "/sys/")):
            raise InvalidInput(f"{field}.target: {target!r} is not a volume's place: name a directory of its own")
        if target in found:
            raise InvalidInput(f"{field}.target: {target!r} is another volume's place too: name another one")
        found[target] = {
            "source": _source(field, volume),
            "within": _path(f"{field}.within", volume.within) if volume.within else "",
            "target": target,
            "read_only": volume.read_only,
        }
        if volume.follows_host:
            found[target]["follows_host"] = True
        if volume.opened_as is not None:
            found[target]["opened_as"] = _user(volume.opened_as)
    if plan.sandbox_mapping is not None:
        found[plan.sandbox_target]["id_mapping"] = _mount_mapping(plan.sandbox_mapping)
    # Mount parents first, or they would hide the mounts below them.
    return sorted(found.values(), key=lambda entry: entry["target"].count("/"))


def _mount_mapping(mapping: IdMapping) -> dict[str, Any]:
    """The maps of an idmapped mount, from the ids on the disk to those shown. Groups and high ids stay the same."""
    users = [[extent.outside, extent.inside, extent.size] for extent in mapping.user_extents()]
    high_users = [RANGE_SIZE, RANGE_SIZE, FIRST_ID - RANGE_SIZE]
    return {"owner": 0, "uid_map": [*users, high_users], "gid_map": [[0, 0, MAX_ID + 1]]}


def _source(field: str, volume: Volume) -> str:
    if not volume.within:
        return _path(f"{field}.source", volume.source)
    relative = volume.source.strip("/")
    if volume.source.startswith("/") or ".." in relative.split("/") or "\0" in relative or not relative:
        text = (
            f"{field}.source: {volume.source!r} is not a path in {volume.within!r}: give it relative and without '..'"
        )
        raise InvalidInput(text)
    return relative


# -- privileges ---------------------------------------------------------------


def _privileges(plan: Confinement, machine: str) -> dict[str, Any]:
    effective = capabilities.mask_of("effective", plan.effective)
    bounding = capabilities.mask_of("bounding", plan.bounding)
    held = [name for number, name in enumerate(capabilities.NAMES) if bounding >> number & 1]
    return {
        "user": None if plan.user is None else _user(plan.user),
        "effective": effective,
        "bounding": bounding,
        "no_new_privs": True,
        "seccomp": seccomp.default_program(held, machine),
    }


def _user(user: User) -> list[Any]:
    for field, number in (
        ("user_id", user.user_id),
        ("group_id", user.group_id),
        *(("groups", group) for group in user.groups),
    ):
        if not 0 <= number <= MAX_ID:
            raise InvalidInput(f"user.{field}: {number} is no id: use 0 to {MAX_ID}")
    if len(user.groups) > MAX_GROUPS:
        raise InvalidInput(f"user.groups: {len(user.groups)} are too many, at most {MAX_GROUPS}")
    return [user.user_id, user.group_id, list(user.groups)]
