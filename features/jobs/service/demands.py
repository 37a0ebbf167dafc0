"""What a service asks of the master: offers for its missing copies, and the capacity of those that are down. Pure.

A copy that has run owns its capacity (copies.py: `OwnRoom`), and its next task is a **replacement**, which goes before the
queue. So does the successor of a running copy. A new or added copy waits its turn. A service that scales by itself has
these rights only for its minimum, since its further copies take what capacity there is.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Iterator, Mapping, Sequence
from itertools import islice

from msgspec.structs import replace

from mesos_actor.actors.constraints import Constraint, Operator, parse_constraint
from mesos_actor.features.jobs.scoring import EXTRA_CANDIDATES
from mesos_actor.features.jobs.service.copies import Copy
from mesos_actor.features.jobs.service.drain import MovableService
from mesos_actor.features.jobs.service.state import Missing
from mesos_actor.features.jobs.service.version import Version
from mesos_actor.protocol.ids import AgentId, Role, TaskId
from mesos_actor.protocol.messages.values import Demand, KeptRoom
from mesos_actor.protocol.resources.bundle import Resources, port_resources

MAX_DEMAND_HOMES = 10
"""Agents of volumes that one demand names. The other copies follow once those run."""
MAX_IGNORED_TASKS = 100
"""With more tasks being replaced at once, the master does not count the service's relations."""


