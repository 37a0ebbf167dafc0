"""The scheduler core's state: all hosts, all jobs in their roles, and their allocations.

core.py updates the state, offers/run.py allocates from it, and self_check.py checks its redundant data.
"""

import enum
from collections import Counter
from collections.abc import Container, Hashable, Iterable, Iterator, Mapping
from contextlib import ExitStack
from operator import add, sub
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.constraints import Constraint
from mesos_actor.actors.master_parts.scheduling.allocation import Assigned
from mesos_actor.actors.master_parts.scheduling.facts import HostFacts, Occupant
from mesos_actor.actors.master_parts.scheduling.fit import Misfit, fit
from mesos_actor.actors.master_parts.scheduling.free_capacity import ALL_SLOTS, FreeCapacity
from mesos_actor.actors.master_parts.scheduling.guests import GatheringBook
from mesos_actor.actors.master_parts.scheduling.host import Bundle, Claim, Host
from mesos_actor.actors.master_parts.scheduling.kept_capacity import KeptCapacity
from mesos_actor.actors.master_parts.scheduling.matching import MatchingHosts
from mesos_actor.actors.master_parts.scheduling.plans import PlannedStart
from mesos_actor.actors.master_parts.scheduling.queue.demand import Preferences
from mesos_actor.actors.master_parts.scheduling.queue.filters import FilterBook
from mesos_actor.actors.master_parts.scheduling.queue.nodes import FrameworkState, QueueEntry, Waiting
from mesos_actor.actors.master_parts.scheduling.queue.quota_book import UNLIMITED, QuotaAccount, QuotaBook
from mesos_actor.actors.master_parts.scheduling.queue.role_tree import MILLIONTHS, RoleTree
from mesos_actor.actors.master_parts.scheduling.quota_rules import ESSENTIAL, idle_charges, is_useless, within_quota
from mesos_actor.actors.master_parts.scheduling.readings import HostReadings
from mesos_actor.actors.master_parts.scheduling.request import HostSpec, Peers, ResourceRequest
from mesos_actor.actors.master_parts.scheduling.vectors import Kinds, Vector, contains
from mesos_actor.protocol.ids import AgentId, FrameworkId, Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.details import REVOCABLE

MIN_ALLOCATABLE_MILLICPUS = 10
"""The least cpus that are enough for an offer, in thousandths (Mesos: --min_allocatable_resources, cpus:0.01)."""
MIN_ALLOCATABLE_MEM_MILLI = 32_000
"""The least memory that is enough for an offer, in thousandths of a MB (Mesos: the same flag, mem:32)."""
AGING_US = 10_000_000
"""The interval at which the effects of time alone are applied: decay, and jobs becoming overdue."""


class Withheld(enum.StrEnum):
    """The reasons why a job may be offered nothing of a host, whether or not a task would fit. The values are `why`'s
    reasons.
    """

    OUTAGE = "outage"
    EVERY_HOST = "every-host"
    TOO_SMALL = "too-small"
    EXCLUSIVE = "exclusive"
    CLAIMED = "claimed"
    QUOTA = "quota"
    REFUSED = "refused"
    FILTERED = "filtered"


