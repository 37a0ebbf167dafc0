"""Builds the messages that report a container's state to the agent."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import ContainerExited, RecoveredContainer
from .isolator import Ending, Limitation

NOT_KNOWN = "no such container is known here"
NEVER_RAN = "killed before its command ran"
RECORD_LOST = "the launcher's record of it is damaged; whether it ran cannot be known"


def exit_of(told: dict[str, Any]) -> ContainerExited:
    """Convert the launcher's exit event to a message. Its `code` is a status, a negative signal number, or None."""
    code = told["code"]
    return ContainerExited(
        ContainerId(told["id"]),
        exit_status=code if code is not None and code >= 0 else None,
        signal=-code if code is not None and code < 0 else None,
        killed=told["killed"],
        text=told["text"],
    )


def recovered_of(container_id: ContainerId, pid: int, exited: ContainerExited | None) -> RecoveredContainer:
    """The recovery entry for a container. `exited` is None if it is running."""
    if exited is None:
        return RecoveredContainer(container_id, running=True, pid=pid)
    return RecoveredContainer(
        container_id,
        running=False,
        pid=pid,
        exit_status=exited.exit_status,
        signal=exited.signal,
        killed=exited.killed,
        text=exited.text,
        limitation=exited.limitation,
        statistics=exited.statistics,
    )


def with_cause(exited: ContainerExited, ending: Ending, limited: Limitation | None) -> ContainerExited:
    """Add the isolators' findings to `exited`: the limit that caused the exit, and the total usage. `limited` is the
    violation for which an isolator requested the kill."""
    limitation = ending.limitation or limited
    texts = (exited.text, limitation.text if limitation is not None else "", ending.note)
    return replace(
        exited,
        text="; ".join(text for text in texts if text),
        limitation=limitation.kind if limitation is not None else "",
        statistics=ending.statistics,
    )
