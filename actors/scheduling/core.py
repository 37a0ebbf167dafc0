"""The built-in allocator: incremental, hierarchical dominant-resource fairness.

It follows Mesos (src/master/allocator/mesos/hierarchical.cpp), with four differences.
Freed resources are offered at once, not at the next batch. Users have shares, and past use counts. A framework may
declare its demand: it then gets offers that fit, and cannot starve. Unanswered offers can be limited.

This module has the interface, the reasons for `why` and the self-check. The state is in state.py, an allocation run
in run.py, the ordering in role_tree.py.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice
from operator import add, sub

from ...protocol.errors import InternalError
from ...protocol.ids import AgentId, FrameworkId, Role, id_number
from ...protocol.messages.values import Demand
from ...protocol.resources.bundle import Attributes, Resources
from ...protocol.resources.bundle import total as sum_of
from .elastic import count_elastic_work
from .host import Host
from .offers import run
from .offers.allocation import Allocation, Refusal
from .offers.backfill import beside, binds
from .queue.demand import WORK_PER_BATCH, PendingDemand, Suitability
from .queue.nodes import FrameworkState, Group, QueueEntry, RoleNode
from .queue.quota_book import QuotaBook
from .queue.role_tree import RoleTree
from .quota_rules import idle_charges, quota_text
from .state import SchedulingState
from .vectors import Vector, contains

DECLINED_US = 600 * 1_000_000
"""No start is planned on a declined agent for this long after the filter, or it would be emptied again and again."""
MAX_EXPLAINED = 10
"""Of the demands for which a host has room, those whose constraints `why` checks."""
_GENERAL = ("inactive-framework", "suppressed")
"""The reasons that are given even for an agent that a constraint excludes."""


def _subtrees(nodes: Iterable[RoleNode | None]) -> Iterator[str]:
    for node in filter(None, nodes):
        yield node.path
        yield from _subtrees(node.children.values())


def _why(
    state: SchedulingState, framework: FrameworkState, job: QueueEntry, host: Host, now_us: int
) -> tuple[str, str]:
    """Return (reason, text), checking the most general cause first."""
    if not framework.is_active:
        return "inactive-framework", "its scheduler is not connected, or has to wait for its next offer"
    if job.role in framework.suppressed:
        return "suppressed", f"its scheduler suppressed offers for the role '{job.role}'"
    if not host.active:
        return "inactive-agent", "the host is not connected"
    if job.pending is not None and job.pending.is_met:
        return "demand", "the job has been given all that it asked for"
    if framework.is_full:
        return "hoarding", "its unanswered offers hold as much of the cluster as they may"
    if not any(host.free_vector):
        return "taken", f"nothing is free: {_holders(host)}"
    bundle = host.offerable(job)
    if not any(bundle[1]):
        roles = ", ".join(sorted(host.free.roles()))
        return "reserved", f"what is free ({host.free}) is reserved for {roles}"
    if not state.is_allocatable(bundle[1]):
        return "too-small", f"what is free ({bundle[0]}) is too little for any task"
    if job.pending is not None and not job.pending.fits(bundle[1]):
        return "too-small", "too little is free for any of its waiting tasks"
    return _why_not_offered(state, job, host, now_us)


_OBSTACLE_TEXTS = {
    "too-small": "an exclusive task needs the whole host",
    "maintenance": "it could still run when the host's maintenance begins; a shorter time limit may help",
    "outlasts": "the host ends before the task's time limit; a shorter time limit may help",
    "hoarding": "with this agent its unanswered offers would hold more of the cluster than they may",
}


def _why_not_offered(state: SchedulingState, job: QueueEntry, host: Host, now_us: int) -> tuple[str, str]:
    """Return (reason, text) for a host that has room for the job."""
    bundle = host.offerable(job)
    if job.pending is not None and len(job.pending.demands) > 1:
        fitting = (demand for demand, shape, _ in job.pending.missing() if contains(bundle[1], shape))
        unmet = [state.suitability.unmet(demand, host.agent_id) or "" for demand in islice(fitting, MAX_EXPLAINED)]
        if unmet and all(unmet):
            return "constraint", unmet[0]

    obstacle = state.offer_for(job, host)
    if obstacle == "quota" and state.book is not None and job.account is not None:
        pending = bundle[1] if job.pending is None else job.pending.smallest()
        return "quota", quota_text(state.book, job.account, pending)
    if obstacle == "every-host":
        return "every-host", "the host has just opened, and the services with every_host start first"
    if obstacle == "claimed":
        return "claimed", f"what is free is kept for a waiting task in role '{state.claims[host].job.role}'"
    if isinstance(obstacle, str) and obstacle in _OBSTACLE_TEXTS:
        return obstacle, _OBSTACLE_TEXTS[obstacle]
    if host.agent_id in job.filters and (obstacle == "filtered" or (job.pending and job.pending.is_exact)):
        filters = job.filters[host.agent_id]
        until_us = max(
            [offer_filter.until_us for offer_filter in filters if offer_filter.blocks(bundle[0], host.version)]
            or [offer_filter.until_us for offer_filter in filters]  # the offer was cut, to a quota or to its tasks
        )
        if until_us > now_us:
            return (
                "filtered",
                f"the job turned this host down, and is asked again in {(until_us - now_us) / 1_000_000:.1f} s",
            )
    for plan in state.plans.values():
        if binds(plan, job, now_us):
            part = beside(state, plan, job, host, bundle, state.kinds.zero)
            if not state.is_useful_part(job, host, part, bundle):
                return "planned", "what is free is kept for a job ahead of it; a shorter time limit may help"
    if job.pending is not None and job.pending.is_gang:
        return "gang", "a part of its gang fits here; nothing starts until all of it fits somewhere"
    return "share", "it has room; jobs ahead of it in the queue go first"


def _holders(host: Host) -> str:
    names = sorted(f"{job.framework_id} ({job.role})" for job in host.taken)
    if not names:
        return "the host has nothing to give"
    more = f" and {len(names) - 3} more" if len(names) > 3 else ""
    return f"held by {', '.join(names[:3])}{more}"


# -- cross-references


def check_state(state: SchedulingState) -> None:
    """Raises AssertionError if redundant state is inconsistent."""
    zero = state.kinds.zero
    totals = zero
    held: dict[QueueEntry, tuple[Vector, int]] = dict.fromkeys(state.tree.jobs(), (zero, 0))
    for agent_id, host in state.hosts.items():
        assert host.agent_id == agent_id
        _check_host(state, host)
        totals = tuple(map(add, totals, host.total_vector))
        for job, (_, vector) in host.taken.items():
            amounts, count = held[job]
            held[job] = (tuple(map(add, amounts, vector)), count + 1)
    assert totals == state.totals, f"totals are {totals}, kept {state.totals}"
    assert all(host.agent_id in state.hosts for host in [*state.open, *state.dirty])
    for job, (amounts, count) in held.items():
        assert amounts == job.amounts, f"{job.name} holds {amounts}, kept {job.amounts}"
        assert count == job.holds, f"{job.name} holds something on {count} agents, kept {job.holds}"
    _check_frameworks(state)
    state.filters.check(state.tree.jobs())
    _check_roles(state.tree, zero)
    if state.book is not None:
        _check_book(state, state.book)


def _check_book(state: SchedulingState, book: QuotaBook) -> None:
    fresh = QuotaBook(state.quotas, state.kinds, book.is_paused)
    fresh.set_totals(state.totals)
    for job in state.tree.jobs():
        assert job.account is book.account_of(job.role)
        fresh.account_of(job.role).charge(job.amounts)
    for host in state.hosts.values():
        fresh.set_idle(host.agent_id, idle_charges(fresh, host, state.kinds))
    for role in ("", *book.accounts):
        kept, true = (
            [
                (meter.consumed, meter.headroom, meter.limit - meter.reclaimable)
                for meter in quota_book.account_of(role).meters
            ]
            for quota_book in (book, fresh)
        )
        assert kept == true, f"the consumption, headroom and limits of '{role}' are {true}, kept {kept}"


def _check_host(state: SchedulingState, host: Host) -> None:
    vector = state.kinds.vector
    name = host.agent_id
    for resources, amounts in [(host.free, host.free_vector), (host.total, host.total_vector)]:
        assert amounts == vector(resources), f"{name}: {resources} is kept as {amounts}"
    assert min(host.free_vector, default=0) >= 0
    taken = sum_of(resources for resources, _ in host.taken.values())
    if not host.is_short:
        assert sum_of([taken, host.free]) == host.total, f"{name}: {taken} and {host.free} are not {host.total}"
        for resources, amounts in host.taken.values():
            assert amounts == vector(resources), f"{name}: {resources} is kept as {amounts}"
    assert host.total.contains(host.free)
    should_be_open = host.active and state.is_allocatable(host.free_vector)
    assert (host in state.open) == should_be_open, f"{name}: open is {not should_be_open}"


def _check_frameworks(state: SchedulingState) -> None:
    jobs = set(state.tree.jobs())
    for name, framework in state.frameworks.items():
        assert framework.is_known or framework.jobs, f"{name} is unknown and holds nothing"
        assert framework.is_known or not framework.is_active
        assert framework.roles <= framework.jobs.keys()
        outstanding = state.kinds.zero
        for role, job in framework.jobs.items():
            jobs.remove(job)
            assert (job.framework_id, job.role) == (name, role)
            assert role in framework.roles or job.holds, f"{name} is in {role} for nothing"
            assert (job.sort_key is not None) == state.may_compete(job), f"{name} in {role}: competes wrongly"
            is_waiting = job.sort_key is not None and job.pending is not None
            assert (job in state.waiting) == is_waiting
            assert (job in state.undeclared) == (job.sort_key is not None and not is_waiting)
            for vector in job.unanswered.values():
                outstanding = tuple(map(add, outstanding, vector))
        assert outstanding == framework.outstanding, f"{name} has {outstanding} in offers, kept {framework.outstanding}"
    assert not jobs, "jobs of frameworks that do not exist"
    assert state.signatures == Counter(waiting.signature for waiting in state.waiting.values())
    assert state.plans.keys() <= state.waiting.keys()


def _check_roles(tree: RoleTree, zero: Vector) -> None:
    _check_order(tree, tree.root)
    for path, role in tree.roles.items():
        assert role.path == path
        assert role.jobs or role.children, f"the role {path} stands for nobody"
        assert (role.own is role) == (not role.children)
        own = zero
        for job in role.jobs.values():
            assert job.user is role.users[job.preferences.principal]
            own = tuple(map(add, own, job.amounts))
        of_users = zero
        for user in role.users.values():
            assert user.parent is role.own
            of_users = tuple(map(add, of_users, user.amounts))
            _check_order(tree, user)
            _check_order(tree, user.queue)
        assert own == of_users
        assert own == role.own.amounts if role.children else True
        amounts = own
        for child in role.children.values():
            assert child.parent is role
            amounts = tuple(map(add, amounts, child.amounts))
        assert amounts == role.amounts, f"the role {path} holds {amounts}, kept {role.amounts}"
        _check_order(tree, role)
        if role.children:
            _check_order(tree, role.own)


def _check_order(tree: RoleTree, group: Group) -> None:
    assert group.order == sorted(group.order), f"{group.name} is out of order"
    for entry in group.order:
        node = entry[3]
        assert node.sort_key is entry and node.parent is group
        assert entry == tree.sort_key_of(node), (
            f"{node.name} stands at {entry[:3]}, should at {tree.sort_key_of(node)[:3]}"
        )
    assert group.parent is None or (group.sort_key is not None) == bool(group.order)
    if isinstance(group, RoleNode):
        assert group.path.rpartition("/")[2] == group.name


class SchedulerCore:
    """See `Allocator`. `max_outstanding_share_permille` limits the dominant share of the cluster that one framework's
    unanswered offers may hold (its first offer may be larger); 1,000 means no limit."""

    def __init__(self, max_outstanding_share_permille: int = 1_000) -> None:
        self.state = SchedulingState(max_outstanding_share_permille)

    # -- frameworks

    def add_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None:
        state = self.state.frameworks.get(framework)
        if state is None:
            state = self.state.frameworks[framework] = FrameworkState(self.state.kinds.zero)
        state.is_known = state.is_active = True
        self.update_framework(framework, roles, suppressed)

    def update_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None:
        state = self.state.frameworks.get(framework)
        if state is not None and state.is_known:
            state.roles = frozenset(roles)
            state.suppressed = set(suppressed)
            for role in sorted(state.roles):
                self.state.job(framework, role)
            self.state.update_jobs(state)

    def remove_framework(self, framework: FrameworkId) -> None:
        state = self.state.frameworks.get(framework)
        if state is not None and state.is_known:
            state.is_known = state.is_active = False
            state.roles = frozenset()
            self.state.borrowers.pop(framework, None)
            self.state.preemptible.pop(framework, None)
            self.state.forget_driver(framework)
            self.state.prioritized.discard(framework)
            self.state.update_jobs(state)
            if not state.jobs:
                self.state.frameworks.pop(framework, None)

    def set_framework_active(self, framework: FrameworkId, active: bool) -> None:
        state = self.state.frameworks.get(framework)
        if state is None or not state.is_known:
            return
        state.is_active = active
        for job in state.jobs.values():
            if not active:  # a returning scheduler may want what it declined (Mesos: deactivateFramework)
                self.state.filters.drop_job(job)
            self.state.update_job(job)

    def revive(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        for job in self._jobs_in(framework, roles):
            self.state.frameworks[framework].suppressed.discard(job.role)
            self.state.filters.drop_job(job)
            self.state.all_dirty = True
            self.state.update_job(job)

    def suppress(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        for job in self._jobs_in(framework, roles):
            self.state.frameworks[framework].suppressed.add(job.role)
            self.state.update_job(job)

    def set_demand(self, framework: FrameworkId, demands: Sequence[Demand]) -> None:
        """Replace the framework's demand in all roles. In roles that are not listed, it gets any offer again."""
        by_role: dict[Role, list[Demand]] = {}
        for demand in demands:
            by_role.setdefault(demand.role, []).append(demand)
        for job in self._jobs_in(framework, ()):
            self.state.frameworks[framework].has_declared = True
            pending = PendingDemand(by_role.get(job.role, ()), self.state.kinds, job.preferences.principal)
            if job.pending is not None and job.pending.signature == pending.signature:
                # The framework has not answered these offers, so it still counts their tasks as waiting.
                for agent, counts in job.pending.offered_counts.items():
                    pending.cover(agent, pending.size_of(counts), counts)
            if pending.demands and pending.is_exact and job.pending is not None:
                # Its offers never grow, so none would get past the filters from its former demand.
                for agent in job.pending.answered_with_filter:
                    self.state.filters.drop_agent([job], agent)
            job.pending = pending if pending.demands else None
            self.state.all_dirty = True
            self.state.update_job(job)

    # -- agents

    def add_agent(
        self,
        agent: AgentId,
        total: Resources,
        attributes: Attributes,
        used: Mapping[tuple[FrameworkId, Role], Resources],
    ) -> None:
        self.remove_agent(agent)
        self.state.learn(total)
        host = self.state.hosts[agent] = Host(agent, total, attributes, self.state.kinds)
        self.state.add_total(host.total_vector)
        self.state.opened[agent] = None
        for (framework, role), resources in used.items():
            if resources:
                job = self.state.job(framework, role)
                self.state.tree.charge(job, host.use(job, resources))
        self.state.mark_changed(host)

    def update_agent(self, agent: AgentId, total: Resources, attributes: Attributes) -> None:
        host = self.state.hosts.get(agent)
        if host is None:
            return
        self.state.resize(host, total + host.revocable, attributes)
        self.state.filters.drop_agent(self.state.tree.jobs(), agent)

    def add_used(self, agent: AgentId, framework: FrameworkId, role: Role, resources: Resources) -> None:
        host = self.state.hosts.get(agent)
        if host is not None and resources:
            job = self.state.job(framework, role)
            self.state.tree.charge(job, host.use(job, resources))
            self.state.mark_changed(host)

    def remove_agent(self, agent: AgentId) -> None:
        host = self.state.hosts.pop(agent, None)
        if host is None:
            return
        self.state.open.pop(host, None)
        self.state.opened.pop(agent, None)
        self.state.dirty.pop(host, None)
        self.state.claims.pop(host, None)
        if self.state.book is not None:
            self.state.book.set_idle(agent, ())
            self.state.all_dirty = True  # its tasks no longer count towards limits
        self.state.filters.drop_agent(self.state.tree.jobs(), agent)
        self.state.add_total(tuple(map(sub, self.state.kinds.zero, host.total_vector)))
        released = host.release()
        for job, (_, vector) in released.items():
            self.state.tree.discharge(job, vector)
        for job in released:
            self.state.answered(job, agent, None)
            self.state.update_job(job)

    def set_agent_active(self, agent: AgentId, active: bool) -> None:
        host = self.state.hosts.get(agent)
        if host is not None:
            if active and not host.active:
                self.state.opened[agent] = None
            host.active = active
            self.state.mark_changed(host)

    # -- what comes back

    def recover(
        self,
        framework: FrameworkId,
        agent: AgentId,
        role: Role,
        resources: Resources,
        refuse_until_us: int = 0,
    ) -> None:
        """See `Allocator`. Raises InternalError if the resources were not allocated: an accounting mismatch."""
        host = self.state.hosts.get(agent)
        if host is None or not resources:
            return
        state = self.state.frameworks.get(framework)
        job = state.jobs.get(role) if state is not None else None
        if state is None or job is None:
            raise InternalError(f"{framework} gives back {resources} of {agent} in {role}, where it holds nothing")
        vector = host.give_back(job, resources)
        self.state.tree.discharge(job, vector)
        if refuse_until_us > 0 and job.pending is not None:
            job.pending.answered_with_filter[agent] = None
            if agent in job.pending.offered_counts:
                job.pending.declined_until_us[agent] = refuse_until_us + DECLINED_US
        self.state.answered(job, agent, vector)
        if refuse_until_us > 0 and role in state.roles:
            self.state.filters.add(job, agent, resources, refuse_until_us)
        self.state.mark_changed(host)
        self.state.update_job(job)

    def accepted(self, framework: FrameworkId, agent: AgentId, role: Role, resources: Resources) -> None:
        """See `Allocator`."""
        state = self.state.frameworks.get(framework)
        job = state.jobs.get(role) if state is not None else None
        if job is None or agent not in self.state.hosts:
            return
        vector = self.state.kinds.vector(resources)
        job.has_run = True
        if job.pending is not None:
            job.pending.launched(agent, vector)
            job.accepts += 1
            claim = self.state.claims.get(self.state.hosts[agent]) if self.state.claims else None
            if claim is not None and claim.job is job:
                claim.vector = tuple(max(0, kept - used) for kept, used in zip(claim.vector, vector, strict=True))
        self.state.answered(job, agent, vector)
        self.state.update_job(job)

    def steer_away(self, framework: FrameworkId, role: Role, agent: AgentId, until_us: int) -> None:
        """Offer a waiting job other hosts than this one for a while, if there are other hosts and other jobs."""
        state = self.state
        job = state.frameworks[framework].jobs.get(role)
        if job is not None and job.pending is not None and len(state.hosts) > 1 and len(state.waiting) > 1:
            state.filters.add(job, agent, state.hosts[agent].total, until_us)

    # -- policy

    def set_weight(self, role: Role, weight_milli: int) -> None:
        if weight_milli <= 0:
            raise InternalError(f"the weight of {role} is {weight_milli} thousandths; the master admits none below 1")
        self.state.tree.set_weight(role, weight_milli)

    # -- decisions

    def allocate(self, now_us: int, rng: random.Random) -> list[Allocation]:
        if self.state.wake_us is not None and now_us >= self.state.wake_us:
            return self.allocate_all(now_us, rng)
        return self._allocate(now_us, rng, run.WORK_PER_EVENT)

    def _allocate(self, now_us: int, rng: random.Random, budget: int) -> list[Allocation]:
        state = self.state
        state.advance(now_us)
        for agent in state.filters.expire(now_us):
            state.dirty[state.hosts[agent]] = None
        if state.all_dirty:
            candidates = list(state.open)
            if state.book is not None:
                state.book.is_holding_back = False
        else:
            candidates = [host for host in state.dirty if host in state.open]
        state.dirty = {}
        state.all_dirty = False
        if candidates:
            count_elastic_work(state)
        offers = run.run(state, candidates, rng, budget) if candidates else []
        while offers and state.all_dirty and state.book is not None:  # the offers made room for others
            state.all_dirty = False
            offers += run.run(state, list(state.open), rng, budget)
        if offers:
            state.tree.record_use(now_us)
        return offers

    def allocate_all(self, now_us: int, rng: random.Random) -> list[Allocation]:
        self.state.all_dirty = True
        self.state.wake_us = None
        self.state.suitability.renew(WORK_PER_BATCH)
        return self._allocate(now_us, rng, run.WORK_PER_BATCH)

    def next_expiry_us(self) -> int | None:
        """When `allocate` should be called without an event, as for the end of a filter; None: never."""
        times_us = (self.state.filters.next_expiry_us(), self.state.wake_us)
        return min((time_us for time_us in times_us if time_us is not None), default=None)

    def claimants(self, agent: AgentId, resources: Resources) -> Iterator[FrameworkId]:
        """The frameworks that would be offered these resources if they were free, in allocation order. This method is
        optional for an allocator: without it, no offer is rescinded before its timeout."""
        state = self.state
        state.refresh()
        bundle = resources, state.kinds.vector(resources)
        yield from (job.framework_id for job in state.tree.walk() if state.would_take(job, agent, bundle))

    def shares(self, top_roles: tuple[str, ...] | None = None) -> list[tuple[Role, FrameworkId | None, int]]:
        """See `Allocator`. The shares are unweighted, so that they can be compared with the weights."""
        self.state.refresh()
        tree = self.state.tree
        found = list[tuple[Role, FrameworkId | None, int]]()
        for path in sorted(tree.roles if top_roles is None else _subtrees(map(tree.roles.get, top_roles))):
            node = tree.roles[path]
            role = Role(path)
            found.append((role, None, tree.share_of(node.amounts)))
            found += [(role, name, tree.share_of(node.jobs[name].amounts)) for name in sorted(node.jobs)]
        return found

    def role_shares(self, top_roles: tuple[str, ...] | None = None) -> dict[Role, int]:
        """Return the roles' part of `shares`, without visiting any framework."""
        self.state.refresh()
        tree = self.state.tree
        paths = tree.roles if top_roles is None else _subtrees(map(tree.roles.get, top_roles))
        return {Role(path): tree.share_of(tree.roles[path].amounts) for path in sorted(paths)}

    def filter_counts(self) -> dict[Role, int]:
        """The number of active offer filters in each role that has frameworks. Optional for an allocator."""
        counts: dict[Role, int] = {}
        for framework in self.state.frameworks.values():
            for role, job in framework.jobs.items():
                counts[role] = counts.get(role, 0) + sum(map(len, job.filters.values()))
        return counts

    def explain(self, framework: FrameworkId, now_us: int) -> list[Refusal]:
        state = self.state
        jobs = self._jobs_in(framework, ())
        state.refresh()
        refusals = []
        ranges = state.priority_ranges()
        suitability = Suitability(state.suitability.unmet)
        for host in state.hosts.values():
            for job in jobs:
                reason, text = _why(state, state.frameworks[framework], job, host, now_us)
                if reason not in _GENERAL and (unmet := suitability.exclusion(job.pending, host.agent_id)):
                    reason = "constraint"
                    text = unmet
                if job.preferences.driver and not job.has_driver:
                    reason = "gang"
                    text = f"it starts together with job {id_number(job.preferences.driver)}"
                if reason == "share" and ranges.is_outranked(job):
                    reason = "priority"
                    text = "it has room; higher priorities in its role go first"
                refusals.append(Refusal(host.agent_id, job.role, reason, text))
        return refusals

    def check(self) -> None:
        """Raises AssertionError if redundant state is inconsistent. Slow; for tests and the master's self-check."""
        self.state.refresh()
        check_state(self.state)

    def _jobs_in(self, framework: FrameworkId, roles: Sequence[Role]) -> list[QueueEntry]:
        """The jobs of a known framework for those of its current roles that are in `roles`; empty means all."""
        state = self.state.frameworks.get(framework)
        if state is None:
            return []
        return [state.jobs[role] for role in sorted(state.roles.intersection(roles) if roles else state.roles)]
