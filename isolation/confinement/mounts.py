"""Mounts a container's root, volumes, /proc, /sys and /dev.

Container paths are resolved by openat2 within the container's root, and every mount targets a descriptor, so a symlink
in an image or volume cannot escape, even if it is created concurrently. Uses the mount API of Linux 5.12 (open_tree,
move_mount, fsopen, mount_setattr), so no path is resolved twice.

Without an image, the host's root is kept and mount points must already exist: nothing is created in host directories.

Standard library only. Raises SpawnError. Kernel document: Documentation/filesystems/mount_api.rst.
"""

import errno
import os
import stat
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from mesos_actor.isolation.confinement.hooks import make_bundle, run_hook
from mesos_actor.isolation.confinement.user_namespace import create, map_layers
from mesos_actor.isolation.inside import INNER_LINKS, ROOT_LINKS, closed_after, make_inside, open_inside
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.runtime.system import syscalls as linux_calls
from mesos_actor.runtime.system.syscalls import (
    MOUNT_ATTR_NODEV,
    MOUNT_ATTR_NOEXEC,
    MOUNT_ATTR_NOSUID,
    MOUNT_ATTR_RDONLY,
)

_NO_SUID_DEV = MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV
_DATA = _NO_SUID_DEV | MOUNT_ATTR_NOEXEC
_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC
_ANYTHING = os.O_PATH | os.O_CLOEXEC

KERNEL_DIRECTORIES = ("/proc", "/sys", "/dev")
"""The directories on which a container gets the kernel's file systems."""
SHM_BYTES = 64 << 20
"""The size of /dev/shm without `shm_bytes`, as Docker's default."""
NODES = (("null", 1, 3), ("zero", 1, 5), ("full", 1, 7), ("random", 1, 8), ("urandom", 1, 9), ("tty", 5, 0))
"""The devices every container has, with their numbers (Documentation/admin-guide/devices.txt)."""

