"""The master's handling of operators' requests other than kills: role weights, instructions to frameworks,
and queries.
"""

from collections.abc import Callable

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit, recovers, register
from mesos_actor.actors.conditions import Conditions
from mesos_actor.actors.master_parts.access.authorizer import is_control, is_open_to_leaver, is_read
from mesos_actor.actors.master_parts.access.principal_limits import frameworks_of_team
from mesos_actor.actors.master_parts.access.visibility import Viewer
from mesos_actor.actors.master_parts.inspection import queries
from mesos_actor.actors.master_parts.inspection.forecast_queries import ForecastQueries
from mesos_actor.actors.master_parts.inspection.held_queries import HeldQueries
from mesos_actor.actors.master_parts.inspection.problem_source import ProblemSource
from mesos_actor.actors.master_parts.inspection.supply import HostSupply
from mesos_actor.actors.master_parts.membership.agent_failures import AgentFailures
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.problems import explanations
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.ids import Address, FrameworkId, OperationId, id_number
from mesos_actor.protocol.messages.clients import Instruct, Query, QueryResult, SetRoleWeight
from mesos_actor.protocol.messages.containers import ReportCondition
from mesos_actor.protocol.messages.registry import Committed, SetWeight, WeightRecord
from mesos_actor.protocol.messages.scheduler import Instruction, InstructionDone, OperationResult, Refused
from mesos_actor.protocol.senders import Sender

MAX_INSTRUCTIONS = 1_000
"""Limit on pending instructions per framework; further ones are refused."""
MAX_KEPT_BYTES = 1 << 10
"""The size of the largest instruction that is kept while a dormant job's scheduler starts."""
FEW_INSTRUCTIONS = 16
"""The number of pending instructions that a framework may have regardless of MAX_OWNER_INSTRUCTIONS."""
MAX_OWNER_INSTRUCTIONS = 10_000
"""The most pending instructions of all frameworks of one owner. At this limit, a framework with FEW_INSTRUCTIONS takes
no more.
"""


