"""Describes agents to the planner (victims.py): what is free, what could end, and which constraints hold."""

from __future__ import annotations

from collections.abc import Container, Hashable, Sequence

from ...protocol.errors import InvalidInput
from ...protocol.ids import AgentId, FrameworkId, OfferId, Role, TaskId, is_sidecar
from ...protocol.messages.bounds import MAX_DEMAND_CONSTRAINTS
from ...protocol.messages.values import Demand, Offer
from ...protocol.resources.bundle import Resources
from ...protocol.task_state import TaskState
from ..allocator.agent_pool import AgentPool
from ..allocator.nodes import RoleMember
from ..allocator.state import AllocatorState
from ..allocator.vectors import Vector
from ..constraints import first_unmet, is_one_per_agent, parse_constraint
from ..master_parts.tables.entries import AgentEntry, ExecutorEntry, TaskEntry
from ..master_parts.tables.term_tables import TermTables
from .victims import Holding, Site

KIND_LABEL = "mesos-actor/kind"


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


def is_ending(agent: AgentEntry, task: TaskEntry) -> bool:
    """Whether somebody has asked for the task to be killed."""
    return task.state is TaskState.KILLING or (task.framework_id, task.task_id) in agent.kills


def has_not_ended(subject: TaskEntry | ExecutorEntry | OfferId) -> bool:
    """Whether this is a task or an executor that holds resources, or a task that is queued for them."""
    return subject.is_live if isinstance(subject, TaskEntry) else isinstance(subject, ExecutorEntry) and subject.held


def _is_unique(demand: Demand) -> bool:
    return any(is_one_per_agent(parse_constraint(text)) for text in demand.constraints)


def tasks_of(agent: AgentEntry, framework_id: FrameworkId, subject: TaskEntry | ExecutorEntry) -> list[TaskEntry]:
    """The task itself, or the executor's tasks that hold resources."""
    if isinstance(subject, TaskEntry):
        return [subject]
    own = (task for task in agent.tasks if task.framework_id == framework_id and task.held)
    return [task for task in own if task.executor_id == subject.info.executor_id]


class Sites:
    """Reads the master's tables for the planner."""

    def __init__(self, tables: TermTables, state: AllocatorState) -> None:
        self._cluster = tables.cluster
        self._outstanding = tables.outstanding
        self._state = state

    def unmet(self, demand: Demand, agent_id: AgentId) -> str | None:
        """The first of the demand's constraints that the agent does not meet, apart from where other tasks run."""
        if not demand.constraints or (agent := self._cluster.agents.get(agent_id)) is None:
            return None
        info = agent.info
        offer = Offer(
            OfferId(""), agent_id, info.hostname, demand.role, Resources(), info.attributes, isolation=info.isolation
        )
        return first_unmet(map(parse_constraint, demand.constraints), offer)

    def room_on(self, client: RoleMember, demand: Demand, site: Site) -> int:
        """How many tasks of the demand the agent may get."""
        if self.unmet(demand, site.pool.agent_id):
            return 0
        if demand.gang:
            return 1 if demand.spread else demand.count
        return int(not self._runs_on(client, site.pool.agent_id)) if _is_unique(demand) else demand.count

    def would_decline(self, client: RoleMember, demand: Demand, agent_id: AgentId) -> bool:
        """Whether the framework has refused the agent with a reason, or has its one task for each agent there."""
        is_refused = agent_id in self._cluster.frameworks[client.framework_id].declines
        return is_refused or (self._runs_on(client, agent_id) and not demand.gang and _is_unique(demand))

    def _runs_on(self, client: RoleMember, agent_id: AgentId) -> bool:
        return (client.framework_id, client.role) in self._cluster.agents[agent_id].used

    def site(self, client: RoleMember, pool: AgentPool, holders: Container[RoleMember], evicts: bool) -> Site:
        """The agent as `client` sees it, with the holdings of `holders`. With `evicts` False, they are those that will
        end by themselves."""
        agent, kinds = self._cluster.agents[pool.agent_id], self._state.kinds
        holdings = self._tasks(client, agent, evicts)
        for framework_id, executors in agent.executors.items():  # last: each takes all its tasks with it
            for one in (one for one in executors.values() if one.held and one.info.resources):
                holdings.append(self._holding(client, self._holder(framework_id, one.role), one, one.info.resources))
        for offer_id in self._outstanding.of_agent(agent.agent_id):
            found = self._outstanding.get(offer_id)
            if found is not None:
                holder = self._holder(found.framework_id, found.offer.role)
                holdings.insert(0, self._holding(client, holder, offer_id, found.offer.resources))
        holdings = [one for one in holdings if one.client in holders]
        free, vector = pool.offerable(client)
        is_unwanted = agent.agent_id in self._cluster.frameworks[client.framework_id].declines
        return Site(pool, vector, kinds.vector(free.unreserved()), holdings, is_unwanted)

    def _tasks(self, client: RoleMember, agent: AgentEntry, evicts: bool) -> list[Holding]:
        """The tasks in the order in which they are chosen: those that are ending, and then the youngest. Priorities
        only reorder the tasks of one group, so that a high priority does not shift the loss to another team."""
        ending, by_age = list[Holding](), list[Holding]()
        for task, sidecars in sorted(self._pods(agent, evicts).items(), key=lambda pod: -pod[0].number):
            resources = sum((one.resources for one in sidecars), task.resources) if sidecars else task.resources
            holder, has_kill = self._holder(task.framework_id, task.role), is_ending(agent, task)
            holding = Holding(holder, task, *self._vectors(client, resources), has_kill, sidecars)
            (ending if has_kill else by_age).append(holding)
        if not self._state.prioritized:
            return ending + by_age
        holders = {one.client for one in by_age}
        priority = {one: self._state.priority_of(one) for one in holders}
        group = {one: self._state.priority_group(one) for one in holders}
        groups: dict[Hashable, list[Holding]] = {}
        for holding in sorted(by_age, key=lambda one: priority[one.client])[::-1]:
            groups.setdefault(group[holding.client], []).append(holding)
        return ending + [groups[group[holding.client]].pop() for holding in by_age]

    def _pods(self, agent: AgentEntry, with_services: bool) -> dict[TaskEntry, tuple[TaskEntry, ...]]:
        """Each task that holds resources, with its sidecars."""
        frameworks = self._cluster.frameworks
        pods: dict[TaskEntry, list[TaskEntry]] = {}
        for task in agent.tasks:
            framework = frameworks[task.framework_id]
            if task.held and (with_services or framework.info.labels.get(KIND_LABEL) != "service"):
                main = is_sidecar(task.task_id) and framework.tasks.get(TaskId(task.task_id.rpartition(":")[0]))
                if main and main.held and main.role == task.role and main in agent.tasks:
                    pods.setdefault(main, []).append(task)
                else:
                    pods.setdefault(task, [])
        return {task: tuple(sidecars) for task, sidecars in pods.items()}

    def _holder(self, framework_id: FrameworkId, role: Role) -> RoleMember:
        return self._state.frameworks[framework_id].clients[role]

    def _holding(
        self, client: RoleMember, holder: RoleMember, subject: TaskEntry | ExecutorEntry | OfferId, resources: Resources
    ) -> Holding:
        return Holding(holder, subject, *self._vectors(client, resources))

    def _vectors(self, client: RoleMember, resources: Resources) -> tuple[Vector, Vector]:
        """The part of `resources` that the client could use, and the unreserved part."""
        usable, unreserved = resources.for_role(client.role), resources.unreserved()
        vector = self._state.kinds.vector(usable)
        return vector, vector if usable is unreserved else self._state.kinds.vector(unreserved)
