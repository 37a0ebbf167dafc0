"""The scheduler's records of calls and workers, and its interpretation of their status updates."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from ....isolation.sandbox import REMOVED
from ....protocol.ids import AgentId
from ....protocol.messages.containers import FileData
from ....protocol.messages.values import ExecutorInfo, Status
from ....protocol.task_state import Reason, TaskState
from .content import CallContent
from .wire import ENDED, FileNote, LaneAddress


class Call:
    """An unfinished call. `number` identifies it to the submitter, and `task_id` identifies its current attempt."""

    __slots__ = ("begun", "content", "evictions", "lost", "number", "starts", "task_id", "worker")

    def __init__(self, number: int, content: CallContent) -> None:
        self.number = number
        self.content = content
        #: Whether the current attempt was reported as RUNNING.
        self.begun = False
        self.starts = 0
        self.lost = 0
        #: How many of the losses were kills by a forced drain.
        self.evictions = 0
        self.task_id = ""
        self.worker: Worker | None = None

    def next_id(self) -> str:
        """The task id of its next attempt."""
        return f"call-{self.number}" + (f"-{self.starts}" if self.starts else "")


class Worker:
    """An executor process. `info` is the same for all its tasks, as the master demands."""

    __slots__ = ("address", "agent_id", "busy", "failed_leases", "idle_ticks", "info")

    def __init__(self, agent_id: AgentId, info: ExecutorInfo) -> None:
        self.agent_id = agent_id
        self.address: LaneAddress | None = None
        self.failed_leases = 0
        self.idle_ticks = 0
        self.info = info
        #: Task ids of the calls and leases it has now.
        self.busy: dict[str, None] = {}


class Submitter(Protocol):
    """The interface through which the scheduler reports on calls."""

    def claim(self, number: int, task_id: str) -> bool:
        """Claim a call that is about to start as `task_id`. Returns False if it was cancelled and must not start."""
        ...

    def unclaim(self, number: int, cancel: bool) -> None:
        """Mark a call that has not started as waiting, so that it can be cancelled again. `cancel` cancels it."""

    def settle_from_file(self, number: int, address: LaneAddress, note: FileNote) -> bool:
        """Complete a call with a result file of the worker at `address`. Returns False if the file is not on this host,
        or cannot be opened."""
        ...

    def settle(self, number: int, result: Sequence[bytes], error: str) -> None:
        """Complete a call. `result` holds the pieces of a result that begins with VALUE or FAILURE. `error` is set
        instead if the cluster caused a failure."""

    def tell(self, text: str) -> None:
        """Show a one-line message to the user."""


def never_arrived(call: Call, status: Status) -> bool:
    """Whether the call never reached a worker. If the agent does not know a task that never reported, the launch was
    lost with a master. For a task that the master knows, the status includes the executor id."""
    unknown = status.state is TaskState.GONE and status.reason is Reason.RECONCILIATION and not status.executor_id
    return (status.state is TaskState.DROPPED and not is_forgotten(status)) or (unknown and not call.begun)


def is_forgotten(status: Status) -> bool:
    """Whether a restarted agent has no record of the worker: it never started, or the launcher's log was lost."""
    return status.state is TaskState.DROPPED and status.reason is Reason.AGENT_RESTARTED


def is_missing(file: FileData) -> bool:
    """Whether a read has failed because the file or its whole sandbox does not exist, so that a retry is useless."""
    return file.error.startswith(("path:", REMOVED))


def is_leaving(status: Status) -> bool:
    """Whether the worker has exited or is about to, and so must get no more calls."""
    if status.state is TaskState.DROPPED:
        return status.reason is Reason.EXECUTOR_TERMINATED or is_forgotten(status)
    return not status.data and status.state not in (TaskState.KILLED, TaskState.ERROR)


def why_lost(status: Status) -> str:
    if status.data[:1] == ENDED:
        return f"on agent {status.agent_id}: {status.message}"
    why = status.message or status.reason or "nothing more is known"
    return f"the worker was lost on agent {status.agent_id} ({status.state}): {why}"