LINKS = (
    ("fd", "/proc/self/fd"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
    ("stderr", "/proc/self/fd/2"),
    ("ptmx", "pts/ptmx"),
)
"""The symbolic links in a container's /dev, with their targets."""


class Inside:
    """A container's root directory during its setup, within which paths are resolved and mounts are attached.
    `may_create` is true for an image, where mount points may be created.
    """

    def __init__(self, root: int, *, may_create: bool) -> None:
        self.root = root
        self.may_create = may_create

    def open(self, path: str) -> int:
        """Open `path`, resolved within the root. Raises OSError."""
        return open_inside(self.root, path, _ANYTHING, ROOT_LINKS)

    def target(self, path: str, source: int | None = None) -> int:
        """Open the mount point at `path`. If it is missing, create a file if `source` is a file, else a directory.
        Raises SpawnError, OSError."""
        is_file = source is not None and not _is_directory(source)
        try:
            found = self.open(path)
        except FileNotFoundError:
            if not self.may_create:
                text = f"{path} does not exist on this host; make it, name another one, or give the container an image"
                raise SpawnError("spawn", text) from None
            found = make_inside(self.root, path, is_file=is_file)
        if _is_directory(found) == is_file:
            os.close(found)
            kinds = ("a file", "a directory") if is_file else ("a directory", "a file")
            raise SpawnError("spawn", f"cannot mount {kinds[0]} on {path}, which is {kinds[1]} in the container")
        return found

    def attach(self, mount: int, path: str, source: int | None = None) -> None:
        """Mount at `path`, creating the mount point if needed."""
        with closed_after(self.target(path, source)) as target:
            linux_calls.attach_mount(mount, target)


def _is_directory(descriptor: int) -> bool:
    """Whether the descriptor is a directory's. Asks for no attributes, which a file system with root squash may refuse
    to root.
    """
    try:
        os.close(os.open(".", _ANYTHING, dir_fd=descriptor))
    except NotADirectoryError:
        return False
    except PermissionError:
        return True  # only a directory is checked for the right to search it
    return True


@contextmanager
def _acting_as(user: Sequence[Any] | None) -> Iterator[None]:
    """Within the block, use files with the ids `[uid, gid, groups]`, and without capabilities. None changes nothing."""
    if user is None:
        yield
        return

    user_id, group_id, groups = user
    own_group_id = os.getegid()
    own_groups = os.getgroups()
    death_signal = linux_calls.parent_death_signal()
    try:
        os.setgroups(groups)
        os.setegid(group_id)
        os.seteuid(user_id)
        linux_calls.prctl(linux_calls.PR_SET_PDEATHSIG, death_signal)  # each change of ids clears it
        yield
    finally:
        os.seteuid(0)
        os.setegid(own_group_id)
        os.setgroups(own_groups)
        linux_calls.prctl(linux_calls.PR_SET_PDEATHSIG, death_signal)


@contextmanager
def _step(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        advice = "; this needs Linux 5.12 or newer" if error.errno == errno.ENOSYS else ""
        raise SpawnError("spawn", f"cannot {what}: {error.strerror}{advice}") from None


def mount_all(fields: dict[str, Any], user_namespace: int | None = None, volume_namespace: int | None = None) -> None:
    """Build the container's file system and make it the root. The caller must be in its own mount namespace.

    `fields` are described in entry.py. `user_namespace` is a descriptor of the one that `id_mapping` describes.
    `volume_namespace` is from `create_volume_namespace`.
    """
    namespaces = fields.get("namespaces", ())
    with _step("keep the mounts of the container from the host"):
        linux_calls.set_propagation(linux_calls.MS_SLAVE)

    # The root and the volumes are detached from the host's paths before any of those is covered.
    root = None
    if fields.get("overlay"):
        root = _overlay(fields["overlay"], user_namespace)
    elif fields.get("root"):
        root = _taken_root(fields["root"])
    wanted = (*fields.get("driver_mounts", ()), *fields.get("volumes", ()))
    volumes = [take_volume(volume, volume_namespace) for volume in wanted]
    mask = os.umask(0)
    if root is not None:
        with _step("detach the mounts of the container from the host's"):
            linux_calls.set_propagation(linux_calls.MS_PRIVATE)
    hooks = fields.get("hooks", {})
    mount_point = make_bundle(hooks["bundle"]) if hooks else "/"
    inside = _root(root, mount_point, read_only=bool(fields.get("read_only")))
    if root is not None:
        _refuse_links(root)
    _complete_image(inside.root, fields)
    if fields.get("proc"):
        with _step("mount /proc"):
            options = {"hidepid": "ptraceable"} if fields.get("hidepid") else {}
            inside.attach(linux_calls.new_mount("proc", options, _DATA), "/proc")
    if fields.get("sys"):
        _sys(inside, namespaces, fields.get("joined", {}))
    if fields.get("dev"):
        _dev(inside, fields, in_user_namespace="user" in namespaces)
    kernel_devices = {path: _device_at(inside, path) for path in KERNEL_DIRECTORIES if fields.get(path[1:])}
    for volume, (mount, source) in zip(wanted, volumes, strict=True):
        with _step(f"mount the volume {volume['source']!r} on {volume['target']}"):
            # Without an image, the mount point is a path of the host too.
            with _acting_as(None if inside.may_create else volume.get("opened_as")):
                target = inside.target(volume["target"], source)
            linux_calls.attach_mount(mount, target)
        for descriptor in (target, source, mount):
            os.close(descriptor)
    for hook in hooks.get("programs", ()):
        run_hook(hook, hooks["bundle"])
    for path, device in kernel_devices.items():
        if _device_at(inside, path) != device:  # `_hide` would take the paths below for ones that the kernel lacks
            raise SpawnError("spawn", f"a link leads a volume or the sandbox to {path}; remove that link")
    _hide(inside, fields.get("masked", ()), fields.get("read_only_paths", ()))
    if root is not None:
        with _step(f"make {fields['root']} the container's root"):
            if fields.get("read_only"):
                linux_calls.change_mount(root, MOUNT_ATTR_RDONLY, recursive=False)
            linux_calls.pivot_root(root)
    os.umask(mask)


def _root(root: int | None, mount_point: str, *, read_only: bool) -> Inside:
    with _step("open the container's root"):
        top = os.open(mount_point, _DIRECTORY)
        if root is None:
            if read_only:
                linux_calls.change_mount(top, MOUNT_ATTR_RDONLY, recursive=True)
            return Inside(top, may_create=False)
        # Usually over the host's root, which every user can reach. Existing references still see the old root.
        linux_calls.attach_mount(root, top)
        os.close(top)
        return Inside(root, may_create=True)


def _refuse_links(root: int) -> None:
    """Refuse an image in which a kernel directory is a symbolic link. A later mount could change where a link leads,
    and the masks would then miss the kernel's files.
    """
    for path in KERNEL_DIRECTORIES:
        with _step(f"look at the image's {path}"), suppress(FileNotFoundError):
            if stat.S_ISLNK(os.lstat(path[1:], dir_fd=root).st_mode):
                raise SpawnError("spawn", explain_kernel_link(path))


def explain_kernel_link(path: str) -> str:
    """The error for an image in which one of KERNEL_DIRECTORIES is a symbolic link."""
    return f"the image's {path} is a symbolic link; build the image with a directory there, or with nothing"


def _device_at(inside: Inside, path: str) -> int:
    with _step(f"look at the container's {path}"), closed_after(inside.open(path)) as directory:
        return os.fstat(directory).st_dev


def _complete_image(root: int, fields: dict[str, Any]) -> None:
    """Add directories and groups to the image. Call it before any other mount, so that no link leads to the host."""
    mapping = fields.get("id_mapping")
    for path in fields.get("directories", ()):
        with _step(f"make the directory {path} in the container"):
            _make_directory(root, path, mapping and mapping["root"])
    if not mapping:
        return

    for volume in (*fields.get("driver_mounts", ()), *fields.get("volumes", ())):
        with suppress(OSError):  # the mount reports it, unless another volume covers the path
            _make_directory(root, volume["target"].rpartition("/")[0], mapping["root"])

    if mapping["group_entries"]:
        flags = os.O_WRONLY | os.O_APPEND | os.O_NONBLOCK
        with (
            _step("add the user's groups to the image's /etc/group"),
            suppress(FileNotFoundError),  # nothing in this image looks groups up
            closed_after(open_inside(root, "/etc/group", flags, ROOT_LINKS)) as file,
        ):
            os.write(file, mapping["group_entries"].encode())


def _make_directory(root: int, path: str, owner: Sequence[int] | None) -> None:
    """Create `path` with its parents, and give the new ones to `owner`. In an image with mapped ids, only they
    belong to the host's root."""
    with closed_after(make_inside(root, path)) as directory:
        above = "."
        while owner and os.stat(above, dir_fd=directory).st_uid == 0:
            os.chown(above, owner[0], owner[1], dir_fd=directory)
            above += "/.."


# -- from the host ---------------------------------------------------------------


def _taken_root(path: str) -> int:
    with _step(f"use {path!r} as the container's root"):
        with closed_after(os.open(path, _DIRECTORY | os.O_NOFOLLOW)) as directory:
            mount = linux_calls.clone_mount(directory)
        linux_calls.change_mount(mount, MOUNT_ATTR_NODEV, recursive=True)
        return mount


def _overlay(overlay: Sequence[Any], user_namespace: int | None) -> int:
    """Create a detached overlay mount of the layers (Documentation/filesystems/overlayfs.rst)."""
    store, options = overlay
    here = os.open(".", _DIRECTORY)
    with _step(f"put the layers of the image in {store!r} together"):
        os.chdir(store)
        if user_namespace is not None:
            map_layers(options["lowerdir"].split(":"), user_namespace)

        # Unless it is volatile, the end of an overlay writes out the whole disk, for files that are deleted next.
        work = options["workdir"]
        _allow_another_mount(work)
        linux_calls.mount_overlay(work, options | {"volatile": ""})
        with closed_after(os.open(work, _DIRECTORY)) as top:
            mount = linux_calls.clone_mount(top)
        linux_calls.detach_mount(work)
    os.fchdir(here)
    os.close(here)
    return mount


def _allow_another_mount(work: str) -> None:
    """Remove the mark with which a volatile overlay forbids a second mount. A launch whose launcher has died is
    repeated in the same directories; after a crash of the host, which the mark is for, they are made anew."""
    with closed_after(os.open(work, _DIRECTORY)) as directory, suppress(FileNotFoundError):
        os.unlink("work/incompat/volatile/dirty", dir_fd=directory)
        os.rmdir("work/incompat/volatile", dir_fd=directory)


def create_volume_namespace(fields: dict[str, Any]) -> int | None:
    """A descriptor of the user namespace for the one volume that has an `id_mapping`; None if there is none. Forks, so
    call it outside the container's pid namespace."""
    for volume in fields.get("volumes", ()):
        if "id_mapping" in volume:
            return create(volume["id_mapping"])
    return None


def take_volume(volume: dict[str, Any], volume_namespace: int | None = None) -> tuple[int, int]:
    """The volume's detached mount and a descriptor of its source."""
    source = _source(volume)
    with _step(f"take the volume {volume['source']!r}"):
        mount = linux_calls.clone_mount(source)
        if volume_namespace is not None and "id_mapping" in volume:
            linux_calls.map_mount_ids(mount, volume_namespace)
        read_only = MOUNT_ATTR_RDONLY if volume.get("read_only") else 0
        propagation = linux_calls.MS_SLAVE if volume.get("follows_host") else linux_calls.MS_PRIVATE
        linux_calls.change_mount(mount, _NO_SUID_DEV | read_only, recursive=True, propagation=propagation)
        return mount, source


def _source(volume: dict[str, Any]) -> int:
    """Open the volume's source on the host. If `within` is set, the path must stay inside that directory."""
    path = volume["source"]
    within = volume.get("within", "")
    user = volume.get("opened_as")
    if not within:
        with _step(f"open the volume {path!r}"):
            return _open_operators_path(path, _ANYTHING, user)
    with _step(f"open {within!r}, which holds the volume {path!r}"):
        above = _open_operators_path(within, _DIRECTORY, user)
    try:
        with _acting_as(user):
            return _open_mounted(lambda flags: open_inside(above, path, flags, INNER_LINKS))
    except OSError as error:
        why = f"it leads out of {within!r}" if error.errno == errno.EXDEV else error.strerror
        raise SpawnError("spawn", f"cannot open the volume {path!r} in {within!r}: {why}") from None
    finally:
        os.close(above)


def _open_mounted(open_with: Callable[[int], int]) -> int:
    """Open a directory or a file. Only O_DIRECTORY triggers an automount, such as that of a home."""
    try:
        return open_with(_DIRECTORY)
    except NotADirectoryError:
        return open_with(_ANYTHING)


def _open_operators_path(path: str, flags: int, user: Sequence[Any] | None) -> int:
    """The operator has allowed this path, so the user need not reach it. With root squash, only the user may."""
    try:
        return _open_mounted(lambda kind: os.open(path, kind | flags))
    except PermissionError:
        if user is None:
            raise
    with _acting_as(user):
        return _open_mounted(lambda kind: os.open(path, kind | flags))


# -- the kernel's own file systems ---------------------------------------------------------------


def _sys(inside: Inside, namespaces: Sequence[str], joined: dict[str, str]) -> None:
    """Mount a fresh /sys. In a user namespace that does not own its network the kernel forbids this, so bind the
    host's, recursively read-only."""
    with _step("mount /sys"):
        if "user" in namespaces and ("net" not in namespaces or "net" in joined):
            with closed_after(os.open("/sys", _DIRECTORY)) as source:
                mount = linux_calls.clone_mount(source)
            linux_calls.change_mount(mount, _DATA | MOUNT_ATTR_RDONLY, recursive=True)
        else:
            mount = linux_calls.new_mount("sysfs", {}, _DATA | MOUNT_ATTR_RDONLY)
        inside.attach(mount, "/sys")

    if "cgroup" in namespaces:  # its top is the container's own cgroup, where runtimes read their limits
        with _step("mount /sys/fs/cgroup"):
            inside.attach(linux_calls.new_mount("cgroup2", {}, _DATA | MOUNT_ATTR_RDONLY), "/sys/fs/cgroup")


def _dev(inside: Inside, fields: dict[str, Any], *, in_user_namespace: bool) -> None:
    """Mount a /dev in which only the individually mounted devices work. A node that a privileged process creates there
    cannot be opened, even without a device filter."""
    nodes = [("/dev/" + name, "c", major, minor, 0o666) for name, major, minor in NODES]
    nodes += [tuple(device) for device in fields.get("devices", ())]
    found = _host_nodes(nodes) if in_user_namespace else _new_nodes(inside, nodes)
    with _step("mount a private /dev"):
        top = linux_calls.new_mount("tmpfs", {"size": str(1 << 20), "mode": "755"}, _DATA)
        inside.attach(top, "/dev")
        for name, target in LINKS:
            os.symlink(target, name, dir_fd=top)
        if "id_mapping" in fields:  # a syslog daemon creates /dev/log
            os.chown(".", *fields["id_mapping"]["root"], dir_fd=top)
    dev = Inside(top, may_create=True)
    for path, (mount, node) in found.items():
        with _step(f"mount the device {path}"):
            dev.attach(mount, path.removeprefix("/dev/"), node)
    with _step("mount /dev/pts, /dev/shm and /dev/mqueue"):
        dev.attach(_terminals(fields), "pts")
        options = {"size": str(fields.get("shm_bytes", SHM_BYTES)), "mode": "1777"}
        dev.attach(linux_calls.new_mount("tmpfs", options, _DATA), "shm")
        dev.attach(linux_calls.new_mount("mqueue", {}, _DATA), "mqueue")


def _terminals(fields: dict[str, Any]) -> int:
    """A new mount for /dev/pts. The node /dev/ptmx uses the one beside it (Documentation/filesystems/devpts.rst)."""
    options = {"newinstance": "", "ptmxmode": "0666", "mode": "0620"}
    if "user" not in fields.get("namespaces", ()) and "id_mapping" not in fields:
        options["gid"] = "5"  # the standard tty group, which may be unmapped in a user namespace
    return linux_calls.new_mount("devpts", options, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC)


def _host_nodes(nodes: Sequence[tuple[Any, ...]]) -> dict[str, tuple[int, int]]:
    """Path -> mount and descriptor of the host's device nodes, because a user namespace cannot create any."""
    found = {}
    for path, _, major, minor, _ in nodes:
        with _step(f"use the host's {path}"):
            node = os.open(path, _ANYTHING | os.O_NOFOLLOW)
            number = os.fstat(node).st_rdev
            if number != os.makedev(major, minor):
                text = f"{path} is device {os.major(number)}:{os.minor(number)} on this host, not {major}:{minor}"
                raise SpawnError("spawn", text)
            found[path] = linux_calls.clone_mount(node), node
    return found


def _new_nodes(inside: Inside, nodes: Sequence[tuple[Any, ...]]) -> dict[str, tuple[int, int]]:
    """Path -> mount and descriptor of nodes made for this container, in a file system that /dev then covers."""
    with _step("make the container's devices"):
        top = linux_calls.new_mount(
            "tmpfs", {"size": str(1 << 20), "mode": "700"}, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NOEXEC
        )
        inside.attach(top, "/dev")
    found = {}
    for number, (path, kind, major, minor, mode) in enumerate(nodes):
        with _step(f"make the device {path}"):
            kind_bit = stat.S_IFCHR if kind == "c" else stat.S_IFBLK
            os.mknod(str(number), mode | kind_bit, os.makedev(major, minor), dir_fd=top)
            node = os.open(str(number), _ANYTHING, dir_fd=top)
            found[path] = linux_calls.clone_mount(node), node
    return found


def _hide(inside: Inside, masked: Sequence[str], read_only: Sequence[str]) -> None:
    for paths, what, cover_for in (
        (masked, "hide {}", _empty_mount),
        (read_only, "make {} read-only", _read_only_mount),
    ):
        for path in paths:
            with _step(what.format(path)):
                try:
                    target = inside.open(path)
                except FileNotFoundError:
                    continue  # this kernel has nothing there to hide
                with closed_after(target), closed_after(cover_for(target)) as mount:
                    linux_calls.attach_mount(mount, target)


def _empty_mount(target: int) -> int:
    if stat.S_ISDIR(os.fstat(target).st_mode):
        return linux_calls.new_mount("tmpfs", {"mode": "555"}, _DATA | MOUNT_ATTR_RDONLY)
    with closed_after(os.open("/dev/null", _ANYTHING)) as nothing:
        return linux_calls.clone_mount(nothing)


def _read_only_mount(target: int) -> int:
    mount = linux_calls.clone_mount(target)
    linux_calls.change_mount(mount, MOUNT_ATTR_RDONLY, recursive=True)
    return mount
