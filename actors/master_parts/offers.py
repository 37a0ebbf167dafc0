"""The master's handling of resource offers: creates, sends, expires and rescinds them, and handles declines, revives,
suppressions and demand.

An event (freed resources, a revive) triggers allocation in the same turn; the batch run is only for expired filters.
Source: Mesos src/master/master.cpp `offer`, `decline`, `revive`, `suppress`.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.actor import Context, handles
from mesos_actor.actors.composition import on_event, timer
from mesos_actor.actors.constraints import parse_constraint
from mesos_actor.actors.master_parts.access.principal_limits import PrincipalLimits, reserve_demand_space
from mesos_actor.actors.master_parts.scheduling import Allocation, merged
from mesos_actor.actors.master_parts.sessions import Sessions
from mesos_actor.actors.master_parts.state.entries import AgentEntry, FrameworkEntry, TimeVerdict
from mesos_actor.actors.master_parts.state.offer_table import Outstanding
from mesos_actor.actors.master_parts.state.term_tables import TermPart, TermTables
from mesos_actor.actors.master_parts.state.time_limits import POSTPONED, earlier_verdicts, limited_demands
from mesos_actor.actors.task_ports import port_owner
from mesos_actor.protocol.access import own_role
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, FrameworkId, OfferId, Principal, Role
from mesos_actor.protocol.messages import scheduler
from mesos_actor.protocol.messages.bounds import MAX_DEMAND_CONSTRAINTS, MAX_FEW, MAX_STATED_KINDS, MAX_STATED_SIZES
from mesos_actor.protocol.messages.scheduler import Decline, OperationResult, RequestDemand, Rescind, Revive, Suppress
from mesos_actor.protocol.messages.values import DEFAULT_REFUSE_MS, Demand, Filters, Offer
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.resources.ranges import Ranges, subtract
from mesos_actor.protocol.senders import Sender
from mesos_actor.protocol.validation import rules as validation

MAX_OFFERS_PER_MESSAGE = 500
"""The most offers in one message to a framework. Further offers are sent in additional messages."""
MAX_RESERVED_OFFERS_PER_MESSAGE = 100
"""The most offers in one message once there are dynamic reservations, which add up to MAX_ROLE_BYTES to an offer."""
DECLINES_PER_TURN = 1_000
"""Limit on offers that one message declines per turn; the rest follow in the next. Expiry has the same limit."""
MAX_LATE = 100
"""The most long-unanswered offers that one batch run considers for rescinding."""
MAX_CLAIMANTS = 10_000
"""The most unanswered offers or competing frameworks that one batch run checks; the next run continues."""
BACKOFF_TURN_US = 1_000_000
"""Offer timeout for a framework in doubt (scheduling/offers/backoff.py). For others, see `offer_patience_ms`."""
EXTENDED_CHECK_US = 1_000_000
"""Interval of the checks of offers whose timeout is extended, because the leader has been behind."""
MAX_CHECKED_AGENTS = 100
"""The most agents on offer that are compared with a framework's constraints. The rest count as suitable."""
WITHHELD_US = 1_000_000
"""How long resources withheld from a framework in doubt are not allocated to it again."""
SLOW_HOST_DELAY_US = DEFAULT_REFUSE_MS * 1_000 + WITHHELD_US
"""How long a host with a slow disk is kept from a user's framework. The hosts that it has declined return before."""
MAX_FIRST_OFFERS = 1_000
"""The most offers to which `first_offer_patience_ms` applies at one time; older ones have `offer_patience_ms`."""
FIRST_OFFERS_CHECK_US = 100_000
"""Interval of the checks whether somebody waits for an offer to a framework that has never answered."""
MIN_FILTER_WAIT_US = 1_000
"""The interval within which expiring offer filters are handled together."""
LEFTOVER_REFUSE_US = 100_000
"""The duration of the filter for an offer without CPUs that is declined without a filter. Otherwise the memory that is
left on a full agent would go back and forth ten times after every launch. A filter does not delay resources that are
freed meanwhile.
"""
CLAIMS_PASS_US = 100_000
"""Time from a declaration of demand to the pass of sharing/preemption.py, and between passes while there are claims."""
RETURN_PATIENCE_US = 3_000_000
"""How long a new leader waits for the next running job to declare its demand, before it makes offers."""
MAX_RETURN_US = 15_000_000
"""The longest time in all that a new leader waits for running jobs to declare their demand."""
ALLOCATION_LATE_US = 500_000
"""Delay that a simulation may add to an allocation; no code may rely on getting offers sooner."""
_NOTHING = Resources()
_PLAIN_DECLINE = Decline(FrameworkId(""), (), Filters(0))


