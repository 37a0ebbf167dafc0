"""Keeps the meaning of the batches and cron jobs that 0.4.0 has stored, although defaults have changed since."""

from __future__ import annotations

from typing import Any

FORMER_DEFAULTS = {"max_failures": 0, "mem": 128}
"""What 0.4.0 took for these keys of a `[[task]]`."""
NEW_DEFAULTS = "new-defaults"
"""The key of a cron job's record. Without that record, 0.4.0 has written the job's record `spec`."""


def with_former_defaults(spec: Any) -> Any:
    """Return a batch or a cron job, as parsed JSON, with the defaults of 0.4.0 written out in each group.

    A malformed spec is returned as it is, for its validation to refuse.
    """
    match spec:
        case {"task": [*groups]} if all(isinstance(group, dict) for group in groups):
            return {**spec, "task": [FORMER_DEFAULTS | group for group in groups]}
        case _:
            return spec
