"""The cluster client: sends queries and operations to the leading master, and requests to agents.

`Client` is for asyncio programs. Scripts and the command line block on it through `Connection`. Every command imports
this module, so it leaves asyncio, the runtime and most messages to those that need them.
"""

import contextlib
import json
import math
import os
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from functools import cached_property
from typing import Any, Literal, overload

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.leader_search import LeaderSearch
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.durations import rounded_up
from mesos_actor.protocol.errors import InvalidInput, LocalError, MesosActorError, NotFound, Unanswered, Unavailable
from mesos_actor.protocol.ids import Address, OperationId, node_of
from mesos_actor.protocol.known_masters import KnownMasters
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.questions import (
    ASK_ELSEWHERE,
    CONDITIONS,
    Leader,
    OperationResult,
    Query,
    QueryResult,
    Refused,
    WhoLeads,
)
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.network import is_loopback
from mesos_actor.runtime.channels import Channel, Report
from mesos_actor.runtime.config_values import MAX_MASTERS, host_and_port, name_of
from mesos_actor.runtime.progress import activity, tell_once, tell_unless_told
from mesos_actor.transport.codec import encode_message
from mesos_actor.transport.invitations import is_renewal_due, store_published
from mesos_actor.transport.security import ASK_FOR_INVITATION, Keys
lazy from mesos_actor.protocol.flow import Flows
lazy from mesos_actor.protocol.messages.access import Join, PublishedKeys
lazy from mesos_actor.protocol.messages.clients import ChangeRequest, ResolveImage
lazy from mesos_actor.protocol.messages.containers import FindRemovals, ListFiles, ReadFile
lazy from mesos_actor.protocol.messages.history import QueryHistory
lazy from mesos_actor.protocol.messages.jobs import ReadJob, SubmitJob
lazy from mesos_actor.protocol.messages.results import DeleteResults, SendWorkdir
lazy from mesos_actor.protocol.rows.cluster import OfferRow, QuotaRow, RoleRow, StatusRow
lazy from mesos_actor.protocol.rows.explanations import Explanation
lazy from mesos_actor.protocol.rows.hosts import HostRow
lazy from mesos_actor.protocol.rows.jobs import JobRow
lazy from mesos_actor.protocol.rows.tasks import TaskRow
lazy from mesos_actor.runtime.channels.looped import LoopedChannel
lazy from mesos_actor.transport.routing.routes import is_unknown

type Match = dict[str, str] | None
"""The values that the keys of a query's rows must have."""

ASK_FIRST_S = 0.3
"""The timeout of the first attempt at each master. After a timeout, the same or the next master is tried."""
ASK_AGAIN_S = 1.0
"""The initial timeout of later attempts at a master."""
MAX_ASK_AGAIN_S = 4.0
"""The longest timeout of an attempt. A master that is there and stays silent gets ever more time. It gets no copy of a
request in its queue (UnansweredRequests).
"""
LOOK_AGAIN_S = 0.02
"""The retry delay if a master knows no leader, or names an unresponsive one. An election takes under a second."""
NOT_NOW = ("deposed", "full", "unavailable")
"""Refusal reasons after which the same request may be retried later."""
FIRST_BUSY_PAUSE_S = 0.1
"""The first pause before a submission that the leader has put off is repeated."""
MAX_BUSY_PAUSE_S = 3.0
"""The longest pause before a submission that the leader has put off is repeated."""
BUSY_LIMIT_S = 300.0
"""The longest total wait of a submission that the leader puts off. Passed variables are kept twice as long."""
UPLOAD_BYTES_PER_S = 512 << 10
"""The assumed upload rate, by which a large job gets additional time. Sending it again too early would overload the
masters.
"""
NO_KEY = f"this user has no key: {ASK_FOR_INVITATION}"
NOT_ADMITTED = (
    "the master does not know our key: ask an operator for an invitation if the key has expired, was revoked or "
    "never admitted (masters that have restarted know it only once a majority runs)"
)
SEE_STATUS = "see: mesos-actor status --timeout 1m"
HOLD_S = 2.0
"""How long the leader may hold a query back. That also delays noticing a leader that has hung."""
POLL_S = 0.2
"""The least time between two held queries, for a leader that answers at once."""
MAX_ROWS = 1_000_000
"""The maximum number of rows that one query returns."""


def new_id() -> OperationId:
    """A new operation id, which the answer echoes."""
    return OperationId(os.urandom(12).hex())


