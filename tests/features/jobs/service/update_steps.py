"""Applies a new version to a service's state."""

from typing import Any

from mesos_actor.features.jobs.service.state import ServiceState
from mesos_actor.protocol.task_state import TaskState
from tests.features.jobs.service.service_states import S, note, offer, running, spec

BETTER = {"env": {"V": "2"}}
"""What makes another version of `spec()`."""


class Clock:
    """A service and its time; everything that is launched is told to the agent at once."""

    def __init__(self, service: ServiceState) -> None:
        self.service = service
        self.now = 10 * S
        self.killed: list[str] = []
        self.launched: list[str] = []

    def step(self, seconds: float = 0, runs: bool = True) -> None:
        """Let time pass; end what is to end, launch what may be launched, and say that it runs, or has failed."""
        self.now += round(seconds * S)
        for task_id, _ in self.service.advance(self.now):
            self.killed.append(task_id)
            note(self.service, task_id, TaskState.KILLED, self.now)
        for task in self.service.place(offer(), self.now):
            self.launched.append(task.task_id)
            note(self.service, task.task_id, TaskState.RUNNING if runs else TaskState.FAILED, self.now)

    def versions(self) -> list[int]:
        return [instance.version for instance in self.service.slots() if instance.task_id]


def applied(order: str = "start-first", **fields: Any) -> Clock:
    """A service of three whose spec was just changed."""
    update = {"order": order, **fields.pop("update", {})}
    clock = Clock(running(update=update))
    clock.service.apply(spec(**{**BETTER, "update": update, **fields}))
    return clock


def run(clock: Clock, seconds: int, runs: bool = True) -> None:
    for _ in range(seconds):
        clock.step(1, runs)
