"""Change requests: changes that HTTP clients ask for and the leader carries out.

A request is retried under the same operation id until a leader answers, so it takes effect once. A leader that is only
slow gets no copies, which would make it slower.
"""

import hashlib
from collections.abc import Callable, Sequence
from typing import Any

from msgspec import Struct, json
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.composition import timer
from mesos_actor.features.gateway.answers import CallError, answer
from mesos_actor.features.gateway.mirroring.feed import Feed
from mesos_actor.protocol.access import REQUEST_RIGHTS
from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.ids import Address, OperationId
from mesos_actor.protocol.message_sizes import encoded
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.clients import OnBehalf
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.scheduler import ASK_ELSEWHERE, OperationResult, Refused
from mesos_actor.protocol.senders import Sender

MAX_REQUESTS = 10_000
"""Limit on messages that await the leader's answer; further requests get 503."""
RETRY_US = 2 * SECOND_US
"""The interval at which pending change requests are checked for a retry or a timeout."""
LOST_US = 20 * SECOND_US
"""A request is sent to the same leader again after this time, because a master forgets some when its term ends."""
TIMEOUT_US = 60 * SECOND_US
"""Timeout of a request, after which the client gets 503."""
STATUSES = {"unauthorized": 403, "conflict": 409, "full": 503, "unavailable": 503}
"""HTTP status for each refusal reason; the default is 400."""

type Respond = Callable[[OperationResult | Refused], tuple[int, str]]
"""Makes the status and the text of a response from the leader's answer."""


def status_of(reason: str) -> int:
    """Return the HTTP status for a refusal, as Mesos' operator API has it."""
    return STATUSES.get(reason, 400)


def _keyed_id(request: HttpRequest, key: str) -> OperationId:
    """Return an operation id that no other client, and no other request with this key, can have."""
    named = json.encode((request.principal, key, request.body))
    return OperationId(f"http-{hashlib.blake2b(named, digest_size=16).hexdigest()}")


class _ChangeRequest(Struct, eq=False):
    """One HTTP request, which may need several messages."""

    request: HttpRequest
    deadline_us: int
    success: int
    status_of: Callable[[str], int]
    respond: Respond | None
    waiting: dict[OperationId, Message] = {}
    response: tuple[int, str] | None = None
    contact: int = 0
    """The value of `Feed.contacts` when the request was sent."""
    repeat_at_us: int = 0

    def response_to(self, answer: OperationResult | Refused) -> tuple[int, str] | None:
        """Return the response that one answer calls for; None for the plain success."""
        if self.respond is not None:
            return self.respond(answer)
        if isinstance(answer, OperationResult) and answer.ok:
            return None
        return self.status_of(answer.reason), answer.text


class ChangeRequests:
    """The part of a gateway that forwards HTTP clients' change requests to the leader, and retries them until they are
    answered.
    """

    def __init__(self, feed: Feed) -> None:
        self._mirror = feed.mirror
        self._feed = feed
        self._change_requests: dict[OperationId, _ChangeRequest] = {}

    def submit(
        self,
        ctx: Context,
        request: HttpRequest,
        messages: Sequence[Any],
        success: int = 200,
        status_of: Callable[[str], int] = status_of,
        key: str = "",
        respond: Respond | None = None,
    ) -> None:
        """Send `messages` to the leader and respond once all are answered: with `success`, or with `status_of` the
        first refusal's reason.

        The leader authorizes and audits each message as one of the client's. Raises CallError if one exceeds a limit of
        the protocol, or too many requests are pending.

        `key` is the client's idempotency key for a single message. A repeat with it has the same operation id at every
        gateway, so it takes no further effect. `respond` replaces `success` and `status_of` for a single message.
        """
        access = self._mirror.access
        # With `as_client`, the process's own key is the client's.
        audits = self._mirror.state.master is not None and not self._mirror.question.as_client
        kind = type(messages[0]).__name__ if messages else ""
        if access.request_error(request.principal, kind):
            if not messages or not (audits or kind == "Teardown"):
                raise CallError(403)  # the leader would take the request as ours
            if kind in REQUEST_RIGHTS:
                messages = messages[:1]  # one refusal is enough for the audit log, and fills no queue
        try:
            for message in messages:
                encoded(kind, message)  # the leader's refusal of an unreadable message names no operation
        except LocalError as error:
            raise CallError(400, str(error)) from None
        keyed_id = _keyed_id(request, key) if key else None
        if keyed_id in self._change_requests:
            raise CallError(503, "This request still waits for the leading master")
        owners = (change.request.principal for change in self._change_requests.values())
        if access.is_full_for(request.principal, len(self._change_requests) + len(messages) - 1, MAX_REQUESTS, owners):
            raise CallError(503, f"{len(self._change_requests)} requests wait for the leading master; try again later")
        if not self._change_requests:  # restarting a running timer would postpone the retries of earlier requests
            ctx.set_timer("requests", RETRY_US)
        bare = replace(request, body=b"", headers={})
        change = _ChangeRequest(bare, ctx.now_us + TIMEOUT_US, success, status_of, respond)
        for message in messages:
            operation_id = keyed_id or OperationId(f"http-{ctx.rng.getrandbits(128):032x}")
            own = replace(message, operation_id=operation_id)
            change.waiting[operation_id] = (
                OnBehalf(operation_id, request.principal, request.peer, own) if audits else own
            )
            self._change_requests[operation_id] = change
        if not messages:
            answer(ctx, request, 200, "")
            return
        self._send(ctx, change)

    def _send(self, ctx: Context, change: _ChangeRequest) -> None:
        feed = self._feed
        is_with_leader = change.contact == feed.contacts and ctx.now_us < change.repeat_at_us
        if not feed.leader or is_with_leader:
            return

        change.contact = feed.contacts
        change.repeat_at_us = ctx.now_us + LOST_US
        for message in change.waiting.values():
            ctx.send(feed.leader, message)

    @timer("requests")
    def retry(self, ctx: Context, _rest: str) -> None:
        """Send the pending requests that the current leader lacks, and fail those that timed out."""
        for change in dict.fromkeys(self._change_requests.values()):
            if ctx.now_us < change.deadline_us:
                self._send(ctx, change)
                continue
            text = "No leading master has answered; whether the request was carried out is not known"
            for operation_id in list(change.waiting):
                self._done(ctx, operation_id, (503, text))
        if self._change_requests:
            ctx.set_timer("requests", RETRY_US)

    @handles(OperationResult, sender=Sender.ASKED)
    def on_result(self, ctx: Context, _sender: Address, message: OperationResult) -> None:
        """Record the result of one message."""
        if change := self._change_requests.get(message.operation_id):
            self._done(ctx, message.operation_id, change.response_to(message))

    def refused(self, ctx: Context, message: Refused) -> bool:
        """Handle a refusal and return whether it concerns a request. After a leader change the request stays
        pending."""
        change = self._change_requests.get(message.operation_id)
        if change is None:
            return False
        if message.reason in ASK_ELSEWHERE:
            change.repeat_at_us = 0
        else:
            self._done(ctx, message.operation_id, change.response_to(message))
        return True

    def _done(self, ctx: Context, operation_id: OperationId, response: tuple[int, str] | None) -> None:
        change = self._change_requests.pop(operation_id, None)
        if change is None:
            return
        del change.waiting[operation_id]
        change.response = change.response or response
        if not change.waiting:
            answer(ctx, change.request, *(change.response or (change.success, "")))
