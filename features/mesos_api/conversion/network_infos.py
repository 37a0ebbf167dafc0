"""The `network_infos` of task statuses: the agent's IP address, at which a task's `ports` resources are reached."""

from __future__ import annotations

import ipaddress
from functools import lru_cache

from ....protocol.ids import Address, host_of
from .translation import Json

MAX_CACHED = 10_000


@lru_cache(MAX_CACHED)
def _ip_address(agent_address: str) -> Json | None:
    try:
        ip = ipaddress.ip_address(host_of(Address(agent_address)))
    except ValueError:
        return None
    return {"protocol": f"IPv{ip.version}", "ip_address": str(ip)}


def add_address(status: Json, agent_address: str) -> Json:
    """Add `network_infos` to the status of a container, unless the agent advertises a name. Returns `status`."""
    if "container_status" in status and (address := _ip_address(agent_address)):
        status["container_status"]["network_infos"] = [{"ip_addresses": [address]}]
    return status
