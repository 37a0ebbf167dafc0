"""The agent's tree of cgroups (v2), with one cgroup for each container.

    <own>/                         the detected or configured subtree (host.py); enables controllers for its children
    <own>/mesos-actor-self         the agent's own processes, unless <own> is the root of the hierarchy
    <own>/mesos-actor/             the tree: has no processes; every child is a container or a team
    <own>/mesos-actor/<container>  limits and processes
    <own>/mesos-actor/_team.<team> the parent of a team's containers, while it has any

Two agents on a host use different subtrees or names. The layout follows from a kernel rule: a non-root cgroup that has
processes cannot enable controllers for its children. Errors are as in cgroup.py.
"""

import contextlib
import errno
import os
import threading
from collections.abc import Collection, Iterable
from pathlib import Path
from urllib.parse import quote

from mesos_actor.isolation.cgroups.cgroup import GONE, WAIT_S, Cgroup, CgroupError, explained, failed
from mesos_actor.isolation.cgroups.files import CgroupNode
from mesos_actor.isolation.cgroups.host import NEEDED, SELF, Missing, find, is_top
from mesos_actor.isolation.cgroups.limits import Write
from mesos_actor.isolation.pipeline.paths import directory_name
from mesos_actor.protocol.errors import InvalidInput

TREE = "mesos-actor"
"""The default name of the cgroup that holds an agent's containers."""
TEAM_PREFIX = "_team."
"""The prefix of a team's cgroup name, which a container's never has (`_directory_of`)."""

OPTIONAL = ("cpuset", "io", "hugetlb")
"""The controllers that are enabled if the host has them."""
MAX_ROUNDS = 100
"""Maximum passes to move the agent's processes to their own cgroup; they may fork during a pass."""

_CONTROLLERS = frozenset(
    ("cgroup", "cpu", "cpuset", "memory", "io", "pids", "hugetlb", "rdma", "misc", "dmem", "irq", "debug")
)


class Unusable(CgroupError):
    """The error raised when the host is not set up for cgroups. `missing` lists each unmet requirement with its fix."""

    def __init__(self, missing: Collection[Missing]) -> None:
        super().__init__("; ".join(str(entry) for entry in missing))
        self.missing = tuple(missing)


class CgroupTree:
    """The agent's tree of cgroups, which creates and destroys the cgroups of containers and teams. Made by `make_tree`,
    which has also enabled `controllers` in it. Thread-safe.
    """

    def __init__(self, directory: str, controllers: tuple[str, ...]) -> None:
        self.directory = directory
        self.controllers = controllers
        #: For the name of a container's directory, its team. Entries go with `destroy`.
        self._teams: dict[str, str] = {}
        #: Held while a team's cgroup is made, gets a child, or is removed.
        self._lock = threading.Lock()

    def of(self, container_id: str) -> Cgroup:
        """The handle of a container's cgroup, whether it exists or not."""
        name = _directory_of(container_id)
        if team := self._teams.get(name):
            return Cgroup(container_id, f"{self.directory}/{TEAM_PREFIX}{team}/{name}")
        return Cgroup(container_id, f"{self.directory}/{name}")

    def of_team(self, team: str) -> Cgroup:
        """The handle of the cgroup of a `team_key`, whether it exists or not."""
        return Cgroup(team, f"{self.directory}/{TEAM_PREFIX}{team}")

    def team_of(self, container_id: str) -> str:
        """The team whose cgroup holds the container's, in the form of `team_key`; empty if none does."""
        return self._teams.get(_directory_of(container_id), "") if self._teams else ""

    def create(self, container_id: str, writes: Iterable[Write] = (), team: str = "") -> Cgroup:
        """Create a container's cgroup with the given limits; leaves nothing behind on failure. `team` is a `team_key`.
        A cgroup left by a dead agent must be destroyed first."""
        cgroup = self._add_to_team(container_id, self.of_team(team)) if team else _make(self.of(container_id))
        try:
            cgroup.apply_fresh(writes)
        except CgroupError:
            with contextlib.suppress(CgroupError):
                self.destroy(cgroup)
            raise
        return cgroup

    def _add_to_team(self, container_id: str, team: Cgroup) -> Cgroup:
        name = _directory_of(container_id)
        if (left := self.of(container_id)).exists():
            raise CgroupError(f"{left.directory} exists already: destroy it first")
        with self._lock:
            with explained(team.directory):
                Path(team.directory).mkdir(0o755, exist_ok=True)
            try:
                _enable_controllers(team.directory, self.controllers)
                cgroup = _make(Cgroup(container_id, f"{team.directory}/{name}"))
            except CgroupError:
                _remove_if_childless(team)
                raise
            self._teams[name] = team.name
        return cgroup

    def destroy(self, cgroup: Cgroup, timeout_s: float = WAIT_S) -> None:
        """As `Cgroup.destroy`, and remove its team's cgroup with the last container."""
        cgroup.destroy(timeout_s)
        if team := self.team_of(cgroup.name):
            with self._lock:
                _remove_if_childless(self.of_team(team))
                self._teams.pop(_directory_of(cgroup.name), None)

    def names(self) -> tuple[str, ...]:
        """The sorted ids of containers that have a cgroup, including those from the agent's previous run, whose teams
        it reads. A very long id appears in shortened form, which `of` also accepts."""
        with self._lock:
            children = _children(self.directory)
            found = [name for name in children if not name.startswith(TEAM_PREFIX)]
            for team in (self.of_team(name[len(TEAM_PREFIX) :]) for name in children if name.startswith(TEAM_PREFIX)):
                found += (members := _children(team.directory))
                self._teams.update(dict.fromkeys(members, team.name))
                _remove_if_childless(team)
        return tuple(sorted(name.removeprefix("_") for name in found))


