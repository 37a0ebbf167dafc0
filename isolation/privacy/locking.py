"""Locks a container's mounts together, so that what they cover stays covered after the container has ended.

When a mount namespace ends, the kernel takes its mounts apart, unless they are locked. A directory's descriptor that a
task has passed to another would then lead to what was hidden. Mounts are locked when they are copied to a namespace of
another user namespace (mount_namespaces(7), "Restrictions"). Standard library only.
"""

import array  # noqa: F401 - `socket` would import it late, when its file may be hidden
import errno
import os
import socket
from typing import NoReturn

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.process_tree import read
from mesos_actor.isolation.spawn_errors import step
from mesos_actor.runtime.system import syscalls as linux_calls


def lock_mounts() -> None:
    """Move to a locked copy of our mount namespace, and to its root directory. Does nothing on a host that forbids
    user namespaces even to the agent. Raises SpawnError."""
    with step("lock the container's mounts"):
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                child = os.fork()  # no process can return from a user namespace
                if child == 0:
                    _send_copy(theirs)
            descriptors = socket.recv_fds(ours, 1, 1)[1]
        code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

        if descriptors:
            with closed_after(descriptors[0]) as copy:
                linux_calls.setns(copy, linux_calls.CLONE_NEWNS)
            linux_calls.unshare(linux_calls.CLONE_NEWNS)  # every process of our user has all rights over that copy
        elif not _is_forbidden_by_host(code):
            number = code if code > 0 else errno.EINTR
            raise OSError(number, os.strerror(number))


def _send_copy(parent: socket.socket) -> NoReturn:
    """Send a copy of the mount namespace, or exit with the errno."""
    code = 0
    try:
        linux_calls.prctl(linux_calls.PR_SET_DUMPABLE, 0)  # this is a copy of the launcher's memory
        linux_calls.unshare(linux_calls.CLONE_NEWUSER | linux_calls.CLONE_NEWNS)
        socket.send_fds(parent, [b"."], [os.open("/proc/self/ns/mnt", os.O_RDONLY)])
    except OSError as error:
        code = error.errno or errno.EIO
    finally:
        os._exit(code)


def _is_forbidden_by_host(number: int) -> bool:
    """Whether the error means that the host forbids user namespaces. False for an error that a task can cause, for
    example by using up the namespaces.
    """
    if number == errno.ENOSPC:
        return int(read("/proc/sys/user/max_user_namespaces")) == 0
    return number in (errno.EPERM, errno.EACCES, errno.EINVAL)
