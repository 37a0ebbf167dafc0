"""Finds the agent's subtree of the cgroup v2 hierarchy, and reports unmet requirements with their fixes.

An agent may create child cgroups if its cgroup is *delegated* to it: it is root on a system without systemd, runs in a
systemd unit or scope with `Delegate=yes`, or owns (chown) the directory given by `--cgroup-root`. This module only
reads; `cgroup.make_tree` makes the changes.

Kernel document: Documentation/admin-guide/cgroup-v2.rst, "Delegation". systemd: docs/CGROUP_DELEGATION.md.
"""

import contextlib
import os
from collections.abc import Iterable
from pathlib import Path

import msgspec

from mesos_actor.isolation.mount_table import unescape

SELF = "mesos-actor-self"
"""The cgroup for the agent's own processes, a sibling of the tree: a cgroup with processes cannot enable controllers
for its children. `DelegateSubgroup=` should use this name."""

NEEDED = ("cpu", "memory", "pids")
"""The controllers required for isolation. Others are needed only by tasks that request them."""

MAX_MOUNTS = 100_000
"""The most lines of mountinfo that are searched for cgroup mounts."""

_UNIFIED = (
    "boot with systemd.unified_cgroup_hierarchy=1 on the kernel's command line (the default since Debian 11, "
    "Ubuntu 21.10, Fedora 31), or use --isolation process"
)
_BY_HAND = (
    "start the agent as root, or from `systemd-run --user --scope -p Delegate=yes`, or in a unit with Delegate=yes, "
    "or hand a cgroup over with chown and name it by --cgroup-root"
)

_READ_ONLY = "mount it writable; in a container: with a cgroup namespace of its own and a writable /sys/fs/cgroup"


class Missing(msgspec.Struct, frozen=True):
    """A requirement for cgroups that the host does not meet, and its fix, worded as two halves of a sentence."""

    what: str
    fix: str

    def __str__(self) -> str:
        return f"{self.what}: {self.fix}"


class CgroupSupport(msgspec.Struct, frozen=True):
    """A report on whether the agent can use cgroups on this host, as `find` returns it. `own` is the directory of the
    agent's subtree, empty if none was found. `missing` is empty if the subtree is usable. `controllers` can be enabled
    for its children.
    """

    own: str = ""
    controllers: tuple[str, ...] = ()
    missing: tuple[Missing, ...] = ()


def find(root: str = "", needed: Iterable[str] = NEEDED, proc: str = "/proc", run: str = "/run") -> CgroupSupport:
    """Inspect the agent's subtree: `root` if given, else the cgroup of this process. Never raises.

    `proc` and `run` let tests replace /proc and /run.
    """
    try:
        unified, first = _mounts(Path(proc))
        if not unified:
            return CgroupSupport(
                missing=(Missing("this host has no cgroup v2" if not first else _hybrid(first), _UNIFIED),)
            )
        own = root.rstrip("/") or _own(Path(proc), unified)
    except (OSError, ValueError) as error:
        return CgroupSupport(missing=(Missing(f"cannot read {proc}: {error}", "mount proc there"),))
    if not own:
        what = "this process is in a cgroup outside of its cgroup namespace or mount"
        return CgroupSupport(missing=(Missing(what, "name a directory of the mounted tree by --cgroup-root"),))
    return _checked(own, tuple(needed), first, run)


def cgroup_of(pid: int) -> str:
    """Return the directory of a process's cgroup; empty if no mounted v2 hierarchy has it. Raises OSError."""
    proc = Path("/proc")
    return _own(proc, _mounts(proc)[0], str(pid))


def is_top(directory: str) -> bool:
    """Whether this is the root of the hierarchy, which may have both processes and enabled controllers."""
    return not Path(directory, "cgroup.type").exists()


def _mounts(proc: Path) -> tuple[list[tuple[str, str]], list[str]]:
    """The v2 mounts as (root, mount point), and the controllers bound to v1 mounts."""
    unified: list[tuple[str, str]] = []
    first: list[str] = []
    for line in (proc / "self/mountinfo").read_text(errors="surrogateescape").splitlines()[:MAX_MOUNTS]:
        fields, _, rest = line.partition(" - ")
        kind, _, options = rest.partition(" ")
        parts = fields.split()
        if kind == "cgroup2" and len(parts) > 4:
            unified.append((unescape(parts[3]), unescape(parts[4])))
        elif kind == "cgroup":
            first += options.split()[-1].split(",")
    return unified, sorted({name for name in first if name in (*NEEDED, "cpuset", "blkio", "devices", "freezer")})


