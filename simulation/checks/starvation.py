"""Invariants against starvation by another team: preemptions, holds and idle offers are bounded."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from ...actors.actor import SECOND_US
from ...actors.allocator.nodes import RoleMember
from ...actors.allocator.policy import policy_of
from ...actors.allocator.state import AllocatorState
from ...actors.allocator.vectors import Vector
from ...actors.master import Master
from ...actors.master_parts.tables.entries import FrameworkEntry, TaskEntry
from ...actors.master_parts.tables.offer_table import Outstanding
from ...actors.sharing.repeated_victims import MIN_PROTECTION_US
from ...protocol.ids import FrameworkId, is_sidecar
from ...protocol.ownership import PREEMPTION
from ...protocol.priorities import priority_of
from ...protocol.validation.quotas import lineage
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import ClusterInvariant

SLACK_US = 5 * SECOND_US
"""Time for the periodic passes to notice a waiting task."""
IDLE_BURST, IDLE_PERMILLE = 12, 200
"""The allocation intervals that a team's offers may be idle: at once, and in the long run."""


class _Streak:
    """The preemptions of one framework since any of its tasks last ended otherwise."""

    def __init__(self, since_us: int) -> None:
        self.since_us = since_us
        self.running: set[TaskEntry] = set()
        self.victims: set[TaskEntry] = set()
        #: size of a task -> the most that ran at once
        self.widest: Counter[str] = Counter()


