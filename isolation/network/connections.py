"""Keeps the kernel's table of tracked connections (conntrack) consistent with the containers of the bridge network.

An entry outlives its container, by five days for an abandoned TCP connection, and keeps its address translation. It
would fill the table, lead to the address's next container, or lead a client to a port's former owner. kube-proxy
removes such entries likewise (pkg/proxy/conntrack/cleanup.go).
"""

from __future__ import annotations

import ipaddress
import socket
import time
from collections import Counter
from collections.abc import Callable, Iterable, Sequence

from ..pipeline.periodic import Action
from .commands import Connection, NetworkHost
from .isolator import NetworkIsolator
from .plan import GATEWAY, Endpoint
from .rules import port_owners

MAX_DELETIONS = 32
"""Runs of `conntrack -D` in one sweep; each reads the whole table. The rest waits for the next sweep."""
PAUSE_FACTOR = 5
"""The pause after a sweep, in multiples of the time that it took to read the table."""

Filter = tuple[str, ...]
"""Arguments of `conntrack -D`."""


class ConnectionSweeper:
    """Does nothing on a host without the program `conntrack`."""

    def __init__(self, network: NetworkIsolator, host: NetworkHost, now_s: Callable[[], float] = time.monotonic):
        self._network = network
        self._host = host
        self._now_s = now_s
        self._swept_changes = 0
        self._next_s = 0.0

    def sweep(self) -> list[Action]:
        """Delete stale entries, if containers have changed. Blocks. Raises NetworkError."""
        changes, started_s = self._network.changes, self._now_s()
        if changes == self._swept_changes or started_s < self._next_s or not self._host.has_conntrack():
            return []
        census = Census(self._network.subnet, self._host.connections())
        self._next_s = (now_s := self._now_s()) + PAUSE_FACTOR * (now_s - started_s)
        stale = census.stale(self._network.endpoints(), self._host.is_local)
        for one, _ in stale.most_common(MAX_DELETIONS):
            self._host.forget_connections(one)
        if len(stale) <= MAX_DELETIONS:
            self._swept_changes = changes
        return []


class Census:
    """The entries that concern `subnet`, summed up. Closed TCP connections expire soon, and are left out."""

    def __init__(self, subnet: str, connections: Iterable[Connection]) -> None:
        network = ipaddress.IPv4Network(subnet)
        first, last = network[GATEWAY].packed, network.broadcast_address.packed
        self._is_container: Callable[[str], bool] = lambda address: first < socket.inet_aton(address) < last
        self._opened, self._accepted = Counter[str](), Counter[str]()
        #: (protocol, port, the address that answers, whether it was translated) of entries that may concern a port
        self._of_ports = Counter[tuple[str, int, str, bool]]()
        for one in connections:
            if one.is_closed:
                continue
            if is_opened := self._is_container(one.source):
                self._opened[one.source] += 1
            if is_accepted := self._is_container(one.reply_source):
                self._accepted[one.reply_source] += 1
            # A container's own entries are left out unless they lead to a container: a team chooses their number.
            is_translated = one.reply_source != one.destination
            if one.udp_port and (is_accepted or not is_opened):
                self._of_ports["udp", one.udp_port, one.reply_source, is_translated] += 1
            elif one.tcp_port and is_accepted and is_translated:  # a new connection would take over an abandoned entry
                self._of_ports["tcp", one.tcp_port, one.reply_source, True] += 1

    def stale(self, endpoints: Sequence[Endpoint], is_local: Callable[[str], bool]) -> Counter[Filter]:
        """The filters of entries that belong to no endpoint or miss a port's owner, each with their number."""
        live = {one.address for one in endpoints}
        owners = {protocol: port_owners(endpoints, protocol) for protocol in ("udp", "tcp")}
        stale = Counter[Filter]()
        for option, counts in (("--orig-src", self._opened), ("--reply-src", self._accepted)):
            stale.update({(option, address): count for address, count in counts.items() if address not in live})
        for (protocol, port, answerer, is_translated), count in self._of_ports.items():
            if is_translated:
                is_stale = answerer in live and owners[protocol].get(port) != answerer
            else:
                is_stale = port in owners[protocol] and is_local(answerer)
            if is_stale:
                stale["--proto", protocol, "--orig-port-dst", str(port), "--reply-src", answerer] = count
        return stale
