"""The task state machine.

Allowed transitions are defined only in `TRANSITIONS`. Master, agent, framework and simulator all use that table.
Source: Mesos include/mesos/mesos.proto `TaskState`, src/master/master.cpp `updateTask` (the first terminal state wins),
partition-aware states only.
"""

from __future__ import annotations

import enum


class TaskState(enum.StrEnum):
    """States of a task; the names are Mesos' without `TASK_`. No LOST: every framework is partition-aware."""

    STAGING = "STAGING"
    STARTING = "STARTING"
    RUNNING = "RUNNING"
    KILLING = "KILLING"
    FINISHED = "FINISHED"
    FAILED = "FAILED"
    KILLED = "KILLED"
    ERROR = "ERROR"
    DROPPED = "DROPPED"
    GONE = "GONE"
    GONE_BY_OPERATOR = "GONE_BY_OPERATOR"
    UNREACHABLE = "UNREACHABLE"
    UNKNOWN = "UNKNOWN"


class Source(enum.StrEnum):
    """Who made a status update."""

    MASTER = "MASTER"
    AGENT = "AGENT"
    EXECUTOR = "EXECUTOR"


LATEST_STATE = "Reconciliation: Latest task state"
"""Mesos' message in the answer about a task that the master knows."""


class Reason(enum.StrEnum):
    """Why a task is in its state: machine-readable, Mesos' names without their `REASON_`."""

    NONE = ""
    AGENT_DISCONNECTED = "AGENT_DISCONNECTED"
    AGENT_FULL = "AGENT_FULL"
    AGENT_REMOVED = "AGENT_REMOVED"
    AGENT_REMOVED_BY_OPERATOR = "AGENT_REMOVED_BY_OPERATOR"
    AGENT_REREGISTERED = "AGENT_REREGISTERED"
    AGENT_RESTARTED = "AGENT_RESTARTED"
    AGENT_STALE_TERM = "AGENT_STALE_TERM"
    COMMAND_FAILED = "COMMAND_FAILED"
    CONTAINER_LAUNCH_FAILED = "CONTAINER_LAUNCH_FAILED"
    CONTAINER_LIMITATION = "CONTAINER_LIMITATION"
    CONTAINER_LIMITATION_DISK = "CONTAINER_LIMITATION_DISK"
    CONTAINER_LIMITATION_MEMORY = "CONTAINER_LIMITATION_MEMORY"
    CONTAINER_UPDATE_FAILED = "CONTAINER_UPDATE_FAILED"
    EXECUTOR_REGISTRATION_TIMEOUT = "EXECUTOR_REGISTRATION_TIMEOUT"
    EXECUTOR_REREGISTRATION_TIMEOUT = "EXECUTOR_REREGISTRATION_TIMEOUT"
    EXECUTOR_TERMINATED = "EXECUTOR_TERMINATED"
    EXIT_STATUS_UNKNOWN = "EXIT_STATUS_UNKNOWN"
    FETCH_FAILED = "FETCH_FAILED"
    FRAMEWORK_REMOVED = "FRAMEWORK_REMOVED"
    GC_ERROR = "GC_ERROR"
    INVALID_OFFERS = "INVALID_OFFERS"
    MAX_COMPLETION_TIME_REACHED = "MAX_COMPLETION_TIME_REACHED"
    NO_FREE_PROCESSORS = "NO_FREE_PROCESSORS"
    RECONCILIATION = "RECONCILIATION"
    RESOURCES_UNKNOWN = "RESOURCES_UNKNOWN"
    STORAGE_FULL = "STORAGE_FULL"
    TASK_GROUP_INVALID = "TASK_GROUP_INVALID"
    TASK_INVALID = "TASK_INVALID"
    TASK_KILLED_DURING_LAUNCH = "TASK_KILLED_DURING_LAUNCH"
    TASK_UNAUTHORIZED = "TASK_UNAUTHORIZED"


_LIVE = frozenset({TaskState.STAGING, TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING})
_ENDS = frozenset({TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED})
"""How a task ends where it runs."""
_LOSSES = frozenset({TaskState.DROPPED, TaskState.GONE, TaskState.GONE_BY_OPERATOR})
"""How it ends if it was not delivered, or its place has vanished."""
_ANY_TIME = _ENDS | _LOSSES | {TaskState.KILLING, TaskState.UNREACHABLE}

TELLABLE = (_LIVE - {TaskState.STAGING}) | _ENDS | {TaskState.ERROR}
"""States that an executor may report; the others are reserved for the agent and the master."""
TERMINAL: frozenset[TaskState] = _ENDS | _LOSSES | {TaskState.ERROR}
"""A task in one of these holds no resources and never changes again."""

TRANSITIONS: dict[TaskState, frozenset[TaskState]] = {
    TaskState.STAGING: _ANY_TIME | _LIVE | {TaskState.ERROR},
    TaskState.STARTING: _ANY_TIME | {TaskState.STARTING, TaskState.RUNNING},
    TaskState.RUNNING: _ANY_TIME | {TaskState.RUNNING},
    TaskState.KILLING: _ANY_TIME,
    # The agent came back: the task takes the state that the agent reports.
    TaskState.UNREACHABLE: _ANY_TIME | _LIVE,
    # A reply to a reconciliation only; nothing is kept about such a task.
    TaskState.UNKNOWN: frozenset(),
    **{state: frozenset() for state in TERMINAL},
}
"""What may follow each state. A repeated live state is legal: it carries new data (health, progress)."""


def may_follow(before: TaskState, after: TaskState) -> bool:
    """Whether a task in `before` may move to `after`."""
    return after in TRANSITIONS[before]


def is_terminal(state: TaskState) -> bool:
    """Whether a task in this state has ended for good."""
    return state in TERMINAL


def must_be_killed(state: TaskState) -> bool:
    """Whether an unwanted task in this state should be killed now: it may be alive, and a kill can reach it. (Killing
    an unreachable task only returns UNREACHABLE, which would cause an endless retry loop. Such a task is killed when it
    comes back.)"""
    return state not in TERMINAL and state not in (TaskState.UNREACHABLE, TaskState.UNKNOWN, TaskState.KILLING)


NEVER_RAN = (Reason.CONTAINER_LAUNCH_FAILED, Reason.FETCH_FAILED)
"""A task that ends for one of these reasons has no output to look at."""
