"""The protocol of the simulated users that a workload starts for Slurm's commands, cron jobs, calls and Mesos' API."""

from collections.abc import Iterator
from typing import Protocol

from mesos_actor.simulation.world.world import InvariantViolation, World


class InterfaceUser(Protocol):
    """A simulated user of one of the cluster's interfaces, who acts autonomously once created. When the faults have
    ended, the user brings its work to an end.
    """

    def unfinished(self) -> Iterator[str]:
        """Yield the names of what the user still waits for. This is called after every event, so it must be cheap."""
        ...


def fail_later(world: World, name: str, text: str) -> None:
    """Raise InvariantViolation after the current event. Inside the event, the error would count as an actor's own."""

    def fail(_world: object, _event: object) -> None:
        raise InvariantViolation(f"{name}: {text}")

    world.invariants.append(fail)
