"""The channel of asyncio programs: a runtime with the full transport, and a mailbox for the answers."""

import asyncio
import time
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, nullcontext

from msgspec.structs import replace

from mesos_actor.protocol.ids import Address, Node, OperationId, Principal, node_of
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import Leader, QueryResult
from mesos_actor.protocol.messages.containers import FetchNoted, FileData, FileList, ReadFile, RemovalsFound
from mesos_actor.protocol.messages.exec_sessions import (
    AttachContainer,
    ControlExec,
    ExecResult,
    ReadExec,
    StartExec,
    WriteExec,
)
from mesos_actor.protocol.messages.history import ExportedHistory
from mesos_actor.protocol.messages.raft import MemberDescription, RegistryPiece
from mesos_actor.protocol.messages.results import CopyProgress, ResultsDeleted
from mesos_actor.protocol.messages.scheduler import OperationResult, Refused
from mesos_actor.protocol.ports import Outlet
from mesos_actor.protocol.senders import Sender
from mesos_actor.runtime.channels import Report, UnansweredRequests
from mesos_actor.runtime.logs import Log
from mesos_actor.runtime.loop import Runtime
from mesos_actor.transport import descriptors, master_list
from mesos_actor.transport.security import Keys
from mesos_actor.transport.settings import TransportSettings
from mesos_actor.transport.transport import Deliver, LinkLost, Transport
from mesos_actor.transport.zmq import ZmqTransport

ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (
        Leader,
        QueryResult,
        OperationResult,
        FileData,
        FileList,
        FetchNoted,
        ResultsDeleted,
        CopyProgress,
        RemovalsFound,
        ExecResult,
        MemberDescription,
        RegistryPiece,
        ExportedHistory,
        Refused,
    ),
    Sender.ASKED,
)
"""The messages that a client accepts: only answers to its own requests."""
SETTINGS = TransportSettings(max_dialled=10_000)
"""The settings of a client's transport."""
OF_SESSIONS = (StartExec, AttachContainer, ReadExec, WriteExec, ControlExec)
"""The requests of exec sessions, which never wait for another host's. A session needs its link all the time, as in a
wide `srun`.
"""
TICK_S = 1.0
"""The step in which a timeout is counted, so that a blocked loop, as under `logs | less`, is not blamed on the peer."""
MAX_TICKS = 5
"""The most steps of one timeout. A long one has longer steps, since thousands of held reads may be counting."""
TURN_MS = 250
"""How long a read is held while hosts have to take turns for the links."""


