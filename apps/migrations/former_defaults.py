"""Keeps the meaning of the batches and cron jobs that 0.4 has stored, by writing out the defaults of that release."""

from typing import Any

import msgspec

from mesos_actor.protocol.messages.records import USER_KEY

FORMER_DEFAULTS = {"max_failures": 0, "mem": 128}
"""What 0.4 took for these keys of a `[[task]]`."""
KINDS_WITH_DEFAULTS = ("batch", "cron")
"""The kinds of jobs that have such tables."""
_CRON_SPEC = f"{USER_KEY}spec"
_HAS_NEW_DEFAULTS = f"{USER_KEY}new-defaults"


def is_unconverted(submission: bytes) -> bool:
    """Whether 0.4 has written this submission in the registry. No other release stores an empty `scheduler`."""
    return submission.endswith(b',"scheduler":""}')


def convert_submission(encoded: bytes) -> bytes:
    """Convert a submission that a release before 0.7 has written. From 0.5 on, it has `has_new_defaults`. Raises
    msgspec.DecodeError."""
    submission = msgspec.json.decode(encoded, type=dict[str, Any])
    if submission.get("has_new_defaults") or submission.pop("scheduler", ""):
        return encoded
    return msgspec.json.encode(submission | {"spec": _with_former_defaults(submission.get("spec"))})


def convert_applied_cron(transaction: dict[str, bytes | None]) -> dict[str, bytes | None]:
    """Return the changes to a transaction of a cron job that 0.4 has created. A spec that 0.5 or 0.6 has applied comes
    with a marker. Raises msgspec.DecodeError."""
    encoded = transaction.get(_CRON_SPEC)
    if not encoded or _HAS_NEW_DEFAULTS in transaction:
        return {}
    return {_CRON_SPEC: msgspec.json.encode(_with_former_defaults(msgspec.json.decode(encoded)))}


def _with_former_defaults(spec: Any) -> Any:
    """A malformed spec is returned as it is, for its validation to refuse."""
    match spec:
        case {"task": [*groups]} if all(isinstance(group, dict) for group in groups):
            return {**spec, "task": [FORMER_DEFAULTS | group for group in groups]}
        case _:
            return spec
