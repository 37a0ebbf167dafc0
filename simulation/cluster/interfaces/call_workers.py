"""A simulation of `ClusterExecutor`'s scheduler and workers, with the invariants of Python function calls.

Real: masters, agents, drivers, the scheduler, and both sides of the lane's protocol. Models: the worker's process, the
local channel, and the direct links, which lose, repeat and reorder frames.
A call is `(number, microseconds, result size)`. A kept value is a digest of its call and that call's inputs.
"""

import hashlib
import math
import random
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from msgspec.msgpack import decode, encode

from mesos_actor.actors.executor import Executor, ExecutorActor
from mesos_actor.features.calls import wire
from mesos_actor.features.calls.begun_lines import BEGUN, begun_line
from mesos_actor.features.calls.content import CallContent
from mesos_actor.features.calls.lane import (
    MAX_FRAME_BYTES,
    OVERDUE_S,
    STARTED,
    Payload,
    Receiver,
    Reply,
    Request,
    entry_end,
)
from mesos_actor.features.calls.peers import PeerFrame, Peers, Unfetched
from mesos_actor.features.calls.shell.framework import CallableFramework, Cancelled, Closing, Submitted, Terminate
from mesos_actor.features.calls.state import UNREAD, Call, Returned
from mesos_actor.features.workers.inbox import Inbox, Source
from mesos_actor.features.workers.shell.store import MemoryStore
from mesos_actor.features.workers.values import SEED_BYTES, Answer, Handle, Keeping, Manifest, Parcel, Part, Read
from mesos_actor.protocol.ids import ExecutorId, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import Update
from mesos_actor.protocol.messages.values import Command, ContainerSpec, ExecutorInfo, Task
from mesos_actor.protocol.ownership import EVICTORS
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.interfaces.user import fail_later
from mesos_actor.simulation.cluster.stage import Stage

CANCELLED = "cancelled"
"""The error that is recorded for a cancelled call."""
LARGE_RESULT_BYTES = 600_000
"""The size of a large result, which is written to a file of its own."""
RANDOM = b"random"
"""The function that returns another value each time."""
VALUE_BYTES = 96 << 10
"""The size of a kept value, which is more than one piece of a transfer."""


