"""The operators' maintenance schedule, indexed so that the leader can look up one agent's machine."""

from mesos_actor.protocol.messages.hosts import Maintenance
from mesos_actor.protocol.messages.values import AgentInfo, Unavailability
from mesos_actor.protocol.validation.hosts import canonical, machine_ids


class MaintenanceSchedule:
    """An index of the maintenance schedule: which machines have a maintenance window, and which are down."""

    def __init__(self, maintenance: Maintenance) -> None:
        self.maintenance = maintenance
        self._windows = {
            canonical(machine): window.unavailability for window in maintenance.windows for machine in window.machines
        }
        self._down = set(map(canonical, maintenance.down))

    def is_down(self, info: AgentInfo) -> bool:
        """Whether the agent's machine is down for maintenance."""
        return bool(self._down) and not self._down.isdisjoint(machine_ids(info))

    def unavailability_of(self, info: AgentInfo) -> Unavailability | None:
        """Return the maintenance window of the agent's machine, or None if the machine has none."""
        if self._windows:
            for machine in machine_ids(info):
                if machine in self._windows:
                    return self._windows[machine]
        return None
