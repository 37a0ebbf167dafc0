"""The built-in allocator: incremental, hierarchical dominant-resource fairness.

It follows Mesos (src/master/allocator/mesos/hierarchical.cpp), with three differences.
Freed resources are offered at once, not at the next batch. A framework may declare its demand: it then gets offers that
fit, on no more agents than needed, and cannot starve. Unanswered offers can be limited.

This module is the interface; the state is in state.py, an allocation run in run.py, the ordering in role_tree.py.
"""

from __future__ import annotations

import random
from collections.abc import Iterator, Mapping, Sequence
from operator import sub

from ...protocol.errors import InternalError
from ...protocol.ids import AgentId, FrameworkId, Role
from ...protocol.messages.values import Demand
from ...protocol.resources.bundle import Attributes, Resources
from . import report as allocator_report
from . import run
from .agent_pool import AgentPool
from .demand import Wanted
from .gangs import VISITS_PER_BATCH, end_pauses
from .interface import Allocation, Refusal
from .nodes import FrameworkState, RoleMember
from .policy import Policy
from .state import AllocatorState
from .suitability import WORK_PER_BATCH

MIN_ALLOCATABLE_MILLICPUS = 10
MIN_ALLOCATABLE_MEM_MILLI = 32_000
"""An offer holds at least 0.01 cpus or 32 MB (Mesos: --min_allocatable_resources, cpus:0.01|mem:32)."""


