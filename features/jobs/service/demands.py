"""A service's demands to the master: offers for its missing instances, and kept capacity for those that are down. Pure.

An instance that has run owns its capacity (instances.py: `OwnCapacity`), and its next task is a **replacement**, which
goes before the queue. So does the successor of a running instance. A new or added instance waits its turn. A service
that scales by itself has these rights only for its minimum, since its further instances take what is free.
"""

import zlib
from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import chain, islice
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.constraints import SPREAD, Constraint, parse_constraint
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.features.jobs.service.instances import ServiceInstance, holder_of
from mesos_actor.features.jobs.service.state import Missing
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.protocol.ids import AgentId, Role, TaskId
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.scheduler import InstanceCapacity
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Resources, port_resources

MAX_DEMAND_HOMES = 10
"""The most agents with volumes that one demand names. The other instances follow once those run."""
MAX_SUCCESSORS = 16
"""The most successors that a service with relations asks for at a time. Each has a demand of its own, because it may be
near the task that it replaces, and near no other.
"""
_ANYWHERE = AgentId("")


class Wish(NamedTuple):
    """A demand with its constraints, and the instances that it is for."""

    demand: Demand
    constraints: Sequence[Constraint]
    missing: Missing


class ServiceDemands:
    """A snapshot of a service's demands for offers, and of the capacity that the master is to keep for it. `homes` are
    the agents of the instances' volumes, and `mount_homes` those of the volumes in `mounts`. The instances in
    `may_create` have no volume yet, and may create one.
    """

    def __init__(
        self,
        state: MovableService,
        homes: Mapping[int, AgentId],
        mount_homes: Mapping[str, AgentId],
        may_create: Container[int],
    ) -> None:
        self._state = state
        self._homes = homes
        self._may_create = may_create
        self._mount_homes = mount_homes
        self._watched = state.watched()
        self._owners = self._find_owners()

    def _find_owners(self) -> dict[int, ServiceInstance]:
        """The slots without a task that are owed their next one."""
        state = self._state
        empty = [instance for instance in self._watched if not instance.task_id]
        owed = [
            instance
            for instance in empty
            if instance.room is not None and not (instance.room.is_given_up or instance.given_up)
        ]
        owed = [
            instance for instance in owed if not instance.lost_volumes
        ]  # the job that restores them may need the capacity

        emptied_for_update = [
            instance for instance in owed if instance.successor is not None and instance.successor.is_alone
        ]
        owed = [instance for instance in owed if instance.successor is None or not instance.successor.is_alone]
        if state.spec.scale is not None:
            occupied = len(state.members) - len(empty) + len(emptied_for_update)
            owed = owed[: max(0, state.firm_slots - occupied)]

        waiting = [
            instance
            for instance in emptied_for_update
            if instance.successor is not None and not instance.successor.task_id
        ]
        return {instance.index: instance for instance in (*waiting, *owed)}

    def kept_capacity(self, missing: Sequence[Missing]) -> list[InstanceCapacity]:
        """Return the capacity that the master is to keep. That of the `missing` instances is due."""
        state = self._state
        moving = []
        if state.draining:  # an instance that has found capacity elsewhere keeps that capacity while it stops
            stopping = (
                instance
                for instance in state.slots()
                if instance.agent_id in state.draining and instance.room is not None
            )
            moving = [
                instance for instance in stopping if instance.task_id == state.task_with_capacity or instance.ending
            ]

        due = {instance.index for group in missing for instance in group.instances if not instance.task_id}
        capacities = []
        for instance in (*self._owners.values(), *moving):
            capacity = instance.room
            if capacity is not None and capacity.agent_id and capacity.agent_id not in state.draining:
                resources = state.earned_size(instance) + port_resources(capacity.ports)
                capacities.append(
                    InstanceCapacity(capacity.agent_id, resources, instance.index in due, capacity.ended_task)
                )

        for instance in state.outdated() if state.spec.uses_volumes else ():
            if (growth := state.growth_of(instance)) is not None:
                capacities.append(InstanceCapacity(growth.agent_id, growth.resources, instance.index in due))
        return [*capacities, *self._capacity_for_rollback()]

    def _capacity_for_rollback(self) -> Iterator[InstanceCapacity]:
        """Yield the capacity to keep for a rollback. While a stop-first update to a smaller version may still fail, the
        rest of each instance's old capacity is kept.
        """
        state = self._state
        if not state.is_updating or state.replaces_first():
            return

        ports = Resources()
        if state.former is not None and not state.is_proven:
            ports = state.former.shape.without(state.former.resources).without(state.wanted.shape)

        for instance in state.slots():
            holder = instance if instance.task_id else instance.successor
            if holder is None or not holder.task_id:
                continue
            is_new = holder is not instance or instance.version == state.wanted.number
            rest = ports if is_new else Resources()
            rest += state.kept_for_rollback(instance)
            if rest:
                yield InstanceCapacity(holder.agent_id, rest)

    def wishes(self, groups: Sequence[Missing], refused: Container[int] = ()) -> list[Wish]:
        """Return the demands for these instances, the replacements first. The other instances of `refused` versions ask
        only for capacity that is free."""
        found: list[Wish] = []
        for is_replacement in (True, False):
            for group in groups:
                instances = [each for each in group.instances if self._is_replacement(each) is is_replacement]
                for wish in self._wishes_of(group._replace(instances=instances), is_replacement=is_replacement):
                    is_spare = group.version.number in refused and not is_replacement
                    demand = replace(wish.demand, spare=wish.demand.count) if is_spare else wish.demand
                    found.append(wish._replace(demand=demand))
        return found

    def _is_replacement(self, instance: ServiceInstance) -> bool:
        # Until the service has become smaller, it would only lose the capacity again before the next successor is
        # healthy.
        was_preempted = instance.successor is not None and instance.successor.was_preempted
        if was_preempted and self._state.can_give_up_instance and self._state.are_further_instances_spare:
            return False
        if not instance.task_id:
            return instance.index in self._owners
        return instance.successor is None or self._state.now_us >= self._state.successors_queue_until_us()

    def _wishes_of(self, group: Missing, *, is_replacement: bool) -> Iterator[Wish]:
        """The demands for these instances of one version. An instance with a volume asks only for the host of that
        volume. An instance that may not create its volume yet would decline every host, so it asks only for free
        capacity, and nothing is preempted or rented for it.
        """
        spec = self._state.spec
        version = group.version
        kind = "next" if group.are_successors else "new"
        common = Demand(
            Role(spec.role),
            version.shape,
            0,
            picked_ports=version.spec.picked_ports,
            is_replacement=is_replacement,
            needs_lasting_host=spec.needs_lasting_host,
            key=f"{version.number}/{kind}/{is_replacement:d}",
        )

        def wish(name: str, instances: list[ServiceInstance], demand: Demand, *constraints: Constraint) -> Wish:
            demand = replace(demand, count=len(instances), key=f"{demand.key}/{name}")
            return Wish(demand, constraints, group._replace(instances=instances))

        by_home: dict[AgentId, list[ServiceInstance]] = {}
        for instance in group.instances:
            by_home.setdefault(self._homes.get(instance.index, _ANYWHERE), []).append(instance)
        homeless = by_home.pop(_ANYWHERE, [])
        for home, instances in islice(by_home.items(), MAX_DEMAND_HOMES):
            yield wish(home, instances, common, parse_constraint(f"agent=={home}"))
        if further := [each for instances in islice(by_home.values(), MAX_DEMAND_HOMES, None) for each in instances]:
            homes = tuple(self._homes[instance.index] for instance in further[:MAX_FEW])
            yield wish("homes", further, replace(common, spare=len(further), preferred=homes))

        constraints = version.constraints
        if version.borrowed:
            constraints += (parse_constraint(f"agent=={self._mount_homes.get(version.borrowed[0].volume_id)}"),)
        is_each_alone = group.are_successors and version.has_relations
        for instances in ([each] for each in homeless[:MAX_SUCCESSORS]) if is_each_alone else filter(None, [homeless]):
            demand = self._for_any_host(common, version, instances)
            yield wish(str(instances[0].index) if is_each_alone else "any", instances, demand, *constraints)

    def _for_any_host(self, demand: Demand, version: Version, instances: list[ServiceInstance]) -> Demand:
        """Add how the hosts of these instances are to be chosen, and which tasks count for that."""
        state = self._state
        spec = state.spec
        rooms = (instance.room.agent_id for instance in instances if instance.room is not None and not instance.task_id)
        own = (instance.agent_id for instance in instances if spec.every_host)
        down = (instance for instance in self._watched if not instance.task_id and instance.index in state.members)
        homes = tuple(self._homes[instance.index] for instance in down if instance.index in self._homes)
        ignored = dict.fromkeys([*(instance.task_id for instance in instances), *state.moving, *state.leaving])
        declared: dict[TaskId, AgentId] = {}  # these count where the service says, whatever the leader knows of them
        if version.has_relations:
            ignored |= dict.fromkeys(self._unrelated_tasks(version))
            held = chain(self._unseen_tasks(), self._successors_in_place())
            declared = {task_id: agent_id for task_id, agent_id in held if task_id not in ignored}

        return replace(
            demand,
            spread=spec.placement == SPREAD,
            pack=spec.placement != SPREAD,
            spare=sum(bool(spec.volumes) and instance.index not in self._may_create for instance in instances),
            preferred=tuple(islice(filter(None, chain(rooms, own)), MAX_FEW)),
            group=spec.name if spec.instances > 1 or version.has_relations else "",
            ignored_tasks=tuple(filter(None, ignored | declared)),
            absent_peers=(*homes, *declared.values()),
            # An offer that was made without knowing of a volume must not place an instance beside it.
            key=f"{demand.key}/{zlib.crc32(' '.join(homes).encode()):x}" if version.has_relations else demand.key,
        )

    def _unrelated_tasks(self, version: Version) -> Iterator[TaskId]:
        """Yield the tasks that relations do not count. So an update can always reach its new constraints, and an
        instance counts only once on a host."""
        state = self._state
        versions = filter(None, (state.wanted, state.former))
        others = {other.number for other in versions if other.constraints != version.constraints}
        if others and state.behind:
            yield from (instance.task_id for instance in state.slots() if instance.version in others)
        for instance in self._watched:
            successor = instance.successor
            if successor is not None and state.version in others:
                yield successor.task_id
            elif successor is not None and successor.agent_id == instance.agent_id:
                yield instance.task_id

    def _successors_in_place(self) -> Iterator[tuple[TaskId, AgentId]]:
        """Yield the successors that count for their slots' tasks on the same host. The leader learns first of the end
        of such a successor, and must not give away the place in which the slot's task still runs."""
        for instance in self._watched:
            successor = instance.successor
            if successor is not None and successor.task_id and successor.agent_id == instance.agent_id:
                yield successor.task_id, successor.agent_id

    def _unseen_tasks(self) -> Iterator[tuple[TaskId, AgentId]]:
        """Yield the tasks that keep their slots, although the leader may not know of them."""
        state = self._state
        for task_id in sorted((state.unconfirmed | state.cut_off) & state.by_task.keys()):
            yield task_id, holder_of(state.by_task[task_id], task_id).agent_id
