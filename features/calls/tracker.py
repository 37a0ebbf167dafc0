"""Follows launched calls to their ends: settles those that have a result, and decides which lost ones run again. Pure.

A call that never started is given to another worker; one whose worker died is retried only `retries` times, because it
may have had side effects. Results arrive in the terminal update, or, above `INLINE_BYTES`, in a file of the
worker's sandbox, which is read from the agent piece by piece.
"""

from abc import ABC, abstractmethod
from collections import OrderedDict
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.features.calls import wire
from mesos_actor.features.calls.begun_lines import BEGUN, begun_line
from mesos_actor.features.calls.kept import KeptValues
from mesos_actor.features.calls.lane_tasks import LaneTasks
from mesos_actor.features.calls.peers import Dialer, Unfetched
from mesos_actor.features.calls.reads import MAX_READ_ATTEMPTS, READ, CallReads
from mesos_actor.features.calls.state import (
    Borrower,
    Call,
    Submitter,
    Worker,
    is_forgotten,
    is_missing,
    why_lost,
)
from mesos_actor.features.calls.waits import CallWaits
from mesos_actor.features.calls.wire import FileNote
from mesos_actor.features.calls.workers import Links, Workers
from mesos_actor.features.jobs.ends import never_started
from mesos_actor.features.jobs.lost_hosts import MAX_CUT_OFFS
from mesos_actor.features.workers.environment import image_hint
from mesos_actor.protocol.flow import PATIENCE_S, PIECE_BYTES
from mesos_actor.protocol.ids import AgentId, ExecutorId
from mesos_actor.protocol.messages.containers import FileData
from mesos_actor.protocol.messages.values import ExecutorInfo, Status
from mesos_actor.protocol.ownership import EVICTORS
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TERMINAL, Reason, TaskState

MAX_STARTS = 10
"""Maximum launches of a call that never starts. It then fails with the cluster's last error."""
REFUSAL_WAIT_S = 10.0
"""How long calls wait for an agent with our Python version after another was refused."""
LOST_CALL_TIMER = "begun/"
"""Prefix of the timer and request that check if a call started before its worker exited; the task id follows."""
UNREACHABLE_TIMER = "unreachable/"
"""Prefix of the timer that gives up an unreachable task; the task id follows."""
UNREACHABLE_RECHECK_S = 120.0
"""Calls wait for an unreachable agent for `Status.patience_ms`, and again this long while its loss is in doubt. The
master itself never ends the tasks of a dead host."""
TERMINATED = "the call was terminated"


class _LostCall(NamedTuple):
    """A call whose worker exited. A file in the worker's sandbox shows whether the call had started."""

    call: Call
    status: Status
    attempts: int


