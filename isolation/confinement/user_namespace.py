"""Creates the user namespace of a team's task in the launcher's child, and shows an image's layers with its ids.

The host's root makes all other namespaces and the mounts, and the command joins this one last. So its capabilities
apply to files and processes with the team's ids, but not to its network or its mounts.

Standard library only. Kernel documents: user_namespaces(7), Documentation/filesystems/idmappings.rst.
"""

import errno
import os
import signal
import socket
import sys
from collections.abc import Iterable
from typing import Any, NoReturn

from mesos_actor.isolation.inside import closed_after
from mesos_actor.isolation.launcher.cgroup_members import write_file
from mesos_actor.isolation.spawn_errors import SpawnError
from mesos_actor.runtime.system import syscalls as linux_calls

_FIRST_OWNER_ID = (1 << 32) - (1 << 16)
_OWNER_COUNT = 1 << 15
"""These ids lie above all ranges of id_ranges.py, and below -1 and NFS's anonymous user."""


def mirror_mapping(user_id: int) -> dict[str, Any]:
    """Return the `id_mapping` for a task without an image, in which users and groups have the same ids as on the host.

    The owner of a namespace may become any user in it, here even root. So the owner is an id that no process has. That
    id differs between users, because the kernel charges the owner for inotify watches and the like.
    """
    same_ids = [[0, 0, _FIRST_OWNER_ID]]
    owner = _FIRST_OWNER_ID + user_id % _OWNER_COUNT
    return {"owner": owner, "uid_map": same_ids, "gid_map": same_ids, "root": [], "group_entries": ""}


def create(mapping: dict[str, Any]) -> int:
    """Return a descriptor of a new user namespace. `mapping` is `id_mapping` of entry.py. Raises SpawnError."""
    try:
        return _create(mapping)
    except OSError as error:
        raise SpawnError(
            "spawn",
            f"a team's task needs a user namespace, which this host refuses ({error.strerror}): its operator must "
            "raise the sysctl user.max_user_namespaces, and run the agent as the host's real root",
        ) from None


def _create(mapping: dict[str, Any]) -> int:
    # Only a process can create a namespace, and only one outside it can map more than one id.
    ours, theirs = socket.socketpair()
    with ours, theirs:
        holder = os.fork()
        if holder == 0:
            ours.close()
            _hold(mapping["owner"], theirs)

        try:
            theirs.close()
            answer = ours.recv(1)
            number = answer[0] if answer else errno.ESRCH
            if number:
                raise OSError(number, os.strerror(number))

            for name in ("uid_map", "gid_map"):
                lines = "".join(f"{inside} {outside} {size}\n" for inside, outside, size in mapping[name])
                write_file(f"/proc/{holder}/{name}", lines.encode())
            return os.open(f"/proc/{holder}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
        finally:
            os.kill(holder, signal.SIGKILL)
            os.waitpid(holder, 0)


def _hold(owner: int, parent: socket.socket) -> NoReturn:
    """Create the namespace, send the errno or 0, and wait."""
    try:
        # The kernel charges a namespace's inotify watches, signals and the like to its creator. Root's must stay free.
        linux_calls.prctl(linux_calls.PR_SET_SECUREBITS, linux_calls.SECBIT_NO_SETUID_FIXUP)
        os.seteuid(owner)
        linux_calls.prctl(linux_calls.PR_SET_DUMPABLE, 0)  # this is a copy of the launcher's memory
        linux_calls.unshare(linux_calls.CLONE_NEWUSER)
        parent.send(b"\0")
        parent.recv(1)
    except OSError as error:
        parent.send(bytes([error.errno or errno.EINVAL]))
    finally:
        os._exit(0)


def map_layers(layers: Iterable[str], namespace: int) -> None:
    """Cover each directory with an idmapped mount of itself: before Linux 6.15, overlayfs takes no detached mounts.
    The caller must be in its own mount namespace, from which no mount propagates. Raises OSError."""
    for path in layers:
        with (
            closed_after(os.open(path, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)) as layer,
            closed_after(linux_calls.clone_mount(layer)) as mount,
        ):
            linux_calls.map_mount_ids(mount, namespace)
            linux_calls.attach_mount(mount, layer)


def probe() -> None:
    """A program: mount an overlay of the directories in `sys.argv` with mapped ids, and print why that fails."""
    layers = sys.argv[1:]
    try:
        namespace = _create({"owner": 0, "uid_map": [[0, 1, 1]], "gid_map": [[0, 1, 1]]})
        linux_calls.unshare(linux_calls.CLONE_NEWNS)
        linux_calls.set_propagation(linux_calls.MS_PRIVATE)
        map_layers(layers, namespace)
        linux_calls.new_mount("overlay", {"lowerdir": ":".join(layers)}, linux_calls.MOUNT_ATTR_RDONLY)
    except OSError as error:
        print(error.strerror)
