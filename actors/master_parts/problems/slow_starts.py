"""Reports the problem of tasks whose start hangs on a path, on a name service, or on the source of an image
or a file.
"""

from collections.abc import Iterator
from typing import NamedTuple

from mesos_actor.actors.master_parts.inspection.queries import View
from mesos_actor.actors.master_parts.problems.problem import Problem, command, counted, named, quoted, sentence
from mesos_actor.actors.master_parts.state.entries import AgentEntry
from mesos_actor.protocol.ids import FrameworkId, TaskId, id_number
from mesos_actor.protocol.messages.containers import FetchState
from mesos_actor.protocol.task_state import TaskState

_OF_PATH = "Repair the mount or its server, and the start goes on. Or cancel the job."
_OF_FETCH = "The start goes on when the server is back. If the address is wrong, cancel the job."


class _Hanging(NamedTuple):
    agent: AgentEntry
    task_ids: list[TaskId]
    text: str
    since_us: int
    remedy: str


def of_slow_starts(view: View) -> Iterator[Problem]:
    """Yield one problem for each framework that the asker sees, and that has tasks whose start hangs."""
    by_framework: dict[FrameworkId, list[_Hanging]] = {}
    for agent in view.cluster.agents.values():
        if agent.slow_starts and agent.connected:
            for framework_id, hanging in _still_hanging(view, agent):
                by_framework.setdefault(framework_id, []).append(hanging)

    for framework_id, found in by_framework.items():
        first = min(found, key=lambda hanging: (hanging.agent.agent_id != view.asked_agent_id, hanging.since_us))
        count = sum(len(hanging.task_ids) for hanging in found)
        hosts = sorted({hanging.agent.info.hostname for hanging in found})
        causes = dict.fromkeys(quoted(hanging.text) for hanging in (first, *found))
        name = view.cluster.frameworks[framework_id].info.name
        yield Problem(
            kind="start-hangs",
            severity="critical",
            title=f"{counted(count, 'task')} of {name} cannot start",
            text=sentence(f"on {named(hosts)}, {named(list(causes))}"),
            remedy=first.remedy,
            command=command("why", str(id_number(framework_id))),
            since_us=first.since_us,
            count=count,
            agent_id=first.agent.agent_id,
            framework_id=framework_id,
            task_id=first.task_ids[0],
        )


def _still_hanging(view: View, agent: AgentEntry) -> Iterator[tuple[FrameworkId, _Hanging]]:
    """Find the agent's reported starts that still hang. An agent is believed only about its own tasks, and only until
    they have started or ended.
    """
    for start in agent.slow_starts:
        framework = view.cluster.frameworks.get(start.framework_id)
        if framework is None or start.fetch == FetchState.ADVANCING or not view.viewer.sees(start.framework_id):
            continue

        tasks = (framework.tasks.get(task_id) for task_id in start.task_ids)
        task_ids = [
            task.task_id
            for task in tasks
            if task is not None and task.agent_id == agent.agent_id and task.state is TaskState.STAGING
        ]
        if task_ids:
            remedy = _OF_FETCH if start.fetch else _OF_PATH
            yield start.framework_id, _Hanging(agent, task_ids, start.text, start.since_us + agent.shift_us, remedy)
