"""Authorization of named Docker volumes. The operator grants each volume to principals with `--docker-volumes`."""

from __future__ import annotations

from collections.abc import Collection

from ...protocol.ids import Principal
from ...protocol.messages.values import Task


def volume_refusal(task: Task, principal: Principal, grants: Collection[str]) -> str | None:
    """Return why a framework of `principal` may not mount the task's named volumes; None if it may. Each of `grants`
    is `PRINCIPAL=VOLUME`."""
    command = task.command if task.executor is None else task.executor.command
    if command is not None and command.container is not None:
        for volume in command.container.volumes:
            if volume.name and (grant := f"{principal}={volume.name}") not in grants:
                return f"volume: {volume.name!r} is not granted on this agent; start it with --docker-volumes {grant}"
    return None
