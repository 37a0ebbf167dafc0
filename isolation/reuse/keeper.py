"""The privileged process of a reused container, which gives it each task's directories, streams and cgroup.

It takes orders only from the launcher: what the runner sends is never interpreted.
"""

# ruff: noqa: PTH116, PTH120
from __future__ import annotations

import errno
import os
import socket

from ..confinement import syscalls as linux_calls
from ..confinement.namespaces import close_from
from ..inside import closed_after
from ..launcher import cgroup_members
from ..launcher.spawn import OUTPUT_FLAGS, Program, enter_cgroup, identity_of
from ..privacy import hiding
from ..spawn_errors import SpawnError
from .forking import refusing
from .terms import MAX_REQUEST_BYTES, own_paths, unpack

_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW


def serve(first: Program, runner_pid: int, launcher: socket.socket, runner: socket.socket) -> None:
    """Prepare the container for each of the launcher's requests, and pass that on to the runner."""
    with refusing(launcher):
        linux_calls.set_name("mesos-keeper")
        if not runner.recv(1):
            raise ConnectionError("the runner has ended")
        identity = identity_of(first)
        own_cgroup = _find_own_cgroup(first.cgroup_directory) if first.cgroup else ""
        mounts = _Mounts(first, runner_pid)
        socket.send_fds(runner, [b"."], _open_message_queues(first, runner_pid))

    # Descriptors are given lowest first, so with this all that a request opens can be closed by one call.
    last_kept = max(launcher.fileno(), runner.fileno(), *mounts.descriptors)
    while os.dup(0) < last_kept:
        pass

    while request := launcher.recv(MAX_REQUEST_BYTES):
        with refusing(launcher):
            program = Program(unpack(request))
            mounts.exchange(program)
            streams = _create_streams(program, identity)
            if program.cgroup:
                enter_cgroup(program.cgroup, runner_pid)
            socket.send_fds(runner, [request], streams)
        close_from(last_kept + 1)

        if program.cgroup and runner.recv(1):
            enter_cgroup(own_cgroup, runner_pid)
            runner.send(b".")


class _MountPoint:
    """The place of a task's own directory, in a file system that covers the host's. It is held by descriptors,
    because a task of root can rename what is above it. `host_device` is that of the directory that is covered."""

    def __init__(self, path: str, host_device: int) -> None:
        above, _, self._name = path.rpartition("/")
        self._parent = os.open(above, _DIRECTORY)
        if os.fstat(self._parent).st_dev == host_device:
            raise SpawnError("spawn", f"{above} is not covered in the container")
        self._writable = linux_calls.clone_writable(self._parent)
        self.descriptors = (self._parent, self._writable)

    def exchange(self, path: str, mount: int) -> None:
        name = path.rpartition("/")[2]
        os.fchdir(self._parent)
        linux_calls.detach_mount(self._name)
        os.rename(self._name, name, src_dir_fd=self._writable, dst_dir_fd=self._writable)
        linux_calls.attach_mount(mount, os.open(name, _DIRECTORY))
        self._name = name


class _Mounts:
    """The mounts that differ between a container's tasks. Raises OSError or SpawnError, and is unusable then."""

    def __init__(self, first: Program, runner_pid: int) -> None:
        self._host = os.open("/proc/self/ns/mnt", os.O_RDONLY)
        self._container = os.open(f"/proc/{runner_pid}/ns/mnt", os.O_RDONLY)
        self._temporary: list[str] = []
        root = os.stat("/")
        devices = {path: os.stat(os.path.dirname(path)).st_dev for path in own_paths(first)}

        linux_calls.setns(self._container, linux_calls.CLONE_NEWNS)
        self._points = [_MountPoint(path, device) for path, device in devices.items()]
        linux_calls.setns(self._host, linux_calls.CLONE_NEWNS)
        if not os.path.samestat(root, os.stat("/")):
            raise SpawnError("spawn", "the agent runs in a chroot, which joining a mount namespace leaves")

        self.descriptors = [self._host, self._container]
        for point in self._points:
            self.descriptors += point.descriptors

    def exchange(self, program: Program) -> None:
        """Replace the last task's directories with those of `program`. Leaves descriptors open."""
        for path, device, inode in program.confine["hidden"]:
            hiding.open_hidden(path, device, inode)
        clones = {path: _clone(path, program) for path in own_paths(program)}

        linux_calls.setns(self._container, linux_calls.CLONE_NEWNS)
        while self._temporary:
            linux_calls.detach_mount(self._temporary.pop())
        for point, (path, clone) in zip(self._points, clones.items(), strict=True):
            point.exchange(path, clone)
        if "own_temporary" in program.confine:
            sandbox, names, kept = program.confine["own_temporary"]
            hiding.replace_temporary(sandbox, names, kept)
            self._temporary = list(names)
        linux_calls.setns(self._host, linux_calls.CLONE_NEWNS)


def _clone(path: str, program: Program) -> int:
    """Return a private mount of the host's `path`, so that unmounting it does nothing to the host."""
    is_read_only = any(f"{path}/".startswith(f"{above}/") for above in program.confine.get("read_only_paths", ()))
    clone = linux_calls.clone_mount(os.open(path, _DIRECTORY))
    linux_calls.change_mount(clone, linux_calls.MOUNT_ATTR_RDONLY if is_read_only else 0, recursive=True)
    return clone


def _create_streams(program: Program, identity: tuple[int, int, str] | None) -> list[int]:
    """They are opened with our rights and given away, so they must be new files."""
    sandbox = os.open(program.cwd, _DIRECTORY)
    streams = [os.open(name, OUTPUT_FLAGS | os.O_EXCL, 0o644, dir_fd=sandbox) for name in (program.out, program.err)]
    if identity is not None:
        for stream in streams:
            os.fchown(stream, identity[0], identity[1])
    return streams


def _open_message_queues(program: Program, runner_pid: int) -> list[int]:
    """Return the directory of the container's own POSIX message queues, if it has such."""
    if "ipc" not in program.confine["namespaces"]:
        return []

    with closed_after(os.open(f"/proc/{runner_pid}/ns/ipc", os.O_RDONLY)) as namespace:
        linux_calls.setns(namespace, linux_calls.CLONE_NEWIPC)
    try:
        return [linux_calls.new_mount("mqueue", {}, linux_calls.MOUNT_ATTR_RDONLY | linux_calls.MOUNT_ATTR_NOEXEC)]
    except OSError as error:
        if error.errno != errno.ENODEV:
            raise
        return []


def _find_own_cgroup(other: str) -> str:
    """Return the cgroup.procs of this process, given the directory of any other cgroup."""
    top = other
    while not os.path.ismount(top):
        top = os.path.dirname(top)

    directory = top + cgroup_members.place_of(os.getpid())
    if os.getpid() not in cgroup_members.pids_in(directory, depth=0):
        raise SpawnError("spawn", f"the launcher is not in the cgroup {directory}")
    return f"{directory}/cgroup.procs"