class SimSubmitter:
    """A simulated program with a `ClusterExecutor`. It implements the scheduler's `Submitter` and `Dialer`.

    If it `is_near`, the program reaches all workers by the local channel. With `least_mem_mib`, calls get the default
    memory, and otherwise none.
    """

    def __init__(
        self, sim: Stage, rng: random.Random, retries: int, is_near: bool, least_mem_mib: int = 0, image: str = ""
    ) -> None:
        self.stage = sim
        self.rng = rng
        self.follows_partitions = False
        """Whether a partition between the program and an agent also stops the frames of that agent's workers."""
        self.loss = 0.0
        """Probability that a frame is lost; likewise that it is repeated, and that it is overtaken."""
        self.announces = True
        """Whether workers announce their addresses without being asked."""
        self.submitted = 0
        self.starts: Counter[int] = Counter()
        self.task_ids: dict[int, str] = {}
        self.errors: dict[int, str] = {}
        """Settled call -> its error, empty if it has a result."""
        self.handles: dict[int, Handle] = {}
        """The results of `keep`, by call. Delete one to drop its value."""
        self.first_values: dict[Part, bytes] = {}
        self.told: list[str] = []
        self.workers: dict[str, SimWorker] = {}
        self._links: dict[str, Callable[[bytes], None]] = {}
        #: Call -> the tasks that it was given to, and has not come back from without a start.
        self._claims: dict[int, list[str]] = {}
        self._evicted_tasks: set[str] = set()
        self._terminated: set[int] = set()
        self._retries = retries
        sim.world.listen(Update, self._note_eviction)

        command = Command(
            ("call-worker", str(len(sim.frameworks))), container=ContainerSpec(image=image) if image else None
        )
        sim.executors.programs[command.argv] = lambda _host: SimWorker(self)
        pattern = ExecutorInfo(ExecutorId("calls"), command, Resources.of(mem=64))
        share = Resources.of(cpus=1, mem=least_mem_mib)
        self.channel = SimChannel(self, is_near)
        self.framework = CallableFramework(pattern, share, 1, retries, self, dialer=self, borrower=self.channel)
        if least_mem_mib:
            self.framework.use_default_memory(least_mem_mib)
        self.host = sim.add_framework(self.framework).host

    def _note_eviction(self, _host: str, update: Message) -> None:
        assert isinstance(update, Update)
        if update.framework_id == self.framework.framework_id and update.status.killed_by in EVICTORS:
            self._evicted_tasks.add(update.status.task_id)

    def submit(self, count: int, took_us: int = 100, result_bytes: int = 0, function: bytes = b"f") -> range:
        """Submit `count` equal calls, and return their numbers."""
        numbers = range(self.submitted, self.submitted + count)
        self.submitted += count
        shared = CallContent(Parcel(Manifest(function)))
        for number in numbers:
            content = shared.with_arguments(encode((number, took_us, result_bytes)))
            if number != len(self.errors) or not self.channel.send(Call(number, content)):
                self.framework.post(Submitted(number, content))
        return numbers

    def submit_with(self, inputs: Sequence[int], keeps: bool, took_us: int = 100, function: bytes = b"f") -> int:
        """Submit a call that gets the kept values of the calls `inputs`, and return its number."""
        number = self.submitted
        self.submitted += 1
        blocks = tuple(dict.fromkeys(block for call in inputs for block in self.handles[call].parcel.blocks))
        manifest = Manifest(function, of_handles=tuple(block.part for block in blocks))
        keeping = Keeping(number.to_bytes(SEED_BYTES), is_checked=self._retries > 0) if keeps else None
        content = CallContent(Parcel(manifest, blocks), arguments=encode((number, took_us, 0)), keeping=keeping)
        self.framework.post(Submitted(number, content))
        return number

    def post(self, value: object) -> None:
        """Pass a value to the scheduler, as the program's thread does."""
        if isinstance(value, Closing) and value.grace_s is not None:
            self._terminated.update(self.unsettled())
        self.framework.post(value)

    def terminate(self, number: int) -> None:
        """End a call, whether it has started or not."""
        self._terminated.add(number)
        self.post(Terminate(number, 0))

    def cancel(self, number: int) -> None:
        """Cancel a call's future. As with any future, that has no effect on a call that counts as running."""
        if number not in self.errors and not self._claims.get(number):
            self.errors[number] = CANCELLED
            self.post(Cancelled(number))

    def unsettled(self) -> list[int]:
        """Return the calls that have neither a result nor an error."""
        return [number for number in range(self.submitted) if number not in self.errors]

    def start(self, arguments: bytes, is_recomputed: bool = False) -> tuple[bytes, int]:
        """Note that a worker starts a call. Returns the call's result, and its duration in microseconds."""
        number, took_us, result_bytes = decode(arguments)
        if is_recomputed and self._retries:
            return b"", took_us
        self.starts[number] += 1
        allowed = 1 + self._retries
        if self._retries:
            allowed += len(self._evicted_tasks.intersection(self._claims.get(number, ())))
        if self.starts[number] > allowed or self.errors.get(number) == CANCELLED:
            self.fail("functions-run-once", f"call {number} has started too often: {self.starts[number]} times")
        return b"V%d " % number + bytes(result_bytes), took_us

    def settle(self, number: int, result: Sequence[bytes], error: str) -> None:
        if number in self.errors or not (error or result[0].startswith(b"V%d " % number)):
            self.fail("futures-are-true", f"call {number} is settled twice, or with the result of another call")

        is_lost = error.startswith(("the worker was lost", "on agent")) and number not in self._terminated
        if is_lost and len(self._claims.get(number, ())) <= self._retries:
            self.fail("futures-are-true", f"call {number} has failed with retries left: {error}")
        self.errors[number] = error

    def settle_with(self, number: int, value: object, error: BaseException | None) -> None:
        assert isinstance(value, Handle)
        self.settle(number, (b"V%d " % number,), "")
        self.handles[number] = value

    def fail(self, name: str, text: str) -> None:
        """End the run with the violation of this invariant."""
        fail_later(self.stage.world, name, text)

    def claim(self, number: int, task_id: str) -> bool:
        if self.errors.get(number) == CANCELLED:
            return False
        self.task_ids[number] = task_id
        self._claims.setdefault(number, []).append(task_id)
        return True

    def unclaim(self, number: int, cancel: bool) -> None:
        self._claims.pop(number, None)
        if cancel and self.errors.get(number) != CANCELLED:
            self.settle(number, (), CANCELLED)

    def settle_from_file(self, number: int, address: wire.LaneAddress, note: wire.FileNote) -> bool:
        return False

    def tell(self, text: str) -> None:
        self.told.append(text)

    def dial(self, name: str, endpoint: str, key: str, on_frame: Callable[[bytes], None], secret: str = "") -> str:
        self._links[name] = on_frame
        return ""

    def hang_up(self, name: str) -> None:
        del self._links[name]

    def send(self, name: str, frame: bytes) -> None:
        self._carry(name, frame, self.workers[name].on_frame)

    def reply(self, name: str, reply: Reply) -> None:
        def arrive(frame: bytes) -> None:
            if name in self._links:
                self._links[name](frame)

        self._carry(name, encode(reply), arrive)

    def _carry(self, name: str, frame: bytes, arrive: Callable[[bytes], None]) -> None:
        assert len(frame) <= MAX_FRAME_BYTES
        if self.follows_partitions and self.stage.world.network.is_cut(self.host.name, self.workers[name].agent.name):
            return
        lost, repeated, late = (self.rng.random() < self.loss for _ in range(3))
        for _ in range(0 if lost else 1 + repeated):
            self.stage.world.schedule.after(self.rng.randrange(200, 30_000) if late else 200, arrive, frame)


