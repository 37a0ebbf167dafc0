"""A framework's revive, suppress and demand requests, retried until the master confirms them."""

from __future__ import annotations

from collections.abc import Sequence

from ...protocol.backoff import Repeats
from ...protocol.ids import OperationId, Role
from ...protocol.message_sizes import encoded
from ...protocol.messages.scheduler import RequestDemand, Revive, Suppress
from ...protocol.messages.values import Demand
from ..actor import SECOND_US, Context
from .link import Link

CHANGE_REPEAT_US = 2 * SECOND_US
CHANGE_REPEAT_MAX_US = 60 * SECOND_US
"""The first and the longest retry interval of revive, suppress and demand requests."""
DEMAND = Role("")
"""A pseudo-role that represents the demands among the unconfirmed roles."""


class RoleRequests:
    """The role states and demands that the author requested, and which of them are unconfirmed."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self.suppressed: dict[Role, None] = {}
        self.demands: tuple[Demand, ...] = ()
        #: Unconfirmed role (or DEMAND) -> id of the latest request about it.
        self._unconfirmed: dict[Role, OperationId] = {}
        self.times: Repeats[Role] = Repeats(CHANGE_REPEAT_US, CHANGE_REPEAT_MAX_US)
        self._unsaid = False
        """Whether roles were revived or suppressed while disconnected."""
        self._asked = 0

    def revive(self, roles: Sequence[Role]) -> None:
        self.link.going_on()
        for role in roles or tuple(self.suppressed):
            self.suppressed.pop(role, None)
        self.link.tell(Revive(self.link.framework_id, tuple(roles), self._operation(roles or self._own_roles())))

    def suppress(self, roles: Sequence[Role]) -> None:
        self.link.going_on()
        roles = tuple(roles)
        self.suppressed.update(dict.fromkeys(roles or self._own_roles()))
        self.link.tell(Suppress(self.link.framework_id, roles, self._operation(roles or self._own_roles())))

    def request_demand(self, demands: Sequence[Demand]) -> None:
        self.link.going_on()
        wanted = tuple(demands)
        encoded("request_demand", RequestDemand(self.link.framework_id, wanted))
        self.demands = wanted
        self.link.tell(RequestDemand(self.link.framework_id, self.demands, self._operation((DEMAND,))))

    def _own_roles(self) -> tuple[Role, ...]:
        return tuple(Role(role) for role in self.link.author.roles)

    def _operation(self, roles: Sequence[Role], again: bool = False) -> OperationId:
        """The operation id for the next request about these roles, which is retried until the master confirms it. While
        disconnected, the request is deferred until after the subscription."""
        if not self.link.leader:
            self._unsaid = self._unsaid or roles != (DEMAND,)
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
            ctx.send(
                self.link.leader,
                RequestDemand(self.link.framework_id, self.demands, self._operation((DEMAND,), again=True)),
            )
        self._say_roles(ctx, [role for role in due if role != DEMAND], again=True)

    def _say_roles(self, ctx: Context, roles: Sequence[Role], again: bool) -> None:
        """Send the master which of `roles` are suppressed and which are not."""
        quiet = tuple(role for role in roles if role in self.suppressed)
        loud = tuple(role for role in roles if role not in self.suppressed)
        if quiet:
            ctx.send(self.link.leader, Suppress(self.link.framework_id, quiet, self._operation(quiet, again)))
        if loud:
            ctx.send(self.link.leader, Revive(self.link.framework_id, loud, self._operation(loud, again)))

    def make_up(self, ctx: Context) -> None:
        """After connecting, send the changes made while disconnected: the accepted Subscribe may predate them."""
        self.link.ctx = ctx
        if self.demands:
            ctx.send(self.link.leader, RequestDemand(self.link.framework_id, self.demands, self._operation((DEMAND,))))
        if self._unsaid:
            self._unsaid = False
            self._say_roles(ctx, self._own_roles(), again=False)
