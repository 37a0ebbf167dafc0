"""One term of a leading master: all its tables, and the parts that work with them.

The parts are created in dependency order: each receives the earlier parts that it needs.
"""

from __future__ import annotations

from collections.abc import Callable

from mesos_actor.actors.access.auditor import Auditor
from mesos_actor.actors.access.authorizer import Authorizer
from mesos_actor.actors.access.secrets import Secrets
from mesos_actor.actors.accounting.recorder import Recorder
from mesos_actor.actors.actor import Actor, Context
from mesos_actor.actors.allocator.interface import Allocator
from mesos_actor.actors.composition import Composition
from mesos_actor.actors.master_parts.change_feed.changes import Watchers
from mesos_actor.actors.master_parts.frameworks import Frameworks
from mesos_actor.actors.master_parts.inspection.journal_writer import JournalWriter
from mesos_actor.actors.master_parts.jobs import Jobs
from mesos_actor.actors.master_parts.kills import Kills
from mesos_actor.actors.master_parts.launches import Launches
from mesos_actor.actors.master_parts.membership.agent_failures import AgentFailures
from mesos_actor.actors.master_parts.membership.agents import Agents
from mesos_actor.actors.master_parts.membership.drains import Drains
from mesos_actor.actors.master_parts.membership.history import History
from mesos_actor.actors.master_parts.membership.hosts import Hosts
from mesos_actor.actors.master_parts.membership.registration_parts import RegistrationParts
from mesos_actor.actors.master_parts.offers import Offers
from mesos_actor.actors.master_parts.operators import Operators
from mesos_actor.actors.master_parts.portions import PortionedWork
from mesos_actor.actors.master_parts.reconciling import Reconciling
from mesos_actor.actors.master_parts.registry_client import COLLECT_INTERVAL_US, RegistryClient
from mesos_actor.actors.master_parts.removals import FrameworkRemovals
from mesos_actor.actors.master_parts.replies import Replies
from mesos_actor.actors.master_parts.role_requests import RoleRequests
from mesos_actor.actors.master_parts.scheduler_pools import SchedulerPools
from mesos_actor.actors.master_parts.sessions import Sessions
from mesos_actor.actors.master_parts.tables.consistency import contradictions
from mesos_actor.actors.master_parts.tables.term_facts import TermFacts
from mesos_actor.actors.master_parts.tables.term_tables import TermTables
from mesos_actor.actors.master_parts.tasks import Tasks
from mesos_actor.actors.master_parts.term_metrics import TermMetrics
from mesos_actor.actors.problems.quarantine import Quarantine
from mesos_actor.actors.problems.reports import ProgressReports
from mesos_actor.actors.reservations.master_operations import ResourceOperations
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.actors.sharing.gang_launches import GangLaunches
from mesos_actor.actors.sharing.preemption import Preemption
from mesos_actor.actors.sharing.quotas import Quotas
from mesos_actor.protocol.errors import InternalError
from mesos_actor.protocol.ids import Address, Node
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.registry import Leading, ProposalRefused
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.senders import Sender

PARTS = (
    RegistryClient,
    Auditor,
    Authorizer,
    Secrets,
    PortionedWork,
    Sessions,
    Offers,
    RoleRequests,
    Reconciling,
    Quarantine,
    Tasks,
    ResourceOperations,
    Launches,
    Kills,
    AgentFailures,
    History,
    Agents,
    RegistrationParts,
    Operators,
    Watchers,
    TermMetrics,
    Recorder,
    FrameworkRemovals,
    Frameworks,
    Hosts,
    Drains,
    JournalWriter,
    SchedulerPools,
    Jobs,
    ProgressReports,
    Quotas,
    Preemption,
    GangLaunches,
)


