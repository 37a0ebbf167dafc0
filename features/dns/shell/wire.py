"""The part of DNS's wire format that differs for each query: the header, the question and EDNS (RFC 1035 and 6891).

dnspython renders the records, once for each change. Its messages would cost many times the rest of a query.
"""

import io
import random
import struct
from bisect import bisect_right
from collections.abc import Sequence
from typing import Any, NamedTuple, cast

import dns.flags
import dns.name
import dns.rcode
import dns.renderer
import dns.rrset
from dns.rdatatype import OPT, A

MIN_UDP_BYTES = 512
"""The size of a UDP response that every DNS client accepts."""
MAX_UDP_BYTES = 8_192
"""The largest DNS response over UDP."""
MAX_TCP_BYTES = 65_535
"""The largest DNS response over TCP."""
MAX_RECORDS = 1_000
"""Limit on the records of one answer."""
MAX_LABEL_BYTES = 63
"""The longest label of a name. A larger length is a pointer, which no question needs."""
MAX_NAME_BYTES = 255
"""The longest name."""
_HEADER = struct.Struct("!6H")
_QUESTION_END = struct.Struct("!2H")
_OPT = struct.Struct("!BHHBBHH")
"""The record of EDNS: the root's name, the type, the payload, the high bits of the code, version, flags and length."""
# Plain integers, because each operation on an enum of flags takes a microsecond.
_QR = int(dns.flags.QR)
_AA = int(dns.flags.AA)
_TC = int(dns.flags.TC)
_RD = int(dns.flags.RD)
_OPCODE = 0x7800


class Query(NamedTuple):
    """A parsed DNS query."""

    id: int
    flags: int
    question: bytes = b""
    """As it was sent. The response repeats it, since some resolvers check the case of each letter."""
    name: bytes = b""
    """The question's name in wire format and in lower case."""
    rdtype: int = 0
    rdclass: int = 0
    payload_bytes: int | None = None
    """The largest UDP response that the client takes; None if it has no EDNS."""
    error: int = 0
    """The code with which the query is refused for its form."""


class Section(NamedTuple):
    """The rendered records of one section of a response."""

    data: bytes = b""
    ends: Sequence[int] = (0,)
    """For each number of records from 0 on, the size of so many."""


class Answer(NamedTuple):
    """A response without the parts that depend on the query."""

    rcode: int
    sections: Sequence[Section] = ()
    """The answer, the authority and the additional records, as far as there are any. A refusal has no section."""
    is_rotated: bool = False
    """Whether each response begins at a random record. The answer's records then have one size, and no other section
    follows."""


def parse_query(packet: bytes) -> Query | None:
    """Return the query in a packet; None if the packet is a response, or is cut or malformed."""
    try:
        query_id, flags, *counts = _HEADER.unpack_from(packet)
        if flags & _QR:
            return None
        if flags & _OPCODE:
            return Query(query_id, flags, error=dns.rcode.NOTIMP)
        if counts not in ([1, 0, 0, 0], [1, 0, 0, 1]):
            return Query(query_id, flags, error=dns.rcode.FORMERR)

        end = _HEADER.size
        while 0 < packet[end] <= MAX_LABEL_BYTES:
            end += packet[end] + 1
        name = packet[_HEADER.size : end + 1].lower()
        if packet[end] or len(name) > MAX_NAME_BYTES:
            return None

        rdtype, rdclass = _QUESTION_END.unpack_from(packet, end + 1)
        end += 1 + _QUESTION_END.size
        question = packet[_HEADER.size : end]
        payload_bytes = None
        version = 0
        if counts[-1]:
            root, kind, payload_bytes, _, version, _, options_bytes = _OPT.unpack_from(packet, end)
            if root or kind != OPT:
                return None
            end += _OPT.size + options_bytes
    except struct.error, IndexError:
        return None

    if end != len(packet):
        return None
    return Query(query_id, flags, question, name, rdtype, rdclass, payload_bytes, dns.rcode.BADVERS if version else 0)


def render_sections(name: dns.name.Name, *sections: Sequence[dns.rrset.RRset]) -> list[Section]:
    """Render sets of one record each, for the responses to questions for `name`. Names are compressed by pointers to
    earlier bytes, so any beginning of the result is valid."""
    renderer = cast("Any", dns.renderer).Renderer(max_size=1 << 30)  # dnspython has no types for it
    renderer.add_question(name, A)
    rendered = []
    for number, records in enumerate(sections, dns.renderer.ANSWER):
        start = renderer.output.tell()
        ends = [0]
        for record in records:
            renderer.add_rrset(number, record)
            ends.append(renderer.output.tell() - start)
        rendered.append(Section(renderer.get_wire()[start:], ends))
    return rendered


def render_portable(record: dns.rrset.RRset) -> Section:
    """Render one record without pointers, for the response to any question."""
    file = io.BytesIO()
    record.to_wire(file)
    return Section(file.getvalue(), (0, file.tell()))


def render_response(query: Query, answer: Answer, over_tcp: bool) -> bytes:
    """Return the response, with as many records as fit."""
    flags = _QR | query.flags & (_OPCODE | _RD) | answer.rcode & 0xF
    if answer.sections:
        flags |= _AA
    opt = b"" if query.payload_bytes is None else _OPT.pack(0, OPT, MAX_UDP_BYTES, answer.rcode >> 4, 0, 0, 0)
    max_bytes = MAX_TCP_BYTES if over_tcp else max(MIN_UDP_BYTES, min(query.payload_bytes or 0, MAX_UDP_BYTES))

    free_bytes = max_bytes - _HEADER.size - len(query.question) - len(opt)
    counts = [0, 0, 0]
    body = b""
    for place, (data, ends) in enumerate(answer.sections):
        wanted = min(len(ends) - 1, MAX_RECORDS)
        count = counts[place] = min(wanted, bisect_right(ends, free_bytes - len(body)) - 1)
        if answer.is_rotated and wanted > 1:
            start = ends[random.randrange(len(ends) - 1)]
            data = data[start:] + data[:start]
        body += data[: ends[count]]
        if count < wanted:
            flags |= _TC if place < 2 else 0  # a client can ask for additional records by itself
            break

    header = _HEADER.pack(query.id, flags, bool(query.question), counts[0], counts[1], counts[2] + bool(opt))
    return header + query.question + body + opt
