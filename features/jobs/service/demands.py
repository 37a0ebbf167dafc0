"""A service's demands to the master: offers for its missing instances, and kept capacity for those that are down. Pure.

An instance that has run owns its capacity (instances.py: `OwnCapacity`), and its next task is a **replacement**, which
goes before the queue. So does the successor of a running instance. A new or added instance waits its turn. A service
that scales by itself has these rights only for its minimum, since its further instances take what is free.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.constraints import Constraint, Operator, parse_constraint
from mesos_actor.features.jobs.scoring import EXTRA_CANDIDATES
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.features.jobs.service.instances import ServiceInstance
from mesos_actor.features.jobs.service.state import Missing
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.protocol.ids import AgentId, Role, TaskId
from mesos_actor.protocol.messages.scheduler import InstanceCapacity
from mesos_actor.protocol.messages.values import Demand
from mesos_actor.protocol.resources.bundle import Resources, port_resources

MAX_DEMAND_HOMES = 10
"""The most agents with volumes that one demand names. The other instances follow once those run."""
MAX_IGNORED_TASKS = 100
"""The most tasks under replacement that a demand tells the master to ignore. With more tasks being replaced at once,
the master does not count the service's relations.
"""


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

    def demands(
        self, groups: Sequence[Missing], refused: Container[int] = ()
    ) -> list[tuple[Demand, Sequence[Constraint]]]:
        """Return the demands for these instances with their constraints, the replacements first. The other instances of
        `refused` versions ask only for capacity that is free."""
        found: list[tuple[Demand, Sequence[Constraint]]] = []
        for group in groups:
            replacing = [instance for instance in group.instances if self._is_replacement(instance)]
            added = [instance for instance in group.instances if not self._is_replacement(instance)]
            if replacing:
                found += self._demands_of(group.version, replacing, is_replacement=True)
            if added:
                for demand, constraints in self._demands_of(group.version, added, is_replacement=False):
                    spare = demand.count if group.version.number in refused else demand.spare
                    found.append((replace(demand, spare=spare), constraints))
        return sorted(found, key=lambda pair: not pair[0].is_replacement)

    def _is_replacement(self, instance: ServiceInstance) -> bool:
        # Until the service has become smaller, it would only lose the capacity again before the next successor is
        # healthy.
        was_preempted = instance.successor is not None and instance.successor.was_preempted
        if was_preempted and self._state.can_give_up_instance and self._state.are_further_instances_spare:
            return False
        if not instance.task_id:
            return instance.index in self._owners
        return instance.successor is None or self._state.now_us >= self._state.successors_queue_until_us()

    def _demands_of(
        self, version: Version, instances: list[ServiceInstance], *, is_replacement: bool
    ) -> Iterator[tuple[Demand, Sequence[Constraint]]]:
        """The demands for these instances of one version. An instance with a volume asks only for the host of that
        volume. An instance that may not create its volume yet would decline every host, so it asks only for free
        capacity, and nothing is preempted or rented for it.
        """
        spec = self._state.spec
        demand = Demand(
            Role(spec.role), version.shape, 0, picked_ports=version.spec.picked_ports, is_replacement=is_replacement
        )
        anywhere = count = len(instances)
        if spec.instances > 1:
            count += EXTRA_CANDIDATES

        unnamed_homes: set[AgentId | None] = set()  # only the demand for any host gets their offers
        if spec.volumes:
            homes = Counter(self._homes.get(instance.index) for instance in instances)
            homeless = homes.pop(None, 0)
            anywhere = sum(
                instance.index in self._may_create and instance.index not in self._homes for instance in instances
            )
            for home, at_home in islice(homes.items(), MAX_DEMAND_HOMES):
                count -= at_home
                yield replace(demand, count=at_home), (parse_constraint(f"agent=={home}"),)
            unnamed_homes.update(islice(homes, MAX_DEMAND_HOMES, None))
            if not homeless and not unnamed_homes:
                return  # there is no choice, for which further candidates would be of use

        if count:
            demand = replace(demand, count=count, spread=True, spare=count - anywhere)
            demand = replace(demand, needs_lasting_host=spec.needs_lasting_host)
            constraints = version.constraints
            if version.borrowed:
                home = self._mount_homes.get(version.borrowed[0].volume_id)
                constraints += (parse_constraint(f"agent=={home}"),)
            yield self._with_peers(demand, version, instances, self._absent_peers(unnamed_homes)), constraints

    def _with_peers(
        self, demand: Demand, version: Version, instances: list[ServiceInstance], absent: tuple[AgentId, ...]
    ) -> Demand:
        """Tell the master which running tasks and `absent` instances count for relations, as in `InstanceCounts`.

        The master may count fewer tasks than the scheduler does, and then offers a host in vain. It must never keep a
        host from the service that the scheduler would take, and under GROUP_BY every miscount could do that.
        """
        state = self._state
        relations = [constraint for constraint in version.constraints if constraint.is_relation]
        versions = filter(None, (state.wanted, state.former))
        has_other_constraints = bool(state.behind) and any(
            other.constraints != version.constraints for other in versions
        )
        if not relations or has_other_constraints:
            return demand

        replaced = [
            instance.task_id for instance in self._watched if instance.task_id and instance.successor is not None
        ]
        replaced += [instance.task_id for instance in instances if instance.task_id]
        ignored: dict[TaskId, None] = dict.fromkeys([*replaced, *state.moving, *state.leaving])

        is_exact = len(set(replaced)) <= 1 and not (state.spec.volumes or state.spec.at_most_one)
        is_exact = is_exact and not any(instance.successor and instance.successor.task_id for instance in self._watched)
        has_grouping = any(relation.operator is Operator.GROUP_BY for relation in relations)
        if len(ignored) > MAX_IGNORED_TASKS or (has_grouping and not is_exact):
            return demand
        return replace(demand, group=state.spec.name, ignored_tasks=tuple(ignored), absent_peers=absent)

    def _absent_peers(self, excluded: Container[AgentId | None]) -> tuple[AgentId, ...]:
        """The agents of the volumes whose instances have no task, one for each instance, except the `excluded`
        agents."""
        members = self._state.members
        down = (instance.index for instance in self._watched if not instance.task_id and instance.index in members)
        homes = (self._homes[index] for index in down if index in self._homes)
        return tuple(islice((home for home in homes if home not in excluded), MAX_IGNORED_TASKS))
