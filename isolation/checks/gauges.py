"""Probes that read a number from a task, by HTTP or from a command. Their code is that number, in thousandths.

The task chooses the answer and the agent's own process parses it, so every step has a bound.
"""

import contextlib
import io
import math
import re
import socket
from collections import deque
from collections.abc import Generator, Iterator
from fnmatch import fnmatchcase
from http.client import HTTPException, HTTPResponse, IncompleteRead
from typing import cast

import msgspec

from mesos_actor.isolation.checks.port import Outcome, Probe
from mesos_actor.isolation.checks.probers import (
    MAX_READS,
    WOULD_BLOCK,
    CommandProber,
    NetworkProber,
    follow_session,
    take_turn,
)
from mesos_actor.isolation.exec_sessions.session import SessionProcess
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.containers import Gauge, StartCheck
from mesos_actor.protocol.messages.exec_sessions import ExecResult
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.gauges import MAX_SELECTOR_CHARS, MAX_VALUE, METRIC_LABEL

MAX_ANSWER_BYTES = 1 << 20
"""The largest answer from which a gauge's number is read."""
MAX_VALUES = 20_000
"""The most values of a JSON document, or series of one metric, that are examined."""
MAX_LINES = 20_000
"""The most header lines and chunks that are parsed for one HTTP response."""
MAX_HEAD_BYTES = 64 << 10
"""The limit on the status lines and headers of an HTTP response."""
READ_BYTES = 16 << 10
"""The size of one read from a task's socket."""
_HEAD = re.compile(rb"(?:HTTP/1\.\d 1.*\n(?:[^\r\n].*\n)*+\r?\n)*+((?:[^\r\n].*\n)++\r?\n)")
"""A pattern that skips interim responses, and captures the status line and headers of the final one."""
_CUT_SHORT = "the connection was closed before the answer's end"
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
    except msgspec.DecodeError, RecursionError:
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
    """A prober that reads a number from the standard output of a command that exits with status 0."""

    def __init__(self, request: StartCheck, targets: Targets, running: list[str], gauge: Gauge) -> None:
        super().__init__(request, targets, running)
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


class _Received(io.BytesIO):
    """What has arrived of a response. It stands in for the socket of http.client, which would block on a real one."""

    lines = 0
    has_ended = False
    _is_reset = False

    def receive(self, connection: socket.socket) -> Generator[bool, None, bytes]:
        """Wait for more input or for its end, and return all input so far. Raises InvalidInput."""
        if self.has_ended or self._is_reset:
            raise InvalidInput(_CUT_SHORT)
        known_bytes = self.seek(0, io.SEEK_END)
        while self.tell() == known_bytes and not self.has_ended and not self._is_reset:
            yield True
            for _ in range(MAX_READS):
                try:
                    data = connection.recv(READ_BYTES)
                except WOULD_BLOCK:
                    break
                except ConnectionResetError:
                    self._is_reset = True  # the whole answer may have arrived before
                    break
                if not data:
                    self.has_ended = True
                    break
                self.write(data)
        if self.tell() > MAX_ANSWER_BYTES:
            raise InvalidInput(_TOO_LONG)
        return self.getvalue()

    def parse_head(self, offset: int) -> HTTPResponse:
        """Return the response that starts at `offset`. Raises HTTPException."""
        self.seek(offset)
        response = HTTPResponse(cast(socket.socket, self))
        response.begin()
        return response

    def makefile(self, _mode: str) -> _Received:
        return self

    def readline(self, size: int | None = -1, /) -> bytes:
        self.lines += 1
        if self.lines > MAX_LINES:
            raise HTTPException("too many chunks")
        return super().readline(size)

    def close(self) -> None:
        """Stay open: http.client closes its file after an incomplete body, whose rest may still arrive."""


class HttpGauge(NetworkProber):
    """A prober that reads a number from the body of a task's HTTP response with the status 200. Any number of services
    may ask one task, so they take turns.
    """

    def __init__(self, request: StartCheck, targets: Targets, running: list[str], gauge: Gauge) -> None:
        super().__init__(request, targets)
        self._tenant = request.launch.tenant
        self._running = running
        self._gauge = gauge

    def probe(self) -> Probe:
        return take_turn(super().probe(), self._tenant, self._running)

    def _read_response(self, connection: socket.socket) -> Probe:
        try:
            body = yield from _receive_body(connection)
        except InvalidInput as error:
            return None, str(error)
        except HTTPException, OverflowError:
            return None, "the answer is not HTTP, or has too many headers or chunks"
        return read_number(body, self._gauge)


def _receive_body(connection: socket.socket) -> Generator[bool, None, bytes]:
    """Receive the body of a response. Raises InvalidInput, and the errors of http.client."""
    received = _Received()
    data = b""
    while not (head := _HEAD.match(data, 0, MAX_HEAD_BYTES)):
        if len(data) > MAX_HEAD_BYTES or not b"HTTP/".startswith(data[:5]):
            raise InvalidInput("the answer is not HTTP")
        data = yield from received.receive(connection)

    response = received.parse_head(head.start(1))
    if response.status != 200:
        raise InvalidInput(f"HTTP status {response.status}")

    while True:
        if response.chunked:
            may_be_whole = data.endswith(b"\r\n\r\n")
        else:
            may_be_whole = response.length is not None and len(data) >= head.end() + response.length
        if may_be_whole or received.has_ended:
            with contextlib.suppress(IncompleteRead):
                return received.parse_head(head.start(1)).read()
        data = yield from received.receive(connection)
