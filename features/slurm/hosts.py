"""The cluster's hosts as Slurm's nodes. The attributes `partition` and `features` are lists with commas, and `gpu` is
the type of the GPUs."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

MAIN = "main"
"""The partition of the hosts that name none, and the default."""


class Host(NamedTuple):
    """One host. `state` is `idle`, `mixed`, `allocated`, `draining`, `drained` or `down`."""

    name: str
    state: str
    cpus: int
    mem_mib: int
    gpus: int
    used_cpus: int
    used_mib: int
    attributes: Mapping[str, str]

    @property
    def partitions(self) -> list[str]:
        """The partitions that it is in."""
        return self.attributes.get("partition", MAIN).split(",")


def hosts_of(agents: Iterable[Mapping[str, Any]]) -> list[Host]:
    """Return the hosts in the rows of the query `agents`, in the natural order of their names."""
    hosts = [_host(row) for row in agents if row["state"] != "gone"]
    return sorted(hosts, key=lambda host: natural(host.name))


def natural(name: str) -> str:
    """Return the key that sorts `n2` before `n10`."""
    return re.sub(r"\d+", lambda digits: digits[0].zfill(20), name)


def _host(row: Mapping[str, Any]) -> Host:
    def amount(table: str, name: str) -> float:
        return float(sum(value for key, value in row.get(table, {}).items() if key.partition("(")[0] == name))

    cpus, mem_mib, gpus = (int(amount("resources", name)) for name in ("cpus", "mem", "gpus"))
    used_cpus = min(cpus, -int(-amount("used", "cpus") // 1))
    state = "idle" if not used_cpus else "mixed" if used_cpus < cpus else "allocated"
    if row["state"] != "active" or row["mode"] == "down":
        state = "down"
    elif row["cordon"]:
        state = "draining" if row["tasks"] else "drained"
    return Host(row["hostname"], state, cpus, mem_mib, gpus, used_cpus, int(amount("used", "mem")), row["attributes"])


def partitions_of(hosts: Iterable[Host]) -> list[str]:
    """Return the partitions, the default first."""
    names = {name for host in hosts for name in host.partitions} or {MAIN}
    return sorted(names, key=lambda name: (name != MAIN, name))
