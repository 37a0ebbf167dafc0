"""The master's v0 endpoints, used by Mesos' web UI, its CLI and dashboards: `/state`, `/slaves`, `/teardown`, …

Those that only read treat every method as GET. With `?jsonp=NAME` the response is JSONP. Fields, their order and empty
lists are as in Mesos.
"""

import re
from collections.abc import Callable
from functools import partial
from typing import Any
from urllib.parse import parse_qsl

from msgspec.json import encode

from mesos_actor.actors.actor import Context
from mesos_actor.actors.master_parts.inspection.consumption import consumption
from mesos_actor.features.gateway.answers import JSON, CallError, answer, check_method, only_reading
from mesos_actor.features.gateway.mirroring.mirrored_state import MirroredAgent, MirroredFramework
from mesos_actor.features.gateway.routes import READONLY, READWRITE, Route, query_of
from mesos_actor.features.mesos_api.conversion.mesos_names import RECOVERING, is_active, is_listed, offered_by, used_by
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import READERS
from mesos_actor.features.mesos_api.master.endpoint_json import (
    EndpointJson,
    agent_in_full,
    agent_json,
    by_role,
    framework_summary,
    more,
    recovered_agent_json,
    states_json,
)
from mesos_actor.features.mesos_api.master.facts import Facts
from mesos_actor.features.mesos_api.master.hosts_and_quotas import (
    cluster_status_json,
    numbers,
    quota_status,
    schedule_json,
)
from mesos_actor.features.mesos_api.master.message_parts import json_list
from mesos_actor.features.mesos_api.master.operator_api import OperatorApi
from mesos_actor.features.mesos_api.master.operator_messages import held_by_role, roles_of, weight_of, weights_message
from mesos_actor.features.mesos_api.master.process_endpoints import VERSION, answer_json
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.quotas import Quota
from mesos_actor.protocol.messages.watching import TaskRow
from mesos_actor.protocol.resources import ranges
from mesos_actor.protocol.resources.bundle import MILLI, Resources, total

TASK_LIMIT = 100
"""The default `limit` of `/tasks` (Mesos: src/master/constants.hpp)."""