class PreemptionIsBounded(ClusterInvariant):
    """While the quotas and the agents stay as they are, the guarantees of one top-level role preempt the same work only
    a logarithmic number of times. So a task that is started again after each preemption finishes in the end."""

    name = "preemption-is-bounded"
    looks_at = ("timer claims",)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._conditions: object = None
        self._streaks: dict[FrameworkEntry, _Streak] = {}

    def look(self, event: Event) -> None:
        leader = self.sim.leading_host()
        if leader is None or leader.name != event.host or not leader.actor.cluster.quotas:
            return
        cluster, now_us = leader.actor.cluster, self.sim.world.now_us
        conditions = (cluster, dict(cluster.quotas), [(one.total, one.connected) for one in cluster.agents.values()])
        if conditions != self._conditions:
            self._conditions, self._streaks = conditions, {}
        teams = len({lineage(role)[0] for role, quota in cluster.quotas.items() if quota.guarantees})
        highest = max((priority_of(one.info.labels) for one in cluster.frameworks.values()), default=0)
        for framework in cluster.frameworks.values():
            running = {task for task in framework.tasks.values() if task.held and not is_sidecar(task.task_id)}
            streak = self._streaks.get(framework)
            has_ended = streak is not None and any(task.killed_by != PREEMPTION for task in streak.running - running)
            if streak is None or has_ended or priority_of(framework.info.labels) < highest:
                self._streaks[framework] = streak = _Streak(now_us)
            streak.running = running
            streak.victims |= {task for task in running if task.killed_by == PREEMPTION}
            streak.widest |= Counter(f"{task.role} {task.resources.scalars()}" for task in running)
            times = 2 + ((now_us - streak.since_us) // MIN_PROTECTION_US + 1).bit_length()
            if len(streak.victims) > max(1, teams) * streak.widest.total() * times:
                self.fail(f"{framework.framework_id} has lost {len(streak.victims)} tasks in a row, and finished none")


class _AmongTeams(ClusterInvariant):
    """An invariant that is checked after each batch allocation, while the access table has several teams."""

    looks_at = ("timer batch",)

    def look(self, event: Event) -> None:
        leader = self.sim.leading_host()
        if leader is None or leader.name != event.host or leader.actor.cluster.access.team_count < 2:
            return
        if (policy := policy_of(leader.actor.allocator)) is not None:
            self.judge(leader.actor, policy.state)

    def judge(self, master: Master, state: AllocatorState) -> None:
        """Check the leader's state."""


def _wanting(
    master: Master, state: AllocatorState, other_than: str, agent: str, vector: Vector
) -> Iterator[RoleMember]:
    """The clients outside a top-level role that wait for `vector`, without constraints, gang, filter or offer."""
    for client in state.waiting:
        if client.top_role == other_than or client.wanted is None or agent in client.filters:
            continue
        is_plain = not any(one.gang or one.constraints for one in client.wanted.demands)
        if is_plain and client.wanted.fits(vector) and not master.offers.count_of(client.framework_id):
            yield client


class WideHoldsYield(_AmongTeams):
    """A team that has no resources, and has had no hold, does not wait for longer than `hold_timeout_ms` and
    `demand_patience_ms` for free resources that another team holds on more than its equal part of the agents."""

    name = "wide-holds-yield"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._since_us: dict[RoleMember, int] = {}
        self._holders: set[str] = set()

    def judge(self, master: Master, state: AllocatorState) -> None:
        now_us, settings = self.sim.world.now_us, master.cluster.settings
        widths = Counter(claim.client for claim in state.claims.values() if claim.is_weak)
        self._holders |= {client.top_role for client in widths}
        known, self._since_us = self._since_us, {}
        for pool, claim in state.claims.items():
            if widths[claim.client] * master.cluster.access.team_count > len(state.agents) and not state.prioritized:
                for client in _wanting(master, state, claim.client.top_role, pool.agent_id, pool.unreserved_vector()):
                    is_new = client.top_role not in self._holders and not any(state.tree.roles[client.top_role].amounts)
                    if is_new and not state.quotas and not state.has_no_room(client):
                        self._since_us[client] = known.get(client, now_us)
        for client, since_us in self._since_us.items():
            if now_us - since_us > (settings.hold_timeout_ms + settings.demand_patience_ms) * 1_000 + SLACK_US:
                self.fail(f"{client.framework_id} has waited {(now_us - since_us) // SECOND_US} s for held resources")


class IdleOffersAreBounded(_AmongTeams):
    """Offers on which a team launches nothing keep another team waiting for at most a fifth of the time."""

    name = "idle-offers-are-bounded"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._count = 0
        #: offer id -> (the offer, the batch allocations at which it was old and wanted, its framework's tasks then)
        self._watched: dict[str, tuple[Outstanding, set[int], set[TaskEntry]]] = {}
        #: top-level role -> the batch allocations at which its offers were idle
        self._idle: dict[str, set[int]] = {}

    def judge(self, master: Master, state: AllocatorState) -> None:
        self._count += 1
        known, self._watched = self._watched, {}
        for one in master.offers.all():
            offer, vector = one.offer, state.kinds.vector(one.offer.resources.unreserved())
            is_old = self.sim.world.now_us - (one.expires_us - master.offers.timeout_us) >= SECOND_US
            if (
                is_old
                and all(vector[:2])
                and any(_wanting(master, state, lineage(offer.role)[0], offer.agent_id, vector))
            ):
                watched = known.pop(offer.offer_id, None) or (one, set(), self._tasks(master, one.framework_id))
                watched[1].add(self._count)
                self._watched[offer.offer_id] = watched
        for one, counts, tasks in known.values():
            if master.offers.get(one.offer.offer_id) is None and self._tasks(master, one.framework_id) <= tasks:
                idle = self._idle.setdefault(lineage(one.offer.role)[0], set())
                idle |= counts
                for number, since in enumerate(sorted(idle, reverse=True)):
                    if number > IDLE_BURST + (self._count - since) * IDLE_PERMILLE // 1_000:
                        self.fail(f"offers to '{one.offer.role}' were idle at {number} of {self._count - since} checks")

    def _tasks(self, master: Master, framework_id: FrameworkId) -> set[TaskEntry]:
        framework = master.cluster.frameworks.get(framework_id)
        return set() if framework is None else {*framework.tasks.values(), *framework.completed}


STARVATION: tuple[type[ClusterInvariant], ...] = (PreemptionIsBounded, WideHoldsYield, IdleOffersAreBounded)