class SimChannel:
    """The simulated local channel from a program to a worker, which implements `Borrower`. Like the kernel, it reports
    whether a process that has ended had read its call.
    """

    def __init__(self, submitter: SimSubmitter, near: bool) -> None:
        self.calls = 0
        self.runner: SimRunner | None = None
        self._submitter = submitter
        self._near = near
        self._takes_calls = self._returned = False
        self._call: Call | None = None

    def is_near(self, address: wire.LaneAddress) -> bool:
        return self._near

    def holds(self, number: int) -> bool:
        return self._call is not None and self._call.number == number

    def lend(self, task_id: str, address: wire.LaneAddress, modules_name: str) -> bool:
        runners = (worker.lane_tasks.get(task_id) for worker in self._submitter.workers.values())
        self.runner = next((runner for runner in runners if runner and runner.is_alive), None)
        self._takes_calls = self.runner is not None
        self._returned = False
        return self._takes_calls

    def recall(self, has_ended: bool) -> bool:
        self._takes_calls = False
        if has_ended and self._call is not None:
            self._submitter.stage.world.schedule.after(10, self._answer, self._call, wire.ENDED)
        return self._call is None and not self._returned

    def send(self, call: Call) -> bool:
        if not self._takes_calls or self.runner is None or not self.runner.is_alive:
            return False
        self._call = call
        self._submitter.claim(call.number, self.runner.task_id)
        self.calls += 1
        self._submitter.stage.world.schedule.after(100, self._read, self.runner, call)
        return True

    def _read(self, runner: SimRunner, call: Call) -> None:
        if not runner.is_alive:
            self._answer(call, UNREAD)
            return
        result, took_us = self._submitter.start(call.content.arguments)
        runner.has_local_call = True
        self._watch(runner, call, result, took_us)

    def _watch(self, runner: SimRunner, call: Call, result: bytes, left_us: int) -> None:
        if left_us and runner.is_alive:
            step_us = min(left_us, 100_000)
            self._submitter.stage.world.schedule.after(step_us, self._watch, runner, call, result, left_us - step_us)
        else:
            self._answer(call, result if runner.is_alive else wire.ENDED)
            runner.end_local_call()

    def _answer(self, call: Call, result: bytes) -> None:
        # A real program closes its channel when its run ends, and hears no later answer.
        if call is not self._call or self._submitter.framework.run_has_ended:
            return
        self._call = None
        settles = result[:1] == wire.VALUE
        if settles:
            self._submitter.settle(call.number, (result,), "")
        if not (settles and self._takes_calls):
            self._takes_calls = False
            self._returned = True
            self._submitter.post(Returned() if settles else Returned(call, result))


