"""A framework's subscription: leader search, framework id and heartbeats; and its revive, suppress and demand requests,
which are retried until the master confirms them."""

from collections.abc import Sequence

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US, Context, handles
from mesos_actor.actors.callback_names import provide
from mesos_actor.actors.framework_parts.link import LeaderLink
from mesos_actor.actors.leader_search import LeaderSearch
from mesos_actor.protocol import releases
from mesos_actor.protocol.backoff import Repeats
from mesos_actor.protocol.ids import Address, ClusterId, FrameworkId, OperationId, Role, Term, node_of
from mesos_actor.protocol.message_sizes import encoded
from mesos_actor.protocol.messages.records import SubscriptionRecord
from mesos_actor.protocol.messages.scheduler import (
    Heartbeat,
    Identities,
    InstanceCapacity,
    Refused,
    RequestDemand,
    Revive,
    Subscribe,
    Suppress,
)
from mesos_actor.protocol.messages.values import Demand, FrameworkInfo
from mesos_actor.protocol.senders import Sender

CHANGE_REPEAT_US = 2 * SECOND_US
"""The first retry interval of revive, suppress and demand requests."""
CHANGE_REPEAT_MAX_US = 60 * SECOND_US
"""The longest retry interval of revive, suppress and demand requests."""
MAX_PROBE_PAUSE_US = 120 * SECOND_US
"""The longest pause between two probes of a silent leader."""
DEMAND = Role("")
"""A pseudo-role that represents the demands among the unconfirmed roles."""
SUBSCRIPTION = "subscription"
"""Key of the record that holds the framework's id."""


def new_operation_id(ctx: Context) -> OperationId:
    """Return the operation id of a new framework's Subscribe."""
    return OperationId(f"subscribe-{ctx.rng.getrandbits(128):032x}")


class RoleRequests:
    """A framework's revive, suppress and demand requests for each role, and which of them the master has not
    confirmed.
    """

    def __init__(self, link: LeaderLink) -> None:
        self.link = link
        self.default_role = Role("*")
        self.suppressed: dict[Role, None] = {}
        self.demands: tuple[Demand, ...] = ()
        self.kept_rooms: tuple[InstanceCapacity, ...] = ()
        self.identities: Identities | None = None
        #: Unconfirmed role (or DEMAND) -> id of the latest request about it.
        self._unconfirmed: dict[Role, OperationId] = {}
        self.times: Repeats[Role] = Repeats(CHANGE_REPEAT_US, CHANGE_REPEAT_MAX_US)
        self._has_unsent = False
        """Whether roles were revived or suppressed while disconnected."""
        self._asked = 0

    def resolve(self, roles: Sequence[Role]) -> tuple[Role, ...]:
        """Return `roles` with the framework's default role in place of `*`."""
        return tuple(self.default_role if role == "*" else role for role in roles)

    def revive(self, roles: Sequence[Role]) -> None:
        self.link.check_running()
        roles = self.resolve(roles)
        for role in roles or tuple(self.suppressed):
            self.suppressed.pop(role, None)
        self.link.send_to_leader(Revive(self.link.framework_id, roles, self._operation(roles or self._own_roles())))

    def suppress(self, roles: Sequence[Role]) -> None:
        self.link.check_running()
        roles = self.resolve(roles)
        self.suppressed.update(dict.fromkeys(roles or self._own_roles()))
        self.link.send_to_leader(Suppress(self.link.framework_id, roles, self._operation(roles or self._own_roles())))

    def request_demand(
        self,
        demands: Sequence[Demand],
        kept_rooms: Sequence[InstanceCapacity] = (),
        identities: Identities | None = None,
    ) -> None:
        self.link.check_running()
        wanted = tuple(demands)
        encoded("request_demand", RequestDemand(self.link.framework_id, wanted, kept_rooms=tuple(kept_rooms)))
        self.demands = wanted
        self.kept_rooms = tuple(kept_rooms)
        self.identities = identities
        self.link.send_to_leader(self._demand_request())

    def _demand_request(self, again: bool = False) -> RequestDemand:
        operation_id = self._operation((DEMAND,), again)
        return RequestDemand(self.link.framework_id, self.demands, operation_id, self.kept_rooms, self.identities)

    def _own_roles(self) -> tuple[Role, ...]:
        return tuple(Role(role) for role in self.link.author.roles)

    def _operation(self, roles: Sequence[Role], again: bool = False) -> OperationId:
        """The operation id for the next request about these roles, which is retried until the master confirms it. While
        disconnected, the request is deferred until after the subscription."""
        if not self.link.leader:
            self._has_unsent = self._has_unsent or roles != (DEMAND,)
            return OperationId("")
        self._asked += 1
        operation_id = OperationId(f"driver-{self._asked}")
        for role in roles:
            self._unconfirmed[role] = operation_id
            if not again:
                self.times.expect(role, self.link.ctx.now_us)
        return operation_id

    def forget(self) -> None:
        """Stop waiting for confirmations."""
        self._unconfirmed.clear()
        self.times.clear()

    def confirmed(self, operation_id: OperationId) -> bool:
        """Whether the id confirms a request, which ends its retries. A newer request for the role is still retried."""
        if not operation_id.startswith("driver-"):
            return False
        for role in [role for role, asked in self._unconfirmed.items() if asked == operation_id]:
            del self._unconfirmed[role]
            self.times.settle(role)
        return True

    def repeat(self, ctx: Context) -> None:
        """Resend the current state of everything that the master has not confirmed."""
        due = self.times.due(ctx.now_us)
        if DEMAND in due:
            ctx.send(self.link.leader, self._demand_request(again=True))
        self._send_roles(ctx, [role for role in due if role != DEMAND], again=True)

    def _send_roles(self, ctx: Context, roles: Sequence[Role], again: bool) -> None:
        """Send the master which of `roles` are suppressed and which are not."""
        quiet = tuple(role for role in roles if role in self.suppressed)
        loud = tuple(role for role in roles if role not in self.suppressed)
        if quiet:
            ctx.send(self.link.leader, Suppress(self.link.framework_id, quiet, self._operation(quiet, again)))
        if loud:
            ctx.send(self.link.leader, Revive(self.link.framework_id, loud, self._operation(loud, again)))

    def send_pending(self, ctx: Context) -> None:
        """After connecting, send the changes made while disconnected: the accepted Subscribe may predate them."""
        self.link.ctx = ctx
        if self.demands or self.kept_rooms or self.identities is not None:
            ctx.send(self.link.leader, self._demand_request())
        if self._has_unsent:
            self._has_unsent = False
            self._send_roles(ctx, self._own_roles(), again=False)


