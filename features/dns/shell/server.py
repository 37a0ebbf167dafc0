"""Serves a cluster's DNS zone over UDP and TCP: turns a query into an answer from a service's endpoints."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import ipaddress
import random
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from typing import Any, NamedTuple, cast

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.rcode
import dns.rrset
from dns.rdataclass import IN
from dns.rdatatype import AAAA, SOA, SRV, A

from mesos_actor.actors.endpoint_list import Endpoint, EndpointList
from mesos_actor.protocol.errors import ConfigError, InvalidInput, Unavailable

MIN_UDP_BYTES = 512
"""The size of a UDP response that every DNS client accepts."""
MAX_UDP_BYTES = 8_192
"""The largest DNS response over UDP."""
MAX_TCP_BYTES = 65_535
"""The largest DNS response over TCP."""
MAX_RECORDS = 1_000
"""Limit on the records of one answer."""
MAX_DOMAIN_CHARS = 200
"""The longest domain of the zone."""
_DOMAIN = re.compile(r"[a-z0-9-]{1,63}(\.[a-z0-9-]{1,63})*\.?", re.IGNORECASE | re.ASCII)
_SRV_NAME = re.compile(r"(?:_([^.]+)\.)?_([^.]+)\._(tcp|udp)(\..+)?")
_TARGET_NAME = re.compile(r"([0-9a-f]{8}|[0-9a-f]{32})\.addr")

LookUp = Callable[[str], Awaitable[EndpointList]]
"""A function that returns a service's endpoints, whose hosts are IP addresses. Raises Unavailable."""


class Records(NamedTuple):
    """The sections of a DNS answer. Each record is a set of its own, so that truncation keeps the records that fit."""

    answer: Sequence[dns.rrset.RRset] = ()
    additional: Sequence[dns.rrset.RRset] = ()


class Zone:
    """An authoritative DNS zone of the cluster's services, without recursion. Raises InvalidInput for an invalid
    `domain`.
    """

    def __init__(self, domain: str, ttl_s: int, look_up: LookUp) -> None:
        if len(domain) > MAX_DOMAIN_CHARS or not _DOMAIN.fullmatch(domain):
            raise InvalidInput(f"domain: {domain!r} is not a DNS name; write a value like mesos or cluster.example.com")
        self._origin = origin = dns.name.from_text(domain)
        self._ttl_s = ttl_s
        self._look_up = look_up
        self._soa = dns.rrset.from_text(origin, ttl_s, IN, SOA, f"{origin} hostmaster.{origin} 1 60 60 600 {ttl_s}")

    async def answer(self, packet: bytes, over_tcp: bool) -> bytes | None:
        """Return the response to a packet, or None if the packet is not a DNS query."""
        try:
            query = dns.message.from_wire(packet)
            response = dns.message.make_response(query, our_payload=MAX_UDP_BYTES, pad=0)
        except (dns.exception.DNSException, ValueError):
            return None
        response.set_rcode(await self._fill(query, response))
        max_bytes = MAX_TCP_BYTES if over_tcp else max(MIN_UDP_BYTES, min(query.payload, MAX_UDP_BYTES))
        return response.to_wire(max_size=max_bytes, prefer_truncation=True)

    async def _fill(self, query: dns.message.Message, response: dns.message.Message) -> dns.rcode.Rcode:
        if query.opcode() != dns.opcode.QUERY:
            return dns.rcode.NOTIMP
        if query.edns > 0:
            return dns.rcode.BADVERS
        if len(query.question) != 1:
            return dns.rcode.FORMERR
        question = query.question[0]
        if question.rdclass != IN or not question.name.is_subdomain(self._origin):
            return dns.rcode.REFUSED
        try:
            records = await self._records(question.name)
        except Unavailable:
            return dns.rcode.SERVFAIL
        response.flags |= dns.flags.AA
        if records is not None and (
            wanted := [record_set for record_set in records.answer if record_set.rdtype == question.rdtype]
        ):
            response.answer.extend(wanted)
            response.additional.extend(records.additional)
        else:
            response.authority.append(self._soa)  # its TTL limits negative caching
        return dns.rcode.NXDOMAIN if records is None else dns.rcode.NOERROR

    async def _records(self, name: dns.name.Name) -> Records | None:
        """All records of a name in the zone; None if the name does not exist."""
        if name == self._origin:
            return Records([self._soa])
        text = name.relativize(self._origin).to_text().lower()
        if target := _TARGET_NAME.fullmatch(text):
            return Records([self._address(name, str(ipaddress.ip_address(bytes.fromhex(target[1]))))])
        srv = _SRV_NAME.fullmatch(text)
        found = await self._look_up(srv[2] + (srv[4] or "") if srv else text)
        if not found.exists:
            return None
        if srv:
            return self._services(name, found.endpoints[:MAX_RECORDS], srv[1] or "", srv[3])
        hosts = list({endpoint.host for endpoint in found.endpoints})
        return Records([self._address(name, host) for host in random.sample(hosts, min(len(hosts), MAX_RECORDS))])

    def _address(self, name: dns.name.Name, host: str) -> dns.rrset.RRset:
        return dns.rrset.from_text(name, self._ttl_s, IN, AAAA if ":" in host else A, host)

    def _services(self, name: dns.name.Name, endpoints: Sequence[Endpoint], port_name: str, protocol: str) -> Records:
        answer = []
        targets = {}
        for endpoint in endpoints:
            named = (port for port in endpoint.ports if port_name in ("", port.name.lower()))
            port = next((port for port in named if protocol in (port.protocol.lower() or protocol)), None)
            if port is not None:
                target = dns.name.from_text(f"{ipaddress.ip_address(endpoint.host).packed.hex()}.addr", self._origin)
                targets[target] = endpoint.host
                answer.append(dns.rrset.from_text(name, self._ttl_s, IN, SRV, f"0 1 {port.number} {target}"))
        return Records(answer, [self._address(target, host) for target, host in targets.items()])


