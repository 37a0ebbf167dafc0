"""The copies of a service: which version each one runs, and since when. Pure.

A copy is a numbered slot (`place` in the code), 0 to N-1, that holds one task. When the task ends, the slot is refilled
with the same version after a back-off. Rolling updates are in `state.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import msgspec

from ....protocol.backoff import Backoff
from ....protocol.durations import duration_ms
from ....protocol.ids import AgentId, TaskId
from ....protocol.messages.values import Status, Task
from ....protocol.resources.bundle import Resources
from ....protocol.task_state import Reason, TaskState, is_terminal
from ..batch.state import agents_lost, remember
from ..specs.jobs import ServiceSpec
from .version import Version

GONE_FOR_US = frozenset({TaskState.UNREACHABLE, TaskState.UNKNOWN})
"""Not terminal for Mesos, but the slot must be refilled."""
OWN_FAULT = frozenset({TaskState.FAILED, TaskState.FINISHED, TaskState.ERROR})
"""States that count as the copy's own failure, including FINISHED: a service's task must not exit."""
HARMLESS_US = 24 * 3_600 * 1_000_000
"""A copy that has run this long on an agent is not blamed for the loss of that agent."""


def is_own_fault(status: Status) -> bool:
    """Whether the task has ended by itself, or was killed by its health check."""
    return status.state in OWN_FAULT or status.is_killed_as_unhealthy


def is_refused(status: Status) -> bool:
    """Whether a bound of the agent or the master has dropped the launch, and would drop the next one too."""
    return status.state is TaskState.DROPPED and status.reason in (Reason.AGENT_FULL, Reason.TASK_UNAUTHORIZED)


def is_over(status: Status) -> bool:
    """Whether the task no longer occupies its slot."""
    return is_terminal(status.state) or status.state in GONE_FOR_US


class Successor(msgspec.Struct, array_like=True):
    """The task that takes over a slot once it is healthy. `task_id` is empty until it is launched."""

    task_id: TaskId = TaskId("")
    agent_id: AgentId = AgentId("")
    since_us: int = 0
    """When it was launched, or when the slot was emptied for it."""
    running_since_us: int = 0
    ports: tuple[int, ...] = ()
    is_alone: bool = False
    """The slot was emptied for it, and no other task may fill it meanwhile."""


class Copy(msgspec.Struct, array_like=True):
    """One slot. `task_id` is empty while the slot has no task."""

    index: int
    generation: int = 0
    """The number of tasks that this slot has had; part of the next task's id."""
    task_id: TaskId = TaskId("")
    agent_id: AgentId = AgentId("")
    version: int = 0
    """The running version or, in an empty slot, the version to launch next."""
    failures: int = 0
    """Consecutive failures, for the back-off."""
    not_before_us: int = 0
    running_since_us: int = 0
    ending: bool = False
    """Whether a kill was requested."""
    ports: tuple[int, ...] = ()
    agent_losses: int = 0
    """Agents lost in a row while they ran this copy."""
    given_up: str = ""
    """Why the copy is not relaunched until the service is applied again."""
    is_stale: bool = False
    """Whether the task must be replaced although it has the desired version."""
    successor: Successor | None = None
    predecessor: Copy | None = None
    """The slot's former task, which runs on a draining agent until it is replaced (drain.py)."""


class Desired(msgspec.Struct, array_like=True, frozen=True):
    """The desired state, persisted under `desired`."""

    spec: ServiceSpec
    version: int
    removing: bool = False
    newest: int = 0
    """The highest version number used so far."""
    is_proven: bool = False
    """Some copy of this version has been healthy."""
    kept_instances: int = 0
    """The number of copies retained until the update is done, if the update scales down."""


class Former(msgspec.Struct, array_like=True, frozen=True):
    """The previous version, persisted under `former`; the record is None if there is none."""

    spec: ServiceSpec
    version: int


class Trial(msgspec.Struct, array_like=True):
    """The progress of the current update, persisted under `trial`."""

    failures: int = 0
    """Successors in a row that ended before they were healthy."""
    not_before_us: int = 0
    stopped: str = ""
    """Why the update has stopped."""


_encoder = msgspec.msgpack.Encoder()


