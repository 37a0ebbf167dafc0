"""Workloads for simulated clusters: a framework and its executors that use every part of the public API, one that
applies random resource operations, and a program that uses `Commands`."""

from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from mesos_actor.actors.built_in_framework import BuiltInFramework
from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework, command_task, executor_task
from mesos_actor.features.commands.results import CommandLocation, CommandResult, CommandState
from mesos_actor.features.commands.runs import Attempt, Chunk, CommandRun
from mesos_actor.features.commands.scheduler import Close, CommandScheduler, Kill, Signal
from mesos_actor.features.jobs.specs.jobs import TaskSpec
from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, OfferId, Role
from mesos_actor.protocol.messages.containers import STREAMS, FileData
from mesos_actor.protocol.messages.scheduler import Instruction
from mesos_actor.protocol.messages.values import Command, Demand, ExecutorInfo, Launch, Offer, Status, Task
from mesos_actor.protocol.resources import operations
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.resources.operations import ResourceOperation
from mesos_actor.protocol.task_state import TERMINAL, TaskState, must_be_killed
from mesos_actor.protocol.validation.mounts import mount_of

JOB = "JOB"
"""The environment variable with the job's id, by which invariants recognize its commands."""
NEXT = "next"
"""The name of the timer for the next submission."""
COMMANDS = (("sleep", "0.2"), ("sleep", "3"), ("sleep", "8"), ("false",), ("echo", "words"), ("no-such-program",))
"""The choices for a random job's command."""
SIGCONT = 18
"""Linux's number of the signal SIGCONT."""
HOLDING_S = 30
"""The time after which an `OfferHolder` stops."""
GANG_SHARE = 0.15
"""The probability that a random submission is a gang."""
TASK = Resources.of(cpus=0.1, mem=32)
"""The resources of each task of a `Reserver`."""
PIECE = Resources.of(mem=8, disk=16)
"""The resources that a `Reserver` reserves in one operation."""
MAX_RESERVED_MILLI = 256_000
"""The most disk of an offer that a `Reserver` reserves, so that the other frameworks can finish."""
ONE_CPU = Resources.of(cpus=1, mem=64)
"""The resources of a command task of `SampleFramework`."""
HALF_CPU = Resources.of(cpus=0.5, mem=32)
"""The resources of an executor of `SampleFramework`, and of each task in such an executor."""


class CommandRecord:
    """A record of all notifications that the listener of one job of `Commands` has received."""

    def __init__(self) -> None:
        self.states: list[CommandState] = []
        self.output: defaultdict[str, bytes] = defaultdict(bytes)
        self.output_lost: list[str] = []
        self.results: list[CommandResult] = []

    def on_state(self, state: CommandState, location: CommandLocation | None) -> None:
        self.states.append(state)

    def on_output(self, attempt: Attempt, stream: str, chunk: Chunk) -> None:
        self.output[stream] += chunk.data
        if chunk.error or chunk.skipped_bytes:
            self.output_lost.append(chunk.error or "rotated")

    def on_done(self, result: CommandResult) -> None:
        self.states.append(result.state)
        self.results.append(result)


class CommandUser(CommandScheduler):
    """A simulated program that submits `count` random jobs through `Commands`, about one a second, and then closes
    without killing them. With `count` None it does only what a test asks for.
    """

    failover_timeout_s = 600.0

    def __init__(self, count: int | None = None) -> None:
        self.warnings: list[str] = []
        super().__init__(self.warnings.append)
        self.records: dict[CommandRun, CommandRecord] = {}
        self._count = count
        self._token = ""

    def on_start(self) -> None:
        self._token = f"{self.rng.getrandbits(24):06x}"  # a restarted program must not reuse ids
        if self._count is not None:
            self.set_timer(NEXT, 0)

    def submit(self, *command: str, streams_output: bool = False, **fields: Any) -> CommandRun:
        """Post a job with these fields of TaskSpec."""
        run = self._job(command, streams_output, fields)
        self.post(run)
        return run

    def submit_gang(self, *commands: tuple[str, ...], **fields: Any) -> tuple[CommandRun, ...]:
        """Post a gang whose jobs have these fields of TaskSpec."""
        gang = tuple(self._job(command, streams_output=False, fields=fields) for command in commands)
        for run in gang:
            run.gang = gang
        self.post(gang[0])
        return gang

    def _job(self, command: tuple[str, ...], streams_output: bool, fields: dict[str, Any]) -> CommandRun:
        command_id = f"job-{self._token}.{len(self.records)}"
        record = CommandRecord()
        spec = TaskSpec(name="job", command=command, env={JOB: command_id}, **{"mem": 32, **fields})
        run = CommandRun(command_id, spec, record, STREAMS if streams_output else ())
        self.records[run] = record
        return run

    def on_timer(self, name: str) -> None:
        rng = self.rng
        if name != NEXT:
            super().on_timer(name)
        elif self._count is None or len(self.records) >= self._count:
            self.post(Close(kill=False))
        elif rng.random() < GANG_SHARE:
            self.submit_gang(rng.choice(COMMANDS), rng.choice(COMMANDS), cpus=0.5)
            self.set_timer(NEXT, rng.uniform(0, 2))
        else:
            fields = {"cpus": rng.choice((0.5, 1)), "retries": rng.choice((0, 0, 0, 2))}
            self.submit(*rng.choice(COMMANDS), streams_output=rng.random() < 0.5, **fields)
            if rng.random() < 0.3:
                run = rng.choice(list(self.records))
                self.post(Kill(run) if rng.random() < 0.5 else Signal(run, SIGCONT, lambda _delivered: None))
            self.set_timer(NEXT, rng.uniform(0, 2))


