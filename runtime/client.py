"""The cluster client: sends queries and operations to the leading master, and requests to agents.

`Client` is for asyncio programs. Scripts and the command line block on it through `Connection`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import os
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from typing import Any

from ..actors.leader_search import LeaderSearch
from ..protocol.durations import rounded_up
from ..protocol.errors import InvalidInput, LocalError, MesosActorError, NotFound, Unanswered, Unavailable
from ..protocol.ids import Address, Node, OperationId, Principal, node_of
from ..protocol.known_masters import KnownMasters
from ..protocol.messages.access import Join, PublishedKeys
from ..protocol.messages.base import Message
from ..protocol.messages.clients import Leader, Order, Query, QueryResult, WhoLeads
from ..protocol.messages.containers import FileData, FileList
from ..protocol.messages.exec_sessions import ExecResult
from ..protocol.messages.history import QueryHistory
from ..protocol.messages.jobs import ReadJob, SubmitJob
from ..protocol.messages.raft import MemberDescription, RegistryPiece
from ..protocol.messages.scheduler import ASK_ELSEWHERE, OperationResult, Refused
from ..protocol.ports import Outlet
from ..protocol.resources.text import shown
from ..protocol.senders import Sender
from ..protocol.validation.network import is_loopback
from ..transport import master_list
from ..transport.codec import encode_message
from ..transport.invitations import is_renewal_due, store_published
from ..transport.routes import is_unknown
from ..transport.security import ASK_FOR_INVITATION, Keys
from ..transport.transport import Deliver, LinkLost, Transport
from ..transport.zmq import ZmqTransport
from .config_values import MAX_MASTERS, host_and_port, name_of
from .logs import Log
from .loop import Runtime
from .progress import activity, tell_once

Row = dict[str, Any]

ASK_FIRST_S, ASK_AGAIN_S = 0.3, 1.0
"""Timeouts of the first and of later attempts. After a timeout, the same or the next master is tried."""
LOOK_AGAIN_S = 0.02
"""The retry delay if a master knows no leader, or names an unresponsive one. An election takes under a second."""
NOT_NOW = ("deposed", "full", "unavailable")
"""Refusal reasons after which the same request may be retried later."""
UPLOAD_BYTES_PER_S = 512 << 10
"""A large job gets additional time at this rate. Sending it again too early would overload the masters."""
NO_KEY = f"this user has no key: {ASK_FOR_INVITATION}"
NOT_ADMITTED = (
    "it does not know our key: ask an operator for an invitation if that was revoked or never admitted (masters that "
    "have restarted know it only once a majority runs)"
)
MAX_ROWS = 1_000_000
"""The maximum number of rows that one query returns."""


def new_id() -> OperationId:
    """A new operation id, which the answer echoes."""
    return OperationId(os.urandom(12).hex())


ACCEPTS: Mapping[type[Message], Sender] = dict.fromkeys(
    (Leader, QueryResult, OperationResult, FileData, FileList, ExecResult, MemberDescription, RegistryPiece, Refused),
    Sender.ASKED,
)
"""A client accepts only answers to its own requests."""


class Client:
    """An asyncio client for a cluster. Any master's address is enough.

    Use `async with Client(masters, keys) as client:`, then call `query`, `order` or `ask`.
    """

    def __init__(self, masters: Sequence[Address], keys: Keys | None, timeout_s: float = 5.0) -> None:
        if not masters:
            raise InvalidInput("masters: none given; name at least one as HOST:PORT")
        self.masters = KnownMasters.of(masters)
        self.timeout_s = timeout_s
        self.failover_timeout_s = 0.0
        """If longer than `timeout_s`, a request to the leader is repeated for this long. For those who follow a job."""
        self.outages = 0
        """How often such a request was repeated."""
        self._waiting_text = f"waiting for a leading master at {', '.join(map(name_of, masters))}"
        self._answers = _Answers()
        #: The last known leader.
        self._leader = self.masters[0]
        #: The transport's latest report, used to explain a timeout.
        self._reported = ""
        #: Whether a master that does not lead has answered during the latest search, which is still unsuccessful.
        self._heard_follower = False
        self._has_met_leader = False
        #: The masters that take no connection, with the cause.
        self._absent: dict[Address, str] = {}

        def transport(deliver: Deliver, lost: LinkLost) -> Transport:
            self._transport = ZmqTransport(
                security=keys, on_deliver=deliver, on_link_lost=lost, masters=self.masters, report=self._on_report
            )
            return self._transport

        self._runtime = Runtime(transport=transport, log=Log(level="error"))
        self._runtime.add_port("client", self._answers)
        self._list = master_list.ListFollower(self.masters)
        self._runtime.add_port(master_list.MAILBOX, self._list)

    async def __aenter__(self) -> Client:
        await self._runtime.start()
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None and self._has_met_leader:
                await self.renew_keys()
        finally:
            await self._runtime.stop()

    @property
    def keys(self) -> Keys | None:
        """The keys in use, once the client is entered; None without security."""
        return self._transport.keys

    async def renew_keys(self) -> None:
        """Store the leader's `cluster.pub` if ours is due, so that a user who has joined follows a rotation. If that
        fails, the next client tries again."""
        if (keys := self.keys) is not None and keys.directory is not None and is_renewal_due(keys):
            with contextlib.suppress(MesosActorError, OSError):
                (row,) = await self.query("cluster-keys")
                store_published(keys.directory, PublishedKeys(row["text"]))
                (keys.directory / "cluster.pub").touch()

    async def query(self, what: str, match: dict[str, str] | None = None, after: str = "") -> list[Row]:
        """Fetch all pages of a query (see messages.clients.Query). Raises Unavailable, InvalidInput."""
        rows: list[Row] = []
        with activity(f"reading {what}") as reading:
            async for page in self.pages(what, match, after):
                rows += page
                reading.text = f"reading {what}: {len(rows):,} so far"
        return rows

    async def pages(self, what: str, match: dict[str, str] | None = None, after: str = "") -> AsyncIterator[list[Row]]:
        """Like `query`, but yields the rows page by page."""
        count = 0
        while count < MAX_ROWS:
            page, after = await self.page(Query(operation_id=new_id(), what=what, match=match or {}, after=after))
            yield page
            count += len(page)
            if not after:
                break

    async def page(self, query: Query | QueryHistory) -> tuple[list[Row], str]:
        """Fetch one page, and the cursor of the next, which is empty at the end. Raises Unavailable, InvalidInput."""
        answer = await self._ask_leader(query, query.operation_id)
        if not isinstance(answer, QueryResult):
            raise MesosActorError(f"the master answered a question with {type(answer).__name__}")
        return [json.loads(row) for row in answer.rows], answer.next

    async def order(self, message: Order | SubmitJob | ReadJob | Join) -> OperationResult:
        """Run an operation and return its result. Raises InvalidInput with the reason if it is refused, Unavailable if
        it may be retried later."""
        answer = await self._ask_leader(message, message.operation_id)
        if not isinstance(answer, OperationResult):
            raise MesosActorError(f"the master answered an order with {type(answer).__name__}")
        if not answer.ok:
            raise _refusal(answer.reason, answer.text)
        return answer

    async def leader(self) -> Address:
        """The leading master's address, empty when none is known."""
        message = WhoLeads(operation_id=new_id())
        answer = await self._ask_leader(message, message.operation_id)
        return answer.address if isinstance(answer, Leader) else Address("")

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        """Send `message` and return the answer with `operation_id`, or None on timeout. Raises InvalidInput, naming the
        value, if the message cannot be sent."""
        _check_sendable(message)
        if to.endswith(("/master", "/registry")):
            self._list.watch(to)  # now, because a command may end with the answer
        try:
            answer = await asyncio.wait_for(self._answers.ask(to, message, operation_id), timeout_s)
        except TimeoutError:
            answer = None
        if answer is not None:
            self._absent.clear()
        elif self._transport.is_absent(node_of(to)) and to not in self._absent and len(self._absent) < MAX_MASTERS:
            self._absent[to] = _why_absent(name_of(to))
            if self._is_nobody_there() and self.timeout_s > ASK_AGAIN_S and not self.failover_timeout_s:
                tell_once(f"{self.hint()} (trying for {self.timeout_s:g} s)")
        return answer

    def _is_nobody_there(self) -> bool:
        return self._absent.keys() >= set(self.masters)

    async def _ask_leader(self, message: Message, operation_id: OperationId) -> Message:
        """Like `_ask_within_timeout`, repeated for `failover_timeout_s`. Counts the attempts, not the time, so that it
        goes on after this host has slept."""
        for attempt in range(1, math.ceil(self.failover_timeout_s / self.timeout_s)):
            with contextlib.suppress(Unanswered):
                return await self._ask_within_timeout(message, operation_id)
            self.outages += 1
            if attempt == 1:
                tell_once(f"no contact with the cluster; trying for {rounded_up(self.failover_timeout_s)}")
        try:
            return await self._ask_within_timeout(message, operation_id)
        except Unanswered:
            if self.failover_timeout_s <= self.timeout_s:
                raise
        away = f"no contact with the cluster for {rounded_up(self.failover_timeout_s)} (--failover-timeout)"
        raise Unanswered(f"{away}; {self.hint()}")

    async def _ask_within_timeout(self, message: Message, operation_id: OperationId) -> Message:
        upload_s = sum(map(len, message.chunks)) // UPLOAD_BYTES_PER_S if isinstance(message, SubmitJob) else 0

        async def ask(master: Address, wait_s: float) -> Message | None:
            if upload_s:  # upload only to a master that leads and responds
                probe = Query(operation_id=new_id(), what="roles")
                if not isinstance(reply := await self.ask(master, probe, probe.operation_id, wait_s), QueryResult):
                    return reply
            return await self.ask(master, message, operation_id, wait_s + upload_s)

        with activity("uploading the job" if upload_s else self._waiting_text):
            _, answer = await self.first_answer(ask, upload_s)
        if isinstance(answer, Refused):
            raise _refusal(answer.reason, answer.text)
        if answer is not None:
            return answer
        where = "" if self._is_nobody_there() else f" at {', '.join(map(name_of, self.masters))}"
        raise Unanswered(f"no leading master answered within {self.timeout_s + upload_s:g} s{where}; {self.hint()}")

    async def first_answer(
        self, ask: Callable[[Address, float], Awaitable[Message | None]], extra_s: float = 0
    ) -> tuple[Address, Message | None]:
        """Try masters until one answers without a redirect. Returns that master and its answer, which is None after the
        client's timeout plus `extra_s`. `ask` is called with a master and a timeout in seconds."""
        deadline = time.monotonic() + self.timeout_s + extra_s
        search = LeaderSearch(self.masters)
        search.current = self._leader
        search.found()
        attempt, self._heard_follower = 0, False
        while (left_s := deadline - time.monotonic()) > 0:
            wait_s = ASK_FIRST_S if attempt < len(self.masters) else ASK_AGAIN_S
            answer = await ask(search.current, min(wait_s, left_s))
            if answer is None:
                search.lost()
                search.advance()
            elif not isinstance(answer, Refused) or answer.reason not in ASK_ELSEWHERE:
                self._leader, self._heard_follower, self._has_met_leader = search.current, False, True
                return search.current, answer
            else:
                self._heard_follower = True
                if not search.follow(answer.leader):
                    search.advance()
                    await asyncio.sleep(min(LOOK_AGAIN_S, left_s))
            attempt += 1
        return search.current, None

    def _on_report(self, event: str, fields: Mapping[str, object]) -> None:
        if event != "link_ended":  # which follows every refusal
            self._reported = event

    def hint(self) -> str:
        """A likely explanation for a timeout."""
        if self._heard_follower:
            return "a master answers but does not lead: does a majority run? See: mesos-actor masters"
        if self.keys is not None and self.keys.is_stand_in:
            return f"{self._absent[self.masters[0]]}; or {ASK_FOR_INVITATION}" if self._is_nobody_there() else NO_KEY
        if self._reported == "handshakes_failed":
            return "something is there, but the handshake failed: is this its key, and are both --insecure or neither?"
        if self._reported == "refused.by-peer":
            return NOT_ADMITTED
        if self._is_nobody_there():
            return self._absent[self.masters[0]]
        return "is its host up, and does a firewall let us through?"