class Subscription:
    """The state of the leader search and of the latest Subscribe."""

    def __init__(self, link: LeaderLink, roles: RoleRequests, masters: Sequence[Address]) -> None:
        self.link = link
        self.roles = roles
        self.search = LeaderSearch(masters)
        self.info = FrameworkInfo(name="")
        self.operation_id = OperationId("")
        self.incarnation = 0
        self.has_reached_leader = False
        """Whether a leader has ever accepted or refused this process's subscription."""
        self.may_be_removed = False
        """Whether no master has said yet what became of an earlier run's teardown."""
        #: the number of the latest Subscribe, and its suppressed roles
        self.attempt = 1
        self._asked_suppressed = tuple[Role, ...]()
        self.cluster_id = ClusterId("")
        self.term = Term(0)
        #: times of the leader's last message and of our last probe
        self.heard_us = self._probed_us = 0

    def record(self) -> SubscriptionRecord:
        teardown = self.link.teardown
        ending = teardown is not None
        outcome = "" if teardown is None else teardown.outcome
        return SubscriptionRecord(
            self.link.framework_id, self.operation_id, ending, outcome, self.incarnation, self.may_be_removed
        )

    def is_about_predecessor(self, refused: Refused) -> bool:
        """Whether this answers a Subscribe from before `start_over`."""
        return refused.about == Subscribe.__name__ and refused.operation_id not in ("", self.operation_id)

    def subscribe(self, ctx: Context) -> None:
        """Send Subscribe to the current candidate; a timer retries if there is no reply."""
        ctx.watch(node_of(self.search.current))
        suppressed = tuple(self.roles.suppressed)
        if suppressed != self._asked_suppressed:
            self.attempt = self.attempt + 1
            self._asked_suppressed = suppressed
        subscribe = Subscribe(
            self.info, self.link.framework_id, suppressed, self.operation_id, self.incarnation, self.attempt
        )
        if self.link.built_in is not None and self.link.built_in.addition:
            subscribe = replace(subscribe, addition=self.link.built_in.addition, release=str(releases.THIS))
        ctx.send(self.search.current, subscribe)
        ctx.set_timer("subscribe", self.search.pause_us(ctx.rng))

    def adopt_role(self, role: Role) -> None:
        """Go on as if the author had named the default role that the master has given the framework."""
        if role == "*":
            return

        self.link.author.roles = (role,)
        self.info = replace(self.info, roles=(role,))
        self.roles.default_role = role
        self.roles.suppressed = dict.fromkeys(self.roles.resolve(tuple(self.roles.suppressed)))

    def persist_id(self, ctx: Context, framework_id: FrameworkId) -> None:
        """Persist the framework id, before anything that depends on it is sent."""
        self.link.framework_id = framework_id
        provide(self.link.author, framework_id=self.link.framework_id)
        self.may_be_removed = False
        ctx.persist(SUBSCRIPTION, self.record())

    def start_over(self, ctx: Context) -> None:
        """Let the next Subscribe ask for a new framework."""
        self.operation_id = new_operation_id(ctx)
        self.link.framework_id = FrameworkId("")
        provide(self.link.author, framework_id=self.link.framework_id)

    def start_heartbeats(self, ctx: Context, interval_ms: int) -> None:
        """Start monitoring the leader that was just found."""
        self.has_reached_leader = True
        self.link.heartbeat_us = max(1, interval_ms) * 1_000
        self.heard_us = ctx.now_us
        self._probed_us = 0
        ctx.set_timer("heartbeat", self.link.heartbeat_us)

    def check_heartbeat(self, ctx: Context, *, is_patient: bool = False) -> bool:
        """Probe the leader if it has been silent. Returns False if it did not reply: it may have stepped down, and its
        notice may have been lost although the link is up. A patient driver probes again instead, ever more rarely."""
        is_silent = bool(self._probed_us) and self.heard_us < self._probed_us
        if is_silent and not is_patient:
            ctx.warn("master_silent", master=self.link.leader)
            return False
        self._probed_us = 0
        left_us = self.heard_us + self.link.heartbeat_us - ctx.now_us
        if left_us <= 0:
            left_us = min(ctx.now_us - self.heard_us, MAX_PROBE_PAUSE_US) if is_silent else self.link.heartbeat_us
            self._probed_us = ctx.now_us
            ctx.send(self.link.leader, Heartbeat(self.link.framework_id))
        ctx.set_timer("heartbeat", left_us)
        return True

    @handles(Heartbeat, sender=Sender.ANYBODY)
    def on_heartbeat(self, ctx: Context, sender: Address, message: Heartbeat) -> None:
        """The master still serves us. Nothing to do: every message updates the time of last contact."""
