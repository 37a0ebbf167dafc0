"""The master's handling of the teams' configuration: the request that replaces the access table, quotas, weights and
time limits in one write, and the query for them.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from itertools import islice

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import after_commit
from mesos_actor.actors.master_parts.access.authorizer import Authorizer
from mesos_actor.actors.master_parts.access.first_table import switch_off_error
from mesos_actor.actors.master_parts.inspection.queries import Candidate, View, number_position
from mesos_actor.actors.master_parts.operators import Operators
from mesos_actor.actors.master_parts.problems.obstacles import Obstacle, limit_obstacle
from mesos_actor.actors.master_parts.sharing.quotas import Quotas
from mesos_actor.actors.master_parts.sharing.time_limits import TimeLimits
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.registry_client import Operation, request_of
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import Address, id_number
from mesos_actor.protocol.messages.access import ApplyTeams, Teams
from mesos_actor.protocol.messages.clients import Needs
from mesos_actor.protocol.messages.registry import AccessRecord, Committed, SetTeams, TimeLimitsRecord, WeightRecord
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation.access import make_teams, quota_changes, teams_error

MAX_BLOCKED_JOBS = 20
"""The most jobs that a dry run names as blocked by the new limits."""


class TeamRequests(TermPart):
    """The leader's part that writes the teams' whole configuration to the registry, and hands each committed record to
    the part that owns it.
    """

    def __init__(
        self, tables: TermTables, authorizer: Authorizer, quotas: Quotas, time_limits: TimeLimits, operators: Operators
    ) -> None:
        super().__init__(tables)
        self._registry = authorizer.registry
        self._authorizer = authorizer
        self._quotas = quotas
        self._time_limits = time_limits
        self._operators = operators
        operators.add_query("teams", (_list_teams, number_position))

    @handles(ApplyTeams, sender=Sender.OPERATOR)
    def on_apply_teams(self, ctx: Context, sender: Address, message: ApplyTeams) -> None:
        problem = teams_error(message.teams)
        if not problem and not message.teams.table.enforced:
            problem = switch_off_error(self.cluster, ctx.now_us)
        if problem:
            self.replies.refuse(ctx, sender, message, "invalid", problem)
            return

        changes = quota_changes(teams_of(self.cluster), message.teams)
        objection = self._quotas.fit_error(changes, Access(message.teams.table)) or ""
        if message.dry_run:
            blocked = list(islice(self._blocked_jobs(message.teams), MAX_BLOCKED_JOBS + 1))
            if len(blocked) > MAX_BLOCKED_JOBS:
                blocked[-1] = "further jobs would wait for ever"
            lines = "\n".join(filter(None, (objection, *blocked)))
            ctx.send(sender, OperationResult(message.operation_id, ok=True, data=lines.encode()))
        elif objection and not message.force:
            self.replies.refuse(ctx, sender, message, "invalid", objection)
        else:
            # Without the id, a repeated request would be refused because of its own change.
            request_id = f"{ctx.principal} teams {message.operation_id}" if message.operation_id else ""
            subject = ("teams", request_id or self._registry.proposals)
            command = SetTeams(message.teams, message.based_on)
            self._registry.propose(ctx, subject, command, request_of(ctx, sender, message), request_id)

    def _blocked_jobs(self, teams: Teams) -> Iterator[str]:
        """Describe each job with a waiting task that today's limits allow, and those of `teams` never would."""
        quotas = {quota.role: quota for quota in teams.quotas}

        @cache  # a long queue has few different demands
        def new_obstacle(demand: Demand) -> Obstacle | None:
            needs = Needs.of(demand)
            obstacle = limit_obstacle(quotas, needs)
            return obstacle if obstacle and not limit_obstacle(self.cluster.quotas, needs) else None

        for job in self.cluster.frameworks.values():
            waiting = (demand for demand in job.demands if demand.count > demand.spare)
            if found := next(filter(None, map(new_obstacle, waiting)), None):
                yield f"{job.info.name!r} (job {id_number(job.framework_id)}) would wait for ever: {found.text}"

    @after_commit(SetTeams)
    def teams_set(self, ctx: Context, operation: Operation, committed: Committed) -> None:
        self._quotas.change_quotas(ctx, operation, committed)
        for record in committed.records:
            if isinstance(record, AccessRecord):
                self._authorizer.change_table(ctx, record)
            elif isinstance(record, TimeLimitsRecord):
                self._time_limits.change_limits(ctx, record)
            elif isinstance(record, WeightRecord):
                self._operators.change_weight(ctx, operation, record)
        self._registry.answer_done(ctx, operation)


def teams_of(cluster: ClusterState) -> Teams:
    """Return the teams that the leader acts on."""
    time_limits = (*cluster.time_limits.partitions.values(), *cluster.time_limits.roles.values())
    return make_teams(cluster.access.table, cluster.quotas.values(), cluster.weights, time_limits)


def _list_teams(view: View, _match: Mapping[str, str], after: int) -> Iterable[Candidate]:
    """The teams in one row; no row without the right `all`."""
    if after >= 1 or not view.cluster.access.has(view.viewer.principal, "all"):
        return []
    row = {"teams": teams_of(view.cluster)}
    return [("1", row.copy, 1)]
