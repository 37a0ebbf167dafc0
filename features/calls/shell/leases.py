"""Schedules calls on leases (lane.py), and recovers the calls of a lease that has ended unexpectedly. Pure."""

from __future__ import annotations

from collections import OrderedDict
from itertools import islice
from typing import Protocol

from msgspec.structs import replace

from ....actors.framework import Framework
from ....protocol.flow import PATIENCE_S
from ....protocol.ids import TaskId
from ....protocol.messages.containers import FileData
from ....protocol.messages.values import Status
from ....protocol.task_state import TaskState
from ..lane import PIECE_BYTES, WINDOW_US, Reply, Request, Sender
from .content import CallContent
from .reads import MAX_READ_ATTEMPTS
from .state import UNREAD, Borrower, Call, Returned, Submitter, Worker, is_missing
from .wire import FAILURE, FILE, FORGET, RESULTS, channel_name, result_name
from .workers import TICK_S, Links

LEASE = "calls."
"""Prefix of a lease's task id. The task id is also the id of the requests that read its journal."""
LEASE_TICKS = 4
"""A lease takes no calls after this time, so that the master can offer its resources to other frameworks."""
IDLE_TICKS = 2
"""A lease without calls is released after this time."""
RELEASE_TICKS = 6
"""No call waits for the slot of a released lease that has been quiet this long."""
POLL_TICKS = 4
"""A lease with calls and no news is polled after half this time, and then at this interval."""
READ_TICKS = round(PATIENCE_S / TICK_S)
MAX_JOURNAL_BYTES = 16 << 20
"""A lease takes no calls once its journal is this long."""
MAX_FAILED_LEASES = 3
"""A worker gets its calls as tasks after this many leases in a row have failed without starting a call."""
MAX_ESTIMATES = 1_000
"""Limit on functions whose duration is remembered; the least recently finished is evicted."""
_STOPPED = (TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED)
"""The states that prove that a lease starts no more calls. In the others its worker may still be running."""


class Scheduler(Protocol):
    """The owner of the calls; see `CallableFramework`."""

    waiting: OrderedDict[int, Call]
    submitter: Submitter

    def fetch(self, call: Call, worker: Worker | None, status: Status) -> None: ...
    def lose(self, call: Call, status: Status) -> None: ...
    def take_back(self, calls: list[Call]) -> None: ...


class Lease(Sender[Call]):
    """A lease on `worker`, for calls that need the modules of `content`."""

    def __init__(self, task_id: str, worker: Worker, content: CallContent) -> None:
        super().__init__(task_id)
        self.worker = worker
        self.content = content
        #: Its RUNNING or terminal status; None until the worker is ready.
        self.status: Status | None = None
        #: Whether it takes no more calls.
        self.closed = False
        self.age_ticks = 0
        #: Ticks since a call was sent, the journal grew, or the borrower returned the lease.
        self.quiet_ticks = 0
        #: The borrower's call that the process did not answer. The lease's terminal status tells why.
        self.unanswered: Call | None = None