def make_tree(root: str = "", name: str = TREE) -> CgroupTree:
    """Create or reuse the agent's tree in its own subtree, or in `root`. Enables the NEEDED controllers and those of
    OPTIONAL that are available.

    Raises Unusable listing all unmet requirements.
    """
    found = find(root)
    if found.missing:
        raise Unusable(found.missing)
    directory = f"{found.own}/{directory_name('name', name)}"
    # Moving a process into the tree requires write access to <own>/cgroup.procs, which delegation grants.
    with explained(directory):
        Path(directory).mkdir(exist_ok=True)
    if not Path(directory, "cgroup.kill").exists():
        raise Unusable([Missing("this kernel has no cgroup.kill", "use Linux 5.14 or newer, or --isolation process")])
    if not is_top(found.own):
        _move_own_processes(found.own)
    controllers = (*NEEDED, *(extra for extra in OPTIONAL if extra in found.controllers))
    _enable_controllers(found.own, controllers)
    _enable_controllers(directory, controllers)
    tree = CgroupTree(directory, controllers)
    tree.names()
    return tree


def team_key(team_name: str) -> str:
    """A team's name as a part of a directory's name: percent-encoded, and shortened if it is very long."""
    return directory_name("team", TEAM_PREFIX + quote(team_name, safe="")).removeprefix(TEAM_PREFIX)


def _make(cgroup: Cgroup) -> Cgroup:
    try:
        os.mkdir(cgroup.directory, 0o755)  # noqa: PTH102 - once for every task
    except FileExistsError:
        raise CgroupError(f"{cgroup.directory} exists already: destroy it first") from None
    except OSError as error:
        raise failed(cgroup.directory, "", error) from None
    return cgroup


def _children(directory: str) -> list[str]:
    with explained(directory), os.scandir(directory) as entries:
        return [entry.name for entry in entries if entry.is_dir(follow_symlinks=False)]


def _remove_if_childless(team: Cgroup) -> None:
    try:
        os.rmdir(team.directory)  # noqa: PTH106
    except OSError as error:
        if error.errno not in (errno.EBUSY, errno.ENOTEMPTY, *GONE):
            raise failed(team.directory, "", error) from None


def _move_own_processes(own: str) -> None:
    """Move the processes directly in `own` to the SELF cgroup. They may fork, so this takes up to MAX_ROUNDS passes."""
    aside = CgroupNode(f"{own}/{SELF}")
    for _ in range(MAX_ROUNDS):
        with explained(f"{own}/cgroup.procs"):
            pids = CgroupNode(own).core.procs
        if not pids:
            return
        with explained(aside.directory):
            Path(aside.directory).mkdir(exist_ok=True)
        for pid in pids:
            if pid == 0:
                what = f"{own} holds a process of another pid namespace, so its controllers cannot be handed down"
                raise Unusable([Missing(what, "start the agent in a cgroup of its own")])
            try:
                aside.core.procs = [pid]
            except ProcessLookupError:
                continue  # the process has exited
            except OSError as error:
                raise failed(f"{aside.directory}/cgroup.procs", str(pid), error) from None
    raise CgroupError(f"{own}: its processes fork faster than they can be moved to {aside.directory}")


def _enable_controllers(directory: str, controllers: Iterable[str]) -> None:
    """Enable controllers for child cgroups in one atomic write. With separate writes, cpu and pids could succeed in a
    cgroup that has processes, but its children would have to be threaded cgroups, which we cannot use."""
    node = CgroupNode(directory)
    path = f"{directory}/cgroup.subtree_control"
    with explained(path):
        enabled = node.core.subtree_controllers
    change = " ".join(f"+{name}" for name in controllers if name not in enabled)
    if not change:
        return
    try:
        node.core.subtree_control = change
    except OSError as error:
        if error.errno in (errno.EBUSY, errno.EOPNOTSUPP) and not is_top(directory):
            raise CgroupError(f"{path}: refused {change!r}, because processes are directly in {directory}") from None
        raise failed(path, change, error) from None


def tree_of(directory: str) -> str:
    """The directory of the tree that holds a container's cgroup."""
    parent = Path(directory).parent
    return str(parent.parent if parent.name.startswith(TEAM_PREFIX) else parent)


def is_cgroup_of(directory: str, container_id: str) -> bool:
    """Return whether `directory` has the name of this container's cgroup. Raises InvalidInput."""
    return directory.rpartition("/")[2] == _directory_of(container_id)


def _directory_of(container_id: str) -> str:
    """A container's directory name: its id, prefixed with `_` if it could collide with a kernel file name (as in
    systemd). Raises InvalidInput."""
    name = directory_name("container_id", container_id)
    if "\n" in name:
        raise InvalidInput(f"container_id: {container_id!r} cannot name a cgroup: it must not hold a line break")
    if name.startswith("_") or name.partition(".")[0] in _CONTROLLERS:
        return directory_name("container_id", f"_{name}")
    return name
