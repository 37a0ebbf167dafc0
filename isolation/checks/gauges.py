"""Probes that read a number from a task, by HTTP or from a command. Their code is that number, in thousandths.

The task chooses the answer and the agent's own process parses it, so every step has a bound.
"""

from __future__ import annotations

import math
import re
import socket
from collections import deque
from collections.abc import Generator, Iterator
from fnmatch import fnmatchcase

import httptools
import msgspec

from ...protocol.errors import InvalidInput
from ...protocol.messages.containers import Gauge, StartCheck
from ...protocol.messages.exec_sessions import ExecResult
from ...protocol.resources.text import shown
from ...protocol.validation.gauges import MAX_SELECTOR_CHARS, MAX_VALUE, METRIC_LABEL
from ..exec_sessions.session import SessionProcess
from ..exec_sessions.target import Targets
from .port import Outcome, Probe
from .probers import MAX_READS, WOULD_BLOCK, CommandProber, NetworkProber, follow_session, take_turn

MAX_ANSWER_BYTES = 1 << 20
MAX_VALUES = 20_000
"""Values of a JSON document, or series of one metric, that are looked at."""
READ_BYTES = 16 << 10
_TOO_LONG = f"the answer has more than {MAX_ANSWER_BYTES >> 20} MiB"
_TOO_MANY = f"the answer has more than {MAX_VALUES:,} values"


def read_number(answer: bytes, gauge: Gauge) -> Outcome:
    """Return the gauge's number in thousandths, rounded up; or None, and why the answer has none."""
    if len(answer) > MAX_ANSWER_BYTES:
        return None, _TOO_LONG

    text = answer.decode(errors="replace")
    try:
        if gauge.json_path:
            numbers = list(_in_json(text, gauge.json_path))
        elif gauge.metric:
            numbers = list(_in_metrics(text, gauge.metric))
        else:
            numbers = [_parse_number(text)]
    except InvalidInput as error:
        return None, str(error)

    if not numbers:
        return None, f"the answer has no number at {shown(gauge.json_path or gauge.metric)}"
    # Rounding first, since 2.007 * 1000 is a little more than 2007.
    return math.ceil(round(min(sum(numbers), MAX_VALUE) * 1_000, 6)), ""


def _parse_number(text: str) -> float:
    try:
        number = float(text)
    except ValueError:
        number = math.nan
    if not 0 <= number <= MAX_VALUE:
        raise InvalidInput(f"{shown(text.strip()[:40])} is not a number from 0 to {MAX_VALUE:.0e}")
    return number


def _in_json(text: str, pattern: str) -> Iterator[float]:
    """Whole paths are compared, since keys may have dots themselves, as those of Dropwizard's metrics do."""
    try:
        document = msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError):
        raise InvalidInput("the answer is not JSON") from None

    pattern = "." + re.sub(r"[\[?]", r"[\g<0>]", pattern)
    unvisited = [("", document)]
    count = 0
    while unvisited:
        path, value = unvisited.pop()
        if len(path) > MAX_SELECTOR_CHARS:
            continue

        if isinstance(value, dict | list):
            count += len(value)
            if count > MAX_VALUES:
                raise InvalidInput(_TOO_MANY)
            items = value.items() if isinstance(value, dict) else enumerate(value)
            unvisited += ((f"{path}.{key}", inner) for key, inner in items)
        elif fnmatchcase(path, pattern):
            yield _parse_number(str(value))


def _in_metrics(text: str, selector: str) -> Iterator[float]:
    """Only the metric's own lines are parsed: prometheus_client would stall the agent with all the others."""
    name, _, labels = selector.partition("{")
    find_labels = re.compile(rf"\b{METRIC_LABEL}").findall
    wanted = set(find_labels(labels))
    lines = re.finditer(rf"^{name}(?:[ \t]*+\{{(.*)\}}|[ \t])[ \t]*+(\S+)", text, re.MULTILINE)
    for count, line in enumerate(lines):
        if count >= MAX_VALUES:
            raise InvalidInput(_TOO_MANY)
        if wanted.issubset(find_labels(line[1] or "")):
            yield _parse_number(line[2])


class CommandGauge(CommandProber):
    """Reads the standard output of a command that exits with status 0."""

    def __init__(self, order: StartCheck, targets: Targets, running: list[str], gauge: Gauge) -> None:
        super().__init__(order, targets, running)
        self._gauge = gauge

    def _follow(self, session: SessionProcess, results: deque[ExecResult]) -> Probe:
        output = bytearray()

        def keep(data: bytes) -> None:
            if len(output) <= MAX_ANSWER_BYTES:
                output.extend(data)

        code, text = yield from follow_session(session, results, keep)
        if code != 0:
            return None, text
        return read_number(bytes(output), self._gauge)


class _Response:
    """Collects what httptools parses."""

    def __init__(self) -> None:
        self.parser = httptools.HttpResponseParser(self)
        self.body = bytearray()
        self.is_complete = False
        self.ends_at_close = True

    def on_header(self, name: bytes, _value: bytes) -> None:
        if name.lower() in (b"content-length", b"transfer-encoding"):
            self.ends_at_close = False

    def on_body(self, data: bytes) -> None:
        self.body += data

    def on_message_complete(self) -> None:
        self.is_complete = self.parser.get_status_code() >= 200


class HttpGauge(NetworkProber):
    """Reads the body of a response with the status 200. Any number of services may ask one task, so they take turns."""

    def __init__(self, order: StartCheck, targets: Targets, running: list[str], gauge: Gauge) -> None:
        super().__init__(order, targets)
        self._tenant = order.launch.tenant
        self._running = running
        self._gauge = gauge

    def probe(self) -> Probe:
        return take_turn(super().probe(), self._tenant, self._running)

    def _read_response(self, connection: socket.socket) -> Probe:
        try:
            response = yield from _receive(connection)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade):
            return None, "the answer is not HTTP"
        except InvalidInput as error:
            return None, str(error)

        status = response.parser.get_status_code()
        if status != 200:
            return None, f"HTTP status {status}"
        return read_number(bytes(response.body), self._gauge)


def _receive(connection: socket.socket) -> Generator[bool, None, _Response]:
    response = _Response()
    size_bytes = 0
    while True:
        yield True
        for _ in range(MAX_READS):
            try:
                data = connection.recv(READ_BYTES)
            except WOULD_BLOCK:
                break

            size_bytes += len(data)
            if size_bytes > MAX_ANSWER_BYTES:
                raise InvalidInput(_TOO_LONG)
            if not data and not (size_bytes and response.ends_at_close):
                raise InvalidInput("the connection was closed before the answer's end")

            response.parser.feed_data(data)
            if response.is_complete or not data:
                return response
