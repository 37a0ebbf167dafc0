"""The mirrored state of the cluster: rows by id, with the indexes that endpoints need.

Only the mirror modifies the state. Endpoints may cache values in `made` of an agent or framework, which is cleared
whenever that agent or framework changes.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from msgspec import Struct, field

from mesos_actor.protocol.access import Access
from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, OfferId, Role
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.watching import (
    AgentRow,
    ExecutorRow,
    FrameworkRow,
    MasterRow,
    OfferRow,
    RoleRow,
    TaskRow,
    UsageRow,
)
from mesos_actor.protocol.resources.bundle import Resources, total
from mesos_actor.protocol.task_state import TERMINAL, TaskState

ExecutorKey = tuple[AgentId, FrameworkId, ExecutorId]


class Holder(Struct, eq=False, kw_only=True):
    """The base class of mirrored agents and frameworks, with their tasks, executors and offers."""

    tasks: dict[int, TaskRow] = {}
    """Tasks that are active or whose terminal update is unacknowledged, by number."""
    executors: dict[ExecutorKey, ExecutorRow] = {}
    offers: dict[OfferId, OfferRow] = {}
    states: Counter[TaskState] = field(default_factory=Counter)
    """Number of known tasks in each state, including unreachable and completed ones."""
    made: dict[str, Any] = {}
    """Cache of derived values, cleared on every change."""

    def allocated(self) -> dict[Role, Resources]:
        """Return the resources of tasks and executors, by allocation role."""
        live = (task for task in self.tasks.values() if task.state not in TERMINAL)
        return _by_role((*live, *self.executors.values()))

    def offered(self) -> dict[Role, Resources]:
        """Return the offered resources, by role."""
        return _by_role(self.offers.values())


def _by_role(rows: Iterable[TaskRow | ExecutorRow | OfferRow]) -> dict[Role, Resources]:
    held: dict[Role, list[Resources]] = {}
    for row in rows:
        held.setdefault(row.role, []).append(row.resources)
    return {role: resources for role, bundles in held.items() if (resources := total(bundles))}


class MirroredAgent(Holder):
    """An agent in a gateway's copy of the cluster's state."""

    row: AgentRow
    described: dict[str, Any] = {}
    """Cache of values derived from `row` alone. Copies of the agent share it, so a new row gets a new one."""
    usage: UsageRow | None = None
    """The agent's total use; None unless the mirror lacks the work of other teams."""


class MirroredFramework(Holder):
    """A framework in a gateway's copy of the cluster's state."""

    row: FrameworkRow
    unreachable: dict[int, TaskRow] = {}
    """Tasks on unreachable agents."""
    ended: dict[int, TaskRow] = {}
    """The most recent tasks whose terminal update was acknowledged."""

    def copy(self) -> MirroredFramework:
        """Return a copy that later changes do not affect."""
        made = MirroredFramework(self.row)
        made.tasks = self.tasks.copy()
        made.unreachable = self.unreachable.copy()
        made.ended = self.ended.copy()
        made.executors = self.executors.copy()
        made.offers = self.offers.copy()
        made.states = self.states.copy()
        return made

    def group(self, place: str) -> dict[int, TaskRow]:
        """Return the table for tasks with this `place`."""
        if not place:
            return self.tasks
        if place == "unreachable":
            return self.unreachable
        return self.ended