class SimWorker(Executor):
    """A simulated worker process, which runs one function call at a time."""

    def __init__(self, submitter: SimSubmitter) -> None:
        self.submitter = submitter
        self.lane_tasks: dict[str, SimRunner] = {}
        self.values = SimValues(self)

    def on_start(self) -> None:
        assert isinstance(self._callback_driver, ExecutorActor)
        sim = self.submitter.stage
        container_id = self._callback_driver.container_id
        self.host = sim.executors.hosts[container_id]
        self.agent = next(agent for agent in sim.agents if self.host.name.startswith(f"{agent.name}-"))
        self.files = self.agent.survivors.files.setdefault((self.framework_id, container_id), {})
        self.files[BEGUN] = self.agent.survivors.boot_id.encode()
        self.submitter.workers[self.executor_id] = self
        boot_id = self.agent.survivors.boot_id
        self.address = wire.LaneAddress("tcp://worker:1", self.executor_id, boot_id, reader_secret="none")

    def on_registered(self) -> None:
        if self.submitter.announces:
            self.on_message(wire.ADDRESS)

    def on_launch(self, task: Task) -> None:
        call = decode(task.data, type=wire.CallData)
        if call.is_lane_task:
            self.lane_tasks[task.task_id] = SimRunner(self, task.task_id)
            self.update(task.task_id, TaskState.RUNNING)
        elif call.holders:
            self.values.gather(task.task_id, call, partial(self._begin, task.task_id, call))
        else:
            self._begin(task.task_id, call)

    def _begin(self, task_id: str, call: wire.CallData) -> None:
        self.files[BEGUN] += begun_line(task_id)
        result, took_us = self.submitter.start(call.arguments, is_recomputed=task_id.startswith("call--"))
        inputs = self.values.read_inputs(call)
        if call.keeping is not None:
            self.after(took_us, partial(self.post, partial(self._keep, task_id, call, inputs)))
        else:
            self.after(took_us, partial(self.end, task_id, TaskState.FINISHED, self.pack(task_id, result)))

    def _keep(self, task_id: str, call: wire.CallData, inputs: bytes) -> None:
        if task_id in self.tasks:
            self.update(task_id, TaskState.FINISHED, "", self.values.keep(call, inputs))

    def pack(self, name: str, result: bytes) -> bytes:
        """Return a short result itself. Write a large one to the file `name`, and return the note about that file."""
        if len(result) < LARGE_RESULT_BYTES:
            return result
        path = f"{wire.RESULTS}/{name}"
        self.files[path] = result
        return wire.FILE + encode(wire.FileNote(path, len(result)))

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        if runner := self.lane_tasks.get(task_id):
            self.send(runner.receiver.drain())
        self.values.cancel(task_id)
        self.after(round(grace_s * 1e6), partial(self.end, task_id, TaskState.KILLED, wire.ENDED))

    def on_shutdown(self, grace_s: float) -> None:
        self.lane_tasks.clear()
        super().on_shutdown(grace_s)

    def on_message(self, data: bytes) -> None:
        if data == wire.ADDRESS:
            self.message(data + encode(self.address))
        elif data[:1] == wire.PARTS:
            self.values.on_answer(data[1:])
        elif data == wire.RETIRE:
            self.values.retire()
            self.stop()
        elif data[:1] == wire.RELAYED and (reply := self._answer(data[1:])):
            self.message(wire.RELAYED + encode(reply))

    def on_posted(self, value: Any) -> None:
        if isinstance(value, PeerFrame):
            self.values.on_answer(value)
        elif callable(value):
            value()
        elif value[0] in self.tasks:
            self.update(*value)

    def on_timer(self, name: str) -> None:
        self.values.advance()

    def on_frame(self, frame: bytes) -> None:
        if self.host.up and (reply := self._answer(frame)):
            self.send(reply)

    def _answer(self, frame: bytes) -> Reply | None:
        request = decode(frame, type=Request)
        lane_task = self.lane_tasks.get(request.task_id)
        return Reply() if lane_task is None else lane_task.receiver.on_request(request)

    def send(self, reply: Reply) -> None:
        self.submitter.reply(self.executor_id, reply)

    def after(self, delay_us: int, action: Callable[[], None]) -> None:
        self.submitter.stage.world.schedule.after(
            delay_us, lambda: action() if self.host.up and not self.run_has_ended else None
        )

    def end(self, task_id: str, state: TaskState, result: bytes) -> None:
        self.lane_tasks.pop(task_id, None)
        self.post((task_id, state, "", result))


