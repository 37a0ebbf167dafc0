"""The agent's v1 operator API: `POST /api/v1`. Calls that are not implemented are answered with 501."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from msgspec.structs import replace

from ....actors.actor import Context
from ....actors.metrics.series import mesos_named
from ....protocol.ids import Principal
from ....protocol.messages.http import HttpRequest
from ....protocol.ownership import EXECUTOR_PRINCIPAL, may_act_for
from ...gateway.answers import JSON, STATUS_TEXTS, CallError, answer_data, only_reading
from ..conversion.operations import operations_message
from ..conversion.translation import Json
from ..encoding.codec import PROTOBUF, READERS, WRITERS, accepted_kind, check_post
from ..master.message_parts import PartWriter
from ..master.operator_messages import framework_info, plain, task_message
from ..master.process_endpoints import VERSION
from .files import Files
from .measurements import Measurements, container_status
from .nested_containers import RECORDIO, NestedContainers
from .view import AgentView, ExecutorView, FrameworkView, Reply

WAITS = ("WAIT_CONTAINER", "WAIT_NESTED_CONTAINER")
NO_PROVIDERS = "Missing required flag --resource_provider_config_dir"
"""The answer of a Mesos agent without resource providers (src/resource_provider/daemon.cpp)."""


class AgentOperatorApi:
    """Decodes calls, and passes each to the part that answers it."""

    def __init__(self, view: AgentView, files: Files, measurements: Measurements, nested: NestedContainers) -> None:
        self._view = view
        self._measurements = measurements
        self._nested = nested
        self._reads: dict[str, Callable[[HttpRequest], Json]] = {
            "GET_AGENT": lambda _: {"agent_info": view.agent_info()},
            "GET_FLAGS": lambda request: {"flags": _pairs(view.flags(request))},
            "GET_HEALTH": lambda _: {"healthy": True},
            "GET_LOGGING_LEVEL": lambda _: {"level": view.verbosity.level},
            "GET_OPERATIONS": lambda request: operations_message(
                one for one in view.resources.record.finished if may_act_for(one.principal, request.principal)
            ),
            "GET_RESOURCE_PROVIDERS": lambda _: {},
            "GET_VERSION": lambda _: {"version_info": VERSION},
        }
        self._deferred: dict[str, Callable[[Context, HttpRequest, Json, Reply], None]] = {
            "GET_CONTAINERS": self._get_containers,
            "GET_METRICS": self._get_metrics,
            "SET_LOGGING_LEVEL": lambda ctx, request, call, _: view.verbosity.on_call(ctx, request, call),
            "LIST_FILES": files.list_files,
            "READ_FILE": files.read_file,
            **dict.fromkeys(WAITS, nested.wait),
        }

    def on_request(self, ctx: Context, request: HttpRequest) -> None:
        """Carry out one call. Raises CallError."""
        is_executor = request.principal.startswith(EXECUTOR_PRINCIPAL)
        if is_executor and "authorization" not in request.headers:
            # A socket also identifies the executor's descendants, which may have fewer privileges than the executor.
            raise CallError(403, "An executor needs its MESOS_EXECUTOR_AUTHENTICATION_TOKEN for this API")
        content_type = request.headers.get("content-type", JSON)
        if request.method == "POST" and content_type == RECORDIO:
            self._nested.attach_input(ctx, request)
            return
        if request.method == "POST" and content_type not in READERS:
            raise CallError(415, f"Expecting 'Content-Type' of {JSON} or {PROTOBUF} or {RECORDIO}")
        check_post(request)
        call = READERS[content_type]("agent.Call", request.body)
        request = replace(request, body=b"")  # a call can wait for as long as a task runs
        kind, payload = call["type"], call.get(call["type"].lower(), {})
        if kind in self._nested.calls:
            self._nested.calls[kind](ctx, request, payload)
            return
        if is_executor and kind not in WAITS:
            raise CallError(403, STATUS_TEXTS[403])
        media_type = accepted_kind(request)

        def reply(ctx: Context, result: Json | None) -> None:
            response = {"type": kind} if result is None else {"type": kind, kind.lower(): result}
            answer_data(ctx, request, WRITERS[media_type]("agent.Response", response), media_type)

        if kind in self._reads:
            reply(ctx, self._reads[kind](request))
        elif kind in STATE_CALLS:
            with only_reading():
                data = state_response(self._view, PartWriter(media_type), kind, request.principal)
            answer_data(ctx, request, data, media_type)
        elif kind in self._deferred:
            self._deferred[kind](ctx, request, payload, reply)
        elif kind.endswith("_RESOURCE_PROVIDER_CONFIG"):
            raise CallError(500, NO_PROVIDERS)
        else:
            raise CallError(501, STATUS_TEXTS[501])

    def _get_metrics(self, ctx: Context, request: HttpRequest, _call: Json, reply: Reply) -> None:
        self._measurements.metrics(
            ctx, request.exchange, lambda ctx, found: reply(ctx, {"metrics": _pairs(mesos_named(found))})
        )

    def _get_containers(self, ctx: Context, request: HttpRequest, _call: Json, reply: Reply) -> None:
        def then(ctx: Context, measured: list[tuple[ExecutorView, Json]]) -> None:
            containers = [
                {
                    **executor_ids(executor),
                    "executor_name": executor.name,
                    "container_id": {"value": executor.container_id},
                    "container_status": container_status(executor),
                    "resource_statistics": statistics,
                }
                for executor, statistics in measured
            ]
            reply(ctx, {"containers": containers} if containers else None)

        self._measurements.containers(ctx, request.principal, then)


def _pairs(values: Mapping[str, object]) -> list[Json]:
    return [{"name": name, "value": value} for name, value in values.items()]


# -- tasks, executors and frameworks -----------------------------------------------------------------------------------

STATE_CALLS = ("GET_STATE", "GET_TASKS", "GET_EXECUTORS", "GET_FRAMEWORKS")
TASK_LISTS = ("pending", "queued", "launched", "terminated", "completed")
GETS = "agent.Response.Get"


def state_response(view: AgentView, writer: PartWriter, kind: str, reader: Principal) -> bytes:
    """Return the Response to one of STATE_CALLS, with what `reader` may see now."""
    if kind == "GET_TASKS":
        result = _tasks(writer, view.executors(reader), view.address)
    elif kind == "GET_EXECUTORS":
        result = _executors(writer, view.executors(reader))
    elif kind == "GET_FRAMEWORKS":
        result = _frameworks(writer, view.frameworks(reader))
    else:
        result = _state(writer, view.frameworks(reader), view.address)
    return writer.joined("agent.Response", {kind.lower(): result}, type=kind)


def executor_ids(executor: ExecutorView) -> Json:
    """Return the fields that identify the executor."""
    return {"framework_id": {"value": executor.framework_id}, "executor_id": {"value": executor.executor_id}}


def _tasks(writer: PartWriter, executors: list[ExecutorView], address: str) -> bytes:
    def written(name: str) -> Iterable[bytes]:
        return (writer.write("Task", task_message(row, address)) for one in executors for row in one.tasks[name])

    return writer.joined(f"{GETS}Tasks", {f"{name}_tasks": written(name) for name in TASK_LISTS})


def _executor(one: ExecutorView) -> Json:
    kind = {"type": "CUSTOM"} if one.is_custom else {"name": one.name, "source": one.source}
    return {"executor_info": {**executor_ids(one), **kind, "resources": plain(one.own_resources, one.role)}}


def _executors(writer: PartWriter, executors: list[ExecutorView]) -> bytes:
    def written(is_running: bool) -> Iterable[bytes]:
        found = (one for one in executors if one.is_running == is_running)
        return (writer.write(f"{GETS}Executors.Executor", _executor(one)) for one in found)

    return writer.joined(f"{GETS}Executors", {"executors": written(True), "completed_executors": written(False)})


def _frameworks(writer: PartWriter, frameworks: list[FrameworkView]) -> bytes:
    def written(is_active: bool) -> Iterable[bytes]:
        infos = (framework_info(one.framework_id, one.info) for one in frameworks if one.is_active == is_active)
        return (writer.write(f"{GETS}Frameworks.Framework", {"framework_info": info}) for info in infos)

    return writer.joined(f"{GETS}Frameworks", {"frameworks": written(True), "completed_frameworks": written(False)})


def _state(writer: PartWriter, frameworks: list[FrameworkView], address: str) -> bytes:
    executors = [executor for framework in frameworks for executor in framework.executors]
    parts = {
        "get_tasks": _tasks(writer, executors, address),
        "get_executors": _executors(writer, executors),
        "get_frameworks": _frameworks(writer, frameworks),
    }
    return writer.joined(f"{GETS}State", parts)