class Endpoints:
    """The routes and handlers of the master's read-only v0 HTTP endpoints, such as `/state`."""

    def __init__(self, facts: Facts) -> None:
        self._facts = facts
        self._json = EndpointJson(facts.mirror)
        self.routes = {
            **facts.process.routes(READONLY, READWRITE),
            "/redirect": Route(self._redirect, realm="", exact=True, reads_cluster=False),
            "/state": self._reading(self._state),
            "/state-summary": self._reading(self._state_summary),
            "/slaves": self._reading(self._slaves),
            "/frameworks": self._reading(self._frameworks),
            "/tasks": self._reading(self._tasks),
            "/roles": self._reading(self._roles),
            "/maintenance/status": self._reading(lambda _: cluster_status_json(facts.state)),
            "/files/debug": Route(lambda ctx, request: answer_json(ctx, request, {}), of_master=False),
            **{f"/files/{name}": Route(_no_file, of_master=False) for name in ("browse", "read", "download")},
        }

    def _reading(self, build: Callable[[HttpRequest], Json]) -> Route:
        """The route of an endpoint that describes the cluster."""

        def do(ctx: Context, request: HttpRequest) -> None:
            self._facts.check_known()
            with only_reading():
                answer_json(ctx, request, build(request))

        return Route(do)

    # -- who is asked -------------------------------------------------------------------------------------------------

    def _redirect(self, ctx: Context, request: HttpRequest) -> None:
        """Redirect to this gateway, since every gateway answers for the leader."""
        answer(ctx, request, 307, "", (("Location", f"//{request.headers.get('host') or request.here}"),))

    # -- the cluster --------------------------------------------------------------------------------------------------

    def _census(self) -> dict[str, Any]:
        census = self._facts.state.census
        agents = self._facts.state.agents.values()
        if "listed" not in census:  # the web page keeps a value there too
            census["listed"] = [agent for agent in agents if is_listed(agent.row)]
            census["recovering"] = [agent for agent in agents if agent.row.state == RECOVERING]
            census["active"] = sum(is_active(agent.row) for agent in agents)
            census["unreachable"] = sum(agent.row.state == "unreachable" for agent in agents)
        return census

    def _agents(self) -> list[MirroredAgent]:
        agents: list[MirroredAgent] = self._census()["listed"]
        return agents

    def _recovered(self) -> list[Any]:
        return list(map(recovered_agent_json, self._census()["recovering"]))

    def _known_frameworks(self, framework_id: str | None = None) -> tuple[list[MirroredFramework], ...]:
        """Return the current and the completed frameworks, filtered by `framework_id` if given."""
        both: tuple[list[MirroredFramework], ...] = ([], [])
        for framework in self._facts.state.frameworks.values():
            if framework_id in (None, framework.row.framework_id):
                both[framework.row.unregistered_us > 0].append(framework)
        return both

    def _state(self, request: HttpRequest) -> Json:
        self._json.tasks.keep(self._facts.state.tasks)
        self._json.offers.keep(self._facts.state.offers)
        agents = self._agents()
        (frameworks, completed) = self._known_frameworks()
        master = self._facts.master(request.here)
        active = self._census()["active"]
        return VERSION | {
            "start_time": self._facts.elected_s(),
            "elected_time": self._facts.elected_s(),
            "id": master["id"],
            "pid": master["pid"],
            "hostname": master["hostname"],
            **self._facts.domain,
            "capabilities": [capability["type"] for capability in master["capabilities"] if capability],
            "activated_slaves": float(active),
            "deactivated_slaves": float(len(agents) - active),
            "unreachable_slaves": float(self._census()["unreachable"]),
            "leader": master["pid"],
            "leader_info": {name: master[name] for name in ("id", "pid", "port", "hostname")},
            "flags": self._facts.flags(request),
            "slaves": json_list(map(agent_json, agents)),
            "recovered_slaves": self._recovered(),
            "frameworks": json_list(self._json.framework(framework, request.principal) for framework in frameworks),
            "completed_frameworks": json_list(
                self._json.framework(framework, request.principal) for framework in completed
            ),
            "orphan_tasks": (),
            "unregistered_frameworks": (),
        }

    def _state_summary(self, request: HttpRequest) -> Json:
        frameworks, _ = self._known_frameworks()
        on_agents: dict[str, set[str]] = {}
        with_agents: dict[str, set[AgentId]] = {}
        for framework in frameworks:
            framework_id = framework.row.framework_id
            with_agents[framework_id] = mine = {
                row.agent_id
                for group in (framework.tasks, framework.unreachable, framework.ended)
                for row in group.values()
            }
            for agent_id in mine:
                on_agents.setdefault(agent_id, set()).add(framework_id)
        slaves = (
            more(
                agent_json(agent),
                states_json(agent.states) | {"framework_ids": sorted(on_agents.get(agent.row.agent_id, ()))},
            )
            for agent in self._agents()
        )
        summaries = (
            framework_summary(framework, used_by(framework), offered_by(framework))
            | states_json(framework.states)
            | {"slave_ids": sorted(with_agents[framework.row.framework_id])}
            for framework in frameworks
        )
        hostname = self._facts.master(request.here)["hostname"]
        return {"hostname": hostname, "slaves": json_list(slaves), "frameworks": list(summaries)}

    def _slaves(self, request: HttpRequest) -> Json:
        wanted = query_of(request).get("slave_id")
        agents = [agent for agent in self._agents() if wanted in (None, agent.row.agent_id)]
        recovered = [agent for agent in self._recovered() if wanted in (None, agent["id"])]
        return {"slaves": json_list(map(agent_in_full, agents)), "recovered_slaves": recovered}

    def _frameworks(self, request: HttpRequest) -> Json:
        frameworks, completed = self._known_frameworks(query_of(request).get("framework_id"))
        return {
            "frameworks": json_list(self._json.framework(framework, request.principal) for framework in frameworks),
            "completed_frameworks": json_list(
                self._json.framework(framework, request.principal) for framework in completed
            ),
            "unregistered_frameworks": (),
        }

    def _tasks(self, request: HttpRequest) -> Json:
        query = query_of(request)
        framework_id = query.get("framework_id")
        task_id = query.get("task_id")
        tasks = self._facts.state.tasks.values()
        rows = [row for row in tasks if framework_id in (None, row.framework_id) and task_id in (None, row.task_id)]
        rows.sort(key=_first_status_us, reverse=query.get("order") != "asc")
        limit = _number(query.get("limit"), TASK_LIMIT)
        offset = max(0, _number(query.get("offset"), 0))
        shown = rows[offset : offset + limit] if limit >= 0 else rows[offset:]
        return {"tasks": json_list(map(self._json.task, shown))}

    def _roles(self, request: HttpRequest) -> Json:
        state = self._facts.state
        held = held_by_role(state)
        entries = (entry for agent in self._agents() for entry in agent.row.total)
        reserved = {role: total(Resources((entry,)) for entry in own) for role, own in by_role(entries).items()}
        none = (Resources(), Resources())
        found = []
        roles = roles_of(state)
        consumed = consumption(roles, ((role, used) for role, (used, _) in held.items()), reserved.values())
        for role, frameworks in roles.items():
            allocated, offered = held.get(role, none)
            quota = state.quotas.get(role, Quota(role))
            amounts = {"guarantee": quota.guarantees, "limit": quota.limits, "consumed": consumed[role]}
            found.append(
                {
                    "name": role,
                    "weight": weight_of(state, role),
                    "quota": {"role": role} | {name: numbers(part) for name, part in amounts.items()},
                    "resources": _amounts(allocated + offered),
                    "allocated": _amounts(allocated),
                    "offered": _amounts(offered),
                    "reserved": _amounts(reserved.get(role, Resources())),
                    "frameworks": frameworks,
                }
            )
        return {"roles": found}