class Offers(TermPart):
    """The leader's part that manages the life cycle of resource offers."""

    def __init__(self, tables: TermTables, sessions: Sessions) -> None:
        super().__init__(tables)
        self.sessions = sessions
        self.limits = PrincipalLimits(tables.cluster, tables.outstanding)
        #: offers to frameworks that had not answered any offer, in the order in which they are checked
        self._first_offers: deque[OfferId] = deque(maxlen=MAX_FIRST_OFFERS)
        #: the unanswered offers that this round of checks has not reached, and the frameworks checked in this batch
        self._late: deque[OfferId] = deque()
        self._claimants = 0
        #: the first two principals with a framework in this term; with only one, first offers need no checks
        self._principals: set[Principal] = set()
        #: the batches and services whose schedulers this leader restarts, until they have declared their demand
        self._returning: set[FrameworkId] = set()

    def await_demand(self, ctx: Context, framework: FrameworkEntry) -> None:
        """At the start of a term: offer nothing until the job has said what it wants, so that nobody overtakes it."""
        self._returning.add(framework.framework_id)
        self.timers.arm(ctx, "returning", RETURN_PATIENCE_US)

    def stop_awaiting(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Stop waiting for a job's demand: the job has declared it, or will not do so soon."""
        if framework.framework_id not in self._returning:
            return

        self._returning.remove(framework.framework_id)
        if not self._returning:
            self.timers.reset(ctx, "returning", 0)
        elif ctx.now_us + RETURN_PATIENCE_US < self.term.since_us + MAX_RETURN_US:
            self.timers.reset(ctx, "returning", RETURN_PATIENCE_US)

    @timer("returning")
    def begin_offering(self, ctx: Context, _rest: str) -> None:
        # A batch that is late loses one turn, but a service would lose the capacity of its instances that are down.
        awaits_service = not self._returning.isdisjoint(self.cluster.services)
        if awaits_service and 0 <= ctx.now_us - self.term.since_us < MAX_RETURN_US - RETURN_PATIENCE_US:
            self.timers.arm(ctx, "returning", RETURN_PATIENCE_US)
            return

        self._returning.clear()
        self.schedule_allocation(ctx)

    def rescind(self, ctx: Context, offer_ids: Iterable[OfferId], reason: str, refuse_until_us: int = 0) -> None:
        """Rescind offers, and notify their frameworks if connected."""
        by_framework: dict[FrameworkId, list[OfferId]] = {}
        for outstanding in self.outstanding.void(list(offer_ids), reason):
            offer = outstanding.offer
            self._give_back(outstanding.framework_id, offer, refuse_until_us)
            by_framework.setdefault(outstanding.framework_id, []).append(offer.offer_id)

        for framework_id, rescinded in by_framework.items():
            framework = self.cluster.frameworks.get(framework_id)
            if framework is not None and framework.connected:
                ctx.send(framework.address, Rescind(tuple(rescinded), reason))

    def schedule_allocation(self, ctx: Context) -> None:
        """Schedule an allocation for after this turn's messages, because resources were freed."""
        # A timer instead of a call, so that many ends in one turn cause one allocation, with larger offers.
        delay_us = ALLOCATION_LATE_US if ctx.sometimes("allocation-late") else 0
        self.timers.arm(ctx, "allocate", delay_us)

    def rescind_silently(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Rescind the offers of a closing connection, without a message: its driver voids them by itself."""
        for outstanding in self.outstanding.void(self.outstanding.of_framework(framework.framework_id), "failover"):
            self._give_back(framework.framework_id, outstanding.offer)

    def _give_back(self, framework_id: FrameworkId, offer: Offer | Allocation, refuse_until_us: int = 0) -> None:
        self.scheduling.recover(
            framework_id, offer.agent_id, offer.role, offer.resources, refuse_until_us, assigned=offer.assigned
        )

    def update_roles(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Give the core those of the framework's roles that its owner may use now. In a role that it has lost, it
        gets no offers and preempts nothing."""
        framework_id = framework.framework_id
        owner = framework.info.principal
        roles = [role for role in framework.info.roles if self.cluster.access.may_use_role(owner, role)]
        self.scheduling.update_framework(framework_id, roles, framework.suppressed)
        self.cluster.refresh_preferences(framework)

        lost_before = framework.lost_roles
        framework.lost_roles = frozenset(framework.info.roles).difference(roles)
        if lost_before - framework.lost_roles:  # the scheduler core has forgotten the demand in those
            self.scheduling.set_demand(framework_id, limited_demands(framework))
            self.schedule_preemption(ctx)
        if framework.lost_roles:
            entries = filter(None, map(self.outstanding.get, self.outstanding.of_framework(framework_id)))
            forbidden = [entry.offer.offer_id for entry in entries if entry.offer.role not in roles]
            self.rescind(ctx, forbidden, "quota")

    @on_event("access_changed")
    def apply_access(self, ctx: Context) -> None:
        """Apply a new access table to the roles of the active frameworks."""
        for framework in self.cluster.frameworks.values():
            if framework.is_active:
                self.update_roles(ctx, framework)
        self.schedule_allocation(ctx)

    def update_eligibility(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Let the scheduler core know whether anything may be offered to this framework now."""
        is_eligible = self.backoff.is_eligible(framework.framework_id, framework.info.principal)
        self.scheduling.set_framework_active(framework.framework_id, framework.is_active and is_eligible)
        if len(self._principals) < 2:
            self._principals.add(framework.info.principal)
            self._schedule_first_offer_check(ctx)
        self.schedule_backoff_end(ctx)

    def schedule_backoff_end(self, ctx: Context) -> None:
        """Set the timer for the end of the next back-off pause."""
        if not self.backoff:
            return

        next_us = self.backoff.next_us()
        if next_us is not None:
            self.timers.advance(ctx, "backoff", max(0, next_us - ctx.now_us))

    def set_revocable(self, ctx: Context, agent: AgentEntry, estimate: Resources) -> None:
        """Set what a registered agent can lend, and rescind its offers of revocable resources if they exceed that."""
        if estimate.error() or estimate != estimate.revocable():
            ctx.warn("invalid_estimate", agent=agent.agent_id)
            return

        agent.revocable = estimate
        self.cluster.changes.note(("agent", agent.agent_id))
        lent = {}
        for outstanding in self.outstanding.on_agent(agent.agent_id):
            revocable = outstanding.offer.resources.revocable()
            if revocable:
                lent[outstanding.offer.offer_id] = revocable

        promised = total((*lent.values(), self.cluster.in_use(agent).revocable()))
        if not estimate.contains(promised):
            self.rescind(ctx, lent, "quota")
        self.scheduling.set_revocable(agent.agent_id, estimate)
        self.schedule_allocation(ctx)

    @timer("backoff")
    def pause_ended(self, ctx: Context, _rest: str) -> None:
        for framework_id in self.backoff.due(ctx.now_us, self.outstanding.of_framework):
            self.update_eligibility(ctx, self.cluster.frameworks[framework_id])
            self.schedule_allocation(ctx)
        self.schedule_backoff_end(ctx)

    @timer("allocate")
    def allocate(self, ctx: Context, _rest: str) -> None:
        """Make the offers that the previous turn's changes allow."""
        self.cluster.flush()
        if self._may_offer(ctx):
            self.composition.emit("allocating", ctx)
            self._send_offers(ctx, self.scheduling.allocate(ctx.now_us, ctx.rng))

    def _may_offer(self, ctx: Context) -> bool:
        if self._returning:
            return False

        # A released batch would launch again what has ended on an agent that is still telling of its ends.
        cluster = self.cluster
        if cluster.recalling and not cluster.restore.is_held and cluster.is_any_connected(cluster.recalling):
            return False

        # Just after a restore, a job would launch again what a missing agent runs already.
        return not cluster.awaits_hosts_after_restore(ctx.now_us)

    @timer("batch")
    def allocate_all(self, ctx: Context, _rest: str) -> None:
        """Run the batch allocation, because filters expire without an event."""
        self._rescind_wanted(ctx)
        self.apply_time_limits(ctx)
        self.timers.arm(ctx, "batch", self.settings.allocation_interval_ms * 1_000)
        self.cluster.flush()
        if self._may_offer(ctx):
            self.composition.emit("allocating", ctx)
            self._send_offers(ctx, self.scheduling.allocate_all(ctx.now_us, ctx.rng))
        self.schedule_preemption(ctx)

    def schedule_preemption(self, ctx: Context) -> None:
        """Schedule a pass of preemption if anybody waits, and there are guarantees, priorities or elastic work."""
        state = self.scheduling.state
        has_guarantees = state.book is not None and state.book.guaranteed
        may_recall = has_guarantees and state.preemptible and state.undeclared
        if may_recall or (state.waiting and (state.prioritized or state.preemptible or has_guarantees)):
            self.timers.arm(ctx, "claims", CLAIMS_PASS_US)

    def _send_offers(self, ctx: Context, allocations: list[Allocation]) -> None:
        """Turn allocations into offers and send them. What may not be offered goes back to the scheduler core."""
        by_framework: dict[FrameworkId, list[Offer]] = {}
        for allocation in self._filter_allocations(ctx, merged(allocations)):
            framework = self.cluster.frameworks.get(allocation.framework_id)
            agent = self.cluster.agents.get(allocation.agent_id)
            if framework is None or agent is None or not (framework.is_active and agent.connected):
                self._give_back(allocation.framework_id, allocation)
                continue
            offer = self._issue_offer(ctx, agent, allocation)
            by_framework.setdefault(allocation.framework_id, []).append(offer)

        for framework_id, offers in by_framework.items():
            self._send_to_framework(ctx, framework_id, offers)

        if by_framework:
            self.timers.arm(ctx, "offers", self.outstanding.timeout_us)
            if ctx.sometimes("offers-rescinded-at-once"):
                self.rescind(ctx, [offer.offer_id for offers in by_framework.values() for offer in offers], "timed-out")
                self.schedule_allocation(ctx)

        self.composition.emit("allocated", ctx)

        # No message announces the end of a filter.
        expiry_us = self.scheduling.next_expiry_us()
        if expiry_us is not None:
            self.timers.advance(ctx, "filters", max(MIN_FILTER_WAIT_US, expiry_us - ctx.now_us))

    def _filter_allocations(self, ctx: Context, allocations: list[Allocation]) -> list[Allocation]:
        """Apply the rules that the scheduler core lacks: quarantine, slow hosts, back-off, and principals' limits."""
        if self.cluster.withheld or self.cluster.impaired or self.cluster.pauses.avoided:
            allocations = self._without_withheld(ctx, allocations)
        if self.cluster.speeds.disks.slow:
            allocations = self._put_slow_hosts_last(ctx, allocations)
        if self.backoff:
            allocations = self._limit_backed_off(ctx, allocations)
        if self.cluster.usages:
            allocations, over_limit = self.limits.divide(allocations)
            for allocation in over_limit:
                self._defer(ctx, allocation)
        return allocations

    def _issue_offer(self, ctx: Context, agent: AgentEntry, allocation: Allocation) -> Offer:
        executors = tuple(agent.executors.get(allocation.framework_id, ()))
        shared_volumes = _NOTHING
        if agent.ledger is not None:
            shared_volumes = agent.ledger.shared.for_role(allocation.role)

        ports: Ranges = ()
        info = self.cluster.frameworks[allocation.framework_id].info
        if self.cluster.may_fix_ports(info):
            closed = self.scheduling.state.hosts[agent.agent_id].closed_ports(port_owner(info))
            ports = subtract(agent.unlisted_ports(), closed)[:MAX_FEW]

        return self.outstanding.issue(
            allocation,
            agent.info,
            executors,
            ctx.now_us,
            agent.unavailability,
            shared_volumes,
            unlisted_ports=ports,
            max_time_limit_ms=agent.time_left_ms(ctx.now_us),
        )

    def _mark_whole_host(self, offer: Offer) -> Offer:
        state = self.scheduling.state
        is_whole = state.is_whole_host(state.hosts[offer.agent_id], state.kinds.vector(offer.resources))
        return replace(offer, is_whole_host=is_whole)

    def _mark_volumes(self, offer: Offer) -> Offer:
        agent = self.cluster.agents[offer.agent_id]
        if agent.ledger is None:
            return offer
        return replace(offer, borrowable_volumes=agent.borrowable_volumes(offer.role), is_cordoned=not agent.ready)

    def send_outstanding(self, ctx: Context, framework: FrameworkEntry) -> None:
        """Send the offers that were made while the job was dormant."""
        entries = filter(None, map(self.outstanding.get, self.outstanding.of_framework(framework.framework_id)))
        offers = [entry.offer for entry in entries]
        if offers:
            self._send_to_framework(ctx, framework.framework_id, offers)

    def _send_to_framework(self, ctx: Context, framework_id: FrameworkId, offers: list[Offer]) -> None:
        framework = self.cluster.frameworks[framework_id]
        # No scheduler runs for a dormant job. The offers stay outstanding until `send_outstanding` delivers them.
        if framework.is_dormant:
            self.cluster.wake(framework)
            return

        if framework.demands and framework.demands[0].exclusive:
            offers = [self._mark_whole_host(offer) for offer in offers]
        if self.cluster.has_ledgers:
            offers = [self._mark_volumes(offer) for offer in offers]
        if self.cluster.time_limits.binds(framework):
            offers = [self.cluster.time_limits.mark_offer(framework, offer) for offer in offers]
        contended = self.outstanding.contended_agents(framework_id)
        if contended and not offers[0].assigned:
            contended -= self._unsuitable_on_offer(framework_id, offers[0].role)
            offers[0] = replace(offers[0], contended_agents=max(0, contended))

        per_message = MAX_RESERVED_OFFERS_PER_MESSAGE if self.cluster.has_ledgers else MAX_OFFERS_PER_MESSAGE
        for start in range(0, len(offers), per_message):
            ctx.send(framework.address, scheduler.Offers(tuple(offers[start : start + per_message])))

        self.backoff.offered(framework_id)
        # A job's scheduler is our own program, and its first answer waits for the registry.
        if framework.job is None and not self.backoff.has_answered(framework_id):
            self._first_offers.extend(offer.offer_id for offer in offers)
            self._schedule_first_offer_check(ctx)

    def _unsuitable_on_offer(self, framework_id: FrameworkId, role: Role) -> int:
        """Count agents on offer that the framework's constraints exclude, so that it does not wait for them."""
        state = self.scheduling.state
        job = state.frameworks[framework_id].jobs[role]
        if job.pending is None or not job.pending.conditions:
            return 0

        agents = islice(self.outstanding.agents(), MAX_CHECKED_AGENTS)
        return sum(state.is_excluded(job, agent_id) for agent_id in agents)

    def _without_withheld(self, ctx: Context, allocations: list[Allocation]) -> list[Allocation]:
        """Give back the allocations of agents that fail or refuse their framework's tasks."""
        kept = []
        for allocation in allocations:
            why = self.cluster.why_withheld(allocation.framework_id, allocation.agent_id)
            if not why:
                kept.append(allocation)
                continue
            framework = self.cluster.frameworks.get(allocation.framework_id)
            if framework:
                framework.declined(allocation.agent_id, f"withheld by the master, because {why}")
            self._defer(ctx, allocation)
        return kept

    def _put_slow_hosts_last(self, ctx: Context, allocations: list[Allocation]) -> list[Allocation]:
        """Move the allocations of hosts with a slow disk to the end, and give back those that can wait."""
        is_slow = self.cluster.speeds.has_slow_disk
        kept = [allocation for allocation in allocations if not is_slow(allocation.agent_id)]
        served = {allocation.framework_id for allocation in kept}
        for allocation in allocations:
            if not is_slow(allocation.agent_id):
                continue
            if self._delays_slow_host(ctx, allocation, has_other_host=allocation.framework_id in served):
                self._defer(ctx, allocation)
            else:
                kept.append(allocation)
        return kept

    def _delays_slow_host(self, ctx: Context, allocation: Allocation, *, has_other_host: bool) -> bool:
        """Whether the framework is to try other hosts first. It gets the slow host in the end, since it may need it."""
        framework = self.cluster.frameworks.get(allocation.framework_id)
        if framework is None:
            return False

        # The scheduler core has chosen an exact offer's host as the last. A service is spread to outlive a host.
        job = self.scheduling.state.frameworks[framework.framework_id].jobs[allocation.role]
        if job.preferences.is_service or (job.pending is not None and job.pending.is_exact):
            return False

        if framework.job is not None:  # our own schedulers answer at once, and decline with a filter
            entries = filter(None, map(self.outstanding.get, self.outstanding.of_framework(framework.framework_id)))
            is_slow = self.cluster.speeds.has_slow_disk
            return has_other_host or not all(is_slow(entry.offer.agent_id) for entry in entries)

        if ctx.now_us < framework.slow_offers_us.setdefault(allocation.agent_id, ctx.now_us + SLOW_HOST_DELAY_US):
            return True
        del framework.slow_offers_us[allocation.agent_id]
        return False

    def _limit_backed_off(self, ctx: Context, allocations: list[Allocation]) -> list[Allocation]:
        """Filter the allocations so that a framework in doubt has only one offer at a time, or one gang's."""
        kept: list[Allocation] = []
        served: set[FrameworkId] = set()
        for allocation in allocations:
            framework = self.cluster.frameworks.get(allocation.framework_id)
            if framework is not None and self.backoff.is_backed_off(allocation.framework_id, framework.info.principal):
                # A gang needs all its hosts at once, so it could never use a single offer.
                is_served = allocation.framework_id in served and not framework.wants_gang
                if is_served or self.outstanding.count_of(allocation.framework_id):
                    self._defer(ctx, allocation)
                    continue
                served.add(allocation.framework_id)
            kept.append(allocation)
        return kept

    def _defer(self, ctx: Context, allocation: Allocation) -> None:
        """Give an allocation back instead of offering it, with a filter, or the next run would make it again."""
        self._give_back(allocation.framework_id, allocation, ctx.now_us + WITHHELD_US)
        self.schedule_allocation(ctx)

    @timer("filters")
    def filter_expired(self, ctx: Context, _rest: str) -> None:
        self.schedule_allocation(ctx)

    @timer("offers")
    def expire_offers(self, ctx: Context, _rest: str) -> None:
        """Rescind offers that timed out. Their frameworks are not offered the same resources again at once."""
        due = filter(None, map(self.outstanding.get, self.outstanding.expired(ctx.now_us, DECLINES_PER_TURN)))
        timeout_us = self.outstanding.timeout_us
        expired = [entry.offer.offer_id for entry in due if self._is_unanswered_for(ctx, entry, timeout_us)]
        self._rescind_unanswered(ctx, expired)

        next_us = self.outstanding.next_expiry_us()
        if next_us is not None:
            is_extended = next_us <= ctx.now_us and not expired
            self.timers.arm(ctx, "offers", EXTENDED_CHECK_US if is_extended else max(0, next_us - ctx.now_us))

    def _is_unanswered_for(self, ctx: Context, outstanding: Outstanding, timeout_us: int) -> bool:
        """Whether the offer is this old, and its answer cannot be waiting in this leader's backlog."""
        offered_us = outstanding.expires_us - self.outstanding.timeout_us
        if self.cluster.frameworks[outstanding.framework_id].job is not None:
            return self.lag.has_passed(ctx, offered_us, timeout_us)

        # A client has a queue of its own, and must not hoard offers by keeping the leader busy.
        return self.lag.has_passed(ctx, offered_us, timeout_us, extension_us=timeout_us)

    def _rescind_wanted(self, ctx: Context) -> None:
        """Rescind long-unanswered offers whose resources another framework is waiting for."""
        # A round of checks may take several batches. The next one takes all offers older than BACKOFF_TURN_US.
        self._late = deque(filter(self.outstanding.get, self._late))
        if not self._late:
            due_us = ctx.now_us + self.outstanding.timeout_us - BACKOFF_TURN_US
            self._late = deque(self.outstanding.expired(due_us, len(self.outstanding)))

        wanted = []
        self._claimants = 0
        for _ in range(min(MAX_LATE, len(self._late))):
            if self._claimants >= MAX_CLAIMANTS:
                break
            offer_id = self._late.popleft()
            if self._is_wanted(ctx, offer_id):
                wanted.append(offer_id)
        self._rescind_unanswered(ctx, wanted)

    def _is_wanted(self, ctx: Context, offer_id: OfferId) -> bool:
        """Whether to rescind an offer early: its framework is in doubt, or is late while another one waits."""
        outstanding = self.outstanding.get(offer_id)
        if outstanding is None or outstanding.is_accepted:
            return False
        holder = self.cluster.frameworks[outstanding.framework_id]
        # A job's answer waits for the registry, so on slow disks it would miss every short turn.
        if holder.job is None and self.backoff.is_backed_off(holder.framework_id, holder.info.principal):
            return self._is_unanswered_for(ctx, outstanding, BACKOFF_TURN_US)
        if holder.is_dormant or ctx.now_us < holder.reregistered_us + self.settings.offer_patience_ms * 1_000:
            return False  # the time until its scheduler has the offer does not count
        return any(self._waiting_frameworks(ctx, outstanding, self.settings.offer_patience_ms))

    def _waiting_frameworks(self, ctx: Context, outstanding: Outstanding, patience_ms: int) -> Iterator[FrameworkEntry]:
        """The frameworks without any offer that wait for this offer's resources, once it is `patience_ms` old."""
        if not self._is_unanswered_for(ctx, outstanding, patience_ms * 1_000):
            return

        for other in self.scheduling.claimants(outstanding.offer.agent_id, outstanding.offer.resources):
            self._claimants += 1
            if other in self.cluster.frameworks and not self.outstanding.count_of(other):
                yield self.cluster.frameworks[other]

    @timer("first-offers")
    def check_first_offers(self, ctx: Context, _rest: str) -> None:
        """Rescind early the offers of a framework that has never answered, if another principal waits for them."""
        while self._first_offers:
            outstanding = self.outstanding.get(self._first_offers.popleft())
            if outstanding is None or self.backoff.has_answered(outstanding.framework_id):
                continue

            principal = self.cluster.frameworks[outstanding.framework_id].info.principal
            least_ms = self.settings.first_offer_patience_ms
            most_ms = self.settings.offer_patience_ms
            patience_ms = self.backoff.first_patience_ms(outstanding.framework_id, least_ms, most_ms)
            if patience_ms >= most_ms:
                continue  # the usual rule applies
            if any(
                other.info.principal != principal for other in self._waiting_frameworks(ctx, outstanding, patience_ms)
            ):
                self._pause_new_frameworks(ctx, principal)
            else:
                self._first_offers.append(outstanding.offer.offer_id)
            break  # one walk over the waiting frameworks is enough for a turn
        self._schedule_first_offer_check(ctx)

    def _schedule_first_offer_check(self, ctx: Context) -> None:
        if self._first_offers and len(self._principals) > 1:
            self.timers.arm(ctx, "first-offers", FIRST_OFFERS_CHECK_US)

    def _pause_new_frameworks(self, ctx: Context, principal: Principal) -> None:
        """Rescind and pause the offers of the principal's frameworks that have never answered. This starts no back-off,
        whose turns would be too short for a framework that is only slow."""
        for framework in self.cluster.framework_at.values():
            framework_id = framework.framework_id
            is_own = framework.job is None and framework.info.principal == principal
            if is_own and not self.backoff.has_answered(framework_id):
                held = self.outstanding.of_framework(framework_id)[:DECLINES_PER_TURN]
                self.backoff.pause(framework_id, ctx.now_us, had_offers=bool(held))
                self.scheduling.set_framework_active(framework_id, active=False)
                self.rescind(ctx, held, "timed-out")

        ctx.log("first_offers_not_answered", principal=principal)
        self.schedule_backoff_end(ctx)
        self.schedule_allocation(ctx)

    def _rescind_unanswered(self, ctx: Context, offer_ids: Sequence[OfferId]) -> None:
        """Rescind unanswered offers. Their frameworks back off: they get fewer offers, and later."""
        if not offer_ids:
            return

        silent: dict[Principal, dict[FrameworkId, None]] = {}
        for outstanding in filter(None, map(self.outstanding.get, offer_ids)):
            holder = self.cluster.frameworks[outstanding.framework_id]
            if holder.is_dormant:  # it has not seen the offer, and keeps its place
                self.rescind(ctx, [outstanding.offer.offer_id], "timed-out")
            else:
                silent.setdefault(holder.info.principal, {})[holder.framework_id] = None

        self.rescind(ctx, offer_ids, "timed-out", ctx.now_us + DEFAULT_REFUSE_MS * 1_000)
        for principal, frameworks in silent.items():
            # The back-off also concerns the owner, who could otherwise hoard offers with one framework after another.
            own = [
                framework for framework in self.cluster.framework_at.values() if framework.info.principal == principal
            ]
            own_ids = [framework.framework_id for framework in own]
            for framework_id in frameworks:
                is_job = self.cluster.frameworks[framework_id].job is not None
                self.backoff.lapsed(framework_id, principal, own_ids, ctx.now_us, is_job)

            ctx.log("offers_not_answered", principal=principal, frameworks=len(frameworks))
            for framework in own:
                self.update_eligibility(ctx, framework)
        self.schedule_allocation(ctx)

    def answered(self, ctx: Context, framework: FrameworkEntry, used: bool, refuse_us: int) -> None:
        """Record that the framework launched tasks on an offer or declined it, with or without a filter."""
        changed = self.backoff.answered(framework.framework_id, framework.info.principal)
        if used:
            changed |= self.backoff.used(framework.framework_id)
        elif not refuse_us:  # without a filter the same offer comes straight back, which can keep the leader busy
            changed |= self.backoff.declined(framework.framework_id, ctx.now_us)

        if changed:
            self.update_eligibility(ctx, framework)
            self.schedule_allocation(ctx)

    @handles(Decline, sender=Sender.FRAMEWORK)
    def on_decline(self, ctx: Context, framework: FrameworkEntry, message: Decline) -> None:
        if any(len(size.entries) > MAX_STATED_KINDS or size.error() for size in message.task_sizes[:MAX_STATED_SIZES]):
            text = f"Decline's 'task_sizes' must be valid resources, of at most {MAX_STATED_KINDS} kinds each"
            self.replies.refuse(ctx, framework.address, message, "invalid", text)
            return

        now = message.offer_ids[:DECLINES_PER_TURN]
        later = message.offer_ids[DECLINES_PER_TURN:]
        refuse_us = validation.refuse_us(message.filters)
        if self.release(ctx, framework, now, message):
            self.answered(ctx, framework, used=False, refuse_us=refuse_us)
        if later:
            self.sessions.postpone_rest(ctx, framework, replace(message, offer_ids=later))

    def release(
        self, ctx: Context, framework: FrameworkEntry, offer_ids: Sequence[OfferId], answer: Decline = _PLAIN_DECLINE
    ) -> bool:
        """Release in full those offers that belong to the framework. Returns whether there were any."""
        framework_id = framework.framework_id
        refuse_us = validation.refuse_us(answer.filters)
        sizes = answer.task_sizes[:MAX_STATED_SIZES]
        before = len(self.outstanding)
        for outstanding in map(self.outstanding.get, offer_ids):
            if outstanding is None or outstanding.framework_id != framework_id:
                continue
            offer = outstanding.offer
            self.outstanding.pop(offer.offer_id)
            framework.declined(offer.agent_id, answer.text)

            until_us = 0
            if refuse_us:
                until_us = ctx.now_us + refuse_us
            elif not offer.resources.millicpus():
                until_us = ctx.now_us + LEFTOVER_REFUSE_US
            self._give_back(framework_id, offer, until_us)
            declined = Allocation(framework_id, offer.agent_id, offer.role, offer.resources)
            self.scheduling.declined(
                declined, with_filter=bool(refuse_us), task_sizes=sizes, is_excluded=answer.is_host_excluded
            )
            self.schedule_allocation(ctx)
        return len(self.outstanding) < before

    # -- what a framework asks for in its roles: offers again, none, or certain amounts

    @handles(Revive, sender=Sender.FRAMEWORK)
    def on_revive(self, ctx: Context, framework: FrameworkEntry, message: Revive) -> None:
        message = replace(message, roles=tuple(own_role(role, framework.info) for role in message.roles))
        problem = validation.roles_error(message.roles, framework.info)
        if problem:
            self.replies.refuse(ctx, framework.address, message, "invalid", problem)
            return

        revived = frozenset(message.roles or framework.info.roles)
        framework.suppressed = tuple(role for role in framework.suppressed if role not in revived)
        self.cluster.changes.note(("framework", framework.framework_id))
        self.scheduling.revive(framework.framework_id, message.roles)
        if self.backoff.returned(framework.framework_id, ctx.now_us):
            self.update_eligibility(ctx, framework)

        self.schedule_allocation(ctx)
        self.schedule_preemption(ctx)
        self._confirm(ctx, framework.address, message)

    @handles(Suppress, sender=Sender.FRAMEWORK)
    def on_suppress(self, ctx: Context, framework: FrameworkEntry, message: Suppress) -> None:
        message = replace(message, roles=tuple(own_role(role, framework.info) for role in message.roles))
        problem = validation.roles_error(message.roles, framework.info)
        if problem:
            self.replies.refuse(ctx, framework.address, message, "invalid", problem)
            return

        roles = message.roles or framework.info.roles
        framework.suppressed = tuple(dict.fromkeys((*framework.suppressed, *roles)))
        self.cluster.changes.note(("framework", framework.framework_id))
        self.scheduling.suppress(framework.framework_id, message.roles)
        if framework.framework_id not in self.cluster.services:  # a service has yet to say what capacity it keeps
            self.stop_awaiting(ctx, framework)
        self.schedule_allocation(ctx)
        self._confirm(ctx, framework.address, message)

    @handles(RequestDemand, sender=Sender.FRAMEWORK)
    def on_request_demand(self, ctx: Context, framework: FrameworkEntry, message: RequestDemand) -> None:
        demands = tuple(replace(demand, role=own_role(demand.role, framework.info)) for demand in message.demands)
        problem = validation.demands_error(demands, framework.info) or constraints_error(demands)
        if problem:
            self.replies.refuse(ctx, framework.address, message, "invalid", problem)
            return

        if framework.framework_id in self.cluster.services:
            self.composition.emit("kept_capacity_declared", ctx, framework, message.kept_rooms)
            if message.identities != framework.identities:
                framework.identities = message.identities
                self.composition.emit("identities_declared", ctx, framework)
        problem = self.set_demand(ctx, framework, demands)
        if problem:
            self.replies.refuse(ctx, framework.address, message, "full", problem)
        else:
            self._confirm(ctx, framework.address, message)

    def set_demand(self, ctx: Context, framework: FrameworkEntry, demands: tuple[Demand, ...]) -> str | None:
        """Replace the framework's demands with valid ones. If its team has no space, it has none; returns why."""
        problem = reserve_demand_space(self.cluster, framework, demands)
        demands = () if problem else demands  # outdated demands could keep all offers from it
        limits = self.cluster.time_limits
        verdicts = limits.judge_demands(framework.framework_id, demands) if limits.binds(framework) else ()
        framework.time_verdicts = earlier_verdicts(framework, demands) if POSTPONED in verdicts else verdicts
        framework.demands = demands
        if framework.job is None:
            self.cluster.changes.note(("framework", framework.framework_id))

        self.scheduling.set_demand(framework.framework_id, limited_demands(framework))
        self.stop_awaiting(ctx, framework)
        self.schedule_preemption(ctx)
        self.schedule_allocation(ctx)
        return problem

    def apply_time_limits(self, ctx: Context) -> None:
        """Judge all demands again if the time limits have changed, or the hosts of their partitions."""
        limits = self.cluster.time_limits
        if not limits.take_change():
            return

        judged: dict[tuple[Demand, ...], tuple[TimeVerdict, ...]] = {}  # most waiting jobs are alike
        for framework in self.cluster.frameworks.values():
            demands = framework.demands if limits.binds(framework) else ()
            if demands not in judged:
                judged[demands] = limits.judge_demands(framework.framework_id, demands)

            verdicts = judged[demands]
            if verdicts == framework.time_verdicts or POSTPONED in verdicts:
                continue

            before = tuple(limited_demands(framework))
            framework.time_verdicts = verdicts
            if framework.is_active and tuple(limited_demands(framework)) != before:
                self.scheduling.set_demand(framework.framework_id, limited_demands(framework))
                self.schedule_allocation(ctx)
        self.schedule_preemption(ctx)

    def _confirm(self, ctx: Context, sender: Address, message: Revive | Suppress | RequestDemand) -> None:
        if message.operation_id:
            ctx.send(sender, OperationResult(message.operation_id, ok=True))


def constraints_error(demands: Sequence[Demand]) -> str | None:
    """Why the constraints of these demands are invalid, or None."""
    texts = dict.fromkeys(text for demand in demands for text in demand.constraints)
    if len(texts) > MAX_DEMAND_CONSTRAINTS:
        return f"Demands have {len(texts)} different constraints; at most {MAX_DEMAND_CONSTRAINTS} are accepted"

    try:
        for text in texts:
            parse_constraint(text)
    except InvalidInput as error:
        return f"Demand's 'constraints' are invalid: {error}"
    return None
