"""The values that describe a job of `Commands`: its state, its location and its result."""

from __future__ import annotations

import enum

import msgspec

from ...protocol.errors import MesosActorError
from ...protocol.ids import AgentId, FrameworkId, TaskId
from ...protocol.messages.values import Statistics
from ...protocol.task_state import Reason

NO_EXIT_STATUS = 255
"""The return code of a job that has neither an exit status nor a signal. (ssh uses it for its own errors.)"""


class JobState(enum.StrEnum):
    """The state of a job. A job that is retried returns to PENDING."""

    PENDING = "PENDING"
    """Waiting for resources."""
    STARTING = "STARTING"
    """Sent to an agent, which prepares its files and its container."""
    RUNNING = "RUNNING"
    FINISHED = "FINISHED"
    """Exited with status 0."""
    FAILED = "FAILED"
    """Exited with another status, crashed, exceeded a limit, or could not be started."""
    KILLED = "KILLED"
    """Ended by `kill`, by `close`, by an operator, by a drain or by preemption."""
    LOST = "LOST"
    """The outcome is unknown, because the agent or the connection to the cluster was lost."""

    @property
    def is_terminal(self) -> bool:
        """Whether the job has ended."""
        return self not in (JobState.PENDING, JobState.STARTING, JobState.RUNNING)


class JobLocation(msgspec.Struct, frozen=True):
    """Where one attempt of a job runs."""

    hostname: str
    """The agent's host name, as constraints use it."""
    ip: str
    """The host part of the agent's address, which the master can reach."""
    ports: tuple[int, ...]
    """The values of PORT0, PORT1, ... in the command's environment."""
    agent_id: AgentId
    task_id: TaskId
    """The attempt's id for `mesos-actor logs`, `why` and `exec`."""
    framework_id: FrameworkId
    """The framework of its `Commands`."""


class JobResult(msgspec.Struct, frozen=True):
    """How a job's last attempt ended."""

    state: JobState
    message: str
    """The cause of the end, as a sentence for people."""
    exit_status: int | None = None
    """0 to 255, if the command exited."""
    signal: int | None = None
    """The number of the signal that ended the command, if one did."""
    reason: Reason = Reason.NONE
    """The cause for programs, such as MAX_COMPLETION_TIME_REACHED."""
    attempts: int = 0
    """How often the command was tried. Launches that are known not to have started it do not count."""
    statistics: Statistics | None = None
    """The CPU time and peak memory, if the agent measures them."""

    @property
    def ok(self) -> bool:
        """Whether the job has FINISHED."""
        return self.state is JobState.FINISHED

    @property
    def out_of_memory(self) -> bool:
        """Whether the command was killed at its memory limit."""
        return self.reason is Reason.CONTAINER_LIMITATION_MEMORY

    @property
    def returncode(self) -> int:
        """As in `subprocess`: the exit status, or the negated signal. It is 0 only if the job is `ok`, and 255 if there
        is no other number."""
        return 0 if self.ok else self.exit_status or -(self.signal or 0) or NO_EXIT_STATUS

    def check(self) -> JobResult:
        """Return this result if it is `ok`. Otherwise raises JobFailed."""
        if not self.ok:
            raise JobFailed(self)
        return self


class JobFailed(MesosActorError):
    """A job ended in another state than FINISHED; `result` has the details."""

    def __init__(self, result: JobResult) -> None:
        super().__init__(result)
        self.result = result

    def __str__(self) -> str:
        return f"{self.result.state}: {self.result.message}"
