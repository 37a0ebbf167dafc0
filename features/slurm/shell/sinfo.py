"""`sinfo`."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import NamedTuple

from .. import hostlist
from ..hosts import Host, partitions_of
from ..options import Options
from . import cluster
from .formats import NULL, Field, Format

OPTIONS = """all|a clusters|M= exact|e Format|O= format|o= local long|l Node|N noconvert noheader|h nodes|n=
    partition|p= responding|r sort|S= states|t= summarize|s"""
SHORT_STATES = {"mixed": "mix", "allocated": "alloc", "draining": "drng", "drained": "drain"}
BUSY = ("mixed", "allocated", "draining")
FREE = ("idle",)


class Line(NamedTuple):
    """Hosts of one partition that agree in all columns but those that add up."""

    partition: str
    is_default: bool
    hosts: list[Host]


def gres(host: Host) -> str:
    """`gpu:2` or `gpu:a100:2`."""
    return ":".join(filter(None, ("gpu", host.attributes.get("gpu"), str(host.gpus)))) if host.gpus else NULL


def _node_counts(line: Line) -> str:
    busy, free = (sum(one.state in states for one in line.hosts) for states in (BUSY, FREE))
    return f"{busy}/{free}/{len(line.hosts) - busy - free}/{len(line.hosts)}"


def _cpu_counts(line: Line) -> str:
    used = sum(one.used_cpus for one in line.hosts)
    total = sum(one.cpus for one in line.hosts)
    free = sum(one.cpus - one.used_cpus for one in line.hosts if one.state in ("idle", "mixed"))
    return f"{used}/{free}/{total - used - free}/{total}"


def _of_host(letter: str, names: str, header: str, value: Callable[[Host], object]) -> Field[Line]:
    return Field(letter, names, header, lambda line: value(line.hosts[0]))


SUMS = [
    Field[Line]("N", "NodeList", "NODELIST", lambda line: hostlist.compress(one.name for one in line.hosts)),
    Field[Line]("D", "Nodes", "NODES", lambda line: len(line.hosts)),
    Field[Line]("F", "NodeAIOT", "NODES(A/I/O/T)", _node_counts),
    Field[Line]("A", "NodeAI", "NODES(A/I)", lambda line: _node_counts(line).rsplit("/", 2)[0]),
    Field[Line]("C", "CPUsState", "CPUS(A/I/O/T)", _cpu_counts),
]
FIELDS = [
    *SUMS,
    Field[Line]("P", "Partition", "PARTITION", lambda line: line.partition + "*" * line.is_default),
    Field[Line]("R", "PartitionName", "PARTITION", lambda line: line.partition),
    Field[Line]("a", "Available", "AVAIL", lambda _: "up"),
    Field[Line]("l", "Time", "TIMELIMIT", lambda _: "infinite"),
    Field[Line]("L", "DefaultTime", "DEFAULTTIME", lambda _: "n/a"),
    Field[Line]("p", "PriorityTier", "PRIO_TIER", lambda _: 1),
    _of_host("n", "NodeHost", "HOSTNAMES", lambda one: one.name),
    _of_host("t", "StateCompact", "STATE", lambda one: SHORT_STATES.get(one.state, one.state)),
    _of_host("T", "StateLong", "STATE", lambda one: one.state),
    _of_host("c", "CPUs", "CPUS", lambda one: one.cpus),
    _of_host("m", "Memory", "MEMORY", lambda one: one.mem_mib),
    _of_host("e", "FreeMem", "FREE_MEM", lambda one: one.mem_mib - one.used_mib),
    _of_host("", "AllocMem", "ALLOCMEM", lambda one: one.used_mib),
    _of_host("G", "Gres", "GRES", gres),
    _of_host("f", "Features", "AVAIL_FEATURES", lambda one: one.attributes.get("features", NULL)),
]


def _default_format(options: Options, hosts: list[Host]) -> str:
    """The columns of names are as wide as the longest."""
    names = max([9, *(len(one.name) for one in hosts)])
    partitions = max([9, *(len(name) + 1 for name in partitions_of(hosts))])
    if "Node" in options:
        return f"%{names}N %.6D %.{partitions}P " + ("%.11T %.4c %.6m %f" if "long" in options else "%6t")
    if "summarize" in options:
        return f"%{partitions}P %.5a %.10l %.16F %N"
    return f"%{partitions}P %.5a %.10l %.6D {'%.11T' if 'long' in options else '%.6t'} %N"


def main(options: Options, words: list[str]) -> None:
    """List the partitions and their nodes."""
    cluster.refuse_words(words)
    hosts = cluster.connection().ask(cluster.read_hosts)
    shown = Format(FIELDS, options, _default_format(options, hosts))
    known = partitions_of(hosts)
    names = hostlist.expand(options.get("nodes", ""))
    states = options.get("states", "").lower().split(",")
    hosts = [one for one in hosts if one.name in (names or [one.name]) and any(map(one.state.startswith, states))]
    hosts = [one for one in hosts if one.state != "down" or "responding" not in options]
    lines: dict[object, Line] = {}
    for partition in (name for name in known if name in options.get("partition", name).split(",")):
        for host in (one for one in hosts if partition in one.partitions):
            alone = Line(partition, partition == known[0], [host])
            key = (*(field.value(alone) for _, field, _ in shown.columns if field not in SUMS),)
            key += (partition, host.name) if "Node" in options else ()
            line = lines.setdefault(key, alone)
            line.hosts.extend([host] * (host not in line.hosts))
    if "long" in options and "noheader" not in options:
        print(time.strftime("%a %b %d %H:%M:%S %Y"))
    order = options.get("sort", "N" if "Node" in options else "")
    shown.print(shown.sorted(lines.values(), order), "noheader" not in options)
