"""The operator API: `POST /api/v1`. Reads are answered from the mirror; changes are forwarded to the leader.

Calls for unimplemented features change nothing. They get Mesos' own error where that is true here, and
501 otherwise.
"""

from collections.abc import Callable, Iterable
from functools import partial

from mesos_actor.actors.actor import Context
from mesos_actor.features.gateway.answers import CallError, answer_data, only_reading
from mesos_actor.features.gateway.change_requests import ChangeRequests
from mesos_actor.features.mesos_api.conversion.operations import OPERATOR_CALLS, operations_message, resource_request
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import READERS, accepted_kind, check_post
from mesos_actor.features.mesos_api.master.event_streams import EventStreams
from mesos_actor.features.mesos_api.master.facts import Facts
from mesos_actor.features.mesos_api.master.hosts_and_quotas import (
    HOST_CALLS,
    QUOTA_CALLS,
    cluster_status_json,
    host_request,
    quota_request,
    quota_status,
    schedule_json,
)
from mesos_actor.features.mesos_api.master.message_parts import PartWriter
from mesos_actor.features.mesos_api.master.operator_messages import OperatorReads, weights_message
from mesos_actor.features.mesos_api.master.process_endpoints import reply_to
from mesos_actor.protocol.ids import AgentId, FrameworkId, OperationId, Role, role_error
from mesos_actor.protocol.messages.clients import MarkAgentGone, SetRoleWeight
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.resources.bundle import MILLI

MAX_MILLI = 1_000_000_000
"""The largest weight that masters take, in thousandths."""
type Do = Callable[[Context, HttpRequest, Json], None]


