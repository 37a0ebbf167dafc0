"""Schedules calls on lane tasks (lane.py), and recovers the calls of a lane task that has ended unexpectedly. Pure."""

import math
from collections import OrderedDict
from itertools import islice
from typing import Protocol

from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.lane import PIECE_BYTES, WINDOW_US, Reply, Request, Sender
from mesos_actor.features.calls.reads import MAX_READ_ATTEMPTS
from mesos_actor.features.calls.state import UNREAD, Borrower, Call, Returned, Submitter, Worker, is_missing
from mesos_actor.features.calls.wire import FAILURE, FILE, FORGET, RESULTS, channel_name, result_name
from mesos_actor.features.calls.workers import TICK_S, Links
from mesos_actor.protocol.flow import PATIENCE_S
from mesos_actor.protocol.ids import TaskId
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TaskState

LANE_TASK = "calls."
"""Prefix of a lane task's id. The task id is also the id of the requests that read its journal."""
LANE_TASK_TICKS = 4
"""A lane task takes no calls after this time, so that the master can offer its resources to other frameworks."""
IDLE_TICKS = 2
"""A lane task without calls is released after this time."""
RELEASE_TICKS = 6
"""No call waits for the slot of a released lane task that has been quiet this long."""
POLL_TICKS = 4
"""A lane task with calls and no news is polled after half this time, and then at this interval."""
READ_TICKS = round(PATIENCE_S / TICK_S)
"""The time after which an unanswered read of an ended lane task's journal is repeated."""
MAX_JOURNAL_BYTES = 16 << 20
"""A lane task takes no calls once its journal is this long."""
MAX_FAILED_LANE_TASKS = 3
"""A worker gets its calls as tasks after this many lane tasks in a row have failed without starting a call."""
MAX_ESTIMATES = 1_000
"""Limit on functions whose duration is remembered; the least recently finished is evicted."""
_STOPPED = (TaskState.FINISHED, TaskState.FAILED, TaskState.KILLED)
"""The states that prove that a lane task starts no more calls. In the others its worker may still be running."""


class Scheduler(Protocol):
    """The interface of the scheduler of calls that `LaneTasks` uses; `CallableFramework` implements it."""

    waiting: OrderedDict[int, Call]
    submitter: Submitter
    default_limit_ms: int

    @property
    def limit_ms(self) -> int: ...
    def fetch(self, call: Call, worker: Worker | None, status: Status) -> None: ...
    def lose(self, call: Call, status: Status) -> None: ...
    def take_back(self, calls: list[Call]) -> None: ...


class LaneTask(Sender[Call]):
    """The scheduler's record of a lane task: a task that holds one slot of `worker` for many calls, which need the
    modules of `content`.
    """

    def __init__(self, task_id: str, worker: Worker, content: CallContent) -> None:
        super().__init__(task_id)
        self.worker = worker
        self.content = content
        #: Its RUNNING or terminal status; None until the worker is ready.
        self.status: Status | None = None
        #: Whether it takes no more calls.
        self.closed = False
        self.age_ticks = 0
        #: Ticks since a call was sent, the journal grew, or the borrower returned the lane task.
        self.quiet_ticks = 0
        #: The borrower's call that the process did not answer. The lane task's terminal status tells why.
        self.unanswered: Call | None = None


