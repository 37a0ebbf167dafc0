"""Converts between the container calls of Mesos' agent API and the messages of exec sessions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from msgspec.structs import replace

from ....actors.agent_parts.exec_sessions import NO_ID, ExecRefused
from ....protocol.errors import InvalidInput
from ....protocol.ids import ContainerId, id_error
from ....protocol.messages.exec_sessions import ExecResult, StartExec, Window
from ...gateway.errors import CallError
from ..conversion.translation import Json, command_of

SESSION = "launch_nested_container_session"
STATUSES = {"unknown-container": 404, "unauthorized": 403, "invalid": 400, "unsupported": 501, "full": 503}
"""Reason of ExecRefused -> HTTP status."""


@contextlib.contextmanager
def as_call_error(unknown: CallError) -> Iterator[None]:
    """Raise ExecRefused as CallError; as `unknown` if the container or session does not exist."""
    try:
        yield
    except ExecRefused as error:
        raise (
            unknown if error.reason == "unknown-container" else CallError(STATUSES[error.reason], str(error))
        ) from None


def name_of(container_id: Json) -> str:
    """Return `parent/child` for a mesos.v1.ContainerID."""
    parent = f"{name_of(container_id['parent'])}/" if "parent" in container_id else ""
    return f"{parent}{container_id['value']}"


def shown(name: str) -> str:
    """Return a name of `name_of` as Mesos prints it."""
    return name.replace("/", ".")


def window_of(message: Json) -> Window | None:
    """Return the window size in the message's `tty_info`; None without that field."""
    return Window(**message["tty_info"].get("window_size", {})) if "tty_info" in message else None


def termination(result: ExecResult) -> Json:
    """Return the answer to WAIT_CONTAINER."""
    return {"message": result.error} if result.wait_status is None else {"exit_status": result.wait_status}


def start_of(call: Json, kind: str) -> StartExec:
    """Convert the payload of a launch call, whose field in agent.Call is `kind`. Raises CallError."""
    container_id, container = call["container_id"], call.get("container", {})
    field = f"{kind}.container_id"
    if problem := id_error(container_id["value"]):
        raise CallError(400, f"Failed to validate agent::Call: '{field}' is invalid: {problem}")
    if "parent" not in container_id and kind == "launch_container":
        raise CallError(501, "Standalone containers are not supported; name a parent")
    if call.get("resources") or call.get("limits"):
        raise CallError(400, "Resources may not be specified when using nested containers")
    if "parent" not in container_id:
        raise CallError(400, f"Failed to validate agent::Call: Expecting '{field}.parent' to be present")
    if extra := sorted(container.keys() - ({"type", "tty_info"} if kind == SESSION else {"type"})):
        raise CallError(400, f"container.{extra[0]}: a nested container shares its parent's setup; leave the field out")
    try:
        command = replace(command_of(call.get("command", {}), None), input=kind == SESSION)
        if command.secrets:
            raise InvalidInput("A nested container cannot refer to secrets; it can read its parent's files")
    except InvalidInput as error:
        raise CallError(400, str(error)) from None
    parent = ContainerId(name_of(container_id["parent"]))
    return StartExec(NO_ID, name_of(container_id), parent, command, window_of(container))
