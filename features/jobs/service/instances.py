"""The instances of a service: which version each one runs, and since when. Pure.

An instance is a numbered slot that holds one task. When the task ends, the slot is refilled with the
same version after a back-off. Operators' requests are in `desired.py`, rolling updates in `state.py`.

Every change of a slot goes through `_persist`, which also indexes it in a few sets. A step of an update reads only
those, so its cost does not depend on the number of instances.
"""

from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

import msgspec

from mesos_actor.features.jobs.batch.state import remember
from mesos_actor.features.jobs.ends import AttemptEnd, is_own_end, read_end
from mesos_actor.features.jobs.lost_hosts import (
    LostHosts,
    after_running,
    are_too_many,
    give_up_text,
    with_host,
    without_host,
)
from mesos_actor.features.jobs.service.crashes import Crash, CrashLog
from mesos_actor.features.jobs.service.sites import Sites
from mesos_actor.features.jobs.service.version import MAIN, Version
from mesos_actor.features.jobs.specs.services import STOP_FIRST, ServiceSpec
from mesos_actor.protocol.backoff import Backoff
from mesos_actor.protocol.durations import duration_ms
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.messages.values import Status, Task
from mesos_actor.protocol.ownership import DRAIN, PREEMPTION
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import NEVER_RAN, TaskState

type Kills = list[tuple[TaskId, AgentId]]

MAX_FAILING_US = 10 * 60 * 1_000_000
"""How long an instance may keep failing before it gives up its capacity, at its next failure."""


def _has_run(end: Status) -> bool:
    return end.state not in (TaskState.DROPPED, TaskState.ERROR) and end.reason not in NEVER_RAN


class Successor(msgspec.Struct, array_like=True):
    """The replacement task that takes over a service's slot once it is healthy. `task_id` is empty until it is
    launched.
    """

    task_id: TaskId = TaskId("")
    agent_id: AgentId = AgentId("")
    since_us: int = 0
    """When the slot was chosen for replacement."""
    running_since_us: int = 0
    ports: tuple[int, ...] = ()
    is_alone: bool = False
    """The slot was emptied for it, and no other task may fill it meanwhile."""
    unready_parts: tuple[str, ...] = ()
    is_host_ephemeral: bool = False
    away: Successor | None = None
    """The successor before this one, if its host is unreachable and this one is not launched yet."""
    was_preempted: bool = False
    """Whether an earlier successor in this slot was preempted, and the service has not given up an instance since."""


class OwnCapacity(msgspec.Struct, array_like=True):
    """A slot's claim to the capacity of its last task, by which the service's next task there goes before the queue."""

    agent_id: AgentId = AgentId("")
    """Where the capacity is; empty if the cluster has taken it away."""
    ports: tuple[int, ...] = ()
    failing_since_us: int = 0
    """The first of the slot's consecutive failures; 0 if its last task did not fail."""
    is_given_up: bool = False
    """Whether the slot has failed for MAX_FAILING_US, and so waits its turn like a new one."""
    ended_task: TaskId = TaskId("")
    was_drained: bool = False
    """Whether the slot's last task has left a draining host."""


class Growth(msgspec.Struct, array_like=True, frozen=True):
    """Further capacity that is kept for a slot's next task, if that has this version (growth.py)."""

    version: int
    agent_id: AgentId
    resources: Resources


class Spot(NamedTuple):
    """The agent, resources and ports with which a service's task is launched."""

    agent_id: AgentId
    resources: Resources
    ports: tuple[int, ...]
    """The values of its PORT0, PORT1, ..."""


