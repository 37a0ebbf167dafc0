"""Gets the new images onto an instance's host before a `stop-first` update stops that instance. Pure.

Nothing is stored. A restarted scheduler asks again, and a host that has the image answers at once.
"""

from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

import msgspec

from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId
from mesos_actor.protocol.messages.containers import PullImage
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import ContainerSpec
from mesos_actor.protocol.validation.image_reference import is_in_sandbox

PULL = "pull-"
"""The prefix of the id of each pull request."""
POLL_US = 500_000
"""The pause before a host is asked again about an unfinished image pull."""
MAX_PULLS = 50
"""The most image pulls of one service at a time. Further hosts wait for their turn."""


class _Image(NamedTuple):
    container: ContainerSpec
    user: str


class _Pull(msgspec.Struct):
    operation_id: str = ""
    """That of the request that has no answer yet."""
    ask_at_us: int = 0
    failures: int = 0
    error: str = ""
    progress: str = ""
    is_done: bool = False


class ImagePulls:
    """The pulls of new images onto the hosts of the instances that a service's update would stop next."""

    def __init__(self, state: ServiceState) -> None:
        self._state = state
        self._pulls: dict[tuple[AgentId, _Image], _Pull] = {}
        self._earlier: dict[tuple[AgentId, _Image], _Pull] = {}
        self._requests = 0

    def begin_step(self) -> None:
        """Call this before each step of the update. Only the pulls that the step asks for again go on."""
        self._earlier = self._pulls
        self._pulls = {}

    def require_for(self, instance: ServiceInstance) -> str:
        """Ask for the new images on the instance's host. Returns what is still awaited; empty if nothing is."""
        awaited = ""
        for image in self._new_images(instance):
            key = (instance.agent_id, image)
            pull = self._pulls.setdefault(key, self._earlier.get(key) or _Pull())
            if not pull.is_done:
                activity = pull.progress or f"pulling {image.container.image}"
                awaited = pull.error or f"the host of {instance.task_id} is {activity}"
        return awaited

    def _new_images(self, instance: ServiceInstance) -> list[_Image]:
        running = self._state.version_for(instance)
        held = []
        if running.number == instance.version:
            held = [image for image in _images_of(running) if image.container.pull != "always"]
        return [image for image in _images_of(self._state.wanted) if image not in held]

    @property
    def is_busy(self) -> bool:
        return not all(pull.is_done for pull in self._pulls.values())

    def due_requests(self, framework_id: FrameworkId, now_us: int) -> Iterator[PullImage]:
        """Yield the requests to send now."""
        unfinished = ((key, pull) for key, pull in self._pulls.items() if not pull.is_done)
        for (agent_id, image), pull in islice(unfinished, MAX_PULLS):
            if not pull.operation_id and now_us >= pull.ask_at_us:
                self._requests += 1
                pull.operation_id = f"{PULL}{now_us}-{self._requests}"
                pull.ask_at_us = now_us + POLL_US
                yield PullImage(OperationId(pull.operation_id), framework_id, agent_id, image.container, image.user)

    def apply_result(self, result: OperationResult, now_us: int) -> None:
        """Process an answer. The update fails when a pull has failed `update.max_failures` times."""
        pull = next((pull for pull in self._pulls.values() if pull.operation_id == result.operation_id), None)
        if pull is None:
            return

        spec = self._state.spec
        pull.operation_id = ""
        moves_elsewhere = result.reason == "unsupported" and not (spec.uses_volumes or spec.every_host)
        if result.ok or moves_elsewhere:
            pull.is_done = True
        elif result.reason in ("failed", "unsupported"):
            cause = result.text or "the host of the instance runs no such images"
            pull.error = f"the image cannot be pulled: {cause}"
            pull.ask_at_us = now_us + self._state.backoff(pull.failures + 1)
            pull.failures += 1
            if pull.failures >= spec.update.max_failures:
                self._state.fail_rollout(pull.error)
        else:
            pull.progress = result.text
            if result.reason == "advancing":
                pull.error = ""
                self._state.await_fetch(now_us)


def _images_of(version: Version) -> Iterator[_Image]:
    """Yield the images that a version needs pulled. An image that is sent along with the task exists only in the task's
    sandbox, and is left out.
    """
    for command in filter(None, (version.command, *(member.command for member in version.sidecars))):
        spec = command.container
        if spec is not None and spec.image and not is_in_sandbox(spec.image):
            source = ContainerSpec(
                spec.image, spec.type, network=spec.network, pull=spec.pull, pull_secret=spec.pull_secret
            )
            yield _Image(source, command.user)
