"""Simulated processes of frameworks."""

from collections.abc import Callable, Sequence
from typing import Any

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.actors.callback_names import provide
from mesos_actor.actors.executor_class import simulate_executors
from mesos_actor.actors.framework import Framework
from mesos_actor.actors.framework_parts.driver import FrameworkActor
from mesos_actor.protocol.ids import Address, FrameworkId
from mesos_actor.protocol.messages.values import Status
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.agents import SimExecutors
from mesos_actor.simulation.cluster.task_threads import SimCallbackHost
from mesos_actor.simulation.world.callbacks import Callback
from mesos_actor.simulation.world.world import NotReached, World

DELIVERY_BOUND_S = 600
"""The most virtual time that `deliver` waits for a framework to handle a value."""
RECORDED = (
    "on_start",
    "on_registered",
    "on_disconnected",
    "on_update",
    "on_rescinded",
    "on_inverse_offers",
    "on_operation",
    "on_agent_lost",
    "on_executor_lost",
    "on_error",
)
"""The callbacks of a framework whose calls are logged."""


class SimFramework[F_co: Framework = Any]:
    """A framework on its own simulated host. Each process creates a new framework instance; `framework` is
    the latest.
    """

    def __init__(
        self,
        world: World,
        masters: Sequence[Address],
        make: Callable[[], F_co],
        name: str,
        principal: str,
        executors: SimExecutors,
    ) -> None:
        self.name = name
        self._world = world
        self._masters = masters
        self.statuses: list[Status] = []
        """Every status that `on_update` was called with, in all of its processes."""
        self._callbacks = world.callbacks
        world.callbacks.listeners.append(self._note_status)
        self._make = make
        self._executors = executors
        self._framework: F_co | None = None
        self._driver: FrameworkActor | None = None
        self.host = world.add_host(name, principal=principal)
        self.host.when_down = self._down
        self.host.spawn("framework", self._begin, durable=True, restart="temporary")

    @property
    def framework(self) -> F_co:
        """The latest framework instance."""
        assert self._framework is not None
        return self._framework

    def is_running(self, framework: Framework) -> bool:
        """Whether `framework` is the latest instance."""
        return self._framework is framework

    @property
    def driver(self) -> FrameworkActor:
        """The driver of `framework`."""
        assert self._driver is not None
        return self._driver

    @property
    def framework_id(self) -> FrameworkId:
        """The id assigned by the master; empty before its first registration."""
        return FrameworkId("") if self._framework is None else self._framework.framework_id

    @property
    def up(self) -> bool:
        """Whether its process is running."""
        return self.host.up

    @property
    def ended(self) -> bool:
        """Whether it has stopped by itself, or failed."""
        return self._driver is not None and self._driver.ended and not self.host.told_to_stop

    @property
    def failure(self) -> Exception | None:
        """The error that ended the framework, if any."""
        return self._driver.failure if self._driver is not None else None

    def states(self, task_id: str) -> list[TaskState]:
        """Return the states of one task that `on_update` received, without consecutive duplicates.

        Args:
            task_id: The id that the framework has given the task.
        """
        found: list[TaskState] = []
        for status in self.statuses:
            if status.task_id == task_id and found[-1:] != [status.state]:
                found.append(status.state)
        return found

    def crash(self, keep_unsynced: int = 0) -> None:
        """Kill the process with SIGKILL. Its tasks survive for its failover timeout.

        Args:
            keep_unsynced: How many batches of writes survive although they were not synced.
        """
        self.host.crash(keep_unsynced=keep_unsynced)

    def start(self) -> None:
        """Start a new process with the same state directory, if none runs."""
        self.host.start()

    def stop(self) -> None:
        """Send SIGTERM. The framework announces that it disconnects, and is expected to return."""
        self.host.stop()

    def deliver(self, value: object) -> None:
        """Post a value, and run until `on_posted` has returned and what the framework has persisted is on disk.

        Like a client that retries, this posts the value again if the process dies first. A process that is down is
        started.

        Args:
            value: Any object for which a second `on_posted` does no harm.

        Raises:
            LocalError: The framework has stopped by itself, or has crashed and cannot restart.
            NotReached: The value was not handled within ten virtual minutes.
        """
        end_us = self._world.elapsed_us + DELIVERY_BOUND_S * SECOND_US
        while self._world.elapsed_us < end_us:
            if not self.ended:
                self.start()
            if (self.ended or self._is_serving) and self._try_to_deliver(value):
                return
            self._world.run(SECOND_US)
        raise NotReached(f"{self.name} has not handled {value!r} within {DELIVERY_BOUND_S} s; is its host gone?")

    @property
    def _is_serving(self) -> bool:
        return self.up and not self.driver.ended

    def _try_to_deliver(self, value: object) -> bool:
        framework = self.framework
        disk = self.host.disk
        framework.post(value)

        def is_lost() -> bool:
            return not self.ended and not (self._is_serving and self.is_running(framework))

        def is_stored() -> bool:
            waiting = framework._posted_values  # noqa: SLF001 # pyright: ignore[reportPrivateUsage]
            return not waiting and disk.synced >= disk.written

        self._world.until(lambda: is_lost() or is_stored(), DELIVERY_BOUND_S * SECOND_US)
        return not is_lost()

    def _begin(self) -> FrameworkActor:
        framework = self._make()
        self._framework = framework
        simulate_executors(framework, self._executors.add_class)
        self._callbacks.watch(self.name, framework, RECORDED)
        self._driver = FrameworkActor(framework, self._masters, SimCallbackHost(self.host, "framework"))
        return self._driver

    def _down(self, kind: str) -> None:
        self.host.retired = kind == "exit" and not self.host.told_to_stop
        if self._framework is not None and self.host.restartable:
            provide(self._framework, run_has_ended=True)  # the next process has another object, so `post` must raise

    def _note_status(self, callback: Callback) -> None:
        if callback.host == self.name and callback.name == "on_update":
            self.statuses.extend(callback.arguments)
