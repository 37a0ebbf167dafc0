"""Counts how many workers the cluster can hold, which is the meaning of `n_jobs=-1`."""

from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from mesos_actor import Resources
from mesos_actor.features.calls.shell.executor import WORKER_MEM_MB
from mesos_actor.features.jobs.shell.roles import ask_role
from mesos_actor.protocol.resources.text import milli_of
from mesos_actor.protocol.rows.hosts import HostRow
from mesos_actor.runtime.connection import Connection

QUERY_TIMEOUT_S = 30.0


def cluster_capacity(options: Mapping[str, Any]) -> int:
    """Ask the master for the number of workers that fit. `options` are the arguments of a `ClusterExecutor`.

    Raises Unavailable if no master answers.
    """
    cluster = Connection(
        options.get("masters"), options.get("key_dir"), options.get("insecure", False), QUERY_TIMEOUT_S
    )
    with ThreadPoolExecutor(1) as thread:  # the caller may have a running event loop, as in Jupyter
        agents = thread.submit(cluster.query, "agents").result()
        role = thread.submit(cluster.ask, lambda client: ask_role(client, options.get("role", "*"))).result()
    mem_mb = milli_of("mem", options["mem"], sized=True) / 1_000
    share = Resources.of(cpus=options["cpus"], mem=round(mem_mb + WORKER_MEM_MB / options.get("slots", 1), 3))
    return capacity(agents, share, role)


def capacity(agents: Iterable[HostRow], share: Resources, role: str) -> int:
    """Return how often `share` fits into what `role` may use of the agents that take tasks, whether used now or not."""
    count = 0
    for agent in agents:
        if agent["state"] == "active" and agent["mode"] in ("", "scheduled"):
            text = ";".join(f"{name}:{amount}" for name, amount in agent["resources"].items())
            usable = Resources.parse(text).for_role(role)
            count += min(usable.scalar(name) // amount for name, amount in share.scalars().items())
    return count
