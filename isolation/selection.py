"""Selects an agent's isolation mode from its configuration and the host's capabilities, and finds what the host lacks.

The default is `cgroups`. If the host lacks support, a cluster agent refuses to start and lists the unmet requirements,
because users would otherwise rely on unenforced limits. A one-host cluster and an ordinary user's agent fall back to
`process`, and warn.
"""

import os
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Literal

import msgspec

from mesos_actor.isolation.cgroups.host import Missing, find
from mesos_actor.isolation.disk.quota import allocates_ahead, why_no_quotas
from mesos_actor.isolation.network.rules import SOURCE_PORTS
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resources


def unenforced(
    work_dir: Path, resources: Resources, isolation: str, containerizers: Collection[str]
) -> tuple[str, ...]:
    """Return the names of the unmet requirements of an agent that offers `resources`. Raises OSError."""
    disks = {work_dir, *(Path(entry.details.root) for entry in resources if entry.details and entry.details.root)}
    lacking = {
        "root": os.geteuid() != 0,
        "cgroups": isolation != "cgroups",
        "project-quotas": any(map(why_no_quotas, disks)),
        "xfs-allocsize": any(map(allocates_ahead, disks)),
        "source-ports": bool(ranges.intersect(resources.ranges("ports"), (SOURCE_PORTS,))),
        "docker": "docker" in containerizers,
    }
    return tuple(name for name, is_lacking in lacking.items() if is_lacking)


NOT_APART = "tasks are not kept apart: no limits or filters without cgroup v2; see: mesos-actor start --check"
"""The warning of an agent that falls back to the isolation mode `process`."""

Isolation = Literal["cgroups", "process"]


class Choice(msgspec.Struct, frozen=True):
    """The selected isolation mode, and a short `warning` with its `cause`, which may be empty."""

    name: Isolation
    warning: str = ""
    cause: str = ""

    def require_confinement(self) -> None:
        """Raise ConfigError unless this isolation can confine tasks."""
        if self.name == "process":
            raise ConfigError(
                "confine_all: the isolation 'process' confines no task; use --isolation cgroups, or omit --confine-all"
            )


def choose(asked: Isolation | None, *, may_fall_back: bool, missing: Sequence[Missing]) -> Choice:
    """Select the isolation mode. `asked`: the configured mode, if any. `may_fall_back`: without `asked`, a host
    without cgroups only gets a warning. `missing`: the unmet requirements from cgroups.host.find.

    Raises ConfigError listing the unmet requirements and their fixes.
    """
    if asked == "process":
        return Choice("process")
    if not missing:
        return Choice("cgroups")
    what = "; ".join(str(entry) for entry in missing)
    if asked is None and may_fall_back:
        return Choice("process", NOT_APART, what)
    fix = (
        ""
        if "--isolation process" in what
        else "; or start the agent with --isolation process, which enforces no limits"
    )
    raise ConfigError(f"isolation: cgroups cannot be used on this host: {what}{fix}")


def possible_here() -> Choice:
    """For programs that start local clusters: `cgroups` if supported, else `process` with the reason."""
    return choose(None, may_fall_back=True, missing=find().missing)
