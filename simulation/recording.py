"""Per-test settings for simulated clusters: the test's id, the seed and the replayed faults.

Set by the pytest plugin, and unused without it. A process runs one test at a time.
"""

from collections import deque
from collections.abc import Callable

import msgspec

from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.world.faults import AnyFault
from mesos_actor.simulation.world.plan import Plan

MAX_KEPT = 4
"""Number of a test's latest clusters that are kept for inspection after a failure."""
_LAUNCHED = (TaskState.STARTING, TaskState.RUNNING, TaskState.FINISHED, TaskState.FAILED)
"""The task states that show that a host has received the task. A scheduler may hear the other states also of a task
that no host has got.
"""


class Recording:
    """The simulation settings and clusters of one test."""

    def __init__(
        self, test: str, seed: int = 0, faults: tuple[AnyFault, ...] | None = None, work: tuple[object, ...] = ()
    ) -> None:
        """`faults` and `work` are plain data from the replay file; without one they are None and empty."""
        self.test = test
        self.seed = seed
        self.replays = faults is not None
        """Whether a replay file determines the seed, the faults and the workload."""
        self._faults = faults
        self._work = work
        self.sims: deque[SimCluster] = deque(maxlen=MAX_KEPT)
        """The clusters that the test has made, newest last."""
        self.work: tuple[AnyStep, ...] = ()
        """What `workloads()` drew last."""
        self.example_seeds: set[tuple[int, ...]] = set()
        """The seeds that our strategies have drawn for the present example of hypothesis."""
        self.last_call: Callable[[], object] | None = None
        """Under hypothesis: calls the test again with the arguments of its latest example."""
        self.tolerates_unfit_jobs = False
        """The pytest setting `sim_tolerates_unfit_jobs`."""
        self.machine = ""
        """The full name of the state machine's class, if one drives the clusters. Hypothesis repeats its steps."""
        self.draws_faults = False
        """Whether the test has used `fault_plans`."""
        self._has_met_fault = False
        self._has_scheduler = False
        self._has_launched = False

    def add(self, sim: SimCluster) -> None:
        """Keep a new cluster, and perhaps forget the oldest one."""
        self._sum_up()
        self.sims.append(sim)

    def blind_spots(self) -> list[str]:
        """Return a sentence for each reason why a search for faults has tested nothing, in all its examples."""
        self._sum_up()
        sentences = []
        if self.draws_faults and not self._has_met_fault:
            sentences.append("No example met a fault. Give the plan to `cluster`, and let time pass before `calm`.")
        if self.draws_faults and self._has_scheduler and not self._has_launched:
            sentences.append("In no example did your scheduler launch a task. Check that its tasks are valid and fit.")
        return sentences

    def _sum_up(self) -> None:
        for sim in self.sims if self.draws_faults else ():
            schedulers = sim.own_frameworks
            states = (status.state for scheduler in schedulers for status in scheduler.statuses)
            self._has_met_fault |= bool(sim.world.plan.met)
            self._has_scheduler |= bool(schedulers)
            self._has_launched |= any(state in _LAUNCHED for state in states)

    def plan(self) -> Plan | None:
        """The faults of the file that is replayed."""
        if self._faults is None:
            return None
        plan = Plan.of(self._faults)
        plan.must_strike = False  # without one fault, the host of another may never start
        return plan

    def replayed_work(self) -> tuple[AnyStep, ...] | None:
        """The workload of the file that is replayed."""
        return msgspec.convert(self._work, tuple[AnyStep, ...]) if self.replays else None


current: Recording | None = None
"""The recording of the running test."""
