"""Serves a cluster's DNS zone over UDP and TCP: turns a query into an answer from a service's endpoints."""

import asyncio
import contextlib
import errno
import ipaddress
import random
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache

import dns.name
import dns.rcode
import dns.rdata
import dns.rrset
from dns.rdataclass import IN
from dns.rdatatype import AAAA, SOA, SRV, A

from mesos_actor.actors.endpoint_list import Endpoint, EndpointList
from mesos_actor.features.dns.shell.datagrams import Datagram, DatagramSocket
from mesos_actor.features.dns.shell.wire import (
    MAX_RECORDS,
    Answer,
    Query,
    Section,
    parse_query,
    render_portable,
    render_response,
    render_sections,
)
from mesos_actor.protocol.errors import ConfigError, InvalidInput, Unavailable

MAX_ANSWERS = 2_000
"""The most questions whose answers are kept. The largest answer has about 100 kB."""
MAX_DOMAIN_CHARS = 200
"""The longest domain of the zone."""
TARGETS = "addr"
"""The name below which the targets of SRV records lie."""
_DOMAIN = re.compile(r"[a-z0-9-]{1,63}(\.[a-z0-9-]{1,63})*\.?", re.IGNORECASE | re.ASCII)
_SRV_NAME = re.compile(r"(?:_([^.]+)\.)?_([^.]+)\._(tcp|udp)(\..+)?")
_PROTOCOL_NAME = re.compile(r"_(?:tcp|udp)(?:\.(.+))?")
_TARGET_NAME = re.compile(rf"([0-9a-f]{{8}}|[0-9a-f]{{32}})\.{TARGETS}")

type LookUp = Callable[[str], Awaitable[EndpointList]]
"""A function that returns a service's endpoints, whose hosts are IP addresses. Raises Unavailable."""


@dataclass(slots=True)
class _Subject:
    """A question for a name of the zone, and its answer for the endpoints that the name's service had last."""

    name: dns.name.Name
    rdtype: int
    label: str
    """The name without the zone's domain."""
    service: str
    """The service whose endpoints the name stands for; empty if its records never change."""
    is_parent: bool = False
    """Whether the name has no records of its own, and exists for the sake of those below it (RFC 8020)."""
    answer: Answer | None = None
    endpoints: tuple[Endpoint, ...] = ()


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
        # The TTL of the SOA record limits negative caching.
        self._no_records = Answer(dns.rcode.NOERROR, (Section(), render_portable(self._soa)))
        self._no_name = self._no_records._replace(rcode=dns.rcode.NXDOMAIN)
        self._subject_of = lru_cache(MAX_ANSWERS)(self._parse_subject)

    async def answer(self, packet: bytes, over_tcp: bool) -> bytes | None:
        """Return the response to a packet, or None if the packet is not a DNS query."""
        query = parse_query(packet)
        if query is None:
            return None
        return render_response(query, await self._answer_to(query), over_tcp)

    async def _answer_to(self, query: Query) -> Answer:
        if query.error:
            return Answer(query.error)
        subject = self._subject_of(query.name, query.rdtype) if query.rdclass == IN else None
        if subject is None:
            return Answer(dns.rcode.REFUSED)

        endpoints: tuple[Endpoint, ...] = ()
        if subject.service:
            try:
                found = await self._look_up(subject.service)
            except Unavailable:
                return Answer(dns.rcode.SERVFAIL)
            if not found.exists:
                is_srv = _SRV_NAME.fullmatch(subject.label) is not None  # no other service's name ends in one
                has_names_below = subject.label == TARGETS or (found.has_names_below and not is_srv)
                return self._no_records if has_names_below else self._no_name
            endpoints = found.endpoints
        if subject.is_parent:
            return self._no_records

        if subject.answer is None or (endpoints is not subject.endpoints and endpoints != subject.endpoints):
            subject.answer = self._build_answer(subject, endpoints)
        subject.endpoints = endpoints
        return subject.answer

    def _parse_subject(self, wire_name: bytes, rdtype: int) -> _Subject | None:
        """Return None for a name outside the zone."""
        name, _ = dns.name.from_wire(wire_name, 0)
        if not name.is_subdomain(self._origin):
            return None

        label = name.relativize(self._origin).to_text()
        service = label
        if name == self._origin or _TARGET_NAME.fullmatch(label):
            service = ""
        elif srv := _SRV_NAME.fullmatch(label):
            service = srv[2] + (srv[4] or "")
        elif protocol := _PROTOCOL_NAME.fullmatch(label):
            return _Subject(name, rdtype, label, protocol[1] or "", is_parent=True)
        return _Subject(name, rdtype, label, service)

    def _build_answer(self, subject: _Subject, endpoints: Sequence[Endpoint]) -> Answer:
        name = subject.name
        additional: list[dns.rrset.RRset] = []
        if name == self._origin:
            records = [self._soa]
        elif target := _TARGET_NAME.fullmatch(subject.label):
            records = [self._address(name, str(ipaddress.ip_address(bytes.fromhex(target[1]))))]
        elif srv := _SRV_NAME.fullmatch(subject.label):
            records, additional = self._services(name, endpoints[:MAX_RECORDS], srv[1] or "", srv[3])
        else:
            hosts = list({endpoint.host for endpoint in endpoints})
            random.shuffle(hosts)
            records = [self._address(name, host) for host in hosts]

        wanted = [record for record in records if record.rdtype == subject.rdtype]
        if not wanted:
            return self._no_records
        if subject.rdtype in (A, AAAA):  # most clients take the first address
            return Answer(dns.rcode.NOERROR, render_sections(name, wanted), is_rotated=True)
        return Answer(dns.rcode.NOERROR, render_sections(name, wanted, (), additional))

    def _address(self, name: dns.name.Name, host: str) -> dns.rrset.RRset:
        return dns.rrset.from_text(name, self._ttl_s, IN, AAAA if ":" in host else A, host)

    def _services(
        self, name: dns.name.Name, endpoints: Sequence[Endpoint], port_name: str, protocol: str
    ) -> tuple[list[dns.rrset.RRset], list[dns.rrset.RRset]]:
        """Return the SRV records, and the addresses of their targets."""
        answer = []
        targets = {}
        for endpoint in endpoints:
            named = (port for port in endpoint.ports if port_name in ("", port.name.lower()))
            port = next((port for port in named if protocol in (port.protocol.lower() or protocol)), None)
            if port is not None:
                target = dns.name.from_text(
                    f"{ipaddress.ip_address(endpoint.host).packed.hex()}.{TARGETS}", self._origin
                )
                targets[target] = endpoint.host
                # As plain bytes, since dnspython before 2.9 compresses the target, which RFC 2782 forbids.
                record = dns.rdata.from_text(IN, SRV, f"0 1 {port.number} {target}").to_generic()
                answer.append(dns.rrset.from_rdata(name, self._ttl_s, record))
        return answer, [self._address(target, host) for target, host in targets.items()]


