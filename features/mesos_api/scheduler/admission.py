"""Admission control: limits on the subscriptions and the unprocessed calls of each principal.

All HTTP frameworks share the gateway's link to the leader, which closes a link that sends too much. The gateway
therefore stops a flooding principal itself. It learns that calls were processed by sending a WhoLeads after them.
"""

from collections import Counter
from collections.abc import Callable

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.protocol.decoded_size import decoded_bytes
from mesos_actor.protocol.ids import Address, OperationId, Principal
from mesos_actor.protocol.messages.clients import Leader, WhoLeads
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.senders import Sender

MAX_SUBSCRIPTIONS = 4_096
"""Limit on one principal's subscriptions, including those that the leader has not accepted yet."""
MAX_SUBSCRIBED_BYTES = 32 << 20
"""Limit on the total memory of one principal's SUBSCRIBE and latest UPDATE_FRAMEWORK calls."""
MAX_BACKLOG_BYTES = 20 << 20
"""Limit on one principal's unprocessed calls: the largest call fits, and the link's queue holds three times as much."""
CALL_COST_BYTES = 1 << 10
"""The overhead that is added to the size of each call, which limits their number too."""
PROBE_ABOVE_BYTES = 1 << 20
"""The size of a principal's unprocessed calls above which the gateway probes whether the leader has processed them."""
PROBE_TIMEOUT_US = SECOND_US
"""The time after which an unanswered probe may be repeated."""


class Admission:
    """The part of the gateway that limits each principal's framework subscriptions and unprocessed scheduler calls.
    `leader` returns the leader's address, or an empty one.
    """

    def __init__(self, leader: Callable[[], Address]) -> None:
        self._leader = leader
        self.subscribers: dict[Address, Principal] = {}
        """The authenticated principal of each subscription's actor."""
        self._subscriptions: Counter[Principal] = Counter()
        #: subscription -> the sizes of its SUBSCRIBE and its latest UPDATE_FRAMEWORK
        self._sizes_bytes: dict[Address, tuple[int, int]] = {}
        self._subscribed_bytes: Counter[Principal] = Counter()
        self._backlog_bytes: Counter[Principal] = Counter()
        #: The backlog at the time of the pending probe.
        self._probed_bytes: Counter[Principal] = Counter()
        self._probes = 0
        self._next_probe_us = 0

    def subscribe(self, mailbox: Address, request: HttpRequest, call: Json) -> None:
        """Count a new subscription. Raises CallError (503) at a limit."""
        principal = request.principal
        if self._subscriptions[principal] >= MAX_SUBSCRIPTIONS:
            raise CallError(503, f"Principal '{principal}' has {MAX_SUBSCRIPTIONS} subscriptions; close one first")
        self._keep(principal, size_bytes := decoded_bytes(call))
        self._subscriptions[principal] += 1
        self.subscribers[mailbox] = principal
        self._sizes_bytes[mailbox] = (size_bytes, 0)

    def update(self, mailbox: Address, call: Json) -> None:
        """Count an UPDATE_FRAMEWORK in place of the subscription's last. Raises CallError (503) at the limit."""
        if mailbox in self.subscribers:
            subscribe_bytes, update_bytes = self._sizes_bytes[mailbox]
            size_bytes = decoded_bytes(call)
            self._keep(self.subscribers[mailbox], size_bytes - update_bytes)
            self._sizes_bytes[mailbox] = subscribe_bytes, size_bytes

    def _keep(self, principal: Principal, more_bytes: int) -> None:
        if more_bytes + self._subscribed_bytes[principal] > MAX_SUBSCRIBED_BYTES:
            text = f"The subscriptions of principal '{principal}' would exceed {MAX_SUBSCRIBED_BYTES} bytes; close one"
            raise CallError(503, text)
        self._subscribed_bytes[principal] += more_bytes

    def release(self, mailbox: Address) -> None:
        """Stop counting a subscription."""
        if (principal := self.subscribers.pop(mailbox, None)) is not None:
            self._subscriptions[principal] -= 1
            self._subscribed_bytes[principal] -= sum(self._sizes_bytes.pop(mailbox))

    def charge(self, ctx: Context, request: HttpRequest) -> None:
        """Count a call that is about to be forwarded. Raises CallError (503) at the limit."""
        cost_bytes = len(request.body) + CALL_COST_BYTES
        size = cost_bytes + self._backlog_bytes[request.principal]
        if size <= MAX_BACKLOG_BYTES:
            self._backlog_bytes[request.principal] += cost_bytes
        if size > PROBE_ABOVE_BYTES and ctx.now_us >= self._next_probe_us and self._leader():
            if not self._probed_bytes:
                self._probes += 1
                self._probed_bytes = self._backlog_bytes.copy()
            self._next_probe_us = ctx.now_us + PROBE_TIMEOUT_US
            ctx.send(self._leader(), WhoLeads(OperationId(str(self._probes))))
        if size > MAX_BACKLOG_BYTES:
            raise CallError(503, f"Too many calls of principal '{request.principal}' wait for the leader; retry later")

    @handles(Leader, sender=Sender.ASKED)
    def on_probe_answered(self, _ctx: Context, _sender: Address, message: Leader) -> None:
        if message.operation_id == str(self._probes):
            self._backlog_bytes -= self._probed_bytes
            self._probed_bytes.clear()
            self._next_probe_us = 0