MAX_PENDING = 1_000
"""Limit on unanswered UDP queries; further ones are dropped, and their clients retry."""
MAX_UNSENT_BYTES = 1 << 20
"""The size of unsent UDP responses at which further queries are dropped."""
MAX_CONNECTIONS = 200
"""The most open TCP connections. A further TCP connection closes the oldest, so idle clients keep nobody out."""
MAX_QUERY_BYTES = 1_024
"""The largest DNS query that is answered."""
IDLE_S = 10
"""The time that a TCP client has to send a query and to read the response."""
BIND_ATTEMPTS = 10
"""The most attempts to bind port 0, since the free TCP port may be taken for UDP."""


class _Server(asyncio.DatagramProtocol):
    def __init__(self, zone: Zone) -> None:
        self._zone = zone
        self._pending: set[asyncio.Task[None]] = set()
        self._connections: dict[asyncio.StreamWriter, None] = {}

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._udp = cast(Any, transport)  # the selector's datagram transport also has flow control

    def datagram_received(self, data: bytes, addr: Any) -> None:
        is_below_limit = len(self._pending) < MAX_PENDING and self._udp.get_write_buffer_size() < MAX_UNSENT_BYTES
        if is_below_limit and len(data) <= MAX_QUERY_BYTES:
            task = asyncio.create_task(self._reply(data, addr))
            self._pending.add(task)
            task.add_done_callback(self._pending.discard)

    async def _reply(self, packet: bytes, client: Any) -> None:
        if response := await self._zone.answer(packet, over_tcp=False):
            self._udp.sendto(response, client)

    async def converse(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer one TCP client until the client leaves, idles or sends something other than a query."""
        self._connections[writer] = None
        if len(self._connections) > MAX_CONNECTIONS:
            del self._connections[oldest := next(iter(self._connections))]
            oldest.transport.abort()
        writer.transport.set_write_buffer_limits(0)  # so that nothing is buffered after `drain`
        try:
            while True:
                async with asyncio.timeout(IDLE_S):
                    size_bytes = int.from_bytes(await reader.readexactly(2))
                    packet = await reader.readexactly(size_bytes) if size_bytes <= MAX_QUERY_BYTES else b""
                    if not (response := await self._zone.answer(packet, over_tcp=True)):
                        return
                    writer.write(len(response).to_bytes(2) + response)
                    await writer.drain()
        except (OSError, asyncio.IncompleteReadError):
            return  # the client has left or timed out
        finally:
            self._connections.pop(writer, None)
            writer.transport.abort()


@contextlib.asynccontextmanager
async def serving(zone: Zone, host: str, port: int) -> AsyncIterator[int]:
    """Serve `zone` during the block, and yield the port; port 0 chooses a free one. Raises ConfigError."""
    server = _Server(zone)
    loop = asyncio.get_running_loop()
    for attempts_left in reversed(range(1 if port else BIND_ATTEMPTS)):
        with contextlib.ExitStack() as stack:
            try:
                tcp = await asyncio.start_server(server.converse, host, port)
                stack.callback(tcp.close)
                bound = tcp.sockets[0].getsockname()[1]
                udp, _ = await loop.create_datagram_endpoint(lambda: server, (host, bound))
                stack.callback(udp.close)
            except (OSError, UnicodeError) as error:
                if attempts_left and getattr(error, "errno", 0) == errno.EADDRINUSE:
                    continue
                raise ConfigError(f"cannot listen on {host}:{port}: {error}; change --bind or --port") from None
            yield bound
            return