class MirroredState:
    """A gateway's copy of the cluster's state: all agents, frameworks, tasks, executors, offers and weights."""

    def __init__(self) -> None:
        self.master: MasterRow | None = None
        self.agents: dict[AgentId, MirroredAgent] = {}
        """Includes unreachable and gone agents: see `row.state`."""
        self.frameworks: dict[FrameworkId, MirroredFramework] = {}
        """Includes recently removed frameworks: see `row.unregistered_us`."""
        self.tasks: dict[int, TaskRow] = {}
        """All tasks, by number."""
        self.executors: dict[ExecutorKey, ExecutorRow] = {}
        self.offers: dict[OfferId, OfferRow] = {}
        self.access = Access()
        self.weights: dict[Role, int] = {}
        """Role weights set by an operator, in thousandths."""
        self.quotas: dict[Role, Quota] = {}
        self.census: dict[str, Any] = {}
        """Cache of values derived from the rows of all agents, cleared when one of those changes."""

    # -- for the mirror alone

    def drop_agent(self, agent_id: AgentId) -> None:
        self.census.clear()
        self.agents.pop(agent_id, None)

    def put_agent(self, row: AgentRow) -> None:
        self.census.clear()
        known = self.agents.get(row.agent_id)
        if known is None:
            self.agents[row.agent_id] = MirroredAgent(row)
        else:
            known.row = row
            known.made.clear()
            known.described = {}

    def put_usage(self, row: UsageRow) -> None:
        if (known := self.agents.get(row.agent_id)) is not None:
            known.usage = row
            known.made.clear()

    def address_of(self, task: TaskRow) -> str:
        """Return the address of the task's agent; empty if the agent is forgotten."""
        return self.agents[task.agent_id].row.info.address if task.agent_id in self.agents else ""

    def holder_of_files(self, task: TaskRow, leader: str) -> str:
        """Return whom to ask for the task's files: its agent, or for what a gone agent has saved, the leader."""
        agent = self.agents.get(task.agent_id)
        if agent is None or agent.row.state == "gone":
            return leader
        return agent.row.info.address

    def put_framework(self, row: FrameworkRow) -> None:
        known = self.frameworks.get(row.framework_id)
        if known is None:
            self.frameworks[row.framework_id] = MirroredFramework(row)
        else:
            known.row = row
            known.made.clear()

    def drop_framework(self, framework_id: FrameworkId) -> None:
        """Delete a framework and its tasks."""
        known = self.frameworks.get(framework_id)
        if known is not None:
            for number in (*known.tasks, *known.unreachable, *known.ended):
                self.drop_task(number)
            del self.frameworks[framework_id]

    def put_task(self, row: TaskRow) -> None:
        """Insert or replace a task. Its framework must be known."""
        self.drop_task(row.number)
        framework = self.frameworks[row.framework_id]
        framework.group(row.place)[row.number] = row
        framework.states[row.state] += 1
        framework.made.clear()
        self.index_tasks((row,))

    def index_tasks(self, rows: Iterable[TaskRow]) -> None:
        """Enter tasks that only their frameworks have yet."""
        for row in rows:
            self.tasks[row.number] = row
            if (agent := self.agents.get(row.agent_id)) is not None:
                if not row.place:
                    agent.tasks[row.number] = row
                agent.states[row.state] += 1
                agent.made.clear()

    def drop_task(self, number: int) -> None:
        row = self.tasks.pop(number, None)
        if row is None:
            return
        framework = self.frameworks[row.framework_id]
        agent = self.agents.get(row.agent_id)
        del framework.group(row.place)[number]
        _less(framework, row.state)
        if agent is not None:
            agent.tasks.pop(number, None)
            _less(agent, row.state)

    def put_offer(self, row: OfferRow) -> None:
        self.offers[row.offer_id] = row
        for holder in self._holders(row):
            holder.offers[row.offer_id] = row
            holder.made.clear()

    def drop_offer(self, offer_id: OfferId) -> None:
        row = self.offers.pop(offer_id, None)
        if row is not None:
            for holder in self._holders(row):
                del holder.offers[offer_id]
                holder.made.clear()

    def put_role(self, row: RoleRow) -> None:
        if row.weight_milli:
            self.weights[row.role] = row.weight_milli
        if row.quota is None:
            self.quotas.pop(row.role, None)
        else:
            self.quotas[row.role] = row.quota

    def put_executor(self, row: ExecutorRow) -> None:
        key = (row.agent_id, row.framework_id, row.executor_id)
        self.executors[key] = row
        for holder in self._holders(row):
            holder.executors[key] = row
            holder.made.clear()

    def drop_executor(self, key: ExecutorKey) -> None:
        row = self.executors.pop(key, None)
        if row is not None:
            for holder in self._holders(row):
                del holder.executors[key]
                holder.made.clear()

    def _holders(self, row: OfferRow | ExecutorRow) -> list[Holder]:
        found = (self.agents.get(row.agent_id), self.frameworks.get(row.framework_id))
        return [holder for holder in found if holder is not None]


def _less(holder: Holder, state: TaskState) -> None:
    holder.states[state] -= 1
    if not holder.states[state]:
        del holder.states[state]
    holder.made.clear()
