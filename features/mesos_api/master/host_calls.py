"""Translates Mesos' operator calls about hosts into requests to the leader, which validates them."""

from __future__ import annotations

from collections.abc import Iterable

from ....protocol.errors import InvalidInput
from ....protocol.ids import AgentId, OperationId
from ....protocol.messages.clients import Order
from ....protocol.messages.hosts import (
    ChangeMaintenance,
    CordonAgent,
    Drain,
    MachineId,
    Maintenance,
    MaintenanceWindow,
    UncordonAgent,
)
from ....protocol.messages.values import Unavailability
from ....protocol.validation.hosts import MAX_DRAIN_MS, NOT_CORDONED, check_maintenance
from ...gateway.errors import CallError
from ...gateway.mirroring.mirrored_state import MirroredState
from ..conversion.translation import Json

AGENT_CALLS = ("DEACTIVATE_AGENT", "DRAIN_AGENT", "REACTIVATE_AGENT")
ACTIONS = {"UPDATE_MAINTENANCE_SCHEDULE": "replace", "START_MAINTENANCE": "down", "STOP_MAINTENANCE": "up"}
HOST_CALLS = (*AGENT_CALLS, *ACTIONS)
_NO_ID = OperationId("")


def host_order(state: MirroredState, kind: str, call: Json) -> Order:
    """Return the request for one of HOST_CALLS. Raises CallError (400) if the call is invalid."""
    if kind in ACTIONS:
        return _change(ACTIONS[kind], call)
    agent_id = AgentId(call["agent_id"]["value"])
    if agent_id not in state.agents or state.agents[agent_id].row.state == "gone":
        raise CallError(400, NOT_CORDONED if kind == "REACTIVATE_AGENT" else "Unknown agent")
    if kind == "REACTIVATE_AGENT":
        return UncordonAgent(_NO_ID, agent_id)
    return CordonAgent(_NO_ID, agent_id, drain=_drain(call) if kind == "DRAIN_AGENT" else None)


def _drain(call: Json) -> Drain:
    grace_ms = -1
    if (grace := call.get("max_grace_period")) is not None:
        grace_ms = grace.get("seconds", 0) * 1_000 + grace.get("nanos", 0) // 1_000_000
        if not 0 <= grace_ms <= MAX_DRAIN_MS:
            raise CallError(400, f"'max_grace_period' is {grace_ms} ms; give a time from 0 to 365 days")
    return Drain(max_grace_ms=grace_ms, mark_gone=call.get("mark_gone", False))


def _change(action: str, call: Json) -> ChangeMaintenance:
    windows = tuple(map(_window, call.get("schedule", {}).get("windows", ())))
    machines = _machines(call.get("machines", ()))
    try:  # the leader could not decode an oversized request
        check_maintenance(Maintenance((MaintenanceWindow(machines, Unavailability(0)),) if machines else windows))
    except InvalidInput as error:
        raise CallError(400, str(error)) from None
    return ChangeMaintenance(_NO_ID, action, windows, machines)


def _window(window: Json) -> MaintenanceWindow:
    when = window["unavailability"]
    period = Unavailability(when["start"]["nanoseconds"], when.get("duration", {}).get("nanoseconds"))
    return MaintenanceWindow(_machines(window.get("machine_ids", ())), period)


def _machines(machines: Iterable[Json]) -> tuple[MachineId, ...]:
    return tuple(MachineId(one.get("hostname", ""), one.get("ip", "")) for one in machines)
