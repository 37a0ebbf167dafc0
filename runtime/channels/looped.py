"""The channel of asyncio programs: a runtime with the full transport, and a mailbox for the answers."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from ...protocol.ids import Address, Node, OperationId, Principal, node_of
from ...protocol.known_masters import KnownMasters
from ...protocol.messages.base import Message
from ...protocol.messages.clients import Leader, QueryResult
from ...protocol.messages.containers import FetchNoted, FileData, FileList, RemovalsFound
from ...protocol.messages.exec_sessions import ExecResult
from ...protocol.messages.history import ExportedHistory
from ...protocol.messages.raft import MemberDescription, RegistryPiece
from ...protocol.messages.scheduler import OperationResult, Refused
from ...protocol.ports import Outlet
from ...protocol.senders import Sender
from ...transport import master_list
from ...transport.security import Keys
from ...transport.transport import Deliver, LinkLost, Transport
from ...transport.zmq import ZmqTransport
from ..logs import Log
from ..loop import Runtime
from . import Report

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (
        Leader,
        QueryResult,
        OperationResult,
        FileData,
        FileList,
        FetchNoted,
        RemovalsFound,
        ExecResult,
        MemberDescription,
        RegistryPiece,
        ExportedHistory,
        Refused,
    ),
    Sender.ASKED,
)
"""A client accepts only answers to its own requests."""


class LoopedChannel:
    """A `Channel` on the running loop, for any number of requests at once, to masters and agents."""

    _transport: ZmqTransport

    def __init__(self, masters: KnownMasters, keys: Keys | None, report: Report) -> None:
        def transport(deliver: Deliver, lost: LinkLost) -> Transport:
            self._transport = ZmqTransport(
                security=keys, on_deliver=deliver, on_link_lost=lost, masters=masters, report=report
            )
            return self._transport

        self._answers = _Answers()
        self._list = master_list.ListFollower(masters)
        self._runtime = Runtime(transport=transport, log=Log(level="error"))
        self._runtime.add_port("client", self._answers)
        self._runtime.add_port(master_list.MAILBOX, self._list)

    @property
    def keys(self) -> Keys | None:
        return self._transport.keys

    async def open(self) -> None:
        await self._runtime.start()

    async def close(self) -> None:
        await self._runtime.stop()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def is_absent(self, node: Node) -> bool:
        return self._transport.is_absent(node)

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        if to.endswith(("/master", "/registry")):
            self._list.watch(to)  # now, because a command may end with the answer
        try:
            return await asyncio.wait_for(self._answers.ask(to, message, operation_id), timeout_s)
        except TimeoutError:
            return None


class _Answers:
    """The client's mailbox: passes each answer to the request that waits for it."""

    def __init__(self) -> None:
        #: operation -> (target node, future of its answer, which is None if the link is lost)
        self._waiting: dict[OperationId, tuple[Node, asyncio.Future[Message | None]]] = {}
        self._outlet: Outlet | None = None

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    async def ask(self, to: Address, message: Message, operation_id: OperationId) -> Message | None:
        assert self._outlet is not None, "asked before the client was entered"
        future: asyncio.Future[Message | None] = asyncio.get_running_loop().create_future()
        self._waiting[operation_id] = node_of(to), future
        try:
            self._outlet.send(to, message)
            return await future
        finally:
            self._waiting.pop(operation_id, None)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if type(message) not in ACCEPTS:
            return
        operation_id = getattr(message, "operation_id", None)
        if isinstance(message, Refused) and not message.operation_id and len(self._waiting) == 1:
            # A peer that could not decode the request refuses without an operation id.
            operation_id = next(iter(self._waiting))
        _, future = self._waiting.get(operation_id, ("", None)) if operation_id else ("", None)
        if future is not None and not future.done():
            future.set_result(message)

    def on_link_lost(self, node: Node) -> None:
        """End the pending requests to `node`, which will get no answer. See ports.LinkListener."""
        for there, future in self._waiting.values():
            if there == node and not future.done():
                future.set_result(None)

    def close(self) -> None:
        for _, future in self._waiting.values():
            future.cancel()
