"""The views of tasks: a filtered list, and one task with the reason for its state."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from heapq import nlargest
from itertools import chain

from ...protocol.ids import FrameworkId
from ...protocol.messages.watching import TaskRow
from ...protocol.task_state import TERMINAL, TaskState
from ..gateway.mirroring.mirrored_state import MirroredFramework
from .scene import Parts, Query, Row, Scene, limit_of
from .sight import Sight
from .tiles import amounts, load_of

MAX_MESSAGE_CHARS = 300
MAX_WORDS = 8
"""Words of a filter that are applied."""
_WORDS = dict.fromkeys(TaskState, "lost") | {
    TaskState.STAGING: "starting",
    TaskState.STARTING: "starting",
    TaskState.RUNNING: "running",
    TaskState.KILLING: "stopping",
    TaskState.FINISHED: "finished",
    TaskState.FAILED: "failed",
    TaskState.ERROR: "failed",
    TaskState.KILLED: "killed",
    TaskState.UNREACHABLE: "unreachable",
}
MAX_FAILED_FIRST = 5
"""The newest failed tasks, which a list shows before the running ones."""

Test = Callable[[TaskRow], bool]


def state_of(task: TaskRow) -> str:
    """The task's state in a word. A running task that fails its checks is `unhealthy`."""
    return "unhealthy" if task.healthy is False and task.state is TaskState.RUNNING else _WORDS[task.state]


def kind_of(framework: MirroredFramework) -> str:
    kind = framework.row.info.labels.get("mesos-actor/kind", "")
    return kind if kind in ("service", "batch", "cron") else "framework"


def tasks_of(framework: MirroredFramework) -> Iterable[TaskRow]:
    return chain(framework.ended.values(), framework.unreachable.values(), framework.tasks.values())


def task_row(sight: Sight, task: TaskRow) -> Row:
    since_us, _, reason, message = task.history[-1]
    state = state_of(task)
    return {
        "number": task.number,
        "task_id": task.task_id,
        "framework_id": task.framework_id,
        "framework": sight.name_of(task.framework_id),
        "agent_id": task.agent_id,
        "host": sight.host_of(task.agent_id),
        "role": task.role,
        "state": state,
        "since_us": since_us,
        "message": "" if state in ("running", "finished") else (message or reason)[:MAX_MESSAGE_CHARS],
        "resources": amounts(load_of(task.resources)),
    }


def task_list(scene: Scene, tasks: list[TaskRow], limit: int) -> Row:
    """Return the `total`, and as `rows` the unhealthy tasks, the latest failures, the live tasks and the ended ones."""
    scene.scanned += len(tasks) // 2

    def newest(count: int, some: Iterable[TaskRow]) -> list[TaskRow]:
        return nlargest(count, some, key=lambda task: task.history[-1][0])

    live, ended = [one for one in tasks if not one.place], [one for one in tasks if one.place]
    wrong = [one for one in live if one.healthy is False] + [one for one in ended if one.place == "unreachable"]
    failed = newest(MAX_FAILED_FIRST, (one for one in ended if _WORDS[one.state] == "failed"))
    rest = newest(limit, ended) if len(live) < limit else ()
    shown = {task.number: task for task in chain(wrong[:limit], failed, live[:limit], rest)}
    return {"total": len(tasks), "rows": [task_row(scene.sight, task) for task in list(shown.values())[:limit]]}


def matching(scene: Scene, text: str) -> list[TaskRow]:
    """Return the visible tasks that match all words of a filter: `state:`, `host:`, `role:`, `of:` (a framework) and
    `has:` (a resource) with a value, or a part of the task's id, framework, role or host."""
    found = [task for framework in scene.sight.frameworks() for task in tasks_of(framework)]
    scene.scanned += len(found) // 4
    for word in text.lower().split()[:MAX_WORDS]:
        scene.scanned += len(found) + len(scene.sight.state.frameworks) + len(scene.sight.state.agents) // 4
        found = list(filter(_test(scene.sight, word), found))
    return found


def _test(sight: Sight, word: str) -> Test:
    name, _, value = word.partition(":")
    names = {one.row.framework_id: one.row.info.name.lower() for one in sight.frameworks()}
    hosts = {agent_id: one.row.info.hostname.lower() for agent_id, one in sight.state.agents.items()}
    if name == "state":
        return lambda task: state_of(task).startswith(value)
    if name == "host":
        return lambda task: hosts.get(task.agent_id) == value
    if name == "role":
        return lambda task: task.role.lower().startswith(value)
    if name == "of":
        return lambda task: value in (names[task.framework_id], task.framework_id)
    if name == "has":
        return lambda task: task.state not in TERMINAL and task.resources.scalar(value) > 0
    named = {key for key, text in chain(names.items(), hosts.items()) if word in text}
    return lambda task: (
        task.framework_id in named or task.agent_id in named or word in task.task_id.lower() or word in task.role
    )


def tasks(scene: Scene, query: Query) -> Parts:
    """The tasks that match the filter `q`."""
    return {"view": {"tasks": task_list(scene, matching(scene, query.get("q", "")), limit_of(query))}}


def _find_task(sight: Sight, query: Query) -> TaskRow | None:
    """Return the newest visible task with the id `task` in the framework `id`."""
    framework = sight.state.frameworks.get(FrameworkId(query.get("id", "")))
    if framework is None or not sight.sees(framework.row.framework_id):
        return None
    task_id = query.get("task")
    return max((one for one in tasks_of(framework) if one.task_id == task_id), key=lambda t: t.number, default=None)


def task(scene: Scene, query: Query) -> Parts:
    """One task. For a failed one, `blame` compares its host with the others."""
    found = _find_task(scene.sight, query)
    if found is None:
        return {"view": {"task": None}}
    framework = scene.sight.state.frameworks[found.framework_id]
    scene.scanned += (len(framework.tasks) + len(framework.ended)) // 2
    row = task_row(scene.sight, found) | {
        "name": found.name,
        "kind": kind_of(framework),
        "principal": framework.row.info.principal,
        "labels": found.labels,
        "all_resources": str(found.resources),
        "history": found.history,
        "blame": _blame(scene.sight, framework, found) if state_of(found) == "failed" else "",
    }
    return {"view": {"task": row}}


def _blame(sight: Sight, framework: MirroredFramework, failed: TaskRow) -> str:
    """Say whether the host or the work is the likelier cause, from the framework's other tasks."""
    counts = {(here, state): 0 for here in (True, False) for state in ("failed", "worked")}
    for one in tasks_of(framework):
        state = state_of(one)
        if state in ("failed", "running", "finished"):
            counts[one.agent_id == failed.agent_id, "failed" if state == "failed" else "worked"] += 1
    here, host = counts[True, "failed"], sight.host_of(failed.agent_id)
    text = (
        f"Of this framework's known tasks, {here:,} failed and {counts[True, 'worked']:,} worked on {host}; "
        f"{counts[False, 'failed']:,} failed and {counts[False, 'worked']:,} worked on other hosts."
    )
    if counts[False, "failed"] >= here or (counts[False, "failed"] and not counts[False, "worked"]):
        return f"The work fails on other hosts too. {text}"
    if here > 1 and not counts[True, "worked"] and counts[False, "worked"] and not counts[False, "failed"]:
        return f"The host is the likely cause. {text}"
    return text
