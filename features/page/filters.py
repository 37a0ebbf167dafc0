"""The filters that are typed above the web page's lists of jobs and tasks. A key means what the option of that name
means to `jobs` and `tasks`. Any other word is searched for, in any case.
"""

from collections.abc import Callable
from itertools import chain

from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredFramework
from mesos_actor.features.jobs.selection import JobSelection
from mesos_actor.features.page.lookups import FAILURES, is_named, tasks_of
from mesos_actor.features.page.scene import Scene
from mesos_actor.features.page.visibility import Visibility
from mesos_actor.protocol.messages.watching import TaskRow
from mesos_actor.protocol.task_state import TERMINAL, TaskState
from mesos_actor.protocol.validation.quotas import lineage

MAX_WORDS = 8
"""The most words of a filter that are applied."""


def parse_job_filter(text: str) -> tuple[JobSelection, str]:
    """Return what `owner:` and `state:` select, and the other words."""
    values = {}
    words = []
    for word in text.split()[:MAX_WORDS]:
        key, colon, value = word.partition(":")
        if colon and key in ("owner", "state"):
            values[key] = value
        else:
            words.append(word)
    return JobSelection(values.get("owner", ""), values.get("state", "")), " ".join(words)


def has_words(job: MirroredFramework, words: str) -> bool:
    """Whether each word names the job, or is a part of its name, role or owner."""
    info = job.row.info
    searched = " ".join((info.name, *info.roles, info.principal)).casefold()
    return all(word.casefold() in searched or is_named(job, word) for word in words.split()[:MAX_WORDS])


def state_of(task: TaskRow) -> str:
    """The task's state in a word. A running task that fails its checks is `unhealthy`."""
    return "unhealthy" if task.healthy is False and task.state is TaskState.RUNNING else task.state.lower()


def matching_tasks(scene: Scene, text: str) -> list[TaskRow]:
    """Return the visible tasks that match all words of a filter: `state:`, `host:`, `role:`, `owner:`, `job:` (or
    `of:`) and `has:` (a resource) with a value, or a part of the task's id, framework, role, host or error."""
    found = [task for framework in scene.visibility.frameworks() for task in tasks_of(framework)]
    scene.scanned += len(found) // 4
    # A batch queues tasks at hosts, and drops those that another host can start sooner. They have never run.
    if "state:dropped" not in text.lower().split():
        found = [task for task in found if task.state is not TaskState.DROPPED]
    for word in text.split()[:MAX_WORDS]:
        scene.scanned += len(found) + len(scene.visibility.state.frameworks) + len(scene.visibility.state.agents) // 4
        found = list(filter(_test(scene.visibility, word), found))
    return found


def _test(visibility: Visibility, word: str) -> Callable[[TaskRow], bool]:
    key, colon, value = word.partition(":")
    hosts = {agent_id: agent.row.info.hostname.casefold() for agent_id, agent in visibility.state.agents.items()}
    match key if colon else "":
        case "state":
            return lambda task: value.lower() in (task.state.lower(), state_of(task))
        case "host":
            return lambda task: hosts.get(task.agent_id) == value.casefold()
        case "role":
            return lambda task: value in lineage(task.role)
        case "job" | "of":
            ids = {job.row.framework_id for job in visibility.frameworks() if is_named(job, value)}
            return lambda task: task.framework_id in ids
        case "owner":
            owned = {job.row.framework_id for job in visibility.frameworks() if job.row.info.principal == value}
            return lambda task: task.framework_id in owned
        case "has":
            return lambda task: task.state not in TERMINAL and task.resources.scalar(value) > 0

    part = word.casefold()
    names = ((job.row.framework_id, job.row.info.name.casefold()) for job in visibility.frameworks())
    named = {key for key, name in chain(names, hosts.items()) if part in name}
    return lambda task: task.framework_id in named or task.agent_id in named or part in _text_of(task).casefold()


def _text_of(task: TaskRow) -> str:
    return f"{task.task_id} {task.role} {task.history[-1][3] if task.state in FAILURES else ''}"