class ServiceDemands:
    """The demands and kept capacity of one moment. `homes` are the agents of the copies' volumes, and `mount_homes` those
    of the volumes in `mounts`."""

    def __init__(self, state: MovableService, homes: Mapping[int, AgentId], mount_homes: Mapping[str, AgentId]) -> None:
        self._state = state
        self._homes = homes
        self._mount_homes = mount_homes
        self._watched = state.watched()
        self._owners = self._find_owners()

    def _find_owners(self) -> dict[int, Copy]:
        """The slots without a task that are owed their next one."""
        state = self._state
        empty = [copy for copy in self._watched if not copy.task_id]
        owed = [copy for copy in empty if copy.room is not None and not (copy.room.is_given_up or copy.given_up)]
        owed = [copy for copy in owed if not copy.lost_volumes]  # the job that restores them may need the capacity

        emptied_for_update = [copy for copy in owed if copy.successor is not None and copy.successor.is_alone]
        owed = [copy for copy in owed if copy.successor is None or not copy.successor.is_alone]
        if state.spec.scale is not None:
            occupied = len(state.members) - len(empty) + len(emptied_for_update)
            owed = owed[: max(0, state.firm_slots - occupied)]

        waiting = [copy for copy in emptied_for_update if copy.successor is not None and not copy.successor.task_id]
        return {copy.index: copy for copy in (*waiting, *owed)}

    def kept_capacity(self, missing: Sequence[Missing]) -> list[KeptRoom]:
        """Return the capacity that the master is to keep. That of the `missing` copies is due."""
        state = self._state
        moving = []
        if state.draining:  # a copy that has found capacity elsewhere keeps that capacity while it stops
            stopping = (copy for copy in state.slots() if copy.agent_id in state.draining and copy.room is not None)
            moving = [copy for copy in stopping if copy.task_id == state.task_with_capacity or copy.ending]

        due = {copy.index for group in missing for copy in group.copies if not copy.task_id}
        capacities = []
        for copy in (*self._owners.values(), *moving):
            capacity = copy.room
            if capacity is not None and capacity.agent_id and capacity.agent_id not in state.draining:
                resources = state.earned_size(copy) + port_resources(capacity.ports)
                capacities.append(KeptRoom(capacity.agent_id, resources, copy.index in due, capacity.ended_task))

        for copy in state.outdated() if state.spec.uses_volumes else ():
            if (growth := state.growth_of(copy)) is not None:
                capacities.append(KeptRoom(growth.agent_id, growth.resources, copy.index in due))
        return [*capacities, *self._capacity_for_rollback()]

    def _capacity_for_rollback(self) -> Iterator[KeptRoom]:
        """While a stop-first update to a smaller version may still fail, the rest of each copy's old capacity is kept."""
        state = self._state
        if not state.is_updating or state.replaces_first():
            return

        ports = Resources()
        if state.former is not None and not state.is_proven:
            ports = state.former.shape.without(state.former.resources).without(state.wanted.shape)

        for copy in state.slots():
            holder = copy if copy.task_id else copy.successor
            if holder is None or not holder.task_id:
                continue
            is_new = holder is not copy or copy.version == state.wanted.number
            rest = ports if is_new else Resources()
            rest += state.kept_for_rollback(copy)
            if rest:
                yield KeptRoom(holder.agent_id, rest)

    def demands(
        self, groups: Sequence[Missing], refused: Container[int] = ()
    ) -> list[tuple[Demand, Sequence[Constraint]]]:
        """Return the demands for these copies with their constraints, the replacements first. The other copies of
        `refused` versions ask only for capacity that is free."""
        found: list[tuple[Demand, Sequence[Constraint]]] = []
        for group in groups:
            replacing = [copy for copy in group.copies if self._is_replacement(copy)]
            added = [copy for copy in group.copies if not self._is_replacement(copy)]
            if replacing:
                found += self._demands_of(group.version, replacing, is_replacement=True)
            if added:
                for demand, constraints in self._demands_of(group.version, added, is_replacement=False):
                    spare = demand.count if group.version.number in refused else demand.spare
                    found.append((replace(demand, spare=spare), constraints))
        return sorted(found, key=lambda pair: not pair[0].is_replacement)

    def _is_replacement(self, copy: Copy) -> bool:
        # Until the service has become smaller, it would only lose the capacity again before the next successor is healthy.
        was_preempted = copy.successor is not None and copy.successor.was_preempted
        if was_preempted and self._state.can_give_up_copy and self._state.are_further_copies_spare:
            return False
        if not copy.task_id:
            return copy.index in self._owners
        return copy.successor is None or self._state.now_us >= self._state.successors_queue_until_us()

    def _demands_of(
        self, version: Version, copies: list[Copy], *, is_replacement: bool
    ) -> Iterator[tuple[Demand, Sequence[Constraint]]]:
        """A copy with a volume asks only for the host of that volume."""
        spec = self._state.spec
        demand = Demand(
            Role(spec.role), version.shape, 0, picked_ports=version.spec.picked_ports, is_replacement=is_replacement
        )
        anywhere = count = len(copies)
        if spec.instances > 1:
            count += EXTRA_CANDIDATES

        unnamed_homes: set[AgentId | None] = set()  # only the demand for any host gets their offers
        if spec.volumes:
            homes = Counter(self._homes.get(copy.index) for copy in copies)
            anywhere = homes.pop(None, 0)
            for home, at_home in islice(homes.items(), MAX_DEMAND_HOMES):
                count -= at_home
                yield replace(demand, count=at_home), (parse_constraint(f"agent=={home}"),)
            unnamed_homes.update(islice(homes, MAX_DEMAND_HOMES, None))
            if not anywhere and not unnamed_homes:
                return  # there is no choice, for which further candidates would be of use

        if count:
            demand = replace(demand, count=count, spread=True, spare=count - anywhere)
            demand = replace(demand, needs_lasting_host=spec.needs_lasting_host)
            constraints = version.constraints
            if version.borrowed:
                home = self._mount_homes.get(version.borrowed[0].volume_id)
                constraints += (parse_constraint(f"agent=={home}"),)
            yield self._with_peers(demand, version, copies, self._absent_peers(unnamed_homes)), constraints

    def _with_peers(self, demand: Demand, version: Version, copies: list[Copy], absent: tuple[AgentId, ...]) -> Demand:
        """Tell the master which running tasks and `absent` copies count for relations, as in `CopyCounts`.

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

        replaced = [copy.task_id for copy in self._watched if copy.task_id and copy.successor is not None]
        replaced += [copy.task_id for copy in copies if copy.task_id]
        ignored: dict[TaskId, None] = dict.fromkeys([*replaced, *state.moving, *state.leaving])

        is_exact = len(set(replaced)) <= 1 and not (state.spec.volumes or state.spec.at_most_one)
        is_exact = is_exact and not any(copy.successor and copy.successor.task_id for copy in self._watched)
        has_grouping = any(relation.operator is Operator.GROUP_BY for relation in relations)
        if len(ignored) > MAX_IGNORED_TASKS or (has_grouping and not is_exact):
            return demand
        return replace(demand, group=state.spec.name, ignored_tasks=tuple(ignored), absent_peers=absent)

    def _absent_peers(self, excluded: Container[AgentId | None]) -> tuple[AgentId, ...]:
        """The agents of the volumes whose copies have no task, one for each copy, except the `excluded` agents."""
        members = self._state.members
        down = (copy.index for copy in self._watched if not copy.task_id and copy.index in members)
        homes = (self._homes[index] for index in down if index in self._homes)
        return tuple(islice((home for home in homes if home not in excluded), MAX_IGNORED_TASKS))
