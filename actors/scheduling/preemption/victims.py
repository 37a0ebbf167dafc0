"""Plans where a framework's waiting tasks can go, and which tasks must end for that. Pure: a plan changes nothing.

A task may be preempted for one of two reasons, and neither can apply in both directions:

- Guarantee: the waiting task is within a guarantee of its role. The victim is outside that role, and is above every
  guarantee that it does not share with the waiting task. A role gets offers without asking, so a task is a victim only
  if its role is above the guarantee without its offers and claims.
- Priority: the victim is in the same priority group, and has a lower priority.

Elastic tasks have a third reason, and go before all others (elastic_victims.py).

While it plans, the planner charges its decisions to the allocator's quota accounts, and takes all of that back at the
end. So each decision sees the quotas as the earlier ones would leave them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Hashable, Iterable, Iterator, Sequence
from operator import add, gt, itemgetter, sub
from typing import NamedTuple

import msgspec

from ....protocol.ids import AgentId, FrameworkId, OfferId, Role, TaskId, is_sidecar
from ....protocol.messages.values import Demand, Offer
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import TaskState
from ...constraints import first_unmet, is_one_per_agent, parse_constraint
from ...tables.entries import AgentEntry, ExecutorEntry, TaskEntry
from ...tables.term_tables import TermTables
from ..host import Host
from ..queue.nodes import QueueEntry
from ..queue.quota_book import Account, Meter
from ..state import SchedulingState
from ..vectors import Vector

STREAK_PER_VICTIM = 4
"""After each so many victims in a row, a plan tries one more at once. One at a time, thousands of small tasks would
take longer than the election timeout."""
Holder = tuple[QueueEntry, bool]
"""A job, and whether its offers are meant or its tasks and executors."""


class Holding(NamedTuple):
    """A task, a custom executor or an offer on one agent."""

    job: QueueEntry
    subject: TaskEntry | ExecutorEntry | OfferId
    usable: Vector
    """The part of its resources that the waiting framework could use."""
    unreserved: Vector
    is_ending: bool = False
    """Whether it is a task that is being killed already."""
    sidecars: tuple[TaskEntry, ...] = ()
    """The tasks that end with it; their resources are included."""


def _holder_of(holding: Holding) -> Holder:
    return holding.job, isinstance(holding.subject, str)


class Site(msgspec.Struct, eq=False):
    """One agent in a plan. `holdings` are the possible victims, in the order in which they are chosen."""

    host: Host
    free: Vector
    reserved: Vector
    """The part of `free` that is reserved, and so needs no room in the quotas."""
    holdings: list[Holding]
    is_unwanted: bool
    """Whether the framework is likely to decline the agent. Such agents are chosen last."""
    claimed: Vector
    tasks: int = 0
    """The resources and the number of the waiting tasks that the plan puts here."""
    victims: list[Holding] = []


class Need(NamedTuple):
    """Tasks of one shape that wait."""

    demand: Demand
    shape: Vector
    count: int  # type: ignore[assignment]

    def shape_on(self, site: Site) -> Vector:
        """What one task takes of this agent."""
        return site.host.whole(self.shape) if self.demand.exclusive else self.shape


class VictimPlanner:
    """Makes one plan for one job.
    `offered` returns how much of a guaranteed meter's consumption is in unanswered offers."""

    respects_planned_starts = False

    def __init__(self, state: SchedulingState, job: QueueEntry, offered: Callable[[Meter], int]) -> None:
        self._state = state
        self._offered = offered
        self._job = job
        self._charges: list[tuple[QueueEntry, Vector, bool]] = []
        self._promised: Counter[Meter] = Counter()
        """The part of the plan's charges that is claims and offers."""
        self._planned = state.kinds.zero
        self._level: Account | None = None
        """The account whose guarantee covers the task that is being placed."""

    def plan(
        self,
        needs: Sequence[Need],
        sites: Sequence[Site],
        room_on: Callable[[Demand, Site], int],
        underway: Iterable[tuple[QueueEntry, Vector]],
    ) -> int:
        """Place as many tasks as possible, first where nothing must end. Returns their number; `sites` tell the rest.

        `room_on` is how many tasks of a demand an agent may get. `underway` are the changes of consumption that earlier
        plans will bring about: their claims, and negative ones for their victims.
        """
        try:
            for job, vector in underway:
                self._charge(job, vector, is_promise=min(vector) >= 0)
            return sum(self._place_all(need, sites, room_on) for need in needs)
        finally:
            self._take_back(0)

    def evictable(self, shape: Vector, holders: Iterable[QueueEntry]) -> list[QueueEntry]:
        """Those of `holders` from which a task of this shape may take resources, as the quotas stand."""
        self._level = self._guaranteeing(shape)
        return [holder for holder in holders if holder is not self._job and self._is_victim(holder)]

    def is_guaranteed(self, shape: Vector) -> bool:
        """Whether a task of this shape is within a guarantee."""
        return self._guaranteeing(shape) is not None

    def _place_all(self, need: Need, sites: Sequence[Site], room_on: Callable[[Demand, Site], int]) -> int:
        room = {site: room_on(need.demand, site) for site in sites}
        placed = 0
        for site, with_victims in self._in_order(need, [site for site in sites if room[site] > 0]):
            while placed < need.count and room[site] > 0 and self._place(site, need.shape_on(site), with_victims):
                placed += 1
                room[site] -= 1
            if placed == need.count:
                break
        return placed

    def _in_order(self, need: Need, sites: list[Site]) -> Iterator[tuple[Site, bool]]:
        """Yield the sites without victims, and then with victims by their cost for one task."""
        yield from ((site, False) for site in sites if not site.is_unwanted)
        self._level = self._guaranteeing(need.shape)
        costs = {}
        for site in sites:
            mark = len(self._charges)
            before = (site.free, site.reserved)
            victims = self._choose(site, need.shape_on(site))
            self._take_back(mark)
            site.free, site.reserved = before
            if victims is not None:
                costs[site] = (site.is_unwanted, *self._cost(victims))
        yield from ((site, True) for site in sorted(costs, key=costs.__getitem__))

    def _cost(self, victims: list[Holding]) -> tuple[int, int, int]:
        """Lower is better: a low priority in the job's own group, few kills, and young tasks."""
        state = self._state
        killed = [victim for victim in victims if not (victim.is_ending or isinstance(victim.subject, str))]
        tasks = [
            (victim.job, victim.subject.number if isinstance(victim.subject, TaskEntry) else 0) for victim in killed
        ]
        group = state.priority_group(self._job)
        own = [state.priority_of(task) for task, _ in tasks if state.priority_group(task) == group]
        oldest = min((number for _, number in tasks), default=0)
        return max(own, default=-(1 << 30)), len(tasks), -oldest

    def _place(self, site: Site, shape: Vector, with_victims: bool) -> bool:
        self._level = self._guaranteeing(shape)
        if with_victims:
            victims = self._choose(site, shape)
        elif self._lacking(site, shape):
            victims = None
        else:
            victims = []
        if victims is None:
            return False
        site.victims += victims
        if gone := {victim.subject for victim in victims}:
            site.holdings = [holding for holding in site.holdings if holding.subject not in gone]
        reserved = tuple(map(min, shape, site.reserved))
        self._charge(self._job, tuple(map(sub, shape, reserved)))
        self._planned = tuple(map(add, self._planned, shape))
        site.free = tuple(map(sub, site.free, shape))
        site.reserved = tuple(map(sub, site.reserved, reserved))
        site.claimed = tuple(map(add, site.claimed, shape))
        site.tasks = site.tasks + 1
        return True

    def _choose(self, site: Site, shape: Vector) -> list[Holding] | None:
        """Free the victims that one more task needs, none of which could be spared. None, and no change, if it cannot
        be done."""
        chosen: list[Holding] = []
        start = streak = 0
        while lacking := self._lacking(site, shape):
            victims, end = self._next_victims(site.holdings, start, lacking, 1 + streak // STREAK_PER_VICTIM)
            if not victims:
                self._free(site, chosen, -1)
                return None
            self._free(site, victims, 1)
            if len(victims) > 1 and not self._is_one_step(site, shape, lacking, victims):
                self._free(site, victims, -1)
                streak = 0
                continue
            chosen += victims
            start = end
            streak = streak + len(victims)
        return self._needed(site, shape, chosen)

    def _next_victims(
        self, holdings: list[Holding], start: int, lacking: list[int], at_most: int
    ) -> tuple[list[Holding], int]:
        """The first holdings from `start` that have a lacking kind and may end, and the index after the last."""
        victims = list[Holding]()
        end = start
        may_end: dict[Holder, bool] = {}
        amounts_of = itemgetter(*lacking, lacking[0])  # always a tuple
        for index in range(start, len(holdings)):
            if not any(amounts_of((holding := holdings[index]).usable)):
                continue
            if (holder := _holder_of(holding)) not in may_end:
                may_end[holder] = self._may_end(holder)
            if may_end[holder]:
                victims.append(holding)
                end = index + 1
                if len(victims) == at_most:
                    break
        return victims, end

    def _is_one_step(self, site: Site, shape: Vector, lacking: list[int], freed: list[Holding]) -> bool:
        """Whether the reasons for these victims still hold after the last, so that they held for each."""
        return self._lacking(site, shape) == lacking and all(map(self._may_end, dict.fromkeys(map(_holder_of, freed))))

    def _needed(self, site: Site, shape: Vector, chosen: list[Holding]) -> list[Holding]:
        """Take back the victims that later ones have made unnecessary, and return the others, the last first."""
        needed = chosen[-1:]
        spare = tuple(map(sub, site.free, shape))
        for holding in chosen[-2::-1]:
            if any(map(gt, holding.usable, spare)):
                needed.append(holding)
                continue
            self._free(site, (holding,), -1)
            if self._lacking(site, shape):
                self._free(site, (holding,), 1)
                needed.append(holding)
            spare = tuple(map(sub, site.free, shape))
        return needed

    def _lacking(self, site: Site, shape: Vector) -> list[int]:
        """The kinds of which the agent, or the quotas, have too little for one more task."""
        room = self._state.room(self._job)
        return [
            place
            for place, amount in enumerate(shape)
            if amount > site.free[place] or amount > room[place] + site.reserved[place]
        ]

    def _free(self, site: Site, holdings: Sequence[Holding], sign: int) -> None:
        """Count the holdings as ended, or with `sign` -1 as running again."""
        by_holder: dict[Holder, list[Holding]] = {}
        for holding in holdings:
            by_holder.setdefault(_holder_of(holding), []).append(holding)
        for (job, is_offer), own in by_holder.items():
            usable = [sign * sum(amounts) for amounts in zip(*[holding.usable for holding in own], strict=True)]
            change = tuple(
                [-sign * sum(amounts) for amounts in zip(*[holding.unreserved for holding in own], strict=True)]
            )
            site.free = tuple(map(add, site.free, usable))
            site.reserved = tuple(map(add, site.reserved, map(add, usable, change)))
            self._charge(job, change, is_promise=is_offer)

    def _charge(self, job: QueueEntry, vector: Vector, is_promise: bool = False) -> None:
        self._count(job, vector, is_promise, 1)
        self._charges.append((job, vector, is_promise))

    def _take_back(self, mark: int) -> None:
        while len(self._charges) > mark:
            self._count(*self._charges.pop(), -1)

    def _count(self, job: QueueEntry, vector: Vector, is_promise: bool, sign: int) -> None:
        if job.account is not None:
            job.charge_quota(vector, sign)
            for meter in (meter for account in job.account.chain for meter in account.guaranteed) if is_promise else ():
                self._promised[meter] += sign * vector[meter.resource_index]

    def _guaranteeing(self, shape: Vector) -> Account | None:
        """The deepest account of the job whose guarantee covers one more task, or None.

        Of a kind without a guarantee, the role may take the same share of the cluster as of its largest guarantee.
        Otherwise a small guarantee of cpus would entitle it to all memory.
        """
        totals = self._state.totals
        own = self._job.account
        for account in () if own is None else reversed(own.chain):
            meters = {meter.resource_index: meter for meter in account.guaranteed}
            if not any(shape[place] for place in meters):
                continue
            held = self._state.tree.roles[account.role].amounts
            if all(
                amount <= meters[place].headroom - meters[place].below
                if place in meters
                else any(
                    (held[place] + self._planned[place] + amount) * totals[other] <= meter.guarantee * totals[place]
                    for other, meter in meters.items()
                    if totals[other]
                )
                for place, amount in enumerate(shape)
                if amount
            ):
                return account
        return None

    def _may_end(self, holder: Holder) -> bool:
        job, is_offer = holder
        return self._is_victim(job) and (is_offer or self._is_victim(job, by_use=True))

    def _is_victim(self, holder: QueueEntry, by_use: bool = False) -> bool:
        """Whether there is a reason against the holder; with `by_use`, also without its offers and claims."""
        if self._state.outranks(self._job, holder):
            return True
        level = self._level
        if level is None or holder.account is None or level in holder.account.chain:
            return False
        separate = (account for account in holder.account.chain if account.guaranteed and account not in level.chain)
        return all(any(self._is_above(meter, by_use) for meter in account.guaranteed) for account in separate)

    def _is_above(self, meter: Meter, by_use: bool) -> bool:
        return meter.consumed - meter.guarantee > (self._offered(meter) + self._promised[meter] if by_use else 0)


def is_ending(agent: AgentEntry, task: TaskEntry) -> bool:
    """Whether somebody has asked for the task to be killed."""
    return task.state is TaskState.KILLING or (task.framework_id, task.task_id) in agent.kills


def has_not_ended(subject: TaskEntry | ExecutorEntry | OfferId) -> bool:
    """Whether this is a task or an executor that holds resources, or a task that is queued for them."""
    return subject.is_live if isinstance(subject, TaskEntry) else isinstance(subject, ExecutorEntry) and subject.held


def is_unique(demand: Demand) -> bool:
    """Whether the demand allows only one task on each agent."""
    return any(is_one_per_agent(parse_constraint(text)) for text in demand.constraints)


def tasks_of(agent: AgentEntry, framework_id: FrameworkId, subject: TaskEntry | ExecutorEntry) -> list[TaskEntry]:
    """The task itself, or the executor's tasks that hold resources."""
    if isinstance(subject, TaskEntry):
        return [subject]
    own = (task for task in agent.tasks if task.framework_id == framework_id and task.held)
    return [task for task in own if task.executor_id == subject.info.executor_id]


class Sites:
    """Reads the master's tables for the planner."""

    def __init__(self, tables: TermTables, state: SchedulingState) -> None:
        self._cluster = tables.cluster
        self._outstanding = tables.outstanding
        self._state = state

    def unmet(self, demand: Demand, agent_id: AgentId) -> str | None:
        """The first of the demand's constraints that the agent does not meet, apart from where other tasks run."""
        if demand.needs_lasting_host and agent_id in self._cluster.ephemeral:
            return "the host is ephemeral, and so takes no volume"
        if not demand.constraints or (agent := self._cluster.agents.get(agent_id)) is None:
            return None
        info = agent.info
        offer = Offer(
            OfferId(""), agent_id, info.hostname, demand.role, Resources(), info.attributes, isolation=info.isolation
        )
        return first_unmet(map(parse_constraint, demand.constraints), offer)

    def room_on(self, job: QueueEntry, demand: Demand, site: Site) -> int:
        """How many tasks of the demand the agent may get."""
        agent_id = site.host.agent_id
        if self.unmet(demand, agent_id):
            return 0
        if agent_id in self._cluster.ephemeral and not self._state.facts.lasts_for(demand, agent_id):
            return 0
        if demand.gang:
            return 1 if demand.spread else demand.count
        return int(not self._runs_on(job, site.host.agent_id)) if is_unique(demand) else demand.count

    def _runs_on(self, job: QueueEntry, agent_id: AgentId) -> bool:
        return (job.framework_id, job.role) in self._cluster.agents[agent_id].used

    def site(self, job: QueueEntry, host: Host, holders: Container[QueueEntry]) -> Site:
        """The agent as `job` sees it, with the holdings of `holders`."""
        agent = self._cluster.agents[host.agent_id]
        kinds = self._state.kinds
        holdings = self._tasks(job, agent)
        for framework_id, executors in agent.executors.items():  # last: each takes all its tasks with it
            for executor in (executor for executor in executors.values() if executor.held and executor.info.resources):
                holder = self._holder(framework_id, executor.role)
                holdings.append(Holding(holder, executor, *self._vectors(job, executor.info.resources)))
        for found in self._outstanding.on_agent(agent.agent_id):
            holder = self._holder(found.framework_id, found.offer.role)
            holdings.insert(0, Holding(holder, found.offer.offer_id, *self._vectors(job, found.offer.resources)))
        holdings = [holding for holding in holdings if holding.job in holders]
        free, vector = host.offerable(job)
        is_unwanted = agent.agent_id in self._cluster.frameworks[job.framework_id].declines
        reserved = tuple(map(sub, vector, kinds.vector(free.unreserved())))
        return Site(host, vector, reserved, holdings, is_unwanted, kinds.zero)

    def _tasks(self, job: QueueEntry, agent: AgentEntry) -> list[Holding]:
        """The tasks in the order in which they are chosen: those that are ending, and then the youngest. Priorities
        only reorder the tasks of one group, so that a high priority does not shift the loss to another team."""
        ending = list[Holding]()
        by_age = list[Holding]()
        for task, sidecars in sorted(self._pods(agent).items(), key=lambda pod: -pod[0].number):
            resources = sum((sidecar.resources for sidecar in sidecars), task.resources) if sidecars else task.resources
            holder = self._holder(task.framework_id, task.role)
            has_kill = is_ending(agent, task)
            holding = Holding(holder, task, *self._vectors(job, resources), has_kill, sidecars)
            (ending if has_kill else by_age).append(holding)
        if not self._state.prioritized:
            return ending + by_age
        holders = {holding.job for holding in by_age}
        priority = {holder: self._state.priority_of(holder) for holder in holders}
        group = {holder: self._state.priority_group(holder) for holder in holders}
        groups: dict[Hashable, list[Holding]] = {}
        for holding in sorted(by_age, key=lambda holding: priority[holding.job])[::-1]:
            groups.setdefault(group[holding.job], []).append(holding)
        return ending + [groups[group[holding.job]].pop() for holding in by_age]

    def _pods(self, agent: AgentEntry) -> dict[TaskEntry, tuple[TaskEntry, ...]]:
        """Each task that holds resources, with its sidecars."""
        frameworks = self._cluster.frameworks
        pods: dict[TaskEntry, list[TaskEntry]] = {}
        for task in agent.tasks:
            framework = frameworks[task.framework_id]
            if task.held:
                main = is_sidecar(task.task_id) and framework.tasks.get(TaskId(task.task_id.rpartition(":")[0]))
                if main and main.held and main.role == task.role and main in agent.tasks:
                    pods.setdefault(main, []).append(task)
                else:
                    pods.setdefault(task, [])
        return {task: tuple(sidecars) for task, sidecars in pods.items()}

    def _holder(self, framework_id: FrameworkId, role: Role) -> QueueEntry:
        return self._state.frameworks[framework_id].jobs[role]

    def _vectors(self, job: QueueEntry, resources: Resources) -> tuple[Vector, Vector]:
        """The part of `resources` that the job could use, and the unreserved part."""
        usable = resources.for_role(job.role)
        unreserved = resources.unreserved()
        vector = self._state.kinds.vector(usable)
        return vector, vector if usable is unreserved else self._state.kinds.vector(unreserved)
