"""Test harnesses that run one framework or one executor with its real driver, without a cluster."""

import traceback
from collections.abc import Callable
from itertools import count
from typing import Any

from mesos_actor.actors.callbacks import POSTED_TIMER, QuietHost
from mesos_actor.actors.executor import Executor, ExecutorActor
from mesos_actor.actors.executor_class import simulate_executors
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.protocol.ids import (
    Address,
    AgentId,
    ClusterId,
    ContainerId,
    ExecutorId,
    FrameworkId,
    OfferId,
    TaskId,
    Term,
)
from mesos_actor.protocol.messages.base import Message, Record
from mesos_actor.protocol.messages.executors import (
    ExecutorAcknowledged,
    ExecutorRegistered,
    ExecutorUpdate,
    KillExecutorTask,
    LaunchTasks,
)
from mesos_actor.protocol.messages.scheduler import Accept, AcceptGang, Offers, Subscribed, Update
from mesos_actor.protocol.messages.values import Command, ExecutorInfo, FrameworkInfo, Offer, Status, Task
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.task_state import Source, TaskState
from mesos_actor.simulation.harness.base import AGENT, MASTER, Harness

FRAMEWORK_ID = FrameworkId("framework0")
"""The id that the harness gives the framework."""
HEARTBEAT_MS = 100 * 365 * 86_400_000
"""The heartbeat interval that the harness announces. It is so long that the driver never gives up the master, for whom
the test sends no heartbeats.
"""


class _HarnessHost(QuietHost):
    def __init__(self, harness: Harness[Any]) -> None:
        self._harness = harness

    def wake(self) -> None:
        self._harness.timers[POSTED_TIMER] = 0

    def start_thread(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception:  # noqa: BLE001 - as in a real thread, it fails only its task
            traceback.print_exc()


class FrameworkHarness(Harness[FrameworkActor]):
    """A test harness for one framework, which has started and is registered. The test plays the master
    `tcp://master:5050/master`.

    Example:
        harness = FrameworkHarness(Render(frames=3))
        first, second = harness.offer("cpus:1;mem:512")
        harness.update(first.task_id, TaskState.FINISHED)

    Args:
        framework: Your scheduler object.
        stored: As for `Harness`.
        seed: Determines the scheduler's `rng`.
    """

    def __init__(self, framework: Framework, stored: dict[str, Record] | None = None, seed: int = 0) -> None:
        simulate_executors(framework, lambda _kind, info: info)
        driver = FrameworkActor(framework, [MASTER], _HarnessHost(self))
        super().__init__(driver, "peer:framework0/framework", stored, seed)
        self.launched: list[Task] = []
        """The tasks that the scheduler has launched, in order."""
        self._numbers = count(1)
        self._start()
        self.tell(MASTER, Subscribed(FRAMEWORK_ID, ClusterId("cluster"), Term(1), heartbeat_ms=HEARTBEAT_MS))

    def offer(self, resources: str | Resources, hostname: str = "agent0", **fields: Any) -> list[Task]:
        """Make an offer, and return the tasks that the scheduler launches at once. Nobody checks that these fit.

        Args:
            resources: What is offered, such as `cpus:4;mem:1024`, with memory in MiB.
            hostname: The host, which is also its agent's id.
            **fields: Other fields of `Offer`. The `role` is by default the scheduler's first.
        """
        if isinstance(resources, str):
            resources = Resources.parse(resources)
        fields.setdefault("role", self.actor.subscription.info.roles[0])
        offer_id = OfferId(f"offer{next(self._numbers)}")
        offer = Offer(offer_id, AgentId(hostname), hostname, resources=resources, **fields)

        before = len(self.launched)
        self.tell(MASTER, Offers((offer,)))
        self.wait(0)
        return self.launched[before:]

    def update(self, task_id: str, state: TaskState, **fields: Any) -> None:
        """Send the scheduler a task's new state.

        Args:
            task_id: The id that the scheduler has given the task.
            state: The new state.
            **fields: Other fields of `Status`, such as `data` or `reason`.
        """
        known = self.actor.author.tasks.get(TaskId(task_id))
        fields.setdefault("agent_id", known.agent_id if known else "agent0")
        fields.setdefault("source", Source.AGENT)
        fields.setdefault("update_id", f"{task_id}:{next(self._numbers)}")
        self.tell(MASTER, Update(FRAMEWORK_ID, Status(TaskId(task_id), state, **fields)))
        self.wait(0)

    def _route(self, receiver: Address, message: Message) -> None:
        super()._route(receiver, message)
        for accept in message.accepts if isinstance(message, AcceptGang) else [message]:
            if isinstance(accept, Accept):
                self.launched += [task for launch in accept.operations for task in launch.tasks]


class ExecutorHarness(Harness[ExecutorActor]):
    """A test harness for one executor, which has started and is registered. The test plays the agent
    `tcp://agent0:5051/agent`.

    Example:
        harness = ExecutorHarness(Worker())
        harness.launch("t", b"some words")
        assert harness.updates[-1].state is TaskState.FINISHED

    Args:
        executor: Your executor object.
        data: What the executor gets as `self.data`.
        seed: Determines the executor's `rng`.
    """

    def __init__(self, executor: Executor, data: bytes = b"", seed: int = 0) -> None:
        name = type(executor).__name__
        self._info = ExecutorInfo(ExecutorId(name), Command((name,)), data=data)
        driver = ExecutorActor(
            executor, AGENT, FRAMEWORK_ID, self._info.executor_id, ContainerId(name), _HarnessHost(self)
        )
        super().__init__(driver, "peer:executor0/executor", seed=seed)
        self.updates: list[Status] = []
        """The executor's updates, in order. The harness acknowledges each."""
        self._start()
        self.tell(AGENT, ExecutorRegistered(AgentId("agent0"), self._info, FrameworkInfo(FRAMEWORK_ID)))

    def launch(self, task_id: str, data: bytes = b"", resources: str = "cpus:1;mem:128") -> None:
        """Give the executor a task. Its `run_task` runs to the end during this call, in real time.

        Args:
            task_id: The task's id.
            data: What the executor gets as `task.data`.
            resources: The task's resources, with memory in MiB.
        """
        task = Task(TaskId(task_id), Resources.parse(resources), executor=self._info, data=data)
        self.tell(AGENT, LaunchTasks((task,)))

    def kill(self, task_id: str, grace_s: float = 3) -> None:
        """Ask the executor to end a task.

        Args:
            task_id: The task's id.
            grace_s: The seconds that the task has for that.
        """
        self.tell(AGENT, KillExecutorTask(TaskId(task_id), round(grace_s * 1_000)))

    def _route(self, receiver: Address, message: Message) -> None:
        super()._route(receiver, message)
        if isinstance(message, ExecutorUpdate):
            self.updates.append(message.status)
            self.tell(AGENT, ExecutorAcknowledged(message.status.task_id, message.status.update_id))
