"""Tracks a framework's offers until they are accepted, declined or rescinded."""

from collections.abc import Sequence

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.framework_parts.link import LeaderLink
from mesos_actor.actors.framework_parts.requests import Requests
from mesos_actor.actors.framework_parts.tracked_tasks import TrackedTasks
from mesos_actor.protocol import arrays
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, AgentId, OfferId
from mesos_actor.protocol.message_sizes import MAX_ACCEPT_BYTES, encoded
from mesos_actor.protocol.messages.bounds import MAX_GANG_TASKS
from mesos_actor.protocol.messages.hosts import AnswerInverseOffer, InverseOffer, InverseOffers
from mesos_actor.protocol.messages.operations import AcknowledgeOperation, OperationUpdate
from mesos_actor.protocol.messages.scheduler import Accept, AcceptGang, Decline, Offers, OperationResult, Rescind
from mesos_actor.protocol.messages.values import Filters, Launch, Offer, Status
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.task_state import Notice, Reason, Source, TaskState

MAX_OFFERS = 100_000
"""Limit on outstanding offers; further ones are declined at once."""
MAX_WHY_LENGTH = 1_000
"""Length limit of a decline reason; the master stores less."""
_REASONS = {"FINISHED": "", "ERROR": "invalid", "DROPPED": "dropped"}


