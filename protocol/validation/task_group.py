"""Validation of task groups, which are launched whole or not at all. (Mesos: src/master/validation.cpp)"""

from __future__ import annotations

from collections.abc import Container, Sequence

from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.values import AgentInfo, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.checks import unsupported_error
from mesos_actor.protocol.validation.rules import fits, task_error

MAX_GROUP_TASKS = 100
"""A group is validated and launched in one turn of the master."""
TOO_LARGE = f"A task group has at most {MAX_GROUP_TASKS} tasks"
MIXED = "A task group needs a Launch of its own, in which all tasks have the same 'group'"


def group_error(
    tasks: Sequence[Task], live: Container[TaskId], unreachable: Container[TaskId], offered: Resources, agent: AgentInfo
) -> str | None:
    """Return why the group cannot be launched on `offered`. `live` and `unreachable` are the framework's tasks."""
    if len(tasks) > MAX_GROUP_TASKS:
        return TOO_LARGE
    if not agent.http_port:  # older agents would ignore Task.group, and none of them reports an HTTP port
        return f"Agent {agent.hostname} does not run task groups; start it with --http on"
    seen = set()
    for task in tasks:
        if task.group != tasks[0].group:
            return MIXED
        if task.task_id in seen:
            return f"Task has duplicate ID: {task.task_id}"
        seen.add(task.task_id)
        problem = "A task of a group needs a command" if task.command is None else task_error(task, live, unreachable)
        problem = problem or unsupported_error(task, agent)
        if problem is None:
            offered, problem = fits(task, {}, offered)
        if problem is not None:
            return f"Task '{task.task_id}' is invalid: {problem}"
    return None
