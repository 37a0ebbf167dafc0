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
from . import run
from .agent_pool import AgentPool
from .backfill import beside, binds
from .demand import WORK_PER_BATCH, Suitability, Wanted
from .elastic import count_elastic_work
from .interface import Allocation, Allocator, Refusal
from .nodes import FrameworkState, Group, RoleMember, RoleNode
from .quota_book import QuotaBook
from .quota_rules import idle_charges, quota_text
from .role_tree import RoleTree
from .state import AllocatorState, state_of
from .vectors import Vector, contains

DECLINED_US = 600 * 1_000_000
"""No start is planned on a declined agent for this long after the filter, or it would be emptied again and again."""
MAX_EXPLAINED = 10
"""Of the demands for which a host has room, those whose constraints `why` checks."""
_GENERAL = ("inactive-framework", "suppressed")
"""The reasons that are given even for an agent that a constraint excludes."""


def role_shares(allocator: Allocator, top_roles: tuple[str, ...] | None = None) -> dict[Role, int]:
    """Return the roles' part of `Allocator.shares`. With the built-in allocator, this visits no framework."""
    state = state_of(allocator)
    if state is None:
        return {role: share for role, framework, share in allocator.shares(top_roles) if framework is None}

    state.refresh()
    tree = state.tree
    paths = tree.roles if top_roles is None else _subtrees(map(tree.roles.get, top_roles))
    return {Role(path): tree.share_of(tree.roles[path].amounts) for path in sorted(paths)}


def _subtrees(nodes: Iterable[RoleNode | None]) -> Iterator[str]:
    for node in filter(None, nodes):
        yield node.path
        yield from _subtrees(node.children.values())


def _why(
    state: AllocatorState, framework: FrameworkState, client: RoleMember, pool: AgentPool, now_us: int
) -> tuple[str, str]:
    """Return (reason, text), checking the most general cause first."""
    if not framework.is_active:
        return "inactive-framework", "its scheduler is not connected, or has to wait for its next offer"
    if client.role in framework.suppressed:
        return "suppressed", f"its scheduler suppressed offers for the role '{client.role}'"
    if not pool.active:
        return "inactive-agent", "the host is not connected"
    if client.wanted is not None and client.wanted.is_met:
        return "demand", "the job has been given all that it asked for"
    if framework.is_full:
        return "hoarding", "its unanswered offers hold as much of the cluster as they may"
    if not any(pool.free_vector):
        return "taken", f"nothing is free: {_holders(pool)}"
    bundle = pool.offerable(client)
    if not any(bundle[1]):
        roles = ", ".join(sorted(pool.free.roles()))
        return "reserved", f"what is free ({pool.free}) is reserved for {roles}"
    if not state.is_allocatable(bundle[1]):
        return "too-small", f"what is free ({bundle[0]}) is too little for any task"
    if client.wanted is not None and not client.wanted.fits(bundle[1]):
        return "too-small", "too little is free for any of its waiting tasks"
    return _why_not_offered(state, client, pool, now_us)


_OBSTACLE_TEXTS = {
    "too-small": "an exclusive task needs the whole host",
    "maintenance": "it could still run when the host's maintenance begins; a shorter time limit may help",
    "outlasts": "the host ends before the task's time limit; a shorter time limit may help",
    "hoarding": "with this agent its unanswered offers would hold more of the cluster than they may",
}


