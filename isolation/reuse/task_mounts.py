"""Mounts the directories that differ between the tasks of a reused container. Runs in the keeper.

Every method raises OSError or SpawnError, after which the container is unusable. Mounts and their places are held by
descriptors, because a task can rename directories.
"""

# ruff: noqa: PTH104, PTH116, PTH120
import os
import time

from mesos_actor.isolation.confinement import mounts
from mesos_actor.isolation.inside import ROOT_LINKS, open_inside
from mesos_actor.isolation.launcher.cgroup_members import CGROUP_MOUNT
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.launcher.sandbox_layout import FIXED_PATH, has_fixed_path
from mesos_actor.isolation.privacy import hiding
from mesos_actor.isolation.reuse.terms import own_paths
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.runtime.system import syscalls as linux_calls
from mesos_actor.runtime.system.syscalls import CLONE_NEWNS, MOUNT_ATTR_NODEV, MOUNT_ATTR_RDONLY

_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW
_OF_CGROUP = MOUNT_ATTR_RDONLY | MOUNT_ATTR_NODEV | linux_calls.MOUNT_ATTR_NOSUID | linux_calls.MOUNT_ATTR_NOEXEC
_CLOCK_REALTIME_COARSE = 5


class TaskMounts:
    """The base class for mounting each task's own directories in a reused container. `attach` leaves descriptors open,
    which `detach` needs.
    """

    def __init__(self, runner_pid: int) -> None:
        self._host = os.open("/proc/self/ns/mnt", os.O_RDONLY)
        self._container = os.open(f"/proc/{runner_pid}/ns/mnt", os.O_RDONLY)
        self._descriptors = os.open("/proc/self/fd", _DIRECTORY)
        self._attached: list[int] = []

        root = os.stat("/")
        linux_calls.setns(self._host, CLONE_NEWNS)
        if not os.path.samestat(root, os.stat("/")):
            raise SpawnError("spawn", "the agent runs in a chroot, which joining a mount namespace leaves")

    def attach(self, program: Program) -> None:
        """Mount the directories of `program`."""
        if own_volumes := _take_own_volumes(program):
            linux_calls.setns(self._container, CLONE_NEWNS)
            self._attach_own_volumes(own_volumes)
            linux_calls.setns(self._host, CLONE_NEWNS)

    def _attach_own_volumes(self, mounts_by_target: dict[str, int]) -> None:
        for target, mount in mounts_by_target.items():
            linux_calls.attach_mount(mount, os.open(target, _DIRECTORY))
            self._attached.append(mount)

    def take_back(self) -> bool:
        """Take what the container needs from a task that has ended. Returns False if that task has changed it."""
        return True

    def detach(self) -> None:
        """Unmount the last task's directories."""
        linux_calls.setns(self._container, CLONE_NEWNS)
        os.fchdir(self._descriptors)
        while self._attached:
            linux_calls.detach_mount(str(self._attached.pop()))
        linux_calls.setns(self._host, CLONE_NEWNS)


class _MountPoint:
    """The only entry of a read-only file system, which is renamed for each task."""

    def __init__(self, path: str) -> None:
        above, _, self._name = path.rpartition("/")
        self._parent = linux_calls.new_mount("tmpfs", {"mode": "755"}, MOUNT_ATTR_NODEV)
        os.mkdir(self._name, dir_fd=self._parent)
        linux_calls.attach_mount(self._parent, os.open(above, _DIRECTORY))
        self._writable = linux_calls.clone_mount(self._parent)
        linux_calls.change_mount(self._parent, MOUNT_ATTR_RDONLY, recursive=False)
        self._target = os.open(self._name, _DIRECTORY, dir_fd=self._parent)

    def attach(self, path: str, mount: int) -> None:
        name = path.rpartition("/")[2]
        os.rename(self._name, name, src_dir_fd=self._writable, dst_dir_fd=self._writable)
        self._name = name
        linux_calls.attach_mount(mount, self._target)


class PrivateMounts(TaskMounts):
    """The mounts of each task in a reused container without an image: the sandbox and secrets within what is hidden,
    the cgroup, and /tmp.
    """

    def __init__(self, runner_pid: int, first: Program) -> None:
        super().__init__(runner_pid)
        linux_calls.setns(self._container, CLONE_NEWNS)
        self._points = [_MountPoint(path) for path in own_paths(first)]
        linux_calls.setns(self._host, CLONE_NEWNS)

        read_only = tuple(f"{path}/" for path in first.confine.get("read_only_paths", ()))
        self._attributes = [MOUNT_ATTR_RDONLY if f"{path}/".startswith(read_only) else 0 for path in own_paths(first)]

    def attach(self, program: Program) -> None:
        for path, device, inode in program.confine["hidden"]:
            hiding.open_hidden(path, device, inode)
        paths = own_paths(program)
        self._attached = list(map(_clone, paths, self._attributes))
        own_volumes = _take_own_volumes(program)

        linux_calls.setns(self._container, CLONE_NEWNS)
        for point, path, mount in zip(self._points, paths, self._attached, strict=True):
            point.attach(path, mount)
        self._attach_own_volumes(own_volumes)
        if "own_temporary" in program.confine:
            self._attached += hiding.replace_temporary(*program.confine["own_temporary"])
        linux_calls.setns(self._host, CLONE_NEWNS)


