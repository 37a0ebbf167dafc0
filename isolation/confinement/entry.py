"""Confines the launcher's child between fork and exec.

The child calls `enter` after joining its cgroup and opening the standard streams, just before the program is looked up
and executed. From then on, paths resolve inside the container. The user and rlimits are set here too, because the order
matters. Import this module before the fork: loading ctypes takes longer than all of `enter`.

Fields, all optional, built by plan.fields_of:

    namespaces       namespaces to create: user, mount, pid, ipc, uts, net, cgroup
    joined           kind -> path of an existing namespace to join
    uid_map, gid_map [[inside, outside, 1]] for a new user namespace; outside are our own ids
    id_mapping       a team's user namespace (user_namespace.py): uid_map, gid_map, its owner, the host's [uid, gid] of
                     its root (empty without an image), and group_entries to append to /etc/group
    hostname         for a new uts namespace
    loopback         true: bring up lo in a new network namespace
    root             host directory that becomes /; by default the host's root is kept
    overlay          [store, options]: an overlay that becomes / instead; its paths are relative to store
    directories      directories to create in the container's own root if missing
    read_only        true: / is read-only
    proc, sys, dev   true: fresh /proc, /sys (read-only), minimal /dev
    shm_bytes        the size of /dev/shm in a minimal /dev
    devices          [[path, "c" or "b", major, minor, mode]...]: extra nodes for a minimal /dev, not for the host's
    volumes          [{source, within, target, read_only, opened_as}...], mounted in this order. opened_as is like user
                     One volume may have an id_mapping, with which it is mounted. The agent's own volumes have a
                     version, and a container is reused while that stays the same (pipeline/own_view.py)
                     With follows_host, a volume shows what the host mounts below it later
    driver_mounts    like volumes, and mounted before them
    hooks            with a root: {bundle: an empty directory, programs: [{path, args, env, timeout_s}...]} (hooks.py)
    warning          a line for the command's standard error
    masked           paths to hide; missing ones are skipped
    read_only_paths  paths to make read-only
    hidden, kept     directories to cover, and those in them that stay (privacy/hiding.py)
    own_memory       with hidden: a directory to replace with an empty, writable file system in memory
    own_temporary    [sandbox, {directory: name in the sandbox}, kept paths]: a private /tmp on disk
    hidepid          with proc: it shows only the processes that the command may trace
    landlock         "required" or "optional": enter a Landlock domain
    cwd              working directory in the container; never created
    stop_signal      with a pid namespace: the signal that the command gets when the waiter gets SIGTERM
    no_init          with a pid namespace: the command is process 1
    output_pipes     with a pid namespace: standard output and error are pipes, which the waiter copies to the files
    rlimits          name -> [soft, hard]; -1: unlimited
    user             [uid, gid, [group...]] on the host; with uid_map, in the container
    bounding         the capability bounding set, as a bit mask
    effective        the command's capabilities, regardless of its user and of no_new_privs
    no_new_privs     true
    seccomp          BPF program
    terminal         true: the standard streams become a pseudo-terminal (terminal.py); set by pipeline/preparation.py

And for a runner, by reuse/shared_view.py:

    mount_points     with hidden: empty directories to create in what is covered
    hidden_temporary [hidden, kept] once more, in place of own_temporary
    retained         capabilities that stay permitted until an exec

Standard library only. A failed step raises SpawnError; nothing is skipped silently. An unknown field also raises it,
because the launcher may be older than the agent.
"""

import os
from collections.abc import Callable
from typing import Any

from mesos_actor.isolation.confinement import mounts, namespaces, privileges, terminal, user_namespace
from mesos_actor.isolation.inside import ROOT_LINKS, closed_after, open_inside
from mesos_actor.isolation.privacy import hiding
from mesos_actor.isolation.privacy.locking import lock_mounts
from mesos_actor.isolation.spawn_errors import SpawnError, step
from mesos_actor.runtime.system.syscalls import RESOLVE_NO_XDEV, processor_error

KNOWN = frozenset(
    (
        *("namespaces", "joined", "uid_map", "gid_map", "hostname", "loopback"),
        *("driver_mounts", "hooks", "warning"),
        *("root", "overlay", "read_only", "proc", "sys", "dev", "devices", "volumes"),
        *("rlimits", "user", "bounding", "effective", "no_new_privs", "seccomp", "terminal"),
        *("hidden", "kept", "own_memory", "own_temporary", "hidepid", "landlock"),
        *("masked", "read_only_paths", "cwd", "directories", "stop_signal"),
        *("id_mapping", "shm_bytes", "output_pipes", "no_init"),
        *("mount_points", "hidden_temporary", "retained"),
    )
)
"""The fields of a confinement that this launcher can apply."""
_DIRECTORY = os.O_PATH | os.O_DIRECTORY