class ServiceCopies:
    """The copies, and the versions that they run. `changed` collects the records to persist."""

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        kept = kept or {}
        desired = msgspec.msgpack.decode(kept["desired"], type=Desired) if "desired" in kept else Desired(spec, 0)
        self.removing = desired.removing
        self.wanted = Version(desired.version, desired.spec)
        self.is_proven = desired.is_proven
        self.newest = max(desired.newest, desired.version)
        self.kept_instances = desired.kept_instances
        #: The rollback target: the latest earlier version that had a healthy copy.
        former = msgspec.msgpack.decode(kept["former"], type=Former | None) if "former" in kept else None
        self.former = None if former is None else Version(former.version, former.spec)
        self.trial = msgspec.msgpack.decode(kept["trial"], type=Trial) if "trial" in kept else Trial()
        #: index -> slot. Slots beyond `instances` are retained, so that no task id is ever used twice.
        self.copies: dict[int, Copy] = {}
        #: Task or successor -> its slot.
        self.by_task: dict[TaskId, Copy] = {}
        #: Tasks without a slot that are being killed.
        self.leaving: dict[TaskId, AgentId] = {}
        #: Task whose agent was lost -> its slot. If the agent returns with the task, the task did not crash it.
        self.away: dict[TaskId, Copy] = {}
        self.changed: dict[str, bytes] = {}
        #: Running task that is not ready -> why. Reconciliation restores the keys after a restart.
        self.unready: dict[TaskId, str] = {}
        for key, data in kept.items():
            if key.startswith("copy/"):
                self._restore(msgspec.msgpack.decode(data, type=Copy))
        self._use(desired.spec)
        if "desired" not in kept:
            self._keep_desired()

    def _fill_anew(self, before: int) -> None:
        """Assign the desired version to slots from index `before` on, and to slots that never ran a task. If that
        version fails to start, assign the previous one."""
        first = self.former if self.trial.stopped and self.former is not None else self.wanted
        for copy in self.copies.values():
            if not copy.task_id and (copy.index >= before or not copy.generation):
                copy.version, copy.failures, copy.not_before_us = first.number, 0, 0
                self._keep(copy)

    def _restore(self, copy: Copy) -> None:
        # After a restart it is unknown whether a kill arrived, so kills are sent again.
        copy.ending = False
        self.copies[copy.index] = copy
        for task_id in (copy.task_id, copy.successor.task_id if copy.successor is not None else ""):
            if task_id:
                self.by_task[TaskId(task_id)] = copy

    def _use(self, spec: ServiceSpec) -> None:
        """Apply the service-level settings of `spec`."""
        where = f"service ({spec.name})"
        self.backoff_us = duration_ms(spec.backoff, where) * 1_000
        self.backoff_max_us = duration_ms(spec.backoff_max, where) * 1_000
        self.healthy_us = duration_ms(spec.update.healthy_after, where) * 1_000
        self.start_within_us = duration_ms(spec.update.start_within, where) * 1_000
        for index in range(spec.instances):
            self.copies.setdefault(index, Copy(index, version=self.wanted.number))

    @property
    def spec(self) -> ServiceSpec:
        return self.wanted.spec

    @property
    def version(self) -> int:
        """The number of the desired version."""
        return self.wanted.number

    @property
    def finished(self) -> bool:
        return self.removing and not self.by_task and not self.leaving

    def places(self) -> list[Copy]:
        """The slots that should have a task."""
        return [] if self.removing else [self.copies[index] for index in range(self.spec.instances)]

    def version_for(self, copy: Copy) -> Version:
        """The version to launch in an empty slot: the one that last ran there, so that an unproven version cannot
        reduce capacity. If its spec is no longer known, the last version that ran successfully."""
        if copy.version == self.wanted.number or self.former is None:
            return self.wanted
        return self.former

    def is_behind(self, copy: Copy) -> bool:
        """Whether the slot's task must be replaced, because of an update or a restart."""
        if copy.task_id:
            return copy.version != self.version or copy.is_stale
        return self.version_for(copy) is not self.wanted

    def is_healthy(self, running_since_us: int, now_us: int) -> bool:
        """Whether a task is healthy that its agent has reported as running since this time (0: not running)."""
        return bool(running_since_us) and now_us - running_since_us >= self.healthy_us

    # -- launching --------------------------------------------------------------------------------------------------

    def empty_places(self, now_us: int) -> list[Copy]:
        """Slots that may be filled now."""
        return [
            copy
            for copy in self.places()
            if not copy.task_id
            and copy.not_before_us <= now_us
            and not copy.given_up
            and not (copy.successor is not None and copy.successor.is_alone)
        ]

    def _launch(self, copy: Copy, version: Version, resources: Resources, agent_id: AgentId, now_us: int) -> Task:
        """Fill an empty slot."""
        task, copy.ports = self._next_task(copy, version, resources)
        copy.task_id, copy.agent_id, copy.version = task.task_id, agent_id, version.number
        copy.ending, copy.running_since_us, copy.is_stale = False, 0, False
        self._keep(copy)
        return task

    def _next_task(self, copy: Copy, version: Version, resources: Resources) -> tuple[Task, tuple[int, ...]]:
        copy.generation += 1
        task_id = self.last_task_id(copy)
        self.by_task[task_id] = copy
        return version.task(task_id, copy.index, resources)

    def last_task_id(self, copy: Copy) -> TaskId:
        """The task that was last launched for this slot; empty if there was none."""
        return TaskId(f"{self.spec.name}.{copy.index}.{copy.generation}" if copy.generation else "")

    # -- news -------------------------------------------------------------------------------------------------------

    def _on_returned(self, status: Status) -> None:
        was = self.away.pop(status.task_id, None) if status.state not in GONE_FOR_US else None
        if was is not None and was.agent_losses:
            was.agent_losses -= 1
            was.given_up = ""
            self._keep(was)

    def failures(self, copy: Copy, now_us: int) -> int:
        """The copy's consecutive failures; none count once it has run for a long time."""
        lived_us = now_us - copy.running_since_us if copy.running_since_us else 0
        return 0 if lived_us > self.backoff_max_us else copy.failures

    def backoff(self, failures: int) -> int:
        """The back-off after this many consecutive failures, in microseconds."""
        return Backoff(self.backoff_us, self.backoff_max_us, failures).wait

    def _ended(self, copy: Copy, status: Status, now_us: int) -> None:
        asked = copy.ending
        own_fault = is_own_fault(status) and not asked
        copy.failures = self.failures(copy, now_us) if own_fault else 0
        copy.not_before_us = 0
        if own_fault:
            copy.not_before_us = now_us + self.backoff(copy.failures)
            copy.failures += 1
        elif is_refused(status) or (status.state is TaskState.DROPPED and self.spec.volume is not None):
            copy.not_before_us = now_us + self.backoff_us  # with a volume, it has only the agent that has dropped it
        if status.state is not TaskState.UNREACHABLE:
            copy.agent_losses = 0
        elif not asked:
            lived_us = now_us - copy.running_since_us if copy.running_since_us else 0
            copy.agent_losses = 1 if lived_us > HARMLESS_US else copy.agent_losses + 1
            remember(self.away, copy.task_id, copy)
            if 0 < self.spec.max_agent_losses <= copy.agent_losses:
                copy.given_up = agents_lost(f"copy {copy.index}", copy.agent_losses, status)
        copy.task_id, copy.agent_id, copy.running_since_us, copy.ending = TaskId(""), AgentId(""), 0, False
        copy.ports, copy.is_stale = (), False
        self._keep(copy)

    # -- what is kept -----------------------------------------------------------------------------------------------

    def _keep(self, copy: Copy) -> None:
        self.changed[f"copy/{copy.index}"] = _encoder.encode(copy)

    def _keep_desired(self) -> None:
        desired = Desired(self.spec, self.version, self.removing, self.newest, self.is_proven, self.kept_instances)
        self.changed["desired"] = _encoder.encode(desired)
        former = None if self.former is None else Former(self.former.spec, self.former.number)
        self.changed["former"] = _encoder.encode(former)

    def _keep_trial(self) -> None:
        self.changed["trial"] = _encoder.encode(self.trial)

    def take_changes(self) -> Iterator[tuple[str, bytes]]:
        """The records changed since the last call. Persist them before sending anything that depends on them."""
        changed, self.changed = self.changed, {}
        return iter(changed.items())

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks believed to be alive, each with its agent."""
        found = []
        for task_id, copy in self.by_task.items():
            successor = copy.successor
            is_successor = successor is not None and successor.task_id == task_id
            found.append((task_id, successor.agent_id if successor is not None and is_successor else copy.agent_id))
        return found
