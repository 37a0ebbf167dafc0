"""`ClusterExecutor`'s scheduler and the lane in a simulated cluster, with the invariants of calls.

Real: masters, agents, drivers, the scheduler, and both sides of the lane's protocol. Models: the worker's process, the
local channel, and the direct links, which lose, repeat and reorder frames.
A call is `(number, microseconds, result size)`.
"""

from __future__ import annotations

import random
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from msgspec.msgpack import decode, encode

from mesos_actor.actors.callbacks import Callbacks
from mesos_actor.actors.executor import Executor, ExecutorActor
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
from mesos_actor.features.calls.shell import wire
from mesos_actor.features.calls.shell.content import CallContent
from mesos_actor.features.calls.shell.framework import CallableFramework, Submitted, Terminate
from mesos_actor.features.calls.shell.state import UNREAD, Call, Returned
from mesos_actor.features.calls.values import (
    Manifest,
    Parcel,
)
from mesos_actor.protocol.ids import ExecutorId, TaskId
from mesos_actor.protocol.messages.scheduler import Posted
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.world.host import Host
from mesos_actor.simulation.world.world import InvariantViolation
from mesos_actor.testing import Plan, Run, cluster

PATTERN = ExecutorInfo(ExecutorId("calls"), Command(("worker",)), Resources.of(mem=64))
MAX_WORKERS_MADE = 500


class LaneWorld:
    """A cluster with one submitter. Also the scheduler's `Submitter` and `Dialer`."""

    def __init__(
        self, seed: int = 0, agents: int = 2, retries: int = 0, plan: Plan | None = None, near: bool = False
    ) -> None:
        """`near`: the submitter reaches all workers by the local channel."""
        self.sim = cluster(agents, seed, plan, "cpus:1;mem:1024", runs=lambda _launch: Run(duration_us=10**10))
        self.rng = random.Random(seed)
        self.loss = 0.0
        """Probability that a frame is lost; likewise that it is repeated, and that it is overtaken."""
        self.announces = True
        """Whether workers tell their addresses without being asked."""
        self.sent_bytes = 0
        self.submitted = 0
        self.starts: Counter[int] = Counter()
        self.task_ids: dict[int, str] = {}
        self.errors: dict[int, str] = {}
        """Settled call -> its error, empty if it has a result."""
        self.told: list[str] = []
        self.workers: dict[str, SimWorker] = {}
        self._links: dict[str, Callable[[bytes], None]] = {}
        for number in range(MAX_WORKERS_MADE):
            self.sim.add_executor(f"calls-{number}", partial(SimWorker, self))
        self.channel = SimChannel(self, near)
        self.framework = CallableFramework(
            PATTERN, Resources.of(cpus=1), 1, retries, self, dialer=self, borrower=self.channel
        )
        self.host = self.sim.add_framework(self.framework).host

    def submit(self, count: int, took_us: int = 100, result_bytes: int = 0, function: bytes = b"f") -> range:
        numbers = range(self.submitted, self.submitted + count)
        self.submitted += count
        shared = CallContent(Parcel(Manifest(function)))
        for number in numbers:
            content = shared.with_arguments(encode((number, took_us, result_bytes)))
            if number != len(self.errors) or not self.channel.send(Call(number, content)):
                self.framework.post(Submitted(number, content))
        wake(self.host, "framework", self.framework)
        return numbers

    def terminate(self, number: int) -> None:
        self.framework.post(Terminate(number, 0))
        wake(self.host, "framework", self.framework)

    def finish(self, within_s: float = 60) -> None:
        """Invariant: every call is settled in the end."""
        self.sim.until(lambda: len(self.errors) == self.submitted, within_s)

    def lost(self) -> list[int]:
        return [number for number, error in self.errors.items() if error]

    def start(self, arguments: bytes) -> tuple[bytes, int]:
        """Invariant: a call starts once, plus the allowed retries, and not after its cancellation. Returns the call's
        result and duration."""
        number, took_us, result_bytes = decode(arguments)
        self.starts[number] += 1
        if self.starts[number] > 1 + self.framework.retries or self.errors.get(number) == "cancelled":
            raise InvariantViolation(f"call {number} has started too often: {self.starts[number]} times")
        return b"V%d " % number + bytes(result_bytes), took_us

    def settle(self, number: int, result: Sequence[bytes], error: str) -> None:
        """Invariant: a call is settled once, with its own result or with an error."""
        if number in self.errors or not (error or result[0].startswith(b"V%d " % number)):
            raise InvariantViolation(f"call {number} is settled twice, or with the result of another call")
        self.errors[number] = error

    def claim(self, number: int, task_id: str) -> bool:
        self.task_ids[number] = task_id
        return True

    def unclaim(self, number: int, cancel: bool) -> None:
        if cancel:
            self.settle(number, (), "cancelled")

    def settle_from_file(self, number: int, address: wire.LaneAddress, note: wire.FileNote) -> bool:
        return False

    def tell(self, text: str) -> None:
        self.told.append(text)

    def dial(self, name: str, endpoint: str, key: str, on_frame: Callable[[bytes], None]) -> str:
        self._links[name] = on_frame
        return ""

    def hang_up(self, name: str) -> None:
        del self._links[name]

    def send(self, name: str, frame: bytes) -> None:
        self.sent_bytes += len(frame)
        self._carry(frame, self.workers[name].on_frame)

    def reply(self, name: str, reply: Reply) -> None:
        def arrive(frame: bytes) -> None:
            if name in self._links:
                self._links[name](frame)
                wake(self.host, "framework", self.framework)

        self._carry(encode(reply), arrive)

    def _carry(self, frame: bytes, arrive: Callable[[bytes], None]) -> None:
        assert len(frame) <= MAX_FRAME_BYTES
        lost, repeated, late = (self.rng.random() < self.loss for _ in range(3))
        for _ in range(0 if lost else 1 + repeated):
            self.sim.world.schedule.after(self.rng.randrange(200, 30_000) if late else 200, arrive, frame)


