"""Validates a task's service discovery fields."""

import msgspec

from mesos_actor.protocol.messages.bounds import MAX_LABELS_BYTES
from mesos_actor.protocol.messages.values import VISIBILITIES, Discovery, Task
from mesos_actor.protocol.resources.text import shown

MAX_SHUTDOWN_DELAY_MS = 600_000
"""The longest `shutdown_delay_ms` of a task."""


def shutdown_delay_error(task: Task) -> str | None:
    """Why the task cannot have its non-zero shutdown delay, or None."""
    if not 0 <= task.shutdown_delay_ms <= MAX_SHUTDOWN_DELAY_MS:
        return f"Task's 'shutdown_delay_ms' must be from 0 to {MAX_SHUTDOWN_DELAY_MS}, not {task.shutdown_delay_ms}"
    if task.command is None:
        return "Task's 'shutdown_delay_ms' is for command tasks; let the custom executor report KILLING and wait"
    return None


def discovery_error(discovery: Discovery) -> str | None:
    """Why a task cannot have this discovery metadata, or None."""
    data = msgspec.msgpack.encode(discovery)
    if len(data) > MAX_LABELS_BYTES:
        return f"Task's 'discovery' has {len(data)} bytes; at most {MAX_LABELS_BYTES} are accepted"
    try:
        msgspec.msgpack.decode(data, type=Discovery)  # a value built in this process has not met the decoder's bounds
    except msgspec.ValidationError as error:
        return f"Task's 'discovery' is too large: {error}"
    for value in (discovery.visibility, *(port.visibility for port in discovery.ports if port.visibility)):
        if value not in VISIBILITIES:
            return f"Task's 'discovery' has the visibility {shown(value)}; write one of {', '.join(VISIBILITIES)}"
    for port in discovery.ports:
        if not 0 <= port.number <= 65_535:
            return f"Task's 'discovery' has the port {port.number}; write a number from 0 to 65535"
    return None
