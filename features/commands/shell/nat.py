"""Warns of a NAT that would block the connections that jobs make by themselves, which the masters cannot relay."""

from collections.abc import Iterator, Sequence
from typing import Literal

from mesos_actor.protocol.errors import MesosActorError
from mesos_actor.protocol.ids import host_of
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.logs import Log
from mesos_actor.transport.routing.own_host import is_ip, is_own
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow

type Listening = Literal["program", "jobs", "both"]
MAX_NAMED = 3
"""The most hosts that a warning about a NAT names."""


def obstacles(listening: Listening, framework: JobRow, agents: Sequence[HostRow]) -> Iterator[str]:
    """Yield a sentence for each listening side that the leader sees under another address than its own."""
    name = framework["name"]
    origin = framework.get("origin")
    if listening != "jobs" and origin and not is_own(origin):
        yield (
            f"the workers of {name} must connect to this host, which seems to be behind NAT (the cluster sees it as "
            f"{origin}); use a VPN, or start this program in the cluster with: mesos-actor run --credential"
        )
    hidden = [agent["hostname"] for agent in agents if agent.get("origin") and is_ip(host_of(agent["address"]))]
    if listening != "program" and hidden:
        yield (
            f"the tasks of {name} must accept connections, but these hosts seem to be behind NAT: "
            f"{', '.join(hidden[:MAX_NAMED])}; avoid them with a constraint such as hostname!={hidden[0]}"
        )


def warn(cluster: Connection, framework_id: str, listening: Listening, log: Log) -> None:
    """Ask the leader, and log the obstacles. Blocks."""
    try:
        for framework in cluster.query("frameworks", {"framework_id": framework_id}):
            for text in obstacles(listening, framework, cluster.query("agents")):
                log.event("warning", "nat", {"text": text})
    except MesosActorError as error:
        log.event("info", "nat_unknown", {"text": str(error)})