class CallTracker(BuiltInFramework, ABC):
    """The base layer of the scheduler of calls: the tables of calls and workers, and what status updates do to them."""

    def __init__(
        self,
        worker: ExecutorInfo,
        share: Resources,
        slots: int,
        retries: int,
        submitter: Submitter,
        dialer: Dialer | None,
        borrower: Borrower | None,
    ) -> None:
        self.default_limit_ms = 0
        self.submitter = submitter
        self.retries = retries
        #: Calls without a worker, the next one first, by number.
        self.waiting: OrderedDict[int, Call] = OrderedDict()
        #: Task id to call, for calls that a worker has.
        self.launched: dict[str, Call] = {}
        self.values = KeptValues(self, self)
        self.links = Links(self, dialer, submitter.tell)
        self.workers = Workers(self, worker, slots, self.links)
        self.lane_tasks = LaneTasks(self, self, self.links, borrower)
        #: Agent with a different Python version -> its error message.
        self.refused: dict[AgentId, str] = {}
        self.reads = CallReads(self)
        self.waits = CallWaits(self, worker.resources, share, submitter.tell)
        #: Whether calls that have not started are cancelled, and whether running calls were terminated.
        self.dropping = self.terminated = False
        #: The numbers of unfinished calls that were terminated.
        self.unwanted: set[int] = set()
        #: Task id -> a lost call that may or may not have started.
        self.lost_calls: dict[str, _LostCall] = {}
        #: Task id -> status, for calls and lane tasks whose latest state is UNREACHABLE.
        self.unreachable_tasks: dict[str, Status] = {}
        self.anything_ran = False

    @abstractmethod
    def _advance(self) -> None:
        """Do the work that any event may have made possible. Must be the last action of a callback."""

    @property
    def share(self) -> Resources:
        return self.waits.share

    @property
    def limit_ms(self) -> int:
        """The time limit of each task; 0: the operator's default, if there is one."""
        return self.waits.limit_ms

    def settle(self, number: int, result: Sequence[bytes], error: str) -> None:
        """Complete a call of the submitter, or one of the scheduler's own."""
        if number >= 0:
            self.submitter.settle(number, result, error)
        else:
            self.values.on_own_call_ended(number, error)

    # -- results come home ------------------------------------------------------------------------------------------

    def on_update(self, status: Status) -> None:
        task_id = status.task_id
        if status.state is not TaskState.UNREACHABLE:
            if self.unreachable_tasks.pop(task_id, None):
                self.cancel_timer(UNREACHABLE_TIMER + task_id)
        elif task_id not in self.unreachable_tasks and (task_id in self.launched or task_id in self.lane_tasks.live):
            self.unreachable_tasks[task_id] = status
            self.set_timer(UNREACHABLE_TIMER + task_id, status.patience_ms / 1_000)
        self._apply_status(status, ended=status.state in TERMINAL or status.state is TaskState.UNKNOWN)
        self._advance()

    def _is_silent(self, task_id: str) -> bool:
        """Whether an unreachable task's worker does not answer, while a master could report its agent's return."""
        lane_task = self.lane_tasks.live.get(task_id)
        worker = lane_task.worker if lane_task else self.launched[task_id].worker
        return self.connected and not (worker is not None and self.links.is_up(worker))

    def _is_replaceable(self, task_id: str) -> bool:
        """Whether all calls of an unreachable task may run again, so that none needs to wait for its host."""
        lane_task = self.lane_tasks.live.get(task_id)
        calls = [call for call, _, _ in lane_task.window] if lane_task else [self.launched[task_id]]
        return bool(calls) and all(map(self._has_retries, calls)) and self._is_silent(task_id)

    def _has_retries(self, call: Call) -> bool:
        return call.lost - call.evictions < self.retries

    def _replace_unreachable(self, agent_id: AgentId, free: Resources) -> None:
        """Queue the calls of one replaceable task again, if `free` has capacity for a call. Without free capacity they
        wait on, since their host may yet return with the results."""
        elsewhere = (task_id for task_id, status in self.unreachable_tasks.items() if status.agent_id != agent_id)
        task_id = next(filter(self._is_replaceable, elsewhere), None)
        if task_id is None:
            return
        worker, rest = self.workers.with_free_slot(agent_id, free)
        if worker is not None and rest.take(self.share) is not None:
            self._give_up_unreachable(task_id)

    def _on_patience_over(self, task_id: str) -> None:
        if self._is_silent(task_id):
            self._give_up_unreachable(task_id)
            self._advance()
        else:
            self.set_timer(UNREACHABLE_TIMER + task_id, UNREACHABLE_RECHECK_S)

    def _give_up_unreachable(self, task_id: str) -> None:
        self.cancel_timer(UNREACHABLE_TIMER + task_id)
        self.kill(task_id)
        self._apply_status(self.unreachable_tasks.pop(task_id), ended=True)

    def _apply_status(self, status: Status, ended: bool) -> None:
        if lane_task := self.lane_tasks.live.get(status.task_id):
            if ended:
                self.workers.vacate(lane_task.worker, status)
                self.lane_tasks.on_ended(lane_task, status)
            elif status.state is TaskState.RUNNING:
                self.anything_ran = True
                self.lane_tasks.on_running(lane_task, status)
        elif call := self.launched.get(status.task_id):
            call.begun = call.begun or status.state is TaskState.RUNNING
            if ended and call.worker is not None:
                del self.launched[status.task_id]
                self.workers.vacate(call.worker, status)
                self._end(call, status)

    def _end(self, call: Call, status: Status) -> None:
        kind = status.data[:1]
        if status.state is TaskState.FINISHED and call.worker is not None and call.content.parts:
            call.worker.parts = call.content.parts
            self.values.add_holder(call.worker, call.content.kept)

        if kind == wire.KEPT and call.worker is not None:
            self.anything_ran = True
            self.values.on_kept(call, call.worker, msgspec.msgpack.decode(status.data[1:], type=wire.Kept))
        elif kind == wire.UNFETCHED:
            self._on_unfetched(call, status)
        elif call.number < 0 and kind == wire.FAILURE:
            self.settle(call.number, (), f"it has raised {status.message}")
        elif kind in (wire.VALUE, wire.FAILURE):
            self.anything_ran = True
            self.settle(call.number, (status.data,), "")
        elif kind == wire.FILE:
            self.anything_ran = True
            self.fetch(call, call.worker, status)
        elif kind == wire.WRONG_PYTHON:
            self._refuse_agent(call, status)
        elif status.state is TaskState.ERROR:
            self.settle(call.number, (), f"the cluster refused the call: {status.message or status.reason}")
        elif status.is_refused:
            call.refusals += 1
            self.requeue(call)
        elif never_started(status, call.begun) and call.starts - call.refusals < MAX_STARTS:
            self.requeue(call)
        elif (status.state is TaskState.FAILED or is_forgotten(status)) and kind != wire.ENDED and status.container_id:
            self._check_whether_begun(_LostCall(call, status, 0))
        else:
            self.lose(call, status)

    def _on_unfetched(self, call: Call, status: Status) -> None:
        self.values.on_unfetched(call, msgspec.msgpack.decode(status.data[1:], type=Unfetched))
        if call.starts - call.refusals >= MAX_STARTS:
            self.settle(call.number, (), self.values.describe_unfetched(call))
        else:
            self.requeue(call)

    def lose(self, call: Call, status: Status) -> None:
        """Handle a lost call that may have started. Retry it if the submitter allows that; evictions do not count."""
        evicted = status.killed_by in EVICTORS and self.retries > 0
        if status.reason is Reason.AGENT_LIFETIME_REACHED and call.evictions >= MAX_CUT_OFFS:
            evicted = False  # it may need longer than any host of the pool lasts
        if call.number in self.unwanted:
            self.settle(call.number, (), f"{TERMINATED}; {why_lost(status)}")
        elif evicted or self._has_retries(call):
            call.lost += 1
            call.evictions += evicted
            self.requeue(call)
        else:
            never_ran = status.state is TaskState.FAILED and not (self.anything_ran or call.begun or status.data)
            never_ran &= status.reason is Reason.EXECUTOR_TERMINATED  # and not for its memory, or a failed pull
            image = call.worker.info.command.image if call.worker and never_ran else ""
            self.settle(call.number, (), why_lost(status) + image_hint(image))

    def take_back(self, calls: list[Call]) -> None:
        """Queue calls that have not started again, or cancel them if the submitter has cancelled its queued calls."""
        for call in reversed(calls):
            if not call.lost:  # a call that is being retried has started before
                self.submitter.unclaim(call.number, cancel=self.dropping)
            if call.lost or not self.dropping:
                self.requeue(call)

    def requeue(self, call: Call) -> None:
        """Put the call at the front of the queue, or fail it if the submitter has terminated its calls."""
        if self.terminated or call.number in self.unwanted:
            self.settle(call.number, (), "the workers were terminated" if self.terminated else TERMINATED)
            return
        self.waiting[call.number] = call
        self.waiting.move_to_end(call.number, last=False)

    def _refuse_agent(self, call: Call, status: Status) -> None:
        """Stop using an agent whose Python cannot read our pickles. Other agents may still work."""
        self.waits.refusal = self.refused[status.agent_id] = status.data[1:].decode("utf-8", "replace")
        self.requeue(call)
        self.set_timer("refusal", REFUSAL_WAIT_S)

    def on_executor_lost(
        self, agent_id: AgentId, executor_id: ExecutorId, exit_status: int | None, signal: int | None
    ) -> None:
        """Send no more calls to this worker. Status updates report on its current calls."""
        self.workers.remove(agent_id, executor_id)

    # -- calls that perhaps never began -----------------------------------------------------------------------------

    def _check_whether_begun(self, lost: _LostCall) -> None:
        """Check whether a lost call had started. A worker's sandbox remains for a while after it exits."""
        status = lost.status
        if lost.attempts >= MAX_READ_ATTEMPTS:
            self._settle_lost_call(status.task_id, begun=True)
            return
        self.lost_calls[status.task_id] = lost._replace(attempts=0 if self.is_away else lost.attempts + 1)
        self.read_file(status, BEGUN, 0, PIECE_BYTES, f"{LOST_CALL_TIMER}{status.task_id}")
        self.set_timer(f"{LOST_CALL_TIMER}{status.task_id}", PATIENCE_S)

    def _on_begun(self, file: FileData) -> None:
        task_id = file.operation_id.removeprefix(LOST_CALL_TIMER)
        if not file.error:
            rebooted = file.boot_id.encode() not in file.data  # the file is never synced, so it may be stale
            self._settle_lost_call(task_id, rebooted or begun_line(task_id) in file.data)
        elif is_missing(file) and (lost := self.lost_calls.get(task_id)):
            # No such file. The call is repeated only if nothing shows that its worker ever ran.
            worker = lost.call.worker
            self._settle_lost_call(task_id, not is_forgotten(lost.status) or bool(worker and worker.address))
        # After any other error the timer asks again, a few times.

    def _settle_lost_call(self, task_id: str, begun: bool) -> None:
        lost = self.lost_calls.pop(task_id, None)
        if lost is None:
            return
        self.cancel_timer(LOST_CALL_TIMER + task_id)
        if begun or lost.call.starts - lost.call.refusals >= MAX_STARTS:
            self.lose(lost.call, lost.status)
        else:
            self.requeue(lost.call)
        self._advance()

    # -- long results -----------------------------------------------------------------------------------------------

    def fetch(self, call: Call, worker: Worker | None, status: Status) -> None:
        """Settle a call whose result is in the file that `status` names."""
        note = msgspec.msgpack.decode(status.data[1:], type=FileNote)
        if worker and worker.address and self.submitter.settle_from_file(call.number, worker.address, note):
            self.message(status.agent_id, status.executor_id, wire.FORGET + status.task_id.encode())
        else:
            self.reads.fetch(status, note, lambda pieces, error: self.settle(call.number, pieces, error))

    def on_file(self, file: FileData) -> None:
        if file.operation_id.startswith(LOST_CALL_TIMER):
            self._on_begun(file)
        elif file.operation_id in self.lane_tasks.ended:
            self.lane_tasks.on_file(file)
            self._advance()
        else:
            self.reads.on_file(file)
            self._advance()

    def on_timer(self, name: str) -> None:
        if name == "refusal" and not self.anything_ran and self.waiting and not (self.launched or self.lane_tasks.live):
            text = "; ".join(f"agent {agent}: {said}" for agent, said in self.refused.items())
            while self.waiting:
                self.settle(self.waiting.popitem(last=False)[0], (), text)
            self._advance()
        elif name.startswith(LOST_CALL_TIMER):
            lost = self.lost_calls.get(name.removeprefix(LOST_CALL_TIMER))
            if lost is not None:
                self._check_whether_begun(lost)
        elif name.startswith(UNREACHABLE_TIMER):
            self._on_patience_over(name.removeprefix(UNREACHABLE_TIMER))
        elif name.startswith(READ):
            self.reads.on_timer(name)
            self._advance()