class OfferHolder(Framework):
    """A sample framework that declines its first offers at once, and all later offers after a delay. It stops after
    HOLDING_S.
    """

    failover_timeout_s = 600

    def __init__(self, answer_after_s: float, prompt_answers: int) -> None:
        self._answer_after_s = answer_after_s
        self._prompt_answers = prompt_answers
        self._held: dict[str, Offer] = {}

    def on_start(self) -> None:
        self.set_timer("stop", HOLDING_S)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self._held[offer.offer_id] = offer
            self.set_timer(offer.offer_id, 0 if self._prompt_answers > 0 else self._answer_after_s)
            self._prompt_answers -= 1

    def on_timer(self, name: str) -> None:
        if name == "stop":
            self.stop()
        else:
            self.decline(self._held.pop(name))


class Reserver(Framework):
    """A sample framework that makes random reservations and volumes from `offers` offers, and then stops. It leaves its
    reservations and volumes behind, and kills its tasks.
    """

    failover_timeout_s = 600

    def __init__(self, roles: Sequence[str], offers: int) -> None:
        self.roles = roles
        self.left = offers

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            self.left -= 1
            free = offer.resources
            shared = offer.shared_volumes
            steps: list[Launch | ResourceOperation] = []
            for _ in range(self.rng.randrange(1, 5)):
                name = f"{self.rng.getrandbits(48):012x}"
                if self.rng.random() < 0.3 and (share := free.take(TASK)):
                    own = share + self._any(free.volumes())
                    task = command_task(name, ["sleep", "2"], own, mounts=map(mount_of, self._any(shared)))
                    steps.append(Launch((task,)))
                    free -= own
                elif (operation := self._operation(offer.role, free, shared)).error() is None:
                    steps.append(replace(operation, operation_id=self.rng.choice(("", name))))
                    results = Resources(tuple(entry for entry in operation.result if not entry.is_shared))
                    free = free.without(operation.consumed) + results
            self.accept(offer, operations=steps, refuse_s=0.5)
        if self.left <= 0:
            self.stop()

    def _any(self, resources: Resources) -> Resources:
        return Resources((self.rng.choice(resources.entries),)) if resources else resources

    def _operation(self, role: str, free: Resources, shared: Resources) -> ResourceOperation:
        """An operation, which may be invalid."""
        reserved = free.reserved() - free.volumes()
        disk = self._any(Resources(tuple(entry for entry in reserved if entry.name == "disk")))
        choice = self.rng.randrange(7)
        if choice < 2 and disk:
            volume_id = f"v{self.rng.randrange(3)}"
            return operations.create_volume(disk, volume_id, volume_id, shared=self.rng.random() < 0.2)
        if choice == 2:
            return operations.destroy_volume(self._any(free.volumes() + shared))
        if choice == 3:
            return operations.resize_volume(self._any(free.volumes()), self.rng.randrange(1, 32))
        if choice == 4:
            return operations.unreserve(self._any(reserved))
        has_enough = free.unreserved().scalar("disk") < 2 * MAX_RESERVED_MILLI
        return operations.reserve(self._any(reserved) if choice == 5 or has_enough else PIECE, role)


def has_failed(state: TaskState) -> bool:
    """Whether a task in this state must be run again."""
    return state in TERMINAL or state is TaskState.UNKNOWN


class Worker(Executor):
    """A sample executor that runs a task until it gets the message `end`, and stops itself when it has no task left."""

    def on_launch(self, task: Task) -> None:
        self.update(task.task_id, TaskState.RUNNING)

    def on_message(self, data: bytes) -> None:
        for task_id in [task_id for task_id in self.tasks if not task_id.startswith("endless-")]:
            self.update(task_id, TaskState.FINISHED, data=data)
        self.message(b"ended")
        if self.data == b"quits" and not self.tasks:
            self.stop()