class SimRunner:
    """The simulated process of a lane task, which is a task that runs many function calls."""

    def __init__(self, worker: SimWorker, task_id: str) -> None:
        self.receiver = Receiver(task_id, self)
        self._worker = worker
        self.task_id = task_id
        self._path = f"{wire.RESULTS}/{task_id}"
        self._batch: deque[Payload] = deque()
        self._finishing = False
        self._results = 0
        self.has_local_call = False
        worker.files[self._path] = b""

    @property
    def is_alive(self) -> bool:
        return self._worker.host.up and not self._worker.run_has_ended and self.task_id in self._worker.lane_tasks

    def end_local_call(self) -> None:
        self.has_local_call = False
        if self._finishing:
            self.finish()

    def run(self, calls: list[Payload]) -> None:
        """Invariant: no batch waits behind a local call, because the worker could not return its first call."""
        if self.has_local_call:
            self._worker.submitter.fail("functions-run-once", f"{self.task_id} got a batch while it was lent")
        batch = self._batch = deque(calls)
        self._after(round(OVERDUE_S * 1e6), lambda: self._worker.send(self.receiver.on_overdue()) if batch else None)
        self._after(10, self._next)

    def revoke(self) -> int:
        return len([self._batch.pop() for _ in range(len(self._batch) - 1)])

    def read(self, offset_bytes: int, length_bytes: int) -> bytes:
        return self._worker.files[self._path][offset_bytes : offset_bytes + length_bytes]

    def finish(self) -> None:
        self._finishing = True
        self._after(10, self._end_if_idle)

    def _end_if_idle(self) -> None:
        if not (self._batch or self.has_local_call):
            self._worker.end(self.task_id, TaskState.FINISHED, wire.RELEASED)

    def _after(self, delay_us: int, action: Callable[[], None]) -> None:
        self._worker.after(delay_us, lambda: action() if self.task_id in self._worker.lane_tasks else None)

    def _next(self) -> None:
        if self._batch:
            self._worker.files[self._path] += STARTED
            result, took_us = self._worker.submitter.start(self._batch[0][1])
            self._after(took_us, partial(self._ended, result, took_us))
        else:
            self._worker.send(self.receiver.on_done())
            if self._finishing:
                self.finish()

    def _ended(self, result: bytes, took_us: int) -> None:
        result = self._worker.pack(wire.result_name(self.task_id, self._results), result)
        self._results += 1
        self._worker.files[self._path] += entry_end(result, took_us)
        self._batch.popleft()
        self._next()


