"""Slurm's command `sinfo`, which lists the partitions and their nodes."""

import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from mesos_actor.features.slurm import hostlist
from mesos_actor.features.slurm.hosts import Host, partitions_of
from mesos_actor.features.slurm.known_options.fields import SINFO_CONSTANTS
from mesos_actor.features.slurm.known_options.queries import SINFO
from mesos_actor.features.slurm.options import Options
from mesos_actor.features.slurm.shell import cluster
from mesos_actor.features.slurm.shell.commands import SLURM_VERSION
from mesos_actor.features.slurm.shell.formats import NULL, Field, Format, constant_field, date, duration
from mesos_actor.protocol.errors import InvalidInput

OPTIONS = SINFO
"""The options that `sinfo` takes."""
NO_RESERVATIONS = "No reservations in the system"
SHORT_STATES = {"mixed": "mix", "allocated": "alloc", "draining": "drng", "drained": "drain"}
"""Slurm's short forms of the states of nodes."""
BUSY = ("mixed", "allocated", "draining")
"""The states in which a node counts as allocated."""
FREE = ("idle",)
"""The states in which a node counts as idle."""
_ABSENT_STATES = """cloud completing fail future maint npc perfctrs planned power_down powered_down powering_down
    powering_up reboot reboot^ reboot_issued reboot_requested reserved resv unknown"""
STATE_FILTERS: dict[str, tuple[str, ...]] = {
    "allocated": ("allocated", "mixed"),
    "down": ("down",),
    "drain": ("draining", "drained"),
    "drained": ("drained",),
    "draining": ("draining",),
    "drng": ("draining",),
    "idle": ("idle",),
    "mixed": ("mixed",),
    "no_respond": ("down",),
    **dict.fromkeys(_ABSENT_STATES.split(), ()),
}
"""What `--states` can name, and the states of the hosts that it then lists."""


class NodeGroup(NamedTuple):
    """One line of `sinfo`: the hosts of one partition that agree in all columns but those that add up."""

    partition: str
    is_default: bool
    hosts: list[Host]
    times: cluster.PartitionTimes


def gres(host: Host) -> str:
    """Return a host's generic resources, such as `gpu:2` or `gpu:a100:2,fpga:1`."""
    return _describe_gres(host, {"gpu": host.gpus, **host.gres})


def _describe_gres(host: Host, amounts: Mapping[str, int]) -> str:
    names = ["gpu", *host.gres] if host.gpus else list(host.gres)
    items = []
    for name in names:
        parts = [name, host.attributes.get(name), str(amounts.get(name, 0))]
        items.append(":".join(filter(None, parts)))
    return ",".join(items) or NULL


def _marked_partition(group: NodeGroup) -> str:
    if group.is_default:
        return f"{group.partition}*"
    return group.partition


def _node_counts(group: NodeGroup) -> str:
    busy = sum(host.state in BUSY for host in group.hosts)
    free = sum(host.state in FREE for host in group.hosts)
    total = len(group.hosts)
    return f"{busy}/{free}/{total - busy - free}/{total}"


def _cpu_counts(group: NodeGroup) -> str:
    used = sum(host.used_cpus for host in group.hosts)
    total = sum(host.cpus for host in group.hosts)
    free = sum(host.cpus - host.used_cpus for host in group.hosts if host.state in ("idle", "mixed"))
    return f"{used}/{free}/{total - used - free}/{total}"


def _format_time(seconds: int, if_none: str) -> str:
    return duration(seconds, is_short=True) if seconds else if_none


def _host_field(letter: str, names: str, header: str, value: Callable[[Host], object]) -> Field[NodeGroup]:
    return Field(letter, names, header, lambda group: value(group.hosts[0]))


SUMMED_FIELDS = [
    Field[NodeGroup]("N", "NodeList", "NODELIST", lambda group: hostlist.compress(host.name for host in group.hosts)),
    Field[NodeGroup]("D", "Nodes", "NODES", lambda group: len(group.hosts)),
    Field[NodeGroup]("F", "NodeAIOT", "NODES(A/I/O/T)", _node_counts),
    Field[NodeGroup]("A", "NodeAI", "NODES(A/I)", lambda group: _node_counts(group).rsplit("/", 2)[0]),
    Field[NodeGroup]("C", "CPUsState", "CPUS(A/I/O/T)", _cpu_counts),
]
"""The columns that add up the hosts of a line, and so do not separate lines."""
FIELDS = [
    *SUMMED_FIELDS,
    Field[NodeGroup]("P", "Partition", "PARTITION", _marked_partition),
    Field[NodeGroup]("R", "PartitionName", "PARTITION", lambda group: group.partition),
    Field[NodeGroup]("a", "Available", "AVAIL", lambda _: "up"),
    Field[NodeGroup]("l", "Time", "TIMELIMIT", lambda group: _format_time(group.times.max_s, "infinite")),
    Field[NodeGroup]("L", "DefaultTime", "DEFAULTTIME", lambda group: _format_time(group.times.default_s, "n/a")),
    Field[NodeGroup]("p", "PriorityTier", "PRIO_TIER", lambda _: 1),
    _host_field("n", "NodeHost", "HOSTNAMES", lambda host: host.name),
    _host_field("t", "StateCompact", "STATE", lambda host: SHORT_STATES.get(host.state, host.state)),
    _host_field("T", "StateLong", "STATE", lambda host: host.state),
    _host_field("c", "CPUs", "CPUS", lambda host: host.cpus),
    _host_field("m", "Memory", "MEMORY", lambda host: host.mem_mib),
    _host_field("e", "FreeMem", "FREE_MEM", lambda host: host.mem_mib - host.used_mib),
    _host_field("", "AllocMem", "ALLOCMEM", lambda host: host.used_mib),
    _host_field("E", "Reason", "REASON", lambda host: host.reason or "none"),
    _host_field("H", "TimeStamp", "TIMESTAMP", lambda host: date(host.reason_since_s)),
    _host_field("G", "Gres", "GRES", gres),
    _host_field("f", "Features", "AVAIL_FEATURES", lambda host: host.attributes.get("features", NULL)),
    _host_field("b", "features_act", "ACTIVE_FEATURES", lambda host: host.attributes.get("features", NULL)),
    _host_field(
        "", "GresUsed", "GRES_USED", lambda host: _describe_gres(host, {"gpu": host.used_gpus, **host.used_gres})
    ),
    _host_field("d", "Disk", "TMP_DISK", lambda host: host.disk_mib),
    _host_field("o", "NodeAddr", "NODE_ADDR", lambda host: host.name),
    _host_field("", "StateComplete", "STATECOMPLETE", lambda host: host.state),
    _host_field("v", "Version", "VERSION", lambda _: SLURM_VERSION),
    # Slurm too counts each CPU as a socket if it is told only their number.
    _host_field("X", "Sockets", "SOCKETS", lambda host: host.cpus),
    _host_field("z", "SocketCoreThread", "S:C:T", lambda host: f"{host.cpus}:1:1"),
    *map(constant_field, SINFO_CONSTANTS),
]
"""The columns that a format of `sinfo` can name."""


