"""An executor that a framework hands over as a class: the part that is the same on real hosts and in the simulator.

1. The author makes the executor an attribute of the framework.
2. Before the run, a real process sends the code (features/calls/shell/python_executor.py), and the simulator only
   remembers the class. Either way the result is an `ExecutorInfo`, whose id changes with the code.
3. The framework subscribes with a label that names those ids. The leader ends the idle executors that the label no
   longer names (features/workers/outdated_executors.py).
"""

import copy
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.callback_names import check_callbacks
from mesos_actor.actors.executor import Executor
from mesos_actor.actors.framework import Framework, executor_task, info_of, milliseconds_of
from mesos_actor.protocol.errors import InvalidInput, LocalError
from mesos_actor.protocol.ids import ExecutorId, Role
from mesos_actor.protocol.messages.jobs import EXECUTORS_LABEL
from mesos_actor.protocol.messages.values import DEFAULT_KILL_GRACE_MS, Command, Demand, ExecutorInfo, Offer, Task
from mesos_actor.protocol.messages.values.commands import WORKDIR_SCHEME
from mesos_actor.protocol.resources.bundle import Resources
from mesos_actor.protocol.validation.workdirs import WORKDIRS_LABEL


class _Binding(NamedTuple):
    """The state of an executor class that holds for only one run of a framework."""

    info: ExecutorInfo
    role: Role


class ExecutorClass(ABC):
    """An executor that a framework supplies as a Python class; the base of `PythonExecutor`."""

    def __init__(self, kind: type[Executor], resources: Resources, data: bytes, surroundings: Command) -> None:
        if not (isinstance(kind, type) and issubclass(kind, Executor)):
            raise InvalidInput(f"kind: {kind!r} is no subclass of mesos_actor.Executor; give the class, not an object")
        check_callbacks(kind, Executor)
        self._kind = kind
        name = ExecutorId(kind.__name__)
        self._pattern = ExecutorInfo(name, surroundings, resources, data=data, source=EXECUTORS_LABEL)
        self._binding: _Binding | None = None

    @property
    def executor_id(self) -> ExecutorId:
        """The id for `Framework.message`, which changes with the code. Raises LocalError outside a run."""
        return self._bound().info.executor_id

    def room_in(self, offer: Offer) -> Resources:
        """Return what `offer` has for tasks. Unless the executor runs on that host, its own resources are set aside."""
        if self.executor_id in offer.executor_ids:
            return offer.resources
        if offer.resources.contains(self._pattern.resources):
            return offer.resources - self._pattern.resources
        return Resources()

    def task(
        self,
        task_id: str,
        resources: Resources,
        data: bytes = b"",
        *,
        time_limit: float | str = 0,
        kill_grace: float | str = DEFAULT_KILL_GRACE_MS / 1_000,
    ) -> Task:
        """Return a task for `Framework.accept`. The first task on a host starts the executor there.

        Args:
            task_id: An id that none of the framework's live tasks has.
            resources: The task's part of an offer, from `room_in(offer).take`.
            data: What the executor gets as `task.data`.
            time_limit: As for `command_task`.
            kill_grace: How long a killed task has to end, in seconds or with a unit.

        Raises:
            InvalidInput: A time is invalid.
            LocalError: The executor is no attribute of a running framework.
        """
        return replace(
            executor_task(task_id, self._bound().info, resources, data),
            max_completion_ms=milliseconds_of("time_limit", time_limit),
            kill_grace_ms=milliseconds_of("kill_grace", kill_grace),
        )

    def demands(
        self, each: Resources, count: int, *, time_limit: float | str = 0, constraints: Iterable[str] = ()
    ) -> list[Demand]:
        """Return what to give `Framework.request_demand` for waiting tasks, in the framework's first role.

        Args:
            each: The resources of one task, without the executor's.
            count: How many tasks wait.
            time_limit: The time limit that the tasks will have, which lets them use gaps in the queue's plan.
            constraints: What a host must meet, as in a job file.
        """
        role = self._bound().role
        if not count:
            return []

        limit_ms = milliseconds_of("time_limit", time_limit)
        alone = Demand(role, each, count, constraints=tuple(constraints), time_limit_ms=limit_ms)
        # Capacity is gathered for a task with a new executor. The spare demand also brings the smaller offers that are
        # enough where the executor runs.
        return [replace(alone, shape=each + self._pattern.resources), replace(alone, spare=count)]

    def _bound(self) -> _Binding:
        if self._binding is None:
            name = self._kind.__name__
            raise LocalError(
                f"the code of {name} was not sent; write `worker = PythonExecutor({name})` in your framework's class, "
                "and use `self.worker` in the callbacks"
            )
        return self._binding

    @abstractmethod
    def _send(self, cluster: Any, role: str) -> ExecutorInfo:
        """Send the code through a `Connection`, which this layer cannot name. Return how an agent starts the code."""


def executors_of(framework: Framework) -> dict[str, ExecutorClass]:
    """Return the executors among the framework's attributes, by name."""
    attributes: dict[str, object] = {}
    for owner in (*reversed(type(framework).__mro__), framework):
        attributes.update(vars(owner))
    return {name: value for name, value in attributes.items() if isinstance(value, ExecutorClass)}


def send_executors(framework: Framework, cluster: Any) -> None:
    """Prepare the framework for a run on a real cluster. Blocks. Raises InvalidInput, Unavailable."""
    _bind_executors(framework, lambda executor: executor._send(cluster, framework.roles[0]))


def simulate_executors(framework: Framework, add: Callable[[type[Executor], ExecutorInfo], ExecutorInfo]) -> None:
    """Prepare the framework for a run in which `add` gives each executor its id and command."""
    _bind_executors(framework, lambda executor: add(executor._kind, executor._pattern))


def _bind_executors(framework: Framework, describe: Callable[[ExecutorClass], ExecutorInfo]) -> None:
    infos = []
    for name, executor in executors_of(framework).items():
        bound = copy.copy(executor)  # other instances of the framework's class may run for other teams or clusters
        role = info_of(framework).roles[0]
        bound._binding = _Binding(describe(executor), role)
        setattr(framework, name, bound)
        infos.append(bound._binding.info)
    if not infos:
        return

    labels = {EXECUTORS_LABEL: "\n".join(info.executor_id for info in infos)}
    # The masters keep the modules for as long as a label names them.
    workdirs = {uri.path.removeprefix(WORKDIR_SCHEME) for info in infos for uri in info.command.uris if uri.is_workdir}
    if workdirs:
        labels[WORKDIRS_LABEL] = "\n".join(sorted(workdirs))
    framework._executor_labels = labels
