"""Tells work that waits for a busy host from work that no host can ever hold."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from ...protocol.messages.clients import QueryResult
from ...protocol.resources.bundle import MILLI, Resources

if TYPE_CHECKING:
    from ...protocol.rows.hosts import HostRow


def host_sizes(result: QueryResult) -> list[Resources]:
    """Return the distinct resources of the hosts in an answer to the query `agents`."""
    hosts: list[HostRow] = [json.loads(row) for row in result.rows]
    amounts = (host["resources"] for host in hosts)
    texts = dict.fromkeys(";".join(f"{name}:{amount}" for name, amount in request.items()) for request in amounts)
    return [Resources.parse(text) for text in texts]


def size_error(what: str, wanted: Resources, hosts: list[Resources]) -> str:
    """Say which resource every one of `hosts` has too little of for `what`; empty if one has enough, or none exists."""
    if not hosts or any(host.take(wanted) is not None for host in hosts):
        return ""
    for name, milli in wanted.scalars().items():
        if (most := max(host.scalar(name) for host in hosts)) < milli:
            unit = f"MiB of {name}" if name in ("mem", "disk") else name
            return f"no host is big enough: {what} needs {milli / MILLI:.10g} {unit}, the most is {most / MILLI:.10g}"
    return f"no host is big enough: {what} needs {wanted}, and no host has all of that"
