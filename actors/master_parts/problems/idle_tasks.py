"""Reports the problem of tasks that will soon be ended at their idle limit."""

from collections.abc import Iterator

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named
from mesos_actor.actors.master_parts.state.entries import TaskEntry
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.task_state import TaskState


def of_idle_tasks(view: View) -> Iterator[Problem]:
    """Yield one problem for each framework that the asker sees, and whose tasks an agent has warned."""
    by_framework: dict[FrameworkId, list[TaskEntry]] = {}
    for agent in view.cluster.agents.values():
        for framework_id, task_id in agent.idle_tasks:
            framework = view.cluster.frameworks.get(framework_id)
            task = framework.tasks.get(task_id) if framework is not None and view.viewer.sees(framework_id) else None
            if task is not None and task.agent_id == agent.agent_id and task.state is TaskState.RUNNING:
                by_framework.setdefault(framework_id, []).append(task)

    for framework_id, tasks in by_framework.items():
        name = view.cluster.frameworks[framework_id].info.name
        yield Problem(
            kind="task-idle",
            severity="warning",
            title=f"{counted(len(tasks), 'task')} of {name} will soon reach the idle limit",
            text=f"Nothing computes in {named([task.task_id for task in tasks])}, and no session has traffic.",
            remedy="To keep a task, use it: any `exec` resets the idle time.",
            command=command("show", str(id_number(framework_id))),
            since_us=min(task.updated_us for task in tasks),
            count=len(tasks),
            framework_id=framework_id,
            task_id=tasks[0].task_id,
        )
