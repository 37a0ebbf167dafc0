"""A simulated cluster with one program that makes calls."""

import random

from mesos_actor.simulation.cluster.interfaces.call_workers import SimSubmitter
from mesos_actor.testing import Plan, Run, cluster


class LaneWorld(SimSubmitter):
    """Each agent has capacity for one call."""

    def __init__(
        self, seed: int = 0, agents: int = 2, retries: int = 0, plan: Plan | None = None, near: bool = False
    ) -> None:
        self.sim = cluster(agents, seed, plan, "cpus:1;mem:1024", runs=lambda _launch: Run(duration_us=10**10))
        self.sent_bytes = 0
        super().__init__(self.sim, random.Random(seed), retries, near)

    def send(self, name: str, frame: bytes) -> None:
        self.sent_bytes += len(frame)
        super().send(name, frame)

    def finish(self, within_s: float = 60) -> None:
        """Invariant: every call is settled in the end."""
        self.sim.until(lambda: len(self.errors) == self.submitted, within_s)

    def lost(self) -> list[int]:
        return [number for number, error in self.errors.items() if error]