def _why_not_offered(state: AllocatorState, client: RoleMember, pool: AgentPool, now_us: int) -> tuple[str, str]:
    """Return (reason, text) for a host that has room for the client."""
    bundle = pool.offerable(client)
    if client.wanted is not None and len(client.wanted.demands) > 1:
        fitting = (demand for demand, shape, _ in client.wanted.missing() if contains(bundle[1], shape))
        unmet = [state.suitability.unmet(demand, pool.agent_id) or "" for demand in islice(fitting, MAX_EXPLAINED)]
        if unmet and all(unmet):
            return "constraint", unmet[0]

    obstacle = state.offer_for(client, pool)
    if obstacle == "quota" and state.book is not None and client.account is not None:
        wanted = bundle[1] if client.wanted is None else client.wanted.smallest()
        return "quota", quota_text(state.book, client.account, wanted)
    if obstacle == "every-host":
        return "every-host", "the host has just opened, and the services with every_host start first"
    if obstacle == "claimed":
        return "claimed", f"what is free is kept for a waiting task in role '{state.claims[pool].client.role}'"
    if isinstance(obstacle, str) and obstacle in _OBSTACLE_TEXTS:
        return obstacle, _OBSTACLE_TEXTS[obstacle]
    if pool.agent_id in client.filters and (obstacle == "filtered" or (client.wanted and client.wanted.is_exact)):
        filters = client.filters[pool.agent_id]
        until_us = max(
            [offer_filter.until_us for offer_filter in filters if offer_filter.blocks(bundle[0], pool.version)]
            or [offer_filter.until_us for offer_filter in filters]  # the offer was cut, to a quota or to its tasks
        )
        if until_us > now_us:
            return (
                "filtered",
                f"the job turned this host down, and is asked again in {(until_us - now_us) / 1_000_000:.1f} s",
            )
    for plan in state.plans.values():
        if binds(plan, client, now_us):
            part = beside(state, plan, client, pool, bundle, state.kinds.zero)
            if not state.is_useful_part(client, pool, part, bundle):
                return "planned", "what is free is kept for a job ahead of it; a shorter time limit may help"
    if client.wanted is not None and client.wanted.is_gang:
        return "gang", "a part of its gang fits here; nothing starts until all of it fits somewhere"
    return "share", "it has room; jobs ahead of it in the queue go first"


def _holders(pool: AgentPool) -> str:
    names = sorted(f"{client.framework_id} ({client.role})" for client in pool.taken)
    if not names:
        return "the host has nothing to give"
    more = f" and {len(names) - 3} more" if len(names) > 3 else ""
    return f"held by {', '.join(names[:3])}{more}"


# -- cross-references


def check_state(state: AllocatorState) -> None:
    """Raises AssertionError if redundant state is inconsistent."""
    zero = state.kinds.zero
    totals = zero
    held: dict[RoleMember, tuple[Vector, int]] = dict.fromkeys(state.tree.clients(), (zero, 0))
    for agent_id, pool in state.agents.items():
        assert pool.agent_id == agent_id
        _check_pool(state, pool)
        totals = tuple(map(add, totals, pool.total_vector))
        for client, (_, vector) in pool.taken.items():
            amounts, count = held[client]
            held[client] = (tuple(map(add, amounts, vector)), count + 1)
    assert totals == state.totals, f"totals are {totals}, kept {state.totals}"
    assert all(pool.agent_id in state.agents for pool in [*state.open, *state.dirty])
    for client, (amounts, count) in held.items():
        assert amounts == client.amounts, f"{client.name} holds {amounts}, kept {client.amounts}"
        assert count == client.holds, f"{client.name} holds something on {count} agents, kept {client.holds}"
    _check_frameworks(state)
    state.filters.check(state.tree.clients())
    _check_roles(state.tree, zero)
    if state.book is not None:
        _check_book(state, state.book)


def _check_book(state: AllocatorState, book: QuotaBook) -> None:
    fresh = QuotaBook(state.quotas, state.kinds, book.is_paused)
    fresh.set_totals(state.totals)
    for client in state.tree.clients():
        assert client.account is book.account_of(client.role)
        fresh.account_of(client.role).charge(client.amounts)
    for pool in state.agents.values():
        fresh.set_idle(pool.agent_id, idle_charges(fresh, pool, state.kinds))
    for role in ("", *book.accounts):
        kept, true = (
            [
                (meter.consumed, meter.headroom, meter.limit - meter.reclaimable)
                for meter in quota_book.account_of(role).meters
            ]
            for quota_book in (book, fresh)
        )
        assert kept == true, f"the consumption, headroom and limits of '{role}' are {true}, kept {kept}"


