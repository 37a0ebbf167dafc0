"""The proxy of a Mesos framework: one actor for each subscription, between the HTTP client and the leader.

When the leader changes, the actor resubscribes and the client's stream stays open (Mesos closes it). Calls are queued
while there is no leader.
"""

from collections import deque
from collections.abc import Callable, Sequence
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Actor, Context, handles
from mesos_actor.actors.framework_parts.update_dedup import Deliveries
from mesos_actor.actors.leader_search import LeaderSearch
from mesos_actor.features.mesos_api.conversion.container_translation import ignored_fields
from mesos_actor.features.mesos_api.conversion.mesos_names import as_in_mesos
from mesos_actor.features.mesos_api.conversion.operations import KINDS, operation_of, status_event
from mesos_actor.features.mesos_api.conversion.translation import (
    LOST_STATES,
    REMOTE,
    REMOTE_REFUSE_MS,
    Capabilities,
    Json,
    add_address,
    capabilities_of,
    domain_field,
    duration_ms,
    framework_info,
    is_remote,
    offer_json,
    status_json,
    uuid_of,
    wait_status,
)
from mesos_actor.features.mesos_api.scheduler.inverse_offers import InverseOfferBook
from mesos_actor.features.mesos_api.scheduler.live_tasks import MAX_TASKS, LiveTasks
from mesos_actor.features.mesos_api.scheduler.subscription_rules import (
    EXCLUDED,
    MAX_CONSTRAINTS,
    OfferConstraints,
    SubscribeRequest,
    subscription_error,
)
from mesos_actor.features.mesos_api.scheduler.task_groups import group_of, offered_task
from mesos_actor.features.mesos_api.scheduler.task_sizes import TOO_SMALL, OfferFilters, requested_sizes
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ExecutorId,
    FrameworkId,
    Node,
    OfferId,
    OperationId,
    Role,
    TaskId,
    local,
    node_of,
)
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_FEW, MAX_NAME_CHARS
from mesos_actor.protocol.messages.hosts import AnswerInverseOffer, InverseOffers
from mesos_actor.protocol.messages.http import FrameworkCall, FrameworkOpened, FrameworkOver, HttpGone
from mesos_actor.protocol.messages.operations import (
    AcknowledgeOperation,
    OperationStatus,
    OperationUpdate,
    ReconcileOperations,
)
from mesos_actor.protocol.messages.scheduler import (
    Accept,
    Acknowledge,
    AgentLost,
    Decline,
    ExecutorLost,
    FromExecutor,
    Heartbeat,
    Kill,
    Offers,
    OperationResult,
    Reconcile,
    Refused,
    Rescind,
    Revive,
    StopExecutor,
    Subscribe,
    Subscribed,
    Suppress,
    TasksFetching,
    Teardown,
    ToExecutor,
    Unsubscribe,
    Update,
)
from mesos_actor.protocol.messages.values import DEFAULT_REFUSE_MS, MAX_REFUSE_MS, Filters, Launch, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.resources.operations import ResourceOperation
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import LATEST_STATE, TERMINAL, Reason, Source, TaskState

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
OFFERS_TIMER = "offers"
"""The name of the timer that continues to check offers against the framework's constraints."""
PAUSE_US = 5_000
"""Pause after MAX_CONSTRAINTS evaluations, in which the gateway serves its other clients."""
GATEWAY = local("gateway")
"""The address of the gateway's actor."""


