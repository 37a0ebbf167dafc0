"""Invariants of the queue: what fits starts, nobody starves, backfill delays nobody, and exclusive means alone."""

from __future__ import annotations

from collections.abc import Iterator

from ...actors.allocator.agent_pool import AgentPool
from ...actors.allocator.demand import most_on_one_agent
from ...actors.allocator.nodes import RoleMember
from ...actors.allocator.plans import PlannedStart
from ...actors.allocator.state import AGING_US, AllocatorState, state_of
from ...actors.allocator.vectors import contains, count_fitting
from ...actors.allocator.workers import awaits_workers
from ...actors.master import Master
from ...actors.sharing.host_facts import running_since_us
from ...actors.tables.offer_table import Outstanding
from ...protocol.ids import is_sidecar
from ...protocol.messages.scheduler import Accept, AcceptGang
from ...protocol.messages.values import Demand, Offer
from ...protocol.priorities import EXCLUSIVE_LABEL
from ...protocol.resources.bundle import Resources, total
from ...protocol.validation.quotas import lineage
from ..cluster.cluster import SimCluster
from ..world.trace import Event
from .base import MANY, ClusterInvariant, tasks_of
from .sharing import OffersInvariant


def _client_of(state: AllocatorState, outstanding: Outstanding) -> RoleMember:
    return state.frameworks[outstanding.framework_id].clients[outstanding.offer.role]


def _may_pass_turn(client: RoleMember, taker: RoleMember) -> bool:
    """Elastic work passes its turn to those who could preempt it, which takes another user's declared demand."""
    return client.is_elastic and taker.user is not client.user and taker.wanted is not None


class AJobThatFitsStarts(ClusterInvariant):
    """Declared demand does not wait for three batch allocations beside free hosts that could hold it, unless a quota,
    a planned start, a preemption, a maintenance, `every_host` or the job's own refusal keeps it from them."""

    name = "a-job-that-fits-starts"
    looks_at = ("timer batch",)

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._missed: dict[RoleMember, int] = {}

    def look(self, event: Event) -> None:
        if (master := self.leader_on(event.host)) is None or (state := state_of(master.allocator)) is None:
            return
        awaits_schedulers = master.led.tables.timers.is_armed("returning")  # a new leader does, for a few seconds
        if awaits_schedulers or master.offers or state.claims or any(plan.spare_quota for plan in state.plans.values()):
            self._missed = {}
            return

        fitting = (client for client in list(state.waiting)[:MANY] if self._fits(master, state, client))
        self._missed = {client: self._missed.get(client, 0) + 1 for client in fitting}
        for client, count in self._missed.items():
            if count >= 3:
                self.fail(f"{client.framework_id} waits, although there is room for it")

    def _fits(self, master: Master, state: AllocatorState, client: RoleMember) -> bool:
        if (
            client.wanted is None
            or client.filters
            or len(client.wanted.missing()) != 1
            or awaits_workers(state, client)
        ):
            return False
        ((demand, shape, count),) = client.wanted.missing()
        needed = count if demand.gang else 1
        if demand.exclusive or (demand.gang and not client.wanted.is_untouched) or state.has_no_room(client):
            return False

        kept = {pool for plan in state.plans.values() if plan.client is not client for pool in plan.hosts}
        room = 0
        for pool in state.open:
            if pool.is_plain and pool not in kept and not self._is_barred(master, state, client, demand, pool):
                room += count_fitting(pool.free_vector, shape, most_on_one_agent(demand, needed, pool.free))
        return count_fitting(tuple(state.room(client)), shape, room) >= needed

    def _is_barred(
        self, master: Master, state: AllocatorState, client: RoleMember, demand: Demand, pool: AgentPool
    ) -> bool:
        agent_id = pool.agent_id
        if agent_id in master.cluster.ephemeral and not state.hosts.lasts_for(demand, agent_id):
            return True
        if state.is_kept_from(client, pool) or state.suitability.unmet(demand, agent_id):
            return True
        return agent_id in master.cluster.vacating and state.meets_maintenance(client, pool, state.now_us)