class OperatorApi:
    """The handler of the calls of Mesos' v1 operator API on a master."""

    def __init__(self, facts: Facts, change_requests: ChangeRequests, streams: EventStreams) -> None:
        self._facts = facts
        self._change_requests = change_requests
        self._streams = streams
        self._reads = {media_type: OperatorReads(facts.mirror, PartWriter(media_type)) for media_type in READERS}
        self._of_process = facts.process.reads | {"GET_MASTER": lambda request: facts.master_message(request.here)}
        self._of_cluster: dict[str, Callable[[HttpRequest], Json]] = {
            "GET_WEIGHTS": lambda _request: weights_message(facts.state),
            "GET_MAINTENANCE_STATUS": lambda _request: {"status": cluster_status_json(facts.state)},
            "GET_MAINTENANCE_SCHEDULE": lambda _request: {"schedule": schedule_json(facts.state)},
            "GET_QUOTA": lambda _request: {"status": quota_status(facts.state)},
            "GET_OPERATIONS": self._get_operations,
        }
        self._do: dict[str, Do] = {
            "GET_METRICS": self._get_metrics,
            "SET_LOGGING_LEVEL": facts.process.verbosity.on_call,
            "LIST_FILES": no_file,
            "READ_FILE": no_file,
            "SUBSCRIBE": self._subscribe,
            "TEARDOWN": lambda ctx, request, call: self.tear_down(ctx, request, call["framework_id"]["value"]),
            "MARK_AGENT_GONE": self._mark_agent_gone,
            "UPDATE_WEIGHTS": lambda ctx, request, call: self.set_weights(ctx, request, call.get("weight_infos", ())),
            **{kind: partial(self.change_hosts, kind) for kind in HOST_CALLS},
            **{kind: partial(self.change_quotas, kind) for kind in QUOTA_CALLS},
            **{kind: partial(self.change_resources, kind) for kind in OPERATOR_CALLS},
        }

    def on_request(self, ctx: Context, request: HttpRequest) -> None:
        """Handle one call. Raises CallError if the call is refused."""
        check_post(request)
        call = READERS[request.headers["content-type"]]("master.Call", request.body)
        kind = call["type"]
        if kind in self._do:
            self._facts.check_known()
            self._do[kind](ctx, request, call.get(kind.lower(), {}))
            return
        reply = reply_to(request, "master.Response", kind)
        if kind in self._of_process:
            reply(ctx, self._of_process[kind](request))
            return
        reads = self._reads[accepted_kind(request)]
        if kind not in self._of_cluster and kind not in reads.calls:
            raise CallError(501)
        self._facts.check_known()
        with only_reading():
            if kind in self._of_cluster:
                reply(ctx, self._of_cluster[kind](request))
            else:
                answer_data(ctx, request, reads.response(kind, request.principal), reads.writer.media_type)

    def _subscribe(self, ctx: Context, request: HttpRequest, _call: Json) -> None:
        reads = self._reads[accepted_kind(request)]
        with only_reading():
            state = reads.state(request.principal)
        self._streams.begin(ctx, request.exchange, request.principal, reads.writer, state)

    def _get_metrics(self, ctx: Context, request: HttpRequest, _call: Json) -> None:
        self._facts.process.get_metrics(ctx, request, reply_to(request, "master.Response", "GET_METRICS"))

    # -- what masters can do ----------------------------------------------------------------------------------------

    def tear_down(self, ctx: Context, request: HttpRequest, framework_id: str) -> None:
        """Remove a framework. Raises CallError if it is unknown, or the client is neither its owner nor an operator."""
        known = self._facts.state.frameworks.get(FrameworkId(framework_id))
        if known is None or known.row.unregistered_us:
            raise CallError(400, "No framework found with specified ID")
        if not self._facts.mirror.access.may(request.principal, "kill", known.row.info):
            raise CallError(403)
        ctx.log("torn_down_by_http", framework=framework_id, principal=request.principal)
        self._change_requests.submit(ctx, request, (Teardown(FrameworkId(framework_id)),))

    def _mark_agent_gone(self, ctx: Context, request: HttpRequest, call: Json) -> None:
        agent_id = AgentId(call["agent_id"]["value"])
        if agent_id not in self._facts.state.agents:
            raise CallError(404, f"Agent '{agent_id}' not found")
        ctx.log("gone_by_http", agent=agent_id, principal=request.principal)
        self._change_requests.submit(ctx, request, (MarkAgentGone(OperationId(""), agent_id),))

    def change_hosts(self, kind: str, ctx: Context, request: HttpRequest, call: Json) -> None:
        """Carry out one of HOST_CALLS. Raises CallError if it is invalid, or the client is not an operator."""
        self._change_requests.submit(ctx, request, (host_request(self._facts.state, kind, call),))

    def change_quotas(self, kind: str, ctx: Context, request: HttpRequest, call: Json) -> None:
        """Carry out one of QUOTA_CALLS. Raises CallError if it is invalid, or the client is not an operator."""
        self._change_requests.submit(ctx, request, (quota_request(self._facts.state, kind, call),))

    def set_weights(self, ctx: Context, request: HttpRequest, infos: Iterable[Json]) -> None:
        """Set weights from mesos.v1.WeightInfo messages. Raises CallError, and sets none, if one is invalid."""
        failed = "Failed to validate update weights request JSON"
        change_requests = []
        for info in infos:
            role = info.get("role", "")
            weight = info["weight"]
            if problem := role_error(role):
                raise CallError(400, f"{failed}: Invalid role '{role}': {problem}")
            if not weight > 0:
                text = f"Invalid weight '{weight:g}': Weights must be positive"
                raise CallError(400, f"{failed} for role '{role}': {text}")
            if not 1 <= weight * MILLI <= MAX_MILLI:
                text = f"Invalid weight '{weight:g}': Weights must be from 0.001 to {MAX_MILLI // MILLI}"
                raise CallError(400, f"{failed} for role '{role}': {text}")
            change_requests.append(SetRoleWeight(OperationId(""), Role(role), round(weight * MILLI)))
        self._change_requests.submit(ctx, request, change_requests)

    def change_resources(self, kind: str, ctx: Context, request: HttpRequest, call: Json) -> None:
        """Carry out one of OPERATOR_CALLS. Raises CallError if it is invalid."""
        self._change_requests.submit(ctx, request, (resource_request(self._facts.state, kind, call),), success=202)

    def _get_operations(self, _request: HttpRequest) -> Json:
        states = (agent.row.resource_state for agent in self._facts.state.agents.values())
        return operations_message(status for state in states if state is not None for status in state.finished)


def no_file(_ctx: Context, _request: HttpRequest, _call: Json) -> None:
    """Answer like a Mesos master that has no log file."""
    raise CallError(404, "")