class ImageMounts(TaskMounts):
    """The mounts of each task in a reused container with an image: all volumes, among them the sandbox, the secrets and
    /etc/hosts, and the cgroup.

    The writable layer is in `parked` between tasks. Otherwise it is beside the one that the agent has prepared for
    the task, so the agent removes what the task has written, whatever happens to us.
    """

    def __init__(self, runner_pid: int, first: Program, parked: str) -> None:
        super().__init__(runner_pid)
        self._parked = parked
        self._lent = ""
        root = os.open(f"/proc/{runner_pid}/root", os.O_PATH)
        self._inside = mounts.Inside(root, may_create=True)

        self._attach_volumes(first)  # creates their mount points
        self.detach()
        if first.confine.get("read_only"):
            linux_calls.setns(self._container, CLONE_NEWNS)
            linux_calls.change_mount(root, MOUNT_ATTR_RDONLY, recursive=False)
            linux_calls.setns(self._host, CLONE_NEWNS)

        # No file can be added or changed without changing the time of one that is there now.
        self._watched = _open_tree(os.open(f"{parked}/upper", _DIRECTORY))
        self._watched += _open_tree(open_inside(root, "/dev", os.O_PATH, ROOT_LINKS))
        self._times_ns = self._read_times()
        if self._times_ns[0] % 1_000_000_000 == 0:
            raise SpawnError("spawn", "the work directory's file system keeps times only to the second")
        time.sleep(2 * time.clock_getres(_CLOCK_REALTIME_COARSE))  # so that a change gets a later time
        self._layers = _identify_layers(first)

    def attach(self, program: Program) -> None:
        if _identify_layers(program) != self._layers:
            raise SpawnError("spawn", "the image was removed and stored again")

        self._lent = os.path.dirname(program.confine["root"]) + "/reused"
        os.rename(self._parked, self._lent)
        self._attach_volumes(program)

    def _attach_volumes(self, program: Program) -> None:
        taken = {}
        if program.cgroup:
            taken[CGROUP_MOUNT] = _clone(program.cgroup_directory, _OF_CGROUP)
        namespace = mounts.create_volume_namespace(program.confine)
        for volume in program.confine["volumes"]:
            taken[volume["target"]] = mounts.take_volume(volume, namespace)[0]
        if namespace is not None:
            os.close(namespace)

        linux_calls.setns(self._container, CLONE_NEWNS)
        for target, mount in taken.items():
            self._inside.attach(mount, target, mount)
            self._attached.append(mount)
        linux_calls.setns(self._host, CLONE_NEWNS)

    def take_back(self) -> bool:
        if self._read_times() != self._times_ns:
            return False
        os.rename(self._lent, self._parked)
        return True

    def _read_times(self) -> list[int]:
        return [os.fstat(descriptor).st_ctime_ns for descriptor in self._watched]


def _take_own_volumes(program: Program) -> dict[str, int]:
    """Without an image: return the mounts of the volumes that `shared_volumes` leaves out, by their targets."""
    taken = {}
    if program.cgroup:
        taken[CGROUP_MOUNT] = _clone(program.cgroup_directory, _OF_CGROUP)
    if has_fixed_path(program.confine):
        taken[FIXED_PATH] = _clone(program.cwd, MOUNT_ATTR_NODEV | linux_calls.MOUNT_ATTR_NOSUID)
    return taken


def _clone(path: str, attributes: int) -> int:
    """Return a private mount of the host's `path`, so that unmounting it does nothing to the host."""
    clone = linux_calls.clone_mount(os.open(path, _DIRECTORY))
    linux_calls.change_mount(clone, attributes, recursive=True)
    return clone


def _open_tree(top: int) -> list[int]:
    """Return descriptors of a directory and of all that is below it."""
    descriptors = [top]
    for _, folders, files, parent in os.fwalk(dir_fd=top):
        descriptors += (os.open(name, os.O_PATH | os.O_NOFOLLOW, dir_fd=parent) for name in (*folders, *files))
    return descriptors


def _identify_layers(program: Program) -> list[int]:
    """Return the inodes of the image's layers. While they are mounted, no other directory gets their numbers."""
    store, options = program.confine["overlay"]
    os.chdir(store)
    return [os.stat(name).st_ino for name in options["lowerdir"].split(":")]
