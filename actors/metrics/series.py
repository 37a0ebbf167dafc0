"""Prometheus series: their families, histograms, and the keys under which their values travel between processes."""

import json
import re
from bisect import bisect_left
from collections.abc import Iterable, Mapping
from itertools import accumulate
from typing import Literal, NamedTuple

from mesos_actor.protocol.resources.bundle import MILLI, Resources

PREFIX = "mesos_actor_"
"""The prefix of the names of all our Prometheus metrics."""
type Metrics = dict[str, float]
"""Values by name. A name is one of Apache Mesos, or a result of `series`."""
BUCKETS_S = (0.0001, 0.00025, 0.001, 0.0025, 0.01, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0, 30.0, 120.0)
"""The upper bounds of the histograms' buckets."""
SUFFIXES = {"gauge": ("",), "counter": ("_total",), "histogram": ("_bucket", "_count", "_sum")}
"""For each kind of metric, the suffixes of its series' names."""
UNITS = {"mem": 1 << 20, "disk": 1 << 20}
"""Bytes in one unit of these resources."""
_ESCAPES = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n"})
_LABEL = re.compile(r'(\w+)=("(?:[^"\\]|\\.)*")')


class Family(NamedTuple):
    """A metric family. Its name, the key in the tables below, has neither PREFIX nor a counter's `_total`."""

    kind: Literal["gauge", "counter", "histogram"]
    labels: tuple[str, ...]
    help: str


OF_PROCESSES = {
    "process_cpu_seconds": Family(
        "counter", ("process",), "CPU time of the master, gateway, agent or launcher, without its children."
    ),
    "process_resident_memory_bytes": Family("gauge", ("process",), "Resident memory."),
    "process_open_fds": Family("gauge", ("process",), "Open file descriptors."),
    "process_max_fds": Family("gauge", ("process",), "The limit on open file descriptors."),
    "process_start_time_seconds": Family("gauge", ("process",), "When the process started, in seconds since 1970."),
    "queued_messages": Family("gauge", ("process",), "Messages that wait for the process's actors."),
    "dropped_messages": Family("counter", ("process",), "Messages dropped for a full inbox or an unknown receiver."),
    "slow_handlers": Family("counter", ("process",), "Handlers that blocked the process for more than 0.1 s."),
    "log_events": Family("counter", ("process", "level", "event"), "Warnings and errors, also those not printed."),
}
"""The metric families that describe a process."""
OF_MASTERS = {
    "master_is_leader": Family("gauge", (), "1 if this master leads."),
    "master_has_leader": Family("gauge", (), "1 if this master's gateway is connected to a leader."),
}
"""The metric families that every master reports."""
OF_LEADER = {
    "problems": Family("gauge", ("severity",), "Problems that need a person."),
    "problem_info": Family(
        "gauge",
        ("kind", "severity", "role", "subject", "title", "text", "remedy", "command"),
        "1 for each of the first 100 problems, in the words of `mesos-actor status`. Only those of jobs have a role.",
    ),
    "agents": Family("gauge", ("state",), "Agents by state."),
    "agent_conditions": Family("gauge", ("kind",), "Agents that have a condition of this kind."),
    "frameworks": Family("gauge", ("state",), "Frameworks by state."),
    "resource_capacity": Family("gauge", ("resource",), "Scalar resources of reachable agents; mem and disk in bytes."),
    "resource_allocated": Family("gauge", ("role", "resource"), "Resources that tasks and executors hold."),
    "resource_offered": Family("gauge", ("role", "resource"), "Resources in unanswered offers."),
    "quota_guarantee": Family("gauge", ("role", "resource"), "What a role's quota guarantees."),
    "quota_limit": Family("gauge", ("role", "resource"), "The most that a role may consume."),
    "quota_consumed": Family("gauge", ("role", "resource"), "What a role with a quota and those below it consume."),
    "role_dominant_share_ratio": Family("gauge", ("role",), "The role's dominant share, by which offers are ordered."),
    "unmet_demand_tasks": Family(
        "gauge", ("role", "shape", "constraints"), "Waiting tasks that more hosts would start, for 200 shapes."
    ),
    "unmet_demand_resources": Family("gauge", ("role", "resource"), "What all those tasks need together."),
    "pool_hosts": Family("gauge", ("pool", "state"), "A pool's hosts that are starting, running or stopping."),
    "pool_max_hosts": Family("gauge", ("pool",), "The most hosts that a pool may have."),
    "pool_host_seconds": Family("gauge", ("pool",), "The time of all hosts that a pool has had."),
    "tasks": Family("gauge", ("role", "state"), "Tasks that have not ended."),
    "tasks_ended": Family("counter", ("role", "state"), "Tasks that ended while the gateway followed a leader."),
    "task_start_duration_seconds": Family("histogram", (), "Time from a task's launch until it runs."),
    "allocator_run_duration_seconds": Family("histogram", (), "Duration of the allocator's runs."),
    "allocator_wait_duration_seconds": Family("histogram", (), "Time from the request for a run until its start."),
    "allocator_offer_filters": Family("gauge", ("role",), "Active filters of declined offers."),
    "offers": Family("counter", ("outcome",), "Offers that were sent, accepted, declined or rescinded."),
    "registry_term": Family("gauge", (), "The Raft term, which increases with every election."),
    "registry_commit_index": Family("gauge", (), "The index of the newest committed log entry."),
    "registry_log_bytes": Family("gauge", (), "Size of the leader's log."),
    "registry_size_bytes": Family("gauge", (), "Size of all records, at the latest write of this term."),
    "registry_pending_operations": Family("gauge", (), "Writes that wait for their commit."),
    "registry_commit_duration_seconds": Family("histogram", (), "Time from a proposal until its commit."),
    "registry_follower_lag_entries": Family("gauge", ("master",), "Log entries that a follower lacks."),
    "registry_follower_silence_seconds": Family("gauge", ("master",), "Time since a follower last answered."),
    "registry_sync_seconds": Family("gauge", ("master",), "The shortest of a master's last five sampled syncs."),
    "host_sync_seconds": Family(
        "gauge", ("host",), "The shortest of an agent's last three sampled writes, if one took 0.25 s. For 100 hosts."
    ),
    "history_size_bytes": Family("gauge", (), "Size of the leader's history."),
    "history_unreplicated_writes": Family("gauge", (), "Reports of agents that a majority has not stored yet."),
}
"""The metric families that only the leader reports."""
OF_AGENTS = {
    "agent_registered": Family("gauge", (), "1 if the agent is registered with a leader."),
    "agent_condition": Family("gauge", ("kind",), "1 for each condition of the agent."),
    "agent_resource_capacity": Family("gauge", ("resource",), "The agent's scalar resources; mem and disk in bytes."),
    "agent_resource_allocated": Family("gauge", ("resource",), "Resources that tasks and executors hold."),
    "agent_tasks": Family("gauge", ("state",), "Tasks that have not ended."),
    "agent_unacknowledged_updates": Family("gauge", (), "Status updates that wait for their framework."),
    "agent_history_unconfirmed_tasks": Family("gauge", (), "Ended tasks that the masters have not stored yet."),
    "agent_history_dropped_tasks": Family("counter", (), "Ended tasks of which only the usage was kept."),
    "launcher_running": Family("gauge", (), "1 if the launcher's process exists. An idle launcher exits."),
    "launcher_containers": Family("gauge", ("state",), "Containers that are starting or running."),
    "launcher_launch_errors": Family("counter", (), "Containers that could not be started."),
}
"""The metric families that every agent reports."""
FAMILIES = OF_PROCESSES | OF_MASTERS | OF_LEADER | OF_AGENTS
"""All metric families, by name."""


