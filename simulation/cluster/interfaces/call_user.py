"""A simulated program that sends bursts of calls through `ClusterExecutor`'s scheduler, cancels some calls, and shuts
down.
"""

import random
from collections.abc import Iterator

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.features.calls.shell.framework import Closing
from mesos_actor.simulation.cluster.interfaces.call_workers import LARGE_RESULT_BYTES, RANDOM, SimSubmitter
from mesos_actor.simulation.cluster.stage import Stage
from mesos_actor.simulation.cluster.workload import MakeCalls

GAPS_US = (20_000, 300_000, 300_000, SECOND_US, 3 * SECOND_US, 8 * SECOND_US)
"""The choices for the pause between two bursts of calls."""
CRASH_DELAYS_US = (500, 5_000, 100_000)
"""The choices for the delay before a worker is crashed."""
LEAST_MEM_MIB = 32
"""The `least_mem_mib` of the program's submitter, with which calls get the default memory."""
SHUTDOWNS = (Closing(drop=False), Closing(drop=False), Closing(drop=True), Closing(drop=True, grace_s=1))
"""The choices for how the program shuts its executor down."""


class CallUser:
    """A simulated user of `ClusterExecutor`, which carries out the workload step `MakeCalls`. Its `submitter` checks
    each start and each result.
    """

    def __init__(self, sim: Stage, step: MakeCalls) -> None:
        self._world = sim.world
        self._step = step
        self._bursts_left = step.bursts
        self._rng = random.Random(f"calls {sim.world.seed} {step.at_us}")
        self.submitter = SimSubmitter(sim, self._rng, step.retries, step.is_near, LEAST_MEM_MIB)
        self.submitter.follows_partitions = True
        self._send_burst()

    def unfinished(self) -> Iterator[str]:
        submitter = self.submitter
        if submitter.host.gone or submitter.framework.left_for_s is not None:
            return  # a program that has terminated its workers waits for no master; its executor fails the futures
        if not submitter.framework.run_has_ended:
            yield f"the executor of {submitter.host.name}"
        yield from (f"call {number}" for number in submitter.unsettled())

    def _send_burst(self) -> None:
        rng = self._rng
        submitter = self.submitter
        if submitter.framework.run_has_ended:
            return
        if not self._bursts_left or self._world.plan.calm:
            submitter.loss = 0
            submitter.post(rng.choice(SHUTDOWNS))
            return

        self._bursts_left -= 1
        self._world.schedule.after(rng.choice(GAPS_US), self._send_burst)
        self._submit_some()
        if rng.random() < 0.15:
            submitter.terminate(rng.choice(submitter.unsettled()))
        elif rng.random() < 0.15:
            submitter.cancel(submitter.submitted - 1)

        if self._step.has_mishaps:
            submitter.loss = rng.choice((0, 0, 0, 0.1, 0.3, 1))
            if rng.random() < 0.25:
                self._world.schedule.after(rng.choice(CRASH_DELAYS_US), self._crash_a_worker)

    def _submit_some(self) -> None:
        rng = self._rng
        if self._step.keeps_values and rng.random() < 0.8:
            self._use_kept_values()
            return

        kind = rng.choice(("single", "single", "map", "map", "long", "large"))
        if kind == "single":
            self.submitter.submit(1, rng.choice((100, 200_000)))
        elif kind == "map":
            self.submitter.submit(rng.randint(5, 25), rng.choice((100, 3_000, 80_000)))
        elif kind == "long":
            self.submitter.submit(rng.randint(1, 4), rng.choice((1, 4, 20)) * SECOND_US, function=b"long")
        else:
            self.submitter.submit(1, result_bytes=LARGE_RESULT_BYTES)

    def _use_kept_values(self) -> None:
        rng = self._rng
        handles = self.submitter.handles
        for _ in range(rng.randint(1, 4)):
            inputs = rng.sample(list(handles), min(len(handles), rng.randint(0, 3)))
            took_us = rng.choice((100, 100, 200_000, 2 * SECOND_US))
            self.submitter.submit_with(inputs, rng.random() < 0.7, took_us, rng.choice((b"f", b"f", b"f", RANDOM)))
        for number in [number for number in handles if rng.random() < 0.15]:
            del handles[number]

    def _crash_a_worker(self) -> None:
        workers = [worker for worker in self.submitter.workers.values() if worker.host.up]
        if workers:
            self._rng.choice(workers).host.crash()
