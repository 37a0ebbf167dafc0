"""Hypothesis strategies for faults and workloads, and a state machine that drives a simulated cluster.

Faults are drawn as a list, and the empty list means no faults, so a failing run shrinks to the few that matter. Under
`pytest --sim-replay FILE` both strategies return only the file's values.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from ...actors.actor import SECOND_US
from .. import recording
from ..build import cluster
from ..cluster.cluster import SimCluster
from ..cluster.frameworks import SimFramework
from ..cluster.workload import AddAgent, AnyStep, DoChores, KillTask, Serve, Submit, Transfer, Weigh
from ..world import faults
from ..world.faults import AnyFault, place_of
from ..world.plan import Plan
from .trial import CALM_BOUND_S, Shape

MS = 1_000
MAX_NTH = 60
"""The highest number of a message or sync that a drawn fault strikes."""
SIM_SETTINGS = settings(
    deadline=None, report_multiple_bugs=False, phases=[phase for phase in Phase if phase is not Phase.explain]
)
"""Hypothesis settings for simulations: no deadline, and no explain phase, which costs more runs than the search."""

KINDS = (
    *("drop", "duplicate", "delay", "reorder", "sync", "launch"),
    *("cut", "isolate", "stall", "break", "crash", "stop", "pause", "full", "clock", "copy", "stuck"),
)


def _fault(hosts: Sequence[str], kinds: Sequence[str], within_s: float) -> st.SearchStrategy[AnyFault]:
    """Draw one fault for these hosts. Timed faults prefer small, round times."""
    host = st.sampled_from(list(hosts))
    nth = st.integers(0, MAX_NTH)
    machine = st.sampled_from([name for name in hosts if name.startswith("agent")] or list(hosts))
    late = st.sampled_from([10 * MS, 200 * MS, 2 * SECOND_US])
    at = st.integers(0, round(within_s * 10)).map(lambda tenths: tenths * 100 * MS)
    lasts = st.sampled_from([300 * MS, 1 * SECOND_US, 4 * SECOND_US, 15 * SECOND_US])
    pair = st.tuples(host, host).filter(lambda two: two[0] != two[1])

    def between(kind: Callable[..., AnyFault], *fields: st.SearchStrategy[object]) -> st.SearchStrategy[AnyFault]:
        return st.builds(lambda two, rest: kind(*two, *rest), pair, st.tuples(*fields))

    how: dict[str, st.SearchStrategy[AnyFault]] = {
        "drop": between(faults.Drop, nth),
        "duplicate": between(faults.Duplicate, nth),
        "delay": between(faults.Delay, nth, late),
        "reorder": between(faults.Reorder, nth, late),
        "sync": st.one_of(
            st.builds(faults.DieAtSync, host, nth),
            st.builds(faults.SlowSync, host, nth, late),
            st.builds(faults.FailSync, host, nth),
        ),
        "launch": st.builds(faults.Launch, machine, st.integers(0, 10), st.sampled_from(faults.LAUNCH_FATES)),
        "cut": between(faults.Cut, at, lasts, st.booleans()),
        "isolate": st.builds(faults.Isolate, host, at, lasts, st.booleans()),
        "stall": between(faults.Stall, at, lasts),
        "break": between(faults.Break, at),
        "crash": st.builds(faults.Crash, host, at, lasts, st.booleans()),
        "stop": st.builds(faults.Stop, host, at, lasts),
        "pause": st.builds(faults.Pause, host, at, lasts),
        "full": st.builds(faults.FullDisk, host, at, lasts),
        "clock": st.builds(faults.Clock, host, at, st.sampled_from([-(10**9), 10**9])),
        "copy": st.builds(faults.Copy, machine, at),
        "stuck": st.builds(faults.Stuck, machine, at, lasts),
    }
    return st.one_of([how[kind] for kind in kinds])


@st.composite
def fault_plans(
    draw: st.DrawFn,
    *,
    masters: int = 3,
    agents: int = 3,
    frameworks: int = 1,
    kinds: Sequence[str] = KINDS,
    max_faults: int = 12,
    within_s: float = 30.0,
) -> Plan:
    """A hypothesis strategy of plans for a cluster of this size. It shrinks towards the empty plan.

    Example:
        @given(plan=fault_plans())
        def test_the_cluster_recovers(plan):
            sim = cluster(masters=3, plan=plan)
            sim.run(60)
            sim.settle()

    Args:
        draw: Given by hypothesis.
        masters: The number of masters.
        agents: The number of agents.
        frameworks: The number of frameworks.
        kinds: The kinds of fault to draw; a subset of KINDS.
        max_faults: The most faults in a plan.
        within_s: The virtual seconds within which timed faults start.
    """
    current = recording.current
    if current is not None and (replayed := current.plan()) is not None:
        return replayed
    hosts = Shape(masters=masters, agents=agents).hosts() + [f"framework{number}" for number in range(frameworks)]
    drawn = draw(st.lists(_fault(hosts, kinds, within_s), max_size=max_faults, unique_by=place_of))
    return Plan.of(drawn)


@st.composite
def workloads(draw: st.DrawFn, *, max_steps: int = 5, within_s: float = 20.0) -> tuple[AnyStep, ...]:
    """A hypothesis strategy of steps for `SimCluster.play`, with at least one batch.

    Example:
        @given(work=workloads())
        def test_the_work_ends(work):
            sim = cluster()
            sim.play(work)
            sim.settle()

    Args:
        draw: Given by hypothesis.
        max_steps: Bounds the number of steps.
        within_s: The virtual seconds within which they begin.
    """
    current = recording.current
    if current is not None and (replayed := current.replayed_work()) is not None:
        return replayed
    at = st.integers(0, round(within_s)).map(lambda seconds: seconds * SECOND_US)
    batch = st.builds(Submit, at, st.integers(1, 20), st.sampled_from([100, 1_000, 3_000]), staged=st.booleans())
    other = st.one_of(
        batch,
        st.builds(KillTask, at, st.integers(0, 9)),
        st.builds(AddAgent, at),
        st.builds(DoChores, at),
        st.builds(Serve, at, st.integers(1, 3)),
        st.builds(Weigh, at, st.sampled_from([500, 2_000])),
        st.builds(Transfer, at),
    )
    steps = [draw(batch), *draw(st.lists(other, max_size=max_steps - 1))]
    found = tuple(sorted(steps, key=lambda step: step.at_us))
    if current is not None:
        current.work = found
    return found


class ClusterMachine(RuleBasedStateMachine):
    """Drives a simulated cluster with test operations in any order, under a random fault plan, and checks the
    invariants throughout. Finally faults end, and all work must complete.

    Subclass it and add rules of your own; `self.sim` is the cluster. `make` builds the cluster; override it to add your
    frameworks. At the end the batches of `submit` must be done, and nothing may run or wait any more. Check your own
    frameworks in your `teardown`, after calling this one. Run it as `TestMine = MyMachine.TestCase` or by
    `run_state_machine_as_test` (see SIM_SETTINGS).
    """

    MASTERS = 3
    """The number of masters."""
    AGENTS = 3
    """The number of agents at the start."""

    def make(self, plan: Plan) -> SimCluster:
        """Build the initial cluster.

        Args:
            plan: The faults of the run.
        """
        return cluster(self.AGENTS, plan=plan, masters=self.MASTERS, master={"offer_timeout_ms": 5_000})

    @initialize(plan=fault_plans(max_faults=6))
    def begin(self, plan: Plan) -> None:
        """Start the cluster with a random fault plan.

        Args:
            plan: The faults of the run.
        """
        if recording.current is not None:
            recording.current.drawn_steps = True
        self.sim = self.make(plan)

    @rule(seconds=st.sampled_from([0.1, 1.0, 5.0]))
    def let_pass(self, seconds: float) -> None:
        """Advance virtual time.

        Args:
            seconds: By how much.
        """
        self.sim.run(seconds)

    @rule(tasks=st.integers(1, 8), milliseconds=st.sampled_from([100, 2_000]))
    def submit(self, tasks: int, milliseconds: int) -> None:
        """Submit a batch.

        Args:
            tasks: The number of its tasks.
            milliseconds: How long each of them runs.
        """
        self.sim.play([Submit(0, tasks, milliseconds)])

    @rule(nth=st.integers(0, 9))
    def kill(self, nth: int) -> None:
        """An operator kills a task.

        Args:
            nth: Any number; it chooses among the live tasks.
        """
        self.sim.play([KillTask(0, nth)])

    @rule(number=st.integers(0, 5))
    def crash_agent(self, number: int) -> None:
        """Kill an agent with SIGKILL. It restarts in a later step, or when faults end.

        Args:
            number: Any number; it chooses which.
        """
        self.sim.agents[number % len(self.sim.agents)].crash()

    @rule(number=st.integers(0, 5))
    def start_agent(self, number: int) -> None:
        """Restart an agent that is down.

        Args:
            number: Any number; it chooses which.
        """
        self.sim.agents[number % len(self.sim.agents)].start()

    @precondition(lambda self: len(self.sim.agents) < 6)
    @rule()
    def add_agent(self) -> None:
        """Add an agent."""
        self.sim.add_agent(settings=self.sim.agent_settings)

    @rule(number=st.integers(0, 9))
    def crash_framework(self, number: int) -> None:
        """Kill one of the frameworks that can restart.

        Args:
            number: Any number; it chooses which.
        """
        mine = self._framework(number)
        if mine is not None and mine.host.restartable:
            mine.crash()

    @rule(number=st.integers(0, 9))
    def start_framework(self, number: int) -> None:
        """Restart a framework.

        Args:
            number: Any number; it chooses which.
        """
        mine = self._framework(number)
        if mine is not None and not mine.ended and not mine.host.gone:
            mine.start()

    def _framework(self, number: int) -> SimFramework | None:
        found = self.sim.frameworks
        return found[number % len(found)] if found else None

    def teardown(self) -> None:
        """Let all work complete. Skipped after an earlier failure, so that its error is the one reported."""
        sim = getattr(self, "sim", None)
        if sim is None or sim.world.violation is not None:
            return
        sim.settle(CALM_BOUND_S)
