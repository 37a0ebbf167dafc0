"""The task state machine.

Allowed transitions are defined only in `TRANSITIONS`. Master, agent, framework and simulator all use that table.
Source: Mesos include/mesos/mesos.proto `TaskState`, src/master/master.cpp `updateTask` (the first terminal state wins),
partition-aware states only.
"""

import enum
from typing import Literal, get_args


class TaskState(enum.StrEnum):
    """States of a task; the names are Mesos' without `TASK_`. No LOST: every framework is partition-aware."""

    STAGING = "STAGING"
    """The master has accepted the launch, and the task has not started yet."""
    STARTING = "STARTING"
    """The task is being prepared on its agent. Not every task reports this."""
    RUNNING = "RUNNING"
    """The task runs. The state is repeated when its health changes."""
    KILLING = "KILLING"
    """The task is being killed, and has not ended yet."""
    FINISHED = "FINISHED"
    """Terminal: it has succeeded."""
    FAILED = "FAILED"
    """Terminal: it has ended with an error, exceeded a limit, or could not be started."""
    KILLED = "KILLED"
    """Terminal: its framework, an operator, a preemption or its health check has ended it."""
    ERROR = "ERROR"
    """Terminal: it is invalid or not allowed. The same launch would fail again."""
    DROPPED = "DROPPED"
    """Terminal: it never started, for a passing cause such as an outdated offer. Launch it again."""
    GONE = "GONE"
    """Terminal: it has vanished, as in a reboot of its host. It may have done a part of its work."""
    GONE_BY_OPERATOR = "GONE_BY_OPERATOR"
    """Terminal: an operator has declared its agent gone."""
    UNREACHABLE = "UNREACHABLE"
    """Its agent has lost contact. Not terminal: the task may still run and come back, or never be heard of again."""
    UNKNOWN = "UNKNOWN"
    """The answer to `reconcile` for a task that the master does not know. Not terminal."""


class Source(enum.StrEnum):
    """The kinds of components that can make a task's status update."""

    MASTER = "MASTER"
    """The leading master, or the driver in its place."""
    AGENT = "AGENT"
    """The task's agent."""
    EXECUTOR = "EXECUTOR"
    """The task's custom executor."""


LATEST_STATE = "Reconciliation: Latest task state"
"""Mesos' message in the answer about a task that the master knows."""


class Notice(enum.StrEnum):
    """The subject of a status update's message, where `Reason` does not say it. These are no members of `Reason`,
    because a program of the previous release could not read an update with a new reason.
    """

    NONE = ""
    """The update has no special subject."""
    IDLE_WARNING = "IDLE_WARNING"
    """The task will be ended at its idle limit."""
    IDLE_UNMEASURED = "IDLE_UNMEASURED"
    """The task's idle limit has no effect."""
    ONLY_LOOPBACK = "ONLY_LOOPBACK"
    """The task listens only on loopback, so its listed address refuses clients."""
    NO_VOLUME = "NO_VOLUME"
    """No volume is mounted where the task's image keeps its data."""
    LAUNCH_EXPIRED = "LAUNCH_EXPIRED"
    """Nothing was started, because the offer was no longer valid, or because the host lost touch with the leader."""


