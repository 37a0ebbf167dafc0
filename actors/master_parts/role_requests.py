"""What a framework asks for in its roles: offers again (revive), none (suppress), or certain amounts (demand).

Source: Mesos src/master/master.cpp `revive`, `suppress`.
"""

from __future__ import annotations

from ...protocol.ids import Address
from ...protocol.messages.scheduler import OperationResult, RequestDemand, Revive, Suppress
from ...protocol.senders import Sender
from ...protocol.validation import rules as validation
from ..actor import Context, handles
from ..sharing.principal_limits import take_demand_room
from ..sharing.sites import constraints_error
from .offers import Offers
from .tables.entries import FrameworkEntry
from .tables.term_tables import TermTables


class RoleRequests:
    """Validates these requests, and passes them to the allocator."""

    def __init__(self, tables: TermTables, offers: Offers) -> None:
        self.cluster = tables.cluster
        self.allocator = tables.allocator
        self.backoff = tables.backoff
        self.replies = tables.replies
        self.offers = offers

    @handles(Revive, sender=Sender.FRAMEWORK)
    def on_revive(self, ctx: Context, framework: FrameworkEntry, message: Revive) -> None:
        if self._has_bad_roles(ctx, framework.address, message, framework):
            return
        revived = frozenset(message.roles or framework.info.roles)
        framework.suppressed = tuple(role for role in framework.suppressed if role not in revived)
        self.cluster.changes.note(("framework", framework.framework_id))
        self.allocator.revive(framework.framework_id, message.roles)
        if self.backoff.returned(framework.framework_id, ctx.now_us):
            self.offers.settle_offers(ctx, framework)
        self.offers.want_allocation(ctx)
        self.offers.watch_demand(ctx)
        self._confirm(ctx, framework.address, message)

    @handles(Suppress, sender=Sender.FRAMEWORK)
    def on_suppress(self, ctx: Context, framework: FrameworkEntry, message: Suppress) -> None:
        if self._has_bad_roles(ctx, framework.address, message, framework):
            return
        framework.suppressed = tuple(dict.fromkeys((*framework.suppressed, *(message.roles or framework.info.roles))))
        self.cluster.changes.note(("framework", framework.framework_id))
        self.allocator.suppress(framework.framework_id, message.roles)
        self.offers.want_allocation(ctx)
        self._confirm(ctx, framework.address, message)

    def _has_bad_roles(
        self, ctx: Context, sender: Address, message: Revive | Suppress, framework: FrameworkEntry
    ) -> bool:
        problem = validation.roles_error(message.roles, framework.info)
        if problem:
            self.replies.refuse(ctx, sender, message, "invalid", problem)
        return problem is not None

    @handles(RequestDemand, sender=Sender.FRAMEWORK)
    def on_request_demand(self, ctx: Context, framework: FrameworkEntry, message: RequestDemand) -> None:
        if problem := validation.demands_error(message.demands, framework.info) or constraints_error(message.demands):
            self.replies.refuse(ctx, framework.address, message, "invalid", problem)
            return
        problem = take_demand_room(self.cluster, framework, message.demands)
        framework.demands = () if problem else message.demands  # outdated demands could keep all offers from it
        if framework.job is None:
            self.cluster.changes.note(("framework", framework.framework_id))
        self.allocator.set_demand(framework.framework_id, framework.demands)
        self.offers.watch_demand(ctx)
        self.offers.want_allocation(ctx)
        if problem:
            self.replies.refuse(ctx, framework.address, message, "full", problem)
        else:
            self._confirm(ctx, framework.address, message)

    def _confirm(self, ctx: Context, sender: Address, message: Revive | Suppress | RequestDemand) -> None:
        if message.operation_id:
            ctx.send(sender, OperationResult(message.operation_id, ok=True))
