"""Translates Mesos' quota calls and the endpoint `/quota` into orders, and quotas into Mesos' messages."""

from __future__ import annotations

import math
from collections.abc import Mapping

from ....actors.sharing.consumption import capacity
from ....protocol.ids import OperationId, Role, role_error
from ....protocol.messages.bounds import MAX_FEW
from ....protocol.messages.quotas import Quota, UpdateQuotas
from ....protocol.resources.bundle import MAX_SCALAR_MILLI, MILLI
from ....protocol.validation.quotas import INVALID, overcommitment, quota_error, updated
from ...gateway.errors import CallError
from ...gateway.mirroring.mirrored_state import MirroredState
from ..conversion.terms import COUNTED_OUT
from ..conversion.translation import Json

QUOTA_CALLS = ("UPDATE_QUOTA", "SET_QUOTA", "REMOVE_QUOTA")
_NO_ID = OperationId("")
_SET_FAILED = "Failed to validate set quota request: "


def quota_order(state: MirroredState, kind: str, call: Json) -> UpdateQuotas:
    """The order for one of QUOTA_CALLS. Raises CallError if the call is invalid. A REMOVE_QUOTA that came by `/quota`
    has its `path`."""
    if kind == "SET_QUOTA":
        return _set_quota(state, call["quota_request"])
    if kind == "REMOVE_QUOTA":
        if call["role"] not in state.quotas:
            path = f" for path '{call['path']}'" if "path" in call else ""
            raise CallError(400, f"Failed to remove quota{path}: Role '{call['role']}' has no quota set")
        return UpdateQuotas(_NO_ID, (Quota(call["role"]),))
    configs = call.get("quota_configs", ())
    if len(configs) > MAX_FEW:
        raise CallError(400, f"{INVALID}{len(configs)} configs are too many; send at most {MAX_FEW} in one call")
    quotas = tuple(
        _checked(Quota(Role(one["role"]), _milli(one.get("guarantees", {})), _milli(one.get("limits", {}))), INVALID)
        for one in configs
    )
    return UpdateQuotas(_NO_ID, quotas, call.get("force", False))


def _set_quota(state: MirroredState, request: Json) -> UpdateQuotas:
    """The older call: the guarantee is also the limit, and an existing quota is not replaced."""
    role, scalars = Role(request.get("role", "")), {}
    if problem := role_error(role):
        raise CallError(400, f"{_SET_FAILED}QuotaInfo with invalid role: {problem}")
    for one in request.get("guarantee", ()):
        if one.keys() & {"reservation", "reservations", "disk", "revocable"} or one.get("role", "*") != "*":
            raise CallError(400, f"{_SET_FAILED}QuotaInfo must contain only plain, unreserved resources")
        if "scalar" not in one:
            raise CallError(400, f"{_SET_FAILED}QuotaInfo must not include non-scalar resources")
        if one["name"] in scalars:
            raise CallError(400, f"{_SET_FAILED}QuotaInfo contains duplicate resource name '{one['name']}'")
        scalars[one["name"]] = one["scalar"]
    if not scalars:
        raise CallError(400, f"{_SET_FAILED}QuotaInfo with empty 'guarantee'")
    if role in state.quotas:
        raise CallError(400, f"{_SET_FAILED}Cannot set quota for role '{role}' which already has quota")
    quota, force = _checked(Quota(role, _milli(scalars), _milli(scalars)), _SET_FAILED), request.get("force", False)
    total = capacity(one.row.total for one in state.agents.values() if one.row.state not in COUNTED_OUT)
    if not force and (text := overcommitment(updated(state.quotas, (quota,)).values(), total)):
        raise CallError(
            409, f"Quota guarantees overcommit the cluster (use 'force' to bypass this check): Total {text}"
        )
    return UpdateQuotas(_NO_ID, (quota,), force)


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
    """A QuotaStatus."""
    infos, configs = [], []
    for role, quota in sorted(state.quotas.items()):
        guarantees, limits = (
            {name: {"value": value} for name, value in numbers(part).items()}
            for part in (quota.guarantees, quota.limits)
        )
        resources = [{"name": name, "type": "SCALAR", "scalar": scalar} for name, scalar in guarantees.items()]
        infos.append(_present(role=role, guarantee=resources))
        configs.append(_present(role=role, guarantees=guarantees, limits=limits))
    return _present(infos=infos, configs=configs)


def _present(**fields: object) -> Json:
    return {name: value for name, value in fields.items() if value}
