"""The scheduler's records of calls and workers, and its interpretation of their status updates."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

import msgspec

from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.wire import ENDED, FileNote, LaneAddress
from mesos_actor.features.workers.values import Part
from mesos_actor.protocol.ids import AgentId
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.values import ExecutorInfo, Status
from mesos_actor.protocol.task_state import Reason, TaskState


class Call(msgspec.Struct, eq=False):
    """An unfinished call. `number` identifies it to the submitter, and `task_id` identifies its current attempt."""

    number: int
    content: CallContent
    #: Whether the current attempt was reported as RUNNING.
    begun: bool = False
    starts: int = 0
    #: How many of the starts were refused. Those do not count towards the limit.
    refusals: int = 0
    lost: int = 0
    #: How many of the losses were kills by a forced drain.
    evictions: int = 0
    task_id: str = ""
    worker: Worker | None = None
    #: The holders that its current attempt reads from, and those that have not answered an earlier attempt.
    sources: tuple[Worker, ...] = ()
    unanswered: tuple[Worker, ...] = ()
    #: How often another call has gone first, because that one's data was nearer.
    passed_over: int = 0

    def next_id(self) -> str:
        """The task id of its next attempt."""
        return f"call-{self.number}" + (f"-{self.starts}" if self.starts else "")


class Worker(msgspec.Struct, eq=False):
    """The scheduler's record of a worker: an executor process that runs calls. `info` is the same for all its tasks, as
    the master demands.
    """

    agent_id: AgentId
    info: ExecutorInfo
    address: LaneAddress | None = None
    failed_lane_tasks: int = 0
    idle_ticks: int = 0
    #: The large values that it has fetched last, and those that a lane task could not fetch.
    parts: frozenset[Part] = frozenset()
    refused_parts: frozenset[Part] = frozenset()
    #: Task ids of the calls and lane tasks it has now.
    busy: dict[str, None] = {}
    #: The kept parts that it holds, and where other workers read them (kept.py).
    kept: set[Part] = set()
    reader: LaneAddress | None = None
    #: Since its last word about those parts.
    silent_ticks: int = 0
    copy_due_s: float = 0.0
    #: Whether it is drained or outdated; and whether it has exited or was asked to.
    is_leaving: bool = False
    is_gone: bool = False

    def can_serve_parts(self, patience_ticks: int) -> bool:
        """Whether the worker lives, and has sent something within this time."""
        return not self.is_gone and self.silent_ticks < patience_ticks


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

    def settle_with(self, number: int, value: object, error: BaseException | None) -> None:
        """Complete a call with a value or an error that needs no unpickling."""

    def tell(self, text: str) -> None:
        """Show a one-line message to the user."""


def is_forgotten(status: Status) -> bool:
    """Whether a restarted agent has no record of the worker: it never started, or the launcher's log was lost."""
    return status.state is TaskState.DROPPED and status.reason is Reason.AGENT_RESTARTED


def is_missing(file: FileData) -> bool:
    """Whether a read has failed because the file or its whole sandbox does not exist, so that a retry is useless."""
    return file.problem in ("path", "removed")


def is_leaving(status: Status) -> bool:
    """Whether the worker has exited or is about to, and so must get no more calls."""
    if status.state is TaskState.DROPPED:
        return status.reason is Reason.EXECUTOR_TERMINATED or is_forgotten(status)
    return not status.data and status.state not in (TaskState.KILLED, TaskState.ERROR)


_LIMITS = {
    Reason.MAX_COMPLETION_TIME_REACHED: "the call has reached its time limit; ask for more with time_limit=",
    Reason.CONTAINER_LIMITATION_MEMORY: "the call's worker has run out of memory; ask for more with mem=",
    Reason.CONTAINER_LIMITATION_DISK: "the call's worker has run out of disk space; ask for more with disk=",
}


def why_lost(status: Status) -> str:
    """Say why a call has ended without a result. Its worker sees only a signal, and the agent knows the cause."""
    if status.reason is Reason.FRAMEWORK_REMOVED:
        return status.message
    if status.reason in _LIMITS:
        return f"on agent {status.agent_id}: {_LIMITS[status.reason]} ({status.message})"
    if status.data[:1] == ENDED:
        return f"on agent {status.agent_id}: {status.message}"
    why = status.message or status.reason or "nothing more is known"
    return f"the worker was lost on agent {status.agent_id} ({status.state.lower()}): {why}"


# -- the loan of an idle lane task on the submitter's own host --------------------------------------------------------
# A thread that submits a call while no other is unfinished sends it straight to the lent lane task's process, over the
# local channel (futures.py). The scheduler hears of that call only if it does not end with a short result.

UNREAD = b"U"
"""The result of a call that the process has not read, and never will."""


class Returned(NamedTuple):
    """An event posted to the scheduler of calls: the borrower has given the lent lane task back. Its `call`, if any, is
    not settled yet, and has the `result` UNREAD, ENDED or a FILE.
    """

    call: Call | None = None
    result: bytes = b""


class Borrower(Protocol):
    """The interface of a submitter that borrows one lane task on its own host, and sends calls there without the
    scheduler.
    """

    calls: int
    """How many calls it has sent so far."""

    def holds(self, number: int) -> bool:
        """Whether this call was sent to the lent lane task, and has no answer yet."""
        ...

    def is_near(self, address: LaneAddress) -> bool:
        """Whether the worker at `address` is on this host."""
        ...

    def lend(self, task_id: str, address: LaneAddress, modules_name: str) -> bool:
        """Take a lane task for calls with these modules. Returns False if its process cannot be reached."""
        ...

    def recall(self, has_ended: bool) -> bool:
        """Send no more calls. Returns True if the lane task is back; otherwise `Returned` is or will be posted, once.
        If the lane task `has_ended`, its process's answer is no longer waited for."""
        ...