class OfferBook:
    """The framework's outstanding offers."""

    def __init__(self, link: LeaderLink, requests: Requests, known: TrackedTasks) -> None:
        self.link = link
        self.requests = requests
        self.known = known
        #: Outstanding offer -> its agent.
        self.offers: dict[OfferId, AgentId] = {}
        self._inverse_offers: tuple[InverseOffer, ...] = ()

    def accept(self, offers: Sequence[Offer | OfferId], operations: Sequence[Launch], refuse_ms: int) -> None:
        self.link.check_running()
        if not any(operation.tasks or operation.preceded_by or operation.queued_indexes for operation in operations):
            return self.decline(offers, refuse_ms, "")
        ids = tuple(_offer_id(offer) for offer in offers)
        if not ids:
            raise LocalError("accept: no offers given")
        agents = {self.offers.get(i) or _agent_of(offer) for i, offer in zip(ids, offers, strict=True)}
        agents.discard(AgentId(""))
        if len(agents) > 1:
            raise LocalError(f"accept: the offers are of {len(agents)} agents; accept each agent's offers separately")
        agent = agents.pop() if agents else AgentId("")
        message = Accept(self.link.framework_id, ids, tuple(operations), Filters(refuse_ms))
        encoded("accept", message, MAX_ACCEPT_BYTES)
        self.known.remember_launch(agent, operations)
        for offer_id in ids:
            self.offers.pop(offer_id, None)
        if self.link.leader:
            self.link.send_to_leader(message)
        else:
            self._drop(agent, operations)

    def accept_gang(
        self, parts: Sequence[tuple[Offer, Sequence[Launch]]], refuse_ms: int, start_timeout_ms: int
    ) -> None:
        self.link.check_running()
        tasks = [task for _, launches in parts for launch in launches for task in launch.tasks]
        task_ids = [task.task_id for task in tasks]
        if len({offer.agent_id for offer, _ in parts}) < len(parts):
            raise LocalError("accept_gang: two offers are of one agent; use one, and decline the other")
        if any(launch.queued_indexes for _, launches in parts for launch in launches):
            raise LocalError("accept_gang: the tasks of a gang start together; unset 'queued_indexes'")
        if not 0 < max(len(task_ids), len(parts)) <= MAX_GANG_TASKS:
            raise LocalError(f"accept_gang: {len(task_ids)} tasks; a gang has from 1 to {MAX_GANG_TASKS}")
        framework_id = self.link.framework_id
        filters = Filters(refuse_ms)
        accepts = tuple(Accept(framework_id, (offer.offer_id,), tuple(ops), filters) for offer, ops in parts)
        message = AcceptGang(framework_id, accepts)
        encoded("accept_gang", message, MAX_ACCEPT_BYTES)
        self.known.check_launch([launch for _, launches in parts for launch in launches])
        for offer, launches in parts:
            self.known.remember_launch(offer.agent_id, launches)
            self.offers.pop(offer.offer_id, None)
            if not self.link.leader:
                self._drop(offer.agent_id, launches)
        if self.link.leader:
            self.known.gangs.watch(task_ids, start_timeout_ms, [task.task_id for task in tasks if task.sidecar])
            self.link.send_to_leader(message)

    def _drop(self, agent: AgentId, operations: Sequence[Launch]) -> None:
        """Drop the launches locally: without a master the offers are invalid, and no update would ever arrive."""
        text = "Task launched with invalid offers: no master is connected"
        for operation in operations:
            for task_id in arrays.task_ids(operation):
                status = Status(
                    task_id,
                    TaskState.DROPPED,
                    Source.MASTER,
                    Reason.INVALID_OFFERS,
                    text,
                    agent,
                    timestamp_us=self.link.ctx.now_us,
                    notice=Notice.LAUNCH_EXPIRED,
                )
                self.requests.defer("on_update", status)

    def decline(self, offers: Sequence[Offer | OfferId], refuse_ms: int, why: str) -> None:
        self.link.check_running()
        ids = tuple(i for i in map(_offer_id, offers) if self.offers.pop(i, None) is not None)
        if ids:
            self.link.send_to_leader(Decline(self.link.framework_id, ids, Filters(refuse_ms), why[:MAX_WHY_LENGTH]))

    @handles(Offers, sender=Sender.LEADER)
    def on_offers(self, ctx: Context, sender: Address, message: Offers) -> None:
        offers_left = MAX_OFFERS - len(self.offers)
        excess = message.offers[offers_left:]
        if excess or self.link.teardown is not None:
            ids = tuple(offer.offer_id for offer in (excess if self.link.teardown is None else message.offers))
            ctx.send(sender, Decline(self.link.framework_id, ids, Filters()))
        for offer in message.offers[:offers_left]:
            self._note_offer(offer)
        if offers_left > 0:
            self.link.call(ctx, "on_offers", message.offers[:offers_left])

    def _note_offer(self, offer: Offer) -> None:
        self.offers[offer.offer_id] = offer.agent_id
        self.requests.note_agent(offer.agent_id, offer.agent_address)

    @handles(Rescind, sender=Sender.LEADER)
    def on_rescind(self, ctx: Context, sender: Address, message: Rescind) -> None:
        """Handle rescinded offers. If we had already accepted one, the Accept may be lost, so reconcile the tasks that
        have no update yet."""
        ids = tuple(i for i in message.offer_ids if self.offers.pop(i, None) is not None)
        if len(ids) < len(message.offer_ids):
            self.known.reconcile_staging(ctx)
        if ids:
            self.link.call(ctx, "on_rescinded", ids)

    @handles(OperationUpdate, sender=Sender.LEADER)
    def on_operation_update(self, ctx: Context, _sender: Address, message: OperationUpdate) -> None:
        """Report the outcome of a resource operation, and acknowledge it after the callback's writes."""
        status = message.status
        reason = _REASONS.get(status.state, "unknown")
        self.requests.operations.pop(status.operation_id, None)
        result = OperationResult(status.operation_id, not reason, reason, status.text, cause=status.cause)
        if not self.link.is_stopping() and self.link.call(ctx, "on_operation", result) and status.version:
            self.link.send_to_leader(AcknowledgeOperation(self.link.framework_id, status.agent_id, status.version))

    @handles(InverseOffers, sender=Sender.LEADER)
    def on_inverse_offers(self, ctx: Context, _sender: Address, message: InverseOffers) -> None:
        self._set_inverse_offers(ctx, message.offers)

    def _set_inverse_offers(self, ctx: Context, offers: tuple[InverseOffer, ...]) -> bool:
        before, self._inverse_offers = self._inverse_offers, offers
        return offers == before or self.link.call(ctx, "on_inverse_offers", offers)

    def answer_inverse_offer(self, agent_id: AgentId, accept: bool) -> None:
        self.link.check_running()
        self.link.send_to_leader(AnswerInverseOffer(self.link.framework_id, agent_id, accept))

    def rescind_all(self, ctx: Context) -> bool:
        ids = tuple(self.offers)
        self.offers.clear()
        return not ids or self.link.is_stopping() or self.link.call(ctx, "on_rescinded", ids)


def _offer_id(offer: Offer | OfferId) -> OfferId:
    return offer.offer_id if isinstance(offer, Offer) else offer


def _agent_of(offer: Offer | OfferId) -> AgentId:
    return offer.agent_id if isinstance(offer, Offer) else AgentId("")
