"""Size limits of messages. They are checked first, so a call that cannot be sent has no effect."""

import msgspec

from mesos_actor.protocol.errors import LocalError
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.values import Task

MAX_ACCEPT_BYTES = 8 << 20
"""Size limit of an `Accept`: half the transport's limit (MAX_MESSAGE_BYTES in transport/codec.py), because the master
adds data for the agent to the tasks."""

MAX_TASKS_BYTES = MAX_ACCEPT_BYTES - (64 << 10)
"""Size limit of all tasks in one `Accept`; leaves space for the ids of the offers and the framework."""

MAX_TASKS_PER_ACCEPT = 1_000
"""Limit on tasks per `Accept` of the built-in frameworks; the remaining resources are offered again shortly. The master
accepts more, in chunks: see actors/master_parts/launches.py."""

MAX_REQUEST_BYTES = (16 << 20) - (64 << 10)
"""Size limit of every message but an `Accept`; leaves space for the envelope and for data that the master adds."""

_encoder = msgspec.msgpack.Encoder()


def encoded(call: str, message: Message, most: int = MAX_REQUEST_BYTES) -> bytes:
    """Encode `message`. Raises LocalError, prefixed with `call`, if it is too long, cannot be encoded, or could not be
    decoded because a field has the wrong type or exceeds its limit (protocol/messages/bounds.py)."""
    try:
        data = _encoder.encode(message)
    except (msgspec.EncodeError, RecursionError, OverflowError, TypeError, ValueError) as error:
        raise LocalError(f"{call}: cannot be sent: {error}; give valid text and numbers of at most 64 bits") from error
    if len(data) > most:
        raise LocalError(
            f"{call}: the message is {len(data)} bytes long, at most {most} can be sent; "
            "send less at a time, large data by files that the agents can read"
        )
    try:
        msgspec.msgpack.decode(data, type=type(message))
    except (msgspec.DecodeError, RecursionError, UnicodeDecodeError) as error:
        raise LocalError(f"{call}: the master would not read it: {error}; correct that field") from error
    return data


def task_bytes(task: Task) -> int:
    """The size of `task` in an `Accept`. Raises LocalError if it cannot be sent at all."""
    try:
        return len(_encoder.encode(task))
    except (msgspec.EncodeError, RecursionError, OverflowError, TypeError, ValueError) as error:
        raise LocalError(f"task {task.task_id!r}: cannot be sent: {error}") from error


def too_long(what: str, size: int) -> str:
    """The error text for a task that is too large for any `Accept`."""
    return (
        f"{what} takes {size} bytes, at most {MAX_TASKS_BYTES} can be launched; "
        "put large arguments into files that the agents can read"
    )
