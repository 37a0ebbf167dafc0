"""Hosts and quotas in Mesos' operator API: calls become change requests for the leader, and the state becomes
messages."""

import math
from collections.abc import Iterable, Mapping

import msgspec

from mesos_actor.actors.master_parts.inspection.consumption import capacity
from mesos_actor.features.gateway.answers import CallError
from mesos_actor.features.gateway.mirroring.mirror import COUNTED_OUT
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredState
from mesos_actor.features.mesos_api.conversion.translation import Json, present, unavailability_json
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import AgentId, OperationId, Role, role_error
from mesos_actor.protocol.messages.bounds import MAX_FEW
from mesos_actor.protocol.messages.clients import ChangeRequest
from mesos_actor.protocol.messages.hosts import (
    ChangeMaintenance,
    CordonAgent,
    Drain,
    MachineId,
    Maintenance,
    MaintenanceWindow,
    UncordonAgent,
)
from mesos_actor.protocol.messages.quotas import Quota, UpdateQuotas
from mesos_actor.protocol.messages.values import Unavailability
from mesos_actor.protocol.messages.watching import AgentRow
from mesos_actor.protocol.resources.bundle import MAX_SCALAR_MILLI, MILLI
from mesos_actor.protocol.validation.hosts import MAX_DRAIN_MS, NOT_CORDONED, canonical, check_maintenance, machine_ids
from mesos_actor.protocol.validation.quotas import INVALID, overcommitment, quota_error, updated

AGENT_CALLS = ("DEACTIVATE_AGENT", "DRAIN_AGENT", "REACTIVATE_AGENT")
"""The operator API's calls that deactivate, drain or reactivate one agent."""
ACTIONS = {"UPDATE_MAINTENANCE_SCHEDULE": "replace", "START_MAINTENANCE": "down", "STOP_MAINTENANCE": "up"}
"""The leader's action for each of the operator API's maintenance calls."""
HOST_CALLS = (*AGENT_CALLS, *ACTIONS)
"""The operator API's calls that change agents or their maintenance."""
_NO_ID = OperationId("")


def host_request(state: MirroredState, kind: str, call: Json) -> ChangeRequest:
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
    return tuple(MachineId(machine.get("hostname", ""), machine.get("ip", "")) for machine in machines)


# -- quotas ------------------------------------------------------------------------------------------------------------

QUOTA_CALLS = ("UPDATE_QUOTA", "SET_QUOTA", "REMOVE_QUOTA")
"""The operator API's calls that change quotas."""
_SET_FAILED = "Failed to validate set quota request: "


def quota_request(state: MirroredState, kind: str, call: Json) -> UpdateQuotas:
    """The change request for one of QUOTA_CALLS. Raises CallError if the call is invalid. A REMOVE_QUOTA that came by
    `/quota` has its `path`."""
    if kind == "SET_QUOTA":
        return _set_quota(state, call["quota_request"])
    if kind == "REMOVE_QUOTA":
        if call["role"] not in state.quotas:
            path = f" for path '{call['path']}'" if "path" in call else ""
            raise CallError(400, f"Failed to remove quota{path}: Role '{call['role']}' has no quota set")
        return UpdateQuotas(_NO_ID, (Quota(call["role"]),), keeps_user_limits=True)
    configs = call.get("quota_configs", ())
    if len(configs) > MAX_FEW:
        raise CallError(400, f"{INVALID}{len(configs)} configs are too many; send at most {MAX_FEW} in one call")
    quotas = tuple(
        _checked(
            Quota(Role(config["role"]), _milli(config.get("guarantees", {})), _milli(config.get("limits", {}))), INVALID
        )
        for config in configs
    )
    return UpdateQuotas(_NO_ID, quotas, call.get("force", False), keeps_user_limits=True)


