"""Warns of a service that keeps its data in an image's VOLUME without a persistent volume, where the next restart
deletes it.
"""

from collections.abc import Iterator
from itertools import islice

from mesos_actor.actors.master_parts.problems.problem import MAX_NAMED, Problem, quoted, sentence
from mesos_actor.actors.master_parts.state.entries import FrameworkEntry
from mesos_actor.protocol.task_state import Notice, TaskState
from mesos_actor.protocol.validation.mounts import NO_VOLUME_REMEDY


def of_image_volumes(service: FrameworkEntry) -> Iterator[Problem]:
    """Yield a problem if an image's VOLUME has no volume. A service's instances are alike, so a few stand for all."""
    for task in islice(service.tasks.values(), MAX_NAMED):
        for time_us, _, reason, message in task.history:
            if reason == Notice.NO_VOLUME and task.state is TaskState.RUNNING:
                yield Problem(
                    kind="service-no-volume",
                    severity="warning",
                    title=f"{service.info.name} loses data whenever an instance restarts",
                    text=sentence(quoted(message)),
                    remedy=sentence(NO_VOLUME_REMEDY),
                    since_us=time_us,
                    framework_id=service.framework_id,
                    task_id=task.task_id,
                )
                return
