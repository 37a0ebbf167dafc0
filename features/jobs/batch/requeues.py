"""What makes the end of a task a requeue. The batch and the history, which counts no failure then, must agree on it."""

from __future__ import annotations

from ....protocol.task_state import Reason

REQUEUE_STATUS = 75
"""EX_TEMPFAIL: the exit status with which a program asks to run again."""
REQUEUE_LABEL = "mesos-actor/may-requeue"
"""A task has this label while its instance has requeues left."""


def is_unfinished(reason: str, exit_status: int | None) -> bool:
    """Whether a task has reached its time limit, or has asked to run again."""
    return reason == Reason.MAX_COMPLETION_TIME_REACHED or exit_status == REQUEUE_STATUS
