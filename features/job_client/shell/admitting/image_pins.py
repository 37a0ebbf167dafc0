"""Pins the images of a job: `app:1` becomes `app:1@sha256:…` in the definition that the cluster stores.

So every host, restart, retry and rollback of that definition runs the same image, and a tag that has moved makes a
service's file a new version.
"""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from typing import Any

from msgspec.structs import replace

from mesos_actor.features.jobs.shell.roles import ask_role
from mesos_actor.features.jobs.specs.mounts import parse_mounts
from mesos_actor.features.jobs.specs.sections import ContainerTable
from mesos_actor.features.jobs.specs.sidecars import GroupShape
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.clients import ResolveImage
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import ContainerSpec
from mesos_actor.protocol.validation.image_reference import is_movable, parse_image_reference
from mesos_actor.protocol.validation.mounts import unmounted_paths
from mesos_actor.runtime.client import new_id
from mesos_actor.runtime.connection import Connection
from mesos_actor.runtime.progress import activity, tell
lazy from mesos_actor.features.jobs.specs.services import ServiceSpec

POLL_S = 0.05
"""The interval at which the leader is polled for an image's digest."""
MAX_REMEMBERED = 10_000
"""The most image tags whose digests are cached. A program that names more looks them up anew."""
MAX_OPEN_LOOKUPS = 8
"""The most concurrent image lookups of one job. Each polls the leader, so the program's other threads wait here."""
SHORT_DIGEST_CHARS = len("sha256:") + 12
"""The length of an image's digest in messages."""

type Table = dict[str, Any]


class ImagePins:
    """A resolver that pins the image tags of one job to their digests. `read_current` returns the definition that the
    job has now, if it exists.
    """

    def __init__(self, cluster: Connection, role: str, read_current: Callable[[], object] = lambda: {}) -> None:
        self._cluster = cluster
        self._role = role
        self._read_current = read_current
        #: Each image as it was written -> as it is stored.
        self._pinned: dict[str, str] = {}
        self._has_failed = False
        self._open_lookups = threading.Semaphore(MAX_OPEN_LOOKUPS)

    def pin_job(self, data: Table, shapes: Sequence[GroupShape]) -> Table:
        """Return a job's keys with pinned images. `shapes` are its checked tables; see `admission.shapes_of`."""
        if "task" not in data:
            return self.pin(data, shapes[0])

        if len(self._pinned) > MAX_REMEMBERED:
            self._pinned = {}
        pinned = data | {"task": list(map(self.pin, data["task"], shapes))}
        if "service" in data:
            pinned["service"] = list(map(self.pin, data["service"], shapes[len(data["task"]) :]))
        return pinned

    def pin(self, table: Table, shape: GroupShape) -> Table:
        """Return a task's keys, of which `shape` is the checked form, with pinned images."""
        pinned = self._pin_container(table, shape.container, shape)
        if shape.sidecar:
            sidecars = zip(table["sidecar"], shape.sidecar, strict=True)
            pinned["sidecar"] = [self._pin_container(keys, sidecar.container, shape) for keys, sidecar in sidecars]

        if shape.init:
            pinned["init"] = [dict(keys) for keys in table["init"]]
            for keys, step in zip(pinned["init"], shape.init, strict=True):
                container = step.as_sidecar(shape).container
                if step.image and container is not None:
                    keys["image"] = self._pin_image(container, shape)
        return pinned

    def find_missing_volumes(self, spec: ServiceSpec) -> tuple[str, ...]:
        """After `pin`: return the paths at which an image of the service keeps data, and which have no volume. Only a
        registry can tell that beforehand; of other images, the host finds it out at the start."""
        mounts = (*spec.own_mounts(0), *parse_mounts(spec.mounts, spec.role, "service"))
        parts = [(spec.container, replace(spec.to_command(), mounts=mounts))]
        parts += ((sidecar.container, sidecar.to_command()) for sidecar in spec.sidecar)
        for container, command in parts:
            if container is not None and (paths := unmounted_paths(self._ask_data_paths(container, spec), command)):
                return paths
        return ()

    def _ask_data_paths(self, container: ContainerTable, spec: ServiceSpec) -> list[str]:
        if not container.image or container.pull == "never":
            return []
        image = self._pinned.get(container.image, container.image)
        reference = parse_image_reference(image)
        if reference.is_on_disk or not reference.digest or self._has_failed:
            return []

        try:
            answer = self._resolve(replace(container, image=image), spec)
        except InvalidInput as error:
            tell(f"cannot find out whether {container.image} needs a volume: {error}")
            return []
        return answer.data.decode().split("\0")[1:]

    def _pin_container(self, table: Table, container: ContainerTable | None, shape: GroupShape) -> Table:
        if container is None or not container.image:
            return dict(table)
        return table | {"container": table["container"] | {"image": self._pin_image(container, shape)}}

    def _pin_image(self, container: ContainerTable, shape: GroupShape) -> str:
        image = container.image
        if container.pull == "never" or not is_movable(image):
            return image

        pinned = self._pinned.get(image)
        if pinned is None:
            digest = self._choose_digest(container, shape)
            pinned = self._pinned[image] = f"{image}@{digest}" if digest else image
        return pinned

    def _choose_digest(self, container: ContainerTable, shape: GroupShape) -> str:
        image = container.image
        current = self._current_digests.get(image, "")
        try:
            answer = self._resolve(container, shape, current)
        except InvalidInput as error:
            # Hosts may have the image, so a registry's outage must neither stop a job nor replace its instances.
            result = f"stays at {current[:SHORT_DIGEST_CHARS]}" if current else "may differ between hosts"
            tell(f"{image} {result}, because its tag cannot be looked up: {error}")
            self._has_failed = True
            return current

        digest = answer.data.decode()
        if not digest:
            raise InvalidInput(
                f"container.image: the registry denies {image}: {answer.text}. Correct its name, tag or login; for an "
                'image that only the hosts have, set container.pull = "never"'
            )
        if current and digest != current:
            tell(f"{image} has moved from {current[:SHORT_DIGEST_CHARS]} to {digest[:SHORT_DIGEST_CHARS]}")
        return digest

    def _resolve(self, container: ContainerTable, shape: GroupShape, known_digest: str = "") -> OperationResult:
        """Return the answer with the digest or the denial. Raises InvalidInput if the cluster cannot tell."""
        role = Role(self._cluster.ask(lambda client: ask_role(client, self._role)))
        wanted = ContainerSpec(
            container.image, container.type, network=container.network, pull_secret=container.pull_secret
        )
        request = ResolveImage(new_id(), role, wanted, shape.needs(role).constraints, known_digest)

        with self._open_lookups, activity(f"looking up {container.image}"):
            while True:  # the leader gives each of a few hosts a deadline
                answer = self._cluster.ask(lambda client: client.request(request))
                if answer.data or answer.text:
                    return answer
                time.sleep(POLL_S)

    @cached_property
    def _current_digests(self) -> dict[str, str]:
        return dict(image.rsplit("@", 1) for image in _images_in(self._read_current()) if "@" in image)


def _images_in(definition: object) -> Iterator[str]:
    if isinstance(definition, list):
        for item in definition:
            yield from _images_in(item)
    elif isinstance(definition, dict):
        yield str(definition.get("image", ""))
        for key in ("task", "service", "container", "sidecar", "init"):
            yield from _images_in(definition.get(key))
