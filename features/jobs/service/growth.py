"""Secures the additional resources that a service's new version needs on a volume's host, before an update stops the
instance there. Pure.

The service asks for an offer of the difference, so quotas and turns apply as to any replacement. What was offered is
then kept as `ServiceInstance.growth`, until the instance's next task is launched.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from mesos_actor.actors.constraints import Constraint, first_unmet, parse_constraint
from mesos_actor.features.jobs.placement import fill
from mesos_actor.features.jobs.service.assignment import GROWTH
from mesos_actor.features.jobs.service.demands import MAX_DEMAND_HOMES
from mesos_actor.features.jobs.service.instances import Growth, ServiceInstance
from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.values import Demand, Offer
from mesos_actor.protocol.resources.bundle import Resource, Resources, port_resources

SMALLEST = Resources.of(disk=1)
"""The resources that are asked for if only ports or constraints change, since only an offer shows whether the host
suits them.
"""


class _Need(NamedTuple):
    instance: ServiceInstance
    scalars: Resources
    fixed_ports: list[int]
    picked_ports: int

    @property
    def shape(self) -> Resources:
        return self.scalars + port_resources(self.fixed_ports)


class GrowingInstances:
    """The instances that a service's update would stop next, and that still wait for an offer of their new version's
    additional resources.
    """

    def __init__(self, state: ServiceState) -> None:
        self._state = state
        self._needs: list[_Need] = []
        #: index -> the constraint that the instance's host has failed at its last offer, and in which version
        self._unmet: dict[int, tuple[int, str]] = {}

    def begin_step(self) -> None:
        """Call this before each step of the update."""
        self._needs = []

    def require_for(self, instance: ServiceInstance) -> str:
        """Ask for the capacity that the instance lacks for the new version. Returns what is awaited; empty if nothing
        is."""
        state = self._state
        if not state.spec.uses_volumes or state.growth_of(instance) is not None:
            return ""
        need = self._need_of(instance)
        if need is None:
            return ""

        self._needs.append(need)
        version, unmet = self._unmet.get(instance.index, (state.version, ""))
        if unmet and version == state.version:
            return f"{instance.task_id} could not start again on its volume's host: {unmet}; move the volume first"

        lacking = [f"port {number}" for number in need.fixed_ports]
        if need.scalars is not SMALLEST:
            lacking.append(f"a further {need.scalars.with_units()}")
        return (
            f"{instance.task_id} runs on until its volume's host has {' and '.join(lacking) or 'capacity'} for the new "
            "version; free up capacity there, let that host take tasks if it takes none, or move the volume"
        )

    def _need_of(self, instance: ServiceInstance) -> _Need | None:
        new = self._state.wanted
        old = self._state.version_for(instance)
        scalars = new.resources.without(instance.last_size or old.resources)
        scalars = scalars.without(self._state.kept_for_rollback(instance))
        sizes_milli = {table.name: table.size_milli for table in old.spec.volumes}
        for table in new.spec.volumes:
            added_milli = table.size_milli - sizes_milli.get(table.name, 0)
            if added_milli > 0 and not table.disk:
                scalars += Resources((Resource("disk", added_milli),))

        fixed_ports = sorted(set(new.spec.fixed_ports()).difference(instance.ports, old.spec.fixed_ports()))
        picked_ports = max(0, new.spec.picked_ports - old.spec.picked_ports)
        if not (scalars or fixed_ports or picked_ports) and set(new.constraints) <= set(old.constraints):
            return None
        return _Need(instance, scalars or SMALLEST, fixed_ports, picked_ports)

    def demands(self) -> Iterator[tuple[Demand, Sequence[Constraint]]]:
        """Yield the demands for what is awaited, each with its constraints."""
        role = Role(self._state.spec.role)
        for need in self._needs[:MAX_DEMAND_HOMES]:
            demand = Demand(
                role,
                need.shape,
                1,
                picked_ports=need.picked_ports,
                is_replacement=True,
                key=f"{GROWTH}{need.instance.index}",
            )
            yield demand, (parse_constraint(f"agent=={need.instance.agent_id}"),)

    def apply_offer(self, offer: Offer) -> bool:
        """Keep the awaited capacity that is in an offer which no task takes. Returns whether there is any."""
        state = self._state
        free = offer.resources
        for need in [need for need in self._needs if need.instance.agent_id == offer.agent_id]:
            unmet = first_unmet(state.wanted.constraints, offer)
            self._unmet[need.instance.index] = (state.version, unmet or "")
            bundles, rest = fill(free, need.scalars, need.picked_ports, 1, need.fixed_ports)
            if bundles and not unmet:
                free = rest
                self._needs.remove(need)
                state.set_growth(need.instance, Growth(state.version, offer.agent_id, need.shape))
        return free is not offer.resources
