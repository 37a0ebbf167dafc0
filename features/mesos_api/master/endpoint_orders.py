"""The v0 endpoints that change the cluster: `/teardown`, `/weights`, `/quota`, `/maintenance/schedule`, …

Each endpoint is translated into a call of the operator API.
"""

from __future__ import annotations

from functools import partial
from urllib.parse import parse_qsl

from msgspec.json import encode

from ....actors.actor import Context
from ....protocol.messages.http import HttpRequest
from ....protocol.resources.bundle import MILLI
from ...gateway.answers import JSON, WrongMethod
from ...gateway.errors import CallError
from ...gateway.routes import READWRITE, Route
from ..conversion.translation import Json
from ..encoding.media_types import READERS
from .facts import Facts
from .host_json import schedule_json
from .operator_api import OperatorApi
from .process_endpoints import answer_json
from .quota_calls import quota_status

PARSING = "Failed to parse body into JSON: "


class EndpointOrders:
    """Routes and handlers of the v0 endpoints that change the cluster."""

    def __init__(self, facts: Facts, api: OperatorApi) -> None:
        self._facts = facts
        self._api = api
        self.routes = {
            "/teardown": Route(self._teardown, READWRITE),
            "/weights": Route(self._weights, READWRITE),
            "/quota": Route(self._quota, READWRITE),
            "/maintenance/schedule": Route(self._schedule, READWRITE),
            "/machine/down": Route(partial(self._machine, "START_MAINTENANCE"), READWRITE),
            "/machine/up": Route(partial(self._machine, "STOP_MAINTENANCE"), READWRITE),
            "/reserve": Route(partial(self._reserve, "RESERVE_RESOURCES"), READWRITE),
            "/unreserve": Route(partial(self._reserve, "UNRESERVE_RESOURCES"), READWRITE),
            "/create-volumes": Route(partial(self._reserve, "CREATE_VOLUMES"), READWRITE),
            "/destroy-volumes": Route(partial(self._reserve, "DESTROY_VOLUMES"), READWRITE),
        }

    def _teardown(self, ctx: Context, request: HttpRequest) -> None:
        framework_id = _form(request, "frameworkId")["frameworkId"]
        self._facts.check_known()
        self._api.tear_down(ctx, request, framework_id)

    def _weights(self, ctx: Context, request: HttpRequest) -> None:
        _check_method(request, "GET", "PUT")
        self._facts.check_known()
        if request.method == "GET":
            weights = self._facts.state.weights
            answer_json(ctx, request, encode([{"role": name, "weight": one / MILLI} for name, one in weights.items()]))
            return
        failed = f"Failed to parse update weights request JSON '{request.body.decode('utf-8', 'replace')}': "
        infos = _listed("master.Call.UpdateWeights", "weight_infos", request.body, failed)
        self._api.set_weights(ctx, request, infos)

    def _quota(self, ctx: Context, request: HttpRequest) -> None:
        _check_method(request, "GET", "POST", "DELETE")
        self._facts.check_known()
        if request.method == "GET":
            answer_json(ctx, request, encode(quota_status(self._facts.state)))
            return
        if request.method == "POST":
            text = request.body.decode("utf-8", "replace")
            asked = _parsed("quota.QuotaRequest", request.body, f"Failed to parse set quota request JSON '{text}': ")
            self._api.change_quotas("SET_QUOTA", ctx, request, {"quota_request": asked})
            return
        path = "/master" + request.path.removeprefix("/master")
        parts = [part for part in path.split("/") if part]
        if len(parts) < 3:
            text = f"expected 3 tokens, found {len(parts)} tokens"
            raise CallError(400, f"Failed to parse remove quota request for path '{path}': {text}")
        self._api.change_quotas("REMOVE_QUOTA", ctx, request, {"role": "/".join(parts[2:]), "path": path})

    def _schedule(self, ctx: Context, request: HttpRequest) -> None:
        _check_method(request, "GET", "POST")
        self._facts.check_known()
        if request.method == "GET":
            answer_json(ctx, request, encode(schedule_json(self._facts.state)))
        else:
            call = {"schedule": _parsed("maintenance.Schedule", request.body, "")}
            self._api.change_hosts("UPDATE_MAINTENANCE_SCHEDULE", ctx, request, call)

    def _machine(self, kind: str, ctx: Context, request: HttpRequest) -> None:
        _check_method(request, "POST")
        call = {"machines": _listed("master.Call.StartMaintenance", "machines", request.body, "")}
        self._api.change_hosts(kind, ctx, request, call)

    def _reserve(self, kind: str, ctx: Context, request: HttpRequest) -> None:
        what = "volumes" if kind.endswith("VOLUMES") else "resources"
        form = _form(request, "slaveId", what)
        failed = f"Error parsing '{what}' query parameter in the request body: "
        listed = _listed(
            "master.Call.ReserveResources", "resources", form[what].encode(), failed, agent_id={"value": ""}
        )
        self._facts.check_known()
        call = {"agent_id": {"value": form["slaveId"]}, what: listed}
        if "source" in form:
            call["source"] = _listed(
                "master.Call.ReserveResources", "source", form["source"].encode(), failed, agent_id={"value": ""}
            )
        self._api.change_resources(kind, ctx, request, call)


def _check_method(request: HttpRequest, *allowed: str) -> None:
    if request.method not in allowed:
        raise WrongMethod(request.method, *allowed)


def _form(request: HttpRequest, *names: str) -> dict[str, str]:
    """Return the fields of a posted form. Raises CallError if one of `names` is missing."""
    _check_method(request, "POST")
    found = dict(parse_qsl(request.body.decode("utf-8", "replace"), keep_blank_values=True))
    for name in names:
        if name not in found:
            raise CallError(400, f"Missing '{name}' query parameter in the request body")
    return found


def _parsed(kind: str, body: bytes, failed: str) -> Json:
    """Decode a JSON message of type `kind`. Raises CallError, whose text starts with `failed`."""
    try:
        return READERS[JSON](kind, body)
    except CallError as error:
        text = str(error).removeprefix(PARSING)
        raise CallError(error.status, failed + text) from None


def _listed(kind: str, field: str, body: bytes, failed: str, **others: object) -> list[Json]:
    """Decode a JSON array as the repeated `field` of message type `kind`. Raises CallError like `_parsed`."""
    if not body.lstrip().startswith(b"["):
        _parsed(kind, body, failed)  # raises unless the body is JSON
        raise CallError(400, f"{failed}Unexpected JSON type parsed")
    start = encode(others)[:-1] + (b"," if others else b"")
    found: list[Json] = _parsed(kind, b'%b"%b":%b}' % (start, field.encode(), body), failed).get(field, [])
    return found
