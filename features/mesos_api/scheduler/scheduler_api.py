"""The scheduler API: `POST /api/v1/scheduler`. Checks, their order and their error texts are those of Mesos.

Each subscription starts an actor (http_framework.py). Later calls are answered immediately and passed to that actor.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from mesos_actor.actors.actor import Context, handles
from mesos_actor.features.gateway.answers import HTTP, CallError, answer
from mesos_actor.features.mesos_api.conversion.translation import Json, shown_uuid
from mesos_actor.features.mesos_api.encoding.codec import READERS, accepted_kind, check_post
from mesos_actor.features.mesos_api.scheduler.admission import Admission
from mesos_actor.features.mesos_api.scheduler.event_channels import EventStream
from mesos_actor.features.mesos_api.scheduler.http_framework import HttpFramework
from mesos_actor.features.mesos_api.scheduler.subscription_rules import (
    SubscribeRequest,
    check_owner,
    owner_of,
    subscription_error,
    update_error,
)
from mesos_actor.protocol.ids import Address, FrameworkId, Principal
from mesos_actor.protocol.messages.http import (
    FrameworkCall,
    FrameworkOpened,
    FrameworkOver,
    HttpChunks,
    HttpGone,
    HttpRequest,
    HttpResponse,
)
from mesos_actor.protocol.senders import Sender

MAX_REMOVED = 1_000
"""Limit on remembered ids of disconnected frameworks; the oldest is forgotten."""
UUID_BYTES = 16
"""The length of the UUID in an acknowledgement."""
UUID_VERSIONS = range(1, 6)
"""The versions that the UUID in an acknowledgement may have."""
MAILBOX = "http-framework-"
"""Prefix of the name of a subscription's actor; its exchange follows."""


class Open(NamedTuple):
    """The gateway's record of a framework that is subscribed through it."""

    mailbox: Address
    exchange: int
    stream_id: str
    principal: Principal
    fixed: Json
    """The fields of its FrameworkInfo that cannot change."""


