"""The agent's endpoints that predate the v1 API: `/state`, `/containers` and `/monitor/statistics`."""

from mesos_actor.actors.actor import SECOND_US, Context
from mesos_actor.features.gateway.answers import only_reading
from mesos_actor.features.gateway.routes import query_of
from mesos_actor.features.mesos_api.agent.measurements import Measurements, container_status
from mesos_actor.features.mesos_api.agent.view import AgentView, ExecutorView, FrameworkView
from mesos_actor.features.mesos_api.conversion.mesos_names import AGENT_CAPABILITIES, is_multi_role
from mesos_actor.features.mesos_api.conversion.translation import Json, domain_field
from mesos_actor.features.mesos_api.master.endpoint_json import (
    attributes_json,
    by_role,
    full,
    resources_json,
    task_json,
)
from mesos_actor.features.mesos_api.master.process_endpoints import VERSION, answer_json
from mesos_actor.protocol.ids import node_of
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.resources.bundle import total
from mesos_actor.protocol.resources.operations import redacted


class AgentEndpoints:
    """The handlers of the agent's v0 HTTP endpoints, which answer with Mesos' fields in Mesos' order."""

    def __init__(self, view: AgentView, measurements: Measurements) -> None:
        self._view = view
        self._measurements = measurements

    def state(self, ctx: Context, request: HttpRequest) -> None:
        """Answer `/state`. Raises CallError."""
        with only_reading():
            answer_json(ctx, request, self._state(request))

    def _state(self, request: HttpRequest) -> Json:
        view = self._view
        settings = self._view.settings
        frameworks = view.frameworks(request.principal)
        allocated = total([executor.resources for executor in view.running()])
        seen = redacted(view.resources.total, lambda role: view.workload.access.may_see_role(request.principal, role))
        reserved = by_role(seen)
        unreserved = seen.unreserved()
        found = VERSION | {
            "start_time": view.started_us / SECOND_US,
            "id": view.agent_id,
            "pid": f"slave(1)@{settings.http_endpoint}",
            "hostname": settings.hostname,
            "capabilities": AGENT_CAPABILITIES,
            "resources": resources_json((settings.resources,)),
            "reserved_resources": {role: resources_json((some,)) for role, some in reserved.items()},
            "unreserved_resources": resources_json((unreserved,)),
            "reserved_resources_full": {role: full(some) for role, some in reserved.items()},
            "unreserved_resources_full": full(unreserved),
            "reserved_resources_allocated": {
                role: resources_json((some,)) for role, some in by_role(allocated).items()
            },
            "unreserved_resources_allocated": resources_json(([entry for entry in allocated if entry.role == "*"],)),
            "resource_providers": [],
            "attributes": attributes_json(settings.attributes),
            **domain_field(settings.attributes),
        }
        if view.registration.connected:
            found["master_hostname"] = node_of(view.registration.master).removeprefix("tcp://").rpartition(":")[0]
        found["flags"] = view.flags(request)
        found["frameworks"] = [self._framework(framework) for framework in frameworks if framework.is_active]
        found["completed_frameworks"] = [
            self._framework(framework) for framework in frameworks if not framework.is_active
        ]
        return found

    def _framework(self, framework: FrameworkView) -> Json:
        info = framework.info
        return {
            "id": framework.framework_id,
            "name": info.name,
            "user": info.user,
            "failover_timeout": info.failover_timeout_ms / 1_000,
            "checkpoint": True,
            "hostname": info.hostname,
            **({"roles": info.roles} if is_multi_role(info) else {"role": next(iter(info.roles), "*")}),
            "executors": [self._executor(executor) for executor in framework.executors if executor.is_running],
            "completed_executors": [
                self._executor(executor) for executor in framework.executors if not executor.is_running
            ],
        }

    def _executor(self, executor: ExecutorView) -> Json:
        def tasks(*lists: str) -> list[Json]:
            return [task_json(row, self._view.address) for name in lists for row in executor.tasks[name]]

        return {
            "id": executor.executor_id,
            "name": executor.name,
            "source": executor.source,
            "container": executor.container_id,
            "directory": self._view.directory(executor),
            "resources": resources_json((executor.resources,)),
            "role": executor.role,
            **({"type": "CUSTOM"} if executor.is_custom else {}),
            "tasks": tasks("launched"),
            "queued_tasks": tasks("queued"),
            "completed_tasks": tasks("completed", "terminated"),
        }

    def containers(self, ctx: Context, request: HttpRequest, with_status: bool = True) -> None:
        """Answer `/containers`, or without `with_status` `/monitor/statistics`. Raises CallError."""
        wanted = query_of(request).get("container_id")

        def row(executor: ExecutorView, statistics: Json) -> Json:
            found = {
                "executor_id": executor.executor_id,
                "executor_name": executor.name,
                "framework_id": executor.framework_id,
                "source": executor.source,
                "statistics": statistics,
            }
            if not with_status:
                return found
            return {"container_id": executor.container_id, **found, "status": container_status(executor)}

        def then(ctx: Context, measured: list[tuple[ExecutorView, Json]]) -> None:
            answer_json(
                ctx, request, [row(*executor) for executor in measured if wanted in (None, executor[0].container_id)]
            )

        self._measurements.containers(ctx, request.principal, then)