class Reason(enum.StrEnum):
    """The machine-readable causes of a task's state. The names are Mesos' without their `REASON_`."""

    NONE = ""
    """The state needs no explanation."""
    AGENT_DISCONNECTED = "AGENT_DISCONNECTED"
    """The agent was not connected to the leader at the launch."""
    AGENT_FULL = "AGENT_FULL"
    """The agent takes no further task, or a port that the task needs is in use."""
    AGENT_LIFETIME_REACHED = "AGENT_LIFETIME_REACHED"
    """Its host has reached the `lifetime` of its pool, of which the task has had only a part."""
    AGENT_REMOVED = "AGENT_REMOVED"
    """The master has given the agent up."""
    AGENT_REMOVED_BY_OPERATOR = "AGENT_REMOVED_BY_OPERATOR"
    """An operator has declared the agent gone."""
    AGENT_REREGISTERED = "AGENT_REREGISTERED"
    """An unreachable agent has come back."""
    AGENT_RESTARTED = "AGENT_RESTARTED"
    """The agent or its host was restarted."""
    AGENT_STALE_TERM = "AGENT_STALE_TERM"
    """The launch came from a master that no longer leads."""
    COMMAND_FAILED = "COMMAND_FAILED"
    """The command has exited with a status other than 0, or was ended by a signal."""
    CONTAINER_LAUNCH_FAILED = "CONTAINER_LAUNCH_FAILED"
    """The command could not be started, for example because its program is missing."""
    CONTAINER_LIMITATION = "CONTAINER_LIMITATION"
    """The task has exceeded a limit other than memory and disk."""
    CONTAINER_LIMITATION_DISK = "CONTAINER_LIMITATION_DISK"
    """The task has used too much disk space."""
    CONTAINER_LIMITATION_MEMORY = "CONTAINER_LIMITATION_MEMORY"
    """The task has used too much memory."""
    CONTAINER_UPDATE_FAILED = "CONTAINER_UPDATE_FAILED"
    """The limits of its executor's container could not be changed."""
    EXECUTOR_REGISTRATION_TIMEOUT = "EXECUTOR_REGISTRATION_TIMEOUT"
    """Its executor has not connected to the agent in time."""
    EXECUTOR_REREGISTRATION_TIMEOUT = "EXECUTOR_REREGISTRATION_TIMEOUT"
    """Its executor has not connected again after the agent's restart."""
    EXECUTOR_TERMINATED = "EXECUTOR_TERMINATED"
    """Its executor has ended before the task did."""
    EXIT_STATUS_UNKNOWN = "EXIT_STATUS_UNKNOWN"
    """The command has ended, but its exit status was lost. It may have succeeded."""
    FETCH_FAILED = "FETCH_FAILED"
    """One of its `uris` could not be put into the sandbox."""
    FRAMEWORK_REMOVED = "FRAMEWORK_REMOVED"
    """Its framework was torn down, or stayed away for longer than its failover timeout."""
    GC_ERROR = "GC_ERROR"
    """A reason of Mesos that this cluster never gives."""
    IDLE_LIMIT_REACHED = "IDLE_LIMIT_REACHED"
    """The task has been idle for as long as its idle limit."""
    INVALID_OFFERS = "INVALID_OFFERS"
    """The offers of the launch were not valid, or no longer."""
    MAX_COMPLETION_TIME_REACHED = "MAX_COMPLETION_TIME_REACHED"
    """The task has reached its time limit."""
    NO_FREE_PROCESSORS = "NO_FREE_PROCESSORS"
    """The agent has too few free processors for `pinned_cpus`."""
    RECONCILIATION = "RECONCILIATION"
    """The update answers a reconciliation."""
    RESOURCES_UNKNOWN = "RESOURCES_UNKNOWN"
    """A reason of Mesos that this cluster never gives."""
    STORAGE_FULL = "STORAGE_FULL"
    """The agent's disk had no space to start the task."""
    TASK_GROUP_INVALID = "TASK_GROUP_INVALID"
    """Its task group is invalid; the message says why."""
    TASK_INVALID = "TASK_INVALID"
    """The task is invalid; the message says why."""
    TASK_KILLED_DURING_LAUNCH = "TASK_KILLED_DURING_LAUNCH"
    """The task was killed before it had started."""
    TASK_UNAUTHORIZED = "TASK_UNAUTHORIZED"
    """Its owner may not launch this task, or has reached a limit."""


_LIVE = frozenset({TaskState.STAGING, TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING})
_ENDS = frozenset({TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED})
"""The states in which a task ends where it runs."""
_LOSSES = frozenset({TaskState.DROPPED, TaskState.GONE, TaskState.GONE_BY_OPERATOR})
"""The states in which a task ends if it was not delivered, or its host or container has vanished."""
_ANY_TIME = _ENDS | _LOSSES | {TaskState.KILLING, TaskState.UNREACHABLE}