class LaneTasks:
    """The part of a scheduler that distributes calls among lane tasks, each of which runs many calls. `framework`
    launches the tasks and forwards its callbacks here.
    """

    def __init__(
        self, framework: BuiltInFramework, scheduler: Scheduler, links: Links, borrower: Borrower | None
    ) -> None:
        self._framework = framework
        self._borrower = borrower
        self._scheduler = scheduler
        self._links = links
        #: Lane tasks whose tasks have not ended, by task id.
        self.live: dict[str, LaneTask] = {}
        #: The live lane tasks that are about to become ready or to free their slot. One call can wait for each.
        self.imminent: dict[str, LaneTask] = {}
        #: The live lane tasks that want calls.
        self._ready: dict[str, LaneTask] = {}
        #: The live lane tasks that were released long ago, for example on a lost host.
        self._abandoned: dict[str, LaneTask] = {}
        #: Ended lane tasks whose journals are being read.
        self.ended: dict[str, LaneTask] = {}
        #: The live lane tasks on the submitter's host that take calls, in the order in which they are lent.
        self._near: dict[str, LaneTask] = {}
        #: The lane task that the borrower has. It gets no batch, and is not released.
        self.lent: LaneTask | None = None
        self._borrowed_calls = 0
        self._estimates_us: dict[str, int] = {}
        self._made = 0

    def busy(self) -> bool:
        """Whether any lane task has an unfinished call, or is lent."""
        return bool(self.ended or self.lent) or any(
            lane_task.window or lane_task.unanswered for lane_task in self.live.values()
        )

    def release_all(self) -> bool:
        """Release the idle tasks. Returns whether all have ended, which brings their last output, or are overdue."""
        awaited = [
            lane_task for lane_task in self.live.values() if lane_task.status and lane_task.quiet_ticks < RELEASE_TICKS
        ]
        for lane_task in awaited:
            if not lane_task.closed:
                self.close(lane_task)
        return not (awaited and self._framework.connected)

    def count(self) -> int:
        """Return the number of lane tasks that count towards the limit on workers."""
        return len(self.live) - len(self._abandoned)

    def can_serve(self, worker: Worker, call: Call) -> bool:
        """Whether a lane task on this worker should run `call`, the first that waits."""
        if worker.failed_lane_tasks >= MAX_FAILED_LANE_TASKS or not self._links.is_up(worker):
            return False
        if call.content.needs_own_task or not worker.kept.issuperset(call.content.kept):
            return False
        parts = call.content.parts
        if parts <= worker.parts:
            return True
        if parts == worker.refused_parts:
            return False  # a task of its own tells the call why

        # A lane task has one set of large values, so it pays only if more calls have the same, as in a `map`.
        following = next(islice(self._scheduler.waiting.values(), 1, None), None)
        return following is not None and following.content.parts == parts

    def open(self, worker: Worker, call: Call) -> LaneTask:
        """Record and return a new lane task for calls with the modules of `call`."""
        lane_task = LaneTask(f"{LANE_TASK}{self._made}", worker, call.content.for_lane_task())
        self._made += 1
        self.live[lane_task.task_id] = self.imminent[lane_task.task_id] = lane_task
        return lane_task

    def close(self, lane_task: LaneTask) -> None:
        """Give the lane task no more calls, and release it if it has none."""
        lane_task.closed = True
        self.imminent.pop(lane_task.task_id, None)
        self._near.pop(lane_task.task_id, None)
        if lane_task is self.lent:
            self.recall()
        else:
            self._classify(lane_task)

    def isolate(self, number: int) -> str:
        """Close the lane task that has this call. Returns its task id once a kill can harm no other call, and else "".
        That takes about `OVERDUE_S`: by then the other calls have finished or were returned, or this one was."""
        if (lent := self.lent) and lent.task_id in self.live and self._borrower and self._borrower.holds(number):
            self.close(lent)
            return lent.task_id if self._borrower.holds(number) else ""  # another thread may have sent the next call
        for lane_task in self.live.values():
            if any(call.number == number for call, _, _ in lane_task.window):
                self.close(lane_task)
                return lane_task.task_id if len(lane_task.window) == 1 else ""
        return ""

    def _classify(self, lane_task: LaneTask) -> None:
        if lane_task.wants_calls and not lane_task.closed:
            self._ready[lane_task.task_id] = lane_task
        else:
            self._ready.pop(lane_task.task_id, None)
            if not lane_task.window:
                table = self.imminent if lane_task.quiet_ticks < RELEASE_TICKS else self._abandoned
                table[lane_task.task_id] = lane_task
                self._links.send(lane_task.worker, Request(lane_task.task_id, release=True))

    # -- calls ------------------------------------------------------------------------------------------------------

    def dispatch(self) -> None:
        """Share the waiting calls, in order, among the lane tasks that want calls, the least loaded first."""
        waiting = self._scheduler.waiting
        if not waiting:
            return
        self.recall()
        # Up to half of the calls are left for the lane tasks that ask later, so that all finish at about the same time.
        share = -(-len(waiting) // max(1, min(self.count(), 2 * len(self._ready))))
        for lane_task in sorted(self._ready.values(), key=lambda lane_task: len(lane_task.window)):
            left = share
            while lane_task.wants_calls and (added := self._fill(lane_task, left)):
                left -= added
                lane_task.quiet_ticks = 0
                self._links.send(lane_task.worker, lane_task.batch())
            self._classify(lane_task)
            if not waiting:
                return

    def _fill(self, lane_task: LaneTask, most: int) -> int:
        waiting = self._scheduler.waiting
        claim = self._scheduler.submitter.claim
        added = 0
        while waiting and added < most:
            call = next(iter(waiting.values()))
            content = call.content
            if not content.runs_on(lane_task.content):
                lane_task.closed = True  # the call needs another task, and perhaps this lane task's resources for it
                break
            expected_us = self._estimates_us.get(content.function_name, WINDOW_US)
            if not lane_task.fits(len(content.shared) + len(content.arguments), expected_us):
                break
            del waiting[call.number]
            if claim(call.number, lane_task.task_id):
                lane_task.add(call, content.shared, content.arguments, expected_us)
                added += 1
        return added

    def on_reply(self, worker: Worker, reply: Reply) -> None:
        """Settle the calls that have finished, and take back those that the worker has returned."""
        lane_task = self.live.get(reply.task_id)
        if lane_task is None or lane_task.worker is not worker or not lane_task.window:
            return
        self._scheduler.take_back(lane_task.confirm(reply))
        if self._read(lane_task, reply.offset_bytes, reply.piece) and len(reply.piece) == PIECE_BYTES:
            self._links.send(worker, lane_task.poll())
        if reply.returned_from is not None or lane_task.journal.size_bytes >= MAX_JOURNAL_BYTES:
            lane_task.closed = True
        self._classify(lane_task)

    def _read(self, lane_task: LaneTask, offset_bytes: int, piece: bytes) -> bool:
        """Settle the calls that a piece of the journal finishes. Returns whether the piece had new bytes."""
        before_bytes = lane_task.journal.size_bytes
        first = lane_task.finished
        for number, (call, result, took_us) in enumerate(lane_task.results(offset_bytes, piece), first):
            self._estimate(call.content.function_name, took_us)
            if result[:1] == FILE:
                self._fetch(lane_task, call, result_name(lane_task.task_id, number), result)
            else:
                self._scheduler.submitter.settle(call.number, (result,), "")
        if lane_task.journal.size_bytes == before_bytes:
            return False
        lane_task.quiet_ticks = 0
        lane_task.worker.failed_lane_tasks = 0
        return True

    def _fetch(self, lane_task: LaneTask, call: Call, name: str, result: bytes) -> None:
        assert lane_task.status is not None
        self._scheduler.fetch(call, lane_task.worker, replace(lane_task.status, task_id=TaskId(name), data=result))

    def _estimate(self, name: str, took_us: int) -> None:
        """Update a function's moving average. It is at least 1, so that no call joins a full window."""
        estimates = self._estimates_us
        estimates[name] = (7 * estimates.pop(name, took_us) + took_us) // 8 or 1
        if len(estimates) > MAX_ESTIMATES:
            del estimates[next(iter(estimates))]

    def on_tick(self) -> None:
        """Close old, idle and unreachable lane tasks, and repeat the requests that may have been lost."""
        if self._borrower is not None and self._borrower.calls != self._borrowed_calls:
            self._borrowed_calls = self._borrower.calls
            if self.lent is not None:
                self.lent.quiet_ticks = 0

        # Without a master no lane task can be replaced, so each goes on. But a late call must keep most of its time.
        spare_s = (self._scheduler.limit_ms or self._scheduler.default_limit_ms or math.inf) / 1_000 / 10
        for lane_task in self.live.values():
            lane_task.age_ticks += 1
            lane_task.quiet_ticks += 1
            is_idle = not lane_task.window and lane_task.quiet_ticks >= IDLE_TICKS
            expired = is_idle or lane_task.age_ticks >= LANE_TASK_TICKS
            if lane_task.closed or not self._links.is_up(lane_task.worker):
                self.close(lane_task)
            elif expired and lane_task.status is None:
                self.imminent.pop(lane_task.task_id, None)
            elif expired and (self._framework.connected or lane_task.age_ticks * TICK_S > spare_s):
                self.close(lane_task)
            if lane_task.window and lane_task.quiet_ticks % POLL_TICKS == POLL_TICKS // 2:
                self._links.send(lane_task.worker, lane_task.poll())
        for lane_task in list(self.ended.values()):
            if self._framework.is_away:  # an agent's silence says nothing then, so the attempts do not count
                lane_task.quiet_ticks %= READ_TICKS
            lane_task.quiet_ticks += 1
            if lane_task.quiet_ticks >= READ_TICKS * MAX_READ_ATTEMPTS:
                self._give_up(lane_task)
            elif lane_task.quiet_ticks % READ_TICKS == 0:
                self._ask_agent(lane_task)

    # -- the loan of an idle lane task (state.py) ---------------------------------------------------------------------

    def lend(self) -> None:
        """Lend a lane task on the submitter's host, unless one is lent or any has a call."""
        while self._near and self._borrower is not None and not self.busy():
            lane_task = next(iter(self._near.values()))
            address = lane_task.worker.address
            if (
                address
                and not lane_task.closed
                and self._borrower.lend(lane_task.task_id, address, lane_task.content.modules_name)
            ):
                self.lent = self._ready.pop(lane_task.task_id)
            else:
                del self._near[lane_task.task_id]

    def recall(self) -> None:
        """Take the lent lane task back, now or after its running call."""
        if self.lent and self._borrower and self._borrower.recall(has_ended=self.lent.task_id not in self.live):
            self.on_returned(Returned())

    def on_returned(self, returned: Returned) -> None:
        """Use the lent lane task again, and deal with the call that the borrower could not settle."""
        lane_task = self.lent
        call, result = returned
        assert lane_task is not None
        assert lane_task.status is not None
        self.lent = None
        lane_task.quiet_ticks = 0
        is_live = lane_task.task_id in self.live
        if call is not None and result[:1] == FILE:
            self._fetch(lane_task, call, result_name(channel_name(lane_task.task_id), call.number), result)
        elif call is not None:
            lane_task.closed = True
            if result == UNREAD:
                self._scheduler.take_back([call])
            elif is_live:
                lane_task.unanswered = call
            else:
                self._scheduler.lose(call, lane_task.status)
        if is_live:
            self._classify(lane_task)

    # -- the start and the end of a lane task ----------------------------------------------------------------------

    def on_running(self, lane_task: LaneTask, status: Status) -> None:
        """Start using a lane task whose worker is ready."""
        if lane_task.status is None:
            lane_task.status = status
            lane_task.worker.parts = lane_task.content.parts or lane_task.worker.parts
            lane_task.age_ticks = 0
            lane_task.quiet_ticks = 0
            self.imminent.pop(lane_task.task_id, None)
            if (
                self._borrower is not None
                and lane_task.worker.address
                and self._borrower.is_near(lane_task.worker.address)
            ):
                self._near[lane_task.task_id] = lane_task
            self._classify(lane_task)

    def on_ended(self, lane_task: LaneTask, status: Status) -> None:
        """Forget a lane task whose task has ended. If it has unfinished calls, read the rest of its journal."""
        for table in (self.live, self.imminent, self._ready, self._abandoned, self._near):
            table.pop(lane_task.task_id, None)
        if status.data[:1] == FAILURE and lane_task.content.parts:
            lane_task.worker.parts = frozenset()
            lane_task.worker.refused_parts = lane_task.content.parts
        elif status.state is not TaskState.FINISHED and not (
            lane_task.journal.size_bytes or lane_task.unanswered or lane_task is self.lent
        ):
            lane_task.worker.failed_lane_tasks += 1
        lane_task.status = status
        lane_task.quiet_ticks = 0
        if lane_task is self.lent:
            self.recall()
        elif lane_task.unanswered is not None:
            self._scheduler.lose(lane_task.unanswered, status)
        if lane_task.window and status.state in _STOPPED and status.container_id:
            self.ended[lane_task.task_id] = lane_task
            self._ask_agent(lane_task)
        elif lane_task.window or status.state is not TaskState.FINISHED:
            self._give_up(lane_task)

    def _ask_agent(self, lane_task: LaneTask) -> None:
        assert lane_task.status is not None
        path = f"{RESULTS}/{lane_task.task_id}"
        self._framework.read_file(lane_task.status, path, lane_task.journal.size_bytes, operation_id=lane_task.task_id)

    def on_file(self, file: FileData) -> None:
        """Handle a piece of an ended lane task's journal. After a temporary error, `on_tick` asks again."""
        lane_task = self.ended.get(file.operation_id)
        if lane_task is None or (file.error and not is_missing(file)):
            return
        if file.error or not self._is_intact(lane_task, file):
            self._give_up(lane_task)
            return
        grew = self._read(lane_task, file.offset_bytes, file.data)
        if lane_task.journal.size_bytes >= file.size_bytes:
            self._scheduler.take_back(lane_task.pop_unstarted())
            self._give_up(lane_task)
        elif grew:
            self._ask_agent(lane_task)

    def _is_intact(self, lane_task: LaneTask, file: FileData) -> bool:
        """Whether the journal has all entries. It is never synced, so a reboot may have removed the last ones."""
        return lane_task.worker.address is not None and file.boot_id == lane_task.worker.address.boot_id

    def _give_up(self, lane_task: LaneTask) -> None:
        """Report the remaining calls as lost, because they may have started, and have the journal deleted."""
        assert lane_task.status is not None
        self.ended.pop(lane_task.task_id, None)
        for call in reversed(lane_task.pop_from(0)):
            self._scheduler.lose(call, lane_task.status)
        self._framework.message(
            lane_task.worker.agent_id, lane_task.worker.info.executor_id, FORGET + lane_task.task_id.encode()
        )