class ServiceInstance(msgspec.Struct, array_like=True):
    """The persisted record of one instance of a service: a numbered slot that holds one task. `task_id` is empty while
    the slot has no task.
    """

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
    """Unused. It keeps its place, because records are stored as arrays."""
    given_up: str = ""
    """Why the instance is not relaunched until the service is applied again."""
    is_stale: bool = False
    """Whether the task must be replaced although it has the desired version."""
    successor: Successor | None = None
    predecessor: ServiceInstance | None = None
    """The slot's former task, which runs on a draining agent until it is replaced (drain.py)."""
    unready_parts: tuple[str, ...] = ()
    """The sidecars that are not ready, by name, and MAIN. `running_since_us` starts when none is left."""
    is_skipped: bool = False
    """Scaling down has chosen this slot. The wanted slots are the first `instances` that are not skipped."""
    room: OwnCapacity | None = None
    """The slot's claim to the capacity of its last task; None until a task of the slot has ended or been moved."""
    size: Resources = Resources()
    """The scalars that the slot has really been given: for its last task or, in an update, for the one before."""
    last_size: Resources = Resources()
    """The scalars of its last task."""
    is_host_ephemeral: bool = False
    away: ServiceInstance | None = None
    """The slot's task on an unreachable host, until another has started. The host may return with it (returns.py).
    If that task was itself a replacement that had not started, its own `away` is the task that it was to replace.
    """
    used_volumes: tuple[str, ...] = ()
    """The ids of the slot's own volumes that may hold data."""
    lost_volumes: tuple[str, ...] = ()
    """The ids of the used volumes that were found missing. The slot stays empty until its owner says how to go on
    (volumes.py).
    """
    lost_hosts: LostHosts = ()
    leaving: dict[TaskId, AgentId] = {}
    """Its former tasks that are being killed. A kill may be lost with the leader, so the next scheduler repeats it."""
    growth: Growth | None = None
    failed_task: TaskId = TaskId("")
    """The task of the last of its `failures`."""
    edited_task: TaskId = TaskId("")
    """A task that was sent new templates and has not confirmed them, so that its files may be those of any version."""


def is_ready(instance: ServiceInstance) -> bool:
    """Whether the slot's own task and its sidecars pass their checks, and are meant to go on."""
    return bool(instance.running_since_us) and not instance.ending


def move_task(source: ServiceInstance, target: ServiceInstance) -> None:
    """Move the task of `source` to the empty `target`."""
    target.version = source.version
    for field in ("task_id", "agent_id", "running_since_us", "ports", "is_stale", "unready_parts", "is_host_ephemeral"):
        empty = getattr(target, field)
        setattr(target, field, getattr(source, field))
        setattr(source, field, empty)


def away_tasks(instance: ServiceInstance) -> list[ServiceInstance]:
    """Return the slot's tasks on unreachable hosts, the newest first. There are at most two."""
    return [] if instance.away is None else [instance.away, *away_tasks(instance.away)]


def add_away_task(instance: ServiceInstance, holder: ServiceInstance) -> None:
    """Note that the host of one of the slot's tasks is unreachable. The task that was away first stays known too."""
    if earlier := away_tasks(instance):
        holder.away = earlier[-1]
    instance.away = holder


def holder_of(instance: ServiceInstance, task_id: TaskId) -> ServiceInstance | Successor:
    """Return the record that has this task of the slot: its successor, or the slot itself."""
    if instance.successor is not None and instance.successor.task_id == task_id:
        return instance.successor
    return instance


def _serves(instance: ServiceInstance) -> bool:
    return is_ready(instance) or any(
        holder and holder.running_since_us for holder in (instance.successor, instance.predecessor)
    )


def _uptime_us(instance: ServiceInstance, now_us: int) -> int:
    if not instance.running_since_us:
        return 0
    return now_us - instance.running_since_us


class Desired(msgspec.Struct, array_like=True, frozen=True):
    """The desired state of a service, persisted under `desired`."""

    spec: ServiceSpec
    version: int
    removing: bool = False
    newest: int = 0
    """The highest version number used so far."""
    is_proven: bool = False
    """The rollout of this version has ended well."""
    kept_instances: int = 0
    """The number of instances retained until the update is done, if the update scales down."""


class Former(msgspec.Struct, array_like=True, frozen=True):
    """The last good version of a service, persisted under `former`; the record is None if there is none."""

    spec: ServiceSpec
    version: int