def enter(
    fields: dict[str, Any],
    when_mounted: Callable[[], object] = lambda: None,
    pid_namespace: namespaces.PidNamespace | None = None,
    sandbox: str = "",
) -> Callable[[int, int], object]:
    """Confine this process according to `fields`. With a pid namespace, returns in a grandchild, while the calling
    process waits and exits with the command's status. Changes the working directory. Raises SpawnError.
    `when_mounted` is called before the privileges are dropped. `pid_namespace` replaces the usual one.
    `sandbox` is the path in the container at which its init leaves warnings.

    Returns the function that takes the place of `os.dup2` for redirecting standard output or error.
    """
    unknown = sorted(fields.keys() - KNOWN)
    if unknown:
        text = f"this launcher is older than its agent and cannot do {', '.join(unknown)}: restart it when it is idle"
        raise SpawnError("spawn", text)
    if problem := processor_error():
        raise SpawnError("spawn", f"this host cannot confine a command: {problem}")
    if "warning" in fields:
        with step("write to the task's standard error"):
            os.write(2, f"mesos-actor: {fields['warning']}\n".encode())

    launcher = os.getppid()
    if fields.get("terminal"):
        terminal.start_relay(forwards_sigterm="stop_signal" in fields)
    kinds = fields.get("namespaces", ())
    team_namespace = user_namespace.create(fields["id_mapping"]) if "id_mapping" in fields else None
    volume_namespace = mounts.create_volume_namespace(fields)
    maps = {"uid": fields.get("uid_map", []), "gid": fields.get("gid_map", [])}
    # The top of a cgroup namespace is the present cgroup, which without an image `when_mounted` may still change.
    late_kinds = ["cgroup"] if "cgroup" in kinds and not fields.get("sys") else []
    namespaces.enter([kind for kind in kinds if kind not in late_kinds], fields.get("joined", {}), maps)

    if "pid" in kinds:
        user_id = fields["user"][0] if fields.get("user") else None
        pid_namespace = pid_namespace or namespaces.PidNamespace(fields.get("stop_signal", 0), sandbox, user_id)
        pid_namespace.become_init(launcher, pipes_output=bool(fields.get("output_pipes")))
    _set_up_namespaces(fields, team_namespace, volume_namespace)
    when_mounted()
    namespaces.enter(late_kinds, {}, {})
    if pid_namespace is not None and fields.get("no_init"):
        pid_namespace.announce_command()
    elif pid_namespace is not None:
        pid_namespace.become_command(lambda: privileges.reduce_init(fields))
    if fields.get("terminal"):
        terminal.take_control()

    cwd = fields.get("cwd", "")
    is_entered = not cwd or _enter_with_our_rights(cwd, fields)
    privileges.reduce(fields, team_namespace)
    if fields.get("no_init"):
        namespaces.die_with_waiter()  # the change of user has cleared that
    if not is_entered:
        change_directory_inside(cwd)
    return pid_namespace.redirect if pid_namespace else os.dup2


def _enter_with_our_rights(cwd: str, fields: dict[str, Any]) -> bool:
    """As in Docker, an image's user need not be able to reach the working directory. On the host's files the user must
    be, and root may be refused there. Returns False if the directory must be entered as the user."""
    change_directory_inside("/")
    if not (fields.get("root") or fields.get("overlay")):
        return False

    has_members_volume = any("opened_as" in volume for volume in fields.get("volumes", ()))
    try:
        change_directory_inside(cwd, RESOLVE_NO_XDEV if has_members_volume else 0)
    except SpawnError:
        return False  # the attempt as the user reports the error
    return True


def _set_up_namespaces(fields: dict[str, Any], team_namespace: int | None, volume_namespace: int | None) -> None:
    if fields.get("hostname"):
        namespaces.set_hostname(fields["hostname"])
    if fields.get("loopback"):
        namespaces.loopback_up()
    if fields.get("loopback") or "net" in fields.get("joined", ()):
        namespaces.allow_low_ports()

    if "mount" in fields.get("namespaces", ()):
        mounts.mount_all(fields, team_namespace, volume_namespace)
    if "hidden" in fields:
        hiding.hide(fields["hidden"], fields["kept"], fields.get("own_memory", ""), fields.get("mount_points", ()))
    if "hidden_temporary" in fields:
        hidden, kept = fields["hidden_temporary"]
        hiding.hide(hidden, kept, mount_points=fields["mount_points"])
    if "own_temporary" in fields:
        hiding.replace_temporary(*fields["own_temporary"])
    if "hidden" in fields or "own_temporary" in fields:
        hiding.close_directories()
        lock_mounts()


def change_directory_inside(path: str, resolve: int = 0) -> None:
    """Follows no link of /proc: those lead out of the root and to what is hidden. `resolve` has further flags of
    openat2(2). Raises SpawnError."""
    with (
        step(f"enter the working directory {path!r} in the container", "sandbox"),
        closed_after(os.open("/", _DIRECTORY)) as root,
        closed_after(open_inside(root, path, _DIRECTORY, ROOT_LINKS | resolve)) as directory,
    ):
        os.fchdir(directory)
