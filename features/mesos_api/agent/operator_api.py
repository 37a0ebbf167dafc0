"""The agent's v1 operator API: `POST /api/v1`. Calls that are not implemented are answered with 501."""

from collections.abc import Callable

from msgspec.structs import replace

from mesos_actor.actors.actor import Context
from mesos_actor.features.gateway.answers import JSON, CallError, only_reading
from mesos_actor.features.mesos_api.agent.files import FileServer
from mesos_actor.features.mesos_api.agent.measurements import Measurements, container_status
from mesos_actor.features.mesos_api.agent.nested_containers import RECORDIO, NestedContainers
from mesos_actor.features.mesos_api.agent.view import AgentView, ExecutorView, FrameworkView
from mesos_actor.features.mesos_api.conversion.operations import operations_message
from mesos_actor.features.mesos_api.conversion.translation import Json
from mesos_actor.features.mesos_api.encoding.codec import PROTOBUF, READERS, check_post
from mesos_actor.features.mesos_api.master.operator_messages import framework_info, plain, task_message
from mesos_actor.features.mesos_api.master.process_endpoints import ProcessEndpoints, Reply, reply_to
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.ownership import EXECUTOR_PRINCIPAL, may_act_for

WAITS = ("WAIT_CONTAINER", "WAIT_NESTED_CONTAINER")
"""The calls that wait for a container's end, which executors may make too."""
NO_PROVIDERS = "Missing required flag --resource_provider_config_dir"
"""The answer of a Mesos agent without resource providers (src/resource_provider/daemon.cpp)."""


class AgentOperatorApi:
    """The handler of an agent's v1 operator API, which decodes each call and passes it to the part that answers it."""

    def __init__(
        self,
        view: AgentView,
        process: ProcessEndpoints,
        files: FileServer,
        measurements: Measurements,
        nested: NestedContainers,
    ) -> None:
        self._measurements = measurements
        self._nested = nested
        self._reads: dict[str, Callable[[HttpRequest], Json]] = {
            **process.reads,
            "GET_STATE": lambda request: _state(view, view.frameworks(request.principal)),
            "GET_TASKS": lambda request: _tasks(view, view.executors(request.principal)),
            "GET_EXECUTORS": lambda request: _executors(view.executors(request.principal)),
            "GET_FRAMEWORKS": lambda request: _frameworks(view.frameworks(request.principal)),
            "GET_AGENT": lambda _: {"agent_info": view.agent_info()},
            "GET_OPERATIONS": lambda request: operations_message(
                status for status in view.resources.record.finished if may_act_for(status.principal, request.principal)
            ),
            "GET_RESOURCE_PROVIDERS": lambda _: {},
        }
        self._deferred: dict[str, Callable[[Context, HttpRequest, Json, Reply], None]] = {
            "GET_CONTAINERS": self._get_containers,
            "GET_METRICS": lambda ctx, request, _, reply: process.get_metrics(ctx, request, reply),
            "SET_LOGGING_LEVEL": lambda ctx, request, call, _: process.verbosity.on_call(ctx, request, call),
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
        kind = call["type"]
        payload = call.get(call["type"].lower(), {})
        if kind in self._nested.calls:
            self._nested.calls[kind](ctx, request, payload)
            return
        if is_executor and kind not in WAITS:
            raise CallError(403)
        reply = reply_to(request, "agent.Response", kind)
        if kind in self._reads:
            with only_reading():
                reply(ctx, self._reads[kind](request))
        elif kind in self._deferred:
            self._deferred[kind](ctx, request, payload, reply)
        elif kind.endswith("_RESOURCE_PROVIDER_CONFIG"):
            raise CallError(500, NO_PROVIDERS)
        else:
            raise CallError(501)

    def _get_containers(self, ctx: Context, request: HttpRequest, _call: Json, reply: Reply) -> None:
        def then(ctx: Context, measured: list[tuple[ExecutorView, Json]]) -> None:
            containers = [
                {
                    **_executor_ids(executor),
                    "executor_name": executor.name,
                    "container_id": {"value": executor.container_id},
                    "container_status": container_status(executor),
                    "resource_statistics": statistics,
                }
                for executor, statistics in measured
            ]
            reply(ctx, {"containers": containers} if containers else None)

        self._measurements.containers(ctx, request.principal, then)


# -- tasks, executors and frameworks -----------------------------------------------------------------------------------

TASK_LISTS = ("pending", "queued", "launched", "terminated", "completed")
"""The names of the lists of tasks in the answer to GET_TASKS."""


def _state(view: AgentView, frameworks: list[FrameworkView]) -> Json:
    executors = [executor for framework in frameworks for executor in framework.executors]
    return {
        "get_tasks": _tasks(view, executors),
        "get_executors": _executors(executors),
        "get_frameworks": _frameworks(frameworks),
    }


def _tasks(view: AgentView, executors: list[ExecutorView]) -> Json:
    return {
        f"{name}_tasks": [task_message(row, view.address) for executor in executors for row in executor.tasks[name]]
        for name in TASK_LISTS
    }


def _executors(executors: list[ExecutorView]) -> Json:
    found: Json = {"executors": [], "completed_executors": []}
    for executor in executors:
        kind = {"type": "CUSTOM"} if executor.is_custom else {"name": executor.name, "source": executor.source}
        info = {**_executor_ids(executor), **kind, "resources": plain(executor.own_resources, executor.role)}
        found["executors" if executor.is_running else "completed_executors"].append({"executor_info": info})
    return found


def _executor_ids(executor: ExecutorView) -> Json:
    return {"framework_id": {"value": executor.framework_id}, "executor_id": {"value": executor.executor_id}}


def _frameworks(frameworks: list[FrameworkView]) -> Json:
    found: Json = {"frameworks": [], "completed_frameworks": []}
    for framework in frameworks:
        info = framework_info(framework.framework_id, framework.info)
        found["frameworks" if framework.is_active else "completed_frameworks"].append({"framework_info": info})
    return found
