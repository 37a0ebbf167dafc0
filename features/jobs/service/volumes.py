"""The volumes of a service's instances. An instance is placed once, and from then on runs only where its volume is.

The agent of each volume, the instance's home, is persisted before the volume is created. The leader's query `volumes`
corrects it: an instance adopts a volume that an earlier service of its name left, and is placed anew if its volume was
never created, was destroyed, or is on an agent that is gone. While the agent is only away, the instance waits. No
volume is created while an agent that may have it is away. All volumes of an instance have one home, where a missing one
is created.

If a volume that an instance has used is missing, the instance waits for its owner's `retry`: only the owner knows
whether peers can fill a new volume. It waits even once the volume exists again, since a restore may be half done.
"""

import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.reservations import plans
from mesos_actor.features.jobs.placement import named_ports
from mesos_actor.features.jobs.service.identities import InstanceIdentities
from mesos_actor.features.jobs.service.instances import ServiceInstance, Spot
from mesos_actor.features.jobs.service.state import Missing, ServiceState
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.features.jobs.specs.sections import VolumeTable
from mesos_actor.features.jobs.specs.sidecars import launches
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, TaskId
from mesos_actor.protocol.message_sizes import MAX_TASKS_BYTES
from mesos_actor.protocol.messages.clients import QueryResult
from mesos_actor.protocol.messages.scheduler import OperationResult
from mesos_actor.protocol.messages.values import Launch, Offer
from mesos_actor.protocol.resources.bundle import Resources

_IN_USE = "the volume is in use, or on offer to another job"
ASK_AGAIN_US = 5_000_000
"""The interval of the query `volumes` while an instance is missing."""
ASK_WHILE_MOVING_US = 500_000
"""The interval of the query `volumes` while a volume is being moved."""
MAX_INSTANCES_PER_OFFER = 100
"""The most instances with one volume that are placed on one offer. With several volumes each, they are that many times
fewer.
"""
MAX_NOTES = 10
"""The most volumes that are reported as not shrunk."""
_HOME = "home/"
_FURTHER = "+"
"""In the ids of a launch's operations after the first, whose success must not hide an earlier refusal."""


class _Refusal(NamedTuple):
    text: str = ""
    cause: str = ""
    volume_id: str = ""


