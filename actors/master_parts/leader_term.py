"""One term of a leading master: all its tables, and the parts that work with them.

The parts are created in dependency order: each receives the earlier parts that it needs, and emits events for later
ones (composition.py).
"""

from collections.abc import Callable, Iterator, Sequence

from mesos_actor.actors.actor import SECOND_US, Actor, Context
from mesos_actor.actors.master_parts.access.auditor import Auditor
from mesos_actor.actors.master_parts.access.authorizer import Authorizer
from mesos_actor.actors.master_parts.access.first_table import FirstTable
from mesos_actor.actors.master_parts.access.invitations import Invitations
from mesos_actor.actors.master_parts.access.job_keys import JobKeys
from mesos_actor.actors.master_parts.access.logins import Logins
from mesos_actor.actors.master_parts.access.secrets import Secrets
from mesos_actor.actors.master_parts.changes import Watchers
from mesos_actor.actors.master_parts.checkpoints import Checkpoints
from mesos_actor.actors.master_parts.chunks import ChunkedWork
from mesos_actor.actors.master_parts.frameworks import Frameworks
from mesos_actor.actors.master_parts.given_ports import GivenPorts
from mesos_actor.actors.master_parts.image_lookups import ImageLookups
from mesos_actor.actors.master_parts.inspection.journal_writer import JournalWriter
from mesos_actor.actors.master_parts.inspection.queries import number_position
from mesos_actor.actors.master_parts.inspection.release import list_release
from mesos_actor.actors.master_parts.kills import Kills
from mesos_actor.actors.master_parts.launches import Launches
from mesos_actor.actors.master_parts.membership.agent_failures import AgentFailures
from mesos_actor.actors.master_parts.membership.agents import Agents, RegistrationParts
from mesos_actor.actors.master_parts.membership.earlier_ends import EarlierEnds
from mesos_actor.actors.master_parts.membership.ephemeral import EphemeralAgents
from mesos_actor.actors.master_parts.membership.history import History
from mesos_actor.actors.master_parts.membership.maintenance import Drains, Hosts
from mesos_actor.actors.master_parts.membership.removals import Removals
from mesos_actor.actors.master_parts.membership.restores import Restores
from mesos_actor.actors.master_parts.membership.upgrades import Upgrades
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.operators import Operators
from mesos_actor.actors.master_parts.problems.reports import ProgressReports
from mesos_actor.actors.master_parts.quarantine import Quarantine
from mesos_actor.actors.master_parts.reconciliation import Reconciling
from mesos_actor.actors.master_parts.refusals import Refusals
from mesos_actor.actors.master_parts.resource_operations import ResourceOperations
from mesos_actor.actors.master_parts.sessions import Sessions
from mesos_actor.actors.master_parts.sharing.ended_instances import EndedInstances
from mesos_actor.actors.master_parts.sharing.gang_launches import GangLaunches
from mesos_actor.actors.master_parts.sharing.host_facts import MasterFacts
from mesos_actor.actors.master_parts.sharing.past_use import PastUseWriter
from mesos_actor.actors.master_parts.sharing.preemption import Preemptor
from mesos_actor.actors.master_parts.sharing.quotas import Quotas
from mesos_actor.actors.master_parts.sharing.startup_gate import StartupGate
from mesos_actor.actors.master_parts.sharing.teams import TeamRequests
from mesos_actor.actors.master_parts.sharing.time_limits import TimeLimits
from mesos_actor.actors.master_parts.state.consistency import contradictions
from mesos_actor.actors.master_parts.state.registry_client import COLLECT_INTERVAL_US, PendingRequest, RegistryClient
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.master_parts.tasks import Tasks
from mesos_actor.actors.master_parts.term_metrics import TermMetrics
from mesos_actor.actors.master_parts.volume_moves import VolumeMoves
from mesos_actor.actors.master_parts.voluntary_stops import VoluntaryStops
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import Address, Node
from mesos_actor.protocol.job_keys import LIMITED_PRINCIPAL
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.checkpoints import HANDED_QUERY
from mesos_actor.protocol.messages.checkpoints import HOSTS_QUERY as CHECKPOINT_HOSTS_QUERY
from mesos_actor.protocol.messages.checkpoints import QUERY as CHECKPOINTS_QUERY
from mesos_actor.protocol.messages.registry import AppendAudit, FrameworkRecord, Leading, ProposalRefused
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ownership import SCHEDULERS_PRINCIPAL
from mesos_actor.protocol.releases import RELEASE_QUERY
from mesos_actor.protocol.senders import Sender