class Trial(msgspec.Struct, array_like=True):
    """The progress of a service's current update, persisted under `trial`."""

    failures: int = 0
    """Successors in a row that ended before they were healthy."""
    not_before_us: int = 0
    stopped: str = ""
    """Why the update has failed."""
    since_us: int = 0
    """When the deadline began to count; 0 while it does not."""
    most_healthy: int = 0
    """The most healthy instances that the new version has had. Only a new record is progress."""
    setbacks: int = 0
    """How often a healthy instance of the new version has ended or turned unready."""
    ready_before: int = 0
    """The instances that were ready when the update began."""
    excused: tuple[int, ...] = ()
    """Slots that had this version and were unwell before the service returned to it. They hold nothing up."""
    needs_promotion: bool = False
    is_paused: bool = False
    is_rollback: bool = False
    """Whether this update undoes a failed one. A rollback has no canaries and never gives up."""
    failed_version: int = 0
    failure: str = ""
    """Why `failed_version` was rolled back; empty once an operator has reacted."""


_encoder = msgspec.msgpack.Encoder()


def _load[T](records: Mapping[str, bytes], key: str, kind: type[T]) -> T | None:
    """Return the persisted record under `key`; None if it is missing, or was persisted as None."""
    if key not in records:
        return None
    record: T | None = msgspec.msgpack.decode(records[key], type=kind | None)
    return record


