"""The probes: TCP, HTTP and HTTPS on non-blocking sockets in the agent's own process, and commands.

A probe's socket is made in its task's network namespace. A socket stays in the namespace in which it was created. A
privileged agent enters the namespace for that one call. Any other agent must first enter the task's user namespace,
which a process with threads cannot do, so a helper process creates its sockets in batches.

Command probes run as exec sessions and so share the task's container, user and limits.
"""

from __future__ import annotations

import errno
import functools
import os
import re
import socket
import ssl
import subprocess
import sys
from collections import deque
from collections.abc import Generator
from contextlib import closing
from pathlib import Path

from msgspec.structs import replace

from ...protocol.errors import MesosActorError, Unavailable
from ...protocol.ids import OperationId
from ...protocol.messages.containers import StartCheck
from ...protocol.messages.exec_sessions import ExecResult, ReadExec, SpawnExec
from ...protocol.messages.values import HTTP, HTTPS, TCP
from ..confinement.syscalls import CLONE_NEWNET, setns
from ..exec_sessions.session import SessionProcess
from ..exec_sessions.target import Targets
from .port import Probe

MAX_COMMANDS = 128
MAX_COMMANDS_PER_TENANT = 16
"""Limits on command probes that run at once on an agent. Further probes wait."""
MAX_OUTPUT_BYTES = 200
"""The end of the command's output that is part of the result."""
_NO_ID = OperationId("")


class CommandProber:
    """`running` has the tenant of each running command probe, and is shared by all probers of the agent."""

    def __init__(self, order: StartCheck, targets: Targets, running: list[str]) -> None:
        own = order.launch.command
        check = order.check
        command = replace(own, argv=check.argv, shell=False, env=own.env | dict(check.env), input=False)
        self._spawn = SpawnExec(_NO_ID, "", replace(order.launch, command=command), order.pid)
        self._targets = targets
        self._running = running

    def probe(self) -> Probe:
        running = self._running
        tenant = self._spawn.launch.tenant
        while len(running) >= MAX_COMMANDS or running.count(tenant) >= MAX_COMMANDS_PER_TENANT:
            yield False
        results: deque[ExecResult] = deque()
        running.append(tenant)
        try:
            with closing(SessionProcess(self._spawn, self._targets, results.append)) as session:
                return (yield from _follow(session, results))
        except (MesosActorError, OSError) as error:
            raise Unavailable(f"cannot start the command: {error}") from None
        finally:
            running.remove(tenant)

    def close(self) -> None:
        """Do nothing: each probe ends its own session."""


def _follow(session: SessionProcess, results: deque[ExecResult]) -> Probe:
    result = yield from _next_result(results, counts=False)
    output = b""
    read_bytes = 0
    while not result.error and result.wait_status is None:
        session.on_request(ReadExec(_NO_ID, "", read_bytes))
        result = yield from _next_result(results, counts=True)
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


BATCH_SOCKETS = 32
OWN_NAMESPACE = Path("/proc/thread-self/ns/net")
HELPER = Path(__file__).with_name("socket_helper.py")
_STREAM = socket.SOCK_STREAM | socket.SOCK_NONBLOCK


class TaskSockets:
    """The source of one check's sockets."""

    def __init__(self, order: StartCheck, targets: Targets) -> None:
        self._order = order
        self._targets = targets
        self._family = socket.AF_INET6 if order.check.ipv6 else socket.AF_INET
        #: None until the first probe has looked whether the agent gave the task another network than the host's.
        self._is_on_host: bool | None = None if order.launch.command.is_on_host_network else False
        self._namespace: int | None = None
        self._spare: list[int] = []

    def take(self) -> Generator[bool, None, socket.socket]:
        """Return a new non-blocking socket; yields False while it waits. Raises Unavailable."""
        try:
            if self._is_on_host is None:
                self._is_on_host = not self._targets.has_joined_network(self._order.launch)
            if self._is_on_host:
                return socket.socket(self._family, _STREAM)
            if self._namespace is None:
                self._namespace = self._targets.open_network(self._order.launch, self._order.pid)
            if not self._spare:
                try:
                    return self._create_inside(self._namespace)
                except PermissionError:
                    yield from self._ask_helper(self._namespace)
            return socket.socket(self._family, _STREAM, fileno=self._spare.pop())
        except (MesosActorError, OSError) as error:
            raise Unavailable(f"cannot create a socket in the task's network: {error}") from None

    def _create_inside(self, namespace: int) -> socket.socket:
        with OWN_NAMESPACE.open("rb", buffering=0) as own:
            setns(own.fileno(), CLONE_NEWNET)  # proves that this thread may return
            setns(namespace, CLONE_NEWNET)
            try:
                return socket.socket(self._family, _STREAM)
            finally:
                setns(own.fileno(), CLONE_NEWNET)

    def _ask_helper(self, namespace: int) -> Generator[bool, None, None]:
        ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        argv = [sys.executable, "-I", "-S", str(HELPER), str(int(self._family)), str(BATCH_SOCKETS)]
        with ours, theirs, subprocess.Popen(argv, stdin=namespace, stdout=theirs.fileno(), env={}) as helper:
            theirs.close()
            try:
                while helper.poll() is None:
                    yield False
            finally:
                helper.kill()
            problem, self._spare, _, _ = socket.recv_fds(ours, 1_000, BATCH_SOCKETS)
        for descriptor in self._spare:
            os.set_inheritable(descriptor, False)
        if not self._spare:
            raise Unavailable(problem.decode().strip() or f"no socket from the helper (status {helper.returncode})")

    def close(self) -> None:
        """Close the unused sockets and the namespace."""
        for descriptor in (*self._spare, self._namespace):
            if descriptor is not None:
                os.close(descriptor)


