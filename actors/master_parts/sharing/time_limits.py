"""The master's handling of operators' requests about tasks' default and maximum time limits, and of the queries about
those limits.

The rules are in state/time_limits.py.
"""

from collections.abc import Iterable, Mapping

import msgspec

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit, recovers
from mesos_actor.actors.master_parts.inspection.queries import (
    Candidate,
    View,
    are_hosts_checked,
    number_position,
    postpone,
)
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.operators import Operators
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.actors.master_parts.state.registry_client import Operation, RegistryClient, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, role_error
from mesos_actor.protocol.messages.clients import Needs, TimeRequest
from mesos_actor.protocol.messages.quotas import UpdateTimeLimit
from mesos_actor.protocol.messages.registry import Committed, PutTimeLimit, TimeLimitsRecord
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.time_limits import exceeds, excess_text
lazy from mesos_actor.protocol.rows.cluster import TimeLimitRow


class TimeLimits(TermPart):
    """The leader's part that handles requests to change time limits. It keeps the limits of the registry and the tables
    equal.
    """

    def __init__(self, tables: TermTables, registry: RegistryClient, offers: Offers, operators: Operators) -> None:
        super().__init__(tables)
        self.registry = registry
        self.offers = offers
        operators.add_query("time-limits", (_list_limits, str))
        operators.add_query(TimeRequest.QUERY, (_judge_request, number_position))

    @recovers(TimeLimitsRecord)
    def recover(self, _ctx: Context, record: TimeLimitsRecord) -> None:
        self.cluster.time_limits.load(record.limits)

    @handles(UpdateTimeLimit, sender=Sender.OPERATOR)
    def on_update_time_limit(self, ctx: Context, sender: Address, message: UpdateTimeLimit) -> None:
        # Without the id, a delayed duplicate could undo a later request.
        request_id = f"{ctx.principal} {message.operation_id}" if message.operation_id else ""
        subject = ("time-limit", request_id or self.registry.proposals)
        self.registry.propose(ctx, subject, PutTimeLimit(message.limit), request_of(ctx, sender, message), request_id)

    @after_commit(PutTimeLimit)
    def time_limit_put(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        for record in committed.records:
            if isinstance(record, TimeLimitsRecord):
                self.change_limits(ctx, record)
        self.registry.answer_done(ctx, operation)

    def change_limits(self, ctx: Context, record: TimeLimitsRecord) -> None:
        """Apply committed time limits."""
        self.recover(ctx, record)

        # Offers name the old maximum, and a launch that trusted it would fail for good.
        self.offers.rescind(ctx, [held.offer.offer_id for held in self.outstanding.all()], "quota")
        self.offers.apply_time_limits(ctx)


def _list_limits(view: View, _match: Mapping[str, str], after: str) -> Iterable[Candidate]:
    table = view.cluster.time_limits
    limits = {f"{limit.scope} {limit.name}": limit for limit in (*table.partitions.values(), *table.roles.values())}
    for place in sorted(place for place in limits if place > after):
        limit = limits[place]
        if limit.scope == "partition" or view.cluster.access.may_see_role(view.viewer.principal, limit.name):
            row: TimeLimitRow = {
                "scope": limit.scope,
                "name": limit.name,
                "default_ms": limit.default_ms,
                "max_ms": limit.max_ms,
                "idle_ms": limit.idle_ms,
            }
            yield place, row.copy, 1


def _judge_request(view: View, match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """Answer the query that asks which time limit a task would get (`TimeRequest`). Raises InvalidInput."""
    try:
        request = msgspec.json.decode(match.get("request", ""), type=TimeRequest)
    except msgspec.DecodeError as error:
        raise InvalidInput(f"request: {error}") from None
    problem = request.needs.resources.error() or role_error(request.needs.role)
    if problem:
        raise InvalidInput(f"request: {problem}")

    cluster = view.cluster
    table = cluster.time_limits
    needs = request.needs
    needs = msgspec.structs.replace(needs, role=cluster.access.resolve_role(view.viewer.principal, needs.role))
    framework = cluster.frameworks.get(request.framework_id) if view.viewer.sees(request.framework_id) else None
    if framework is not None and framework.job is None and framework.demands:
        needs = Needs.of(framework.demands[0])  # the asker cannot know what a `run` needs
    if framework is not None and framework.info.roles:
        needs = msgspec.structs.replace(needs, role=framework.info.roles[0])
    is_visible = framework is not None or cluster.access.may_see_role(view.viewer.principal, needs.role)
    if after >= 1 or not is_visible or not (table.roles or table.partitions):
        return []
    if not are_hosts_checked(view, needs):
        return postpone()

    verdict = table.judge(needs, request.limit_ms, request.partitions)
    refusal = verdict.refusal
    if not refusal and framework is not None:
        refusal = _refusal_by_running_tasks(view, framework, verdict.limit_ms)
    if not refusal and request.limit_ms == 0 and table.judge(needs, None, request.partitions).limit_ms:
        refusal = "a task without a time limit would get the default; give a time, or see: mesos-actor time-limit list"

    row = {"time_limit_ms": verdict.limit_ms, "refusal": refusal}
    return [("1", row.copy, 1)]


def _refusal_by_running_tasks(view: View, framework: FrameworkEntry, limit_ms: int) -> str:
    """Check a new time limit against the hosts of the job's running tasks. Another partition may allow the limit, but a
    task that runs cannot move there.
    """
    for agent_id, role in dict.fromkeys((task.agent_id, task.role) for task in framework.tasks.values()):
        strictest = view.cluster.time_limits.strictest_on(view.cluster.agents[agent_id], role)
        if exceeds(limit_ms, strictest.max_ms):
            return excess_text(limit_ms, strictest)
    return ""