_FAMILY_OF = {PREFIX + name + suffix: name for name, family in FAMILIES.items() for suffix in SUFFIXES[family.kind]}


def series(family: str, *values: str) -> str:
    """Return `name{label="value",…}` for a gauge or counter. `values` are in the order of the family's labels."""
    kind, labels, _ = FAMILIES[family]
    pairs = ",".join(f'{label}="{value.translate(_ESCAPES)}"' for label, value in zip(labels, values, strict=True))
    return PREFIX + family + SUFFIXES[kind][0] + (pairs and f"{{{pairs}}}")


def resource_series(family: str, bundles: Iterable[tuple[tuple[str, ...], Resources]]) -> Metrics:
    """Sum the scalar resources of `(label values, resources)` pairs. The resource's name is the last label."""
    return amount_series(family, scalar_sums(bundles))


def scalar_sums(bundles: Iterable[tuple[tuple[str, ...], Resources]]) -> dict[tuple[str, ...], int]:
    """Return the thousandths of each scalar resource by the pairs' label values and the resource's name."""
    milli: dict[tuple[str, ...], int] = {}
    for values, bundle in bundles:
        for entry in bundle.entries:
            if entry.scalar:
                key = (*values, entry.kind_name)
                milli[key] = milli.get(key, 0) + entry.scalar
    return milli


def amount_series(family: str, milli: dict[tuple[str, ...], int]) -> Metrics:
    """Return the series for a result of `scalar_sums`."""
    return {
        series(family, *key): amount * UNITS.get(key[-1].removesuffix("_revocable"), 1) / MILLI
        for key, amount in milli.items()
    }


class Histogram:
    """A Prometheus histogram of durations, with the buckets BUCKETS_S."""

    def __init__(self) -> None:
        self._counts = [0] * (len(BUCKETS_S) + 1)
        self._sum_s = 0.0

    def add(self, duration_s: float) -> None:
        self._counts[bisect_left(BUCKETS_S, duration_s)] += 1
        self._sum_s += duration_s

    def series(self, family: str) -> Metrics:
        """Return the cumulative buckets, the count and the sum."""
        name = PREFIX + family
        bounds = (*map(str, BUCKETS_S), "+Inf")
        found = {
            f'{name}_bucket{{le="{le}"}}': float(n) for le, n in zip(bounds, accumulate(self._counts), strict=True)
        }
        return found | {f"{name}_count": float(sum(self._counts)), f"{name}_sum": self._sum_s}


def mesos_named(metrics: Mapping[str, float]) -> Metrics:
    """Return the metrics that have Apache Mesos' names, sorted by name."""
    return dict(sorted(pair for pair in metrics.items() if not pair[0].startswith(PREFIX)))


class Series(NamedTuple):
    """The parsed key of a Prometheus series, as `series` or `Histogram.series` has made it."""

    family: str
    name: str
    labels: dict[str, str]


def parse_series(key: str) -> Series | None:
    """Return the parts of a key of `Metrics`; None for a name of Mesos, or a family that only a newer peer knows."""
    name, _, label_text = key.partition("{")
    if name not in _FAMILY_OF:
        return None
    labels = {label: json.loads(quoted, strict=False) for label, quoted in _LABEL.findall(label_text)}
    return Series(_FAMILY_OF[name], name, labels)
