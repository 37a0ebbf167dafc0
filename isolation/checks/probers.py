"""The probes of tasks' checks: commands, and TCP, HTTP and HTTPS on non-blocking sockets in the agent's own process.

A probe's socket is made in its task's network. A readiness check of a listed port goes to the address at which clients
arrive. Any other check only asks whether the program lives, so loopback will do too.

Command probes run as exec sessions and so share the task's container, user and limits.
"""

import errno
import functools
import os
import re
import socket
import ssl
from collections import deque
from collections.abc import Callable, Generator
from contextlib import closing

from msgspec.structs import replace

from mesos_actor.isolation.checks.port import OnlyLoopback, Probe
from mesos_actor.isolation.exec_sessions.session import SessionProcess
from mesos_actor.isolation.exec_sessions.target import Targets
from mesos_actor.isolation.exec_sessions.task_network import LOOPBACK, LOOPBACK_IPV6, TaskNetwork
from mesos_actor.protocol.errors import MesosActorError, Unavailable
from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.containers import StartCheck
from mesos_actor.protocol.messages.exec_sessions import ExecResult, ReadExec, SpawnExec
from mesos_actor.protocol.messages.values import HTTP, HTTPS, TCP
from mesos_actor.protocol.validation.network import is_loopback

MAX_RUNNING = 128
"""The most command probes that run at once on an agent, and likewise the most HTTP gauges. Further probes wait."""
MAX_RUNNING_PER_TENANT = 16
"""The most command probes of one tenant that run at once, and likewise the most HTTP gauges."""
MAX_OUTPUT_BYTES = 200
"""The most bytes from the end of a command's output that a probe's result includes."""
_NO_ID = OperationId("")


def take_turn(probe: Probe, tenant: str, running: list[str]) -> Probe:
    """Run the probe once the limits allow it. `running` has the tenant of each running probe of its kind."""
    while len(running) >= MAX_RUNNING or running.count(tenant) >= MAX_RUNNING_PER_TENANT:
        yield False

    running.append(tenant)
    try:
        return (yield from probe)
    finally:
        running.remove(tenant)


class CommandProber:
    """A prober that checks a task by running a command in its container. `running` has the tenant of each running
    command probe, and is shared by all probers of the agent.
    """

    def __init__(self, request: StartCheck, targets: Targets, running: list[str]) -> None:
        own = request.launch.command
        check = request.check
        command = replace(own, argv=check.argv, shell=False, env=own.env | dict(check.env), input=False)
        self._spawn = SpawnExec(_NO_ID, "", replace(request.launch, command=command), request.pid)
        self._targets = targets
        self._running = running

    def probe(self) -> Probe:
        return take_turn(self._run_command(), self._spawn.launch.tenant, self._running)

    def _run_command(self) -> Probe:
        results: deque[ExecResult] = deque()
        try:
            with closing(SessionProcess(self._spawn, self._targets, results.append)) as session:
                return (yield from self._follow(session, results))
        except (MesosActorError, OSError) as error:
            raise Unavailable(f"cannot start the command: {error}") from None

    def _follow(self, session: SessionProcess, results: deque[ExecResult]) -> Probe:
        return follow_session(session, results, lambda _data: None)

    def close(self) -> None:
        """Do nothing: each probe ends its own session."""


def follow_session(session: SessionProcess, results: deque[ExecResult], on_stdout: Callable[[bytes], None]) -> Probe:
    """Wait for the command's exit status."""
    result = yield from _next_result(results, counts=False)
    output = b""
    read_bytes = 0
    while not result.error and result.wait_status is None:
        session.on_request(ReadExec(_NO_ID, "", read_bytes))
        result = yield from _next_result(results, counts=True)
        if not result.is_stderr:
            on_stdout(result.data)
        output = (output + result.data)[-MAX_OUTPUT_BYTES:]
        read_bytes = read_bytes + len(result.data)
        if result.data and read_bytes > MAX_OUTPUT_BYTES:
            yield True  # endless output must not hold the loop
    if result.wait_status is None:
        return None, result.error
    code = os.waitstatus_to_exitcode(result.wait_status)
    if code < 0:
        return None, f"terminated by signal {-code}"
    text = "".join(
        character if character.isprintable() else " " for character in output.decode(errors="replace")
    ).strip()
    return code, f"exit status {code}: {text}".removesuffix(": ")


def _next_result(results: deque[ExecResult], counts: bool) -> Generator[bool, None, ExecResult]:
    while not results:
        yield counts
    return results.popleft()


def _loopback_text(port: int, address: str) -> str:
    return f"port {port} listens only on loopback, so {address} refuses connections; listen on 0.0.0.0"


class ListenerProber:
    """A prober that finds the addresses at which a task's port is bound, without connecting: a program that has no
    check expects no probes. The code is None while nothing listens, and 1 if clients cannot reach what does.
    """

    def __init__(self, request: StartCheck, targets: Targets) -> None:
        self._port = request.check.port
        self._network = TaskNetwork(request.launch, request.pid, targets)

    def probe(self) -> Probe:
        own_address = yield from self._network.own_address()
        if own_address in ("", LOOPBACK):
            return 0, "no other address is listed"

        listeners = self._network.listeners(self._port)
        if not listeners:
            return None, "nothing listens"
        if own_address not in listeners and all(map(is_loopback, listeners)):
            return 1, _loopback_text(self._port, own_address)
        return 0, "it listens"

    def close(self) -> None:
        self._network.close()