class ServiceInstances:
    """The base layer of a service's state: its instances, and the versions that they run. `changed` collects the
    records to persist.
    """

    def __init__(self, spec: ServiceSpec, kept: Mapping[str, bytes] | None = None) -> None:
        kept = kept or {}
        desired = _load(kept, "desired", Desired) or Desired(spec, version=0)
        self.removing = desired.removing
        self.wanted = Version(desired.version, desired.spec)
        self.is_proven = desired.is_proven
        self.newest = max(desired.newest, desired.version)
        self.kept_instances = desired.kept_instances
        self.trial = _load(kept, "trial", Trial) or Trial()
        self.crashes = _load(kept, "crashes", CrashLog) or CrashLog()

        #: The rollback target: the last version whose rollout ended well.
        self.former: Version | None = None
        former = _load(kept, "former", Former)
        if former is not None:
            self.former = Version(former.version, former.spec)

        #: index -> slot. Slots beyond `instances` are retained, so that no task id is ever used twice.
        self.instances: dict[int, ServiceInstance] = {}
        #: Task or successor -> its slot.
        self.by_task: dict[TaskId, ServiceInstance] = {}
        #: Task that is being killed -> the slot that it has left.
        self.leaving: dict[TaskId, ServiceInstance] = {}
        #: Task whose agent was lost -> its slot. If the agent returns with the task, the task did not crash it.
        self.lost: dict[TaskId, ServiceInstance] = {}
        self.changed: dict[str, bytes] = {}
        self._kills: Kills = []
        #: Running task that is not ready -> why. Reconciliation restores the keys after a restart.
        self.unready: dict[TaskId, str] = {}
        #: A store's member that was ready and is not -> until when it may only await an election.
        self._recovering: dict[TaskId, int] = {}
        self.sites = Sites(kept)
        #: draining agent -> whether its deadline has passed
        self.draining: dict[AgentId, bool] = {}
        #: With `every_host`, the agents that keep their instance but take no new task. An update passes them over.
        self.closed_hosts = set(_load(kept, "closed-hosts", list[AgentId]) or ())
        #: The slots that should have a task; those of them that are outdated; the others that still have one.
        self.members: set[int] = set()
        self.behind: set[int] = set()
        self.surplus: set[int] = set()
        #: The members and surplus slots that have a ready task.
        self._serving: set[int] = set()
        #: No outdated slot has a lower index.
        self._first_behind = 0
        #: Includes every member that has a successor, recent failures or no healthy task.
        self._watched: set[int] = set()
        for key, data in kept.items():
            if key.startswith("copy/"):
                self._restore(msgspec.msgpack.decode(data, type=ServiceInstance))
        #: How many tasks all slots have had.
        self.launches = sum(instance.generation for instance in self.instances.values())

        self._apply_settings(desired.spec)
        if "desired" not in kept:
            self._persist_desired()

    def _restore(self, instance: ServiceInstance) -> None:
        # After a restart it is unknown whether a kill arrived, so kills are sent again.
        instance.ending = False
        self.instances[instance.index] = instance
        self.leaving.update(dict.fromkeys(instance.leaving, instance))
        self._kills += instance.leaving.items()
        for away in away_tasks(instance):
            remember(self.lost, away.task_id, instance)
        for holder in (instance, instance.successor):
            if holder is not None and holder.task_id:
                self.by_task[holder.task_id] = instance
                if not holder.running_since_us:  # older records name no parts
                    holder.unready_parts = holder.unready_parts or (MAIN,)

    def _apply_settings(self, spec: ServiceSpec) -> None:
        """Apply the service-level settings of `spec`."""
        where = f"service ({spec.name})"
        self.backoff_us = duration_ms(spec.backoff, where) * 1_000
        self.backoff_max_us = duration_ms(spec.backoff_max, where) * 1_000
        self.healthy_us = duration_ms(spec.update.healthy_after, where) * 1_000
        self.start_within_us = duration_ms(spec.update.start_within, where) * 1_000

        self.members = set()
        index = 0
        while not self.removing and len(self.members) < spec.instances:
            instance = self.instances.setdefault(index, ServiceInstance(index, version=self.version))
            if not instance.is_skipped:
                self.members.add(index)
            index += 1

        for instance in self.instances.values():
            self._index_slot(instance)
        for index in sorted(self.surplus):
            self._drop_successor(self.instances[index])

    def _index_slot(self, instance: ServiceInstance) -> None:
        """Put the slot into the sets that it belongs to now, and take it out of the others."""
        is_member = instance.index in self.members
        is_surplus = not is_member and bool(instance.task_id or instance.successor)
        for indexes, belongs in (
            (self._watched, is_member),
            (self.behind, is_member and self.is_behind(instance)),
            (self.surplus, is_surplus),
            (self._serving, (is_member or is_surplus) and _serves(instance)),
        ):
            if belongs:
                indexes.add(instance.index)
            else:
                indexes.discard(instance.index)

        if instance.index in self.behind:
            self._first_behind = min(self._first_behind, instance.index)

    def outdated(self) -> Iterator[ServiceInstance]:
        """The slots in `behind`, in order. Taking the first few does not cost more if there are many."""
        while self.behind and self._first_behind not in self.behind:
            self._first_behind += 1

        indexes = (index for index in range(self._first_behind, len(self.instances)) if index in self.behind)
        return (self.instances[index] for index in islice(indexes, len(self.behind)))

    def watched(self) -> list[ServiceInstance]:
        """The wanted slots that may need attention. Each of the others has a healthy task and no successor."""
        return [self.instances[index] for index in sorted(self._watched)]

    def _unwatch_settled(self, now_us: int) -> None:
        self._watched = {
            instance.index
            for instance in self.watched()
            if instance.successor is not None or not self._works(instance, now_us) or self.failures(instance, now_us)
        }

    @property
    def spec(self) -> ServiceSpec:
        return self.wanted.spec

    @property
    def version(self) -> int:
        """The number of the desired version."""
        return self.wanted.number

    @property
    def stopping(self) -> int:
        """How many replaced or surplus instances have not ended yet."""
        return len(self.leaving) + len(self.surplus)

    @property
    def finished(self) -> bool:
        return self.removing and not self.by_task and not self.leaving

    def slots(self) -> list[ServiceInstance]:
        """The slots that should have a task."""
        return [self.instances[index] for index in sorted(self.members)]

    def version_for(self, instance: ServiceInstance) -> Version:
        """The version to launch in an empty slot: the one that last ran there, so that an unproven version cannot
        reduce capacity. If its spec is no longer known, the last version that ran successfully."""
        if instance.version == self.wanted.number or self.former is None:
            return self.wanted
        return self.former

    def earned_size(self, instance: ServiceInstance) -> Resources:
        """The scalars that the slot may keep: no more than it has had, nor than its next task or a rollback needs."""
        needed = self.version_for(instance).resources
        if self.former is not None and not self.is_proven:
            needed += self.former.resources.without(needed)
        return needed.without(needed.without(instance.size)) if instance.size else needed

    def kept_for_rollback(self, instance: ServiceInstance) -> Resources:
        """The scalars that the slot has had before its last task, and keeps while that task's version may fail."""
        if instance.size == instance.last_size:
            return Resources()
        return self.earned_size(instance).without(instance.last_size)

    def growth_of(self, instance: ServiceInstance) -> Growth | None:
        """The slot's `growth`, while an update still needs that capacity."""
        growth = instance.growth
        if growth is None or growth.version != self.version or self.trial.stopped or instance.index not in self.behind:
            return None
        return growth if instance.agent_id in ("", growth.agent_id) else None

    def set_growth(self, instance: ServiceInstance, growth: Growth) -> None:
        """Keep capacity that was offered for the slot's next task."""
        instance.growth = growth
        self._persist(instance)

    def is_behind(self, instance: ServiceInstance) -> bool:
        """Whether the slot's task must be replaced, because of an update or a restart."""
        if self.spec.every_host and instance.agent_id in self.closed_hosts:
            return False
        if instance.task_id:
            return instance.version != self.version or instance.is_stale or instance.edited_task == instance.task_id
        return self.version_for(instance) is not self.wanted

    def is_healthy(self, running_since_us: int, now_us: int) -> bool:
        """Whether a task counts as healthy, given since when its agent has reported it as running (0: not running)."""
        return bool(running_since_us) and now_us - running_since_us >= self.healthy_us

    def _works(self, instance: ServiceInstance, now_us: int) -> bool:
        return self.is_healthy(instance.running_since_us, now_us) and not instance.ending

    def replaces_first(self) -> bool:
        """Whether an instance's replacement starts before that instance stops."""
        return self.spec.update.order != STOP_FIRST

    @property
    def running(self) -> int:
        """How many instances run now, ready or not."""
        running = self.ready
        for task_id in self.unready:
            instance = self.by_task.get(task_id)
            if instance is not None and instance.task_id == task_id and not _serves(instance) and not instance.ending:
                running += 1
        return running

    @property
    def ready(self) -> int:
        """How many instances run and pass their checks, and those of their sidecars."""
        return len(self._serving)

    # -- ending -----------------------------------------------------------------------------------------------------

    def _kill_task(self, instance: ServiceInstance) -> None:
        """Kill the slot's task. It keeps the slot until it has ended."""
        if instance.task_id and not instance.ending:
            instance.ending = True
            self._persist(instance)
            self._kills.append((instance.task_id, instance.agent_id))

    def _remove_and_kill(self, instance: ServiceInstance, task_id: TaskId, agent_id: AgentId) -> None:
        """Kill a task that has left its slot."""
        self.by_task.pop(task_id, None)
        self.leaving[task_id] = instance
        instance.leaving[task_id] = agent_id
        self._persist(instance)
        self._kills.append((task_id, agent_id))

    def _may_serve(self, holder: ServiceInstance | Successor) -> bool:
        return bool(holder.running_since_us) or holder.task_id in self._recovering

    def _keep_serving_successor(self, instance: ServiceInstance) -> None:
        """Let a successor of an abandoned update take over, if it is all that serves in its slot."""
        if instance.successor is not None and self._may_serve(instance.successor) and not is_ready(instance):
            self._take_over(instance, instance.successor)

    def _drop_successor(self, instance: ServiceInstance) -> None:
        successor = instance.successor
        if successor is None:
            return

        instance.successor = None
        self._persist(instance)
        if not successor.task_id:
            return

        if self.spec.at_most_one and not instance.task_id:
            # The slot must stay taken until the task has ended, and is then refilled with its own version.
            version = instance.version
            self._take_over(instance, successor)
            instance.version = version
            instance.is_stale = True
            self._kill_task(instance)
        else:
            self._remove_and_kill(instance, successor.task_id, successor.agent_id)

    def _take_over(self, instance: ServiceInstance, successor: Successor) -> None:
        """Make the successor the slot's task."""
        if instance.task_id:
            self._remove_and_kill(instance, instance.task_id, instance.agent_id)
        instance.task_id = successor.task_id
        instance.agent_id = successor.agent_id
        instance.ports = successor.ports
        instance.running_since_us = successor.running_since_us
        instance.unready_parts = successor.unready_parts
        instance.is_host_ephemeral = successor.is_host_ephemeral
        instance.away = None
        instance.failures = instance.not_before_us = 0
        instance.lost_hosts = ()
        instance.ending = False
        instance.is_stale = False
        instance.given_up = ""
        instance.successor = None
        instance.room = None
        instance.version = self.version
        self._persist(instance)

    # -- launching --------------------------------------------------------------------------------------------------

    def empty_slots(self, now_us: int) -> list[ServiceInstance]:
        """Slots that may be filled now, first those that have had a task."""
        empty = [
            instance
            for instance in self.watched()
            if not instance.task_id
            and instance.not_before_us <= now_us
            and not instance.given_up
            and not (instance.successor is not None and instance.successor.is_alone)
        ]
        return sorted(empty, key=lambda instance: instance.room is None)

    def _launch(self, instance: ServiceInstance, version: Version, spot: Spot) -> Task:
        """Fill an empty slot."""
        task = self._next_task(instance, version, spot)
        instance.task_id = task.task_id
        instance.agent_id = spot.agent_id
        instance.ports = spot.ports
        instance.version = version.number
        instance.ending = False
        instance.running_since_us = 0
        instance.is_stale = False
        instance.unready_parts = version.parts
        self._persist(instance)
        return task

    def _next_task(self, instance: ServiceInstance, version: Version, spot: Spot) -> Task:
        earned = self.earned_size(instance) if instance.size else version.resources
        instance.size = version.resources + earned.without(version.resources)
        instance.last_size = version.resources
        instance.growth = None
        instance.generation += 1
        self.launches += 1
        task_id = self.last_task_id(instance)
        self.by_task[task_id] = instance
        return version.task(task_id, instance.index, spot.resources, spot.ports, self.launches)

    def last_task_id(self, instance: ServiceInstance) -> TaskId:
        """The task that was last launched for this slot; empty if there was none."""
        if not instance.generation:
            return TaskId("")
        return TaskId(f"{self.spec.name}.{instance.index}.{instance.generation}")

    # -- status updates ---------------------------------------------------------------------------------------------

    def _on_returned(self, status: Status) -> None:
        """If a lost agent is back with this task, stop blaming the task's instance for the loss."""
        if status.state in (TaskState.UNREACHABLE, TaskState.UNKNOWN):
            return

        instance = self.lost.pop(status.task_id, None)
        if instance is not None and status.agent_id in instance.lost_hosts:
            instance.lost_hosts = without_host(instance.lost_hosts, status.agent_id)
            instance.given_up = ""
            self._persist(instance)

    def failures(self, instance: ServiceInstance, now_us: int) -> int:
        """The instance's consecutive failures; none count once it has run for a long time."""
        if not instance.failures or _uptime_us(instance, now_us) > self.backoff_max_us:
            return 0
        return instance.failures

    def backoff(self, failures: int) -> int:
        """The back-off after this many consecutive failures, in microseconds."""
        return Backoff(self.backoff_us, self.backoff_max_us, failures).wait

    def _keep_capacity(
        self, instance: ServiceInstance, holder: ServiceInstance | Successor, status: Status, now_us: int
    ) -> None:
        """Give the slot the capacity of its task that has ended."""
        has_run = _has_run(status)
        if instance.room is None and not has_run:
            return

        capacity = instance.room or OwnCapacity()
        capacity.was_drained = holder.agent_id in self.draining or status.killed_by == DRAIN
        if capacity.was_drained or status.killed_by == PREEMPTION:
            if (
                capacity.agent_id == holder.agent_id
            ):  # on another host, it is the capacity to which the instance is moving
                capacity.agent_id = AgentId("")
        else:
            version = self.version_for(instance) if holder is instance else self.wanted
            capacity.agent_id = holder.agent_id
            # A port that a container publishes by its number is none of the task's `ports`.
            capacity.ports = tuple(sorted({*holder.ports, *version.spec.fixed_ports()}))
            capacity.ended_task = holder.task_id

        is_failure = is_own_end(status) and not (holder is instance and instance.ending)
        was_stable = 0 < holder.running_since_us < now_us - self.backoff_max_us
        if not is_failure:
            capacity.failing_since_us = 0
        elif was_stable or not capacity.failing_since_us:
            capacity.failing_since_us = now_us
        capacity.is_given_up = is_failure and now_us - capacity.failing_since_us >= MAX_FAILING_US
        instance.room = capacity

    def _task_ended(self, instance: ServiceInstance, status: Status, now_us: int) -> None:
        """Empty the slot, and decide when it may be refilled."""
        earlier_failures = self.failures(instance, now_us)
        self._keep_capacity(instance, instance, status, now_us)
        instance.failures = 0
        instance.not_before_us = 0
        if is_own_end(status) and not instance.ending:
            self._count_failure(instance, status, earlier_failures, now_us)
            instance.failed_task = instance.task_id
            if _has_run(status):
                self.crashes.add(Crash(now_us, instance.task_id, instance.version))
                self.changed["crashes"] = _encoder.encode(self.crashes)
        elif status.is_refused_by_host:
            pass  # the leader makes the pause, and other hosts need none
        elif status.is_refused or (status.state is TaskState.DROPPED and self.spec.volumes):
            # With a volume, it has only the agent that has dropped it.
            instance.not_before_us = now_us + self.backoff_us

        self._count_lost_host(instance, status, now_us)
        if status.state is TaskState.UNREACHABLE and not instance.ending:
            away = ServiceInstance(instance.index, failures=earlier_failures)
            move_task(instance, away)
            add_away_task(instance, away)
        instance.task_id = TaskId("")
        instance.agent_id = AgentId("")
        instance.running_since_us = 0
        instance.ending = False
        instance.ports = ()
        instance.is_stale = False
        self._persist(instance)

    def _count_failure(self, instance: ServiceInstance, end: Status, earlier_failures: int, now_us: int) -> None:
        """Count a crash, and begin the back-off. That of a replaced version says nothing about the slot's next task."""
        if self.version_for(instance).number != instance.version:
            return

        instance.failures = earlier_failures + 1
        # A first failure is mended at once. A worker that exits with 0 has no work, and its service may soon shrink.
        if earlier_failures or end.state is TaskState.FINISHED:
            instance.not_before_us = now_us + self.backoff(max(0, earlier_failures - 1))

    def _count_lost_host(self, instance: ServiceInstance, end: Status, now_us: int) -> None:
        instance.lost_hosts = after_running(instance.lost_hosts, _uptime_us(instance, now_us))
        if read_end(end) is not AttemptEnd.HOST_LOST:
            if is_own_end(end) or instance.ending:
                instance.lost_hosts = ()
            return
        if instance.ending or end.killed_by == DRAIN:
            return

        instance.lost_hosts = with_host(instance.lost_hosts, instance.agent_id, self.spec.max_agent_losses)
        if end.state is TaskState.UNREACHABLE:
            remember(self.lost, instance.task_id, instance)
        if are_too_many(instance.lost_hosts, self.spec.max_agent_losses):
            instance.given_up = give_up_text(f"instance {instance.index}", instance.lost_hosts)

    def set_volumes(self, instance: ServiceInstance, used: Iterable[str], lost: Iterable[str]) -> None:
        """Change the slot's `used_volumes` and `lost_volumes`."""
        volumes = tuple(sorted(set(used))), tuple(sorted(lost))
        if volumes != (instance.used_volumes, instance.lost_volumes):
            instance.used_volumes, instance.lost_volumes = volumes
            self._persist(instance)

    # -- persistence ------------------------------------------------------------------------------------------------

    def _persist(self, instance: ServiceInstance) -> None:
        self.changed[f"copy/{instance.index}"] = _encoder.encode(instance)
        self._index_slot(instance)

    def _persist_desired(self) -> None:
        desired = Desired(self.spec, self.version, self.removing, self.newest, self.is_proven, self.kept_instances)
        self.changed["desired"] = _encoder.encode(desired)

        former = None
        if self.former is not None:
            former = Former(self.former.spec, self.former.number)
        self.changed["former"] = _encoder.encode(former)

    def _persist_trial(self) -> None:
        self.changed["trial"] = _encoder.encode(self.trial)

    def take_changes(self) -> Iterator[tuple[str, bytes]]:
        """The records changed since the last call. Persist them before sending anything that depends on them."""
        changed = self.changed
        self.changed = {}
        return iter(changed.items())

    def launched(self) -> list[tuple[TaskId, AgentId]]:
        """The tasks believed to be alive, each with its agent."""
        return [(task_id, holder_of(instance, task_id).agent_id) for task_id, instance in self.by_task.items()]
