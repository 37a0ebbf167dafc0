"""Confines the runner process of a reused container like its tasks, but without any task's own directories, which the
keeper mounts.
"""

# ruff: noqa: PTH101, PTH102, PTH103, PTH116, PTH120
import os
from typing import Any

from mesos_actor.isolation.confinement import entry
from mesos_actor.isolation.launcher import spawn
from mesos_actor.isolation.launcher.cgroup_members import CGROUP_MOUNT, UNSHARE_CAPABILITY
from mesos_actor.isolation.launcher.program import Program
from mesos_actor.isolation.reuse.init import Init
from mesos_actor.isolation.reuse.terms import own_paths, shared_volumes
from mesos_actor.runtime.system import syscalls as linux_calls


def enter(first: Program, parked: str, init: Init | None) -> None:
    """Make the container. An image's writable layer is created in `parked`. Raises OSError or SpawnError."""
    identity = spawn.identity_of(first)
    if not first.confine:
        if identity is not None:
            _become_user(*identity)
        return

    fields = first.confine | {"cwd": "/"}
    if identity is not None:
        user_id, group_id, name = identity
        fields.setdefault("user", [user_id, group_id, os.getgrouplist(name, group_id)])
    if "hidden" in fields:
        _omit_own_paths(fields, own_paths(first))
    if "overlay" in fields:
        _use_own_layer(fields, parked)
        _omit_volumes(fields)
    elif "volumes" in fields:
        fields["volumes"] = shared_volumes(fields)
    if "cgroup" in fields.get("namespaces", ()):
        _omit_cgroup(fields)
    entry.enter(fields, pid_namespace=init)


def _become_user(user_id: int, group_id: int, name: str) -> None:
    os.initgroups(name, group_id)
    os.setresgid(group_id, group_id, group_id)
    os.setresuid(user_id, user_id, 0)  # the saved id keeps tracers out until the next step
    linux_calls.prctl(linux_calls.PR_SET_DUMPABLE, 0)
    os.setresuid(user_id, user_id, user_id)


def _omit_own_paths(fields: dict[str, Any], own: list[str]) -> None:
    fields["mount_points"] = [os.path.dirname(path) for path in own]
    for name in ("kept", "read_only_paths"):
        fields[name] = [path for path in fields.get(name, ()) if path not in own]

    if "own_temporary" in fields:  # the host's must not show between two tasks either
        _, directories, kept = fields.pop("own_temporary")
        hidden = []
        for path in directories:
            found = os.stat(path)
            hidden.append([path, found.st_dev, found.st_ino])
        fields["hidden_temporary"] = [hidden, [path for path in kept if path not in own]]


def _use_own_layer(fields: dict[str, Any], parked: str) -> None:
    store, options = fields["overlay"]
    upper = f"{parked}/upper"
    work = f"{parked}/work"
    os.makedirs(parked, 0o700)
    os.mkdir(upper)
    os.mkdir(work)

    prepared = os.stat(options["upperdir"])
    os.chown(upper, prepared.st_uid, prepared.st_gid)
    os.chmod(upper, prepared.st_mode)
    fields["overlay"] = [store, options | {"upperdir": upper, "workdir": work}]


def _omit_volumes(fields: dict[str, Any]) -> None:
    parents = [os.path.dirname(volume["target"]) for volume in fields.pop("volumes")]
    fields["directories"] = [*fields.get("directories", ()), *parents]
    fields["read_only"] = False  # until the keeper has made the mount points
    fields["output_pipes"] = False  # each task gets them from the runner


def _omit_cgroup(fields: dict[str, Any]) -> None:
    fields["namespaces"] = [kind for kind in fields["namespaces"] if kind != "cgroup"]
    fields["retained"] = UNSHARE_CAPABILITY
    if "overlay" not in fields:  # the host's cgroups must not show between two tasks either
        fields["masked"] = [CGROUP_MOUNT, *fields.get("masked", ())]