class DrfAllocator:
    """See `Allocator`. `max_outstanding_share_permille` limits the dominant share of the cluster that one framework's
    unanswered offers may hold (its first offer may be larger); 1,000 means no limit."""

    def __init__(
        self,
        max_outstanding_share_permille: int = 1_000,
        min_allocatable_millicpus: int = MIN_ALLOCATABLE_MILLICPUS,
        min_allocatable_mem_milli: int = MIN_ALLOCATABLE_MEM_MILLI,
    ) -> None:
        self._state = AllocatorState(
            max_outstanding_share_permille, min_allocatable_millicpus, min_allocatable_mem_milli
        )
        self.policy = Policy(self._state)

    # -- frameworks

    def add_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None:
        state = self._state.frameworks.get(framework)
        if state is None:
            state = self._state.frameworks[framework] = FrameworkState(self._state.kinds.zero)
        state.is_known = state.is_active = True
        self.update_framework(framework, roles, suppressed)

    def update_framework(self, framework: FrameworkId, roles: Sequence[Role], suppressed: Sequence[Role]) -> None:
        state = self._state.frameworks.get(framework)
        if state is not None and state.is_known:
            state.roles = frozenset(roles)
            state.suppressed = set(suppressed)
            for role in sorted(state.roles):
                self._state.client(framework, role)
            self._state.settle_all(state)

    def remove_framework(self, framework: FrameworkId) -> None:
        state = self._state.frameworks.get(framework)
        if state is not None and state.is_known:
            state.is_known = state.is_active = False
            state.roles = frozenset()
            self._state.borrowers.pop(framework, None)
            self._state.prioritized.discard(framework)
            self._state.settle_all(state)
            if not state.clients:
                self._state.frameworks.pop(framework, None)

    def set_framework_active(self, framework: FrameworkId, active: bool) -> None:
        state = self._state.frameworks.get(framework)
        if state is None or not state.is_known:
            return
        state.is_active = active
        for client in state.clients.values():
            if not active:  # a returning scheduler may want what it declined (Mesos: deactivateFramework)
                self._state.filters.drop_client(client)
            self._state.settle(client)

    def revive(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        for client in self._clients_in(framework, roles):
            self._state.frameworks[framework].suppressed.discard(client.role)
            self._state.filters.drop_client(client)
            self._state.all_dirty = True
            self._state.settle(client)

    def suppress(self, framework: FrameworkId, roles: Sequence[Role]) -> None:
        for client in self._clients_in(framework, roles):
            self._state.frameworks[framework].suppressed.add(client.role)
            self._state.settle(client)

    def set_demand(self, framework: FrameworkId, demands: Sequence[Demand]) -> None:
        """Replace the framework's demand in all roles. In roles that are not listed, it gets any offer again."""
        by_role: dict[Role, list[Demand]] = {}
        for demand in demands:
            by_role.setdefault(demand.role, []).append(demand)
        for client in self._clients_in(framework, ()):
            payer = self._state.frameworks[framework].principal
            wanted = Wanted(by_role.get(client.role, ()), self._state.kinds, payer)
            if client.wanted is None:
                client.waits_since = self._state.runs
            client.wanted = wanted if wanted.is_declared else None
            self._state.all_dirty = True
            self._state.settle(client)

    # -- agents

    def add_agent(
        self,
        agent: AgentId,
        total: Resources,
        attributes: Attributes,
        used: Mapping[tuple[FrameworkId, Role], Resources],
    ) -> None:
        self.remove_agent(agent)
        self._state.learn(total)
        pool = self._state.agents[agent] = AgentPool(agent, total, attributes, self._state.kinds)
        self._state.add_total(pool.total_vector)
        for (framework, role), resources in used.items():
            if resources:
                client = self._state.client(framework, role)
                self._state.tree.charge(client, pool.use(client, resources))
        self._state.touch(pool)

    def update_agent(self, agent: AgentId, total: Resources, attributes: Attributes) -> None:
        pool = self._state.agents.get(agent)
        if pool is None:
            return
        self._state.resize(pool, total + pool.revocable, attributes)
        self._state.filters.drop_agent(self._state.tree.clients(), agent)

    def add_used(self, agent: AgentId, framework: FrameworkId, role: Role, resources: Resources) -> None:
        pool = self._state.agents.get(agent)
        if pool is not None and resources:
            client = self._state.client(framework, role)
            self._state.tree.charge(client, pool.use(client, resources))
            self._state.touch(pool)

    def remove_agent(self, agent: AgentId) -> None:
        pool = self._state.agents.pop(agent, None)
        if pool is None:
            return
        self._state.open.pop(pool, None)
        self._state.dirty.pop(pool, None)
        self._state.claims.pop(pool, None)
        if self._state.book is not None:
            self._state.book.set_idle(agent, ())
            self._state.all_dirty = True  # its tasks no longer count towards limits
        self._state.filters.drop_agent(self._state.tree.clients(), agent)
        self._state.add_total(tuple(map(sub, self._state.kinds.zero, pool.total_vector)))
        released = pool.release()
        for client, (_, vector) in released.items():
            self._state.tree.discharge(client, vector)
        for client in released:
            self._state.answered(client, agent, None)
            self._state.settle(client)

    def set_agent_active(self, agent: AgentId, active: bool) -> None:
        pool = self._state.agents.get(agent)
        if pool is not None:
            pool.active = active
            self._state.touch(pool)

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
        pool = self._state.agents.get(agent)
        if pool is None or not resources:
            return
        state = self._state.frameworks.get(framework)
        client = state.clients.get(role) if state is not None else None
        if state is None or client is None:
            raise InternalError(f"{framework} gives back {resources} of {agent} in {role}, where it holds nothing")
        vector = pool.give_back(client, resources)
        self._state.tree.discharge(client, vector)
        self._state.answered(client, agent, vector)
        if refuse_until_us > 0 and role in state.roles:
            self._state.filters.add(client, agent, resources, refuse_until_us)
        self._state.touch(pool)
        self._state.settle(client)

    def accepted(self, framework: FrameworkId, agent: AgentId, role: Role, resources: Resources) -> None:
        """See `Allocator`."""
        state = self._state.frameworks.get(framework)
        client = state.clients.get(role) if state is not None else None
        if client is None or agent not in self._state.agents:
            return
        vector = self._state.kinds.vector(resources)
        if client.wanted is not None:
            client.wanted.launched(agent, vector)
            client.accepts += 1
            claim = self._state.claims.get(self._state.agents[agent]) if self._state.claims else None
            if claim is not None and claim.client is client:
                claim.vector = tuple(max(0, kept - used) for kept, used in zip(claim.vector, vector, strict=True))
        self._state.answered(client, agent, vector)
        self._state.settle(client)

    # -- policy

    def set_weight(self, role: Role, weight_milli: int) -> None:
        if weight_milli <= 0:
            raise InternalError(f"the weight of {role} is {weight_milli} thousandths; the master admits none below 1")
        self._state.tree.set_weight(role, weight_milli)

    # -- decisions

    def allocate(self, now_us: int, rng: random.Random) -> list[Allocation]:
        state = self._state
        state.refresh()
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
        offers = run.run(state, candidates, rng) if candidates else []
        while offers and state.all_dirty and state.book is not None:  # the offers made room for others
            state.all_dirty = False
            offers += run.run(state, list(state.open), rng)
        return offers

    def allocate_all(self, now_us: int, rng: random.Random) -> list[Allocation]:
        self._state.all_dirty = True
        self._state.gang_visits = max(0, self._state.gang_visits - VISITS_PER_BATCH)
        self._state.suitability.renew(WORK_PER_BATCH)
        offers = self.allocate(now_us, rng)
        end_pauses(self._state)
        return offers

    def next_expiry_us(self) -> int | None:
        """When the next filter expires and `allocate` should be called; None if there is no filter."""
        return self._state.filters.next_expiry_us()

    def claimants(self, agent: AgentId, resources: Resources) -> Iterator[FrameworkId]:
        """The frameworks that would be offered these resources if they were free, in allocation order. This method is
        optional for an allocator: without it, no offer is rescinded before its timeout."""
        state = self._state
        state.refresh()
        bundle = resources, state.kinds.vector(resources)
        yield from (client.framework_id for client in state.tree.walk() if state.would_take(client, agent, bundle))

    def shares(self, top_roles: tuple[str, ...] | None = None) -> list[tuple[Role, FrameworkId | None, int]]:
        self._state.refresh()
        return allocator_report.shares(self._state.tree, top_roles)

    def filter_counts(self) -> dict[Role, int]:
        """The number of active offer filters in each role that has frameworks. Optional for an allocator."""
        counts: dict[Role, int] = {}
        for framework in self._state.frameworks.values():
            for role, client in framework.clients.items():
                counts[role] = counts.get(role, 0) + sum(map(len, client.filters.values()))
        return counts

    def explain(self, framework: FrameworkId, now_us: int) -> list[Refusal]:
        self._state.refresh()
        return allocator_report.explain(self._state, framework, now_us)

    def check(self) -> None:
        """Raises AssertionError if redundant state is inconsistent. Slow; for tests and the master's self-check."""
        self._state.refresh()
        allocator_report.check(self._state)

    def _clients_in(self, framework: FrameworkId, roles: Sequence[Role]) -> list[RoleMember]:
        """The clients of a known framework for those of its current roles that are in `roles`; empty means all."""
        state = self._state.frameworks.get(framework)
        if state is None:
            return []
        return [state.clients[role] for role in sorted(state.roles.intersection(roles) if roles else state.roles)]