class LoopedChannel:
    """A client's channel on the running asyncio loop, for any number of requests at once, to masters and agents."""

    _transport: ZmqTransport

    def __init__(self, masters: KnownMasters, keys: Keys | None, report: Report) -> None:
        def transport(deliver: Deliver, lost: LinkLost) -> Transport:
            self._transport = ZmqTransport(
                security=keys, on_deliver=deliver, on_link_lost=lost, masters=masters, settings=SETTINGS, report=report
            )
            return self._transport

        self._answers = _Answers()
        self._masters = masters
        self._max_links = descriptors.max_links()
        self._free_links = asyncio.Semaphore(self._max_links)
        #: The open requests of each host that has some, and the other hosts with a link, the longest unused first.
        self._busy: Counter[Node] = Counter()
        self._idle: dict[Node, None] = {}
        self._list = master_list.ListFollower(masters)
        self._runtime = Runtime(transport=transport, log=Log(level="error"))
        self._runtime.add_port("client", self._answers)
        self._runtime.add_port(master_list.MAILBOX, self._list)

    @property
    def keys(self) -> Keys | None:
        return self._transport.keys

    @property
    def lost_links(self) -> int:
        """How many links have ended so far."""
        return self._answers.lost_links

    async def open(self) -> None:
        await self._runtime.start()

    async def close(self) -> None:
        await self._runtime.stop()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def is_absent(self, node: Node) -> bool:
        return self._transport.is_absent(node)

    def is_connected(self, node: Node) -> bool:
        return self._transport.connected_at(node, but=()) == node

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        if to.endswith(("/master", "/registry")):
            self._list.watch(to)  # now, because a command may end with the answer
            return await self._answers.ask(to, message, operation_id, timeout_s)

        node = node_of(to)
        async with nullcontext() if isinstance(message, OF_SESSIONS) else self._slot_for_link(node, message):
            if isinstance(message, ReadFile) and message.wait_ms > TURN_MS and self._free_links.locked():
                message = replace(message, wait_ms=TURN_MS)
            self._transport.connect(node)
            return await self._answers.ask(to, message, operation_id, timeout_s)

    @asynccontextmanager
    async def _slot_for_link(self, node: Node, message: Message) -> AsyncIterator[None]:
        """Wait until few enough hosts have open requests, and end the longest unused link if there are too many."""
        # Held reads follow each other without a gap, so they line up again, or their hosts would keep all slots.
        is_held = isinstance(message, ReadFile) and message.wait_ms > 0
        if node not in self._busy or (is_held and self._free_links.locked()):
            await self._free_links.acquire()
            if node in self._busy:  # by another request that has waited
                self._free_links.release()
        self._busy[node] += 1
        self._idle.pop(node, None)

        if len(self._busy) + len(self._idle) > self._max_links:
            unused = next(iter(self._idle))
            del self._idle[unused]
            if not self._answers.awaits(unused) and unused not in map(node_of, self._masters):
                self._transport.hang_up(unused)
        try:
            yield
        finally:
            self._busy[node] -= 1
            if not self._busy[node]:
                del self._busy[node]
                self._idle[node] = None
                self._free_links.release()


class _Answers:
    """The client's mailbox: passes each answer to the request that waits for it."""

    def __init__(self) -> None:
        #: operation -> (target node, future of its answer, which is None if the link is lost)
        self._waiting: dict[OperationId, tuple[Node, asyncio.Future[Message | None]]] = {}
        self._unanswered = UnansweredRequests()
        self._outlet: Outlet | None = None
        self.lost_links = 0

    def start(self, outlet: Outlet) -> None:
        self._outlet = outlet

    def awaits(self, node: Node) -> bool:
        return any(there == node for there, _ in self._waiting.values())

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        assert self._outlet is not None, "asked before the client was entered"
        pending, to_send = self._unanswered.begin(to, message, operation_id, time.monotonic())
        if pending.answer is not None:
            return pending.answer

        future: asyncio.Future[Message | None] = asyncio.get_running_loop().create_future()
        self._waiting[operation_id] = node_of(to), future
        try:
            if to_send is not None:
                self._outlet.send(to, to_send)
            tick_s = max(TICK_S, timeout_s / MAX_TICKS)
            while timeout_s > 0 and not future.done():
                await asyncio.wait([future], timeout=min(timeout_s, tick_s))
                timeout_s -= tick_s
            if future.done():
                return future.result()
            self._unanswered.keep(to, message, operation_id, pending, time.monotonic())
            return None
        finally:
            self._waiting.pop(operation_id, None)

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if type(message) not in ACCEPTS:
            return
        operation_id = getattr(message, "operation_id", None)
        if isinstance(message, Refused) and not message.operation_id and len(self._waiting) == 1:
            # A peer that could not decode the request refuses without an operation id.
            operation_id = next(iter(self._waiting))
        if not operation_id:
            return

        there, future = self._waiting.get(operation_id, ("", None))
        # The request may wait at another master by now, for whose answer this master's refusal must not pass.
        if there != node_of(sender) and self._unanswered.store_answer(node_of(sender), operation_id, message):
            return
        if future is not None and not future.done():
            future.set_result(message)

    def on_link_lost(self, node: Node) -> None:
        """End the pending requests to `node`, which will get no answer. See ports.LinkListener."""
        self.lost_links += 1
        self._unanswered.forget_link(node)
        for there, future in self._waiting.values():
            if there == node and not future.done():
                future.set_result(None)

    def close(self) -> None:
        for _, future in self._waiting.values():
            future.cancel()