def _why_absent(master: str) -> str:
    """Say why `host:port` takes no connection, and what to do."""
    host, _ = host_and_port("masters", master)
    if is_unknown(host):
        return f"the name {host} does not resolve; correct --masters or MESOS_ACTOR_MASTERS"
    if is_loopback(host):
        return f"no cluster runs at {master}; start one with: mesos-actor start"
    return f"nothing accepts connections at {master}; start the master there, or correct --masters"


def _check_sendable(message: Message) -> None:
    """Raise InvalidInput if the transport would drop `message`, which would look like a timeout of the masters."""
    try:
        encode_message(message)
    except LocalError as error:
        raise InvalidInput(_unsendable(message) or str(error)) from None


def _unsendable(message: Message) -> str:
    """Describe the string in `message` that cannot be sent; empty if the cause is not a string."""
    for field in message.__struct_fields__:
        value = getattr(message, field)
        texts = value.items() if isinstance(value, dict) else [("", value)]
        for key, text in texts:
            try:
                f"{key}{text}".encode()
            except UnicodeEncodeError:
                return f"{key or field}: {shown(text)} is not valid Unicode text; write it in UTF-8"
    return ""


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


def _refusal(reason: str, text: str) -> MesosActorError:
    """Convert a master's refusal into an exception."""
    if reason in NOT_NOW:
        return Unavailable(text or reason)
    kind = NotFound if reason in ("removed", "gone") or reason.startswith("unknown-") else InvalidInput
    return kind(text or reason)