def _no_file(ctx: Context, request: HttpRequest) -> None:
    """Answer like a Mesos master that has no log file."""
    if "path" not in query_of(request):
        raise CallError(400, "Expecting 'path=value' in query.\n")
    answer(ctx, request, 404, None if request.path.rstrip("/").endswith("download") else "")


def _first_status_us(row: TaskRow) -> int:
    """Return the time of the task's first status, or of its launch if it has none."""
    return row.history[min(1, len(row.history) - 1)][0]


def _number(text: str | None, otherwise: int) -> int:
    return int(text) if text is not None and re.fullmatch(r"-?\d{1,18}", text) else otherwise


def _amounts(resources: Resources) -> dict[str, float]:
    """Return amounts for `/roles`, where a range or set counts as its size."""
    found: dict[str, float] = {}
    for entry in resources:
        amount = entry.scalar / MILLI if entry.scalar else float(ranges.size(entry.ranges) or len(entry.items))
        found[entry.name] = found.get(entry.name, 0.0) + amount
    return found


# -- changes -----------------------------------------------------------------------------------------------------------
# Each endpoint is translated into a call of the operator API.

PARSING = "Failed to parse body into JSON: "
"""The start of Mesos' error text for invalid JSON, which the v0 endpoints replace by their own."""


class EndpointChangeRequests:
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
        check_method(request, "GET", "PUT")
        self._facts.check_known()
        if request.method == "GET":
            answer_json(ctx, request, weights_message(self._facts.state).get("weight_infos", []))
            return
        failed = f"Failed to parse update weights request JSON '{request.body.decode('utf-8', 'replace')}': "
        infos = _listed("master.Call.UpdateWeights", "weight_infos", request.body, failed)
        self._api.set_weights(ctx, request, infos)

    def _quota(self, ctx: Context, request: HttpRequest) -> None:
        check_method(request, "GET", "POST", "DELETE")
        self._facts.check_known()
        if request.method == "GET":
            answer_json(ctx, request, quota_status(self._facts.state))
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
        check_method(request, "GET", "POST")
        self._facts.check_known()
        if request.method == "GET":
            answer_json(ctx, request, schedule_json(self._facts.state))
        else:
            call = {"schedule": _parsed("maintenance.Schedule", request.body, "")}
            self._api.change_hosts("UPDATE_MAINTENANCE_SCHEDULE", ctx, request, call)

    def _machine(self, kind: str, ctx: Context, request: HttpRequest) -> None:
        check_method(request, "POST")
        call = {"machines": _listed("master.Call.StartMaintenance", "machines", request.body, "")}
        self._api.change_hosts(kind, ctx, request, call)

    def _reserve(self, kind: str, ctx: Context, request: HttpRequest) -> None:
        what = "volumes" if kind.endswith("VOLUMES") else "resources"
        form = _form(request, "slaveId", what)
        failed = f"Error parsing '{what}' query parameter in the request body: "
        parse = partial(_listed, "master.Call.ReserveResources", failed=failed, agent_id={"value": ""})
        call = {"agent_id": {"value": form["slaveId"]}, what: parse("resources", form[what].encode())}
        self._facts.check_known()
        if "source" in form:
            call["source"] = parse("source", form["source"].encode())
        self._api.change_resources(kind, ctx, request, call)


def _form(request: HttpRequest, *names: str) -> dict[str, str]:
    """Return the fields of a posted form. Raises CallError if one of `names` is missing."""
    check_method(request, "POST")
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