def worker(executor_id: str, quits: bool = False) -> ExecutorInfo:
    data = b"quits" if quits else b""
    return ExecutorInfo(ExecutorId(executor_id), Command(("worker",)), HALF_CPU, 2_000, data)


class SampleFramework(BuiltInFramework):
    """A sample framework that performs each operation of the framework API, retries until the operation succeeds, and
    then stops. After a restart it starts over and kills the tasks of the previous process.
    """

    failover_timeout_s = 600
    NUDGE_S = 2.0
    TASKS = ("sleeper", "quick", "a0", "a1", "endless-b")

    def __init__(self, instructed: bool = False) -> None:
        #: tasks to launch, by name
        self.waiting: dict[str, Task] = {}
        #: name -> the id of its newest task
        self.newest: dict[str, str] = {}
        self.ended: dict[str, TaskState] = {}
        self.replies: set[ExecutorId] = set()
        self.output = b""
        self.held: list[Offer] = []
        self.rests = False
        self.registered = False
        self.silent_until_s = 0.0
        self.offered_after_silence = False
        self.instructed = instructed
        """False while the framework waits for an instruction."""

    def _want(self, name: str) -> None:
        task_id = self.newest[name] = f"{name}.{self.rng.getrandbits(32):08x}"
        if name == "sleeper":
            self.waiting[name] = command_task(task_id, ["sleep", "100000"], ONE_CPU)
        elif name == "quick":
            self.waiting[name] = command_task(task_id, ["echo", "hello"], ONE_CPU)
        else:
            executor = worker("a", quits=True) if name.startswith("a") else worker("b")
            self.waiting[name] = executor_task(task_id, executor, HALF_CPU)

    def missing(self) -> list[str]:
        """What is left to do."""
        left = [name for name in self.TASKS if name not in self.ended]
        left += [] if self.output else ["output"]
        left += [] if self.offered_after_silence else ["offers after silence"]
        left += [] if self.instructed else ["instruction"]
        return left

    # -- callbacks --------------------------------------------------------------------------------------------------

    def on_start(self) -> None:
        for name in self.TASKS:
            self._want(name)

    def on_registered(self, framework_id: FrameworkId) -> None:
        self.request_demand([] if self.registered else [Demand(Role("*"), ONE_CPU, 3)])
        self.registered = True
        self.reconcile(None)
        self.set_timer("nudge", self.NUDGE_S)

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            if self.rests and self.now_s > self.silent_until_s:
                self.offered_after_silence = True
            tasks = []
            free = offer.resources
            for name, task in list(self.waiting.items()):
                whole = task.resources + (task.executor.resources if task.executor is not None else Resources())
                if free.contains(whole):
                    free -= whole
                    tasks.append(task)
                    del self.waiting[name]
            if tasks:
                self.accept(offer, tasks, refuse_s=1)
            elif not self.held:
                self.held.append(offer)
            else:
                self.decline(offer, refuse_s=1)

    def on_rescinded(self, offer_ids: Sequence[OfferId]) -> None:
        self.held = [offer for offer in self.held if offer.offer_id not in offer_ids]

    def on_update(self, status: Status) -> None:
        name = status.task_id.partition(".")[0]
        state = status.state
        if status.task_id != self.newest[name]:
            if must_be_killed(state):
                self.kill(status.task_id, status.agent_id)
        elif state is TaskState.RUNNING and name in ("sleeper", "endless-b"):
            self.kill(status.task_id, status.agent_id)
        elif state is (TaskState.KILLED if name in ("sleeper", "endless-b") else TaskState.FINISHED):
            self.ended[name] = state
            if name == "quick" and not self.output:
                self.read_file(status, "stdout")
        elif (has_failed(state) or state is TaskState.UNREACHABLE) and name not in self.ended:
            self._want(name)
            self.request_demand([])  # the demand was met; now any offer is fine

    def on_message(self, agent_id: AgentId, executor_id: ExecutorId, data: bytes) -> None:
        self.replies.add(executor_id)

    def on_file(self, file: FileData) -> None:
        self.output = file.data or b"(lost)"

    def on_instruction(self, instruction: Instruction) -> None:
        self.instructed = True
        self.answer(instruction, data=b"done")

    def on_timer(self, name: str) -> None:
        for task_id, known in self.tasks.items():
            if known.state is TaskState.RUNNING and task_id.startswith("a"):
                self.message(known.agent_id, "a", b"end", direct=self.now_s % 2 < 1)
        if not self.rests and self.now_s % 100 > 12:
            self.rests = True
            self.silent_until_s = self.now_s + 4
            self.suppress()
            self.set_timer("wake", 4)
        if name == "wake":
            self.request_demand([])
            self.revive()
        for offer in [offer for offer in self.held if self.now_s % 100 > 60]:
            self.decline(offer)
        if not self.missing():
            self.stop()
        else:
            self.set_timer("nudge", self.NUDGE_S)
