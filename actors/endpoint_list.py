"""A client's list of a service's endpoints, kept up to date from the master's `endpoints` query."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import msgspec

from mesos_actor.protocol.messages.values import NamedPort


class Endpoint(msgspec.Struct, frozen=True):
    """The address of one ready task."""

    task_id: str
    framework_id: str
    agent_id: str
    hostname: str
    host: str
    """The IP address, or the host name, that the task's agent advertises."""
    ports: tuple[NamedPort, ...]
    index: int | None = None
    """The number of a service's instance. None for a task of any other job."""

    def address(self, port_name: str = "") -> str | None:
        """`HOST:PORT` of the named port, or None if the task has no such port. Without a name: the address of the first
        port, or only the host if the task has no ports."""
        port = next((port for port in self.ports if port_name in ("", port.name)), None)
        if port is None:
            return None if port_name else self.host
        return f"[{self.host}]:{port.number}" if ":" in self.host else f"{self.host}:{port.number}"

    @property
    def place(self) -> str:
        """The host and all ports, as a text to compare."""
        return " ".join((self.host, *(str(port.number) for port in self.ports)))

    def facts(self) -> dict[str, Any]:
        """The endpoint's fields as variables and templates see them."""
        ports = {port.name: port.number for port in self.ports}
        first = {"port": self.ports[0].number} if self.ports else {}
        names = {"task": self.task_id, "index": self.index}
        return {"host": self.host, "address": self.address(), "ports": ports, **names, **first}


def addresses_in(place: str) -> list[str]:
    """Return the `addresses_of` an `Endpoint.place`."""
    host, *ports = place.split(" ")
    return addresses_of(host, ports)


def addresses_of(host: str, ports: Iterable[int | str]) -> list[str]:
    """Return `HOST:PORT` for each port; without ports, only the host."""
    return [f"{host}:{port}" for port in ports] or [host]


class EndpointList(msgspec.Struct, frozen=True):
    """The endpoints of one service."""

    endpoints: tuple[Endpoint, ...] = ()
    exists: bool = False
    """Whether a framework answers to the service's name."""
    recovering_agents: int = 0
    """The number of agents that have not reported their tasks to the current leader."""
    resting: frozenset[str] = frozenset()
    """The addresses at which instances that are not ready are expected back."""
    awaits_identities: bool = False
    """Whether the leader is new, and does not know `resting` yet."""
    is_withheld: bool = False
    """Whether the leader does not know the addresses of all instances yet. `endpoints` then stays as it was."""
    has_names_below: bool = False
    """Whether the name is no service's, but the end of one, as `ads` is of `web.ads`. Known only if asked for."""

    def has_lost(self, place: str) -> bool:
        """Whether no instance is at this `Endpoint.place` any more, and none is expected back there."""
        if self.awaits_identities or self.resting.issuperset(addresses_in(place)):
            return False
        return all(endpoint.place != place for endpoint in self.endpoints)

    def updated(self, rows: Sequence[Mapping[str, Any]]) -> EndpointList:
        """Return the list after a query that gave `rows`. Endpoints on recovering agents stay, so that a change of
        leader does not empty the list. So do those on agents that were lost with nearly all others."""
        start = max((at for at, row in enumerate(rows) if row["kind"] == "service"), default=None)
        if start is None:
            return EndpointList(has_names_below=any(row["kind"] == "parent" for row in rows))
        if rows[start].get("is_withheld"):
            return EndpointList(self.endpoints, exists=True, is_withheld=True)

        recovering = set(rows[start]["recovering_agents"])
        unknown = recovering.union(rows[start].get("lost_agents", ()))
        kept = [endpoint for endpoint in self.endpoints if endpoint.agent_id in unknown]
        listed = msgspec.convert(rows[start + 1 :], list[Endpoint])
        by_task = {(endpoint.framework_id, endpoint.task_id): endpoint for endpoint in (*kept, *listed)}
        return EndpointList(
            tuple(by_task[key] for key in sorted(by_task)),
            exists=True,
            recovering_agents=len(recovering),
            resting=frozenset(rows[start].get("resting", ())).union(self.resting if recovering else ()),
            awaits_identities=rows[start].get("awaits_identities", False),
        )
