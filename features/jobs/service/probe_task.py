"""The probe task: a small idle task in which an autoscaled service runs its load command, since the service may have no
instance. Pure.

It has the instances' user, image, files, variables and secrets, and counts towards the same quota. Its id is like that
of a sidecar, so it is no endpoint, and `logs` and `exec` pass it over.
"""

import re
from collections.abc import Callable, Mapping

import msgspec
from msgspec.structs import replace

from mesos_actor.features.jobs.ends import is_over, is_own_end
from mesos_actor.features.jobs.service.instances import Kills, ServiceInstances
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.features.jobs.specs.services import ServiceSpec
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES
from mesos_actor.protocol.messages.values import Offer, Status, Task

KEY = "probe-task"
"""The record key of the probe task's state."""
CPUS = 0.05
"""The cores that the probe task requests."""
MEM = 128
"""The memory that the probe task requests, in MiB."""
RETRY_US = 10_000_000
"""The pause before a probe task that has failed or was refused is launched again."""


class _Record(msgspec.Struct, array_like=True, frozen=True):
    launches: int = 0
    agent_id: AgentId = AgentId("")
    """Empty while there is no task."""
    version: int = 0


def _idle_spec(spec: ServiceSpec) -> ServiceSpec:
    container = spec.container
    if container is not None:
        container = replace(container, publish=(), entrypoint=() if container.image else None)

    return ServiceSpec(
        name=spec.name,
        command=("sleep", str(2**31 - 1)),
        cpus=CPUS,
        mem=MEM,
        disk=spec.disk,
        kill_grace=0,
        env={name: text for name, text in spec.env.items() if not re.search(r"\{\{\s*port\b", text)},
        secret_env=spec.secret_env,
        secrets=spec.secrets,
        credential=spec.credential,
        uris=spec.uris,
        files=spec.files,
        workdir=spec.workdir,
        cwd=spec.cwd,
        user=spec.user,
        container=container,
        constraints=spec.constraints,
    )


class ProbeTask:
    """The keeper of an autoscaled service's probe task: runs one task of the desired version, as long as the service
    needs it.
    """

    def __init__(
        self, state: ServiceInstances, kept: Mapping[str, bytes], persist: Callable[[str, bytes], None]
    ) -> None:
        self._state = state
        self._persist = persist
        self._record = _Record()
        if KEY in kept:
            self._record = msgspec.msgpack.decode(kept[KEY], type=_Record)
        self._prefix = f"{state.spec.name}.0.0:scale-"
        self._is_outdated = False
        self.not_before_us = 0
        self.failure = ""

    @property
    def task_id(self) -> TaskId:
        return TaskId(f"{self._prefix}{self._record.launches}")

    @property
    def is_needed(self) -> bool:
        table = self._state.spec.scale
        return table is not None and table.needs_probe_task and not self._state.removing

    def has_launched(self, task_id: TaskId) -> bool:
        """Whether this is the present task or an earlier one."""
        return task_id.startswith(self._prefix)

    def launched(self) -> dict[TaskId, AgentId]:
        """The task with its agent, if it is believed to be alive."""
        return {self.task_id: self._record.agent_id} if self._record.agent_id else {}

    def missing(self, now_us: int) -> Version | None:
        """What to launch now, if anything."""
        if not self.is_needed or self._record.agent_id or now_us < self.not_before_us:
            return None
        return Version(self._state.version, _idle_spec(self._state.spec))

    def place(self, version: Version, offer: Offer) -> Task | None:
        """Return the task if it fits into the offer."""
        bundles, _, _ = version.fit(offer.resources, 1, MAX_TASKS_BYTES)
        if not bundles or version.refusal(offer):
            return None

        self._save(_Record(self._record.launches + 1, offer.agent_id, version.number))
        self._is_outdated = False
        self.failure = ""
        return version.task(self.task_id, 0, bundles[0], version.spec.held_ports(bundles[0]), launch=0)

    def due_kills(self) -> Kills:
        """The probe task, if it must be killed. It is replaced when it has ended."""
        is_current = self._record.version == self._state.version and not self._is_outdated
        if self.is_needed and is_current and self._record.agent_id not in self._state.draining:
            return []
        return list(self.launched().items())

    def apply_status(self, status: Status, now_us: int) -> None:
        """Process an update of the present task."""
        self._is_outdated |= status.outdated
        if is_over(status):
            self._save(_Record(self._record.launches))
        if is_own_end(status) or status.is_refused:
            self.not_before_us = now_us + RETRY_US
            self.failure = f"{status.task_id}, in which the command runs, has ended: {status.message}"

    def _save(self, record: _Record) -> None:
        self._record = record
        self._persist(KEY, msgspec.msgpack.encode(record))