def _set_quota(state: MirroredState, request: Json) -> UpdateQuotas:
    """The older call: the guarantee is also the limit, and an existing quota is not replaced."""
    role = Role(request.get("role", ""))
    scalars = {}
    if problem := role_error(role):
        raise CallError(400, f"{_SET_FAILED}QuotaInfo with invalid role: {problem}")
    for resource in request.get("guarantee", ()):
        if resource.keys() & {"reservation", "reservations", "disk", "revocable"} or resource.get("role", "*") != "*":
            raise CallError(400, f"{_SET_FAILED}QuotaInfo must contain only plain, unreserved resources")
        if "scalar" not in resource:
            raise CallError(400, f"{_SET_FAILED}QuotaInfo must not include non-scalar resources")
        if resource["name"] in scalars:
            raise CallError(400, f"{_SET_FAILED}QuotaInfo contains duplicate resource name '{resource['name']}'")
        scalars[resource["name"]] = resource["scalar"]
    if not scalars:
        raise CallError(400, f"{_SET_FAILED}QuotaInfo with empty 'guarantee'")
    if role in state.quotas:
        raise CallError(400, f"{_SET_FAILED}Cannot set quota for role '{role}' which already has quota")
    quota = _checked(Quota(role, _milli(scalars), _milli(scalars)), _SET_FAILED)
    force = request.get("force", False)
    total = capacity(agent.row.total for agent in state.agents.values() if agent.row.state not in COUNTED_OUT)
    if not force and (text := overcommitment(updated(state.quotas, (quota,)).values(), total)):
        raise CallError(
            409, f"Quota guarantees overcommit the cluster (use 'force' to bypass this check): Total {text}"
        )
    return UpdateQuotas(_NO_ID, (quota,), force, keeps_user_limits=True)


def _checked(quota: Quota, prefix: str) -> Quota:
    if problem := quota_error(quota):
        raise CallError(400, prefix + problem)
    return quota


def _milli(scalars: Mapping[str, Json]) -> dict[str, int]:
    """Thousandths by name. What is not a number in range becomes an amount that validation refuses."""
    values = {name: scalar["value"] * MILLI for name, scalar in scalars.items()}
    return {name: round(value) if math.isfinite(value) else MAX_SCALAR_MILLI + 1 for name, value in values.items()}


def numbers(amounts_milli: Mapping[str, int]) -> dict[str, float]:
    """Amounts as `/roles` shows them."""
    return {name: milli / MILLI for name, milli in sorted(amounts_milli.items())}


def quota_status(state: MirroredState) -> Json:
    """Return the quotas as Mesos' QuotaStatus message."""
    infos = []
    configs = []
    for role, quota in sorted(state.quotas.items()):
        guarantees, limits = (
            {name: {"value": value} for name, value in numbers(part).items()}
            for part in (quota.guarantees, quota.limits)
        )
        resources = [{"name": name, "type": "SCALAR", "scalar": scalar} for name, scalar in guarantees.items()]
        infos.append(present(role=role, guarantee=resources))
        configs.append(present(role=role, guarantees=guarantees, limits=limits))
    return present(infos=infos, configs=configs)


# -- drains and maintenance as Mesos' messages -------------------------------------------------------------------------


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
            "machine_ids": msgspec.to_builtins(list(window.machines)),
            "unavailability": unavailability_json(window.unavailability),
        }
        for window in _maintenance(state).windows
    ]
    return present(windows=windows)


def cluster_status_json(state: MirroredState) -> Json:
    """A mesos.v1.maintenance.ClusterStatus. Mesos calls every scheduled machine that is not down "draining"."""
    statuses: dict[MachineId, list[Json]] = {}
    for agent in state.agents.values():
        for framework_id, answer, time_us in agent.row.answers:
            status = {
                "status": answer,
                "framework_id": {"value": framework_id},
                "timestamp": {"nanoseconds": time_us * 1_000},
            }
            for machine in machine_ids(agent.row.info):
                statuses.setdefault(machine, []).append(status)
    maintenance = _maintenance(state)
    down = set(map(canonical, maintenance.down))
    draining = [
        present(id=msgspec.to_builtins(machine), statuses=statuses.get(canonical(machine)))
        for window in maintenance.windows
        for machine in window.machines
        if canonical(machine) not in down
    ]
    return present(draining_machines=draining, down_machines=msgspec.to_builtins(list(maintenance.down)))


def _maintenance(state: MirroredState) -> Maintenance:
    return Maintenance() if state.master is None else state.master.maintenance