MAX_RESPONSE_BYTES = 64 << 10
"""The most bytes of an HTTP response that a probe reads."""
MAX_READS = 16
"""The most reads of one response that return data. With TLS, each returns one record."""
MAX_STATUS_BYTES = 2 << 10
"""The number of leading bytes of a response within which the final status must be. With MAX_READS, this bounds what a
task can make a probe cost.
"""
_STATUS = re.compile(rb"(?>HTTP/1\.[01] 1\d\d.*?\r\n\r\n)*HTTP/1\.[01] ([2-9]\d\d)\s", re.DOTALL).match
WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)
"""The exceptions with which a non-blocking socket says that it is not ready."""


@functools.cache
def _tls_context() -> ssl.SSLContext:
    """A task's certificate does not name the loopback address, so it is not verified (as in Mesos and Kubernetes)."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


class NetworkProber:
    """A prober that checks a task by TCP, HTTP or HTTPS. It opens a new connection for each probe, so that a task which
    no longer accepts connections fails.
    """

    def __init__(self, request: StartCheck, targets: Targets) -> None:
        self._check = check = request.check
        self._network = TaskNetwork(request.launch, request.pid, targets)
        self._is_for_clients = request.is_for_clients
        self._loopback = LOOPBACK_IPV6 if check.ipv6 else LOOPBACK
        host = f"{'[::1]' if check.ipv6 else '127.0.0.1'}:{check.port}"
        own = (("Host", host), ("User-Agent", "mesos-actor-check"), ("Accept", "*/*"), ("Connection", "close"))
        headers = {name.lower(): f"{name}: {value}\r\n" for name, value in (*own, *check.headers)}
        self._request = f"GET {check.path} HTTP/1.1\r\n{''.join(headers.values())}\r\n".encode()

    def probe(self) -> Probe:
        port = self._check.port
        failure = 1 if self._check.kind == TCP else None
        own_address = (yield from self._network.own_address()) or self._loopback
        if self._check.ipv6 and ":" not in own_address:
            own_address = self._loopback  # its author says that it does not serve the listed IPv4 address
        addresses = (own_address, self._loopback) if self._is_for_clients else (self._loopback, own_address)

        was_refused = False
        for address in dict.fromkeys(addresses):
            connection = yield from self._network.socket_for(address)
            if connection is None:
                continue
            try:
                outcome = yield from self._exchange(connection, address)
            except ConnectionRefusedError:
                was_refused = True
                continue
            except OSError as error:
                return failure, f"port {port}: {error.strerror or error}"

            if was_refused and self._is_for_clients:
                return OnlyLoopback(failure, _loopback_text(port, own_address))
            return outcome
        return failure, f"port {port}: {os.strerror(errno.ECONNREFUSED if was_refused else errno.EADDRNOTAVAIL)}"

    def _exchange(self, connection: socket.socket, address: str) -> Probe:
        """Probe one address, and close the socket. Raises OSError."""
        kind = self._check.kind
        port = self._check.port
        try:
            if kind == HTTP:
                # The handshake's last ACK then travels with the request (HAProxy: `tcp-smart-connect`).
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
            yield from self._connect(connection, (address, port), waits=kind != HTTP)
            if kind == TCP:
                return 0, f"port {port}: connected"
            if kind == HTTPS:
                connection = _tls_context().wrap_socket(connection, do_handshake_on_connect=False)
            unsent = self._request
            while unsent:
                try:
                    unsent = unsent[connection.send(unsent) :]
                except WOULD_BLOCK:
                    yield True
            return (yield from self._read_response(connection))
        finally:
            connection.close()

    def _read_response(self, connection: socket.socket) -> Probe:
        code = yield from _read_status(connection, MAX_READS if self._check.kind == HTTPS else 1)
        return code, f"port {self._check.port}: no HTTP response" if code is None else f"HTTP status {code}"

    def _connect(self, connection: socket.socket, address: tuple[str, int], waits: bool) -> Generator[bool]:
        """Unless it `waits`, the first `send` waits for the connection, or raises the connection's error."""
        number = connection.connect_ex(address)
        if number == errno.EADDRNOTAVAIL:
            raise Unavailable("the host has no free local port")
        # On loopback, the handshake is normally complete when the first call returns.
        if number == errno.EINPROGRESS:
            if not waits:
                return
            while (number := connection.connect_ex(address)) == errno.EALREADY:
                yield True
        if number:
            raise OSError(number, os.strerror(number))

    def close(self) -> None:
        self._network.close()


def _read_status(connection: socket.socket, reads: int) -> Generator[bool, None, int | None]:
    """Also reads the body as far as it has arrived: unread data would reset the connection, which servers log."""
    response = b""
    is_over = False
    left_reads = MAX_READS
    while True:
        yield True
        known_bytes = len(response)
        for _ in range(reads):
            try:
                data = connection.recv(MAX_RESPONSE_BYTES - len(response))
            except WOULD_BLOCK:
                break
            except ConnectionResetError:
                data = b""  # the status may have arrived before the reset
            response += data
            left_reads -= 1
            if is_over := not data or not left_reads or len(response) >= MAX_RESPONSE_BYTES:
                break
        if len(response) > known_bytes and (found := _STATUS(response, 0, MAX_STATUS_BYTES)):
            return int(found[1])
        if is_over:
            return None