class Operators(TermPart):
    """The leader's part that handles role weights, instructions to frameworks, queries and the masters' conditions."""

    def __init__(self, tables: TermTables, registry: RegistryClient, offers: Offers, failures: AgentFailures) -> None:
        super().__init__(tables)
        self.registry = registry
        self.offers = offers
        self.failures = failures
        #: framework -> operation -> sender of the pending Instruction
        self.instructions: dict[FrameworkId, dict[OperationId, Address]] = {}
        #: problems of the masters, as reported by our registry
        self.conditions = Conditions(lambda _ctx: None)
        self.forecast_queries = ForecastQueries(tables, self._answer)
        self.forecasts = self.forecast_queries.forecasts
        self.held = HeldQueries(tables, self._answer, self.forecast_queries)
        self.sources = dict(explanations.SOURCES)
        self.takers: dict[str, Callable[[Context, Address, Query], bool]] = {}

    def add_query(self, name: str, source: queries.Source) -> None:
        """Register a further query. A feature names its queries `FEATURE/NAME`, and reads their `match` itself."""
        register(self.sources, name, source)

    def add_taker(self, name: str, taker: Callable[[Context, Address, Query], bool]) -> None:
        """Show each query of this name to `taker` first, which returns whether it will answer."""
        register(self.takers, name, taker)

    @handles(SetRoleWeight, sender=Sender.OPERATOR)
    def on_set_role_weight(self, ctx: Context, sender: Address, message: SetRoleWeight) -> None:
        ctx.log("weight_by_order", role=message.role, weight_milli=message.weight_milli, principal=ctx.principal)
        # Without the id, a delayed duplicate could undo a later request.
        request_id = f"{ctx.principal} {message.operation_id}" if message.operation_id else ""
        subject = ("weight", message.role, message.weight_milli, request_id)
        command = SetWeight(message.role, message.weight_milli)
        self.registry.propose(ctx, subject, command, request_of(ctx, sender, message), request_id)

    @after_commit(SetWeight)
    def weight_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        record = next(r for r in committed.records if isinstance(r, WeightRecord))
        self.change_weight(ctx, operation, record)
        self.registry.answer_done(ctx, operation)

    def change_weight(self, ctx: Context, operation: Operation, record: WeightRecord) -> None:
        """Rescind the role's offers, which were based on the old weight, and allocate again."""
        self.set_weight(ctx, record)
        cause = f"requested by '{operation.principal}': role {record.role}, weight {record.weight_milli / 1_000:g}"
        self.journal.add(ctx, "weight-set", cause)
        below = record.role + "/"
        stale = [
            o.offer.offer_id
            for o in self.outstanding.all()
            if o.offer.role == record.role or o.offer.role.startswith(below)
        ]
        self.offers.rescind(ctx, stale, "quota")
        self.offers.schedule_allocation(ctx)

    @recovers(WeightRecord)
    def set_weight(self, _ctx: Context, record: WeightRecord) -> None:
        self.cluster.weights[record.role] = record.weight_milli
        self.cluster.changes.note(("role", record.role))
        self.scheduling.set_weight(record.role, record.weight_milli)

    @handles(Instruct, sender=Sender.OWNER)
    def on_instruct(self, ctx: Context, sender: Address, message: Instruct) -> None:
        framework = self.cluster.frameworks.get(message.framework_id)
        asked = self.instructions.get(message.framework_id, {})
        text = ""
        if framework is None or not framework.is_active:
            state = "has ended, or is not known" if framework is None else "is not connected"
            reason = "unavailable"
            text = f"Job {id_number(message.framework_id)} {state}"
        elif not self._may_instruct(ctx.principal, framework, message):
            reason = "unauthorized"
            rights = ("kill",) if is_control(message) else ("kill", "exec")
            text = self.cluster.access.refusal_text(ctx.principal, framework.info, *rights)
        elif text := self._change_error(ctx.principal, framework, message):
            reason = "unauthorized"
        elif text := self.cluster.addition_error(message):
            reason = "invalid"
        elif self._is_full(framework, len(asked)) and message.operation_id not in asked:
            reason = "full"
            text = f"{len(asked)} instructions wait for this job; ask again later"
        elif self._deliver(
            ctx, framework, Instruction(message.operation_id, sender, message.data, self.cluster.finished_release)
        ):
            self.instructions.setdefault(message.framework_id, {})[message.operation_id] = sender
            if not is_read(message):
                self.composition.emit("job_instructed", ctx, message.framework_id)
            return
        else:
            reason = "unavailable"
            text = f"The scheduler of job {id_number(message.framework_id)} is starting; ask again"
        ctx.send(sender, OperationResult(message.operation_id, ok=False, reason=reason, text=text))

    def _deliver(self, ctx: Context, framework: FrameworkEntry, instruction: Instruction) -> bool:
        """Send the instruction, or wake the job for it. Returns False if it cannot be kept meanwhile."""
        if framework.connected:
            ctx.send(framework.address, instruction)
            return True

        self.cluster.wake(framework)
        return len(instruction.data) <= MAX_KEPT_BYTES and self.cluster.post(framework, instruction)

    def _is_full(self, framework: FrameworkEntry, count: int) -> bool:
        if not FEW_INSTRUCTIONS <= count < MAX_INSTRUCTIONS:
            return count >= MAX_INSTRUCTIONS
        own = frameworks_of_team(self.cluster, framework.info.principal)
        return (
            sum(len(self.instructions.get(framework.framework_id, ())) for framework in own) >= MAX_OWNER_INSTRUCTIONS
        )

    def _may_instruct(self, principal: str, framework: FrameworkEntry, message: Instruct) -> bool:
        access = self.cluster.access
        is_allowed_read = is_read(message) and framework.job is not None and access.may_read(principal, framework.info)
        return (
            is_allowed_read or access.may(principal, "kill", framework.info) or framework.is_left_to(principal, access)
        )

    def _change_error(self, principal: str, framework: FrameworkEntry, message: Instruct) -> str:
        """Why somebody who may instruct a framework may not give this instruction; empty if they may."""
        access = self.cluster.access
        if principal == framework.info.principal and framework.job is not None and framework.job.can_change_owner:
            if is_open_to_leaver(message):
                return ""
            # A colleague who takes the job over would run what a former member has put there.
            return access.lost_role_error(principal, framework.info.roles) or ""
        if is_control(message):
            return ""
        if access.may(principal, "exec", framework.info) or framework.is_left_to(principal, access):
            return ""
        return access.refusal_text(principal, framework.info, "kill", "exec")

    def give_up(self, ctx: Context, refused: Refused) -> None:
        """Leadership is lost: refer the senders of pending instructions to the next leader."""
        text = "This master no longer leads: whether the job got this is not known"
        for asked in self.instructions.values():
            for operation_id, asker in asked.items():
                ctx.send(asker, replace(refused, reason="deposed", text=text, operation_id=operation_id))

    @handles(InstructionDone, sender=Sender.FRAMEWORK)
    def on_instruction_done(self, ctx: Context, framework: FrameworkEntry, message: InstructionDone) -> None:
        """Forward the reply to the original requester only, whichever address the framework names."""
        asker = self.instructions.get(message.framework_id, {}).pop(message.operation_id, None)
        if asker is not None:
            result = OperationResult(message.operation_id, message.ok, message.reason, message.text, message.data)
            ctx.send(asker, result)

    def view(self, ctx: Context, principal: str | None = None) -> queries.View:
        """Return the cluster's state as `principal` may see it; by default the sender of the current message."""
        return queries.View(
            self.cluster,
            self.outstanding,
            self.scheduling,
            self.term.cluster_id,
            self.term.master_id,
            self.term.number,
            self.replies.leader,
            len(self.registry.pending),
            self.failures.held_removals,
            ctx.now_us,
            self.backoff,
            self.journal,
            Viewer(self.cluster, ctx.principal if principal is None else principal),
            self.forecasts,
            self.conditions.all,
            elected_us=self.term.since_us,
            supply=self.extensions.find(HostSupply),
            problem_sources=self.extensions.find_all(ProblemSource),
            outage_until_us=self.failures.outage_until_us,
            wall_clock=ctx.wall_clock(),
            behind_since_us=self.lag.lasting_since_us(ctx),
            user_backlog=ctx.user_backlog,
        )

    @handles(Query, sender=Sender.ANYBODY)
    def on_query(self, ctx: Context, sender: Address, message: Query) -> None:
        taker = self.takers.get(message.what)
        if taker is None or not taker(ctx, sender, message):
            self.held.handle(ctx, sender, message)

    def _answer(self, ctx: Context, principal: str, query: Query) -> QueryResult | str:
        return queries.answer(self.view(ctx, principal), query, self.sources)

    @handles(ReportCondition, sender=Sender.PORT)
    def on_report_condition(self, ctx: Context, _sender: Address, message: ReportCondition) -> None:
        """Set or clear a condition of a master."""
        self.conditions.apply_report(ctx, message)
        self.cluster.changes.note(("master",))
