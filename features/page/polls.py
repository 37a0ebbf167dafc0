"""Polls the masters for the web page's data that the mirror lacks: the totals of `status`, events and the state of the
registry's replicas.

There is one poll for all pages, and none while no page is open.
"""

from collections.abc import Callable
from typing import Any

import msgspec

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.features.gateway.mirroring.feed import Feed
from mesos_actor.features.page.pacing import Pacer
from mesos_actor.protocol.fair_bounds import evicted
from mesos_actor.protocol.ids import Address, Node, OperationId, address, node_of
from mesos_actor.protocol.messages.clients import Query, QueryResult
from mesos_actor.protocol.messages.events import EVENT_KINDS, MAX_EVENTS, TOPIC_OF
from mesos_actor.protocol.messages.raft import DescribeMember, MemberDescription
from mesos_actor.protocol.resources.text import scalars
from mesos_actor.protocol.senders import Sender

PREFIX = "page-"
"""The start of the operation ids of all requests that the page makes."""
POLL_US = 2 * SECOND_US
"""The interval at which the leader is polled. A leader that answers slowly is asked for its totals less often."""
STALE_US = 3 * POLL_US
"""The age at which an answer no longer describes the present."""
MAX_MEMBERS = 20
"""The most masters that are polled for the state of their replicas."""
_STATUS, _EVENTS, _MEMBER = (OperationId(f"{PREFIX}{name}") for name in ("status", "events", "member"))


class Polls:
    """The web page's poller of the masters, with the latest totals, events and states of replicas. A lost request or
    answer is made up for by the next poll. `wake` is called when totals arrive after a time without an answer.
    """

    def __init__(self, feed: Feed, wake: Callable[[Context], None]) -> None:
        self.resources: dict[str, float] = {}
        """The scalar resources of the connected hosts."""
        self.used: dict[str, float] = {}
        """What is in use on them."""
        self._fresh_until_us = 0
        self._pacer = Pacer()
        self._contact = 0
        """The value of `Feed.contacts` for which the pacer holds."""
        self.events: list[dict[str, Any]] = []
        """The journal, oldest first."""
        self.members: dict[str, tuple[int, MemberDescription]] = {}
        """`host:port` -> when its replica last described itself, and how."""
        self.member_names: dict[str, None] = {}
        self._feed = feed
        self._wake = wake
        self._asked_us = self._members_asked_us = 0

    def is_fresh(self, now_us: int) -> bool:
        """Whether the leader has answered lately."""
        return now_us < self._fresh_until_us

    def ask(self, ctx: Context, of_members: bool) -> None:
        """Send the requests that are due."""
        leader = self._feed.leader
        if leader and ctx.now_us - self._asked_us >= POLL_US:
            self._asked_us = ctx.now_us
            self._ask_for_events(ctx, self.events[-1]["position"] if self.events else "")
            self._ask_for_totals(ctx)
        if of_members and ctx.now_us - self._members_asked_us >= POLL_US:
            self._members_asked_us = ctx.now_us
            known = list(self.member_names)
            self.member_names = {}
            self._ask_members(ctx, [node_of(leader).removeprefix("tcp://"), *known] if leader else known)

    def _ask_for_totals(self, ctx: Context) -> None:
        if self._contact != self._feed.contacts:
            self._contact = self._feed.contacts
            self._pacer = Pacer()
        if ctx.now_us >= self._pacer.due_us:
            self._pacer.note_query(_STATUS, ctx.now_us)
            ctx.send(self._feed.leader, Query(_STATUS, "status"))

    def _ask_for_events(self, ctx: Context, after: str) -> None:
        ctx.send(self._feed.leader, Query(_EVENTS, "events", after=after))

    def _ask_members(self, ctx: Context, names: list[str]) -> None:
        for name in names:
            if name not in self.member_names and len(self.member_names) < MAX_MEMBERS:
                self.member_names[name] = None
                ctx.send(address(Node(f"tcp://{name}"), "registry"), DescribeMember(_MEMBER))

    @handles(QueryResult, sender=Sender.ASKED)
    def on_result(self, ctx: Context, sender: Address, message: QueryResult) -> None:
        if sender != self._feed.leader:
            return
        rows = [msgspec.json.decode(row) for row in message.rows]
        if message.operation_id == _STATUS:
            if not self.is_fresh(ctx.now_us):
                self._wake(ctx)
            self.resources = scalars(rows[0]["resources"])
            self.used = scalars(rows[0]["used"])
            self._pacer.note_answer(_STATUS, ctx.now_us)
            self._fresh_until_us = self._pacer.due_us + STALE_US
        elif message.operation_id == _EVENTS:
            self._add_events(rows)
            if message.next:
                self._ask_for_events(ctx, message.next)

    def _add_events(self, rows: list[dict[str, Any]]) -> None:
        """Append the new events, and keep as many of each topic as the leader does."""
        last = _position(self.events[-1]) if self.events else ()
        if new := [row for row in rows if _position(row) > last]:
            rows = [*self.events, *new]
            gone = set[int]()
            for topic in EVENT_KINDS:
                own = [at for at, row in enumerate(rows) if TOPIC_OF.get(row["kind"], "cluster") == topic]
                gone |= {own[at] for at in evicted([rows[at].get("owner", "") for at in own], len(own) - MAX_EVENTS)}
            self.events = [row for at, row in enumerate(rows) if at not in gone]

    @handles(MemberDescription, sender=Sender.ASKED)
    def on_description(self, ctx: Context, sender: Address, message: MemberDescription) -> None:
        name = node_of(sender).removeprefix("tcp://")
        if name in self.member_names:
            self.members[name] = (ctx.now_us, message)
            self._ask_members(ctx, [peer.name for peer in message.peers])


def _position(event: dict[str, Any]) -> tuple[int, ...]:
    return tuple(map(int, event["position"].split(".")))
