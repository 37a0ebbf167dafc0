"""Orders: changes that HTTP clients request and the leader carries out.

An order is retried under the same operation id until a leader answers, so it takes effect once. A leader that is only
slow gets no copies, which would make it slower.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.features.gateway.answers import CallError, answer
from mesos_actor.features.gateway.mirroring.feed import Feed
from mesos_actor.protocol.access import ORDER_RIGHTS
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.message_sizes import encoded
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import OnBehalf
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, OperationResult, Refused
from mesos_actor.protocol.senders import Sender

MAX_ORDERS = 10_000
"""Limit on messages that await the leader's answer; further requests get 503."""
RETRY_US = 2 * SECOND_US
LOST_US = 20 * SECOND_US
"""An order is sent to the same leader again after this time, because a master forgets some when its term ends."""
TIMEOUT_US = 60 * SECOND_US
"""Timeout of an order, after which the client gets 503."""
STATUSES = {"unauthorized": 403, "conflict": 409, "full": 503, "unavailable": 503}
"""HTTP status for each refusal reason; the default is 400."""


def status_of(reason: str) -> int:
    """Return the HTTP status for a refusal, as Mesos' operator API has it."""
    return STATUSES.get(reason, 400)


class _Order(Struct, eq=False):
    """One request, which may need several messages."""

    request: HttpRequest
    deadline_us: int
    success: int
    status_of: Callable[[str], int]
    waiting: dict[OperationId, Message] = {}
    problem: tuple[int, str] | None = None
    contact: int = 0
    """`Feed.contacts` when it was sent."""
    repeat_at_us: int = 0


class Orders:
    """Tracks and retries pending orders."""

    def __init__(self, feed: Feed) -> None:
        self._mirror = feed.mirror
        self._feed = feed
        self._orders: dict[OperationId, _Order] = {}

    def submit(
        self,
        ctx: Context,
        request: HttpRequest,
        messages: Sequence[Any],
        success: int = 200,
        status_of: Callable[[str], int] = status_of,
    ) -> None:
        """Send `messages` to the leader and respond once all are answered: with `success`, or with `status_of` the
        first refusal's reason.

        The leader authorizes and audits each message as one of the client's. Raises CallError if one exceeds a limit of
        the protocol, or too many orders are pending.
        """
        access = self._mirror.access
        # With `as_client`, the process's own key is the client's.
        audits = self._mirror.state.master is not None and not self._mirror.question.as_client
        kind = type(messages[0]).__name__ if messages else ""
        if access.order_error(request.principal, kind):
            if not messages or not (audits or kind == "Teardown"):
                raise CallError(403)  # the leader would take the order as ours
            if kind in ORDER_RIGHTS:
                messages = messages[:1]  # one refusal is enough for the audit log, and fills no queue
        try:
            for message in messages:
                encoded(kind, message)  # the leader's refusal of an unreadable message names no operation
        except LocalError as error:
            raise CallError(400, str(error)) from None
        owners = (order.request.principal for order in self._orders.values())
        if access.is_full_for(request.principal, len(self._orders) + len(messages) - 1, MAX_ORDERS, owners):
            raise CallError(503, f"{len(self._orders)} orders wait for the leading master; try again later")
        if not self._orders:  # restarting a running timer would postpone the retries of earlier orders
            ctx.set_timer("orders", RETRY_US)
        order = _Order(replace(request, body=b"", headers={}), ctx.now_us + TIMEOUT_US, success, status_of)
        for message in messages:
            operation_id = OperationId(f"http-{ctx.rng.getrandbits(128):032x}")
            own = replace(message, operation_id=operation_id)
            order.waiting[operation_id] = (
                OnBehalf(operation_id, request.principal, request.peer, own) if audits else own
            )
            self._orders[operation_id] = order
        if not messages:
            answer(ctx, request, 200, "")
            return
        self._send(ctx, order)

    def _send(self, ctx: Context, order: _Order) -> None:
        feed = self._feed
        is_with_leader = order.contact == feed.contacts and ctx.now_us < order.repeat_at_us
        if not feed.leader or is_with_leader:
            return

        order.contact = feed.contacts
        order.repeat_at_us = ctx.now_us + LOST_US
        for message in order.waiting.values():
            ctx.send(feed.leader, message)

    @timer("orders")
    def retry(self, ctx: Context, _rest: str) -> None:
        """Send the pending orders that the current leader lacks, and fail those that timed out."""
        for order in dict.fromkeys(self._orders.values()):
            if ctx.now_us < order.deadline_us:
                self._send(ctx, order)
                continue
            text = "No leading master has answered; whether the order was carried out is not known"
            for operation_id in list(order.waiting):
                self._done(ctx, operation_id, (503, text))
        if self._orders:
            ctx.set_timer("orders", RETRY_US)

    @handles(OperationResult, sender=Sender.ASKED)
    def on_result(self, ctx: Context, _sender: Address, message: OperationResult) -> None:
        """Record the result of one message."""
        if order := self._orders.get(message.operation_id):
            problem = None if message.ok else (order.status_of(message.reason), message.text)
            self._done(ctx, message.operation_id, problem)

    def refused(self, ctx: Context, message: Refused) -> bool:
        """Handle a refusal and return whether it concerns an order. After a leader change the order stays pending."""
        order = self._orders.get(message.operation_id)
        if order is None:
            return False
        if message.reason in ASK_ELSEWHERE:
            order.repeat_at_us = 0
        else:
            self._done(ctx, message.operation_id, (order.status_of(message.reason), message.text))
        return True

    def _done(self, ctx: Context, operation_id: OperationId, problem: tuple[int, str] | None) -> None:
        order = self._orders.pop(operation_id, None)
        if order is None:
            return
        del order.waiting[operation_id]
        order.problem = order.problem or problem
        if not order.waiting:
            answer(ctx, order.request, *(order.problem or (order.success, "")))
