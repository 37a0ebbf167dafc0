"""The proxy of a Mesos framework: one actor for each subscription, between the HTTP client and the leader.

When the leader changes, the actor resubscribes and the client's stream stays open (Mesos closes it). Calls are queued
while there is no leader.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from msgspec.structs import replace

from ....actors.actor import SECOND_US, Actor, Context, handles
from ....actors.leader_search import LeaderSearch
from ....protocol.ids import Address, AgentId, FrameworkId, Node, OperationId, Role, local, node_of
from ....protocol.messages.base import Message
from ....protocol.messages.gateway import FrameworkCall, FrameworkOpened, FrameworkOver
from ....protocol.messages.hosts import InverseOffers
from ....protocol.messages.http import HttpGone
from ....protocol.messages.operations import OperationUpdate
from ....protocol.messages.scheduler import (
    Acknowledge,
    AgentLost,
    ExecutorLost,
    FromExecutor,
    Heartbeat,
    Offers,
    OperationResult,
    Refused,
    Rescind,
    Revive,
    Subscribe,
    Subscribed,
    Suppress,
    Teardown,
    Unsubscribe,
    Update,
)
from ....protocol.messages.values import Offer, Status
from ....protocol.senders import Sender
from ..conversion.network_infos import add_address
from ..conversion.operations import status_event
from ..conversion.status_texts import as_in_mesos
from ..conversion.translation import Capabilities, Json, capabilities_of, framework_info, status_json, wait_status
from .inverse_offers import InverseOfferBook
from .live_tasks import LiveTasks
from .offer_constraints import OfferConstraints
from .offer_queue import OFFERS_TIMER, OfferQueue
from .scheduler_calls import Calls
from .subscription_rules import SubscribeRequest, subscription_error
from .update_queue import REPEAT_TIMER, UpdateQueue

HEARTBEAT_US = 15 * SECOND_US
"""Interval of HEARTBEAT events (Mesos: DEFAULT_HEARTBEAT_INTERVAL, src/master/constants.hpp)."""
MAX_HELD_CALLS = 10_000
"""Limit on messages queued while there is no leader; the oldest is dropped. Mesos drops all of them."""
ACKNOWLEDGE_DELAY_US = 20_000
"""How long an acknowledgement waits to share a frame with other messages. A frame costs more than an HTTP call."""
SUBSCRIBE_AGAIN = ("not-leading", "deposed", "not-subscribed")
"""Refusal reasons that start a new search for the leader."""
RECONCILE_US = 5 * SECOND_US
"""Interval at which unconfirmed tasks are reconciled (live_tasks.py)."""
REFUSALS = {"unauthorized": "Changing framework's principal is not allowed.", "removed": "Framework has been removed"}
"""Mesos' texts for the leader's refusals. Clients compare them to decide whether to drop their stored id."""
GATEWAY = local("gateway")


class HttpFramework(Actor):
    """Subscribes with the leader among `masters` on behalf of one client, and relays calls and events."""

    def __init__(self, request: SubscribeRequest, masters: Sequence[Address]) -> None:
        self.request = request
        subscribe = request.call["subscribe"]
        self.has: Capabilities = capabilities_of(subscribe["framework_info"])
        self.info = framework_info(subscribe["framework_info"], request.principal)
        self.suppressed = tuple(Role(role) for role in subscribe.get("suppressed_roles", ()))
        self.framework_id = FrameworkId(request.call.get("framework_id", {}).get("value", ""))
        self.search = LeaderSearch(masters)
        self.leader = Address("")
        self.attempt = 1
        self.operation_id = OperationId("")
        self.open = False
        """Whether SUBSCRIBED was sent to the client."""
        self.offers: dict[str, Offer] = {}
        self.inverse_offers = InverseOfferBook()
        self.held: deque[Message] = deque(maxlen=MAX_HELD_CALLS)
        self.tasks = LiveTasks()
        self.started_us = 0
        """Serves as the incarnation, so that resubscribing never displaces a later subscription."""
        self.heartbeat_pending = False
        self.revive: Revive | None = None
        """The latest Revive until it is confirmed. Losing it would leave the framework without offers."""
        self.tearing_down = False
        """Whether the client has sent TEARDOWN, which is retried until a leader confirms it."""
        self.updates = UpdateQueue(self, request.is_known)
        self.calls = Calls(self)
        self.queue = OfferQueue(self, request.master, OfferConstraints(subscribe, self.info.roles))
        self.agent_addresses: dict[AgentId, Address] = {}

    # -- the leader -------------------------------------------------------------------------------------------------

    def on_start(self, ctx: Context) -> None:
        self.operation_id = OperationId(f"http-{ctx.rng.getrandbits(128):032x}")
        self.started_us = ctx.now_us
        self._subscribe(ctx)
        if self.framework_id:
            self._drop_exclusions(ctx)

    def _subscribe(self, ctx: Context) -> None:
        """Send Subscribe, or the pending Teardown, to the candidate for leader."""
        ctx.watch(node_of(self.search.current))
        message: Message = Subscribe(
            self.info,
            self.framework_id,
            self.suppressed,
            self.operation_id,
            self.started_us,
            self.attempt,
            not self.open,
            self.request.driver,
            self.request.yields and not self.open,
        )
        if self.tearing_down:
            message = Teardown(self.framework_id, OperationId(f"{self.operation_id}-end"), "finished")
        ctx.send(self.search.current, message)
        ctx.set_timer("subscribe", self.search.pause_us(ctx.rng))

    def tell(self, ctx: Context, message: Message) -> None:
        """Send `message` to the leader, or queue it until there is one."""
        self.held.append(message)
        self._flush(ctx)

    def _flush(self, ctx: Context) -> None:
        while self.leader and self.held:
            ctx.send(self.leader, self.held.popleft())

    @handles(Subscribed, sender=Sender.ANYBODY)
    def on_subscribed(self, ctx: Context, sender: Address, message: Subscribed) -> None:
        if message.operation_id != self.operation_id or message.attempt != self.attempt:
            return
        self.search.current = self.leader = sender
        self.search.found()
        ctx.cancel_timer("subscribe")
        self.framework_id = message.framework_id
        self.heartbeat_pending = False
        if not self.open:
            self._open(ctx)
        self._flush(ctx)
        self._reconcile(ctx)

    def _reconcile(self, ctx: Context) -> None:
        retries = self.tasks.retries(self.framework_id) if self.leader else []
        for message in retries:
            ctx.send(self.leader, message)
        if retries:
            ctx.set_timer("reconcile", RECONCILE_US)

    def _open(self, ctx: Context) -> None:
        self.open = True
        request = self.request
        checkpoint = request.call["subscribe"]["framework_info"].get("checkpoint", False)
        opened = FrameworkOpened(
            request.exchange, self.framework_id, request.stream_id, request.principal, self.info.user, checkpoint
        )
        ctx.send(GATEWAY, opened)
        request.voice.begin(ctx)
        self.greet(ctx)
        ctx.set_timer("heartbeat", HEARTBEAT_US)

    def greet(self, ctx: Context) -> None:
        """Send SUBSCRIBED, if the leader has accepted the framework."""
        if not self.open:
            return
        subscribed = {
            "framework_id": {"value": self.framework_id},
            "heartbeat_interval_seconds": HEARTBEAT_US / SECOND_US,
            "master_info": self.request.master,
        }
        self.events(ctx, {"type": "SUBSCRIBED", "subscribed": subscribed}, {"type": "HEARTBEAT"})

    @handles(Refused, sender=Sender.ANYBODY)
    def on_refused(self, ctx: Context, sender: Address, message: Refused) -> None:
        if sender not in (self.leader, self.search.current):
            return
        if message.fatal or (message.reason, message.about) == ("malformed", "Subscribe"):
            # A driver that has moved to another gateway would abort on an error from this one.
            error = "" if message.reason == "moved" else REFUSALS.get(message.reason, message.text)
            error = message.text if message.text.startswith("Principal ") else error  # from the access table
            self._end(ctx, error, removed=message.reason == "removed")
        elif message.leader and self.search.follow(message.leader):
            self._lose_leader(ctx)
            self._subscribe(ctx)
        elif message.reason in SUBSCRIBE_AGAIN:
            self._lose_leader(ctx)
            ctx.set_timer("subscribe", self.search.retry_us(ctx.rng))
        else:
            ctx.log("http_framework_refused", framework=self.framework_id, reason=message.reason, text=message.text)
            if message.reason == "full" and self.leader:
                self.tasks.refused.add(message.about)
                ctx.set_timer("reconcile", RECONCILE_US)
            elif message.reason == "full":
                self.held.clear()  # the leader is there, so admission.py does not limit what would pile up here

    def on_link_lost(self, ctx: Context, node: Node) -> None:
        if node == node_of(self.search.current):
            self.search.lost()
            if self.leader:
                self._lose_leader(ctx)
                ctx.set_timer("subscribe", self.search.retry_us(ctx.rng))

    def _lose_leader(self, ctx: Context) -> None:
        """Forget the leader and rescind its offers. Tasks and the client's stream continue."""
        self.on_inverse_offers(ctx, self.leader, InverseOffers())
        self.leader = Address("")
        self.attempt += 1
        self.tasks.doubt()
        self._void(ctx, [*self.offers, *self.queue.waiting])

    def on_timer(self, ctx: Context, name: str) -> None:
        if name == "heartbeat":
            self.events(ctx, {"type": "HEARTBEAT"})
            ctx.set_timer("heartbeat", HEARTBEAT_US)
            self._check_leader(ctx)
            self.tasks.sweep()
            self._reconcile(ctx)
        elif name == OFFERS_TIMER:
            self.queue.deliver(ctx, self.has)
        elif name == "flush":
            self._flush(ctx)
        elif name == REPEAT_TIMER:
            self.updates.repeat(ctx)
        elif name == "reconcile":
            self._reconcile(ctx)
        elif name == "subscribe" and not self.leader:
            self.search.advance()
            self._subscribe(ctx)

    def _check_leader(self, ctx: Context) -> None:
        """Send a heartbeat to the leader, or resubscribe if the previous heartbeat is unanswered."""
        if self.leader and self.heartbeat_pending:
            self._lose_leader(ctx)
            self._subscribe(ctx)
        elif self.leader:
            self.heartbeat_pending = True
            ctx.send(self.leader, Heartbeat(self.framework_id))
            wanted = tuple(role for role in self.info.roles if role not in self.suppressed)
            if self.revive is not None and wanted:
                ctx.send(self.leader, replace(self.revive, roles=wanted))

    @handles(Heartbeat, sender=Sender.ANYBODY)
    def on_heartbeat(self, _ctx: Context, sender: Address, _message: Heartbeat) -> None:
        if sender == self.leader:
            self.heartbeat_pending = False

    @handles(OperationResult, sender=Sender.ANYBODY)
    def on_result(self, ctx: Context, _sender: Address, message: OperationResult) -> None:
        if self.revive is not None and message.operation_id == self.revive.operation_id:
            self.revive = None
        elif message.ok and message.operation_id == f"{self.operation_id}-end":
            ctx.stop("its framework was torn down")

    # -- the client -------------------------------------------------------------------------------------------------

    def events(self, ctx: Context, *events: Json, last: bool = False) -> None:
        """Send events to the client; `last` closes the stream."""
        if not self.tearing_down:
            self.request.voice.say(ctx, events, last)

    def _end(self, ctx: Context, error: str = "", *, removed: bool = False) -> None:
        """Close the stream, after an ERROR event if `error` is given. As in Mesos, a refused subscription is a stream
        with that one event."""
        if not self.open:
            self.request.voice.begin(ctx)
        events = ({"type": "ERROR", "error": {"message": error}},) if error else ()
        self.events(ctx, *events, last=True)
        self._over(ctx, removed)

    def _over(self, ctx: Context, removed: bool) -> None:
        ctx.send(GATEWAY, FrameworkOver(self.framework_id, removed))
        ctx.stop("its subscription has ended")

    @handles(HttpGone, sender=Sender.PORT)
    def on_gone(self, ctx: Context, _sender: Address, _message: HttpGone) -> None:
        if self.tearing_down:
            return
        self.tell(ctx, Unsubscribe(self.framework_id))
        self._over(ctx, removed=not self.info.failover_timeout_ms)

    @handles(FrameworkCall, sender=Sender.PORT)
    def on_call(self, ctx: Context, _sender: Address, message: FrameworkCall) -> None:
        self.calls.carry_out(ctx, message.call)

    def change_info(self, ctx: Context, info: Json, update: Json) -> None:
        """Resubscribe with the FrameworkInfo, suppressed roles and offer constraints of an UPDATE_FRAMEWORK."""
        if problem := subscription_error(info, update):
            ctx.log("http_framework_refused", framework=self.framework_id, reason="invalid", text=problem)
            return  # from a native driver, whose calls have no response
        self.has = capabilities_of(info)
        self.info = framework_info(info, self.request.principal)
        self.suppressed = tuple(Role(role) for role in update.get("suppressed_roles", ()))
        self._lose_leader(ctx)
        self._subscribe(ctx)
        self._drop_exclusions(ctx)
        self.queue.constraints = OfferConstraints(update, self.info.roles)

    def _drop_exclusions(self, ctx: Context) -> None:
        """Clear the filters with which agents were declined under earlier offer constraints."""
        if self.queue.constraints.count and (wanted := sorted(set(self.info.roles) - set(self.suppressed))):
            self.suppress(ctx, tuple(wanted), suppressed=False)

    def suppress(self, ctx: Context, roles: tuple[Role, ...], suppressed: bool) -> None:
        """Suppress or revive `roles` (empty: all), also with later leaders. A call with a foreign role is dropped."""
        named, before = set(roles or self.info.roles), set(self.suppressed)
        if named.issubset(self.info.roles):
            self.suppressed = tuple(sorted(before | named if suppressed else before - named))
            if suppressed:
                self.tell(ctx, Suppress(self.framework_id, roles))
            else:
                self.revive = Revive(self.framework_id, roles, OperationId(f"revive-{ctx.rng.getrandbits(64):x}"))
                self.tell(ctx, self.revive)

    def tear_down(self, ctx: Context) -> None:
        """Close the stream without an event, and have the leader remove the framework."""
        self.events(ctx, last=True)
        ctx.send(GATEWAY, FrameworkOver(self.framework_id, removed=True))
        self._flush(ctx)
        self.tearing_down = True
        self._lose_leader(ctx)
        self._subscribe(ctx)

    # -- events -------------------------------------------------------------------------------------------------------

    @handles(Offers, sender=Sender.ANYBODY)
    def on_offers(self, ctx: Context, sender: Address, message: Offers) -> None:
        if sender == self.leader:
            self.queue.waiting.update((offer.offer_id, offer) for offer in message.offers)
            self.queue.deliver(ctx, self.has)

    @handles(InverseOffers, sender=Sender.ANYBODY)
    def on_inverse_offers(self, ctx: Context, sender: Address, message: InverseOffers) -> None:
        if sender == self.leader and (events := self.inverse_offers.update(ctx, self.framework_id, message.offers)):
            self.events(ctx, *events)

    @handles(Rescind, sender=Sender.ANYBODY)
    def on_rescind(self, ctx: Context, sender: Address, message: Rescind) -> None:
        if sender == self.leader:
            self._void(ctx, message.offer_ids)

    def _void(self, ctx: Context, offer_ids: Sequence[str]) -> None:
        for offer_id in offer_ids:
            self.queue.waiting.pop(offer_id, None)
        known = [offer_id for offer_id in offer_ids if self.offers.pop(offer_id, None) is not None]
        if known and self.open:
            self.events(ctx, *({"type": "RESCIND", "rescind": {"offer_id": {"value": one}}} for one in known))

    @handles(Update, sender=Sender.ANYBODY)
    def on_update(self, ctx: Context, sender: Address, message: Update) -> None:
        if sender == self.leader:
            if message.agent_address:
                self.agent_addresses[message.status.agent_id] = message.agent_address
            self.updates.add(ctx, message.status)

    def tell_status(self, ctx: Context, status: Status) -> None:
        found = add_address(status_json(as_in_mesos(status), self.has), self.agent_addresses.get(status.agent_id, ""))
        self.events(ctx, {"type": "UPDATE", "update": {"status": found}})

    def acknowledged(self, ctx: Context, task_id: str, uuid: bytes) -> None:
        self.updates.acknowledged(ctx, task_id, uuid)

    def acknowledge(self, ctx: Context, status: Status) -> None:
        """Acknowledge an update to the leader, with the next message or after a short delay."""
        if not self.held:
            ctx.set_timer("flush", ACKNOWLEDGE_DELAY_US)
        self.held.append(Acknowledge(self.framework_id, status.agent_id, status.task_id, status.update_id))

    @handles(OperationUpdate, sender=Sender.ANYBODY)
    def on_operation_update(self, ctx: Context, sender: Address, message: OperationUpdate) -> None:
        if sender == self.leader:
            self.events(ctx, status_event(message.status))

    @handles(FromExecutor, sender=Sender.ANYBODY)
    def on_message_of_executor(self, ctx: Context, sender: Address, message: FromExecutor) -> None:
        told = {
            "agent_id": {"value": message.agent_id},
            "executor_id": {"value": message.executor_id},
            "data": message.data,
        }
        self.events(ctx, {"type": "MESSAGE", "message": told})

    @handles(AgentLost, sender=Sender.ANYBODY)
    def on_agent_lost(self, ctx: Context, sender: Address, message: AgentLost) -> None:
        self.agent_addresses.pop(message.agent_id, None)
        self.events(ctx, {"type": "FAILURE", "failure": {"agent_id": {"value": message.agent_id}}})

    @handles(ExecutorLost, sender=Sender.ANYBODY)
    def on_executor_lost(self, ctx: Context, sender: Address, message: ExecutorLost) -> None:
        lost = {
            "agent_id": {"value": message.agent_id},
            "executor_id": {"value": message.executor_id},
            "status": wait_status(message.exit_status, message.signal),
        }
        self.events(ctx, {"type": "FAILURE", "failure": lost})
