"""The state of one command and of its attempts, and the rules for what follows the end of an attempt."""

from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from mesos_actor.features.commands.results import CommandLocation, CommandResult, CommandState
from mesos_actor.features.jobs import ends
from mesos_actor.features.jobs.batch.attempts import may_have_written
from mesos_actor.features.jobs.batch.records import Instance
from mesos_actor.features.jobs.ends import AttemptEnd, counts_as_loss, read_end
from mesos_actor.features.jobs.specs.jobs import TaskSpec
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.ownership import EVICTORS
from mesos_actor.protocol.task_state import Reason, TaskState


class Chunk(NamedTuple):
    """A piece of a command's output file, as the answer to a read. Without `data` and `error` it is the end of the
    file.
    """

    data: bytes = b""
    error: str = ""
    skipped_bytes: int = 0
    """Bytes before `data` that rotation has deleted."""
    was_truncated: bool = False
    """The command has truncated the file, so `data` is its new beginning."""
    warning: str = ""
    """What the command's host warns of. Only a listener gets this, in a chunk of its own."""


class CommandListener(Protocol):
    """Callbacks that receive one command's states, output and result. They run inside the scheduler's callbacks, and
    must not raise.
    """

    def on_state(self, state: CommandState, location: CommandLocation | None) -> None:
        """The command is PENDING, STARTING or RUNNING. `location` is its latest attempt's."""

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        """New bytes of one of `CommandRun.streams`, or the error that a part of them cannot be read."""

    def on_done(self, result: CommandResult) -> None:
        """The command has ended. Called once, and last."""


@dataclass(slots=True, eq=False)
class Attempt:
    """One launch of a command."""

    location: CommandLocation
    session: int | None
    """The scheduler's session in which its accept may still arrive at the master; None: in none."""
    status: Status | None = None
    """The newest update that names the container."""
    started: bool = False
    """Whether the command is known to have started."""
    told_warning: str = ""
    never_started: bool = False
    """Whether it has ended, and is known not to have started."""
    end: CommandResult | None = None
    end_state: TaskState | None = None
    """The state of its task that `end` was made from."""
    next: Attempt | None = None


@dataclass(slots=True, eq=False)
class CommandRun:
    """The scheduler's record of one command and its attempts. After its submission only the scheduler reads and changes
    it.
    """

    command_id: str
    spec: TaskSpec
    """The command's validated spec. Its `retries` is how often the command may run again."""
    listener: CommandListener
    streams: tuple[str, ...] = ()
    """The files whose content the listener gets."""
    is_live: bool = True
    """Whether the `streams` are read while the command runs, or only after each attempt."""
    gang: tuple[CommandRun, ...] = field(default=(), repr=False)
    """All commands of its gang, itself included, with equal resources and rules; empty for a single command."""
    has_default_mem: bool = False
    """Whether the scheduler is to replace the `mem` of its spec; see features/jobs/default_memory.py."""
    instance: Instance = ("", 0)
    """The command's instance in the engine, from its submission on."""
    attempt: Attempt | None = None
    """The latest attempt."""
    launches: int = 0
    attempts: int = 0
    """Ended launches in which the command may have run."""
    killed: bool = False
    grace_s: float | None = None
    """The grace period of the latest kill."""
    result: CommandResult | None = None
    """Set when no further attempt follows. The listener gets it once `open_streams` is empty."""
    open_streams: list[str] = field(default_factory=list)

    @property
    def live_attempt(self) -> Attempt | None:
        """The latest attempt, unless it has ended."""
        if self.attempt is None or self.attempt.end is not None:
            return None
        return self.attempt


def has_started(status: Status) -> bool:
    """Whether `status` shows that the command was started. A short command may end without a RUNNING update."""
    return status.state is TaskState.RUNNING or may_have_written(status.state, status.reason)


def is_unknown_to_agent(attempt: Attempt, status: Status) -> bool:
    """Whether the launch has not reached its agent, which records a launch before it starts it."""
    return attempt.status is None and ends.is_unknown_to_agent(status)


def never_started(attempt: Attempt, status: Status) -> bool:
    """Whether the end `status` proves that the command has not run, so that another launch is no repetition."""
    has_container = status.state is TaskState.GONE and attempt.status is not None
    return ends.never_started(status, attempt.started or has_container)


def result_of(status: Status, hostname: str) -> CommandResult:
    """The result of an attempt that ended, or was lost, with `status`."""
    reason = Reason.NONE if status.reason is Reason.RECONCILIATION else status.reason
    message = status.message or status.reason or status.state
    exit_status = status.exit_status

    state = CommandState.FAILED
    if status.state is TaskState.FINISHED:
        state = CommandState.FINISHED
        exit_status = 0
    elif counts_as_loss(status):
        state = CommandState.LOST
        if reason is not Reason.FRAMEWORK_REMOVED:
            message = f"{status.state.lower()} on {hostname}: {message}"
    elif status.state is TaskState.KILLED:
        state = CommandState.KILLED
    evicted = state is CommandState.KILLED and status.killed_by in EVICTORS
    return CommandResult(
        state, message, exit_status, status.signal, reason, statistics=status.statistics, evicted=evicted
    )


def end_of_command(attempt: Attempt, status: Status) -> AttemptEnd:
    """What an end counts as for `Commands`. Unlike in a batch, each attempt that may have run uses a retry."""
    if attempt.never_started:
        # Losses are limited, and drops are not. No offer follows a refusal at once, so that cannot spin.
        return AttemptEnd.DROPPED if status.is_refused else AttemptEnd.LOST

    end = read_end(status)
    if end is AttemptEnd.INVALID or ends.is_killed_on_purpose(status):
        return AttemptEnd.INVALID  # never retried
    return end if end is AttemptEnd.FINISHED else AttemptEnd.FAILED
