"""Reads and watches the endpoints of a service. The DNS server's cache bounds the queries that reach the master."""

import asyncio
import ipaddress
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable

from msgspec.structs import replace

from mesos_actor.actors.endpoint_list import Endpoint, EndpointList
from mesos_actor.protocol.errors import MesosActorError, NotFound, Unavailable
from mesos_actor.runtime.client import Client

POLL_S = 0.2
"""The shortest interval at which a service's endpoints are polled."""
POLL_PER_ENDPOINT_S = 0.000_2
"""The polling interval for each endpoint of a service. A list of more than 1,000 endpoints is polled less often, which
bounds a watcher's share of the master's time.
"""


def poll_interval_s(known: EndpointList) -> float:
    """The time after which the master is asked for this list again."""
    return max(POLL_S, POLL_PER_ENDPOINT_S * len(known.endpoints))


async def refreshed(client: Client, service: str, known: EndpointList, *, with_parents: bool = False) -> EndpointList:
    """Return `known` updated by one query; `with_parents` asks for `has_names_below`. Raises Unavailable."""
    match = {"service": service, "parents": "yes"} if with_parents else {"service": service}
    return known.updated(await client.query("endpoints", match))


async def read_endpoints(client: Client, service: str) -> EndpointList:
    """Return the service's endpoints. After a change of leader, waits up to the client's timeout for recovering agents.
    Raises NotFound for an unknown service, and Unavailable."""
    deadline_s = time.monotonic() + client.timeout_s
    known = await refreshed(client, service, EndpointList())
    while known.recovering_agents and time.monotonic() < deadline_s:
        await asyncio.sleep(poll_interval_s(known))
        known = await refreshed(client, service, known)
    if not known.exists:
        raise NotFound(f"there is no service {service!r}; see `mesos-actor service list`, or write TASK.JOB")
    return known


async def watch_endpoints(
    client: Client, service: str, on_outage: Callable[[Unavailable], None]
) -> AsyncIterator[tuple[Endpoint, ...]]:
    """Yield the service's endpoints, and again after each change. A removed service has none. While no master answers,
    the last list stays valid, and `on_outage` is called once. Only the first read raises, like `read_endpoints`."""
    known = await read_endpoints(client, service)
    in_outage = False
    yield known.endpoints
    while True:
        await asyncio.sleep(poll_interval_s(known))
        before = known.endpoints
        try:
            known = await refreshed(client, service, known)
            in_outage = False
        except Unavailable as error:
            if not in_outage:
                on_outage(error)
            in_outage = True
        if known.endpoints != before:
            yield known.endpoints


MAX_SERVICES = 10_000
"""Limit on cached lists. Unknown names are not cached, so they cannot evict a service."""
MAX_REFRESHES = 64
"""Limit on concurrent queries. Names that are not cached may use half."""
PATIENCE_S = 0.5
"""How long a DNS query waits for the master before it is answered from the previous list."""

type Refresh = Callable[[str, EndpointList], Awaitable[EndpointList]]


class EndpointCache:
    """The DNS server's cache of services' endpoints. `refresh` returns a service's list, given the previous one.
    `report` gets each new error text.
    """

    def __init__(self, refresh: Refresh, report: Callable[[str], None]) -> None:
        self._refresh = refresh
        self._report = report
        self._reported = ""
        #: service -> (list, time until which the list is fresh), least recently refreshed first
        self._lists: dict[str, tuple[EndpointList, float]] = {}
        self._refreshes: dict[str, asyncio.Task[EndpointList | None]] = {}

    async def look_up(self, service: str) -> EndpointList:
        """Return the service's endpoints, or the last known ones while no master answers. Raises Unavailable if nothing
        is known."""
        known, fresh_until_s = self._lists.get(service, (None, 0.0))
        if time.monotonic() >= fresh_until_s:
            limit = MAX_REFRESHES if known else MAX_REFRESHES // 2
            if service not in self._refreshes and len(self._refreshes) < limit:
                self._refreshes[service] = asyncio.create_task(self._update(service, known or EndpointList()))
            if (pending := self._refreshes.get(service)) is not None:
                await asyncio.wait([pending], timeout=PATIENCE_S if known else None)
                known = (pending.result() if pending.done() else None) or known
        if known is None:
            raise Unavailable(f"the endpoints of {service!r} are not known")
        return known

    async def _update(self, service: str, known: EndpointList) -> EndpointList | None:
        try:
            found = await self._refresh(service, known)
            ips = {host: await self._ip_of(host) for host in {endpoint.host for endpoint in found.endpoints}}
        except MesosActorError as error:
            self._complain(str(error))
            return None
        finally:
            del self._refreshes[service]
        if all(ips.values()):
            self._reported = ""
        resolved = tuple(
            replace(endpoint, host=ips[endpoint.host]) for endpoint in found.endpoints if ips[endpoint.host]
        )
        found = replace(found, endpoints=resolved)
        self._lists.pop(service, None)
        if found.exists and (resolved or known.exists):
            self._lists[service] = found, time.monotonic() + poll_interval_s(found)
        if len(self._lists) > MAX_SERVICES:
            del self._lists[next(iter(self._lists))]
        return found

    async def _ip_of(self, host: str) -> str:
        """The IP address of an agent's advertised host; empty if the name cannot be resolved."""
        try:
            return str(ipaddress.ip_address(host.partition("%")[0]))
        except ValueError:
            loop = asyncio.get_running_loop()
        try:
            return str(min(await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM))[4][0])  # IPv4 sorts first
        except (OSError, UnicodeError) as error:
            self._complain(f"the agent's host {host!r} has no address ({error}); its endpoints are left out")
            return ""

    def _complain(self, text: str) -> None:
        if text != self._reported:
            self._reported = text
            self._report(text)
