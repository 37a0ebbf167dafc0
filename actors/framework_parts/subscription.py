"""A framework's subscription: leader search, framework id and heartbeats."""

from __future__ import annotations

from collections.abc import Sequence

from ...protocol.ids import Address, ClusterId, FrameworkId, OperationId, Role, Term, node_of
from ...protocol.messages.records import SubscriptionRecord
from ...protocol.messages.scheduler import Heartbeat, Subscribe
from ...protocol.messages.values import FrameworkInfo
from ...protocol.senders import Sender
from ..actor import SECOND_US, Context, handles
from ..leader_search import LeaderSearch
from .link import Link
from .role_requests import RoleRequests

SUBSCRIPTION = "subscription"
"""Key of the record that holds the framework's id."""
HEARTBEAT_US = 15 * SECOND_US
"""A master that is silent for this long is probed, and is considered lost after the same time again (Mesos:
DEFAULT_HEARTBEAT_INTERVAL, src/master/constants.hpp)."""


class Subscription:
    """The state of the leader search and of the latest Subscribe."""

    def __init__(self, link: Link, roles: RoleRequests, masters: Sequence[Address]) -> None:
        self.link = link
        self.roles = roles
        self.search = LeaderSearch(masters)
        self.info = FrameworkInfo(name="")
        self.operation_id = OperationId("")
        self.incarnation = 0
        #: the number of the latest Subscribe, and its suppressed roles
        self.attempt, self._asked_suppressed = 1, tuple[Role, ...]()
        self.cluster_id = ClusterId("")
        self.term = Term(0)
        #: times of the leader's last message and of our last probe
        self.heard_us = self._probed_us = 0

    def record(self) -> SubscriptionRecord:
        ending, outcome = (
            self.link.teardown is not None,
            self.link.teardown.outcome if self.link.teardown is not None else "",
        )
        return SubscriptionRecord(self.link.framework_id, self.operation_id, ending, outcome, self.incarnation)

    def subscribe(self, ctx: Context) -> None:
        """Send Subscribe to the current candidate; a timer retries if there is no reply."""
        ctx.watch(node_of(self.search.current))
        suppressed = tuple(self.roles.suppressed)
        if suppressed != self._asked_suppressed:
            self.attempt, self._asked_suppressed = self.attempt + 1, suppressed
        subscribe = Subscribe(
            self.info, self.link.framework_id, suppressed, self.operation_id, self.incarnation, self.attempt
        )
        ctx.send(self.search.current, subscribe)
        ctx.set_timer("subscribe", self.search.pause_us(ctx.rng))

    def keep_id(self, ctx: Context, framework_id: FrameworkId) -> None:
        """Persist the framework id, before anything that depends on it is sent."""
        self.link.framework_id = self.link.author.framework_id = framework_id
        ctx.persist(SUBSCRIPTION, self.record())

    def begin_to_listen(self, ctx: Context) -> None:
        """Start monitoring the leader that was just found."""
        self.heard_us, self._probed_us = ctx.now_us, 0
        ctx.set_timer("heartbeat", HEARTBEAT_US)

    def is_heard(self, ctx: Context) -> bool:
        """Probe the leader if it has been silent. Returns False if it did not reply: it may have stepped down, and its
        notice may have been lost although the link is up."""
        if self._probed_us and self.heard_us < self._probed_us:
            ctx.warn("master_silent", master=self.link.leader)
            return False
        self._probed_us = 0
        left_us = self.heard_us + HEARTBEAT_US - ctx.now_us
        if left_us <= 0:
            left_us, self._probed_us = HEARTBEAT_US, ctx.now_us
            ctx.send(self.link.leader, Heartbeat(self.link.framework_id))
        ctx.set_timer("heartbeat", left_us)
        return True

    @handles(Heartbeat, sender=Sender.ANYBODY)
    def on_heartbeat(self, ctx: Context, sender: Address, message: Heartbeat) -> None:
        """The master still serves us. Nothing to do: every message updates the time of last contact."""
