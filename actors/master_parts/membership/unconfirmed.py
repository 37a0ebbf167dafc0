"""Finds the tasks, executors and kills that an agent has not confirmed, so that the master can ask again.

Messages can be lost silently while a link stays up. An agent retries its unacknowledged updates, but only the master
can detect orders that never reached the agent. (Mesos relies on TCP and on re-registration for this.)
"""

from __future__ import annotations

from ....protocol.ids import ExecutorId, FrameworkId, TaskId
from ....protocol.task_state import TERMINAL, TaskState
from ..tables.entries import AgentEntry

STAGING_DOUBT_US = 10_000_000
"""A task that has had no update this long after its launch is reconciled with its agent."""
MAX_DOUBTS = 1_000
"""Limit on each of tasks, executors and kills checked per agent and ping; the rest follow later."""


def unconfirmed_tasks(agent: AgentEntry, now_us: int) -> list[tuple[FrameworkId, TaskId]]:
    """The tasks that the agent has not confirmed in time; those never reconciled come first."""
    since_us = now_us - STAGING_DOUBT_US
    found = [
        task
        for task in agent.tasks
        if task.state is TaskState.STAGING and max(task.history[-1][0], task.asked_us) <= since_us
    ]
    found.sort(key=lambda task: task.asked_us)
    for task in found[:MAX_DOUBTS]:
        task.asked_us = now_us
    return [(task.framework_id, task.task_id) for task in found[:MAX_DOUBTS]]


def idle_executors(agent: AgentEntry) -> list[tuple[FrameworkId, ExecutorId]]:
    """The executors without tasks. If one has ended, it holds its resources until the master learns of that."""
    if not agent.executors:
        return []
    busy = {(task.framework_id, task.executor_id) for task in agent.tasks if task.state not in TERMINAL}
    idle = [(f, e) for f, executors in agent.executors.items() for e in executors if (f, e) not in busy]
    return idle[:MAX_DOUBTS]


def due_kills(agent: AgentEntry) -> list[tuple[FrameworkId, TaskId, int]]:
    """The kills to resend at this ping: tasks that have not ended, with their grace periods."""
    due = [(framework, task, grace_ms) for (framework, task), grace_ms in list(agent.kills.items())[:MAX_DOUBTS]]
    for framework, task, grace_ms in due if len(due) < len(agent.kills) else ():
        del agent.kills[framework, task]  # to the end, so that the others have their turn
        agent.kills[framework, task] = grace_ms
    return due
