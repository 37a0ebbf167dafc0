"""Limits what an executor says in a status update, before the agent stores it and other processes read it."""

from __future__ import annotations

from ...protocol.messages.bounds import MAX_LABELS_BYTES, MAX_STATUS_BYTES, MAX_STATUS_CHARS
from ...protocol.messages.check_values import CheckStatus
from ...protocol.messages.values import Status
from ...protocol.task_state import Source

MAX_TIMESTAMP_US = 10**17
"""In the year 5138; every format of dates can show it."""
_CODES = range(-(1 << 31), 1 << 31)
"""Exit statuses, signals and results of checks: 32 bits, as in Mesos' messages."""


def bounded(told: Status, now_us: int) -> Status:
    """Return only the fields that an executor may set. What exceeds a limit is left out, or replaced by `now_us`."""
    data, labels, text = told.data, told.labels, told.message[:MAX_STATUS_CHARS]
    if len(data) > MAX_STATUS_BYTES:
        data, text = b"", f"{text} (its data, {len(data)} bytes, was left out: at most {MAX_STATUS_BYTES} are sent)"
    if sum(len(key) + len(value) + 1 for key, value in labels) > MAX_LABELS_BYTES:
        labels, text = (), f"{text} (its labels were left out: at most {MAX_LABELS_BYTES} characters are sent)"
    check = told.check_status
    return Status(
        told.task_id,
        told.state,
        Source.EXECUTOR,
        told.reason,
        text,
        timestamp_us=told.timestamp_us if 0 < told.timestamp_us < MAX_TIMESTAMP_US else now_us,
        data=data,
        healthy=told.healthy,
        exit_status=_code(told.exit_status),
        signal=_code(told.signal),
        labels=labels,
        check_status=None if check is None else CheckStatus(check.kind, _code(check.code)),
        changed_check=told.changed_check,
    )


def _code(value: int | None) -> int | None:
    return value if value is not None and value in _CODES else None
