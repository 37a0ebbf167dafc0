"""Validation common to all calls: the type and its payload must be present."""

from __future__ import annotations

from typing import Any

from ...gateway.errors import CallError
from .schema import message

NAMES = {
    "scheduler.Call": "scheduler::Call",
    "executor.Call": "Executor::Call",
    "master.Call": "master::Call",
    "agent.Call": "agent::Call",
}
"""The call message types, each with its name in Mesos' errors."""

WITHOUT_PAYLOAD = {
    ("scheduler.Call", "REVIVE"),
    ("scheduler.Call", "SUPPRESS"),
    ("agent.Call", "GET_CONTAINERS"),
    ("agent.Call", "PRUNE_IMAGES"),
}
"""Types whose payload may be absent."""


def check_call(kind: str, call: dict[str, Any]) -> None:
    """Raises CallError where `call` lacks its type, the type's payload, or a scheduler's id."""
    if "type" not in call:
        raise _absent(kind, "type")
    payload = call["type"].lower()
    if kind == "scheduler.Call" and call["type"] != "SUBSCRIBE" and "framework_id" not in call:
        raise _absent(kind, "framework_id")
    if payload in message(kind).by_name and payload not in call and (kind, call["type"]) not in WITHOUT_PAYLOAD:
        raise _absent(kind, payload)


def _absent(kind: str, field: str) -> CallError:
    return CallError(400, f"Failed to validate {NAMES[kind]}: Expecting '{field}' to be present")