class SchedulerApi:
    """The handler of Mesos' v1 scheduler API, which validates each call and routes it to its framework's actor.
    `master` returns the mesos.v1.MasterInfo for a local `host:port`.
    """

    def __init__(self, masters: Sequence[Address], master: Callable[[str], Json], admission: Admission) -> None:
        self._admission = admission
        self._masters = masters
        self._master = master
        self._open: dict[FrameworkId, Open] = {}
        #: frameworks that have disconnected from this gateway
        self._away: dict[FrameworkId, None] = {}
        self._mailboxes: dict[int, Address] = {}

    def on_request(self, ctx: Context, request: HttpRequest) -> None:
        """Handle one call. Raises CallError if the call is malformed or not allowed."""
        check_post(request)
        call = READERS[request.headers["content-type"]]("scheduler.Call", request.body)
        if call["type"] == "SUBSCRIBE":
            self._subscribe(ctx, request, call)
            return
        if call["type"].startswith("ACKNOWLEDGE"):
            _check_acknowledgement(call[call["type"].lower()])
        framework_id = FrameworkId(call["framework_id"]["value"])
        known = self._open.get(framework_id)
        if known is None and framework_id in self._away:
            raise CallError(403, "Framework is not subscribed")
        if known is None:
            raise CallError(400, "Framework cannot be found")
        check_owner(known.principal, request.principal)
        stream_id = request.headers.get("mesos-stream-id")
        if stream_id is None:
            raise CallError(400, "All non-subscribe calls should include the 'Mesos-Stream-Id' header")
        if stream_id != known.stream_id:
            raise CallError(
                400,
                f"The stream ID '{stream_id}' included in this request didn't match the stream ID currently associated "
                f"with framework ID {framework_id}",
            )
        self._admission.charge(ctx, request)
        updates = call["type"] == "UPDATE_FRAMEWORK"
        if updates and (problem := update_error(known.fixed, known.principal, framework_id, call["update_framework"])):
            raise CallError(400, problem)
        if updates:
            self._admission.update(known.mailbox, call)
        answer(ctx, request, 200 if updates else 202, "")
        ctx.send(known.mailbox, FrameworkCall(call))

    def _subscribe(self, ctx: Context, request: HttpRequest, call: Json) -> None:
        kind = accepted_kind(request)
        if "mesos-stream-id" in request.headers:
            raise CallError(400, "Subscribe calls should not include the 'Mesos-Stream-Id' header")
        info = call["subscribe"]["framework_info"]
        here, inside = (given.get("value", "") for given in (call.get("framework_id", {}), info.get("id", {})))
        if here != inside:
            text = "'framework_id' differs from 'subscribe.framework_info.id'"
            raise CallError(400, f"Failed to validate scheduler::Call: {text}")
        whose = owner_of(info, request.principal)
        stream_id = shown_uuid(ctx.rng.randbytes(16))
        problem = subscription_error(info, call["subscribe"])
        channel = EventStream(request.exchange, kind, stream_id)
        if problem:
            channel.begin(ctx)
            channel.send(ctx, [{"type": "ERROR", "error": {"message": problem}}], last=True)
            return
        is_known = not here or here in self._open or here in self._away
        wanted = SubscribeRequest(
            request.exchange, call, whose, channel, self._master(request.here), stream_id, is_known
        )
        name = f"{MAILBOX}{request.exchange}"
        self._admission.charge(ctx, request)
        self._admission.subscribe(Address(f"/{name}"), request, call)
        self._mailboxes[request.exchange] = Address(f"/{name}")
        ctx.spawn(name, lambda: HttpFramework(wanted, self._masters))

    # -- subscriptions' actors --------------------------------------------------------------------------------------

    @handles(FrameworkOpened, sender=Sender.PORT)
    def on_opened(self, _ctx: Context, sender: Address, message: FrameworkOpened) -> None:
        self._away.pop(message.framework_id, None)
        self._open[message.framework_id] = Open(
            sender,
            message.exchange,
            message.stream_id,
            message.principal,
            {"user": message.user, "checkpoint": message.checkpoint},
        )

    def on_over(self, _ctx: Context, sender: Address, message: FrameworkOver) -> None:
        if sender.startswith(f"/{MAILBOX}"):
            self._mailboxes.pop(int(sender.removeprefix(f"/{MAILBOX}")), None)
        known = self._open.get(message.framework_id)
        if known is None or known.mailbox != sender:
            return
        del self._open[message.framework_id]
        if not message.removed:
            self._away[message.framework_id] = None
            if len(self._away) > MAX_REMOVED:
                del self._away[next(iter(self._away))]

    def on_failed(self, ctx: Context, name: str) -> None:
        """Close the stream of a subscription whose actor has failed, so that the client resubscribes."""
        if not name.startswith(MAILBOX):
            return
        exchange = int(name.removeprefix(MAILBOX))
        if self._mailboxes.pop(exchange, None) is not None:
            streams = any(known.exchange == exchange for known in self._open.values())
            ctx.send(HTTP, HttpChunks(exchange, last=True) if streams else HttpResponse(exchange, 503))
        for framework_id in [stream for stream, known in self._open.items() if known.exchange == exchange]:
            del self._open[framework_id]

    def on_gone(self, ctx: Context, gone: HttpGone) -> None:
        """Notify a subscription's actor that its client has disconnected."""
        mailbox = self._mailboxes.pop(gone.exchange, None)
        if mailbox is not None:
            ctx.send(mailbox, gone)


def _check_acknowledgement(payload: Json) -> None:
    uuid = payload["uuid"]
    if len(uuid) != UUID_BYTES or uuid[6] >> 4 not in UUID_VERSIONS:
        raise CallError(400, "Failed to validate scheduler::Call: Not a valid UUID")
    if "agent_id" not in payload:
        raise CallError(400, "Failed to validate scheduler::Call: Expecting 'agent_id' to be present")