MAX_RESPONSE_BYTES = 64 << 10
MAX_READS = 16
"""Reads of one response that return data. With TLS, each returns one record."""
MAX_STATUS_BYTES = 2 << 10
"""The final status must be within so many bytes. With MAX_READS, this bounds what a task can make a probe cost."""
_STATUS = re.compile(rb"(?>HTTP/1\.[01] 1\d\d.*?\r\n\r\n)*HTTP/1\.[01] ([2-9]\d\d)\s", re.DOTALL).match
_WOULD_BLOCK = (BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError)


@functools.cache
def _tls_context() -> ssl.SSLContext:
    """A task's certificate does not name the loopback address, so it is not verified (as in Mesos and Kubernetes)."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


class NetworkProber:
    """Opens a new connection for each probe, so that a task which no longer accepts connections fails."""

    def __init__(self, order: StartCheck, targets: Targets) -> None:
        self._check = check = order.check
        self._sockets = TaskSockets(order, targets)
        self._address = ("::1" if check.ipv6 else "127.0.0.1", check.port)
        host = f"{'[::1]' if check.ipv6 else '127.0.0.1'}:{check.port}"
        own = (("Host", host), ("User-Agent", "mesos-actor-check"), ("Accept", "*/*"), ("Connection", "close"))
        headers = {name.lower(): f"{name}: {value}\r\n" for name, value in (*own, *check.headers)}
        self._request = f"GET {check.path} HTTP/1.1\r\n{''.join(headers.values())}\r\n".encode()

    def probe(self) -> Probe:
        kind = self._check.kind
        port = self._check.port
        connection = yield from self._sockets.take()
        try:
            if kind == HTTP:
                # The handshake's last ACK then travels with the request (HAProxy: `tcp-smart-connect`).
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
            yield from self._connect(connection, waits=kind != HTTP)
            if kind == TCP:
                return 0, f"port {port}: connected"
            if kind == HTTPS:
                connection = _tls_context().wrap_socket(connection, do_handshake_on_connect=False)
            unsent = self._request
            while unsent:
                try:
                    unsent = unsent[connection.send(unsent) :]
                except _WOULD_BLOCK:
                    yield True
            code = yield from _read_status(connection, MAX_READS if kind == HTTPS else 1)
        except OSError as error:
            return 1 if kind == TCP else None, f"port {port}: {error.strerror or error}"
        finally:
            connection.close()
        return code, f"port {port}: no HTTP response" if code is None else f"HTTP status {code}"

    def _connect(self, connection: socket.socket, waits: bool) -> Generator[bool, None, None]:
        """Unless it `waits`, the first `send` waits for the connection, or raises the connection's error."""
        number = connection.connect_ex(self._address)
        if number == errno.EADDRNOTAVAIL and not self._check.ipv6:
            raise Unavailable("the host has no free local port")
        # On loopback, the handshake is normally complete when the first call returns.
        if number == errno.EINPROGRESS:
            if not waits:
                return
            while (number := connection.connect_ex(self._address)) == errno.EALREADY:
                yield True
        if number:
            raise OSError(number, os.strerror(number))

    def close(self) -> None:
        self._sockets.close()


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
            except _WOULD_BLOCK:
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