def _own(proc: Path, unified: list[tuple[str, str]], process: str = "self") -> str:
    for line in (proc / process / "cgroup").read_text(errors="surrogateescape").splitlines():
        if not line.startswith("0::"):
            continue
        path = line[3:].removesuffix(" (deleted)")
        for mounted, where in unified:
            inside = path if mounted == "/" else path.removeprefix(mounted)
            if "/.." in path or (mounted != "/" and path != mounted and not path.startswith(mounted + "/")):
                continue
            own = where.rstrip("/") + inside.rstrip("/")
            return os.path.dirname(own) if os.path.basename(own) == SELF else own  # noqa: PTH119, PTH120
    return ""


def _hybrid(first: list[str]) -> str:
    return f"this host's controllers {', '.join(first)} are on cgroup v1, and isolation needs v2"


def _checked(own: str, needed: tuple[str, ...], first: list[str], run: str) -> CgroupSupport:
    try:
        available = tuple(Path(own, "cgroup.controllers").read_text().split())
    except OSError as error:
        what = f"{own} is not a cgroup of v2 that can be read ({error.strerror})"
        return CgroupSupport(own, missing=(Missing(what, "name a cgroup below /sys/fs/cgroup by --cgroup-root"),))
    missing: list[Missing] = []
    absent = [name for name in needed if name not in available]
    held = [name for name in absent if name in first]
    if held:
        missing.append(Missing(_hybrid(held), _UNIFIED))
    elif absent:
        missing.append(Missing(f"controllers {', '.join(absent)} are not available in {own}", _enable(absent, needed)))
    undelegated = _undelegated(own, run)
    if undelegated is not None:
        missing.append(undelegated)
    refused = [name for name in ("", "cgroup.procs", "cgroup.subtree_control") if not _may_write(own, name)]
    if refused:
        what = f"{own}/{refused[0]} cannot be written by user {os.geteuid()}".replace("/ ", " ")
        missing.append(Missing(what, _BY_HAND if os.geteuid() else _READ_ONLY))
    if not is_top(own):
        missing += _of_inner(own)
    return CgroupSupport(own, available, tuple(missing))


def _enable(absent: list[str], needed: tuple[str, ...]) -> str:
    listed = " ".join(needed)
    if os.geteuid() == 0:
        return (
            f"write {' '.join('+' + name for name in absent)} to cgroup.subtree_control of each cgroup above it, or "
            f"start it in a systemd unit with Delegate={listed}"
        )
    return (
        f"as root: `systemctl edit user@.service`, add the lines [Service] and Delegate={listed}, log in again; then "
        "`systemd-run --user --scope -p Delegate=yes`"
    )


def _may_write(own: str, name: str) -> bool:
    path = f"{own}/{name}".rstrip("/")
    return os.access(path, os.W_OK | (0 if name else os.X_OK), effective_ids=True)


def _undelegated(own: str, run: str) -> Missing | None:
    """Check for the extended attribute with which systemd marks delegated cgroups (since 244 for root, 251 for all
    users). systemd may rearrange undelegated cgroups at any time."""
    unit = os.path.basename(own)  # noqa: PTH119
    if not Path(run, "systemd/system").is_dir() or not unit.endswith((".service", ".scope", ".slice")):
        return None
    for name in ("user.delegate", "trusted.delegate"):
        with contextlib.suppress(OSError):
            if os.getxattr(own, name) == b"1":
                return None
    fix = (
        f"in the unit: Delegate=yes (and DelegateSubgroup={SELF} where systemd is 254 or newer); by hand: `systemd-run "
        f"{'' if os.geteuid() == 0 else '--user '}--scope -p Delegate=yes`"
    )
    return Missing(f"systemd has not delegated {own}", fix)


def _of_inner(own: str) -> list[Missing]:
    """The unmet requirements of a non-root cgroup."""
    missing = []
    kind = Path(own, "cgroup.type").read_text().strip()
    if kind not in ("domain", "domain threaded"):
        what = f"{own} is a {kind!r} cgroup, which cannot hold containers"
        missing.append(Missing(what, "name a cgroup of type 'domain' by --cgroup-root"))
    if not Path(own, "cgroup.kill").exists():
        what = "this kernel has no cgroup.kill"
        missing.append(Missing(what, "use Linux 5.14 or newer, or --isolation process"))
    return missing
