"""The CPU time that a service's scheduler takes for each step of an update, with 100 and with 1,000 copies.

The cluster is simulated. Counted are the scheduler's callbacks, and for each step one report of its progress and one
answer to `service apply --wait`.
"""

from __future__ import annotations

import argparse
import gc
import json
import statistics
from collections.abc import Callable
from time import process_time  # bound now, as the simulator forbids clocks; the readings do not affect the run
from typing import Any

from mesos_actor.features.jobs.hosting.hosted import progress_of
from mesos_actor.features.jobs.service.scheduler import Service
from mesos_actor.features.jobs.specs.jobs import service_spec
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.testing import cluster


class Timed(Service):
    """Adds up the CPU time of its callbacks."""

    cpu_s = 0.0

    def timed(self, call: Callable[..., object], *arguments: Any) -> None:
        start_s = process_time()
        call(*arguments)
        self.cpu_s += process_time() - start_s

    def on_offers(self, offers: Any) -> None:
        self.timed(super().on_offers, offers)

    def on_update(self, status: Any) -> None:
        self.timed(super().on_update, status)

    def on_timer(self, name: str) -> None:
        self.timed(super().on_timer, name)


def step_cpu_s(copies: int, steps: int) -> float:
    """The median CPU time for replacing one copy."""
    sim = cluster(agents=10, resources="cpus:200;mem:65536", invariants=False)
    spec = {"name": "web", "command": ["sleep", "1000000"], "instances": copies, "cpus": 1, "mem": 1}
    service = sim.spawn(Timed(service_spec(spec)))
    sim.run(15)
    order = json.dumps({"do": "apply", "spec": spec | {"mem": 2}}).encode()
    sim.clients.ask(lambda operation_id: Instruct(operation_id, service.framework_id, order))
    sim.until(lambda: service.state.version == 1)
    gc.freeze()
    times_s = []
    for step in range(1, steps + 1):
        service.cpu_s = 0.0
        sim.until(lambda: len(service.state.behind) <= copies - step)  # noqa: B023
        service.timed(progress_of, service, sim.world.now_us)
        service.timed(service.show, sim.world.now_us, True)
        times_s.append(service.cpu_s)
    return statistics.median(times_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--steps", type=int, default=60, help="steps to measure, at most 100")
    steps = parser.parse_args().steps
    few_s, many_s = step_cpu_s(100, steps), step_cpu_s(1_000, steps)
    print(f"100 copies: {few_s * 1e3:.2f} ms; 1,000 copies: {many_s * 1e3:.2f} ms; ratio: {many_s / few_s:.2f}")


if __name__ == "__main__":
    main()