class SchedulingState:
    """The scheduler core's tables of hosts, jobs and allocations. Code outside this package may read them, and changes
    them only through `SchedulerCore`.
    """

    def __init__(self) -> None:
        self.kinds = Kinds()
        self.tree = RoleTree(self.kinds)
        self.filters = FilterBook()
        self.hosts: dict[AgentId, Host] = {}
        self.frameworks: dict[FrameworkId, FrameworkState] = {}
        self.open: dict[Host, None] = {}
        """Active agents with something allocatable."""
        self.dirty: dict[Host, None] = {}
        """Agents that changed since the last run."""
        self.given_ports: dict[str, dict[str, ranges.Ranges]] = {}
        """Owner -> a host's IP address -> its part of `Host.given_ports`. An address can outlive its agent."""
        self.asking: dict[QueueEntry, None] = {}
        """The jobs that have begun to ask for more since the last run. That can help no other job."""
        self.all_dirty = False
        """Whether a change may affect all agents."""
        self.waiting: dict[QueueEntry, Waiting] = {}
        """Competing jobs with declared demand."""
        self.equals = Counter[Waiting]()
        """How many waiting jobs of one queue have the same needs and the same priority."""
        self.signatures = Counter[str]()
        self.priorities = Counter[int]()
        """How many of `waiting` have each signature, and each priority."""
        self.undeclared: dict[QueueEntry, None] = {}
        """The competing jobs without declared demand."""
        self.totals: Vector = self.kinds.zero
        """Total resources of all agents, active or not."""
        self.growth = 0
        """Counts the times that the offerable resources of any agent grew."""
        self.quotas: dict[Role, Quota] = {}
        self.book: QuotaBook | None = None
        """The quota accounts; None while no role has a quota."""
        self.claims: dict[Host, Claim] = {}
        self.opened: dict[AgentId, None] = {}
        """The agents that were added or activated, until the master has looked at them."""
        self.kept_for: dict[AgentId, Container[FrameworkId]] = {}
        """The agents that are offered only to these services, or to nobody (sharing/startup_gate.py)."""
        self.borrowers: dict[FrameworkId, None] = {}
        """The known frameworks that take revocable resources."""
        self.prioritized: set[FrameworkId] = set()
        """The known frameworks with a priority other than 0."""
        self.surpluses: dict[QueueEntry, Vector] = {}
        """What each elastic job would give back for guarantees, as of the last `count_elastic_work`."""
        self.preemptible: dict[FrameworkId, None] = {}
        """The known frameworks whose tasks may yield for fair share."""
        self.workers: dict[FrameworkId, dict[FrameworkId, None]] = {}
        """For each driver, the known frameworks that name it."""
        self.matching = MatchingHosts(self._list_conditions)
        self.facts = HostFacts()
        self.readings = HostReadings()
        self.kept = KeptCapacity(self.hosts, self.claims, self.tree, self.kinds, self.mark_changed)
        self.gatherings = GatheringBook(self.tree, self.mark_changed)
        self.replacing: dict[QueueEntry, None] = {}
        """The waiting services that lack the replacement of an instance, longest waiting first."""
        self.usage = self.tree.usage
        self.now_us = 0
        """The time of the present or last run."""
        self.wake_us: int | None = None
        """When a batch run may find something that time alone has made possible."""
        self.plans: dict[QueueEntry, PlannedStart] = {}
        """The planned starts, as they were when a run last needed them."""
        self.passed_over: set[str] = set()
        """The signatures of the searches that have failed since a batch run last reached the end of their queue."""
        self.replan_us: dict[QueueEntry, int] = {}
        """Until when the result of costly planning stands."""
        self.firm: dict[QueueEntry, None] = {}
        """The jobs for which capacity has been kept, oldest first."""
        self.inherited_firm: set[FrameworkId] = set()
        """The last leader's jobs with a firm plan that have not declared their demand yet."""
        self.overdue: dict[QueueEntry, None] = {}
        """The jobs that go first because they have waited for `overdue_after_us`, longest first."""
        self.overdue_after_us = 0
        """The wait after which a job is overdue; 0: never."""
        self.overdue_lead = 0
        """How much more has lately started as overdue than by fair share, in millionths of the cluster."""
        self._arrivals: list[QueueEntry] = []
        """The jobs that have begun to wait since the last run. Only a run is told the time."""
        self._aged_us = 0
        self._is_stale = False
        """`totals` differ from those that the tree is ordered by."""

    def _list_conditions(self) -> Iterator[Constraint]:
        for job in self.tree.jobs():
            if job.pending is not None:
                yield from job.pending.conditions

    # -- questions

    def is_allocatable(self, vector: Vector) -> bool:
        """Whether `vector` is large enough for an offer."""
        if vector[0] >= MIN_ALLOCATABLE_MILLICPUS or vector[1] >= MIN_ALLOCATABLE_MEM_MILLI:
            return True
        return bool(self.kinds.lent) and any(vector[resource_index] for resource_index in self.kinds.lent)

    def may_compete(self, job: QueueEntry) -> bool:
        """Whether `job` is eligible for offers."""
        state = self.frameworks[job.framework_id]
        if job.pending is None and (job.preferences.is_queued or job.preferences.is_service):
            return False
        if job.preferences.driver and not job.has_driver:
            return False
        if job.preferences.always_declares and not state.has_declared:
            return False
        return (
            state.is_active
            and job.role in state.roles
            and job.role not in state.suppressed
            and not (job.pending is not None and job.pending.is_met)
        )

    def is_guest(self, job: QueueEntry) -> bool:
        """Whether the job takes offers, and has never said what it waits for (gathering.py)."""
        state = self.frameworks[job.framework_id]
        preferences = job.preferences
        if state.has_declared or preferences.always_declares or preferences.is_queued or preferences.is_service:
            return False
        return job.role in state.roles and job.role not in state.suppressed

    def passes_cordon(self, job: QueueEntry, host: Host) -> bool:
        """Whether the job waits with tasks that may start on this inactive host, because they borrow a volume."""
        borrows = job.pending is not None and job.pending.borrows_volumes
        return borrows and job.role in self.facts.roles_past_cordon(host.agent_id)

    def may_keep_capacity(self, job: QueueEntry) -> bool:
        """Whether capacity may be kept for the job. Workers end with their driver, and get their capacity together with
        its next attempt.
        """
        has_role = job.role in self.frameworks[job.framework_id].roles
        return has_role and (job.has_driver or not job.preferences.driver)

    def priority_of(self, job: QueueEntry) -> int:
        return job.preferences.priority

    def preemptible_jobs(self) -> Iterator[QueueEntry]:
        for framework in self.preemptible:
            yield from self.frameworks[framework].jobs.values()

    def preferred(self) -> Iterator[QueueEntry]:
        """Yield the waiting jobs that go first whatever their share."""
        return (job for job in self.firm | self.overdue if job in self.waiting)

    def search_signature(self, job: QueueEntry) -> str:
        """The signature of a waiting job, or its own name if a search for it tells nothing about others."""
        pending = job.pending
        assert pending is not None
        is_partly_met = (pending.is_gang or len(pending.demands) > 1) and not pending.is_untouched
        has_claim = any(claim.job is job for claim in self.claims.values())
        has_peers = any(
            request.relations and (job.holds or request.demand.absent_peers) for request in pending.requests
        )
        if job.filters or is_partly_met or has_claim or has_peers or self.facts.avoided_hosts(job):
            return _own_signature(job)
        return self.waiting[job].signature

    def priority_group(self, job: QueueEntry) -> Hashable:
        """The jobs among which priorities count: those of a role if its use is restricted, and otherwise those of
        one principal in a role. So nobody gains against another team by choosing a high priority."""
        if job.role != "*" and self.facts.are_roles_teams():
            return job.role
        return job.role, job.preferences.principal

    def outranks(self, job: QueueEntry, other: QueueEntry) -> bool:
        """Whether `job` has a higher priority than `other`, in the same priority group."""
        is_higher = self.priority_of(job) > self.priority_of(other)
        return is_higher and self.priority_group(job) == self.priority_group(other)

    def priority_ranges(self) -> PriorityRanges:
        """The priorities of each group as they are now. This visits every job, unless there are no priorities."""
        lowest: dict[Hashable, int] = {}
        highest: dict[Hashable, int] = {}
        for job in self.tree.jobs() if self.prioritized else ():
            group = self.priority_group(job)
            priority = self.priority_of(job)
            if job.holds:
                lowest[group] = min(priority, lowest.get(group, priority))
            if job in self.waiting:
                highest[group] = max(priority, highest.get(group, priority))
        return PriorityRanges(self, lowest, highest)

    def is_useful(self, job: QueueEntry, vector: Vector) -> bool:
        """Whether `vector` is large enough for an offer, and for a task of the job's declared demand."""
        return self.is_allocatable(vector) and (job.pending is None or job.pending.is_large_enough(vector))

    def is_useful_part(self, job: QueueEntry, part: Bundle, whole: Bundle) -> bool:
        """Like `is_useful`, for what is left of `whole` beside the capacity that is kept for somebody else."""
        _, vector = part
        _, whole_vector = whole
        if job.pending is not None and job.pending.is_exclusive and vector[:2] != whole_vector[:2]:
            return False
        return self.is_useful(job, vector) and not is_useless(
            part, (index for index in ESSENTIAL if whole_vector[index])
        )

    def would_take(self, job: QueueEntry, agent: AgentId, bundle: Bundle) -> bool:
        """Whether `job` would be offered these resources of the agent if they were free."""
        resources, vector = bundle
        if job.pending is not None and not job.pending.is_large_enough(vector):
            return False
        return not self.is_excluded(job, agent) and not job.has_declined(agent, resources)

    def is_excluded(self, job: QueueEntry, agent: AgentId) -> bool:
        """Whether the agent meets the constraints of none of the job's demands."""
        host = self.hosts.get(agent)
        if job.pending is None or host is None:
            return False

        results = (fit(request, host.spec, host.capacity(job)) for request in job.pending.requests)
        return all(result.reason in (Misfit.CONSTRAINT, Misfit.EPHEMERAL) for result in results)

    def peer_tasks(self, job: QueueEntry, request: ResourceRequest) -> Iterator[tuple[Host, Occupant]]:
        """Yield the job's tasks that the request's relations count, running or absent, each with its host."""
        if _may_have_peers(job, request.demand):
            for agent, task in self.facts.peers(job, request.demand):
                if agent in self.hosts:
                    yield self.hosts[agent], task

    def peers_away(self, request: ResourceRequest) -> list[HostSpec]:
        """Return the host of each absent peer whose agent is not registered, which `peer_tasks` leaves out."""
        away = (agent for agent in request.demand.absent_peers if agent not in self.hosts)
        return list(filter(None, map(self.facts.spec_of_absent, away)))

    def count_peers(self, job: QueueEntry, request: ResourceRequest) -> Peers | None:
        """Return where the job's tasks run that the request's relations count; None if the request has no relations."""
        if not request.relations:
            return None
        peers = Peers(request, self.peers_away(request))
        for host, _ in self.peer_tasks(job, request):
            peers.add(host.spec)
        return peers

    def free_capacity_in(self, job: QueueEntry, host: Host, bundle: Bundle) -> FreeCapacity:
        """Return the capacity that an offer of `bundle` would be for the job's declared tasks."""
        resources, vector = bundle
        pending = job.pending
        assert pending is not None

        slots = ALL_SLOTS - 1
        if self.facts.has_exclusive_task(host.agent_id):
            slots = 0
        elif any(demand.exclusive for demand in pending.demands) and self._is_vacant(host, vector):
            slots = ALL_SLOTS
        if not pending.has_ports:
            return FreeCapacity(vector, slots=slots)

        free_ports = resources.ranges("ports")
        taken_ports = ranges.subtract(host.spec.ports, free_ports)
        taken_ports = ranges.union(taken_ports, self.facts.unlisted_ports_in_use(host.agent_id))
        taken_ports = ranges.union(taken_ports, host.closed_ports(job.preferences.port_owner))
        for holder, keeping in self.kept.on(host.agent_id).items():
            if holder is not job:
                taken_ports = ranges.union(taken_ports, keeping.unlisted_ports(host))
        claim = self.claims.get(host)
        if claim is not None and claim.job is not job:
            taken_ports = ranges.union(taken_ports, claim.load.ports)
        return FreeCapacity(vector, taken_ports, ranges.size(free_ports), slots)

    def _is_vacant(self, host: Host, vector: Vector) -> bool:
        has_tenants = not all(holder.preferences.is_on_every_host for holder in host.taken)
        return not has_tenants and self.is_whole_host(host, vector)

    def is_whole_host(self, host: Host, vector: Vector) -> bool:
        """Whether `vector` has all cpus and memory that the instances of services with `every_host` leave of the
        host."""
        for holder in host.taken:
            if holder.preferences.is_on_every_host:
                instances = self.facts.used(holder, host.agent_id) + self.kept.held(holder, host.agent_id)
                vector = tuple(map(add, vector, self.kinds.vector(instances)))
        return contains(vector[:2], host.total_vector)

    def free_capacity(self, job: QueueEntry) -> list[int]:
        """How much more of each unreserved kind the quotas allow `job`."""
        if job.account is None:
            return [UNLIMITED] * len(self.totals)
        return job.account.free_capacity(self.kinds.zero, borrows=job.borrows_guarantees)

    def has_no_capacity(self, job: QueueEntry) -> bool:
        """Whether `free_capacity` keeps all unreserved resources from the job, or so much that none of its tasks
        fits."""
        if job.account is None or REVOCABLE in job.scopes:
            return False
        capacity = self.free_capacity(job)
        if job.pending is not None and not job.pending.is_large_enough(tuple(capacity)):
            return True
        return not all(capacity[resource_index] for resource_index in ESSENTIAL)

    def offer_for(self, job: QueueEntry, host: Host, account: QuotaAccount | None = None) -> Bundle | Withheld:
        """Return all that `job` may be offered of the host now, or why that is nothing.

        `account` replaces the job's own, while the parts of a gang are tried out.
        """
        if self.kept_for and self.is_kept_from(job, host):
            return Withheld.EVERY_HOST if self.kept_for[host.agent_id] else Withheld.OUTAGE
        if host.agent_id in self.facts.avoided_hosts(job):
            return Withheld.REFUSED

        whole = bundle = host.offerable(job)
        if not self.is_useful(job, whole[1]):
            return Withheld.TOO_SMALL
        if self._is_shut_out(job, host):
            return Withheld.EXCLUSIVE
        claim = self.claims.get(host)
        if claim is not None and claim.job is not job:
            bundle = claim.beside(host, whole, self.kinds)
            if not self.is_useful_part(job, bundle, whole):
                return Withheld.CLAIMED

        account = account or job.account
        if account is not None and self.book is not None:
            cut = self._cut_to_quota(job, account, bundle)
            if cut is not bundle:
                self.book.is_holding_back = True
                if cut is None or not self.is_useful(job, cut[1]):
                    return Withheld.QUOTA
                bundle = cut

        resources, _ = bundle
        # The size of a cut offer changes without the host's version, so the filters' memory is of no use for it.
        if bundle is not whole:
            return Withheld.FILTERED if job.has_declined(host.agent_id, resources) else bundle
        for offer_filter in job.filters.get(host.agent_id, ()):
            if offer_filter.blocks(resources, host.version):
                return Withheld.FILTERED
        return bundle

    def _cut_to_quota(self, job: QueueEntry, account: QuotaAccount, bundle: Bundle) -> Bundle | None:
        """Cut an offer to what the quotas allow the job beside the claims of others.

        Elastic work fills its role's own guarantee before it borrows another. So it may not borrow while a preemption
        counts on that guarantee.
        """
        if not self.claims:
            return within_quota(account, bundle, self.kinds, borrows=job.borrows_guarantees)

        borrows = job.borrows_guarantees and not self._claims_on_guarantee(job)
        with ExitStack() as charges:
            for claimed_account, vector in self.claimed_quota(job).items():
                claimed_account.charge(vector)
                charges.callback(claimed_account.charge, vector, -1)
            return within_quota(account, bundle, self.kinds, borrows=borrows)

    def claimed_quota(self, job: QueueEntry) -> dict[QuotaAccount, Vector]:
        """Return what the job must leave free in each account for the claims of others. Otherwise it could take the
        quota that the first victims have freed, and the preemption would be repeated for ever.

        A claim counts as far as its host is free, since its victims still consume the rest. Some count whole: see
        `_outranking_claims` and `_claims_on_guarantee`. A higher priority passes a claim.
        """
        on_guarantee = self._claims_on_guarantee(job) if job.borrows_guarantees else []
        whole = {*on_guarantee, *self._outranking_claims(job)}

        claimed: dict[QuotaAccount, Vector] = {}
        for host, claim in self.claims.items():
            account = claim.job.account
            if claim.job is job or account is None:
                continue
            if claim in whole:
                vector = claim.load.vector
            elif host in self.open and not (claim.job.borrows_guarantees or self.outranks(job, claim.job)):
                free = host.free_vector if host.is_plain else host.unreserved_vector()
                vector = tuple(map(min, claim.load.vector, free))
            else:
                continue
            claimed[account] = tuple(map(add, claimed[account], vector)) if account in claimed else vector
        return claimed

    def _outranking_claims(self, job: QueueEntry) -> list[Claim]:
        """The claims of higher priorities whose whole quota the job must leave free: all for a replacement, which goes
        before the queue and its plans, and else those of preemptions with victims on a host where they claim nothing.
        """
        if not (self.prioritized or job in self.replacing):
            return []

        claims = list(self.claims.values())
        if job not in self.replacing:
            short_of_quota = {claim.job for claim in claims if not (claim.is_used or any(claim.load.vector))}
            claims = [claim for claim in claims if claim.job in short_of_quota]
        return [claim for claim in claims if self.outranks(claim.job, job)]

    def _claims_on_guarantee(self, job: QueueEntry) -> list[Claim]:
        """The unused claims of the jobs that share a guarantee with this one, and cannot borrow instead."""
        assert job.account is not None
        guaranteed = {account for account in job.account.chain if account.guaranteed}
        firm = (claim for claim in self.claims.values() if not (claim.is_used or claim.job.borrows_guarantees))
        return [claim for claim in firm if claim.job.account and not guaranteed.isdisjoint(claim.job.account.chain)]

    def is_kept_from(self, job: QueueEntry, host: Host) -> bool:
        """Whether the agent waits for the instances of other frameworks."""
        return host.agent_id in self.kept_for and job.framework_id not in self.kept_for[host.agent_id]

    def _is_shut_out(self, job: QueueEntry, host: Host) -> bool:
        """Whether an exclusive task has the host, or is about to. For declared tasks, `fit` sees a running one."""
        if job.pending is None and self.facts.has_exclusive_task(host.agent_id):
            return not job.preferences.is_on_every_host
        if REVOCABLE not in job.scopes or host.free_vector[0]:
            return False
        demands = (holder.pending for holder in host.taken if holder.pending is not None)
        return any(pending.is_exclusive and host.agent_id in pending.offered_counts for pending in demands)

    # -- time

    def advance(self, now_us: int) -> None:
        """Bring the order up to date for a run at this time."""
        self.now_us = now_us
        for job in self._arrivals:
            job.waits_since_us = now_us
        self._arrivals.clear()

        self.refresh()
        if abs(now_us - self._aged_us) >= AGING_US or self.usage.is_restored:
            self._aged_us = now_us
            self.usage.is_restored = False
            self.usage.prune(now_us)
            self.tree.mark_all_users()
            self._find_overdue()
        self.tree.record_use(now_us)

    def _find_overdue(self) -> None:
        """Find the overdue jobs. Of a user's queue, only the next job can be overdue.

        A long queue is soon old as a whole, and must not shut out everybody. So once overdue jobs are a whole cluster
        ahead, they take turns with fair share. Until their turn, a wait counts only from the last start in its queue.
        """
        is_ahead = self.overdue_lead >= MILLIONTHS
        since_us = {}
        for user in self.tree.users() if self.overdue_after_us and self.waiting else ():
            for _, _, _, node in user.order:
                if isinstance(node, QueueEntry) and node in self.waiting:
                    since_us[node] = node.waits_since_us
            head = user.queue.head()
            if head is not None:
                since_us[head] = max(head.waits_since_us, user.queue.advanced_us if is_ahead else 0)

        late = [job for job in since_us if self.now_us - since_us[job] >= self.overdue_after_us]
        self.overdue = dict.fromkeys(sorted(late, key=since_us.__getitem__))

    def count_turn(self, vectors: Iterable[Vector], *, is_overdue: bool) -> None:
        """Count the offers of one turn for `overdue_lead`."""
        if not (is_overdue or self.overdue_lead):
            return

        share = self.tree.share_of(tuple(map(sum, zip(*vectors, strict=True))))
        lead_before = self.overdue_lead
        self.overdue_lead = lead_before + share if is_overdue else max(0, lead_before - share)
        if is_overdue or self.overdue_lead < MILLIONTHS <= lead_before:
            self._aged_us = 0  # the next run looks for overdue jobs again

    def wake_at(self, time_us: int) -> None:
        """Ask for a batch run at this time at the latest."""
        if self.wake_us is None or time_us < self.wake_us:
            self.wake_us = time_us

    def inherit_position(self, job: QueueEntry) -> None:
        """Let a waiting job go first if it did so under the last leader."""
        if job.framework_id in self.inherited_firm:
            self.inherited_firm.remove(job.framework_id)
            self.firm[job] = None

    def forget_plan(self, job: QueueEntry) -> None:
        """Keep no more capacity for the job."""
        self.plans.pop(job, None)
        self.replan_us.pop(job, None)
        self.firm.pop(job, None)

    def end_wait(self, job: QueueEntry) -> None:
        """Record that the job has had its turn, and needs a new one for whatever else it wants."""
        self.forget_plan(job)
        self.overdue.pop(job, None)
        job.is_unplaceable = False
        job.waits_since_us = self.now_us
        if job is job.user.queue.head():
            job.user.queue.advanced_us = self.now_us

    # -- rules that the master sets

    def set_quotas(self, quotas: Mapping[Role, Quota], is_paused: bool = False) -> None:
        """Replace all quotas. With `is_paused`, roles get nothing more of a resource for which they have a limit."""
        self.quotas = dict(quotas)
        self.tree.guaranteed = {role for role, quota in quotas.items() if quota.guarantees}
        self.rebuild_quota_book(is_paused)
        self.update_share_roles(self.tree.jobs())

    def update_share_roles(self, jobs: Iterable[QueueEntry]) -> None:
        """Move those of the jobs whose share role has changed with the weights, the guarantees or the access table."""
        for job in [job for job in jobs if "/" in job.role]:
            share_role = self._share_role(job.role, job.preferences.principal)
            if share_role != job.user.role.path:
                self.tree.set_preferences(job, job.preferences, share_role)
                self.update_job(job)

    def _share_role(self, role: Role, principal: str) -> str:
        return self.tree.share_role_of(role, self.facts.granting_role(principal, role))

    def set_revocable(self, agent: AgentId, revocable: Resources) -> None:
        """Set what an agent can lend, including what is lent already. An unknown agent is ignored."""
        if (host := self.hosts.get(agent)) is not None:
            total = host.total - host.revocable + revocable
            host.revocable = revocable
            self.resize(host, total)

    def set_preferences(self, framework: FrameworkId, preferences: Preferences) -> None:
        """Replace the preferences of a known framework."""
        known = self.frameworks[framework]
        if preferences.min_tasks != known.preferences.min_tasks and any(job.holds for job in known.jobs.values()):
            self.readings.clear()

        self.prioritized.discard(framework)
        self.borrowers.pop(framework, None)
        self.preemptible.pop(framework, None)
        if preferences.min_tasks is not None:
            self.preemptible[framework] = None
        if preferences.priority:
            self.prioritized.add(framework)
        if preferences.takes_revocable:
            self.borrowers[framework] = None

        self.forget_driver(framework)
        if preferences.driver:
            self.workers.setdefault(preferences.driver, {})[framework] = None

        known.preferences = preferences
        for job in known.jobs.values():
            self._apply_preferences(job, preferences)
        self.update_jobs(known)

    def forget_driver(self, framework: FrameworkId) -> None:
        driver = self.frameworks[framework].preferences.driver
        if driver in self.workers:
            self.workers[driver].pop(framework, None)
            if not self.workers[driver]:
                del self.workers[driver]

    def _apply_preferences(self, job: QueueEntry, preferences: Preferences) -> None:
        if preferences.takes_revocable != job.preferences.takes_revocable:
            job.scopes ^= {REVOCABLE}
            self.filters.drop_job(job)
        if preferences != job.preferences:
            job.is_elastic = preferences.min_tasks == 0
            job.borrows_guarantees = False
            self.tree.set_preferences(job, preferences, self._share_role(job.role, preferences.principal))
            if self.book is not None and job.account is not None:  # the job may have another owner now
                job.account.charge_user(job.amounts, -1)
                job.account = self.book.account_of_user(job.role, preferences.principal)
                job.account.charge_user(job.amounts)
            if job.pending is not None:
                job.pending.use_preferences(preferences)
            if job.holds:
                self.readings.clear()

    # -- jobs

    def job(self, framework: FrameworkId, role: Role) -> QueueEntry:
        """Get or create the job of a framework in a role."""
        state = self.frameworks.get(framework)
        if state is None:
            state = self.frameworks[framework] = FrameworkState()
        job = state.jobs.get(role)
        if job is None:
            job = state.jobs[role] = self.tree.add_job(framework, role)
            job.account = None if self.book is None else self.book.account_of_user(role, "")
            self._apply_preferences(job, state.preferences)
        return job

    def update_job(self, job: QueueEntry) -> None:
        """Let `job` compete if it is eligible. Remove it if it is no longer needed and holds no resources."""
        state = self.frameworks.get(job.framework_id)
        if state is None or state.jobs.get(job.role) is not job:
            return
        if job.role not in state.roles:
            job.pending = None
            self.filters.drop_job(job)
        if job in self.gatherings.guests and not self.is_guest(job):
            self.gatherings.forget_guest(job, self.now_us)
        if self.kept and not self.may_keep_capacity(job):
            self.kept.replace(job, ())
        if not self.may_compete(job):
            self.tree.leave(job)
        elif job.sort_key is None:
            self.tree.enter(job)
            self.asking[job] = None

        self._count_waiting(job)
        if job.sort_key is not None and job.pending is None:
            self.undeclared[job] = None
        else:
            self.undeclared.pop(job, None)
        if job.pending is None or job.role in state.suppressed:
            self.forget_plan(job)
            job.spreads_until_us = 0
            job.refused_hosts.clear()
            job.searched_hosts.clear()
        if job.preferences.is_service:
            self._note_replacements(job)

        if job.role not in state.roles and not job.holds:
            self.tree.remove_job(job)
            del state.jobs[job.role]
            if not state.is_known and not state.jobs:
                del self.frameworks[job.framework_id]

    def _note_replacements(self, job: QueueEntry) -> None:
        if job in self.waiting and job.pending is not None and any(job.pending.replacement_counts):
            self.replacing[job] = None
        else:
            self.replacing.pop(job, None)

    def _count_waiting(self, job: QueueEntry) -> None:
        before = self.waiting.get(job)
        after = None
        if job.sort_key is not None and job.pending is not None:
            after = Waiting(_own_signature(job), job.preferences.priority, queue=None)
            if job.preferences.is_queued:
                after = Waiting(job.signature_of(job.pending), job.preferences.priority, job.user.queue)
        if after == before:
            return

        if before is None:
            self._arrivals.append(job)
            self.inherit_position(job)
        else:
            self._count(before, -1)
            self.replan_us.pop(job, None)
            self.plans.pop(job, None)

        if after is None:
            del self.waiting[job]
        else:
            self._count(after, 1)
            self.waiting[job] = after

    def _count(self, waiting: Waiting, change: int) -> None:
        _add_count(self.equals, waiting, change)
        _add_count(self.signatures, waiting.signature, change)
        _add_count(self.priorities, waiting.priority, change)
        if waiting.queue is not None:
            _add_count(waiting.queue.signatures, waiting.signature, change)

    def update_jobs(self, state: FrameworkState) -> None:
        for job in list(state.jobs.values()):
            self.update_job(job)

    # -- agents

    def mark_changed(self, host: Host) -> None:
        """Mark `host` as changed: it may have more free resources, or none."""
        if host.active and self.is_allocatable(host.free_vector):
            self.open[host] = None
            self.dirty[host] = None
            self.growth += 1
        else:
            self.open.pop(host, None)
        if self.book is not None:
            self.count_idle(host)
            self.all_dirty |= self.book.is_holding_back  # what was returned here may be offered on any agent

    def count_idle(self, host: Host) -> None:
        """Update the quota consumption on `host` that no framework holds."""
        if self.book is not None:
            self.book.set_idle(host.agent_id, idle_charges(self.book, host, self.kinds))

    def rebuild_quota_book(self, is_paused: bool) -> None:
        """Count all consumption again, after the quotas or the kinds have changed."""
        self.replan_us.clear()
        self.readings.clear()
        self.book = book = QuotaBook(self.quotas, self.kinds, is_paused) if self.quotas else None
        for job in self.tree.jobs():
            job.account = None if book is None else book.account_of_user(job.role, job.preferences.principal)
            if job in self.waiting:
                self._count_waiting(job)
            if job.account is not None:
                job.account.charge(job.amounts)
        if book is not None:
            book.set_totals(self.totals)
            for host in self.hosts.values():
                self.count_idle(host)
        self.all_dirty = True

    def resize(self, host: Host, total: Resources) -> None:
        """Change an agent's total resources."""
        self.learn(total)
        self.kept.release_host(host.agent_id)
        before = host.total_vector
        host.resize(total)
        self.add_total(tuple(map(sub, host.total_vector, before)))
        self.mark_changed(host)
        self.kept.fill(host.agent_id)

    def add_total(self, vector: Vector) -> None:
        self.totals = tuple(map(add, self.totals, vector))
        self._is_stale = self._is_stale or not self.kinds.lent or self._shared_totals() != self.tree.totals
        if self.book is not None:
            self.book.set_totals(self.totals)

    def learn(self, resources: Resources) -> None:
        """Rebuild all vectors if `resources` contain new scalar kinds."""
        if not self.kinds.learn(resources):
            return
        self.plans.clear()
        self.replan_us.clear()
        self.readings.clear()
        self.gatherings = GatheringBook(self.tree, self.mark_changed)
        more = self.kinds.zero[len(self.totals) :]
        self.totals = self.kinds.zero
        self.tree.reset_amounts()
        for host in self.hosts.values():
            host.remeasure()
            self.add_total(host.total_vector)
            for job, (_, vector) in host.taken.items():
                self.tree.charge(job, vector)
        for claim in self.claims.values():
            claim.load = replace(claim.load, vector=claim.load.vector + more)
        if self.book is not None:
            self.rebuild_quota_book(self.book.is_paused)

    def _shared_totals(self) -> Vector:
        """The totals for shares. Revocable resources are measured against the regular total, which is steady."""
        lent = self.kinds.lent
        return (
            tuple(self.totals[lent.get(resource_index, resource_index)] for resource_index in range(len(self.totals)))
            if lent
            else self.totals
        )

    def refresh(self) -> None:
        """Sort the tree by the current totals."""
        if self._is_stale:
            self._is_stale = False
            self.tree.refresh(self._shared_totals())

    # -- offers and answers

    def grant(self, host: Host, job: QueueEntry, bundle: Bundle, counts: list[int] | None = None) -> Assigned:
        """Allocate `bundle`, which must be free, to `job` for an offer. `counts` are the tasks that it is cut to.
        Returns those, as the offer is to name them."""
        resources, vector = bundle
        book = self.book
        account = job.account
        host.allocate(job, resources, vector)
        if book is None or account is None or host.is_plain or (roles := resources.roles()) == {"*"}:
            self.tree.charge(job, vector, 1)
        elif roles == {job.role} and book.hand_over(host.agent_id, account, vector):
            self.tree.move(job, vector, 1)
        else:
            self.tree.charge(job, vector, 1)
            self.count_idle(host)
            # An ancestor's reservation fills a guarantee, so less must be kept free for it.
            self.all_dirty |= book.is_holding_back and not roles <= {"*", REVOCABLE, job.role}
        if not self.is_allocatable(host.free_vector):
            self.open.pop(host, None)
        for plan in self.plans.values():
            if plan.is_outlasted_by(job, self.now_us):
                plan.deduct(job, host, vector)
        if job.pending is None:
            return ()

        assigned = job.pending.assignment(counts) if counts else ()
        if assigned:
            job.assigned.setdefault(host.agent_id, Counter()).update(dict(assigned))
        self.end_wait(job)
        job.pending.cover(host.agent_id, vector, counts)
        self.update_job(job)
        return assigned

    def answered(self, job: QueueEntry, agent: AgentId, assigned: Assigned, *, is_used: bool = False) -> None:
        """Record that the job's offer on `agent` for the `assigned` tasks was returned or accepted. If the job does not
        name its demands, all of its offers there stop counting against them."""
        if assigned and (left := job.assigned.pop(agent, Counter()) - Counter(dict(assigned))):
            job.assigned[agent] = left
        if job.pending is not None and job.pending.is_assigned:
            job.pending.answered(agent, assigned, is_used=is_used)
        elif job.pending is not None:
            job.pending.uncover(agent)


def _may_have_peers(job: QueueEntry, demand: Demand) -> bool:
    return bool(demand.group and (job.holds or demand.absent_peers))


def _own_signature(job: QueueEntry) -> str:
    return f"{job.framework_id} {job.role}"


def _add_count[K](counts: Counter[K], key: K, change: int) -> None:
    counts[key] += change
    if not counts[key]:
        del counts[key]


class PriorityRanges(NamedTuple):
    """A table of two priorities for each priority group: the lowest that holds resources, and the highest
    that waits.
    """

    state: SchedulingState
    lowest: dict[Hashable, int]
    highest: dict[Hashable, int]

    def outranks_a_holder(self, job: QueueEntry) -> bool:
        """Whether a job of lower priority in its group holds resources."""
        priority = self.state.priority_of(job)
        return priority > self.lowest.get(self.state.priority_group(job), priority)

    def is_outranked(self, job: QueueEntry) -> bool:
        """Whether a job of higher priority in its group waits."""
        priority = self.state.priority_of(job)
        return priority < self.highest.get(self.state.priority_group(job), priority)
