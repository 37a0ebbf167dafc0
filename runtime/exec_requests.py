"""A client's requests to the agent of a running task: signals, and what exec sessions share with them."""

from __future__ import annotations

from ..protocol.errors import InvalidInput, MesosActorError, NotFound, Unavailable
from ..protocol.ids import Address
from ..protocol.messages.base import Message
from ..protocol.messages.exec_sessions import ExecResult, SignalContainer
from ..protocol.messages.scheduler import Refused
from ..protocol.task_state import TERMINAL
from .client import Client, Row, find_task, new_id


async def send_signal(client: Client, task_id: str, framework_id: str, number: int) -> None:
    """Signal the task's command, at most once.

    Raises NotFound if the task does not run, Unavailable if its agent does not answer, InvalidInput for an executor's
    task, and MesosActorError for a refusal.
    """
    task = await running_task(client, task_id, framework_id)
    if task["executor_id"]:
        raise InvalidInput(f"task {task_id!r} has no process of its own: executor {task['executor_id']!r} runs it")
    agent, request = Address(task["agent_address"]), SignalContainer(new_id(), task["container_id"], number)
    if result_of(await client.ask(agent, request, request.operation_id, client.timeout_s)) is None:
        raise Unavailable(f"the agent at {agent} did not answer; the signal may or may not have been sent")


async def running_task(client: Client, task_id: str, framework_id: str) -> Row:
    """Return the task's row. `task_id` may also be a service's copy, such as `web.0`.

    Raises NotFound if the task does not run, and InvalidInput if several tasks have that name.
    """
    try:
        task = await find_task(client, task_id, framework_id)
    except NotFound:
        if not (attempts := await _running_attempts(client, task_id, framework_id)):
            raise
        if len(attempts) > 1:  # during an update, or in the services of two teams
            names = ", ".join(f"{row['task_id']} of {row['framework_id']}" for row in attempts)
            raise InvalidInput(f"{task_id!r} has several running tasks; give the id of one: {names}") from None
        (task,) = attempts
    if task["state"] in TERMINAL or not task["agent_address"] or not task["container_id"]:
        raise NotFound(f"task {task_id!r} is {task['state']}; this command needs a running task")
    return task


async def _running_attempts(client: Client, copy: str, framework_id: str) -> list[Row]:
    """The running tasks `SERVICE.INDEX.ATTEMPT` of the copy `SERVICE.INDEX`."""
    service, _, index = copy.rpartition(".")
    found: list[Row] = []
    for framework in await client.query("frameworks", {"name": service}) if service and index.isdigit() else ():
        if framework.get("job", {}).get("kind") == "service" and framework_id in ("", framework["framework_id"]):
            rows = await client.query("tasks", {"framework_id": framework["framework_id"], "state": "RUNNING"})
            found += (row for row in rows if row["task_id"].removeprefix(f"{copy}.").isdigit())
    return found


def result_of(answer: Message | None) -> ExecResult | None:
    """Return the agent's result, or None if the answer is none. Raises MesosActorError for a refusal."""
    if isinstance(answer, Refused):
        raise MesosActorError(f"the agent refused: {answer.text}")
    if not isinstance(answer, ExecResult):
        return None
    if answer.error:
        raise MesosActorError(answer.error)
    return answer