class DemandIsServed(OffersInvariant):
    """Once declared demand has been next in its user's queue for `overdue_after`, it is passed over at most twice for
    each framework that waits. It is passed over if another gets an offer that it could have used."""

    name = "demand-is-served"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._passed: dict[RoleMember, int] = {}
        self._crowd = 0

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        if (state := state_of(master.allocator)) is None:
            return

        self._crowd = max(self._crowd, len(state.waiting) + len(new))
        self._passed = {client: self._passed.get(client, 0) for client in self._overdue(state)}
        for client in self._passed:
            offers = (held.offer for held in new if not _may_pass_turn(client, _client_of(state, held)))
            if any(self._could_use(state, client, offer) for offer in offers):
                self._passed[client] += 1
            if self._passed[client] > 2 * self._crowd:
                self.fail(f"{client.framework_id} is overdue, and was passed over {self._passed[client]} times")

    def _overdue(self, state: AllocatorState) -> Iterator[RoleMember]:
        latest_us = state.now_us - state.overdue_after_us - AGING_US
        for client in state.waiting:
            if client.waits_since_us < latest_us:
                jobs = client.user.jobs
                if not client.preferences.is_queued or (client is jobs.head() and jobs.advanced_us < latest_us):
                    yield client

    def _could_use(self, state: AllocatorState, client: RoleMember, offer: Offer) -> bool:
        wanted = client.wanted
        if wanted is None or wanted.is_gang or wanted.is_exclusive or state.offer_limit.is_set:
            return False
        if offer.agent_id in client.filters or offer.unavailability or state.claims or state.firm:
            return False
        if any(quota.guarantees for role, quota in state.quotas.items() if role in lineage(offer.role)):
            return False

        offered = state.kinds.vector(offer.resources.for_role(client.role))
        usable = tuple(map(min, offered, state.room(client)))
        is_ephemeral = offer.agent_id in state.hosts.ephemeral_hosts()
        for demand, shape, _ in wanted.missing():
            if is_ephemeral and not state.hosts.lasts_for(demand, offer.agent_id):
                continue
            if contains(usable, shape) and not state.suitability.unmet(demand, offer.agent_id):
                return True
        return False


class BackfillDelaysNobody(OffersInvariant):
    """If a job is offered a host on which an earlier job's start is planned, then by all time limits that host still
    has the planned room at the planned time."""

    name = "backfill-delays-nobody"

    def __init__(self, sim: SimCluster) -> None:
        super().__init__(sim)
        self._first_firm: RoleMember | None = None

    def look(self, event: Event) -> None:
        super().look(event)
        if (master := self.leader_on(event.host)) is not None and (state := state_of(master.allocator)) is not None:
            self._first_firm = next(iter(state.firm), None)

    def judge(self, master: Master, new: list[Outstanding]) -> None:
        if (state := state_of(master.allocator)) is None or state.claims:
            return

        for plan in state.plans.values():
            for outstanding in new:
                client = _client_of(state, outstanding)
                if plan.is_certain and self._comes_after(state, client, plan.client):
                    self._check_host(master, state, plan, outstanding)

    def _comes_after(self, state: AllocatorState, client: RoleMember, planned: RoleMember) -> bool:
        if client.preferences.is_queued and client.parent is planned.parent:
            return state.tree.entry_of(client)[:3] > state.tree.entry_of(planned)[:3]
        if client is planned or state.outranks(client, planned) or _may_pass_turn(planned, client):
            return False
        if client.preferences.is_service and (client.preferences.driver or not client.is_elastic):
            return False  # a service may replace its copies, and workers start in their driver's turn

        is_firm = planned is self._first_firm and planned in state.firm
        return is_firm and not (state.book and state.book.guaranteed)

    def _check_host(self, master: Master, state: AllocatorState, plan: PlannedStart, outstanding: Outstanding) -> None:
        offer = outstanding.offer
        pool = state.agents[offer.agent_id]
        limits_ms = [demand.time_limit_ms for demand in master.cluster.frameworks[outstanding.framework_id].demands]
        is_over_in_time = limits_ms and all(0 < 1_000 * ms <= plan.start_us - state.now_us for ms in limits_ms)
        if pool not in plan.hosts or is_over_in_time:
            return

        lasting: list[Resources] = [offer.resources]
        for task in master.cluster.agents[offer.agent_id].tasks:
            limit_us = task.summary.max_completion_ms * 1_000
            if (
                task.held
                and not is_sidecar(task.task_id)
                and not 0 < limit_us <= plan.start_us - running_since_us(task)
            ):
                lasting.append(task.resources)

        left = pool.total.without(total(lasting))
        if not count_fitting(state.kinds.vector(left), plan.hosts[pool], 1):
            self.fail(f"{offer.offer_id} leaves only {left} for the planned start of {plan.client.framework_id}")


class ExclusiveMeansAlone(ClusterInvariant):
    """No task is launched on a host that has an exclusive task, and no exclusive task on a host that has any."""

    name = "exclusive-means-alone"
    looks_at = (Accept, AcceptGang)

    def look(self, event: Event) -> None:
        message = event.message
        assert isinstance(message, Accept | AcceptGang)
        if (master := self.leader_on(event.host)) is None or message.framework_id not in master.cluster.frameworks:
            return

        known = master.cluster.frameworks[message.framework_id].tasks
        for agent_id in dict.fromkeys(
            known[task.task_id].agent_id for task in tasks_of(message) if task.task_id in known
        ):
            tasks = [
                task for task in master.cluster.agents[agent_id].tasks if task.held and not is_sidecar(task.task_id)
            ]
            if len(tasks) > 1 and any(EXCLUSIVE_LABEL in task.summary.labels for task in tasks):
                self.fail(f"an exclusive task shares {agent_id}: {[task.task_id for task in tasks]}")