class Client:
    """An asyncio client for a cluster. Any master's address is enough.

    Use `async with Client(masters, keys) as client:`, then call `query`, `request` or `ask`.
    """

    def __init__(
        self,
        masters: Sequence[Address],
        keys: Keys | None,
        timeout_s: float = 5.0,
        channel: Callable[[KnownMasters, Keys | None, Report], Channel] | None = None,
        leader: Address | None = None,
    ) -> None:
        if not masters:
            raise InvalidInput("masters: none given; name at least one as HOST:PORT")
        self.masters = KnownMasters.of(masters)
        self.timeout_s = timeout_s
        self.failover_timeout_s = 0.0
        """If longer than `timeout_s`, a request to the leader is repeated for this long. For those who follow a job."""
        self.outages = 0
        """How often a request to the leader was repeated within the failover timeout."""
        self.leader_searches = 0
        """How often the leader did not answer at once. Answers with the same count have come from the same leader."""
        self.silent_agents: set[str] = set()
        """The ids of the agents whose saved results were read because they did not answer."""
        self.told_warnings: deque[str] = deque(maxlen=100)
        """The latest warnings about tasks' output. Each comes with every read, and often from many tasks."""
        self.gap = ""
        """Why an answer so far may lack rows; the user has been told."""
        self._waiting_text = f"waiting for a leading master at {', '.join(map(name_of, masters))}"
        #: The last known leader.
        self._leader = leader or self.masters[0]
        #: The transport's latest report, used to explain a timeout.
        self._reported = ""
        #: The masters that do not lead and have answered during the latest search, which is still unsuccessful, and the
        #: leader that each has named last.
        self._referrals: dict[Address, Address] = {}
        self._has_met_leader = False
        #: The masters that take no connection, with the cause.
        self._absent: dict[Address, str] = {}
        if channel is None:
            channel = LoopedChannel
        self._channel = channel(self.masters, keys, self._on_report)

    async def __aenter__(self) -> Client:
        await self._channel.open()
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                await self.finish()
        finally:
            await self._channel.close()

    async def finish(self) -> None:
        """Do what is due after the client's work has succeeded. The channel stays open."""
        if self._has_met_leader:
            await self.renew_keys()

    @property
    def keys(self) -> Keys | None:
        """The keys in use, once the client is entered; None without security."""
        return self._channel.keys

    @property
    def known_leader(self) -> Address:
        """The master that has last answered as the leader."""
        return self._leader

    @cached_property
    def downloads(self) -> Flows:
        """The flow of bulk data from each peer."""
        return Flows()

    @cached_property
    def uploads(self) -> Flows:
        """The flow of bulk data to each peer. Many links are much narrower in this direction."""
        return Flows()

    async def renew_keys(self) -> None:
        """Store the leader's `cluster.pub` if ours is due, so that a user who has joined follows a rotation. If that
        fails, the next client tries again."""
        if (keys := self.keys) is not None and keys.directory is not None and is_renewal_due(keys):
            with contextlib.suppress(MesosActorError, OSError):
                (row,) = await self.query("cluster-keys")
                store_published(keys.directory, PublishedKeys(row["text"]))
                (keys.directory / "cluster.pub").touch()

    @overload
    async def query(self, what: Literal["frameworks"], match: Match = None, after: str = "") -> list[JobRow]: ...
    @overload
    async def query(self, what: Literal["tasks"], match: Match = None, after: str = "") -> list[TaskRow]: ...
    @overload
    async def query(self, what: Literal["agents"], match: Match = None, after: str = "") -> list[HostRow]: ...
    @overload
    async def query(self, what: Literal["why"], match: Match = None, after: str = "") -> list[Explanation]: ...
    @overload
    async def query(self, what: Literal["status"], match: Match = None, after: str = "") -> list[StatusRow]: ...
    @overload
    async def query(self, what: Literal["offers"], match: Match = None, after: str = "") -> list[OfferRow]: ...
    @overload
    async def query(self, what: Literal["roles"], match: Match = None, after: str = "") -> list[RoleRow]: ...
    @overload
    async def query(self, what: Literal["quotas"], match: Match = None, after: str = "") -> list[QuotaRow]: ...
    @overload
    async def query(self, what: str, match: Match = None, after: str = "") -> list[Any]: ...
    async def query(self, what: str, match: Match = None, after: str = "") -> list[Any]:
        """Fetch all pages of a query (see messages.clients.Query). Raises Unavailable, InvalidInput."""
        rows: list[Any] = []
        with activity(f"reading {what}") as reading:
            async for page in self.pages(what, match, after):
                rows += page
                reading.text = f"reading {what}: {len(rows):,} so far"
        return rows

    def pages(self, what: str, match: Match = None, after: str = "") -> AsyncIterator[list[Any]]:
        """Like `query`, but yields the rows page by page."""
        return read_pages(self, Query(new_id(), what, match or {}, after), MAX_ROWS)

    async def page(self, query: Query | QueryHistory) -> tuple[list[Any], str]:
        """Fetch one page, and the cursor of the next, which is empty at the end. Raises Unavailable, InvalidInput."""
        answer = await self._ask_leader(query, query.operation_id)
        if not isinstance(answer, QueryResult):
            raise MesosActorError(f"the master answered a question with {type(answer).__name__}")
        if answer.gap and answer.gap != self.gap:
            self.gap = answer.gap
            tell_unless_told(answer.gap)
        return list(map(msgspec.json.decode, answer.rows)), answer.next

    async def wait_for(self, framework_id: str, until: str, limit_s: float) -> JobRow | None:
        """Return a job's row of the query `frameworks` as soon as it is `started` or `over` (see `CONDITIONS`), or as
        it is after `limit_s`; None if the leader knows no such job. Raises Unavailable."""
        deadline_s = time.monotonic() + limit_s
        match = {"framework_id": framework_id}
        rows = await self.query("frameworks", match)
        asked_s = -math.inf
        while rows and not CONDITIONS[until](rows[0]) and time.monotonic() < deadline_s:
            await self.sleep(max(0.0, min(asked_s + POLL_S, deadline_s) - time.monotonic()))
            hold_s = max(0.0, min(HOLD_S, deadline_s - (asked_s := time.monotonic())))
            query = Query(new_id(), "frameworks", match, until=until, hold_ms=int(hold_s * 1_000) + 1)
            answer = await self.ask(self._leader, query, query.operation_id, hold_s + ASK_AGAIN_S)
            if isinstance(answer, QueryResult):
                rows = [json.loads(row) for row in answer.rows]
            else:  # search for the leader again
                rows = await self.query("frameworks", match)
        return rows[0] if rows else None

    async def sleep(self, seconds: float) -> None:
        """Let this time pass, with or without an asyncio loop."""
        await self._channel.sleep(seconds)

    async def request(
        self, message: ChangeRequest | SubmitJob | ReadJob | Join | ResolveImage | SendWorkdir
    ) -> OperationResult:
        """Run an operation and return its result. Raises InvalidInput with the reason if it is refused, Unavailable if
        it may be retried later. A submission waits for a leader that is behind."""
        try:
            answer = await self._ask_leader(message, message.operation_id)
        except Unanswered as error:
            if type(message).__name__ != "SubmitJob":  # most commands never import that class
                raise
            advice = "before you submit it again, look for it with: mesos-actor jobs --all --mine"
            raise Unanswered(f"{error}. The job may exist all the same; {advice}") from None
        if not isinstance(answer, OperationResult):
            raise MesosActorError(f"the master answered a request with {type(answer).__name__}")
        if not answer.ok:
            raise refusal_error(answer.reason, answer.text)
        return answer

    async def read_saved(self, request: ReadFile | ListFiles | FindRemovals | DeleteResults) -> Message:
        """Ask the leader about results that a host has saved. Raises Unavailable, InvalidInput."""
        return await self._ask_leader(request, request.operation_id)

    async def leader(self) -> Address:
        """The leading master's address, empty when none is known."""
        message = WhoLeads(operation_id=new_id())
        answer = await self._ask_leader(message, message.operation_id)
        return answer.address if isinstance(answer, Leader) else Address("")

    async def ask(self, to: Address, message: Message, operation_id: OperationId, timeout_s: float) -> Message | None:
        """Send `message` and return the answer with `operation_id`, or None on timeout. Raises InvalidInput, naming the
        value, if the message cannot be sent."""
        _check_sendable(message)
        answer = await self._channel.ask(to, message, operation_id, timeout_s)
        if answer is not None:
            self._absent.clear()
        elif self._channel.is_absent(node_of(to)) and to not in self._absent and len(self._absent) < MAX_MASTERS:
            self._absent[to] = _why_absent(name_of(to))
            if self._is_nobody_there() and self.timeout_s > ASK_AGAIN_S and not self.failover_timeout_s:
                tell_once(f"{self.hint()} (trying for {self.timeout_s:g} s)")
        return answer

    def was_absent(self, to: Address) -> bool:
        """Whether `ask` has just failed because nothing takes connections at this address."""
        return to in self._absent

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
        upload_s = sum(map(len, getattr(message, "chunks", ()))) // UPLOAD_BYTES_PER_S  # of a job or a workdir
        probe = Query(operation_id=new_id(), what="roles")

        async def ask(master: Address, wait_s: float) -> Message | None:
            if upload_s:  # upload only to a master that leads and responds
                reply = await self.ask(master, probe, probe.operation_id, wait_s)
                if not isinstance(reply, QueryResult):
                    return reply
            return await self.ask(master, message, operation_id, wait_s + upload_s)

        with activity("uploading the job" if upload_s else self._waiting_text):
            _, answer = await self.first_answer(ask, upload_s)

        pauses_s = Backoff(FIRST_BUSY_PAUSE_S, MAX_BUSY_PAUSE_S)
        put_off_s = time.monotonic()
        while _is_put_off(answer) and (waited_s := time.monotonic() - put_off_s) < BUSY_LIMIT_S:
            if waited_s >= MAX_BUSY_PAUSE_S:
                tell_once(f"the leader is behind, so this submission waits (for up to {rounded_up(BUSY_LIMIT_S)})")
            await self.sleep(pauses_s.next())
            _, answer = await self.first_answer(ask, upload_s)

        if isinstance(answer, Refused):
            raise refusal_error(answer.reason, answer.text)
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
        attempt = 0
        patiences_s: dict[Address, Backoff[float]] = {}
        self._referrals = {}
        while (left_s := deadline - time.monotonic()) > 0:
            patience_s = patiences_s.setdefault(search.current, Backoff(ASK_AGAIN_S, MAX_ASK_AGAIN_S))
            wait_s = ASK_FIRST_S if attempt < len(self.masters) else patience_s.next()
            answer = await ask(search.current, min(wait_s, left_s))
            if answer is not None or search.current in self._absent:
                patience_s.reset()

            if answer is None:
                if search.current in self._referrals.values():  # it may have been elected since its refusal
                    self._referrals.pop(search.current, None)
                search.lost()
                search.advance()
            elif not isinstance(answer, Refused) or answer.reason not in ASK_ELSEWHERE:
                if attempt or search.current != self._leader:
                    self.leader_searches += 1
                self._leader = search.current
                self._referrals = {}
                self._has_met_leader = True
                return search.current, answer
            else:
                self._referrals[search.current] = answer.leader
                if not search.follow(answer.leader):
                    search.advance()
                    await self.sleep(min(LOOK_AGAIN_S, left_s))
            attempt += 1
        return search.current, None

    def _on_report(self, event: str, fields: Mapping[str, object]) -> None:
        if event in ("handshakes_failed", "refused.by-peer"):  # what follows from them must not hide them
            self._reported = event

    def _silent_leader(self) -> Address:
        """The master that others have named as the leader, unless it is gone or has denied that; otherwise empty."""
        for leader in self._referrals.values():
            if leader and leader not in self._referrals and not self._channel.is_absent(node_of(leader)):
                return leader
        return Address("")

    def hint(self) -> str:
        """A likely explanation for a timeout."""
        if leader := self._silent_leader():
            return slow_leader_text(name_of(leader))
        if self._referrals:
            return "a master answers but does not lead: does a majority run? See: mesos-actor masters"
        if self.keys is not None and self.keys.is_stand_in:
            return f"{self._absent[self.masters[0]]}; or {ASK_FOR_INVITATION}" if self._is_nobody_there() else NO_KEY
        if self._reported == "handshakes_failed":
            return (
                "something is there, but the handshake failed: is this the cluster's key, and do both sides agree on "
                "--insecure?"
            )
        if self._reported == "refused.by-peer":
            return NOT_ADMITTED
        if self._is_nobody_there():
            return self._absent[self.masters[0]]
        for master in self.masters:
            if self._channel.is_connected(node_of(master)):
                return f"{name_of(master)} takes connections, but is slow or frozen; {SEE_STATUS}"
        return "is its host up, and does a firewall let us through?"


def slow_leader_text(leader: str) -> str:
    """Explain the silence of the master at `host:port`, which the other masters follow."""
    return f"{leader} leads, but is slow or cut off from here; {SEE_STATUS}"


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


def _is_put_off(answer: Message | None) -> bool:
    """Whether the leader wants a job to be submitted again later."""
    return isinstance(answer, Refused) and (answer.reason, answer.about) == ("unavailable", "SubmitJob")


def refusal_error(reason: str, text: str) -> MesosActorError:
    """Convert a master's refusal into an exception."""
    if reason in NOT_NOW:
        return Unavailable(text or reason)
    kind = NotFound if reason in ("removed", "gone") or reason.startswith("unknown-") else InvalidInput
    return kind(text or reason)


async def read_pages(client: Client, query: Query | QueryHistory, most: int = 0) -> AsyncIterator[list[Any]]:
    """Yield a query's first `most` rows (0: all), page by page. Raises Unavailable, InvalidInput."""
    count = 0
    after = query.after
    while True:
        limit = min(query.limit, most - count) if most else query.limit
        rows, after = await client.page(replace(query, operation_id=new_id(), after=after, limit=limit))
        yield rows
        count += len(rows)
        if not after or 0 < most <= count:
            return