class Leases:
    """The leases of `framework`, which launches their tasks and forwards its callbacks here."""

    def __init__(self, framework: Framework, scheduler: Scheduler, links: Links, borrower: Borrower | None) -> None:
        self._framework = framework
        self._borrower = borrower
        self._scheduler = scheduler
        self._links = links
        #: Leases whose tasks have not ended, by task id.
        self.live: dict[str, Lease] = {}
        #: The live leases that are about to become ready or to free their slot. One call can wait for each.
        self.imminent: dict[str, Lease] = {}
        #: The live leases that want calls.
        self._ready: dict[str, Lease] = {}
        #: The live leases that were released long ago, for example on a lost host.
        self._abandoned: dict[str, Lease] = {}
        #: Ended leases whose journals are being read.
        self.ended: dict[str, Lease] = {}
        #: The live leases on the submitter's host that take calls, in the order in which they are lent.
        self._near: dict[str, Lease] = {}
        #: The lease that the borrower has. It gets no batch, and is not released.
        self.lent: Lease | None = None
        self._borrowed_calls = 0
        self._estimates_us: dict[str, int] = {}
        self._made = 0

    def busy(self) -> bool:
        """Whether any lease has an unfinished call, or is lent."""
        return bool(self.ended or self.lent) or any(lease.window or lease.unanswered for lease in self.live.values())

    def release_all(self) -> bool:
        """Release the idle leases. Returns whether all have ended, which brings their last output, or are overdue."""
        awaited = [lease for lease in self.live.values() if lease.status and lease.quiet_ticks < RELEASE_TICKS]
        for lease in awaited:
            if not lease.closed:
                self.close(lease)
        return not (awaited and self._framework.connected)

    def count(self) -> int:
        """Return the number of leases that count towards the limit on workers."""
        return len(self.live) - len(self._abandoned)

    def can_serve(self, worker: Worker, call: Call) -> bool:
        """Whether a lease on this worker should run `call`, the first that waits."""
        if worker.failed_leases >= MAX_FAILED_LEASES or not self._links.is_up(worker):
            return False
        parts = call.content.parts
        if parts <= worker.parts:
            return True
        if parts == worker.refused_parts:
            return False  # a task of its own tells the call why

        # A lease has one set of large values, so it pays only if more calls have the same, as in a `map`.
        following = next(islice(self._scheduler.waiting.values(), 1, None), None)
        return following is not None and following.content.parts == parts

    def open(self, worker: Worker, call: Call) -> Lease:
        """Record and return a new lease for calls with the modules of `call`."""
        lease = Lease(f"{LEASE}{self._made}", worker, call.content.lease())
        self._made += 1
        self.live[lease.task_id] = self.imminent[lease.task_id] = lease
        return lease

    def close(self, lease: Lease) -> None:
        """Give the lease no more calls, and release it if it has none."""
        lease.closed = True
        self.imminent.pop(lease.task_id, None)
        self._near.pop(lease.task_id, None)
        if lease is self.lent:
            self.recall()
        else:
            self._classify(lease)

    def isolate(self, number: int) -> str:
        """Close the lease that has this call. Returns its task id once a kill can harm no other call, and else "".
        That takes about `OVERDUE_S`: by then the other calls have finished or were returned, or this one was."""
        if (lent := self.lent) and lent.task_id in self.live and self._borrower and self._borrower.holds(number):
            self.close(lent)
            return lent.task_id if self._borrower.holds(number) else ""  # another thread may have sent the next call
        for lease in self.live.values():
            if any(call.number == number for call, _, _ in lease.window):
                self.close(lease)
                return lease.task_id if len(lease.window) == 1 else ""
        return ""

    def _classify(self, lease: Lease) -> None:
        if lease.wants_calls and not lease.closed:
            self._ready[lease.task_id] = lease
        else:
            self._ready.pop(lease.task_id, None)
            if not lease.window:
                (self.imminent if lease.quiet_ticks < RELEASE_TICKS else self._abandoned)[lease.task_id] = lease
                self._links.send(lease.worker, Request(lease.task_id, release=True))

    # -- calls ------------------------------------------------------------------------------------------------------

    def dispatch(self) -> None:
        """Share the waiting calls, in order, among the leases that want calls, the least loaded first."""
        waiting = self._scheduler.waiting
        if not waiting:
            return
        self.recall()
        # Up to half of the calls are left for the leases that ask later, so that all finish at about the same time.
        share = -(-len(waiting) // max(1, min(self.count(), 2 * len(self._ready))))
        for lease in sorted(self._ready.values(), key=lambda lease: len(lease.window)):
            left = share
            while lease.wants_calls and (added := self._fill(lease, left)):
                left = left - added
                lease.quiet_ticks = 0
                self._links.send(lease.worker, lease.batch())
            self._classify(lease)
            if not waiting:
                return

    def _fill(self, lease: Lease, most: int) -> int:
        waiting = self._scheduler.waiting
        claim = self._scheduler.submitter.claim
        added = 0
        while waiting and added < most:
            call = next(iter(waiting.values()))
            content = call.content
            if not content.runs_on(lease.content):
                lease.closed = True  # the call needs another task, and perhaps this lease's resources for it
                break
            expected_us = self._estimates_us.get(content.function_name, WINDOW_US)
            if not lease.fits(len(content.shared) + len(content.arguments), expected_us):
                break
            del waiting[call.number]
            if claim(call.number, lease.task_id):
                lease.add(call, content.shared, content.arguments, expected_us)
                added += 1
        return added

    def on_reply(self, worker: Worker, reply: Reply) -> None:
        """Settle the calls that have finished, and take back those that the worker has returned."""
        lease = self.live.get(reply.task_id)
        if lease is None or lease.worker is not worker or not lease.window:
            return
        self._scheduler.take_back(lease.confirm(reply))
        if self._read(lease, reply.offset_bytes, reply.piece) and len(reply.piece) == PIECE_BYTES:
            self._links.send(worker, lease.poll())
        if reply.returned_from is not None or lease.journal.size_bytes >= MAX_JOURNAL_BYTES:
            lease.closed = True
        self._classify(lease)

    def _read(self, lease: Lease, offset_bytes: int, piece: bytes) -> bool:
        """Settle the calls that a piece of the journal finishes. Returns whether the piece had new bytes."""
        before_bytes = lease.journal.size_bytes
        first = lease.finished
        for number, (call, result, took_us) in enumerate(lease.results(offset_bytes, piece), first):
            self._estimate(call.content.function_name, took_us)
            if result[:1] == FILE:
                self._fetch(lease, call, result_name(lease.task_id, number), result)
            else:
                self._scheduler.submitter.settle(call.number, (result,), "")
        if lease.journal.size_bytes == before_bytes:
            return False
        lease.quiet_ticks = lease.worker.failed_leases = 0
        return True

    def _fetch(self, lease: Lease, call: Call, name: str, result: bytes) -> None:
        assert lease.status is not None
        self._scheduler.fetch(call, lease.worker, replace(lease.status, task_id=TaskId(name), data=result))

    def _estimate(self, name: str, took_us: int) -> None:
        """Update a function's moving average. It is at least 1, so that no call joins a full window."""
        estimates = self._estimates_us
        estimates[name] = (7 * estimates.pop(name, took_us) + took_us) // 8 or 1
        if len(estimates) > MAX_ESTIMATES:
            del estimates[next(iter(estimates))]

    def on_tick(self) -> None:
        """Close old, idle and unreachable leases, and repeat the requests that may have been lost."""
        if self._borrower is not None and self._borrower.calls != self._borrowed_calls:
            self._borrowed_calls = self._borrower.calls
            if self.lent is not None:
                self.lent.quiet_ticks = 0
        for lease in self.live.values():
            lease.age_ticks += 1
            lease.quiet_ticks += 1
            expired = lease.age_ticks >= LEASE_TICKS or (not lease.window and lease.quiet_ticks >= IDLE_TICKS)
            if lease.closed or not self._links.is_up(lease.worker):
                self.close(lease)
            elif expired and lease.status is None:
                self.imminent.pop(lease.task_id, None)
            elif expired and self._framework.connected:  # without a master, no lease could replace this one
                self.close(lease)
            if lease.window and lease.quiet_ticks % POLL_TICKS == POLL_TICKS // 2:
                self._links.send(lease.worker, lease.poll())
        for lease in list(self.ended.values()):
            lease.quiet_ticks = (lease.quiet_ticks % READ_TICKS if self._framework.is_away else lease.quiet_ticks) + 1
            if lease.quiet_ticks >= READ_TICKS * MAX_READ_ATTEMPTS:
                self._give_up(lease)
            elif lease.quiet_ticks % READ_TICKS == 0:
                self._ask_agent(lease)

    # -- the loan of an idle lease (state.py) -----------------------------------------------------------------------

    def lend(self) -> None:
        """Lend a lease on the submitter's host, unless one is lent or any has a call."""
        while self._near and self._borrower is not None and not self.busy():
            lease = next(iter(self._near.values()))
            address = lease.worker.address
            if address and not lease.closed and self._borrower.lend(lease.task_id, address, lease.content.modules_name):
                self.lent = self._ready.pop(lease.task_id)
            else:
                del self._near[lease.task_id]

    def recall(self) -> None:
        """Take the lent lease back, now or after its running call."""
        if self.lent and self._borrower and self._borrower.recall(has_ended=self.lent.task_id not in self.live):
            self.on_returned(Returned())

    def on_returned(self, returned: Returned) -> None:
        """Use the lent lease again, and deal with the call that the borrower could not settle."""
        lease = self.lent
        (call, result) = returned
        assert lease is not None
        assert lease.status is not None
        self.lent = None
        lease.quiet_ticks = 0
        is_live = lease.task_id in self.live
        if call is not None and result[:1] == FILE:
            self._fetch(lease, call, result_name(channel_name(lease.task_id), call.number), result)
        elif call is not None:
            lease.closed = True
            if result == UNREAD:
                self._scheduler.take_back([call])
            elif is_live:
                lease.unanswered = call
            else:
                self._scheduler.lose(call, lease.status)
        if is_live:
            self._classify(lease)

    # -- the start and the end of a lease's task ----------------------------------------------------------------------

    def on_running(self, lease: Lease, status: Status) -> None:
        """Start using a lease whose worker is ready."""
        if lease.status is None:
            lease.status = status
            lease.worker.parts = lease.content.parts or lease.worker.parts
            lease.age_ticks = 0
            lease.quiet_ticks = 0
            self.imminent.pop(lease.task_id, None)
            if self._borrower is not None and lease.worker.address and self._borrower.is_near(lease.worker.address):
                self._near[lease.task_id] = lease
            self._classify(lease)

    def on_ended(self, lease: Lease, status: Status) -> None:
        """Forget a lease whose task has ended. If it has unfinished calls, read the rest of its journal."""
        for table in (self.live, self.imminent, self._ready, self._abandoned, self._near):
            table.pop(lease.task_id, None)
        if status.data[:1] == FAILURE and lease.content.parts:
            lease.worker.parts = frozenset()
            lease.worker.refused_parts = lease.content.parts
        elif status.state is not TaskState.FINISHED and not (
            lease.journal.size_bytes or lease.unanswered or lease is self.lent
        ):
            lease.worker.failed_leases += 1
        lease.status = status
        lease.quiet_ticks = 0
        if lease is self.lent:
            self.recall()
        elif lease.unanswered is not None:
            self._scheduler.lose(lease.unanswered, status)
        if lease.window and status.state in _STOPPED and status.container_id:
            self.ended[lease.task_id] = lease
            self._ask_agent(lease)
        elif lease.window or status.state is not TaskState.FINISHED:
            self._give_up(lease)

    def _ask_agent(self, lease: Lease) -> None:
        assert lease.status is not None
        path = f"{RESULTS}/{lease.task_id}"
        self._framework.read_file(lease.status, path, lease.journal.size_bytes, operation_id=lease.task_id)

    def on_file(self, file: FileData) -> None:
        """Handle a piece of an ended lease's journal. After a temporary error, `on_tick` asks again."""
        lease = self.ended.get(file.operation_id)
        if lease is None or (file.error and not is_missing(file)):
            return
        if file.error or not self._is_intact(lease, file):
            self._give_up(lease)
            return
        grew = self._read(lease, file.offset_bytes, file.data)
        if lease.journal.size_bytes >= file.size_bytes:
            self._scheduler.take_back(lease.pop_unstarted())
            self._give_up(lease)
        elif grew:
            self._ask_agent(lease)

    def _is_intact(self, lease: Lease, file: FileData) -> bool:
        """Whether the journal has all entries. It is never synced, so a reboot may have removed the last ones."""
        return lease.worker.address is not None and file.boot_id == lease.worker.address.boot_id

    def _give_up(self, lease: Lease) -> None:
        """Report the remaining calls as lost, because they may have started, and have the journal deleted."""
        assert lease.status is not None
        self.ended.pop(lease.task_id, None)
        for call in reversed(lease.pop_from(0)):
            self._scheduler.lose(call, lease.status)
        self._framework.message(lease.worker.agent_id, lease.worker.info.executor_id, FORGET + lease.task_id.encode())
