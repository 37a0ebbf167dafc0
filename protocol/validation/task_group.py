"""Validation of task groups, which are launched whole or not at all. (Mesos: src/master/validation.cpp)"""

from collections.abc import Container, Sequence

from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.bounds import MAX_NAME_CHARS
from mesos_actor.protocol.messages.values import Command, GroupVolume, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.text import shown
from mesos_actor.protocol.validation.container import mount_point_error
from mesos_actor.protocol.validation.rules import fits, task_error

MAX_GROUP_TASKS = 100
"""The most tasks in a group, which is validated and launched in one turn of the master."""
MAX_GROUP_VOLUMES = 16
"""The most `group_volumes` of one task."""
TOO_LARGE = f"A task group has at most {MAX_GROUP_TASKS} tasks"
MIXED = "A task group needs a Launch of its own, in which all tasks have the same 'group'"


def group_error(
    tasks: Sequence[Task], live: Container[TaskId], unreachable: Container[TaskId], offered: Resources
) -> str | None:
    """Return why the group cannot be launched on `offered`. `live` and `unreachable` are the framework's tasks."""
    if len(tasks) > MAX_GROUP_TASKS:
        return TOO_LARGE
    if all(task.sidecar for task in tasks):
        return "All tasks of the group have 'sidecar' set; add the task that they serve"
    if any(task.init and not task.sidecar for task in tasks):
        return "An init step serves the other tasks of its group; set 'sidecar' too"
    if any(task.queued for task in tasks):
        return "The tasks of a group start together; unset 'queued'"
    seen = set()
    for task in tasks:
        if task.group != tasks[0].group:
            return MIXED
        if task.task_id in seen:
            return f"Task has duplicate ID: {task.task_id}"
        seen.add(task.task_id)
        problem = "A task of a group needs a command" if task.command is None else task_error(task, live, unreachable)
        if problem is None:
            offered, problem = fits(task, {}, offered)
        if problem is not None:
            return f"Task '{task.task_id}' is invalid: {problem}"
    return sharing_error([task.command for task in tasks if task.command is not None])


def sharing_error(commands: Sequence[Command]) -> str | None:
    """Return why the commands of a group cannot share their network and their group volumes, or None."""
    if sum(command.container is not None and command.container.network == "own" for command in commands) > 1:
        return "The tasks of a group cannot share the network 'own'; use 'bridge' or 'host'"
    first = commands[0]
    for command in commands:
        volumes = command.group_volumes
        if len(volumes) > MAX_GROUP_VOLUMES or len({volume.path for volume in volumes}) < len(volumes):
            return f"A task may have at most {MAX_GROUP_VOLUMES} 'group_volumes', each with a path of its own"
        for volume in volumes:
            if problem := _volume_error(volume, bool(command.image)):
                return f"Group volume {shown(volume.name)} at {shown(volume.path)}: {problem}"
        if volumes and not command.image and (first.image or command.user != first.user):
            return "A task with 'group_volumes' needs an image if its group's first task has an image or another user"
    return None


def _volume_error(volume: GroupVolume, has_image: bool) -> str | None:
    if not all(0 < len(text) <= MAX_NAME_CHARS and text.isprintable() for text in (volume.name, volume.path)):
        return f"name and path must have 1 to {MAX_NAME_CHARS} printable characters"
    if {"", ".", ".."} & set(volume.path.removeprefix("/").split("/")):
        return "write the path without '.', '..' and empty parts"
    if volume.path.partition(".")[0] in ("stdin", "stdout", "stderr"):
        return "that is a file of the task's standard streams; choose another path"
    if not has_image and (volume.read_only or "/" in volume.path):
        return "without an image, the path must be a file name in the sandbox, and the volume must be writable"
    return mount_point_error(volume.path) if volume.path.startswith("/") else None
