"""The DNS server, with endpoint lists in place of a master."""

from __future__ import annotations

import asyncio

import dns.asyncquery
import dns.flags
import dns.message
import pytest

from mesos_actor.actors.endpoint_list import Endpoint, EndpointList
from mesos_actor.features.dns.shell import endpoints as cache
from mesos_actor.features.dns.shell.server import Zone, serving
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.protocol.messages.values import NamedPort


def on(*hosts: str) -> EndpointList:
    ports = (NamedPort(80, "http", "tcp"), NamedPort(81, "port1"))
    return EndpointList(tuple(Endpoint("t", "f", "a", "h", host, ports) for host in hosts), exists=True)


LISTS = {"web": on("10.0.0.1"), "db.marathon": on("::1"), "idle": on(), "big": on(*(f"10.0.0.{n}" for n in range(99)))}


async def look_up(service: str) -> EndpointList:
    if service == "outage":
        raise Unavailable("no master")
    return LISTS.get(service, EndpointList())


ZONE = Zone("mesos", 1, look_up)


@pytest.mark.parametrize(
    ("name", "kind", "code", "records"),
    [
        ("WeB.mesos", "A", "NOERROR", ["10.0.0.1"]),
        ("web.mesos", "AAAA", "NOERROR", []),
        ("db.marathon.mesos", "AAAA", "NOERROR", ["::1"]),
        ("_web._tcp.mesos", "SRV", "NOERROR", ["0 1 80 0a000001.addr.mesos.", "10.0.0.1"]),
        ("_web._udp.mesos", "SRV", "NOERROR", ["0 1 81 0a000001.addr.mesos.", "10.0.0.1"]),
        ("_port1._db._tcp.marathon.mesos", "SRV", "NOERROR", [f"0 1 81 {1:032}.addr.mesos.", "::1"]),
        ("0a000001.addr.mesos", "A", "NOERROR", ["10.0.0.1"]),
        ("idle.mesos", "A", "NOERROR", []),
        ("other.mesos", "A", "NXDOMAIN", []),
        ("outage.mesos", "A", "SERVFAIL", []),
        ("example.com", "A", "REFUSED", []),
    ],
)
def test_answers(name: str, kind: str, code: str, records: list[str]) -> None:
    response = dns.message.from_wire(
        asyncio.run(ZONE.answer(dns.message.make_query(name, kind).to_wire(), False)) or b""
    )
    assert response.rcode().name == code
    assert [str(one) for found in response.answer + response.additional for one in found] == records


def test_responses_and_incomplete_packets_get_no_answer() -> None:
    query = dns.message.make_query("web.mesos", "A")
    for packet in (b"", query.to_wire()[:-1], dns.message.make_response(query).to_wire()):
        assert asyncio.run(ZONE.answer(packet, False)) is None


def test_a_long_answer_is_truncated_over_udp_and_whole_over_tcp() -> None:
    async def ask() -> None:
        query = dns.message.make_query("big.mesos", "A")
        async with serving(ZONE, "127.0.0.1", 0) as port:
            short = await dns.asyncquery.udp(query, "127.0.0.1", 120, port)
            whole = await dns.asyncquery.tcp(query, "127.0.0.1", 120, port)
        assert short.flags & dns.flags.TC
        assert len(short.answer[0]) == 30
        assert len(whole.answer[0]) == 99

    asyncio.run(ask())


def test_the_cache_shares_one_query_and_outlasts_the_masters(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "poll_interval_s", lambda _: 0)
    answers, errors = ["outage", "outage", "web"], list[str]()
    lists = cache.EndpointCache(lambda *_: look_up(answers.pop()), errors.append)

    async def ask() -> None:
        for _ in range(2):
            assert await asyncio.gather(*(lists.look_up("web") for _ in range(5))) == [LISTS["web"]] * 5
        with pytest.raises(Unavailable):
            await lists.look_up("db")

    asyncio.run(ask())
    assert answers == []
    assert errors == ["no master"]
