"""The state of one job and of its attempts, and the rules for what follows the end of an attempt."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from ...protocol.messages.values import Status
from ...protocol.ownership import EVICTORS
from ...protocol.task_state import Reason, TaskState
from ..jobs.batch.attempts import is_lost
from ..jobs.batch.group import Group
from ..jobs.specs.jobs import TaskSpec
from .results import CommandLocation, CommandResult, CommandState

_NEVER_RAN = frozenset(
    {
        Reason.CONTAINER_LAUNCH_FAILED,
        Reason.FETCH_FAILED,
        Reason.NO_FREE_PROCESSORS,
        Reason.STORAGE_FULL,
        Reason.TASK_KILLED_DURING_LAUNCH,
    }
)


class Chunk(NamedTuple):
    """The answer to a read. Without `data` and `error` it is the end of the file."""

    data: bytes = b""
    error: str = ""
    skipped_bytes: int = 0
    """Bytes before `data` that rotation has deleted."""
    was_truncated: bool = False
    """The command has truncated the file, so `data` is its new beginning."""


class CommandListener(Protocol):
    """Receives the news of one job, inside the scheduler's callbacks. Its methods must not raise."""

    def on_state(self, state: CommandState, location: CommandLocation | None) -> None:
        """The job is PENDING, STARTING or RUNNING. `location` is its latest attempt's."""

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        """New bytes of one of `CommandRun.streams`, or the error that a part of them cannot be read."""

    def on_done(self, result: CommandResult) -> None:
        """The job has ended. Called once, and last."""


@dataclass(slots=True, eq=False)
class Attempt:
    """One launch of a job."""

    location: CommandLocation
    session: int | None
    """The scheduler's session in which its accept may still arrive at the master; None: in none."""
    status: Status | None = None
    """The newest update that names the container."""
    started: bool = False
    """Whether the command is known to have started."""
    end: CommandResult | None = None
    next: Attempt | None = None


@dataclass(slots=True, eq=False)
class CommandRun:
    """One job. After its submission only the scheduler reads and changes it."""

    job_id: str
    group: Group
    """Builds its tasks. The spec is valid, and its `retries` is how often the command may run again."""
    listener: CommandListener
    streams: tuple[str, ...] = ()
    """The files whose content the listener gets."""
    is_live: bool = True
    """Whether those are read while the command runs, or only after each attempt."""
    index: int | None = None
    """Its index, if it is one instance of its group."""
    name: str = ""
    """The name of its tasks; empty: that of the spec."""
    gang: tuple[CommandRun, ...] = field(default=(), repr=False)
    """All jobs of its gang, itself included, with equal resources and rules; empty for a single job."""
    number: int = 0
    """Its place in the order of submission."""
    attempt: Attempt | None = None
    """The latest."""
    launches: int = 0
    attempts: int = 0
    """Ended launches in which the command may have run."""
    drops: int = 0
    """Consecutive launches in which it did not."""
    killed: bool = False
    grace_s: float | None = None
    """Of the latest kill."""
    result: CommandResult | None = None
    """Set when no further attempt follows. The listener gets it once `open_streams` is empty."""
    open_streams: list[str] = field(default_factory=list)

    @property
    def spec(self) -> TaskSpec:
        return self.group.spec


def may_have_written(state: str, reason: str) -> bool:
    """Whether a task that is in this state for this reason has run and ended, so that it may have output."""
    return state in (TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED) and reason not in _NEVER_RAN


def has_started(status: Status) -> bool:
    """Whether `status` shows that the command was started. A short command may end without a RUNNING update."""
    return status.state is TaskState.RUNNING or may_have_written(status.state, status.reason)


def is_unknown_to_agent(attempt: Attempt, status: Status) -> bool:
    """Whether the launch has not reached its agent, which records a launch before it starts it."""
    return status.state is TaskState.GONE and status.reason is Reason.RECONCILIATION and attempt.status is None


def never_started(attempt: Attempt, status: Status) -> bool:
    """Whether the end `status` proves that the command has not run, so that another launch is no repetition."""
    if status.state is TaskState.DROPPED:
        # A host that lost power may have started the command without recording that.
        return not attempt.started and status.reason is not Reason.AGENT_RESTARTED
    return is_unknown_to_agent(attempt, status)


def result_of(status: Status, hostname: str) -> CommandResult:
    """The result of an attempt that ended, or was lost, with `status`."""
    reason = Reason.NONE if status.reason is Reason.RECONCILIATION else status.reason
    message = status.message or status.reason or status.state
    result = CommandResult(
        CommandState.FAILED, message, status.exit_status, status.signal, reason, 0, status.statistics
    )
    if status.state is TaskState.FINISHED:
        return replace(result, state=CommandState.FINISHED, exit_status=0)
    if is_lost(status) and reason is Reason.FRAMEWORK_REMOVED:
        return replace(result, state=CommandState.LOST)
    if is_lost(status):
        return replace(result, state=CommandState.LOST, message=f"{status.state} on {hostname}: {message}")
    return replace(result, state=CommandState.KILLED) if status.state is TaskState.KILLED else result


def may_retry(run: CommandRun, status: Status) -> bool:
    """Whether the command may run again after an attempt that ended with `status`, and that is already counted."""
    if run.killed or run.attempts > run.spec.retries or status.state in (TaskState.FINISHED, TaskState.ERROR):
        return False
    return status.state is not TaskState.KILLED or status.killed_by in EVICTORS
