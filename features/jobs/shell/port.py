"""The `schedulers` port of a master: starts and kills scheduler processes, each with a temporary key of its principal.

A process reads its settings from standard input, a socket to the master, and exits when that socket closes.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec
import zmq

from ....protocol.ids import Address, Principal, address, local
from ....protocol.messages.base import Message
from ....protocol.messages.jobs import SchedulersExited, StartSchedulers, StopSchedulers
from ....protocol.ports import Outlet
from ....protocol.senders import Sender, may_send
from ....transport.zmq import ZmqTransport

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys((StartSchedulers, StopSchedulers), Sender.PORT)
REAP_INTERVAL_US = 50_000
NICENESS = 5
"""Added to the master's niceness. Three processes that start together then weigh as much as their master."""


class ProcessConfig(msgspec.Struct, frozen=True):
    """The settings of a scheduler process, sent as one line of JSON."""

    master: Address
    token: str
    kind: str
    keys: tuple[bytes, bytes, bytes] | None
    """The cluster's public key, and the process's public and secret keys; None in a cluster without keys."""
    log_json: bool
    published: str = ""
    """The master's `cluster.pub`, which names the key that it listens with after a rotation."""


class _Child(NamedTuple):
    process: subprocess.Popen[bytes]
    connection: socket.socket
    public_key: bytes


class SchedulersPort:
    """Runs scheduler processes with `python -m program`. `transport` returns the master's open transport."""

    def __init__(self, program: str, transport: Callable[[], ZmqTransport], log_json: bool) -> None:
        self._program = program
        self._transport = transport
        self._log_json = log_json
        self._children: dict[str, _Child] = {}

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if not may_send(ACCEPTS, principal, message):
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)
        elif isinstance(message, StartSchedulers):
            try:
                self._spawn(message)
            except OSError as error:
                self._outlet.send(sender, SchedulersExited(message.token, f"could not be started: {error}"))
        elif isinstance(message, StopSchedulers) and message.token in self._children:
            self._reap(self._kill(message.token), "")

    def close(self) -> None:
        for process in [self._kill(token) for token in list(self._children)]:
            process.wait()

    def _spawn(self, message: StartSchedulers) -> None:
        public, secret = zmq.curve_keypair()
        own, master = self._transport().keys, address(self._outlet.node, "master")
        keys = None if own is None else (own.server_public, public, secret)
        published = str(own.directory / "cluster.pub") if own and own.directory else ""
        config = ProcessConfig(master, message.token, message.kind, keys, self._log_json, published)
        # The arguments are only for `ps`. -P keeps the working directory out of the module path.
        command = [sys.executable, "-P", "-m", self._program, message.kind, message.principal]
        # nice(1) also covers Python's own start. A `preexec_fn` would need a fork of the master and its threads.
        command = [shutil.which("nice", path=os.defpath) or "nice", "-n", str(NICENESS), *command]
        ours, theirs = socket.socketpair()
        try:
            with theirs:
                ours.sendall(msgspec.json.encode(config) + b"\n")
                process = subprocess.Popen(command, stdin=theirs.fileno(), stdout=subprocess.DEVNULL)
        except OSError:
            ours.close()
            raise
        self._transport().set_temporary_key(public, message.principal)
        self._children[message.token] = _Child(process, ours, public)
        asyncio.get_running_loop().add_reader(ours, lambda: self._reap(self._kill(message.token), message.token))
        self._outlet.log("scheduler_process_started", pid=process.pid, principal=message.principal, kind=message.kind)

    def _kill(self, token: str) -> subprocess.Popen[bytes]:
        process, connection, public_key = self._children.pop(token)
        self._transport().set_temporary_key(public_key, None)
        asyncio.get_running_loop().remove_reader(connection)
        process.kill()
        connection.close()
        return process

    def _reap(self, process: subprocess.Popen[bytes], token: str) -> None:
        """Collect the exit status without blocking the master, and report it if `token` is not empty."""
        status = process.poll()
        if status is None:
            self._outlet.call_later(REAP_INTERVAL_US, lambda: self._reap(process, token))
        elif token:
            text = f"was killed by signal {-status}" if status < 0 else f"exited with status {status}"
            self._outlet.send(local("master"), SchedulersExited(token, text))