class SimChannel:
    """The `Borrower`. Like the kernel, it tells whether a process that has ended had read its call."""

    def __init__(self, world: LaneWorld, near: bool) -> None:
        self.calls = 0
        self.runner: SimRunner | None = None
        self._world = world
        self._near = near
        self._takes_calls = self._returned = False
        self._call: Call | None = None

    def is_near(self, address: wire.LaneAddress) -> bool:
        return self._near

    def holds(self, number: int) -> bool:
        return self._call is not None and self._call.number == number

    def lend(self, task_id: str, address: wire.LaneAddress, modules_name: str) -> bool:
        runners = (worker.leases.get(task_id) for worker in self._world.workers.values())
        self.runner = next((runner for runner in runners if runner and runner.is_alive), None)
        self._takes_calls, self._returned = self.runner is not None, False
        return self._takes_calls

    def recall(self, has_ended: bool) -> bool:
        self._takes_calls = False
        if has_ended and self._call is not None:
            self._world.sim.world.schedule.after(10, self._answer, self._call, wire.ENDED)
        return self._call is None and not self._returned

    def send(self, call: Call) -> bool:
        if not self._takes_calls or self.runner is None or not self.runner.is_alive:
            return False
        self._call, self._world.task_ids[call.number] = call, self.runner.task_id
        self.calls += 1
        self._world.sim.world.schedule.after(100, self._read, self.runner, call)
        return True

    def _read(self, runner: SimRunner, call: Call) -> None:
        if not runner.is_alive:
            self._answer(call, UNREAD)
            return
        result, took_us = self._world.start(call.content.arguments)
        runner.has_local_call = True
        self._watch(runner, call, result, took_us)

    def _watch(self, runner: SimRunner, call: Call, result: bytes, left_us: int) -> None:
        if left_us and runner.is_alive:
            step_us = min(left_us, 100_000)
            self._world.sim.world.schedule.after(step_us, self._watch, runner, call, result, left_us - step_us)
        else:
            self._answer(call, result if runner.is_alive else wire.ENDED)
            runner.end_local_call()

    def _answer(self, call: Call, result: bytes) -> None:
        if call is not self._call:
            return
        self._call, world, settles = None, self._world, result[:1] == wire.VALUE
        if settles:
            world.settle(call.number, (result,), "")
        if not (settles and self._takes_calls):
            self._takes_calls, self._returned = False, True
            world.framework.post(Returned() if settles else Returned(call, result))
            wake(world.host, "framework", world.framework)


def wake(host: Host, mailbox: str, author: Callbacks) -> None:
    if host.up and not author.run_has_ended:
        host.post(mailbox, Posted())