def _default_format(options: Options, hosts: list[Host]) -> str:
    """Return the format for these options. The columns of names are as wide as the longest."""
    name_width = max([9, *(len(host.name) for host in hosts)])
    partition_width = max([9, *(len(f"{name}*") for name in partitions_of(hosts))])

    if "list-reasons" in options:
        return "%20E %12U %19H %6t %N" if "long" in options else "%20E %9u %19H %N"
    if "Node" in options and "long" in options:
        return f"%{name_width}N %.6D %.{partition_width}P %.11T %.4c %.6m %f"
    if "Node" in options:
        return f"%{name_width}N %.6D %.{partition_width}P %6t"
    if "summarize" in options:
        return f"%{partition_width}P %.5a %.10l %.16F %N"
    if "long" in options:
        return f"%{partition_width}P %.5a %.10l %.6D %.11T %N"
    return f"%{partition_width}P %.5a %.10l %.6D %.6t %N"


def _read_states(text: str) -> set[str]:
    """Return the states that a value of `--states` selects. The beginning of a name will do. Raises InvalidInput."""
    if text.lower() == "all":
        text = ",".join(STATE_FILTERS)

    states: set[str] = set()
    for prefix in text.lower().split(","):
        names = [name for name in STATE_FILTERS if name.startswith(prefix)]
        if not names or not prefix:
            raise InvalidInput(f'Bad state string: "{prefix}"; give some of idle,mixed,allocated,drain,down')
        states.update(STATE_FILTERS[names[0]])
    return states


def _filter_hosts(hosts: list[Host], options: Options) -> list[Host]:
    names = set(hostlist.expand(options.get("nodes", "")))
    if names:
        hosts = [host for host in hosts if host.name in names]
    if "states" in options:
        states = _read_states(options["states"])
        hosts = [host for host in hosts if host.state in states]
    if "list-reasons" in options:
        hosts = [host for host in hosts if host.reason]
    if "dead" in options:
        hosts = [host for host in hosts if host.state == "down"]
    if "responding" in options:
        hosts = [host for host in hosts if host.state != "down"]
    return hosts


def _group_hosts(
    hosts: list[Host], times: dict[str, cluster.PartitionTimes], table: Format[NodeGroup], options: Options
) -> list[NodeGroup]:
    """Return a group for each line. Hosts share one if its columns do not tell them apart."""
    partitions = partitions_of(hosts)
    default_partition = partitions[0]
    if "partition" in options:
        partitions = [name for name in partitions if name in options["partition"].split(",")]
    hosts = _filter_hosts(hosts, options)
    key_fields = [column.field for column in table.columns if column.field not in SUMMED_FIELDS]

    groups: dict[tuple[object, ...], NodeGroup] = {}
    for partition in partitions:
        own_times = times.get(partition, cluster.PartitionTimes())
        for host in hosts:
            if partition not in host.partitions:
                continue

            alone = NodeGroup(partition, is_default=partition == default_partition, hosts=[host], times=own_times)
            key = tuple(field.value(alone) for field in key_fields)
            if "Node" in options:
                key += (partition, host.name)

            # Without a column for partitions, a host that is in two of them comes to the same group twice.
            group = groups.setdefault(key, alone)
            if host not in group.hosts:
                group.hosts.append(host)
    return list(groups.values())


def main(options: Options, words: list[str]) -> None:
    """List the partitions and their nodes."""
    cluster.refuse_words(words)
    if "reservation" in options:
        print(NO_RESERVATIONS)
        return

    hosts, times = cluster.connection().ask(cluster.read_partitions)
    table = Format(FIELDS, options, _default_format(options, hosts))
    groups = _group_hosts(hosts, times, table, options)
    if "Node" in options:
        options.setdefault("sort", "N")

    has_header = "noheader" not in options
    if has_header and "long" in options:
        print(time.strftime("%a %b %d %H:%M:%S %Y"))
    table.print(table.sorted(groups, options.get("sort", "")), has_header)
