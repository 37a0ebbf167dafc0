"""The allocator's state: all agents, all frameworks in their roles, and their allocations.

drf_allocator.py updates the state and checks its redundant data, and run.py allocates from it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Mapping
from operator import add, sub
from typing import NamedTuple, TypeVar

from ...protocol.ids import AgentId, FrameworkId, Role
from ...protocol.messages.quotas import Quota
from ...protocol.resources.bundle import Attributes, Resources
from ...protocol.resources.details import REVOCABLE
from .agent_pool import AgentPool, Bundle, Claim
from .demand import Suitability
from .filters import FilterBook
from .nodes import FrameworkState, Preferences, RoleMember, Waiting
from .plans import UNLIMITED_BATCH_US, HostFacts, PlannedStart
from .quota_book import UNLIMITED, QuotaBook
from .quota_rules import ESSENTIAL, idle_charges, is_useless, within_quota
from .role_tree import RoleTree
from .vectors import Kinds, Vector

MIN_ALLOCATABLE_MILLICPUS = 10
MIN_ALLOCATABLE_MEM_MILLI = 32_000
"""An offer holds at least 0.01 cpus or 32 MB (Mesos: --min_allocatable_resources, cpus:0.01|mem:32)."""
AGING_US = 10_000_000
"""The interval at which the effects of time alone are applied: decay, and jobs becoming overdue."""
K = TypeVar("K")


class OutstandingOfferLimit:
    """The share of the cluster, in thousandths of each scalar kind, that one framework's unanswered offers may hold.

    Resources returned on an agent are deducted from unanswered offers first. So if a task ends while an offer on the
    same agent is outstanding, the framework may temporarily be offered more, but never less.
    """

    def __init__(self, permille: int) -> None:
        self._permille = permille
        self.is_set = permille < 1_000

    def promise(self, state: FrameworkState, client: RoleMember, agent: AgentId, vector: Vector) -> None:
        """Count a new offer until it is answered."""
        before = client.unanswered.get(agent)
        client.unanswered[agent] = vector if before is None else tuple(map(add, before, vector))
        state.outstanding = tuple(map(add, state.outstanding, vector))

    def answer(self, state: FrameworkState, client: RoleMember, agent: AgentId, vector: Vector | None) -> None:
        """Stop counting `vector` on `agent` (None: everything there), because it was returned or accepted."""
        before = client.unanswered.pop(agent, None)
        if before is not None:
            gone = before if vector is None else tuple(map(min, before, vector))
            rest = tuple(map(sub, before, gone))
            if any(rest):
                client.unanswered[agent] = rest
            state.outstanding = tuple(map(sub, state.outstanding, gone))

    def is_reached(self, state: FrameworkState, totals: Vector) -> bool:
        """Whether the framework must answer an offer before it gets another."""
        return any(state.outstanding) and self._is_above(state.outstanding, totals, 0)

    def forbids(self, state: FrameworkState, vector: Vector, totals: Vector) -> bool:
        """Whether offering `vector` exceeds the limit. A first offer never does, or large agents would go unused."""
        return any(state.outstanding) and self._is_above(map(add, state.outstanding, vector), totals, 1)

    def _is_above(self, amounts: Iterable[int], totals: Vector, excess: int) -> bool:
        return any(
            amount * 1_000 >= self._permille * total + excess
            for amount, total in zip(amounts, totals, strict=True)
            if total > 0
        )


class AllocatorState:
    """The allocator's state."""

    def __init__(self, max_outstanding_share_permille: int) -> None:
        self.kinds = Kinds()
        self.tree = RoleTree(self.kinds)
        self.filters = FilterBook()
        self.offer_limit = OutstandingOfferLimit(max_outstanding_share_permille)
        self.agents: dict[AgentId, AgentPool] = {}
        self.frameworks: dict[FrameworkId, FrameworkState] = {}
        self.open: dict[AgentPool, None] = {}
        """Active agents with something allocatable."""
        self.dirty: dict[AgentPool, None] = {}
        """Agents that changed since the last run."""
        self.all_dirty = False
        """Whether a change may affect all agents."""
        self.waiting: dict[RoleMember, Waiting] = {}
        """Competing clients with declared demand."""
        self.signatures = Counter[str]()
        self.priorities = Counter[int]()
        """How many of `waiting` have each signature, and each priority."""
        self.undeclared: dict[RoleMember, None] = {}
        """The other competing clients."""
        self.totals: Vector = self.kinds.zero
        """Total resources of all agents, active or not."""
        self.growth = 0
        """Counts the times that the offerable resources of any agent grew."""
        self.quotas: dict[Role, Quota] = {}
        self.book: QuotaBook | None = None
        """None while no role has a quota."""
        self.claims: dict[AgentPool, Claim] = {}
        self.opened: dict[AgentId, None] = {}
        """The agents that were added or activated, until the master has looked at them."""
        self.kept_for: dict[AgentId, Container[FrameworkId]] = {}
        """The agents that are offered only to these services, whose copies go first (sharing/first_in.py)."""
        self.borrowers: dict[FrameworkId, None] = {}
        """The known frameworks that take revocable resources."""
        self.prioritized: set[FrameworkId] = set()
        """The known frameworks with a priority other than 0."""
        self.preemptible: dict[FrameworkId, None] = {}
        """The known frameworks whose tasks may yield for fair share."""
        self.workers: dict[FrameworkId, dict[FrameworkId, None]] = {}
        """For each driver, the known frameworks that name it."""
        self.are_roles_teams: Callable[[], bool] = lambda: False
        """Whether only the members of a team can use its role."""
        self.suitability = Suitability(lambda _demand, _agent: None)
        """The master replaces its `unmet`, because only the master knows the agents' host names."""
        self.hosts = HostFacts()
        self.usage = self.tree.usage
        self.now_us = 0
        """The time of the present or last run."""
        self.wake_us: int | None = None
        """When a batch run may find something that time alone has made possible."""
        self.plans: dict[RoleMember, PlannedStart] = {}
        """The planned starts, as they were when a run last needed them."""
        self.replan_us: dict[RoleMember, int] = {}
        """Until when the result of costly planning stands."""
        self.firm: dict[RoleMember, None] = {}
        """The clients for which room has been kept, oldest first."""
        self.inherited_firm: set[FrameworkId] = set()
        """Those of the last leader that have not declared their demand yet."""
        self.overdue: dict[RoleMember, None] = {}
        self.overdue_after_us = 0
        """The clients that have been next in their queue for this long, longest first. 0: nobody is ever overdue."""
        self._arrivals: list[RoleMember] = []
        """Those who have begun to wait since the last run. Only a run is told the time."""
        self._aged_us = 0
        self._is_stale = False
        """`totals` differ from those that the tree is ordered by."""

    # -- questions

    def is_allocatable(self, vector: Vector) -> bool:
        """Whether `vector` is large enough for an offer."""
        if vector[0] >= MIN_ALLOCATABLE_MILLICPUS or vector[1] >= MIN_ALLOCATABLE_MEM_MILLI:
            return True
        return bool(self.kinds.lent) and any(vector[place] for place in self.kinds.lent)

    def may_compete(self, client: RoleMember) -> bool:
        """Whether `client` is eligible for offers."""
        state = self.frameworks[client.framework_id]
        if client.wanted is None and client.preferences.is_queued:
            return False
        if client.preferences.driver and not client.has_driver:
            return False
        if client.preferences.always_declares and not state.has_declared:
            return False
        return (
            state.is_active
            and client.role in state.roles
            and client.role not in state.suppressed
            and not state.is_full
            and not (client.wanted is not None and client.wanted.is_met)
        )

    def priority_of(self, client: RoleMember) -> int:
        return client.preferences.priority

    def preemptible_clients(self) -> Iterator[RoleMember]:
        for framework in self.preemptible:
            yield from self.frameworks[framework].clients.values()

    def preferred(self) -> Iterator[RoleMember]:
        """Yield the waiting clients that go first whatever their share."""
        return (client for client in self.firm | self.overdue if client in self.waiting)

    def search_signature(self, client: RoleMember) -> str:
        """The signature of a waiting client, or its own name if a search for it tells nothing about others."""
        wanted = client.wanted
        assert wanted is not None
        is_partly_met = (wanted.is_gang or len(wanted.demands) > 1) and not wanted.is_untouched
        has_claim = any(claim.client is client for claim in self.claims.values())
        has_offers = any(self.frameworks[client.framework_id].outstanding)
        if client.filters or is_partly_met or has_claim or has_offers:
            return _own_signature(client)
        return self.waiting[client].signature

    def meets_maintenance(self, client: RoleMember, pool: AgentPool, start_us: int) -> bool:
        """Whether a task that the client starts on the agent at this time would run into its maintenance."""
        window = self.hosts.window(pool.agent_id)
        return window is not None and window.closes_us(client) <= start_us < window.end_us

    def priority_group(self, client: RoleMember) -> Hashable:
        """The clients among which priorities count: those of a role if its use is restricted, and otherwise those of
        one principal in a role. So nobody gains against another team by choosing a high priority."""
        if client.role != "*" and self.are_roles_teams():
            return client.role
        return client.role, client.preferences.principal

    def outranks(self, client: RoleMember, other: RoleMember) -> bool:
        """Whether `client` has a higher priority than `other`, in the same priority group."""
        is_higher = self.priority_of(client) > self.priority_of(other)
        return is_higher and self.priority_group(client) == self.priority_group(other)

    def priority_ranges(self) -> PriorityRanges:
        """The priorities of each group as they are now. This visits every client, unless there are no priorities."""
        lowest: dict[Hashable, int] = {}
        highest: dict[Hashable, int] = {}
        for client in self.tree.clients() if self.prioritized else ():
            group = self.priority_group(client)
            priority = self.priority_of(client)
            if client.holds:
                lowest[group] = min(priority, lowest.get(group, priority))
            if client in self.waiting:
                highest[group] = max(priority, highest.get(group, priority))
        return PriorityRanges(self, lowest, highest)

    def is_useful(self, client: RoleMember, vector: Vector) -> bool:
        """Whether `vector` is large enough for an offer, and for a task of the client's declared demand."""
        return self.is_allocatable(vector) and (client.wanted is None or client.wanted.fits(vector))

    def is_useful_part(self, client: RoleMember, pool: AgentPool, part: Bundle, whole: Bundle) -> bool:
        """Like `is_useful`, for what is left of `whole` beside the room that is kept for somebody else."""
        _, vector = part
        if client.wanted is not None and client.wanted.is_exclusive and pool.whole(vector) != vector:
            return False
        return self.is_useful(client, vector) and not is_useless(part, (at for at in ESSENTIAL if whole[1][at]))

    def would_take(self, client: RoleMember, agent: AgentId, bundle: Bundle) -> bool:
        """Whether `client` would be offered these resources of the agent if they were free."""
        resources, vector = bundle
        wants = client.wanted is None or client.wanted.fits(vector)
        wants = wants and not self.suitability.exclusion(client.wanted, agent)
        return wants and not client.has_declined(agent, resources)

    def room(self, client: RoleMember) -> list[int]:
        """How much more of each unreserved kind the quotas allow `client`."""
        if client.account is None:
            return [UNLIMITED] * len(self.totals)
        return client.account.room(self.kinds.zero, borrows=client.borrows_guarantees)

    def has_no_room(self, client: RoleMember) -> bool:
        """Whether `room` keeps all unreserved resources from the client, or so much that none of its tasks fits."""
        if client.account is None or REVOCABLE in client.scopes:
            return False
        room = self.room(client)
        if client.wanted is not None and not client.wanted.fits(tuple(room)):
            return True
        return not all(room[place] for place in ESSENTIAL)

    def offer_for(self, client: RoleMember, pool: AgentPool) -> Bundle | str:
        """All that `client` may be offered on the agent now, or the `Refusal` reason why that is nothing."""
        if self.kept_for and self.is_kept_from(client, pool):
            return "every-host"

        whole = bundle = pool.offerable(client)
        if not self.is_useful(client, whole[1]):
            return "too-small"
        if (client.wanted is not None or REVOCABLE in client.scopes) and (obstacle := self._obstacle(client, pool)):
            return obstacle
        if self.claims and (claim := self.claims.get(pool)) is not None and claim.client is not client:
            bundle = claim.beside(pool, whole, self.kinds)
            if not self.is_useful_part(client, pool, bundle, whole):
                return "claimed"
        if client.account is not None and self.book is not None:
            cut = within_quota(client.account, bundle, self.kinds, borrows=client.borrows_guarantees)
            if cut is not bundle:
                self.book.is_holding_back = True
                if cut is None or not self.is_useful(client, cut[1]):
                    return "quota"
                bundle = cut
        resources, vector = bundle
        if client.wanted is not None and client.wanted.is_exclusive and pool.whole(vector) != vector:
            return "too-small"
        if self.offer_limit.is_set:
            state = self.frameworks[client.framework_id]
            if self.offer_limit.forbids(state, vector, self.totals):
                state.held_back = True
                return "hoarding"
        for offer_filter in client.filters.get(pool.agent_id, ()):
            # The size of a cut offer changes without the agent's version.
            if (
                offer_filter.blocks(resources, pool.version)
                if bundle is whole
                else offer_filter.resources.contains(resources)
            ):
                return "filtered"
        return bundle

    def is_kept_from(self, client: RoleMember, pool: AgentPool) -> bool:
        """Whether the agent waits for the copies of other frameworks."""
        return pool.agent_id in self.kept_for and client.framework_id not in self.kept_for[pool.agent_id]

    def _obstacle(self, client: RoleMember, pool: AgentPool) -> str:
        """What keeps the client from an agent that has room for it; empty if nothing does."""
        if pool.taken and client.wanted is not None and client.wanted.is_exclusive:
            return "too-small"
        if REVOCABLE in client.scopes and not pool.free_vector[0] and self.hosts.has_exclusive_task(pool.agent_id):
            return "too-small"

        window = self.hosts.window(pool.agent_id)
        if window is not None and self.meets_maintenance(client, pool, self.now_us):
            self.wake_at(min(window.end_us, self.now_us + UNLIMITED_BATCH_US))
            return "outlasts" if window.is_host_end else "maintenance"
        return ""

    # -- time

    def advance(self, now_us: int) -> None:
        """Bring the order up to date for a run at this time."""
        self.now_us = now_us
        for client in self._arrivals:
            client.waits_since_us = now_us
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
        """Only the head of a queue ages. Otherwise a long queue would be overdue as a whole, and shut out everybody."""
        since_us = {}
        for user in self.tree.users() if self.overdue_after_us and self.waiting else ():
            for _, _, _, node in user.order:
                if isinstance(node, RoleMember) and node in self.waiting:
                    since_us[node] = node.waits_since_us
            head = user.jobs.head()
            if head is not None:
                since_us[head] = max(head.waits_since_us, user.jobs.advanced_us)

        late = [client for client in since_us if self.now_us - since_us[client] >= self.overdue_after_us]
        self.overdue = dict.fromkeys(sorted(late, key=since_us.__getitem__))

    def wake_at(self, time_us: int) -> None:
        """Ask for a batch run at this time at the latest."""
        if self.wake_us is None or time_us < self.wake_us:
            self.wake_us = time_us

    def inherit_place(self, client: RoleMember) -> None:
        """Let a waiting client go first if it did so under the last leader."""
        if client.framework_id in self.inherited_firm:
            self.inherited_firm.remove(client.framework_id)
            self.firm[client] = None

    def forget_plan(self, client: RoleMember) -> None:
        """Keep no more room for the client."""
        self.plans.pop(client, None)
        self.replan_us.pop(client, None)
        self.firm.pop(client, None)

    def end_wait(self, client: RoleMember) -> None:
        """The client has had its turn, and needs a new one for whatever else it wants."""
        self.forget_plan(client)
        self.overdue.pop(client, None)
        client.is_unplaceable = False
        client.waits_since_us = self.now_us
        if client is client.user.jobs.head():
            client.user.jobs.advanced_us = self.now_us

    # -- rules that the master sets

    def set_quotas(self, quotas: Mapping[Role, Quota], is_paused: bool = False) -> None:
        """Replace all quotas. With `is_paused`, roles get nothing more of a resource for which they have a limit."""
        self.quotas = dict(quotas)
        self.rebuild_quota_book(is_paused)

    def set_revocable(self, agent: AgentId, revocable: Resources) -> None:
        """Set what an agent can lend, including what is lent already. An unknown agent is ignored."""
        if (pool := self.agents.get(agent)) is not None:
            total = pool.total - pool.revocable + revocable
            pool.revocable = revocable
            self.resize(pool, total, pool.attributes)

    def set_preferences(self, framework: FrameworkId, preferences: Preferences) -> None:
        """Replace the preferences of a known framework."""
        known = self.frameworks[framework]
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
        for client in known.clients.values():
            self._apply_preferences(client, preferences)
        self.update_clients(known)

    def forget_driver(self, framework: FrameworkId) -> None:
        driver = self.frameworks[framework].preferences.driver
        if driver in self.workers:
            self.workers[driver].pop(framework, None)
            if not self.workers[driver]:
                del self.workers[driver]

    def _apply_preferences(self, client: RoleMember, preferences: Preferences) -> None:
        if preferences.takes_revocable != client.preferences.takes_revocable:
            client.scopes ^= {REVOCABLE}
            self.filters.drop_client(client)
        if preferences != client.preferences:
            client.is_elastic = preferences.min_tasks == 0
            client.borrows_guarantees = False
            self.tree.set_preferences(client, preferences)

    # -- clients

    def client(self, framework: FrameworkId, role: Role) -> RoleMember:
        """Get or create the client of a framework in a role."""
        state = self.frameworks.get(framework)
        if state is None:
            state = self.frameworks[framework] = FrameworkState(self.kinds.zero)
        client = state.clients.get(role)
        if client is None:
            client = state.clients[role] = self.tree.add_client(framework, role)
            client.account = None if self.book is None else self.book.account_of(role)
            self._apply_preferences(client, state.preferences)
        return client

    def update_client(self, client: RoleMember) -> None:
        """Let `client` compete if it is eligible. Remove it if it is no longer needed and holds no resources."""
        state = self.frameworks.get(client.framework_id)
        if state is None or state.clients.get(client.role) is not client:
            return
        if client.role not in state.roles:
            client.wanted = None
            self.filters.drop_client(client)
        if not self.may_compete(client):
            self.tree.leave(client)
        elif client.entry is None:
            self.tree.enter(client)
            self.all_dirty = True

        self._count_waiting(client)
        if client.entry is not None and client.wanted is None:
            self.undeclared[client] = None
        else:
            self.undeclared.pop(client, None)
        if client.wanted is None or client.role in state.suppressed:
            self.forget_plan(client)

        if client.role not in state.roles and not client.holds:
            self.tree.remove_client(client)
            del state.clients[client.role]
            if not state.is_known and not state.clients:
                del self.frameworks[client.framework_id]

    def _count_waiting(self, client: RoleMember) -> None:
        before = self.waiting.get(client)
        after = None
        if client.entry is not None and client.wanted is not None:
            after = Waiting(_own_signature(client), client.preferences.priority, queue=None)
            if client.preferences.is_queued:
                after = Waiting(client.wanted.signature, client.preferences.priority, client.user.jobs)
        if after == before:
            return

        if before is None:
            self._arrivals.append(client)
            self.inherit_place(client)
        else:
            self._count(before, -1)
            self.replan_us.pop(client, None)
            self.plans.pop(client, None)

        if after is None:
            del self.waiting[client]
        else:
            self._count(after, 1)
            self.waiting[client] = after

    def _count(self, waiting: Waiting, change: int) -> None:
        _add_count(self.signatures, waiting.signature, change)
        _add_count(self.priorities, waiting.priority, change)
        if waiting.queue is not None:
            _add_count(waiting.queue.signatures, waiting.signature, change)

    def update_clients(self, state: FrameworkState) -> None:
        for client in list(state.clients.values()):
            self.update_client(client)

    # -- agents

    def mark_changed(self, pool: AgentPool) -> None:
        """Mark `pool` as changed: it may have more free resources, or none."""
        if pool.active and self.is_allocatable(pool.free_vector):
            self.open[pool] = None
            self.dirty[pool] = None
            self.growth += 1
        else:
            self.open.pop(pool, None)
        if self.book is not None:
            self.count_idle(pool)
            self.all_dirty |= self.book.is_holding_back  # what was returned here may be offered on any agent

    def count_idle(self, pool: AgentPool) -> None:
        """Update the quota consumption on `pool` that no framework holds."""
        if self.book is not None:
            self.book.set_idle(pool.agent_id, idle_charges(self.book, pool, self.kinds))

    def rebuild_quota_book(self, is_paused: bool) -> None:
        """Count all consumption again, after the quotas or the kinds have changed."""
        self.replan_us.clear()
        self.book = book = QuotaBook(self.quotas, self.kinds, is_paused) if self.quotas else None
        for client in self.tree.clients():
            client.account = None if book is None else book.account_of(client.role)
            if client.account is not None:
                client.account.charge(client.amounts)
        if book is not None:
            book.set_totals(self.totals)
            for pool in self.agents.values():
                self.count_idle(pool)
        self.all_dirty = True

    def resize(self, pool: AgentPool, total: Resources, attributes: Attributes) -> None:
        """Change an agent's total resources and its attributes."""
        self.learn(total)
        before = pool.total_vector
        pool.resize(total, attributes)
        self.add_total(tuple(map(sub, pool.total_vector, before)))
        self.mark_changed(pool)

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
        more = self.kinds.zero[len(self.totals) :]
        self.totals = self.kinds.zero
        self.tree.reset_amounts()
        for pool in self.agents.values():
            pool.remeasure()
            self.add_total(pool.total_vector)
            for client, (_, vector) in pool.taken.items():
                self.tree.charge(client, vector)
        for client in self.tree.clients():
            client.unanswered = {agent: vector + more for agent, vector in client.unanswered.items()}
        for state in self.frameworks.values():
            state.outstanding += more
        for claim in self.claims.values():
            claim.vector += more
        if self.book is not None:
            self.rebuild_quota_book(self.book.is_paused)

    def _shared_totals(self) -> Vector:
        """The totals for shares. Revocable resources are measured against the regular total, which is steady."""
        lent = self.kinds.lent
        return tuple(self.totals[lent.get(place, place)] for place in range(len(self.totals))) if lent else self.totals

    def refresh(self) -> None:
        """Sort the tree by the current totals."""
        if self._is_stale:
            self._is_stale = False
            self.tree.refresh(self._shared_totals())
            if self.offer_limit.is_set:
                for state in list(self.frameworks.values()):
                    self._update_is_full(state)

    # -- offers and answers

    def grant(self, pool: AgentPool, client: RoleMember, bundle: Bundle, counts: list[int] | None = None) -> None:
        """Allocate `bundle`, which must be free, to `client` for an offer. `counts` are the tasks that it is cut to."""
        resources, vector = bundle
        book = self.book
        account = client.account
        pool.take(client, resources, vector)
        if book is None or account is None or pool.is_plain or (roles := resources.roles()) == {"*"}:
            self.tree.charge(client, vector, 1)
        elif roles == {client.role} and book.hand_over(pool.agent_id, account, vector):
            self.tree.move(client, vector, 1)
        else:
            self.tree.charge(client, vector, 1)
            self.count_idle(pool)
            # An ancestor's reservation fills a guarantee, so less must be kept free for it.
            self.all_dirty |= book.is_holding_back and not roles <= {"*", REVOCABLE, client.role}
        if not self.is_allocatable(pool.free_vector):
            self.open.pop(pool, None)
        for plan in self.plans.values():
            if plan.is_outlasted_by(client, self.now_us):
                plan.deduct(client, pool, vector)
        if client.wanted is not None:
            self.end_wait(client)
            client.wanted.cover(pool.agent_id, vector, counts)
            self.update_client(client)
        if self.offer_limit.is_set:
            state = self.frameworks[client.framework_id]
            self.offer_limit.promise(state, client, pool.agent_id, vector)
            self._update_is_full(state)

    def answered(self, client: RoleMember, agent: AgentId, vector: Vector | None) -> None:
        """Stop counting `vector` on `agent` (None: everything there) as offered: it was returned or accepted."""
        if client.wanted is not None:
            client.wanted.uncover(agent)
        state = self.frameworks.get(client.framework_id)
        if self.offer_limit.is_set and state is not None:  # None: just removed by an answer in another role
            self.offer_limit.answer(state, client, agent, vector)
            if state.held_back:
                state.held_back = False
                self.all_dirty = True
            self._update_is_full(state)

    def _update_is_full(self, state: FrameworkState) -> None:
        """Recompute whether the framework's unanswered offers have reached the limit."""
        is_full = self.offer_limit.is_reached(state, self.totals)
        if is_full != state.is_full:
            state.is_full = is_full
            self.update_clients(state)


def _own_signature(client: RoleMember) -> str:
    return f"{client.framework_id} {client.role}"


def _add_count(counts: Counter[K], key: K, change: int) -> None:
    counts[key] += change
    if not counts[key]:
        del counts[key]


class PriorityRanges(NamedTuple):
    """By priority group: the lowest priority that holds resources, and the highest that waits."""

    state: AllocatorState
    lowest: dict[Hashable, int]
    highest: dict[Hashable, int]

    def outranks_a_holder(self, client: RoleMember) -> bool:
        """Whether a client of lower priority in its group holds resources."""
        priority = self.state.priority_of(client)
        return priority > self.lowest.get(self.state.priority_group(client), priority)

    def is_outranked(self, client: RoleMember) -> bool:
        """Whether a client of higher priority in its group waits."""
        priority = self.state.priority_of(client)
        return priority < self.highest.get(self.state.priority_group(client), priority)


def state_of(allocator: object) -> AllocatorState | None:
    """The built-in allocator's state, which quotas, priorities and lending need; None for another allocator."""
    state = getattr(allocator, "state", None)
    return state if isinstance(state, AllocatorState) else None
