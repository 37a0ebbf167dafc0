"""Forwards an agent's report of tasks that start slowly: to the tasks' rows, and to the schedulers, whose deadlines
must wait.
"""

from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.state.cluster_state import ClusterState
from mesos_actor.actors.master_parts.state.entries import AgentEntry, TaskEntry
from mesos_actor.protocol.messages.agents import MAX_SLOW_STARTS, SlowStart
from mesos_actor.protocol.messages.containers import FetchState
from mesos_actor.protocol.messages.scheduler import TasksFetching
from mesos_actor.protocol.task_state import TaskState


def apply_slow_starts(ctx: Context, cluster: ClusterState, agent: AgentEntry, starts: tuple[SlowStart, ...]) -> None:
    """Replace the agent's earlier report with `starts`."""
    for start in agent.slow_starts:
        for task in _fetching_tasks(cluster, agent, start):
            _set_staging_message(cluster, task, "")

    agent.slow_starts = starts[:MAX_SLOW_STARTS]
    for start in agent.slow_starts:
        tasks = [task for task in _fetching_tasks(cluster, agent, start) if task.state is TaskState.STAGING]
        for task in tasks:
            _set_staging_message(cluster, task, start.text)

        if tasks and (framework := cluster.frameworks[start.framework_id]).connected:
            task_ids = tuple(task.task_id for task in tasks)
            ctx.send(framework.address, TasksFetching(task_ids, start.text, start.fetch == FetchState.ADVANCING))


def _fetching_tasks(cluster: ClusterState, agent: AgentEntry, start: SlowStart) -> list[TaskEntry]:
    """Find the tasks that a slow start concerns. An agent is believed only about its own tasks."""
    framework = cluster.frameworks.get(start.framework_id)
    if framework is None or start.fetch == FetchState.NONE:
        return []
    tasks = map(framework.tasks.get, start.task_ids)
    return [task for task in tasks if task is not None and task.agent_id == agent.agent_id]


def _set_staging_message(cluster: ClusterState, task: TaskEntry, message: str) -> None:
    """Set the message of a task that is starting. Progress is no change of state, so the history gets no new step."""
    time_us, state, reason, _ = task.history[0]
    if state == TaskState.STAGING:
        task.history[0] = (time_us, state, reason, message)
        cluster.changes.note(task)