PARTS: tuple[type, ...] = tuple(TermPart.__subclasses__())
"""The classes of the kernel's parts, all of which are imported above."""


class LeaderTerm:
    """The leading master's state for one term: its tables, its scheduler core and its parts. Its scheduler core and
    tables start empty; `load` adds the registry's records.
    """

    def __init__(
        self,
        tables: TermTables,
        deposed: Callable[[Context, ProposalRefused], None],
        extensions: Sequence[Callable[[LeaderTerm], object]] = (),
    ) -> None:
        self.tables = tables
        self.facts = tables.term
        self.cluster = tables.cluster
        self.composition = tables.composition
        self.extensions = tables.extensions

        self.registry = RegistryClient(tables, deposed, self._audit_of)
        self.auditor = Auditor(tables, self.registry)
        self.authorizer = Authorizer(tables, self.registry, self.auditor)
        self.secrets = Secrets(tables, self.registry)
        self.job_keys = JobKeys(tables, self.registry)

        self.metrics = TermMetrics(tables, self.registry)
        self.chunks = ChunkedWork(tables)
        self.sessions = Sessions(tables, self.chunks)
        self.offers = Offers(tables, self.sessions)
        self.reconciling = Reconciling(tables)
        self.quarantine = Quarantine(tables, self.offers)
        self.refusals = Refusals(tables, self.offers)
        self.tasks = Tasks(tables, self.sessions, self.offers, self.quarantine, self.refusals)
        self.operations = ResourceOperations(tables, self.offers)
        self.launches = Launches(tables, self.sessions, self.offers, self.operations, self.job_keys)
        self.kills = Kills(tables)
        self.ended_instances = EndedInstances(tables, self.offers)
        self.given_ports = GivenPorts(tables, self.registry, self.offers)
        self.image_lookups = ImageLookups(tables)

        self.history = History(tables)
        self.earlier_ends = EarlierEnds(tables, self.history, self.offers, self.reconciling)
        self.restores = Restores(tables, self.earlier_ends)
        self.failures = AgentFailures(tables, self.registry, self.chunks, self.sessions, self.offers, self.history)
        self.stops = VoluntaryStops(tables, self.failures.ping_now)
        self.volume_moves = VolumeMoves(
            tables, self.operations, self.kills, self.stops, self.ended_instances.keep_for_moves
        )
        self.agents = Agents(
            tables,
            self.registry,
            self.chunks,
            self.sessions,
            self.offers,
            self.failures,
            self.history,
            self.operations,
            self.restores,
        )
        self.checkpoints = Checkpoints(tables, self.refusals)
        self.registration_parts = RegistrationParts(tables, self.agents, self.authorizer)

        self.operators = Operators(tables, self.registry, self.offers, self.failures)
        self.held = self.operators.held
        self.forecast_queries = self.operators.forecast_queries
        self.watchers = Watchers(tables, self.operators)
        self.logins = Logins(tables, self.registry, self.watchers.have_gateways_reached)
        self.invitations = Invitations(tables, self.registry, self.job_keys, self.logins)
        self.first_table = FirstTable(tables, self.registry)
        self.frameworks = Frameworks(
            tables,
            self.registry,
            self.chunks,
            self.offers,
            self.reconciling,
            self.sessions,
            self.operators,
            self.restores,
        )
        self.hosts = Hosts(tables, self.registry, self.offers, self.quarantine)
        self.drains = Drains(tables, self.kills, self.failures)
        self.upgrades = Upgrades(tables, self.registry, self.failures)
        self.removals = Removals(tables, self.registry)
        self.ephemeral_agents = EphemeralAgents(tables, self.registry, self.failures)
        self.journal_writer = JournalWriter(tables, self.registry)

        self.host_facts = MasterFacts(tables)
        tables.scheduling.use_facts(self.host_facts)
        self.startup_gate = StartupGate(tables, self.offers)
        self.progress_reports = ProgressReports(tables, self.startup_gate.note_report)
        self.quotas = Quotas(tables, self.registry, self.offers)
        self.time_limits = TimeLimits(tables, self.registry, self.offers, self.operators)
        self.team_requests = TeamRequests(tables, self.authorizer, self.quotas, self.time_limits, self.operators)
        self.preemptor = Preemptor(tables, self.offers, self.kills, self.stops)
        self.gang_launches = GangLaunches(tables, self.launches)
        self.past_use = PastUseWriter(tables, self.registry)

        for create in extensions:
            self.extensions.add(create(self))

        self.operators.add_query(RELEASE_QUERY, (list_release, number_position))
        self.operators.add_query(CHECKPOINTS_QUERY, (self.checkpoints.query, number_position))
        self.operators.add_query(HANDED_QUERY, (self.checkpoints.query_handed, number_position))
        self.operators.add_query(CHECKPOINT_HOSTS_QUERY, (self.checkpoints.query_hosts, number_position))
        kernel_parts = [part for part in vars(self).values() if isinstance(part, TermPart)]
        self.composition.add(
            [*kernel_parts, *self.extensions.parts],
            {
                **Actor.guards,
                Sender.KEY_HOLDER: tables.replies.key_holder,
                Sender.ANYBODY: self.authorizer.anybody,
                Sender.HOST: self.authorizer.host,
                Sender.OPERATOR: self.authorizer.operator,
                Sender.OWNER: self.authorizer.owner,
                Sender.AGENT: self.sessions.registered,
                Sender.KNOWN_AGENT: self.sessions.known_agent,
                Sender.FRAMEWORK: self.sessions.subscribed,
            },
        )

    def _audit_of(self, request: PendingRequest) -> AppendAudit | None:
        """Return the audit line of a request. The auditor writes through the registry client, so that client is created
        first and asks here.
        """
        return self.auditor.audit_of(request)

    def load(self, ctx: Context, message: Leading) -> Iterator[None]:
        """Load the registry's records. Agents and frameworks are expected to re-register; agents report the tasks.
        Yields after each framework, so that the caller can pause."""
        self.tables.timers.arm(ctx, "collect", COLLECT_INTERVAL_US)
        for record in message.records:
            recover = self.composition.records.get(type(record))
            if recover is not None:
                recover(ctx, record)
            if isinstance(record, FrameworkRecord):
                yield

        self.failures.expect_agents(ctx)
        self.composition.emit("term_began", ctx, message.records)
        for framework in self.cluster.frameworks.values():
            self.composition.emit("framework_loaded", ctx, framework)
            yield

        self.quotas.begin(ctx)
        self.tables.journal.add(ctx, "leader-elected", f"{ctx.node.removeprefix('tcp://')} leads")
        self.tables.timers.arm(ctx, "ping", 0)
        self.tables.timers.arm(ctx, "batch", self.tables.settings.allocation_interval_ms * 1_000)

    def end(self, ctx: Context, refused: Refused) -> None:
        """End the term: notify all pending requesters and connected peers at once, and cancel all timers."""
        self.registry.give_up(ctx)
        self.operators.give_up(ctx, refused)
        self.composition.emit("term_ended", ctx)
        self.kills.give_up(ctx, refused)
        self.operations.give_up(ctx, refused)
        self.watchers.end(ctx, refused)
        self.held.give_up(ctx, refused)
        self.forecast_queries.give_up(ctx, refused)
        # Their links stay up, so without a word they would notice the change only by a timeout.
        for peer in (*self.cluster.agent_at, *self.cluster.framework_at):
            ctx.send(peer, refused)
        self.tables.timers.cancel_all(ctx)

    def link_lost(self, ctx: Context, node: Node) -> None:
        """Disconnect all peers in the process `node`."""
        self.registry.pending.forget_node(node)
        self.chunks.link_lost(node)
        self.held.link_lost(ctx, node)
        self.composition.emit("link_lost", ctx, node)
        self.registration_parts.link_lost(node)
        self.failures.disconnect_node(ctx, node)
        self.frameworks.disconnect_node(ctx, node)
        self._wake_watchers(ctx)

    def actor_gone(self, ctx: Context, sender: Address) -> None:
        """Handle the end of one actor in a process that is still connected."""
        self.frameworks.actor_gone(ctx, sender)
        self._wake_watchers(ctx)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        self.metrics.received[type(message)] += 1
        # One process hosts the schedulers of many jobs, and each must have only the rights of its job's owner.
        if ctx.principal.startswith(SCHEDULERS_PRINCIPAL):
            self.authorizer.dispatch_as_owner(ctx, sender, message)
        elif ctx.principal.startswith(LIMITED_PRINCIPAL):
            self.authorizer.dispatch_limited(ctx, sender, message)
        else:
            self.composition.on_message(ctx, sender, message)

        # Handlers only note what they have changed. Others hear of it here, when the tables are consistent again.
        if self.cluster.changed_frameworks:
            self._announce_frameworks(ctx)
        if self.auditor.open:
            self.auditor.find_answers(ctx)
        if self.tables.changes.notes:  # as `_wake_watchers`, without a call for every message
            self.watchers.wake(ctx)
        if self.held.due:
            self.held.answer_due(ctx)

    def on_timer(self, ctx: Context, name: str) -> None:
        self.tables.timers.fired(name)
        failures = self.cluster.failures
        if failures.timers and failures.is_paused(name.partition(":")[0], ctx.now_us, self.cluster.frameworks):
            self.tables.timers.arm(ctx, name, SECOND_US)
            return

        self.composition.on_timer(ctx, name)
        if self.cluster.changed_frameworks:
            self._announce_frameworks(ctx)
        if self.auditor.open:
            self.auditor.find_answers(ctx)
        self._wake_watchers(ctx)

    def _announce_frameworks(self, ctx: Context) -> None:
        changed = self.cluster.changed_frameworks
        self.cluster.changed_frameworks = {}
        for framework in changed:
            self.composition.emit("framework_changed", ctx, framework)

    def _wake_watchers(self, ctx: Context) -> None:
        if self.tables.changes.notes:
            self.watchers.wake(ctx)
        if self.held.due:
            self.held.answer_due(ctx)

    def check(self) -> None:
        """Check that the tables are consistent, and that every disconnected peer has a deadline or is being removed.
        Raises InternalError with every contradiction."""
        problems = [*contradictions(self.cluster, self.tables.outstanding), *self.held.overdue()]
        if problems:
            raise InternalError("; ".join(problems))

        self.tables.scheduling.check()
        for agent_id, agent in self.cluster.agents.items():
            is_leaving = self.chunks.is_under_way(("lose", agent_id))
            if not (agent.connected or self.tables.liveness.awaits(agent_id) or is_leaving):
                raise InternalError(f"agent {agent_id} is away, and nobody waits for it")

        for framework_id, framework in self.cluster.frameworks.items():
            # These stay until somebody ends them.
            if framework_id in self.cluster.orphans or framework_id in self.cluster.failures.suspended:
                continue
            is_being_written = self.registry.pending.about(("framework", framework_id)) is not None
            is_awaited = is_being_written or self.tables.timers.is_armed(f"failover:{framework_id}")
            if not (framework.is_active or is_awaited or self.chunks.is_under_way(("remove", framework_id))):
                raise InternalError(f"framework {framework_id} is away, and nobody waits for it")