TELLABLE = (_LIVE - {TaskState.STAGING}) | _ENDS | {TaskState.ERROR}
"""States that an executor may report; the others are reserved for the agent and the master."""
TERMINAL: frozenset[TaskState] = _ENDS | _LOSSES | {TaskState.ERROR}
"""The terminal states, in which a task holds no resources and never changes again."""

TRANSITIONS: dict[TaskState, frozenset[TaskState]] = {
    # ERROR says that the launch was invalid, so it cannot follow a start.
    TaskState.STAGING: _ANY_TIME | _LIVE | {TaskState.ERROR},
    TaskState.STARTING: _ANY_TIME | {TaskState.STARTING, TaskState.RUNNING},
    TaskState.RUNNING: _ANY_TIME | {TaskState.RUNNING},
    # A kill is not taken back, but the task may still finish or fail before the signal reaches it.
    TaskState.KILLING: _ANY_TIME,
    # The agent came back: the task takes the state that the agent reports.
    TaskState.UNREACHABLE: _ANY_TIME | _LIVE,
    # A reply to a reconciliation only; nothing is kept about such a task.
    TaskState.UNKNOWN: frozenset(),
    **{state: frozenset() for state in TERMINAL},
}
"""The task states that may follow each state. A repeated live state is legal: it carries new data (health,
progress).
"""


def may_follow(before: TaskState, after: TaskState) -> bool:
    """Whether a task in `before` may move to `after`."""
    return after in TRANSITIONS[before]


def is_terminal(state: TaskState) -> bool:
    """Return whether a task in this state has ended for good.

    It is False for UNREACHABLE and UNKNOWN, although no further update may ever follow them.

    Example:
        if is_terminal(status.state):
            self.stop()

    Args:
        state: The state of an update.
    """
    return state in TERMINAL


def is_lost(state: TaskState) -> bool:
    """Return whether the cluster has lost a task, so that its work must be started again under a new id.

    That holds for DROPPED, GONE and GONE_BY_OPERATOR, and for UNKNOWN, with which `reconcile` answers for a launch that
    never arrived. It is False for UNREACHABLE, because such a task may still run: you decide how long to wait.

    Example:
        if is_lost(status.state):
            self.waiting.append(status.task_id)

    Args:
        state: The state of an update.

    Raises:
        ValueError: The argument is no state, for example the whole update.
    """
    return TaskState(state) in _LOSSES or state == TaskState.UNKNOWN


def must_be_killed(state: TaskState) -> bool:
    """Whether an unwanted task in this state should be killed now: it may be alive, and a kill can reach it. (Killing
    an unreachable task only returns UNREACHABLE, which would cause an endless retry loop. Such a task is killed when it
    comes back.)"""
    return state not in TERMINAL and state not in (TaskState.UNREACHABLE, TaskState.UNKNOWN, TaskState.KILLING)


NEVER_RAN = (Reason.CONTAINER_LAUNCH_FAILED, Reason.FETCH_FAILED)
"""The reasons of a task that has ended without running, and so has no output."""


# -- the state of a whole job

JobState = Literal["waiting", "running", "idle", "finished", "failed", "cancelled", "skipped"]
JOB_STATES: tuple[JobState, ...] = get_args(JobState)
"""All states of a job."""
HELD_BY_RESTORE = "held after a restore"
"""`Progress.paused` of a job that waits for `mesos-actor release --restored`."""
SUSPENDED = "is suspended, because the leader has failed on it; see: mesos-actor status"
"""`JobRow.paused` of a job that is suspended because the leader has failed on it."""
CANCELLED = "cancelled"
"""The outcome of a job that somebody ended, or its beginning: `cancelled: interrupted`."""


ENDED_JOB_STATES: tuple[JobState, ...] = ("finished", "failed", "cancelled", "skipped")
"""The states of a job that has ended. The history's indexes hold positions in this list."""


def state_of_outcome(outcome: str) -> JobState:
    """Return the state of a job that has ended. A teardown through Mesos' API gives no outcome."""
    if outcome == "finished":
        return "finished"
    if outcome.startswith("skipped: "):
        return "skipped"
    if outcome in ("", "removed") or outcome.startswith(CANCELLED):
        return "cancelled"
    return "failed"