class HttpFramework(Actor):
    """A proxy actor for one Mesos framework: it subscribes with the leader among `masters` on the client's behalf, and
    relays calls and events.
    """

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
        self.calls = CallTranslator(self)
        self.constraints = OfferConstraints(subscribe, self.info.roles)
        self.offer_filters = OfferFilters(subscribe["framework_info"], self.info.roles)
        self.requested: tuple[Resources, ...] = ()
        """The sizes of the latest REQUEST."""
        self.unchecked: dict[str, Offer] = {}
        """The offers that wait to be checked against the region and the constraints, by id."""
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
        request.channel.begin(ctx)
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
            if message.text.startswith("User "):  # from the access table; Mesos says "Principal"
                error = "Principal " + message.text.partition(" ")[2]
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
        self._void(ctx, [*self.offers, *self.unchecked])

    def on_timer(self, ctx: Context, name: str) -> None:
        if name == "heartbeat":
            self.events(ctx, {"type": "HEARTBEAT"})
            ctx.set_timer("heartbeat", HEARTBEAT_US)
            self._check_leader(ctx)
            self.tasks.sweep()
            self._reconcile(ctx)
        elif name == OFFERS_TIMER:
            self._deliver_offers(ctx)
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
            self.request.channel.send(ctx, events, last)

    def _end(self, ctx: Context, error: str = "", *, removed: bool = False) -> None:
        """Close the stream, after an ERROR event if `error` is given. As in Mesos, a refused subscription is a stream
        with that one event."""
        if not self.open:
            self.request.channel.begin(ctx)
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
        self.constraints = OfferConstraints(update, self.info.roles)
        self.offer_filters = OfferFilters(info, self.info.roles)

    def decline(self, ctx: Context, decline: Decline, offer: Offer | None) -> None:
        """Send a decline, with the sizes that the client has named for the role of `offer`."""
        minimums = () if offer is None else self.offer_filters.minimums(offer)
        self.tell(ctx, replace(decline, task_sizes=(*self.requested, *minimums)))

    def _drop_exclusions(self, ctx: Context) -> None:
        """Clear the filters with which agents were declined under earlier offer constraints."""
        if self.constraints.count and (wanted := sorted(set(self.info.roles) - set(self.suppressed))):
            self.suppress(ctx, tuple(wanted), suppressed=False)

    def suppress(self, ctx: Context, roles: tuple[Role, ...], suppressed: bool) -> None:
        """Suppress or revive `roles` (empty: all), also with later leaders. A call with a foreign role is dropped."""
        named = set(roles or self.info.roles)
        before = set(self.suppressed)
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
            self.unchecked.update((offer.offer_id, offer) for offer in message.offers)
            self._deliver_offers(ctx)

    def _deliver_offers(self, ctx: Context) -> None:
        """Deliver or decline the oldest unchecked offers, and set OFFERS_TIMER if some remain."""
        master = self.request.master
        count = self.constraints.count
        offers = []
        for offer in list(islice(self.unchecked.values(), MAX_CONSTRAINTS // count if count else None)):
            del self.unchecked[offer.offer_id]
            # Without the master's domain, a scheduler could not tell which region is local.
            domain = domain_field(offer.attributes) if "domain" in master else {}
            remote = domain and not self.has.region_aware and is_remote(offer.attributes, master)
            if remote or self.constraints.excludes(offer):
                reason = REMOTE if remote else EXCLUDED
                decline = Decline(self.framework_id, (offer.offer_id,), Filters(REMOTE_REFUSE_MS), reason)
                self.decline(ctx, replace(decline, is_host_excluded=True), offer)
            elif self.offer_filters.excludes(offer):
                self.decline(
                    ctx, Decline(self.framework_id, (offer.offer_id,), Filters(DEFAULT_REFUSE_MS), TOO_SMALL), offer
                )
            else:
                self.offers[offer.offer_id] = offer
                offers.append(offer_json(offer, self.framework_id, self.has) | domain)
        if offers:
            self.events(ctx, {"type": "OFFERS", "offers": {"offers": offers}})
        if self.unchecked:
            ctx.set_timer(OFFERS_TIMER, PAUSE_US)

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
            self.unchecked.pop(offer_id, None)
        known = [offer_id for offer_id in offer_ids if self.offers.pop(offer_id, None) is not None]
        if known and self.open:
            self.events(ctx, *({"type": "RESCIND", "rescind": {"offer_id": {"value": status}}} for status in known))

    @handles(Update, sender=Sender.ANYBODY)
    def on_update(self, ctx: Context, sender: Address, message: Update) -> None:
        if sender == self.leader:
            if message.agent_address:
                self.agent_addresses[message.status.agent_id] = message.agent_address
            self.updates.add(ctx, message.status)

    def tell_status(self, ctx: Context, status: Status) -> None:
        found = add_address(status_json(as_in_mesos(status), self.has), self.agent_addresses.get(status.agent_id, ""))
        self.events(ctx, {"type": "UPDATE", "update": {"status": found}})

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

    @handles(TasksFetching, sender=Sender.ANYBODY)
    def on_tasks_fetching(self, ctx: Context, sender: Address, message: TasksFetching) -> None:
        """Ignore the progress of a fetch, for which Mesos has no event."""

    @handles(AgentLost, sender=Sender.ANYBODY)
    def on_agent_lost(self, ctx: Context, sender: Address, message: AgentLost) -> None:
        self.agent_addresses.pop(message.agent_id, None)
        self.updates.tell_withheld_ends(ctx, message.agent_id)
        self.events(ctx, {"type": "FAILURE", "failure": {"agent_id": {"value": message.agent_id}}})

    @handles(ExecutorLost, sender=Sender.ANYBODY)
    def on_executor_lost(self, ctx: Context, sender: Address, message: ExecutorLost) -> None:
        lost = {
            "agent_id": {"value": message.agent_id},
            "executor_id": {"value": message.executor_id},
            "status": wait_status(message.exit_status, message.signal),
        }
        self.events(ctx, {"type": "FAILURE", "failure": lost})


# -- status updates ----------------------------------------------------------------------------------------------------
# As in Mesos, a task's updates are delivered one at a time and repeated until acknowledged, the master's own updates
# have no uuid, and a command task begins with TASK_STARTING.

REPEAT_TIMER = "repeat"
"""The name of the timer that repeats unacknowledged status updates."""
REPEAT_US = 10 * SECOND_US
"""Interval between repeats of an unacknowledged update (Mesos: STATUS_UPDATE_RETRY_INTERVAL_MIN)."""
STARTING = "-starting"
"""Suffix of the id of a TASK_STARTING update, which the gateway generates because agents send none."""


class UpdateQueue:
    """The queue of one framework's status updates, which delivers each task's in order and repeats them until they are
    acknowledged. `is_known` is that of the SubscribeRequest.
    """

    def __init__(self, proxy: HttpFramework, is_known: bool) -> None:
        self._proxy = proxy
        self._tasks = proxy.tasks
        self._is_known = is_known
        self._deliveries = Deliveries()
        #: unacknowledged updates of each task, oldest first; only the first was sent
        self._updates: dict[TaskId, deque[Status]] = {}
        #: sent but unacknowledged updates with their send times, by uuid
        self._told: dict[bytes, tuple[Status, int]] = {}
        self._repeat_armed = False
        #: ends that only the leader has reported; the client gets the agent's own update instead, unless that is lost
        self._withheld: dict[TaskId, Status] = {}

    def _tell_unreliable(self, ctx: Context, status: Status) -> None:
        if not status.agent_id:
            status = replace(status, agent_id=self._tasks.agent_of(status.task_id))
        if status.is_reconciled_end:  # Mesos' clients recognize an answer by its reason
            status = replace(status, reason=Reason.RECONCILIATION, message=LATEST_STATE, healthy=None)
        is_news = status.state in TERMINAL and bool(self._tasks.agent_of(status.task_id))
        if is_news and len(self._withheld) < MAX_TASKS:
            self._withheld[status.task_id] = status
        if not self._tasks.update(status):
            return

        waiting = self._updates.get(status.task_id)
        if status.reason is Reason.RECONCILIATION and status.state not in LOST_STATES and waiting:
            status = replace(status, state=waiting[0].state, data=b"")  # as in Mesos: the unacknowledged state
        if status.state in TERMINAL:
            self._withheld.pop(status.task_id, None)
        self._proxy.tell_status(ctx, status)

    def tell_withheld_ends(self, ctx: Context, agent_id: AgentId) -> None:
        """Deliver the ends of the tasks of a lost agent, which can no longer send its own updates."""
        for status in [status for status in self._withheld.values() if status.agent_id == agent_id]:
            del self._withheld[status.task_id]
            self._tasks.forget(status.task_id)
            self._proxy.tell_status(ctx, status)

    def add(self, ctx: Context, status: Status) -> None:
        """Deliver a status update. A reliable update waits until the task's earlier ones are acknowledged."""
        if not status.update_id:
            self._tell_unreliable(ctx, status)
            return
        if not self._deliveries.follows(status.after_update_id):
            return
        if not self._deliveries.is_new(status.update_id):
            if self._deliveries.is_acknowledged(status.update_id):
                self._proxy.acknowledge(ctx, status)
            return
        starts = status.state is TaskState.RUNNING and (self._is_known or self._tasks.is_staging(status.task_id))
        status = self._tasks.with_notice(status)
        self._tasks.update(status)
        if status.state in TERMINAL:
            self._withheld.pop(status.task_id, None)
        waiting = self._updates.setdefault(status.task_id, deque())
        if starts and not (waiting or status.executor_id or status.changed_check):
            waiting.append(replace(status, state=TaskState.STARTING, message="", update_id=status.update_id + STARTING))
        waiting.append(status)
        if uuid_of(waiting[0].update_id) not in self._told:
            self._next_update(ctx, status.task_id)

    def _next_update(self, ctx: Context, task_id: TaskId) -> None:
        status = self._updates[task_id][0]
        uuid = uuid_of(status.update_id)
        self._told[uuid] = (status, ctx.now_us)
        if not self._repeat_armed:
            self._repeat_armed = True
            ctx.set_timer(REPEAT_TIMER, REPEAT_US)
        if status.state is TaskState.KILLING and not self._proxy.has.task_killing_state:
            self.acknowledged(ctx, task_id, uuid)
        else:
            self._proxy.tell_status(ctx, status)

    def repeat(self, ctx: Context) -> None:
        """Send the overdue updates again. Call this when REPEAT_TIMER fires."""
        for status, sent_us in list(self._told.values()):
            if ctx.now_us >= sent_us + REPEAT_US:
                self._next_update(ctx, status.task_id)
        self._repeat_armed = bool(self._told)
        if self._repeat_armed:
            ctx.set_timer(REPEAT_TIMER, SECOND_US)

    def acknowledged(self, ctx: Context, task_id: str, uuid: bytes) -> None:
        """Forward an acknowledgement and deliver the task's next update. An unknown uuid is ignored."""
        status, _ = self._told.get(uuid, (None, 0))
        if status is None or status.task_id != task_id:
            return
        del self._told[uuid]
        if not status.update_id.endswith(STARTING):
            self._deliveries.acknowledge(status.update_id)
            self._proxy.acknowledge(ctx, status)
        waiting = self._updates[status.task_id]
        waiting.popleft()
        if waiting:
            self._next_update(ctx, status.task_id)
        else:
            del self._updates[status.task_id]


# -- the client's calls ------------------------------------------------------------------------------------------------

MAX_GROUPS = MAX_FEW - 1
"""The most task groups in one ACCEPT. Each group is one operation of an Accept, and the other tasks are one more."""
MAX_ERROR_CHARS = 500
"""Limit on the text of an error, which can quote the call, and is sent for each of its tasks or operations."""


class CallTranslator:
    """A translator of Mesos' scheduler calls into messages to the leader. Call types without a method are
    only logged.
    """

    def __init__(self, proxy: HttpFramework) -> None:
        self.proxy = proxy
        self._do: dict[str, Callable[[Context, Json], None]] = {
            "SUBSCRIBE": lambda ctx, _call: proxy.greet(ctx),  # a native driver retries until it gets SUBSCRIBED
            "ACCEPT": self._accept,
            "DECLINE": self._decline,
            "ACCEPT_INVERSE_OFFERS": lambda ctx, call: self._answer_inverse_offers(ctx, call, accept=True),
            "DECLINE_INVERSE_OFFERS": lambda ctx, call: self._answer_inverse_offers(ctx, call, accept=False),
            "REVIVE": lambda ctx, call: proxy.suppress(ctx, _roles(call), suppressed=False),
            "SUPPRESS": lambda ctx, call: proxy.suppress(ctx, _roles(call), suppressed=True),
            "REQUEST": self._request,
            "KILL": self._kill,
            "ACKNOWLEDGE": self._acknowledge,
            "RECONCILE": self._reconcile,
            "MESSAGE": self._message,
            "SHUTDOWN": self._shutdown,
            "TEARDOWN": lambda ctx, _call: proxy.tear_down(ctx),
            "UPDATE_FRAMEWORK": lambda ctx, call: proxy.change_info(ctx, call["framework_info"], call),
            "ACKNOWLEDGE_OPERATION_STATUS": self._acknowledge_operation,
            "RECONCILE_OPERATIONS": self._reconcile_operations,
        }

    def carry_out(self, ctx: Context, call: Json) -> None:
        """Carry out a call that has passed `check_call`."""
        do = self._do.get(call["type"])
        if do is not None:
            do(ctx, call.get(call["type"].lower(), {}))
        else:
            ctx.warn("call_not_implemented", framework=self.proxy.framework_id, type=call["type"])

    # -- offers -------------------------------------------------------------------------------------------------------

    def _accept(self, ctx: Context, call: Json) -> None:
        """Forward the valid tasks and operations, report the others as errors, and decline the unused resources."""
        ids = tuple(OfferId(offer_id["value"]) for offer_id in call.get("offer_ids", ()))
        filters = _filters(call)
        unknown = [OfferId(offer_id[:MAX_NAME_CHARS]) for offer_id in ids if offer_id not in self.proxy.offers]
        offers = [offer for offer_id in ids if (offer := self.proxy.offers.pop(offer_id, None)) is not None]
        known = offers[0] if offers else None
        if known is not None and len(offers) > 1:
            known = replace(known, resources=total(offer.resources for offer in offers))
        launches: list[Launch] = []
        tasks: list[Task] = []
        groups: list[Launch] = []
        for operation in call.get("operations", ()):
            kind = operation.get("type", "")
            if kind == "LAUNCH":
                for info in operation.get("launch", {}).get("task_infos", ()):
                    task = self._task(ctx, info, known, operation)
                    if task is not None:
                        tasks.append(task)
                        self._track(ctx, info)
            elif kind == "LAUNCH_GROUP" and "launch_group" in operation:
                groups += self._group(ctx, operation["launch_group"], known, len(launches) + len(groups))
            elif change := self._operation(ctx, operation, known, unknown, len(launches) + len(groups)):
                launches += (*_nonempty(tasks, groups), Launch((), preceded_by=change))
                tasks = []
                groups = []
                known = known and replace(known, resources=known.resources.without(change.consumed) + change.result)
        if launches := [*launches, *_nonempty(tasks, groups)]:
            self.proxy.tell(ctx, Accept(self.proxy.framework_id, ids, tuple(launches), filters))
        elif ids:
            self.proxy.decline(ctx, Decline(self.proxy.framework_id, ids, filters), known)

    def _answer_inverse_offers(self, ctx: Context, call: Json, accept: bool) -> None:
        until_us = ctx.now_us + _filters(call).refuse_ms * 1_000
        for offer_id in call.get("inverse_offer_ids", ()):
            if agent_id := self.proxy.inverse_offers.record_answer(offer_id["value"], until_us):
                self.proxy.tell(ctx, AnswerInverseOffer(self.proxy.framework_id, agent_id, accept))

    def _group(self, ctx: Context, operation: Json, offer: Offer | None, earlier: int) -> list[Launch]:
        """Convert a task group. If it is invalid, send TASK_ERROR for all its tasks and return nothing."""
        infos = operation["task_group"].get("tasks", ())
        try:
            if earlier >= MAX_GROUPS:
                raise InvalidInput(f"One ACCEPT launches at most {MAX_GROUPS} task groups")
            launch = group_of(operation, self.proxy.framework_id, offer, ctx.rng.randbytes(8).hex())
        except InvalidInput as error:
            for info in infos:
                self._refuse(ctx, info, str(error), Reason.TASK_GROUP_INVALID)
            return []
        for info in infos:
            self._track(ctx, info)
        return [launch]

    def _track(self, ctx: Context, info: Json) -> None:
        notice = ""
        if fields := ignored_fields(info):
            ctx.warn("task_fields_ignored", framework=self.proxy.framework_id, fields=fields)
            notice = f"Ignored, because this cluster does not support them: {fields}"
        self.proxy.tasks.add(TaskId(info["task_id"]["value"]), AgentId(info["agent_id"]["value"]), notice)

    def _task(self, ctx: Context, info: Json, offer: Offer | None, operation: Json) -> Task | None:
        """Convert a TaskInfo. If it is invalid, send TASK_ERROR and return None."""
        try:
            if "id" in operation:
                raise InvalidInput("The `id` field cannot be set on LAUNCH operations")
            return offered_task(info, offer)
        except InvalidInput as error:
            self._refuse(ctx, info, str(error))
            return None

    def _refuse(self, ctx: Context, info: Json, text: str, reason: Reason = Reason.TASK_INVALID) -> None:
        status = Status(
            TaskId(info["task_id"]["value"]),
            TaskState.ERROR,
            Source.MASTER,
            reason,
            text[:MAX_ERROR_CHARS],
            AgentId(info["agent_id"]["value"]),
            timestamp_us=ctx.now_us,
        )
        self.proxy.tell_status(ctx, status)

    def _operation(
        self, ctx: Context, operation: Json, offer: Offer | None, unknown: list[OfferId], earlier: int
    ) -> ResourceOperation | None:
        """Convert an operation other than a launch. If it is invalid, report that if it has an id, and return None."""
        kind = operation.get("type", "")
        operation_id = OperationId(operation.get("id", {}).get("value", ""))
        try:
            if unknown:
                raise InvalidInput(f"Operation attempted with invalid offers: Offer {unknown[0]} is no longer valid")
            if kind not in KINDS:
                raise InvalidInput(f"{kind or 'An operation without a type'} is not supported: there are no providers")
            if earlier >= MAX_GROUPS - 1 or len(operation_id) > MAX_NAME_CHARS:
                raise InvalidInput(f"One ACCEPT has at most {MAX_GROUPS - 1} operations, with ids of 255 characters")
            known = Resources() if offer is None else offer.resources + offer.shared_volumes
            return operation_of(KINDS[kind], operation.get(kind.lower(), {}), known, operation_id)
        except InvalidInput as error:
            text = str(error)[:MAX_ERROR_CHARS]
            ctx.log("operation_refused", framework=self.proxy.framework_id, kind=kind, text=text)
            if operation_id:
                self.proxy.events(ctx, status_event(OperationStatus(operation_id, "ERROR", text)))
            return None

    def _decline(self, ctx: Context, call: Json) -> None:
        ids = tuple(OfferId(offer_id["value"]) for offer_id in call.get("offer_ids", ()))
        offers = [self.proxy.offers.pop(offer_id) for offer_id in ids if offer_id in self.proxy.offers]
        for role in dict.fromkeys(offer.role for offer in offers):
            of_role = [offer for offer in offers if offer.role == role]
            decline = Decline(self.proxy.framework_id, tuple(offer.offer_id for offer in of_role), _filters(call))
            self.proxy.decline(ctx, decline, of_role[0])

    def _request(self, ctx: Context, call: Json) -> None:
        try:
            self.proxy.requested = requested_sizes(call)
        except InvalidInput as error:  # the call has been answered already, as in Mesos
            ctx.warn("request_ignored", framework=self.proxy.framework_id, text=str(error)[:MAX_ERROR_CHARS])

    # -- tasks --------------------------------------------------------------------------------------------------------

    def _kill(self, ctx: Context, call: Json) -> None:
        """Kill a task. The call's grace period overrides the task's, as with Mesos' --http_command_executor."""
        grace = call.get("kill_policy", {}).get("grace_period")
        grace_ms = -1 if grace is None else duration_ms(grace)
        agent_id = AgentId(call.get("agent_id", {}).get("value", ""))
        kill = Kill(self.proxy.framework_id, TaskId(call["task_id"]["value"]), agent_id, grace_ms=grace_ms)
        self.proxy.tasks.killed(kill)
        self.proxy.tell(ctx, kill)

    def _acknowledge(self, ctx: Context, call: Json) -> None:
        self.proxy.updates.acknowledged(ctx, call["task_id"]["value"], call["uuid"])

    def _reconcile(self, ctx: Context, call: Json) -> None:
        tasks = tuple(
            (TaskId(task["task_id"]["value"]), AgentId(task.get("agent_id", {}).get("value", "")))
            for task in call.get("tasks", ())
        )
        self.proxy.tasks.reconciled([task_id for task_id, _ in tasks])
        self.proxy.tell(ctx, Reconcile(self.proxy.framework_id, tasks))

    def _acknowledge_operation(self, ctx: Context, call: Json) -> None:
        agent_id = AgentId(call.get("agent_id", {}).get("value", ""))
        version = call["uuid"].decode(errors="replace")
        self.proxy.tell(ctx, AcknowledgeOperation(self.proxy.framework_id, agent_id, version))

    def _reconcile_operations(self, ctx: Context, call: Json) -> None:
        asked = [
            (OperationId(operation["operation_id"]["value"]), AgentId(operation.get("agent_id", {}).get("value", "")))
            for operation in call.get("operations", ())
        ]
        for at in range(0, len(asked) or 1, MAX_FEW):
            self.proxy.tell(ctx, ReconcileOperations(self.proxy.framework_id, tuple(asked[at : at + MAX_FEW])))

    def _message(self, ctx: Context, call: Json) -> None:
        agent_id = AgentId(call["agent_id"]["value"])
        executor_id = ExecutorId(call["executor_id"]["value"])
        self.proxy.tell(ctx, ToExecutor(self.proxy.framework_id, agent_id, executor_id, call["data"]))

    def _shutdown(self, ctx: Context, call: Json) -> None:
        agent_id = AgentId(call["agent_id"]["value"])
        executor_id = ExecutorId(call["executor_id"]["value"])
        self.proxy.tell(ctx, StopExecutor(self.proxy.framework_id, agent_id, executor_id))


def _nonempty(tasks: list[Task], groups: list[Launch]) -> list[Launch]:
    return [launch for launch in (Launch(tuple(tasks)), *groups) if launch.tasks]


def _filters(call: Json) -> Filters:
    seconds = call.get("filters", {}).get("refuse_seconds")
    if seconds is None:
        return Filters(DEFAULT_REFUSE_MS)
    return Filters(round(min(max(0.0, seconds) * 1_000, MAX_REFUSE_MS)))


def _roles(call: Json) -> tuple[Role, ...]:
    """Return the roles of a REVIVE or SUPPRESS call."""
    return tuple(Role(role) for role in call.get("roles", ()))
