"""The one reading of a task's end, for batches, gangs, services, commands, calls and users' actors.

`read_end` says what has happened, and whose fault it was. Each scheduler decides only what follows from that.
"""

import enum

from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.ownership import DRAIN, EVICTORS
from mesos_actor.protocol.task_state import Notice, Reason, TaskState, is_lost, is_terminal

REQUEUE_STATUS = 75
"""EX_TEMPFAIL: the exit status with which a program asks to run again."""


class AttemptEnd(enum.StrEnum):
    """The ways in which a task can end. Among the ranks of a gang, an earlier member of this
    enum explains the later ones.
    """

    INVALID = "invalid"
    EVICTED = "evicted"
    """The attempt was stopped by a preemption, a drain, an operator or the orderly stop of its host."""
    CUT_OFF = "cut-off"
    """The attempt's host has reached the `lifetime` of its pool, of which the attempt has had only a part."""
    HOST_LOST = "host-lost"
    LOST = "lost"
    DROPPED = "dropped"
    """The attempt never ran, for a transient reason: its queue was dropped, or its launch expired or was
    refused.
    """
    UNFINISHED = "unfinished"
    """The attempt reached its time limit, or exited with REQUEUE_STATUS."""
    FAILED = "failed"
    WITH_GANG = "with-gang"
    """The scheduler killed this rank. If no other rank explains that, the gang did not start in time."""
    FINISHED = "finished"


OWN_ENDS = frozenset({AttemptEnd.FINISHED, AttemptEnd.FAILED, AttemptEnd.UNFINISHED, AttemptEnd.INVALID})
"""The ends that a task has brought about itself. Any other is the doing of its host, the cluster or a person."""


def is_over(status: Status) -> bool:
    """Whether the task has ended, or may never be heard of again."""
    return is_terminal(status.state) or status.state in (TaskState.UNREACHABLE, TaskState.UNKNOWN)


def read_end(status: Status) -> AttemptEnd:
    """Classify a status that `is_over`."""
    state = status.state
    if state is TaskState.FINISHED:
        return AttemptEnd.FINISHED
    if status.is_refused or status.notice is Notice.LAUNCH_EXPIRED:
        return AttemptEnd.DROPPED
    if (is_lost(state) or state is TaskState.UNREACHABLE) and status.killed_by == DRAIN:  # the loss was announced
        return AttemptEnd.EVICTED
    # If a host goes down and returns quickly, the only sign is the unknown exit status of its tasks.
    if state is TaskState.UNREACHABLE or status.reason is Reason.EXIT_STATUS_UNKNOWN:
        return AttemptEnd.HOST_LOST
    if is_lost(state):
        return AttemptEnd.LOST
    if status.reason is Reason.AGENT_LIFETIME_REACHED:
        return AttemptEnd.CUT_OFF
    if state is TaskState.KILLED and (status.killed_by in EVICTORS or not status.is_killed_as_unhealthy):
        return AttemptEnd.EVICTED
    if is_unfinished(status.reason, status.exit_status):
        return AttemptEnd.UNFINISHED
    return AttemptEnd.INVALID if state is TaskState.ERROR else AttemptEnd.FAILED


def is_own_end(status: Status) -> bool:
    """Whether the task has ended by itself, or was killed by its health check."""
    return is_over(status) and read_end(status) in OWN_ENDS


def is_killed_on_purpose(status: Status) -> bool:
    """Whether somebody or a health check has ended the task, and not the cluster to make way for something."""
    return status.state is TaskState.KILLED and status.killed_by not in EVICTORS


def counts_as_loss(status: Status) -> bool:
    """Whether a task has vanished or is unreachable, with no evidence that it was at fault."""
    return is_lost(status.state) or status.state is TaskState.UNREACHABLE or status.reason is Reason.EXIT_STATUS_UNKNOWN


def is_unfinished(reason: str, exit_status: int | None) -> bool:
    """Whether a task has reached its time limit, or has asked to run again."""
    return reason == Reason.MAX_COMPLETION_TIME_REACHED or exit_status == REQUEUE_STATUS


def never_started(status: Status, was_running: bool) -> bool:
    """Whether the end proves that the task has not run, so that another launch is no repetition."""
    if status.state is TaskState.DROPPED:
        # A host that lost power may have started the task without recording that.
        return not was_running and status.reason is not Reason.AGENT_RESTARTED
    return not was_running and is_unknown_to_agent(status)


def is_unknown_to_agent(status: Status) -> bool:
    """Whether the launch was lost with a master. An agent records a launch before it starts it, and the end of an
    executor's task that the master knows names the executor.
    """
    return status.state is TaskState.GONE and status.reason is Reason.RECONCILIATION and not status.executor_id
