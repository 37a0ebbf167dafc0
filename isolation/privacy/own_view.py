"""Plans the /tmp, /var/tmp, /proc and cgroup tree that a team's task without an image sees. None shows another task.

The public functions take and return the fields of confinement/entry.py. `kept` are the task's own directories, and
`cgroup` is the path of its cgroup.procs, or empty. They raise OSError.
"""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import mesos_actor

from ..cgroups.tree import tree_of
from ..inside import real_path
from ..pipeline.fetch import Hidden

TEMPORARY = {"/tmp": ".tmp", "/var/tmp": ".var-tmp"}
"""Directory -> its name in the sandbox, where the task's disk limit counts it."""
_EMPTY_MOUNT_POINTS = ("/proc/sys/fs/binfmt_misc", "/proc/fs/nfsd")


def of_agents_user(confine: dict[str, Any], sandbox: str, kept: Sequence[str], cgroup: str) -> dict[str, Any]:
    """For a task of root or of the agent's user. It gets a pid namespace: `hidepid` cannot be mounted in a user
    namespace without one, and would hide the task from its own checks, which have other Landlock domains."""
    if "/sys" not in (read_only := confine.get("read_only_paths", ())):  # that user owns the files of all cgroups
        confine = confine | {"read_only_paths": [*read_only, "/sys"]}
    if not confine.get("proc") and _may_replace_proc():
        confine = confine | {"namespaces": [*confine["namespaces"], "pid"], "proc": True}
    return _with_own_files(confine, sandbox, kept, cgroup)


def of_other_user(confine: dict[str, Any], sandbox: str, kept: Sequence[str], cgroup: str) -> dict[str, Any]:
    """For a task of an ordinary user under root. It sees only that user's processes, which costs no further fork."""
    if not confine.get("proc") and _may_replace_proc():
        confine = confine | {"proc": True, "hidepid": True}
    return _with_own_files(confine, sandbox, kept, cgroup)


def _with_own_files(confine: dict[str, Any], sandbox: str, kept: Sequence[str], cgroup: str) -> dict[str, Any]:
    if cgroup:  # the others have their tasks' names; runtimes read their limits from their own
        own = Path(cgroup).parent
        hidden = [*confine["hidden"], list(Hidden.of(Path(tree_of(str(own)))))]
        confine = confine | {"hidden": hidden, "kept": [*confine["kept"], str(own)]}
    targets = [os.path.normpath(volume["target"]) for volume in confine.get("volumes", ())]
    paths = {form for path in (*kept, *targets, *_program()) for form in (path, real_path(path))}
    names = {directory: name for directory, name in _temporary().items() if directory not in targets}
    below = sorted(path for path in paths if path.startswith(tuple(f"{directory}/" for directory in names)))
    return confine | {"own_temporary": [sandbox, names, below]}


@functools.cache
def _temporary() -> dict[str, str]:
    return {os.path.realpath(path): name for path, name in TEMPORARY.items() if Path(path).is_dir()}


def _program() -> tuple[str, ...]:
    """The agent's installation, which workers and executors run. In a trial it may be below /tmp."""
    return sys.prefix, sys.base_prefix, str(Path(mesos_actor.__file__).parents[1])


@functools.cache
def _may_replace_proc() -> bool:
    """False if a container around the agent covers parts of /proc. A new one would fail, or uncover them."""
    lines = Path("/proc/self/mountinfo").read_text(errors="replace").splitlines()
    points = (line.split(" ")[4] for line in lines)
    return not any(point.startswith("/proc/") and point not in _EMPTY_MOUNT_POINTS for point in points)