def _check_pool(state: AllocatorState, pool: AgentPool) -> None:
    vector = state.kinds.vector
    name = pool.agent_id
    for resources, amounts in [(pool.free, pool.free_vector), (pool.total, pool.total_vector)]:
        assert amounts == vector(resources), f"{name}: {resources} is kept as {amounts}"
    assert min(pool.free_vector, default=0) >= 0
    taken = sum_of(resources for resources, _ in pool.taken.values())
    if not pool.is_short:
        assert sum_of([taken, pool.free]) == pool.total, f"{name}: {taken} and {pool.free} are not {pool.total}"
        for resources, amounts in pool.taken.values():
            assert amounts == vector(resources), f"{name}: {resources} is kept as {amounts}"
    assert pool.total.contains(pool.free)
    should_be_open = pool.active and state.is_allocatable(pool.free_vector)
    assert (pool in state.open) == should_be_open, f"{name}: open is {not should_be_open}"


def _check_frameworks(state: AllocatorState) -> None:
    clients = set(state.tree.clients())
    for name, framework in state.frameworks.items():
        assert framework.is_known or framework.clients, f"{name} is unknown and holds nothing"
        assert framework.is_known or not framework.is_active
        assert framework.roles <= framework.clients.keys()
        outstanding = state.kinds.zero
        for role, client in framework.clients.items():
            clients.remove(client)
            assert (client.framework_id, client.role) == (name, role)
            assert role in framework.roles or client.holds, f"{name} is in {role} for nothing"
            assert (client.entry is not None) == state.may_compete(client), f"{name} in {role}: competes wrongly"
            is_waiting = client.entry is not None and client.wanted is not None
            assert (client in state.waiting) == is_waiting
            assert (client in state.undeclared) == (client.entry is not None and not is_waiting)
            for vector in client.unanswered.values():
                outstanding = tuple(map(add, outstanding, vector))
        assert outstanding == framework.outstanding, f"{name} has {outstanding} in offers, kept {framework.outstanding}"
    assert not clients, "clients of frameworks that do not exist"
    assert state.signatures == Counter(waiting.signature for waiting in state.waiting.values())
    assert state.plans.keys() <= state.waiting.keys()


def _check_roles(tree: RoleTree, zero: Vector) -> None:
    _check_order(tree, tree.root)
    for path, role in tree.roles.items():
        assert role.path == path
        assert role.clients or role.children, f"the role {path} stands for nobody"
        assert (role.own is role) == (not role.children)
        own = zero
        for client in role.clients.values():
            assert client.user is role.users[client.preferences.principal]
            own = tuple(map(add, own, client.amounts))
        of_users = zero
        for user in role.users.values():
            assert user.parent is role.own
            of_users = tuple(map(add, of_users, user.amounts))
            _check_order(tree, user)
            _check_order(tree, user.jobs)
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
        assert node.entry is entry and node.parent is group
        assert entry == tree.entry_of(node), f"{node.name} stands at {entry[:3]}, should at {tree.entry_of(node)[:3]}"
    assert group.parent is None or (group.entry is not None) == bool(group.order)
    if isinstance(group, RoleNode):
        assert group.path.rpartition("/")[2] == group.name


