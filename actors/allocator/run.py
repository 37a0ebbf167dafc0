"""One allocation run: assigns the free resources of each agent to clients.

Agents are visited in random order. The first eligible client (role_tree.py) gets all that it may use on the agent, then
the next client, while anything allocatable is left. Roles below their guarantee go first.
(Mesos: hierarchical.cpp `__generateOffers`)
"""

from __future__ import annotations

import random
from collections.abc import Hashable, Iterator
from itertools import chain

import msgspec

from ...protocol.resources.details import REVOCABLE
from .agent_pool import AgentPool, Bundle, trimmed
from .demand import Wanted
from .interface import Allocation
from .nodes import RoleMember
from .quota_rules import OwedRoles
from .state import AllocatorState

VISITS_PER_RUN = 50
VISITS_PER_BATCH = 20_000
"""How many agents the searches of all gangs may visit with each run and each batch run. Shapes and constraints count
too. No search begins while a whole batch's are owed. So gangs that do not fit cannot slow down the master."""
STARVATION_RUNS = 10
"""A framework starves when its declared demand was skipped in this many runs that made offers, multiplied by the number
of waiting frameworks. Starving frameworks go first, longest wait first. The factor is needed because with one agent per
run and N frameworks, even a fair turn comes only every N runs."""
MAX_OUTRANKING = 8
"""Waiting clients of one priority group that can keep its clients of lower priority from an agent."""
PARK_FROM_AGENTS = 8
"""In a run with at least this many agents, clients that can use none of them are first removed from the order."""
LARGE_RUN_AGENTS = 100
"""A run with at least this many agents does not shuffle them if no client can use any."""
_UNRESERVED = frozenset("*")


class Part(msgspec.Struct, gc=False):
    """What a client gets on one agent."""

    pool: AgentPool
    bundle: Bundle
    counts: list[int]
    """For a gang, the number of its tasks of each shape in the bundle."""


# Finds the offers for a gang: resources for all of its tasks at once, or nothing.
#
# A gang never holds a part of what it needs while it waits for the rest, so two gangs cannot deadlock.


def end_pauses(state: AllocatorState) -> None:
    """After a batch run, let the paused gangs search again if all other gangs could."""
    state.paused_gangs = {
        gang for gang in state.paused_gangs if state.gang_visits >= VISITS_PER_BATCH and gang in state.waiting
    }


def place_gang(state: AllocatorState, client: RoleMember, wanted: Wanted) -> list[Part]:
    """The offers that hold the whole gang, each cut to its tasks; empty if there are none. Allocates nothing."""
    if state.gang_visits >= VISITS_PER_BATCH or client in state.paused_gangs or not wanted.is_untouched:
        return []

    missing = [demand.count for demand in wanted.demands]
    parts: list[Part] = []
    visits = 0
    claimed = {pool: None for pool, claim in state.claims.items() if claim.client is client and pool in state.open}
    for pool in chain(claimed, (pool for pool in state.open if pool not in claimed)):
        offer = state.offer_for(client, pool)
        if isinstance(offer, str):  # the reason why there is none
            visits += 1
            continue

        visits += len(missing) + wanted.constraint_work
        part = _gang_part(state, client, wanted, pool, offer, missing)
        if part is not None:
            parts.append(part)
            _charge(state, client, part.bundle, 1)
            missing = [count - placed for count, placed in zip(missing, part.counts, strict=True)]
            if not any(missing):
                break

    state.gang_visits += visits
    if any(missing) and state.gang_visits >= VISITS_PER_BATCH:
        state.paused_gangs.add(client)

    # The charges only made each further part respect the quotas. Granting the parts charges them for good.
    for part in parts:
        _charge(state, client, part.bundle, -1)
    if any(missing):
        return []
    return parts


def _gang_part(
    state: AllocatorState, client: RoleMember, wanted: Wanted, pool: AgentPool, bundle: Bundle, missing: list[int]
) -> Part | None:
    """Fit missing tasks of a gang into one agent's offer. None if none fits, or it is filtered."""
    limits = []
    for demand, count in zip(wanted.demands, missing, strict=True):
        if not count or state.suitability.unmet(demand, pool.agent_id):
            limits.append(0)
        elif demand.spread:
            limits.append(1)
        else:
            limits.append(count)

    _, vector = bundle
    counts = wanted.packed(vector, limits)
    if not any(counts):
        return None
    if not wanted.is_exclusive:
        bundle = trimmed(bundle, wanted.size_of(counts), state.kinds)

    resources, _ = bundle
    if any(offer_filter.resources.contains(resources) for offer_filter in client.filters.get(pool.agent_id, ())):
        return None
    return Part(pool, bundle, counts)


def _charge(state: AllocatorState, client: RoleMember, bundle: Bundle, sign: int) -> None:
    """Count a planned offer against the quotas, or take that back. The role's own reservations count already."""
    if client.account is not None:
        resources, _ = bundle
        uncounted = resources - resources.reserved(client.account.role)
        client.account.charge(state.kinds.vector(uncounted), sign)


