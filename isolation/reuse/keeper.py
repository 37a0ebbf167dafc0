"""The privileged process of a reused container, which gives it each task's directories, streams and cgroup.

It takes requests only from the launcher: what the runner sends is never interpreted.
"""

# ruff: noqa: PTH120
import errno
import os
import socket

from mesos_actor.isolation.confinement.namespaces import close_from
from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher import cgroup_members
from mesos_actor.isolation.launcher.process_tree import children_of
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.launcher.spawn import OUTPUT_FLAGS, enter_cgroup, identity_of
from mesos_actor.isolation.reuse.forking import refusing
from mesos_actor.isolation.reuse.task_mounts import ImageMounts, PrivateMounts, TaskMounts
from mesos_actor.isolation.reuse.terms import MAX_REQUEST_BYTES, has_mount_namespace, has_pid_namespace, unpack_request
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.runtime.system import syscalls as linux_calls

_DIRECTORY = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW


def serve(first: Program, parked: str, child_pid: int, launcher: socket.socket, runner: socket.socket) -> None:
    """Prepare the container for each of the launcher's requests, and pass that on to the runner. `child_pid` is that
    of the runner or of its waiter."""
    with refusing(launcher):
        linux_calls.set_name("mesos-keeper")
        _await(runner)
        keeper = _Keeper(first, parked, child_pid, runner)

    # Descriptors are given lowest first, so with this all that a request opens can be closed by one call.
    last_kept = max(map(int, os.listdir("/proc/self/fd")))  # noqa: PTH208
    while os.dup(0) < last_kept:
        pass

    while request := launcher.recv(MAX_REQUEST_BYTES):
        with refusing(launcher):
            keeper.begin_task(request)
        if not keeper.finish_task():
            return
        close_from(last_kept + 1)


class _Keeper:
    """The keeper's state for one reused container. Every method raises OSError or SpawnError."""

    def __init__(self, first: Program, parked: str, child_pid: int, runner: socket.socket) -> None:
        self._runner = runner
        self._runner_is_init = has_pid_namespace(first)
        self._runner_pid = children_of(child_pid)[0] if self._runner_is_init else child_pid
        self._owner = first.confine.get("user") or identity_of(first)
        self._own_cgroup = _find_own_cgroup(first.cgroup_directory) if first.cgroup else ""

        self._mounts: TaskMounts | None = None
        if "overlay" in first.confine:
            self._mounts = ImageMounts(self._runner_pid, first, parked)
        elif "hidden" in first.confine:
            self._mounts = PrivateMounts(self._runner_pid, first)
        elif has_mount_namespace(first):
            self._mounts = TaskMounts(self._runner_pid)
        socket.send_fds(runner, [b"."], _open_message_queues(first, self._runner_pid))

    def begin_task(self, request: bytes) -> None:
        program = unpack_request(request)
        if self._mounts is not None:
            self._mounts.attach(program)
        streams = self._create_streams(program)
        if program.cgroup:
            enter_cgroup(program.cgroup, self._runner_pid)
        socket.send_fds(self._runner, [request], streams)

    def _create_streams(self, program: Program) -> list[int]:
        """Create the files of the task's streams. They are opened with our rights and given away, so they must be new
        files.
        """
        sandbox = os.open(program.cwd, _DIRECTORY)
        flags = OUTPUT_FLAGS | os.O_EXCL
        streams = [os.open(name, flags, 0o644, dir_fd=sandbox) for name in (program.out, program.err)]
        if self._owner is not None:
            for stream in streams:
                os.fchown(stream, self._owner[0], self._owner[1])
        return streams

    def finish_task(self) -> bool:
        """Release the runner from its task when it asks, and clean up. Returns whether another task may follow."""
        if self._own_cgroup or self._runner_is_init:
            _await(self._runner)
            if self._mounts is not None and not self._mounts.take_back():
                return False
            if self._own_cgroup:
                enter_cgroup(self._own_cgroup, self._runner_pid)
            self._runner.send(b".")

        if self._mounts is not None:
            _await(self._runner)  # it has reported the exit, so nobody waits for the kernel's slow unmounting
            self._mounts.detach()
        return True


def _await(runner: socket.socket) -> None:
    if not runner.recv(1):
        raise ConnectionError("the runner has ended")


def _open_message_queues(program: Program, runner_pid: int) -> list[int]:
    """Return the directory of the container's own POSIX message queues, if it has such."""
    if "ipc" not in program.confine.get("namespaces", ()):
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