MAX_PENDING = 1_000
"""Limit on unanswered UDP queries; further ones are dropped, and their clients retry."""
MAX_CONNECTIONS = 200
"""The most open TCP connections. A further TCP connection closes the oldest, so idle clients keep nobody out."""
MAX_QUERY_BYTES = 1_024
"""The largest DNS query that is answered."""
IDLE_S = 10
"""The time that a TCP client has to send a query and to read the response."""
BIND_ATTEMPTS = 10
"""The most attempts to bind port 0, since the free TCP port may be taken for UDP."""


class _Server:
    def __init__(self, zone: Zone) -> None:
        self._zone = zone
        self._pending: set[asyncio.Task[None]] = set()
        self._connections: dict[asyncio.StreamWriter, None] = {}

    def take(self, query: Datagram) -> None:
        """Begin to answer a query that has come by UDP."""
        if len(self._pending) < MAX_PENDING:
            task = asyncio.create_task(self._reply(query))
            self._pending.add(task)
            task.add_done_callback(self._pending.discard)

    async def _reply(self, query: Datagram) -> None:
        if response := await self._zone.answer(query.data, over_tcp=False):
            query.reply(response)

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
        except OSError, asyncio.IncompleteReadError:
            return  # the client has left or timed out
        finally:
            self._connections.pop(writer, None)
            writer.transport.abort()


@contextlib.asynccontextmanager
async def serving(zone: Zone, host: str, port: int) -> AsyncIterator[int]:
    """Serve `zone` during the block, and yield the port; port 0 chooses a free one. Raises ConfigError."""
    server = _Server(zone)
    for attempts_left in reversed(range(1 if port else BIND_ATTEMPTS)):
        with contextlib.ExitStack() as stack:
            try:
                tcp = await asyncio.start_server(server.converse, host, port)
                stack.callback(tcp.close)
                bound = tcp.sockets[0].getsockname()[1]
                for listener in tcp.sockets:
                    udp = DatagramSocket(listener.family, listener.getsockname(), MAX_QUERY_BYTES, server.take)
                    stack.callback(udp.close)
            except (OSError, UnicodeError) as error:
                if attempts_left and getattr(error, "errno", 0) == errno.EADDRINUSE:
                    continue
                raise ConfigError(f"cannot listen on {host}:{port}: {error}; change --bind or --port") from None
            yield bound
            return