class ServiceVolumes:
    """The persistent volumes of a service's instances, and the placement of instances on their hosts. `homes` maps the
    index of an instance to the agent of its volume.
    """

    def __init__(self, state: ServiceState, kept: Mapping[str, bytes], persist: Callable[[str, bytes | None], None]):
        self._state = state
        self._persist = persist
        self.homes = {
            int(key[len(_HOME) :]): AgentId(data.decode()) for key, data in kept.items() if key.startswith(_HOME)
        }
        self.identities = InstanceIdentities(state, kept, persist)
        self.may_create: set[int] = set()
        """The instances for which the leader has listed no volume, when it had heard from all agents that it
        expects."""
        self.ask_at_us = 0
        self.prefix = ""
        """What the ids of all volumes in the latest query begin with."""
        #: the volumes of the versions that could run at that query
        self._tables: dict[str, VolumeTable] = {}
        #: the ids of the volumes that its answer lacks, although their instances have homes
        self._absent: set[str] = set()
        #: the id of the latest query, and the generations of the instances that had no task then
        self._query_id = ""
        self._idle_generations: dict[int, int] = {}
        #: index -> why the instance did not fit the last offer of its home
        self._obstacles: dict[int, str] = {}
        #: index -> why the leader refused the last operation for the instance
        self._refusals: dict[int, _Refusal] = {}
        #: index -> what follows _FURTHER in the id of one of the instance's latest operations -> its volume
        self._operated: dict[int, dict[str, str]] = {}
        #: index -> why an instance without a home may not create its volume
        self._doubts: dict[int, str] = {}
        #: the ids of the volumes that stay larger than their tables say, because their data would not fit
        self._oversized: set[str] = set()
        #: the instances whose volumes are being moved
        self._moving: set[int] = set()
        self._asked_us = 0

    def _set_home(self, index: int, agent_id: AgentId) -> None:
        self.homes[index] = agent_id
        self._persist(f"{_HOME}{index}", agent_id.encode())

    def _forget_home(self, index: int) -> None:
        del self.homes[index]
        self._persist(f"{_HOME}{index}", None)

    # -- where the volumes are

    def next_query_id(self, now_us: int) -> str:
        """The id of a query to send now; empty if none is due."""
        idle = {instance.index: instance.generation for instance in self._state.watched() if _is_idle(instance)}
        if now_us < self.ask_at_us and idle.items() <= self._idle_generations.items():
            return ""
        self.ask_at_us = now_us + ASK_AGAIN_US
        self._asked_us = now_us
        self._query_id = f"volumes-{now_us}"
        self._idle_generations = idle

        versions = filter(None, (self._state.former, self._state.wanted))
        self._tables = {table.name: table for version in versions for table in version.spec.volumes}
        self.prefix = f"{self._state.spec.name}."
        if len(self._tables) == 1:
            self.prefix += f"{next(iter(self._tables))}."
        return self._query_id

    def apply_rows(self, result: QueryResult) -> bool:
        """Correct the homes by the answer to the latest query. Returns whether an instance may now be placed
        differently."""
        if result.operation_id != self._query_id:
            return False

        before = (self.may_create, dict(self.homes), self._absent, self.lost(), self._moving)
        rows = [json.loads(row) for row in result.rows]
        self._follow_moves(rows)
        is_whole = not result.next and any(row["state"] == "visible" for row in rows)
        silent = {row["agent_id"]: row["hostname"] for row in rows if row["agent_id"] and "volume_id" not in row}
        agents_by_volume: dict[str, list[AgentId]] = {}
        for row in rows:
            agents_by_volume.setdefault(row.get("volume_id", ""), []).append(AgentId(row["agent_id"]))

        elsewhere = self._left_in_former_role(rows)
        self._doubts = {}
        self._absent = set()
        for index, generation in self._idle_generations.items():
            volume_ids = [table.id_of(self._state.spec.name, index) for table in self._tables.values()]
            agents = list(dict.fromkeys(agent for name in volume_ids for agent in agents_by_volume.get(name, ())))
            home = self.homes.get(index)
            # A launch since the query may have created a volume that the answer lacks.
            is_current = self._state.instances[index].generation == generation and is_whole
            if is_current and home not in silent and (home or not silent):
                self._check_for_loss(self._state.instances[index], volume_ids, agents_by_volume.keys())
            if is_current and home not in (*agents, *silent):
                if len(agents) == 1:
                    self._set_home(index, agents[0])
                elif home:
                    self._forget_home(index)
            if is_current and self.homes.get(index) in agents:
                self._absent.update(name for name in volume_ids if name not in agents_by_volume)
            if agents or silent or not is_whole:
                self._doubts[index] = _doubt(agents, [*silent.values()])
            elif elsewhere:
                self._doubts[index] = elsewhere
        self.may_create = self._idle_generations.keys() - self.homes.keys() - self._doubts.keys()
        return before != (self.may_create, self.homes, self._absent, self.lost(), self._moving)

    def _left_in_former_role(self, rows: Sequence[Mapping[str, Any]]) -> str:
        """Say that a new volume would be empty while the service's data is in another role; empty if it would not."""
        name = self._state.spec.name
        former = {volume for row in rows for volume in row.get("former", ())}
        left = next((table for table in self._tables if f"{name}.{table}" in former), "")
        return left and (
            f"its volume {left} is in the role {name!r}, which you may not use. To go on with that data, ask an "
            f"operator to add {name!r} to your team's `roles`, remove the service and apply it again; to start empty, "
            "rename the volume"
        )

    def _follow_moves(self, rows: Sequence[Mapping[str, Any]]) -> None:
        """Give each instance the home to which its volume has moved, even if the old home is away."""
        moves = {row["volume_id"]: row for row in rows if "move" in row}
        self._moving = set()
        for index in self._idle_generations if moves else ():
            volume_ids = (table.id_of(self._state.spec.name, index) for table in self._tables.values())
            row = next(filter(None, map(moves.get, volume_ids)), {})
            if row.get("state") == "moving":
                self._moving.add(index)
                self.ask_at_us = self._asked_us + ASK_WHILE_MOVING_US
            elif "moved_from" in row and self.homes.get(index) in (None, row["moved_from"]):
                self._set_home(index, AgentId(row["agent_id"]))

    def _check_for_loss(self, instance: ServiceInstance, volume_ids: Sequence[str], existing: AbstractSet[str]) -> None:
        if instance.lost_volumes:
            return

        found = existing & set(volume_ids)
        needed = {mount.volume_id for mount in self._state.spec.own_mounts(instance.index)}
        lost = needed.intersection(instance.used_volumes) - found
        self._state.set_volumes(instance, used=found | lost, lost=lost)

    def note_running(self, task_id: TaskId) -> None:
        """Record that a task runs, and so may write to its volumes."""
        instance = self._state.by_task.get(task_id)
        if instance is not None:
            version = self._state.version_for(instance) if instance.task_id == task_id else self._state.wanted
            volume_ids = (mount.volume_id for mount in version.spec.own_mounts(instance.index))
            self._state.set_volumes(instance, used=(*instance.used_volumes, *volume_ids), lost=())
            self.identities.note_running(instance.index)

    def lost(self) -> list[str]:
        """The ids of the volumes for whose owner an instance waits."""
        return [volume_id for instance in self._state.watched() for volume_id in instance.lost_volumes]

    def retry_lost(self, *, accepts_empty: bool) -> None:
        """Look for the lost volumes again. One that is still missing is created if the owner `accepts_empty`, and is
        otherwise lost again. Raises InvalidInput."""
        if accepts_empty and not self.lost():
            raise InvalidInput(f"--empty: {self._state.spec.name} has lost no volume; see: mesos-actor volume list")

        for instance in self._state.watched():
            if instance.lost_volumes:
                forgotten = instance.lost_volumes if accepts_empty else ()
                self._state.set_volumes(instance, used=set(instance.used_volumes).difference(forgotten), lost=())
                # Nothing may be created on the word of an earlier answer.
                self.may_create.discard(instance.index)
                self._absent = set()
                self._query_id = ""
                self.ask_at_us = 0

    def apply_result(self, result: OperationResult) -> None:
        """Remember the outcome of the first operation for a volume."""
        index = int(result.operation_id.partition("/")[0])
        if _FURTHER not in result.operation_id:
            self._refusals.pop(index, None)
        if result.reason == "invalid" and result.cause != "offers":
            volume_id = self._operated.get(index, {}).get(result.operation_id.partition(_FURTHER)[2], "")
            self._refusals[index] = _Refusal(result.text, result.cause, volume_id)

    def waits_for(self, instance: ServiceInstance) -> str:
        """Why an instance without a task is not placed like any other; empty if it is."""
        if not _is_idle(instance):
            return ""
        if instance.index in self._moving:
            return "its volume is being moved"
        if instance.index in self._refusals:
            return f"its volume was refused: {self._refusals[instance.index].text}"
        if instance.failures:
            return ""
        if instance.index not in self.homes:
            if instance.index in self.may_create:
                return ""
            return self._doubts.get(instance.index, _doubt((), ()))

        reason = f"its volume is on {self.homes[instance.index]}"
        if instance.index in self._obstacles:
            reason += f": {self._obstacles[instance.index]}"
        return reason

    # -- launching

    def place(self, offer: Offer, share: Sequence[Missing]) -> Iterator[Launch]:
        """Launch the instances of `share` that fit, each after the operations that create or resize its volume."""
        free = offer.resources
        free_bytes = MAX_TASKS_BYTES
        for version, instances, launch, _ in share:
            for instance in filter(_is_idle, instances[: MAX_INSTANCES_PER_OFFER // len(version.spec.volumes)]):
                try:
                    plan, volume = self._plan_volumes(offer, free, version, instance)
                    rest = plans.after(plan, free) - volume
                    ports = self.identities.choose_ports(instance.index, version.spec, offer.agent_id, rest)
                    usable = _with_only_ports(rest, {*ports, *version.spec.fixed_ports()})
                    bundles, _, free_bytes = version.fit(usable, 1, free_bytes)
                    if not bundles:
                        raise InvalidInput(f"{version.resources.with_units()} and its ports are not free there")
                except InvalidInput as error:
                    self._obstacles[instance.index] = str(error)
                    continue

                free = rest - bundles[0]
                self._obstacles.pop(instance.index, None)
                is_early = bool(plan) and self._refusals.get(instance.index, _Refusal()).cause == "unmeasured"
                if not is_early:
                    self._refusals.pop(instance.index, None)
                if instance.index not in self.homes:
                    self._set_home(instance.index, offer.agent_id)

                self._absent.difference_update(entry.volume_id for entry in volume)
                yield from (Launch((), preceded_by=operation) for operation in plan)
                if is_early:
                    continue  # the task would fail with the operation, and count against the update
                self.identities.note_launch(instance.index, version.spec, offer, ports)
                task = launch(instance, version, Spot(offer.agent_id, bundles[0] + volume, ports))
                yield from launches([task])

    def are_in_use(self, share: Sequence[Missing]) -> bool:
        """Whether the last offer lacked the volume of each of these instances, so that only a larger one can help."""
        return {self._obstacles.get(instance.index) for group in share for instance in group.instances} == {_IN_USE}

    def _plan_volumes(
        self, offer: Offer, free: Resources, version: Version, instance: ServiceInstance
    ) -> tuple[plans.Plan, Resources]:
        """The operations for the volumes of an instance, and the volumes after them. Raises InvalidInput."""
        spec = version.spec
        refusal = version.refusal(offer)
        if refusal:
            raise InvalidInput(refusal)

        plan: plans.Plan = []
        volumes = Resources()
        for table in spec.volumes:
            steps = self._plan_volume(free, table, instance.index)
            free = plans.after(steps, free)
            volumes += free.reserved(spec.role).volumes(table.id_of(spec.name, instance.index))
            if steps:  # only a volume's first operation gets an id, and so an answer
                suffix = f"{_FURTHER}{len(plan)}" if plan else ""
                operated = self._operated.setdefault(instance.index, {})
                operated[suffix.removeprefix(_FURTHER)] = table.id_of(spec.name, instance.index)
                plan += [replace(steps[0], operation_id=f"{instance.index}/{instance.generation}{suffix}"), *steps[1:]]
        return plan, volumes

    def _plan_volume(self, free: Resources, table: VolumeTable, index: int) -> plans.Plan:
        spec = self._state.spec
        volume_id = table.id_of(spec.name, index)
        offered = free.reserved(spec.role).volumes(volume_id)
        if index not in self.homes or (volume_id in self._absent and not offered):
            return plans.creation(free, spec.role, volume_id, table.size_milli, table.name, root=table.disk)
        if not offered:
            raise InvalidInput(_IN_USE)
        if offered.entries[0].details is not None and offered.entries[0].details.is_mount:
            return []  # it has the size of its disk

        # After a restore or a rollback, the definition may be older than the volume's growth.
        refusal = self._refusals.get(index, _Refusal())
        if offered.entries[0].scalar <= table.size_milli or self._is_shrunk_by_update(table):
            self._oversized.discard(volume_id)
        elif volume_id in self._oversized or (refusal.cause == "too-full" and refusal.volume_id == volume_id):
            self._oversized.add(volume_id)
            return []
        return plans.resizing(free, offered.entries[0], table.size_milli)

    def _is_shrunk_by_update(self, table: VolumeTable) -> bool:
        """Whether the update under way asks for a smaller volume, so that a refusal must fail it."""
        former = self._state.former
        if former is None or self._state.is_proven:
            return False
        return any(old.name == table.name and old.size_milli > table.size_milli for old in former.spec.volumes)

    def oversized(self) -> list[str]:
        """A note on each of the first few volumes that could not be shrunk."""
        return [
            f"volume {volume_id} stays larger than defined, because its data would not fit; raise its size in the file"
            for volume_id in sorted(self._oversized)[:MAX_NOTES]
        ]


def _with_only_ports(free: Resources, numbers: AbstractSet[int]) -> Resources:
    """`free` with these ports alone; without any if one of them is missing."""
    others = Resources(tuple(entry for entry in free if not entry.ranges))
    return others + (named_ports(free, sorted(numbers)) or Resources())


def _doubt(agents: Sequence[AgentId], silent_hosts: Sequence[str]) -> str:
    """Why an instance has no home, given the agents that have its volume and the hosts whose volumes are not known."""
    if len(agents) > 1:
        return f"its volume exists on {agents[0]} and on {agents[1]}; destroy the volume that is not needed"
    if silent_hosts:
        return f"its volume may be on {', '.join(silent_hosts[:3])}; start that agent, or mark it gone"
    return "the leader has not listed the volumes of its role yet"


def _is_idle(instance: ServiceInstance) -> bool:
    return not instance.task_id and not (instance.successor is not None and instance.successor.task_id)
