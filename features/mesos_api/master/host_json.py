"""Drains and maintenance in the form of Mesos' messages."""

from __future__ import annotations

import msgspec

from ....protocol.messages.hosts import MachineId, Maintenance
from ....protocol.messages.watching import AgentRow
from ....protocol.validation.hosts import canonical, machine_ids
from ...gateway.mirroring.mirrored_state import MirroredState
from ..conversion.translation import Json, unavailability_json


def cordon_fields(row: AgentRow, *, v0: bool = False) -> Json:
    """The fields of an agent that describe its cordon and drain."""
    found: Json = {"deactivated": row.cordon is not None}
    if row.cordon is None or (drain := row.cordon.drain) is None:
        return found
    config: Json = {"mark_gone": drain.mark_gone}
    if drain.max_grace_ms >= 0:
        config["max_grace_period"] = {"nanoseconds": drain.max_grace_ms * 1_000_000}
    found["drain_info"] = {"state": "DRAINED" if row.drained else "DRAINING", "config": config}
    if v0:
        return found | {"estimated_drain_start_time_seconds": row.cordon.since_us / 1_000_000}
    return found | {"estimated_drain_start_time": {"nanoseconds": row.cordon.since_us * 1_000}}


def schedule_json(state: MirroredState) -> Json:
    """A mesos.v1.maintenance.Schedule."""
    windows = [
        {
            "machine_ids": msgspec.to_builtins(list(one.machines)),
            "unavailability": unavailability_json(one.unavailability),
        }
        for one in _maintenance(state).windows
    ]
    return _non_empty(windows=windows)


def cluster_status_json(state: MirroredState) -> Json:
    """A mesos.v1.maintenance.ClusterStatus. Mesos calls every scheduled machine that is not down "draining"."""
    statuses: dict[MachineId, list[Json]] = {}
    for agent in state.agents.values():
        for framework_id, answer, time_us in agent.row.answers:
            one = {
                "status": answer,
                "framework_id": {"value": framework_id},
                "timestamp": {"nanoseconds": time_us * 1_000},
            }
            for machine in machine_ids(agent.row.info):
                statuses.setdefault(machine, []).append(one)
    maintenance = _maintenance(state)
    down = set(map(canonical, maintenance.down))
    draining = [
        _non_empty(id=msgspec.to_builtins(machine), statuses=statuses.get(canonical(machine)))
        for window in maintenance.windows
        for machine in window.machines
        if canonical(machine) not in down
    ]
    return _non_empty(draining_machines=draining, down_machines=msgspec.to_builtins(list(maintenance.down)))


def _maintenance(state: MirroredState) -> Maintenance:
    return Maintenance() if state.master is None else state.master.maintenance


def _non_empty(**fields: object) -> Json:
    return {name: value for name, value in fields.items() if value}
