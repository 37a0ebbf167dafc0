"""Reads and watches the endpoints of a service."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable

from ....actors.endpoint_list import Endpoint, EndpointList
from ....protocol.errors import NotFound, Unavailable
from ....runtime.client import Client

POLL_S = 0.2
POLL_PER_ENDPOINT_S = 0.000_2
"""A list of more than 1,000 endpoints is polled less often, which bounds a watcher's share of the master's time."""


def poll_interval_s(known: EndpointList) -> float:
    """The time after which the master is asked for this list again."""
    return max(POLL_S, POLL_PER_ENDPOINT_S * len(known.endpoints))


async def refreshed(client: Client, service: str, known: EndpointList) -> EndpointList:
    """Return `known` updated by one query. Raises Unavailable."""
    return known.updated(await client.query("endpoints", {"service": service}))


async def read_endpoints(client: Client, service: str) -> EndpointList:
    """Return the service's endpoints. After a change of leader, waits up to the client's timeout for recovering agents.
    Raises NotFound for an unknown service, and Unavailable."""
    deadline_s = time.monotonic() + client.timeout_s
    known = await refreshed(client, service, EndpointList())
    while known.recovering_agents and time.monotonic() < deadline_s:
        await asyncio.sleep(poll_interval_s(known))
        known = await refreshed(client, service, known)
    if not known.exists:
        raise NotFound(f"there is no service {service!r}; see `mesos-actor service list`, or write TASK.FRAMEWORK")
    return known


async def watch_endpoints(
    client: Client, service: str, on_outage: Callable[[Unavailable], None]
) -> AsyncIterator[tuple[Endpoint, ...]]:
    """Yield the service's endpoints, and again after each change. A removed service has none. While no master answers,
    the last list stays valid, and `on_outage` is called once. Only the first read raises, like `read_endpoints`."""
    known, in_outage = await read_endpoints(client, service), False
    yield known.endpoints
    while True:
        await asyncio.sleep(poll_interval_s(known))
        before = known.endpoints
        try:
            known, in_outage = await refreshed(client, service, known), False
        except Unavailable as error:
            if not in_outage:
                on_outage(error)
            in_outage = True
        if known.endpoints != before:
            yield known.endpoints
