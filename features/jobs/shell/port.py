"""The `schedulers` port of a master: starts and kills scheduler processes, each with a temporary key of its principal.

A process is forked from a zygote (runtime/system/zygote.py), and reads its settings from its connection to the master.
It is killed when that closes, and its exit status arrives there.
"""

import asyncio
import contextlib
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec
import zmq

from mesos_actor.protocol.ids import Address, Principal, address, local
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.jobs import SchedulersExited, StartSchedulers, StopSchedulers
from mesos_actor.protocol.ports import BasePort
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.runtime.logs import LogStyle
from mesos_actor.runtime.system.zygote import request_fork
from mesos_actor.transport.zmq import ZmqTransport

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((StartSchedulers, StopSchedulers), Sender.PORT)
"""The messages that the port accepts, and who may send each."""


class ProcessConfig(msgspec.Struct, frozen=True):
    """The settings of a scheduler process, sent as one line of JSON."""

    master: Address
    token: str
    kind: str
    principal: str
    keys: tuple[bytes, bytes, bytes] | None
    """The cluster's public key, and the process's public and secret keys; None in a cluster without keys."""
    log_style: LogStyle
    published: str = ""
    """The master's `cluster.pub`, which names the key that it listens with after a rotation."""


class _Child(NamedTuple):
    connection: socket.socket
    public_key: bytes


class SchedulersPort(BasePort):
    """The master's port that starts and kills scheduler processes. `zygote` is the control socket of their zygote.
    Without one, or after its death, `python -m program` becomes the next. `transport` returns the master's open
    transport.
    """

    def __init__(
        self, program: str, zygote: socket.socket | None, transport: Callable[[], ZmqTransport], log_style: LogStyle
    ) -> None:
        self._program = program
        self._zygote = zygote
        self._executed: subprocess.Popen[bytes] | None = None
        self._transport = transport
        self._log_style: LogStyle = log_style
        self._children: dict[str, _Child] = {}

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, StartSchedulers):
            try:
                self._spawn(message)
            except OSError as error:
                self._outlet.send(sender, SchedulersExited(message.token, f"could not be started: {error}"))
        elif isinstance(message, StopSchedulers) and message.token in self._children:
            self._kill(message.token)

    def close(self) -> None:
        for token in list(self._children):
            self._kill(token)
        if self._executed is not None:  # a forked one serves the next port too, if the master's start is repeated
            self._end_zygote()

    def _spawn(self, message: StartSchedulers) -> None:
        public, secret = zmq.curve_keypair()
        master_keys = self._transport().keys
        master = address(self._outlet.node, "master")
        keys = None
        published = ""
        if master_keys is not None:
            keys = (master_keys.server_public, public, secret)
            if master_keys.directory:
                published = str(master_keys.directory / "cluster.pub")

        config = ProcessConfig(master, message.token, message.kind, message.principal, keys, self._log_style, published)
        connection = self._fork()
        self._transport().set_temporary_key(public, message.principal)
        self._children[message.token] = _Child(connection, public)
        asyncio.get_running_loop().add_reader(connection, self._on_exit, message.token)
        with contextlib.suppress(ConnectionError):  # `_on_exit` follows
            connection.sendall(msgspec.json.encode(config) + b"\n")
        self._outlet.log("scheduler_process_started", principal=message.principal, kind=message.kind)

    def _fork(self) -> socket.socket:
        if self._zygote is not None:
            try:
                return request_fork(self._zygote)
            except (ConnectionError, BlockingIOError) as error:
                self._outlet.log("scheduler_zygote_lost", "warning", text=f"{error}; starting another")
                self._end_zygote()

        self._zygote, theirs = socket.socketpair()
        self._zygote.settimeout(0)  # the master must never wait for it
        with theirs:
            command = [sys.executable, "-P", "-m", self._program]  # -P keeps the working directory out of sys.path
            self._executed = subprocess.Popen(command, stdin=theirs.fileno())
        return request_fork(self._zygote)

    def _end_zygote(self) -> None:
        if self._zygote is not None:
            self._zygote.close()
        if self._executed is not None:
            self._executed.kill()
            self._executed.wait()
        self._zygote = self._executed = None

    def _kill(self, token: str) -> None:
        connection, public_key = self._children.pop(token)
        self._transport().set_temporary_key(public_key, None)
        asyncio.get_running_loop().remove_reader(connection)
        connection.close()

    def _on_exit(self, token: str) -> None:
        text = "ended without a status"
        with contextlib.suppress(ConnectionError, ValueError):  # its zygote or its parent was killed
            status = int(self._children[token].connection.recv(32))
            if status < 0:
                text = f"was killed by signal {-status}"
            else:
                text = f"exited with status {status}"
        self._kill(token)
        self._outlet.send(local("master"), SchedulersExited(token, text))
