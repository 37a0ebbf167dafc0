"""The calls of the agent's operator API that list tasks, executors and frameworks."""

from __future__ import annotations

from collections.abc import Iterable

from ....protocol.ids import Principal
from ..conversion.translation import Json
from ..master.message_parts import PartWriter
from ..master.operator_messages import framework_info, plain, task_message
from .view import AgentView, ExecutorView, FrameworkView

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