class SimWorker(Executor):
    """A worker with one slot."""

    def __init__(self, world: LaneWorld) -> None:
        self.world = world
        self.leases: dict[str, SimRunner] = {}

    def on_start(self) -> None:
        assert isinstance(self._driver, ExecutorActor)
        sim, container_id = self.world.sim, self._driver.container_id
        self.host = sim.executor_hosts[container_id]
        self.agent = next(agent for agent in sim.agents if self.host.name.startswith(f"{agent.name}-"))
        self.files = self.agent.survivors.files.setdefault((self.framework_id, container_id), {})
        self.files[wire.BEGUN] = self.agent.survivors.boot_id.encode()
        self.world.workers[self.executor_id] = self

    def on_registered(self) -> None:
        if self.world.announces:
            self.on_message(wire.ADDRESS)

    def on_launch(self, task: Task) -> None:
        call = decode(task.data, type=wire.CallData)
        if call.lease:
            self.leases[task.task_id] = SimRunner(self, task.task_id)
            self.update(task.task_id, TaskState.RUNNING)
        else:
            self.files[wire.BEGUN] += wire.begun_line(task.task_id)
            result, took_us = self.world.start(call.arguments)
            self.after(took_us, partial(self.end, task.task_id, TaskState.FINISHED, result))

    def on_kill(self, task_id: TaskId, grace_s: float) -> None:
        if runner := self.leases.get(task_id):
            self.send(runner.receiver.drain())
        self.after(round(grace_s * 1e6), partial(self.end, task_id, TaskState.KILLED, wire.ENDED))

    def on_shutdown(self, grace_s: float) -> None:
        self.leases.clear()
        super().on_shutdown(grace_s)

    def on_message(self, data: bytes) -> None:
        if data == wire.ADDRESS:
            self.message(data + encode(wire.LaneAddress("tcp://worker:1", boot_id=self.agent.survivors.boot_id)))
        elif data == wire.RETIRE:
            self.stop()
        elif data[:1] == wire.RELAYED and (reply := self._answer(data[1:])):
            self.message(wire.RELAYED + encode(reply))

    def on_posted(self, value: Any) -> None:
        if value[0] in self.tasks:
            self.update(*value)

    def on_frame(self, frame: bytes) -> None:
        if self.host.up and (reply := self._answer(frame)):
            self.send(reply)

    def _answer(self, frame: bytes) -> Reply | None:
        request = decode(frame, type=Request)
        return self.leases[request.task_id].receiver.on_request(request) if request.task_id in self.leases else Reply()

    def send(self, reply: Reply) -> None:
        self.world.reply(self.executor_id, reply)

    def after(self, delay_us: int, action: Callable[[], None]) -> None:
        self.world.sim.world.schedule.after(
            delay_us, lambda: action() if self.host.up and not self.run_has_ended else None
        )

    def end(self, task_id: str, state: TaskState, result: bytes) -> None:
        self.leases.pop(task_id, None)
        self.post((task_id, state, "", result))
        wake(self.host, "executor", self)

    def lose_power(self) -> None:
        """Reboot the machine. The files of this worker lose their content, which was never synced."""
        self.agent.crash(machine=True)
        self.files.update(dict.fromkeys(self.files, b""))
        self.agent.start()


class SimRunner:
    """The process of a lease."""

    def __init__(self, worker: SimWorker, task_id: str) -> None:
        self.receiver = Receiver(task_id, self)
        self._worker = worker
        self.task_id = task_id
        self._path = f"{wire.RESULTS}/{task_id}"
        self._batch: deque[Payload] = deque()
        self._finishing = False
        self.has_local_call = False
        worker.files[self._path] = b""

    @property
    def is_alive(self) -> bool:
        return self._worker.host.up and not self._worker.run_has_ended and self.task_id in self._worker.leases

    def end_local_call(self) -> None:
        self.has_local_call = False
        if self._finishing:
            self.finish()

    def run(self, calls: list[Payload]) -> None:
        """Invariant: no batch waits behind a local call, because the worker could not return its first call."""
        if self.has_local_call:
            raise InvariantViolation(f"{self.task_id} got a batch while it was lent")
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
        self._worker.after(delay_us, lambda: action() if self.task_id in self._worker.leases else None)

    def _next(self) -> None:
        if self._batch:
            self._worker.files[self._path] += STARTED
            result, took_us = self._worker.world.start(self._batch[0][1])
            self._after(took_us, partial(self._ended, result, took_us))
        else:
            self._worker.send(self.receiver.on_done())
            if self._finishing:
                self.finish()

    def _ended(self, result: bytes, took_us: int) -> None:
        self._worker.files[self._path] += entry_end(result, took_us)
        self._batch.popleft()
        self._next()