class LeaderTerm:
    """The leader's state. It starts with an empty allocator and empty tables; `load` adds the registry's records."""

    def __init__(
        self,
        settings: MasterSettings,
        facts: TermFacts,
        allocator: Allocator,
        replies: Replies,
        deposed: Callable[[Context, ProposalRefused], None],
    ) -> None:
        self.tables = tables = TermTables(settings, facts, allocator, replies)
        self.facts = facts
        self.cluster = tables.cluster
        self.registry = RegistryClient(tables, deposed)
        self.auditor = Auditor(tables, self.registry)
        self.authorizer = Authorizer(tables, self.registry, self.auditor)
        self.secrets = Secrets(tables, self.registry)
        self.metrics = TermMetrics(tables, self.registry)
        self.recorder = Recorder(tables, self.registry)
        self.portions = PortionedWork(tables)
        self.sessions = Sessions(tables, self.portions)
        self.offers = Offers(tables, self.sessions)
        self.role_requests = RoleRequests(tables, self.offers)
        self.reconciling = Reconciling(tables, self.sessions)
        self.quarantine = Quarantine(tables, self.offers)
        self.tasks = Tasks(tables, self.sessions, self.offers, self.quarantine)
        self.operations = ResourceOperations(tables, self.offers)
        self.launches = Launches(tables, self.sessions, self.offers, self.operations)
        self.kills = Kills(tables, self.sessions)
        self.history = History(tables)
        self.failures = AgentFailures(tables, self.registry, self.portions, self.sessions, self.offers, self.history)
        self.agents = Agents(
            tables,
            self.registry,
            self.portions,
            self.sessions,
            self.offers,
            self.failures,
            self.history,
            self.operations,
        )
        self.registration_parts = RegistrationParts(self.agents, self.authorizer, replies)
        self.operators = Operators(tables, self.registry, self.sessions, self.offers, self.failures)
        self.watchers = Watchers(tables, self.operators)
        self.removals = FrameworkRemovals(
            tables, self.registry, self.portions, self.sessions, self.offers, self.operators
        )
        self.frameworks = Frameworks(
            tables, self.registry, self.portions, self.sessions, self.offers, self.reconciling, self.removals
        )
        self.hosts = Hosts(tables, self.registry, self.offers, self.quarantine)
        self.drains = Drains(tables, self.registry, self.kills, self.failures)
        self.journal_writer = JournalWriter(tables, self.registry)
        self.pools = SchedulerPools(tables, self.frameworks)
        self.jobs = Jobs(tables, self.registry, self.frameworks, self.pools)
        self.progress_reports = ProgressReports(tables)
        self.quotas = Quotas(tables, self.registry, self.offers)
        self.authorizer.followers = (self.quotas.follow_access, self.offers.follow_access)
        self.preemption = Preemption(tables, self.offers, self.kills)
        self.gang_launches = GangLaunches(tables, self.launches)
        self.composition = Composition(
            [getattr(self, name) for name in vars(self) if isinstance(getattr(self, name), PARTS)],
            {
                **Actor.guards,
                Sender.KEY_HOLDER: replies.key_holder,
                Sender.ANYBODY: self.authorizer.anybody,
                Sender.HOST: self.authorizer.host,
                Sender.OPERATOR: self.authorizer.operator,
                Sender.OWNER: self.authorizer.owner,
                Sender.AGENT: self.sessions.registered,
                Sender.KNOWN_AGENT: self.sessions.known_agent,
                Sender.FRAMEWORK: self.sessions.subscribed,
            },
        )
        self.registry.steps = self.composition
        self.sessions.dispatch = self.authorizer.dispatch = self.composition.on_message

    def load(self, ctx: Context, message: Leading) -> None:
        """Load the registry's records. Agents and frameworks are expected to re-register; agents report the tasks."""
        self.tables.timers.arm(ctx, "collect", COLLECT_INTERVAL_US)
        for record in message.records:
            recover = self.composition.records.get(type(record))
            if recover is not None:  # facts about the cluster and its members are in the message itself
                recover(ctx, record)
        for framework in self.cluster.frameworks.values():
            self.pools.add(ctx, framework)
        self.failures.expect_agents(ctx)
        self.recorder.add_frameworks(ctx, message.records)
        self.quotas.begin(ctx)
        self.tables.journal.add(ctx, "leader-elected", f"{ctx.node} leads in term {message.term}")
        self.tables.timers.arm(ctx, "ping", 0)
        self.tables.timers.arm(ctx, "batch", self.tables.settings.allocation_interval_ms * 1_000)

    def end(self, ctx: Context, refused: Refused) -> None:
        """End the term: notify all pending requesters and connected peers at once, and cancel all timers."""
        self.registry.give_up(ctx)
        self.operators.give_up(ctx)
        self.pools.end(ctx)
        self.kills.give_up(ctx, refused)
        self.operations.give_up(ctx, refused)
        self.watchers.end(ctx, refused)
        for where in (*self.cluster.agent_at, *self.cluster.framework_at):
            ctx.send(where, refused)
        self.tables.timers.cancel_all(ctx)

    def link_lost(self, ctx: Context, node: Node) -> None:
        """Disconnect all peers in the process `node`."""
        self.registry.pending.forget_node(node)
        self.portions.link_lost(node)
        self.registration_parts.link_lost(node)
        self.failures.agents_away(ctx, node)
        self.frameworks.frameworks_away(ctx, node)
        self._tell_watchers(ctx)

    def actor_gone(self, ctx: Context, sender: Address) -> None:
        """Handle the end of one actor in a process that is still connected."""
        self.frameworks.actor_gone(ctx, sender)
        self._tell_watchers(ctx)

    def on_message(self, ctx: Context, sender: Address, message: Message) -> None:
        self.metrics.received[type(message)] += 1
        self.composition.on_message(ctx, sender, message)
        if self.auditor.open:
            self.auditor.find_answers(ctx)
        if self.tables.changes.notes:  # as `_tell_watchers`, without a call for every message
            self.watchers.wake(ctx)

    def on_timer(self, ctx: Context, name: str) -> None:
        self.tables.timers.went_off(name)
        self.composition.on_timer(ctx, name)
        if self.auditor.open:
            self.auditor.find_answers(ctx)
        self._tell_watchers(ctx)

    def _tell_watchers(self, ctx: Context) -> None:
        if self.tables.changes.notes:
            self.watchers.wake(ctx)

    def check(self) -> None:
        """Check that the tables are consistent, and that every disconnected peer has a deadline or is being removed.
        Raises InternalError with every contradiction."""
        found = contradictions(self.cluster, self.tables.outstanding)
        if found:
            raise InternalError("; ".join(found))
        check_allocator = getattr(self.tables.allocator, "check", None)
        if check_allocator is not None:
            check_allocator()
        for agent_id, agent in self.cluster.agents.items():
            leaves = self.portions.is_under_way(("lose", agent_id))
            if not (agent.connected or self.tables.liveness.awaits(agent_id) or leaves):
                raise InternalError(f"agent {agent_id} is away, and nobody waits for it")
        for framework_id, framework in self.cluster.frameworks.items():
            asked = self.registry.pending.about(("framework", framework_id)) is not None
            waits = asked or self.tables.timers.is_armed(f"failover:{framework_id}")
            if not (framework.connected or waits or self.portions.is_under_way(("remove", framework_id))):
                raise InternalError(f"framework {framework_id} is away, and nobody waits for it")
