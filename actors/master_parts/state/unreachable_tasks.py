"""A table of the tasks that this leader has reported as unreachable without having an entry for them.

A leader that marks an agent unreachable remembers its tasks and resolves them when the agent returns. The next leader
learns of such tasks only from frameworks' reconciliation requests. After replying UNREACHABLE it must also deliver
the outcome: an agent that returns without such a task is asked to report it as missing.
"""

from mesos_actor.protocol.ids import (
    AgentId,
    FrameworkId,
    Principal,
    TaskId,
    id_error,
)

MAX_AWAITED = 10_000
"""Limit on awaited tasks per client, which could invent task ids. The oldest is evicted; its framework learns its state
at the next reconciliation."""
type TaskKey = tuple[FrameworkId, TaskId]


class UnreachableTasks:
    """A table, by agent, of the tasks that were reported as unreachable and whose outcome is still awaited. The caller
    must skip frameworks that have since been removed.
    """

    def __init__(self) -> None:
        self._by_principal: dict[Principal, dict[tuple[AgentId, TaskKey], None]] = {}
        self._by_agent: dict[AgentId, dict[TaskKey, Principal]] = {}

    def add(self, principal: Principal, framework_id: FrameworkId, task_id: TaskId, agent_id: AgentId) -> None:
        """Record that a task on this agent was reported as unreachable to a framework of `principal`. Invalid task ids
        are ignored."""
        if id_error(task_id) is not None:
            return

        awaited = self._by_principal.setdefault(principal, {})
        key = (framework_id, task_id)
        awaited[agent_id, key] = None
        self._by_agent.setdefault(agent_id, {})[key] = principal
        if len(awaited) > MAX_AWAITED:
            oldest_agent_id, oldest_key = next(iter(awaited))
            del awaited[oldest_agent_id, oldest_key]
            del self._by_agent[oldest_agent_id][oldest_key]

    def pop(self, agent_id: AgentId) -> list[TaskKey]:
        """Remove and return the tasks awaited on this agent, whose outcome is now known."""
        awaited = self._by_agent.pop(agent_id, {})
        for key, principal in awaited.items():
            del self._by_principal[principal][agent_id, key]
        return list(awaited)