class SimValues:
    """The store of the results that one simulated worker keeps for later calls, and that worker's `Dialer`. The
    inbox and the reading from other workers are real.
    """

    def __init__(self, worker: SimWorker) -> None:
        self.store = MemoryStore()
        self.has_retired = False
        self._worker = worker
        self._program = worker.submitter
        self.inbox = Inbox(self.store)
        self._source = Source(lambda question: worker.message(wire.PARTS + encode(question)))
        self._peers = Peers(self.inbox, self._source, self, worker.post, lambda: worker.now_s)
        self._links: dict[str, Callable[[bytes], None]] = {}

    def gather(self, task_id: str, call: wire.CallData, then: Callable[[], None]) -> None:
        """Fetch a call's kept parts and call `then`, or end its task."""

        def on_gathered(error: str, unfetched: Unfetched | None) -> None:
            if error:
                self._worker.end(task_id, TaskState.FAILED, wire.UNFETCHED + encode(unfetched))
            elif call.is_copy:
                self._worker.end(
                    task_id, TaskState.FINISHED, wire.KEPT + encode(wire.Kept(address=self._worker.address))
                )
            else:
                then()

        self._peers.gather(task_id, call.holders, on_gathered)
        self.advance()

    def cancel(self, task_id: str) -> None:
        self._peers.cancel(task_id)

    def read_inputs(self, call: wire.CallData) -> bytes:
        """Return a call's kept arguments. Invariant: each has the bytes that it had at first."""
        parts = call.manifest.of_handles if call.manifest else ()
        for part in parts:
            if bytes(self.store.contents.get(part, b"")) != self._program.first_values[part]:
                self._program.fail("kept-values-are-true", f"{self._worker.executor_id} has read another value")
        return b"".join(self._program.first_values[part][:16] for part in parts)

    def keep(self, call: wire.CallData, inputs: bytes) -> bytes:
        """Make and pin a call's value, and return the call's result."""
        assert call.keeping is not None
        function = call.manifest.inline if call.manifest else call.pickled
        noise = self._program.rng.randbytes(8) if function == RANDOM else b""
        data = hashlib.sha256(call.arguments + inputs + noise).digest() * (VALUE_BYTES // 32)
        part = call.keeping.name(0, data)
        self._program.first_values.setdefault(part, data)

        self.store.release(part)
        self.store.claim(part)
        self.store.write(part, 0, data)
        self.store.finish(part)
        self.inbox.pin((part,), self._source, self._worker.now_s)
        self.advance()
        return wire.KEPT + encode(wire.Kept((wire.KeptValue(Manifest(buffers=(part,))),), address=self._worker.address))

    def retire(self) -> None:
        """Invariant: the scheduler never ends the last worker that has had a value which the program still has."""
        self.has_retired = True
        others = [worker.values for worker in self._program.workers.values() if not worker.values.has_retired]
        for handle in self._program.handles.values():
            (part,) = handle.parcel.manifest.parts
            if part in self.store.contents and not any(part in other.store.contents for other in others):
                self._program.fail(
                    "kept-values-stay", f"{self._worker.executor_id} has exited with a value's last copy"
                )

    def on_answer(self, answer: bytes | PeerFrame) -> None:
        """Handle an answer of the program or of another worker."""
        if isinstance(answer, PeerFrame):
            self._peers.on_frame(answer)
        else:
            self.inbox.on_answer(self._source, decode(answer, type=Answer), self._worker.now_s)
        self.advance()

    def advance(self) -> None:
        self.inbox.advance(self._worker.now_s)
        if self.inbox.due_s < math.inf:
            self._worker.set_timer("inbox", max(0.001, self.inbox.due_s - self._worker.now_s))

    def dial(self, name: str, endpoint: str, key: str, on_frame: Callable[[bytes], None], secret: str = "") -> str:
        self._links[name] = on_frame
        return ""

    def hang_up(self, name: str) -> None:
        self._links.pop(name, None)

    def send(self, name: str, frame: bytes) -> None:
        holder = self._program.workers[name]
        if not self._program.stage.world.network.is_cut(self._worker.agent.name, holder.agent.name):
            holder.after(200, partial(self._read_from, holder, frame))

    def _read_from(self, holder: SimWorker, frame: bytes) -> None:
        answer = encode(holder.values.inbox.answer(decode(frame, type=Read)))
        on_frame = self._links.get(holder.executor_id)
        if on_frame is not None and self._program.rng.random() >= self._program.loss / 3:
            self._worker.after(200, partial(on_frame, answer))