def run(state: AllocatorState, candidates: list[AgentPool], rng: random.Random) -> list[Allocation]:
    """Make all possible offers on `candidates`, which are open agents. Reorders `candidates`."""
    current = _Run(state, candidates)
    if state.gang_visits:
        state.gang_visits = max(0, state.gang_visits - VISITS_PER_RUN)
    if len(candidates) < LARGE_RUN_AGENTS or state.tree.first() is not None:
        rng.shuffle(candidates)

    # The loop runs for every agent, so what it needs is looked up once.
    offers = current.offers
    starving = current.starving
    first = state.tree.first
    owed = current.owed
    move = state.tree.move
    still_open = state.open
    has_rules = bool(state.offer_limit.is_set or current.ranks or state.claims)
    for pool in candidates:
        client = owed.first() if owed is not None and owed.order else first()
        if client is None:
            break
        if client.filters or client.wanted or starving or has_rules:
            current.visit(pool)
        elif not pool.is_plain:
            if not current.offer_both_parts(pool, client):
                current.visit(pool)
        elif client.account is None or client.account.consume(pool.free_vector):
            # Fast path: the result of `visit` for nearly every agent of a large run, without its checks.
            resources, vector = pool.take_all(client)
            move(client, vector, 1)
            del still_open[pool]
            offers.append(Allocation(client.framework_id, pool.agent_id, client.role, resources))
        else:  # the quotas may leave less than all of it
            client.account.charge(pool.free_vector, -1)
            current.visit(pool)
    current.finish(candidates)
    return offers


class _Run:
    """The state of one run."""

    def __init__(self, state: AllocatorState, candidates: list[AgentPool]) -> None:
        self.state = state
        self.offers: list[Allocation] = []
        self._may_park = len(candidates) >= PARK_FROM_AGENTS
        self._parked = _park(state, candidates) if self._may_park else []
        """Clients that can use none of the agents. They are out of the order until the end of the run."""
        self._without_room: list[RoleMember] = []
        """The same for clients from which the quotas keep all unreserved resources."""
        self._gangs_tried: set[RoleMember] = set()
        self.ranks = _ranks(state) if state.prioritized else {}
        self.starving = starving_clients(state)
        self.owed: OwedRoles | None = None
        """The roles below their guarantee; None if no role has one."""
        if state.book is not None and state.book.guaranteed:
            self.owed = OwedRoles(state.book, state.tree)

    def visit(self, pool: AgentPool, only_reserved: bool = False) -> None:
        """Offer the free resources of one agent to the clients, in order."""
        state = self.state
        while pool in state.open:
            choice = self._choose(pool, only_reserved)
            if choice is None:
                return

            client, parts = choice
            for part in parts:
                state.grant(part.pool, client, part.bundle, part.counts)
                resources, _ = part.bundle
                self.offers.append(Allocation(client.framework_id, part.pool.agent_id, client.role, resources))
            if client in self.starving:
                self.starving.remove(client)

    def offer_both_parts(self, pool: AgentPool, client: RoleMember) -> bool:
        """The fast path for an agent with one role's reservation, in a run without further rules: `client`, who is next
        and has no filters or demand, gets the unreserved part, and the next client of that role gets the rest.
        Returns False at the first step that needs the checks of `visit`, which must then continue."""
        state = self.state
        tree = self.state.tree
        parts = pool.split()
        if parts is None:
            return False

        role, unreserved, reserved = parts
        resources, vector = unreserved
        if role in client.scopes or not (state.is_allocatable(vector) and state.is_allocatable(reserved[1])):
            return False
        if client.account is not None and not client.account.consume(vector):
            client.account.charge(vector, -1)
            return False

        pool.take_part(client, unreserved, reserved)
        tree.move(client, vector, 1)
        self.offers.append(Allocation(client.framework_id, pool.agent_id, client.role, resources))

        resources, vector = reserved
        node = tree.roles.get(role)
        if node is None or node.entry is None:
            return False

        owner = tree.first(node)
        if owner is None or owner.filters or owner.wanted:
            return False

        account = owner.account
        if state.book is not None and account is not None:
            is_own = owner.role == account.role == role and vector[0] and vector[1]  # `within_quota` never cuts it
            if not (is_own and state.book.hand_over(pool.agent_id, account, vector)):
                return False

        pool.take_all(owner)
        tree.move(owner, vector, 1)
        del state.open[pool]
        self.offers.append(Allocation(owner.framework_id, pool.agent_id, owner.role, resources))
        return True

    def _choose(self, pool: AgentPool, only_reserved: bool) -> tuple[RoleMember, list[Part]] | None:
        """The first client that may get anything on the agent, and what it gets: for a gang, also on other agents."""
        found = None
        without_room = []
        for client in self._clients_in_order(pool, only_reserved):
            offer = self.state.offer_for(client, pool)
            if isinstance(offer, str):
                if offer == "quota" and self._may_park:
                    without_room.append(client)
            elif not (self.ranks and self._is_outranked(client, pool)):
                parts = self._parts(client, pool, offer)
                if parts:
                    found = client, parts
                    break

        # Only now, because the order must not change while it is walked.
        for client in without_room:
            if client.entry is not None and self.state.has_no_room(client):
                self.state.tree.leave(client)
                self._without_room.append(client)
        return found

    def _parts(self, client: RoleMember, pool: AgentPool, offer: Bundle) -> list[Part]:
        if client.wanted is None or not client.wanted.is_gang:
            if self.state.suitability.exclusion(client.wanted, pool.agent_id):
                return []
            return [Part(pool, offer, counts=[])]
        if client in self._gangs_tried:
            return []
        self._gangs_tried.add(client)
        return place_gang(self.state, client, client.wanted)

    def _is_outranked(self, client: RoleMember, pool: AgentPool) -> bool:
        """Whether a client of higher priority in the same group could use the agent. The turn then passes to the next
        in the order, so the team gains nothing against others."""
        state = self.state
        for peer in self.ranks.get(state.priority_group(client), ()):
            if state.outranks(peer, client) and peer.entry is not None:
                is_refused = isinstance(state.offer_for(peer, pool), str)
                if not (is_refused or state.suitability.exclusion(peer.wanted, pool.agent_id)):
                    return True
        return False

    def finish(self, candidates: list[AgentPool]) -> None:
        """Put the parked clients back. Those without room may still get their reservations."""
        state = self.state
        for client in (*self._parked, *self._without_room):
            if state.may_compete(client):
                state.tree.enter(client)

        self._may_park = False
        if self._without_room:
            for pool in candidates:
                if pool in state.open and not pool.is_plain:
                    self.visit(pool, only_reserved=True)

        if self.offers:
            state.runs += 1

    def _clients_in_order(self, pool: AgentPool, only_reserved: bool) -> Iterator[RoleMember]:
        """Yield the candidate clients in allocation order. The state must not change during the iteration."""
        state = self.state
        claim = state.claims.get(pool)
        if claim is not None and claim.client.entry is not None:
            yield claim.client

        yield from self.starving
        roles = _UNRESERVED if pool.is_plain else pool.free.roles()
        if pool.is_plain or (not only_reserved and "*" in roles and state.is_allocatable(pool.unreserved_vector())):
            if self.owed is not None and self.owed.order:
                yield from self.owed.walk()
            yield from state.tree.walk()
        else:
            roles -= _UNRESERVED
            if REVOCABLE in roles:
                roles |= {role for framework in state.borrowers for role in state.frameworks[framework].roles}
            yield from state.tree.walk_roles(roles)


