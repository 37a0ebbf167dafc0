"""The cluster's hosts as Slurm's nodes. The attributes `partition` and `features` are lists with commas, and `gpu` is
the type of the GPUs."""

import math
import re
from collections.abc import Iterable, Mapping
from typing import Any, NamedTuple

from mesos_actor.protocol.messages.quotas import DEFAULT_PARTITION
lazy from mesos_actor.protocol.rows.hosts import HostRow, PoolRow

MAIN = DEFAULT_PARTITION
"""The partition of the hosts that name none, and the default."""


class Host(NamedTuple):
    """One host of the cluster as a Slurm node. `state` is `idle`, `mixed`, `allocated`, `draining`, `drained` or
    `down`.
    """

    name: str
    state: str
    cpus: int
    mem_mib: int
    gpus: int
    used_cpus: int
    used_mib: int
    attributes: Mapping[str, str]
    disk_mib: int = 0
    gres: Mapping[str, int] = {}
    """Its generic resources other than GPUs: the custom resources that are numbers."""
    used_gres: Mapping[str, int] = {}
    used_gpus: int = 0
    reason: str = ""
    """Why it takes no jobs, and since when."""
    reason_since_s: int = 0
    alike: int = 1
    """The hosts with the same size and attributes for which this one stands, itself included."""
    address: str = ""
    """Where its agent listens."""

    @property
    def partitions(self) -> list[str]:
        """The partitions that the host is in."""
        return self.attributes.get("partition", MAIN).split(",")


def hosts_of(agents: Iterable[HostRow]) -> list[Host]:
    """Return the hosts in the rows of the query `agents`, in the natural order of their names."""
    hosts = [_host(row) for row in agents if row["state"] != "gone"]
    return sorted(hosts, key=lambda host: natural(host.name))


def kinds_of(rows: Iterable[Any]) -> list[Host]:
    """Return one host for each row of the query `agents/kinds`. Only their sizes and attributes hold for all."""
    return [_host(row)._replace(alike=row["count"]) for row in rows]


def count_hosts(hosts: Iterable[Host]) -> int:
    """Return the number of hosts for which these stand."""
    return sum(host.alike for host in hosts)


def hosts_to_come(pools: Iterable[PoolRow]) -> list[Host]:
    """Return the hosts that pools could add, as idle ones. Or `sbatch` would refuse a job for an empty pool."""
    hosts = []
    for pool in (pool for pool in pools if not pool["removed"]):
        cpus, mem_mib, gpus = (int(sum_over_roles(pool["resources"], name)) for name in ("cpus", "mem", "gpus"))
        joined = sum(host["state"] not in ("starting", "stopping") for host in pool["hosts"])
        disk_mib = int(sum_over_roles(pool["resources"], "disk"))
        host = Host("", "idle", cpus, mem_mib, gpus, 0, 0, pool["attributes"], disk_mib, _gres_of(pool["resources"]))
        hosts += [host._replace(name=f"{pool['name']}-new{number}") for number in range(pool["max"] - joined)]
    return hosts


def natural(name: str) -> str:
    """Return the key that sorts `n2` before `n10`."""
    return re.sub(r"\d+", lambda digits: digits[0].zfill(20), name)


def _host(row: HostRow) -> Host:
    total = row.get("resources", {})
    used = row.get("used", {})
    cpus = int(sum_over_roles(total, "cpus"))
    used_cpus = min(cpus, math.ceil(sum_over_roles(used, "cpus")))  # Slurm knows only whole CPUs
    reason, since_us = _reason(row)

    return Host(
        name=row["hostname"],
        state=_node_state(row, cpus, used_cpus),
        cpus=cpus,
        mem_mib=int(sum_over_roles(total, "mem")),
        gpus=int(sum_over_roles(total, "gpus")),
        used_cpus=used_cpus,
        used_mib=int(sum_over_roles(used, "mem")),
        attributes=row["attributes"],
        disk_mib=int(sum_over_roles(total, "disk")),
        gres=_gres_of(total),
        used_gres=_gres_of(used),
        used_gpus=int(sum_over_roles(used, "gpus")),
        reason=reason,
        reason_since_s=since_us // 1_000_000,
        address=row.get("address", ""),
    )


def _reason(row: HostRow) -> tuple[str, int]:
    cordon = row["cordon"]
    if cordon:
        return cordon.get("reason") or row["mode"] or "cordoned", cordon["since_us"]
    if row["mode"] == "down":
        return "Maintenance", 0
    if row["state"] != "active":
        return "Not responding", row.get("since_us", 0)

    for condition in row.get("conditions", ()):
        if condition["blocks_launches"]:
            return condition["text"], condition["since_us"]
    return "", 0


def _gres_of(amounts: Mapping[str, Any]) -> dict[str, int]:
    numbers = {key: amount for key, amount in amounts.items() if isinstance(amount, int | float)}
    names = {re.split(r"[(\[{<]", key)[0] for key in numbers} - {"cpus", "mem", "disk", "gpus"}
    return {name: int(sum_over_roles(numbers, name)) for name in sorted(names)}


def sum_over_roles(amounts: Mapping[str, Any], resource: str) -> float:
    """Add up `cpus`, `cpus(eng)` and so on."""
    return float(sum(amount for key, amount in amounts.items() if key.partition("(")[0] == resource))


def _node_state(row: HostRow, cpus: int, used_cpus: int) -> str:
    if row["state"] != "active" or row["mode"] == "down":
        return "down"
    reason, _ = _reason(row)
    if reason:
        return "draining" if row.get("tasks") else "drained"
    if not used_cpus:
        return "idle"
    if used_cpus < cpus:
        return "mixed"
    return "allocated"


def partitions_of(hosts: Iterable[Host]) -> list[str]:
    """Return the partitions, the default first."""
    names = {name for host in hosts for name in host.partitions} or {MAIN}
    return sorted(names, key=lambda name: (name != MAIN, name))