class DrfAllocator:
    """See `Allocator`. `max_outstanding_share_permille` limits the dominant share of the cluster that one framework's
    unanswered offers may hold (its first offer may be larger); 1,000 means no limit."""

    def __init__(self, max_outstanding_share_permille: int = 1_000) -> None:
        self.state = AllocatorState(max_outstanding_share_permille)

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
                self.state.client(framework, role)
            self.state.update_clients(state)

    def remove_framework(self, framework: FrameworkId) -> None:
        state = self.state.frameworks.get(framework)
        if state is not None and state.is_known:
            state.is_known = state.is_active = False
            state.roles = frozenset()
            self.state.borrowers.pop(framework, None)
            self.state.preemptible.pop(framework, None)
            self.state.forget_driver(framework)
            self.state.prioritized.discard(framework)
            self.state.update_clients(state)
            if not state.clients:
                self.state.frameworks.pop(framework, None)

    def set_framework_active(self, framework: FrameworkId, active: bool) -> None:
        state = self.state.frameworks.get(framework)
        if state is None or not state.is_known:
            return
        state.is_active = active
        for client in state.clients.values():
            if not active:  # a returning scheduler may want what it declined (Mesos: deactivateFramework)
                self.state.filters.drop_client(client)
            self.state.update_client(client)

    def revive(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        for client in self._clients_in(framework, roles):
            self.state.frameworks[framework].suppressed.discard(client.role)
            self.state.filters.drop_client(client)
            self.state.all_dirty = True
            self.state.update_client(client)

    def suppress(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        for client in self._clients_in(framework, roles):
            self.state.frameworks[framework].suppressed.add(client.role)
            self.state.update_client(client)

    def set_demand(self, framework: FrameworkId, demands: Sequence[Demand]) -> None:
        """Replace the framework's demand in all roles. In roles that are not listed, it gets any offer again."""
        by_role: dict[Role, list[Demand]] = {}
        for demand in demands:
            by_role.setdefault(demand.role, []).append(demand)
        for client in self._clients_in(framework, ()):
            self.state.frameworks[framework].has_declared = True
            wanted = Wanted(by_role.get(client.role, ()), self.state.kinds, client.preferences.principal)
            if client.wanted is not None and client.wanted.signature == wanted.signature:
                # The framework has not answered these offers, so it still counts their tasks as waiting.
                for agent, counts in client.wanted.offered_counts.items():
                    wanted.cover(agent, wanted.size_of(counts), counts)
            if wanted.demands and wanted.is_exact and client.wanted is not None:
                # Its offers never grow, so none would get past the filters from its former demand.
                for agent in client.wanted.answered_with_filter:
                    self.state.filters.drop_agent([client], agent)
            client.wanted = wanted if wanted.demands else None
            self.state.all_dirty = True
            self.state.update_client(client)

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
        pool = self.state.agents[agent] = AgentPool(agent, total, attributes, self.state.kinds)
        self.state.add_total(pool.total_vector)
        self.state.opened[agent] = None
        for (framework, role), resources in used.items():
            if resources:
                client = self.state.client(framework, role)
                self.state.tree.charge(client, pool.use(client, resources))
        self.state.mark_changed(pool)

    def update_agent(self, agent: AgentId, total: Resources, attributes: Attributes) -> None:
        pool = self.state.agents.get(agent)
        if pool is None:
            return
        self.state.resize(pool, total + pool.revocable, attributes)
        self.state.filters.drop_agent(self.state.tree.clients(), agent)

    def add_used(self, agent: AgentId, framework: FrameworkId, role: Role, resources: Resources) -> None:
        pool = self.state.agents.get(agent)
        if pool is not None and resources:
            client = self.state.client(framework, role)
            self.state.tree.charge(client, pool.use(client, resources))
            self.state.mark_changed(pool)

    def remove_agent(self, agent: AgentId) -> None:
        pool = self.state.agents.pop(agent, None)
        if pool is None:
            return
        self.state.open.pop(pool, None)
        self.state.opened.pop(agent, None)
        self.state.dirty.pop(pool, None)
        self.state.claims.pop(pool, None)
        if self.state.book is not None:
            self.state.book.set_idle(agent, ())
            self.state.all_dirty = True  # its tasks no longer count towards limits
        self.state.filters.drop_agent(self.state.tree.clients(), agent)
        self.state.add_total(tuple(map(sub, self.state.kinds.zero, pool.total_vector)))
        released = pool.release()
        for client, (_, vector) in released.items():
            self.state.tree.discharge(client, vector)
        for client in released:
            self.state.answered(client, agent, None)
            self.state.update_client(client)

    def set_agent_active(self, agent: AgentId, active: bool) -> None:
        pool = self.state.agents.get(agent)
        if pool is not None:
            if active and not pool.active:
                self.state.opened[agent] = None
            pool.active = active
            self.state.mark_changed(pool)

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
        pool = self.state.agents.get(agent)
        if pool is None or not resources:
            return
        state = self.state.frameworks.get(framework)
        client = state.clients.get(role) if state is not None else None
        if state is None or client is None:
            raise InternalError(f"{framework} gives back {resources} of {agent} in {role}, where it holds nothing")
        vector = pool.give_back(client, resources)
        self.state.tree.discharge(client, vector)
        if refuse_until_us > 0 and client.wanted is not None:
            client.wanted.answered_with_filter[agent] = None
            if agent in client.wanted.offered_counts:
                client.wanted.declined_until_us[agent] = refuse_until_us + DECLINED_US
        self.state.answered(client, agent, vector)
        if refuse_until_us > 0 and role in state.roles:
            self.state.filters.add(client, agent, resources, refuse_until_us)
        self.state.mark_changed(pool)
        self.state.update_client(client)

    def accepted(self, framework: FrameworkId, agent: AgentId, role: Role, resources: Resources) -> None:
        """See `Allocator`."""
        state = self.state.frameworks.get(framework)
        client = state.clients.get(role) if state is not None else None
        if client is None or agent not in self.state.agents:
            return
        vector = self.state.kinds.vector(resources)
        client.has_run = True
        if client.wanted is not None:
            client.wanted.launched(agent, vector)
            client.accepts += 1
            claim = self.state.claims.get(self.state.agents[agent]) if self.state.claims else None
            if claim is not None and claim.client is client:
                claim.vector = tuple(max(0, kept - used) for kept, used in zip(claim.vector, vector, strict=True))
        self.state.answered(client, agent, vector)
        self.state.update_client(client)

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
            state.dirty[state.agents[agent]] = None
        if state.all_dirty:
            candidates = list(state.open)
            if state.book is not None:
                state.book.is_holding_back = False
        else:
            candidates = [pool for pool in state.dirty if pool in state.open]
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
        yield from (client.framework_id for client in state.tree.walk() if state.would_take(client, agent, bundle))

    def shares(self, top_roles: tuple[str, ...] | None = None) -> list[tuple[Role, FrameworkId | None, int]]:
        """See `Allocator`. The shares are unweighted, so that they can be compared with the weights."""
        self.state.refresh()
        tree = self.state.tree
        found = list[tuple[Role, FrameworkId | None, int]]()
        for path in sorted(tree.roles if top_roles is None else _subtrees(map(tree.roles.get, top_roles))):
            node = tree.roles[path]
            role = Role(path)
            found.append((role, None, tree.share_of(node.amounts)))
            found += [(role, name, tree.share_of(node.clients[name].amounts)) for name in sorted(node.clients)]
        return found

    def filter_counts(self) -> dict[Role, int]:
        """The number of active offer filters in each role that has frameworks. Optional for an allocator."""
        counts: dict[Role, int] = {}
        for framework in self.state.frameworks.values():
            for role, client in framework.clients.items():
                counts[role] = counts.get(role, 0) + sum(map(len, client.filters.values()))
        return counts

    def explain(self, framework: FrameworkId, now_us: int) -> list[Refusal]:
        state = self.state
        clients = self._clients_in(framework, ())
        state.refresh()
        refusals = []
        ranges = state.priority_ranges()
        suitability = Suitability(state.suitability.unmet)
        for pool in state.agents.values():
            for client in clients:
                reason, text = _why(state, state.frameworks[framework], client, pool, now_us)
                if reason not in _GENERAL and (unmet := suitability.exclusion(client.wanted, pool.agent_id)):
                    reason = "constraint"
                    text = unmet
                if client.preferences.driver and not client.has_driver:
                    reason = "gang"
                    text = f"it starts together with job {id_number(client.preferences.driver)}"
                if reason == "share" and ranges.is_outranked(client):
                    reason = "priority"
                    text = "it has room; higher priorities in its role go first"
                refusals.append(Refusal(pool.agent_id, client.role, reason, text))
        return refusals

    def check(self) -> None:
        """Raises AssertionError if redundant state is inconsistent. Slow; for tests and the master's self-check."""
        self.state.refresh()
        check_state(self.state)

    def _clients_in(self, framework: FrameworkId, roles: Sequence[Role]) -> list[RoleMember]:
        """The clients of a known framework for those of its current roles that are in `roles`; empty means all."""
        state = self.state.frameworks.get(framework)
        if state is None:
            return []
        return [state.clients[role] for role in sorted(state.roles.intersection(roles) if roles else state.roles)]
