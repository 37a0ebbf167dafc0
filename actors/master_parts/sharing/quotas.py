"""The master's handling of operators' requests about quotas: checks them, writes them to the registry, and passes them
to the scheduler core.

Source: Mesos src/master/quota_handler.cpp.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit, recovers, timer
from mesos_actor.actors.master_parts.inspection.consumption import capacity, consumed
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, Role
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.messages.registry import Committed, QuotaRecord, SetQuotas, read_key
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.access import unused_role_error
from mesos_actor.protocol.validation.quotas import (
    INVALID,
    amounts_text,
    excess,
    lineage,
    overcommitment,
    update_error,
    updated,
)

RECOVERY_CHECK_US = 50_000
"""Interval at which a new leader checks whether all agents have reported their tasks."""
USE_FORCE = "(use 'force' flag to bypass this check)"


class Quotas(TermPart):
    """The leader's part that handles requests to change quotas. It keeps the quotas of the registry, the tables and the
    scheduler core equal.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, offers: Offers) -> None:
        super().__init__(tables)
        self.registry = registry
        self.offers = offers
        #: while not 0, agents have yet to report what roles consume, and this is when the master stops waiting
        self._recovering_until_us = 0

    @recovers(QuotaRecord)
    def recover(self, _ctx: Context, record: QuotaRecord) -> None:
        self.cluster.quotas[record.role] = record.quota

    def begin(self, ctx: Context) -> None:
        """Start the term, after all records were recovered."""
        if self.cluster.quotas:
            if self.cluster.not_reregistered:
                self._recovering_until_us = ctx.now_us + self.settings.quota_recovery_timeout_ms * 1_000
                self.timers.arm(ctx, "quota-recovery", RECOVERY_CHECK_US)
            self._apply(ctx)

    @timer("quota-recovery")
    def check_recovery(self, ctx: Context, _rest: str) -> None:
        if self.cluster.not_reregistered and ctx.now_us < self._recovering_until_us:
            self.timers.arm(ctx, "quota-recovery", RECOVERY_CHECK_US)
        else:
            self._recovering_until_us = 0
            self._apply(ctx)

    def _apply(self, ctx: Context) -> None:
        self.scheduling.set_quotas(self.cluster.quotas, bool(self._recovering_until_us))
        self.offers.schedule_allocation(ctx)

    @handles(UpdateQuotas, sender=Sender.OPERATOR)
    def on_update_quotas(self, ctx: Context, sender: Address, message: UpdateQuotas) -> None:
        quotas = tuple(map(self._with_user_limits, message.quotas)) if message.keeps_user_limits else message.quotas
        problem = update_error(self.cluster.quotas, quotas)
        if problem is None and not message.force:
            problem = self.fit_error(quotas, self.cluster.access)
        if problem is not None:
            self.replies.refuse(ctx, sender, message, "invalid", problem)
            return
        # Without the id, a delayed duplicate could undo a later request.
        request_id = f"{ctx.principal} {message.operation_id}" if message.operation_id else ""
        subject = ("quotas", request_id or self.registry.proposals)
        self.registry.propose(ctx, subject, SetQuotas(quotas), request_of(ctx, sender, message), request_id)

    def _with_user_limits(self, quota: Quota) -> Quota:
        return replace(quota, user_limits=self.cluster.quotas.get(quota.role, quota).user_limits)

    def fit_error(self, changes: Sequence[Quota], access: Access) -> str | None:
        """Why the changes do not fit the cluster and its teams, or None. Guarantees may always be lowered."""
        known = self.cluster.quotas
        if problem := unused_role_error(access, [quota for quota in changes if quota.role not in known]):
            return problem

        for operation in self.registry.pending.all():
            if isinstance(operation.command, SetQuotas):
                known = updated(known, operation.command.quotas)
        in_use = consumed(self.cluster, [quota.role for quota in changes])
        is_raised = False
        for quota in changes:
            before = known.get(quota.role, Quota(quota.role))
            changed = {name: limit for name, limit in quota.limits.items() if limit != before.limits.get(name)}
            if over := excess(in_use[quota.role], changed):
                return (
                    f"{INVALID}Role '{quota.role}' is already consuming '{amounts_text(over)}'; this is more than the "
                    f"requested limits '{amounts_text(quota.limits)}' {USE_FORCE}"
                )
            is_raised |= any(amount > before.guarantees.get(name, 0) for name, amount in quota.guarantees.items())
        total = capacity(agent.info.resources for agent in self.cluster.agents.values())
        text = overcommitment(updated(known, changes).values(), total) if is_raised else None
        return text and f"{INVALID}total {text} {USE_FORCE}"

    @after_commit(SetQuotas)
    def quotas_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        self.change_quotas(ctx, operation, committed)
        self.registry.answer_done(ctx, operation)

    def change_quotas(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        """Apply the committed quotas, and rescind the offers that they may forbid: those of the changed roles or, if
        there are guarantees, all."""
        changes = [record.quota for record in committed.records if isinstance(record, QuotaRecord)]
        changes += [Quota(Role(name)) for kind, name in map(read_key, committed.removed) if kind is QuotaRecord]
        changes = [quota for quota in changes if quota != self.cluster.quotas.get(quota.role, Quota(quota.role))]
        for quota in changes:
            self.cluster.changes.note(("role", quota.role))
            parts = {"guarantees": quota.guarantees, "limits": quota.limits, "for each user": quota.user_limits}
            texts = [f"{name} {amounts_text(amounts)}" for name, amounts in parts.items() if amounts]
            cause = f"role {quota.role}, {', '.join(texts) or 'no quota'}"
            self.journal.add(ctx, "quota-set", f"requested by '{operation.principal}': {cause}")
        if changes:
            self.cluster.quotas = updated(self.cluster.quotas, changes)
            roles = {quota.role for quota in changes}
            everybody = any(quota.guarantees for quota in changes)
            offers = (held.offer for held in self.outstanding.all())
            stale = [offer.offer_id for offer in offers if everybody or not roles.isdisjoint(lineage(offer.role))]
            self.offers.rescind(ctx, stale, "quota")
            self._apply(ctx)