def _ranks(state: AllocatorState) -> dict[Hashable, list[RoleMember]]:
    """Group -> its waiting clients with the highest priorities. Gangs are left out: one agent is of no use to them."""
    ranks: dict[Hashable, list[RoleMember]] = {}
    for client in sorted(state.waiting, key=state.priority_of, reverse=True):
        peers = ranks.setdefault(state.priority_group(client), [])
        if len(peers) < MAX_OUTRANKING and client.wanted is not None and not client.wanted.is_gang:
            peers.append(client)
    return ranks


def starving_clients(state: AllocatorState) -> list[RoleMember]:
    """The clients whose demand was skipped too often, longest wait first."""
    latest = state.runs - STARVATION_RUNS * len(state.waiting)
    late = [client for client in state.waiting if client.waits_since <= latest and client.entry is not None]
    return sorted(late, key=lambda client: (client.waits_since, client.framework_id, client.role))


def _park(state: AllocatorState, candidates: list[AgentPool]) -> list[RoleMember]:
    """Remove the clients that can use none of these agents from the order, to avoid checking them for every agent."""
    # A demand that exceeds the largest free amount of some resource fits on no agent.
    largest_free: tuple[int, ...] = ()
    if state.waiting:
        largest_free = tuple(map(max, *(pool.free_vector for pool in candidates)))

    parked = [
        client
        for client in state.tree.walk()
        if (client.wanted is not None and not client.wanted.fits(largest_free))
        or (len(client.filters) >= len(candidates) and _all_filtered(state, client, candidates))
    ]
    for client in parked:
        state.tree.leave(client)
    return parked


def _all_filtered(state: AllocatorState, client: RoleMember, candidates: list[AgentPool]) -> bool:
    """Whether filters block all these agents. This holds for the whole run, because free resources only shrink."""
    if client.all_filtered_at == state.growth:
        return True

    filters = client.filters
    for pool in candidates:
        agent_filters = filters.get(pool.agent_id)
        if agent_filters is None:
            return False
        if agent_filters[0].seen != pool.version:
            resources, _ = pool.offerable(client)
            if not any(offer_filter.blocks(resources, pool.version) for offer_filter in agent_filters):
                return False

    if len(candidates) == len(state.open):
        client.all_filtered_at = state.growth
    return True
