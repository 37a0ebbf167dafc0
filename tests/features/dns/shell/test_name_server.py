"""The DNS server, with endpoint lists in place of a master."""

import asyncio
from unittest.mock import Mock

import dns.asyncquery
import dns.edns
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesos_actor.actors.endpoint_list import Endpoint, EndpointList
from mesos_actor.features.dns.shell import endpoints as cache
from mesos_actor.features.dns.shell import server, wire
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
    return LISTS.get(service, EndpointList(has_names_below=service == "marathon"))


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
        ("_tcp.mesos", "A", "NOERROR", []),
        ("addr.mesos", "A", "NOERROR", []),
        ("marathon.mesos", "A", "NOERROR", []),
        ("_udp.marathon.mesos", "SRV", "NOERROR", []),
        ("_tcp.web.mesos", "A", "NOERROR", []),
        ("_tcp.other.mesos", "A", "NXDOMAIN", []),
        ("_marathon._tcp.mesos", "SRV", "NXDOMAIN", []),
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


def ask(zone: Zone, query: dns.message.Message, over_tcp: bool = False) -> dns.message.Message:
    return dns.message.from_wire(asyncio.run(zone.answer(query.to_wire(), over_tcp)) or b"")


def test_an_answer_is_built_when_the_endpoints_change_and_fits_each_query(monkeypatch: pytest.MonkeyPatch) -> None:
    render = Mock(wraps=server.render_sections)
    monkeypatch.setattr(server, "render_sections", render)
    hosts = ["10.0.0.1"]

    async def look_up_anew(_service: str) -> EndpointList:
        return on(*hosts)

    zone = Zone("mesos", 1, look_up_anew)
    cookie = dns.edns.GenericOption(dns.edns.COOKIE, b"12345678")
    for name, options in (("_web._tcp.mesos", []), ("_wEb._TCP.Mesos", [cookie])):
        query = dns.message.make_query(name, "SRV", use_edns=0 if options else None, options=options or None)
        response = ask(zone, query)
        assert query.is_response(response)
        assert response.question[0].name.to_text() == f"{name}."
        assert response.edns == query.edns
        assert len(response.answer[0]) == 1
    assert render.call_count == 1

    hosts.append("10.0.0.2")
    assert len(ask(zone, query).answer[0]) == 2
    assert render.call_count == 2


def test_each_address_comes_first_in_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(wire, "random", Mock(randrange=Mock(side_effect=range(99))))
    query = dns.message.make_query("big.mesos", "A")

    assert len({str(ask(ZONE, query).answer[0][0]) for _ in range(99)}) == 99


@pytest.mark.parametrize(("payload", "is_cut"), [(1_232, True), (4_096, False), (8_192, False)])
def test_services_are_cut_between_records_and_lose_their_addresses_first(payload: int, is_cut: bool) -> None:
    query = dns.message.make_query("_big._tcp.mesos", "SRV", payload=payload)
    response = ask(ZONE, query)

    assert len(asyncio.run(ZONE.answer(query.to_wire(), False)) or b"") <= payload
    assert bool(response.flags & dns.flags.TC) == is_cut == (len(response.answer[0]) < 99)
    assert (len(response.additional) == 99) == (payload == 8_192)


def test_a_query_of_another_form_is_refused_with_its_code() -> None:
    notice = dns.message.make_query("web.mesos", "A")
    notice.set_opcode(dns.opcode.NOTIFY)
    queries = {
        "NOTIMP": notice,
        "BADVERS": dns.message.make_query("web.mesos", "A", use_edns=1),
        "FORMERR": dns.message.Message(),
        "REFUSED": dns.message.make_query("web.mesos", "A", "CH"),
    }

    assert [dns.rcode.to_text(ask(ZONE, query).rcode()) for query in queries.values()] == list(queries)


@given(st.lists(st.tuples(st.integers(0, 43), st.integers(0, 255)), max_size=4), st.integers(0, 50))
def test_a_damaged_query_gets_a_valid_response_or_none(changes: list[tuple[int, int]], size: int) -> None:
    packet = bytearray(dns.message.make_query("_web._tcp.mesos", "SRV", use_edns=0, id=7).to_wire())
    for place, value in changes:
        packet[place] = value

    response = asyncio.run(ZONE.answer(bytes(packet[:size]), False))
    if response is not None:
        assert response[:2] == packet[:2]
        assert dns.message.from_wire(response).flags & dns.flags.QR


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


@pytest.mark.parametrize("bound", ["0.0.0.0", "127.0.0.2"])
def test_the_answer_comes_from_the_address_that_was_asked(bound: str) -> None:
    async def ask() -> None:
        query = dns.message.make_query("web.mesos", "A")
        async with serving(ZONE, bound, 0) as port:
            # Like a resolver, dnspython refuses an answer from another address.
            response = await dns.asyncquery.udp(query, "127.0.0.2", 120, port, source="127.0.0.1")
        assert str(response.answer[0][0]) == "10.0.0.1"

    asyncio.run(ask())


def test_the_target_of_a_service_record_is_not_compressed() -> None:
    """RFC 2782 forbids that, and Go's resolver once refused such an answer."""
    packet = asyncio.run(ZONE.answer(dns.message.make_query("_web._tcp.mesos", "SRV").to_wire(), False))
    assert b"\x00\x50\x080a000001\x04addr\x05mesos\x00" in packet
