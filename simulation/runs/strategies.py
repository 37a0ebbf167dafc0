"""Hypothesis strategies for faults and workloads, and a state machine that drives a simulated cluster.

A plan is drawn as some kinds of fault and a seed, from which cluster/nemesis.py draws the faults during the run. Under
`pytest --sim-replay FILE` both strategies return only the file's values.
"""

import random
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from hypothesis import Phase, currently_in_test_context, note, settings
from hypothesis import strategies as st
from hypothesis.control import cleanup
from hypothesis.stateful import RULE_MARKER, RuleBasedStateMachine, initialize, invariant, rule
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.clients import MarkAgentGone
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.protocol.task_state import TaskState
from mesos_actor.simulation import recording
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import MAX_UNREST, SimCluster
from mesos_actor.simulation.cluster.frameworks import SimFramework
from mesos_actor.simulation.cluster.workload import (
    AddAgent,
    AnyStep,
    DoChores,
    KillTask,
    RunJob,
    Transfer,
    Weigh,
    sleepers,
)
from mesos_actor.simulation.drawing.days import draw_guests
from mesos_actor.simulation.runs.trial import CALM_BOUND_S
from mesos_actor.simulation.world import faults
from mesos_actor.simulation.world.faults import EVICTIONS, KINDS, RandomFaults
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.simulation.world.world import NotReached

SIM_SETTINGS = settings(
    deadline=None, report_multiple_bugs=False, phases=[phase for phase in Phase if phase is not Phase.explain]
)
"""Hypothesis settings for simulations: no deadline, and no explain phase, which costs more runs than the search."""

MAX_SEED = 1 << 20
"""The largest seed that a strategy draws."""
ENABLING_CHANCE = {"crash": 0.85, "lose": 0.7, "drop": 0.7}
"""The probability that an example enables each of the kinds of fault that most mistakes need. Every other kind is
enabled in half of the examples.
"""
STRANDING_CHANCE = 0.35
"""The probability of an outage that is aimed at a task. Other faults, such as a failover, keep some of these from
having an effect.
"""
EVICTION_CHANCE = 0.3
"""The probability that an example enables each kind of eviction."""
MACHINE_FAULTS_S = 60
"""For how long a state machine's plan draws faults. Each example lasts at least this long."""
STEP_GAPS_S = (0, 0.01, 1, 5, 15, 40, 40)
"""The choices for the longest time until a state machine's next step. Some steps race each other; in 40 s a host
becomes unreachable.
"""
FAULT_DELAYS_S = (0, 0.002, 0.1, 2)
"""The choices for the time before a fault. The short ones strike the launches and kills that a step has just caused."""
FAULT_COUNTS = (0, 1, 1, 2)
"""The choices for the number of faults after one step. The second may strike while the first keeps the
scheduler down.
"""
OUTAGES_S = (0.05, 1, 10, 40)
"""The choices for the duration of an outage between two steps."""
ISOLATIONS_S = (40, 100, 400)
"""The choices for how long a host is cut off. A task is unreachable after 30 s, and returns before or after its
scheduler has given up waiting.
"""
ANY_UPDATE_CHANCE = 0.25
"""The probability that the next step comes right after the next status update. An update UNREACHABLE always brings the
next step.
"""
LAST_GAPS = 3
"""The number of gaps with faults after the last step, so that faults also strike what no later step can repair."""
LAST_WAITS_S = (0, 120, 420)
"""The choices for the wait before the faults end, so that the last outages can outlast a scheduler's timeouts."""
STEADY_WITHIN_S = 60
"""The extra time in which a cluster must become steady. A scheduler that runs for ever may be in the middle of a launch
when the time to settle is up.
"""
MAX_MACHINE_AGENTS = 6
"""The most agents that a state machine's cluster grows to, apart from those that replace a lost agent."""


def _draw_seeds(draw: st.DrawFn, count: int) -> tuple[int, ...]:
    seeds = tuple(draw(st.integers(0, MAX_SEED)) for _ in range(count))
    if recording.current is not None:
        recording.current.example_seeds.add(seeds)
        cleanup(recording.current.example_seeds.clear)
    return seeds


@st.composite
def fault_plans(
    draw: st.DrawFn,
    *,
    masters: int | None = None,
    agents: int | None = None,
    frameworks: int | None = None,
    kinds: Sequence[str] = KINDS,
    max_faults: int = 12,
    within_s: float = 60.0,
) -> Plan:
    """A hypothesis strategy of plans, whose faults are drawn for the cluster that gets them.

    They strike its real hosts and the links in use, often right after a message or a write. Outages end just before or
    after one of its timeouts, or never. Each example enables only some of the kinds (swarm testing).

    Example:
        @given(plan=fault_plans())
        def test_the_cluster_recovers(plan):
            sim = cluster(plan=plan)
            sim.run(60)
            sim.settle()

    Args:
        draw: Given by hypothesis.
        masters: Strike only the first so many masters. None: all that the cluster has.
        agents: The same for agents, with their executors.
        frameworks: The same for frameworks.
        kinds: Some of drop, duplicate, delay, reorder, sync, launch, cut, isolate, stall, break, crash, lose, stop,
            pause, full, clock, copy, stuck, kill, drain, preempt, maintain and unreserve. `lose` takes up to half of
            the agents, or a minority of the masters, for good. With the last five, an operator or another team takes
            a task away.
        max_faults: The most faults in one example.
        within_s: The virtual seconds within which faults start, unless `calm` comes first. Outages aim at the
            timeouts up to this length, and always at the one after which an agent is unreachable.

    Raises:
        ConfigError: A kind is unknown. The cluster raises it if it has fewer masters or agents than are named here.
    """
    current = recording.current
    if current is not None and (replayed := current.plan()) is not None:
        return replayed
    if current is not None:
        current.draws_faults = True
    request = RandomFaults(
        0,
        tuple(kinds),
        max_faults,
        lasts_us=round(within_s * SECOND_US),
        masters=masters,
        agents=agents,
        frameworks=frameworks,
    )

    # Two numbers, so that hypothesis can keep the kinds of an example with a high score, and vary the rest.
    swarm, seed = _draw_seeds(draw, 2)
    if swarm == seed == 0:
        return Plan.of([replace(request, max_faults=0)])

    rng = random.Random(swarm)
    enabled = [kind for kind in kinds if kind not in EVICTIONS and rng.random() < ENABLING_CHANCE.get(kind, 0.5)]
    seed ^= rng.randrange(MAX_SEED)
    enabled += [kind for kind in kinds if kind in EVICTIONS and rng.random() < EVICTION_CHANCE]
    strands_a_task = "isolate" in kinds and random.Random(seed).random() < STRANDING_CHANCE
    return Plan.of([replace(request, seed=seed, kinds=tuple(enabled) or request.kinds, strands_a_task=strands_a_task)])


@st.composite
def workloads(draw: st.DrawFn, *, max_steps: int = 5, within_s: float = 20.0) -> tuple[AnyStep, ...]:
    """A hypothesis strategy of steps for `SimCluster.play`, with at least one batch. Its job files are those that
    `mesos-actor sim` draws, cut down to what ends by itself on any cluster whose agents have a cpu.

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
    (seed,) = _draw_seeds(draw, 1)
    batch, *jobs = draw_guests(seed, within_s)
    other = st.one_of(
        st.sampled_from(jobs),
        st.builds(KillTask, at, st.integers(0, 9)),
        st.builds(AddAgent, at),
        st.builds(DoChores, at),
        st.builds(Weigh, at, st.sampled_from([500, 2_000])),
        st.builds(Transfer, at),
    )
    steps = [batch, *draw(st.lists(other, max_size=max_steps - 1, unique_by=repr))]
    found = tuple(sorted(steps, key=lambda step: step.at_us))
    if current is not None:
        current.work = found
    return found


def _strand_more_often(plan: Plan) -> Plan:
    """Hypothesis tries each plan with several series of steps, so a short search holds few plans. Most of those plans
    must therefore make a task unreachable."""
    (drawn,) = plan.faults()
    assert isinstance(drawn, RandomFaults)
    return Plan.of([replace(drawn, strands_a_task=drawn.strands_a_task or drawn.seed % 4 != 0)])


def _has_running_scheduler(sim: SimCluster) -> bool:
    return any(mine.up and not mine.ended for mine in sim.own_frameworks)


def _is_server(agent: SimAgent, container_id: ContainerId) -> bool:
    container = agent.survivors.containers[container_id]
    duration_us = container.run.duration_us
    return not container.launch.executor and (duration_us is None or duration_us > CALM_BOUND_S * SECOND_US)


def _cancel_abandoned_jobs(sim: SimCluster) -> None:
    """A scheduler that stops while no master answers exits all the same, with a warning. Its tasks would stay for its
    failover timeout, so an operator cancels its job."""
    for warning in sim.world.logged("teardown_unconfirmed"):
        sim.clients.ask(partial(Teardown, FrameworkId(str(warning["framework"]))))


class ClusterMachine(RuleBasedStateMachine):
    """A hypothesis state machine that runs your rules on a simulated cluster under a random fault plan, and checks the
    invariants throughout. After each step up to two faults strike, and up to 40 s pass. An example lasts at least until
    the plan's minute is over. Finally faults end, and all work must complete.

    The faults between steps are the methods from `submit` to `start_framework`, drawn from the plan's seed. They are no
    rules, so that hypothesis spends every step on yours. Override a method with one that does nothing to leave its
    fault out.

    Subclass it and add rules of your own; `self.sim` is the cluster. `make` builds the cluster; override it to add your
    frameworks. At the end the batches of `submit` must be done, and only tasks of your own frameworks may still run.
    Check those frameworks in your `teardown`, after calling this one. Run it as `TestMine = MyMachine.TestCase` or by
    `run_state_machine_as_test` (see SIM_SETTINGS).
    """

    MASTERS: int = 3
    """The number of masters."""
    AGENTS: int = 3
    """The number of agents at the start."""

    def __init__(self) -> None:
        super().__init__()
        self._gap_rng = random.Random(0)
        self._injects_faults = False
        self._unrelated_error = sys.exception()

    def __init_subclass__(cls) -> None:
        """Take `skip_step` away from a machine that always has a rule to run. Hypothesis disables some rules in each
        example, and would often leave only that one."""
        super().__init_subclass__()
        rules = [getattr(member, RULE_MARKER) for member in vars(cls).values() if hasattr(member, RULE_MARKER)]
        if any(not own.preconditions and not own.bundles for own in rules):
            setattr(cls, "skip_step", None)  # noqa: B010 the type checkers allow no assignment to a method

    def make(self, plan: Plan) -> SimCluster:
        """Build the initial cluster.

        Args:
            plan: The faults of the run.
        """
        return cluster(self.AGENTS, plan=plan, masters=self.MASTERS, master={"offer_timeout_ms": 5_000})

    @initialize(plan=fault_plans(max_faults=6, within_s=MACHINE_FAULTS_S).map(_strand_more_often))
    def begin(self, plan: Plan) -> None:
        """Start the cluster with a random fault plan.

        Args:
            plan: The faults of the run.
        """
        if recording.current is not None:
            recording.current.machine = f"{type(self).__module__}.{type(self).__qualname__}"
        self._gap_rng.seed(repr(plan))
        self._injects_faults = any(isinstance(fault, RandomFaults) and fault.max_faults for fault in plan.faults())
        self.sim = self.make(plan)

    @invariant()
    def pass_time_after_step(self) -> None:
        """Let faults strike, and advance virtual time. This is an invariant because hypothesis runs those after every
        step, while it leaves rules out of many examples."""
        rng = self._gap_rng
        # Hypothesis tries each plan with several series of steps. This gives each series other faults.
        rng.seed(f"{rng.random()} {[len(mine.statuses) for mine in self.sim.own_frameworks]}")

        for _ in range(rng.choice(FAULT_COUNTS) if self._injects_faults else 0):
            self.sim.run(rng.choice(FAULT_DELAYS_S))
            kind, strike = rng.choice(list(self._draw_faults().items()))
            if currently_in_test_context():
                note(f"# at {self.sim.now_s:.3f} s: {kind}")
            strike()

        awaited = tuple(TaskState) if rng.random() < ANY_UPDATE_CHANCE else (TaskState.UNREACHABLE,)
        self._run_until_update(awaited, rng.choice(STEP_GAPS_S))

    def _run_until_update(self, states: Sequence[TaskState], within_s: float) -> None:
        heard = [(mine.statuses, len(mine.statuses)) for mine in self.sim.own_frameworks]

        def has_arrived() -> bool:
            return any(status.state in states for statuses, count in heard for status in statuses[count:])

        with suppress(NotReached):
            self.sim.until(has_arrived, within_s)

    def _draw_faults(self) -> dict[str, Callable[[], None]]:
        """Return each kind of fault, with its victim and its length drawn for this moment."""
        rng = self._gap_rng
        sim = self.sim
        number = rng.randrange(60)
        outage_us = round(rng.choice(OUTAGES_S) * SECOND_US)
        isolation_us = rng.choice(ISOLATIONS_S) * SECOND_US
        at_us = sim.world.elapsed_us + 1

        agent = rng.choice([agent for agent, _ in self._own_processes()] or self._remaining_agents())
        agent_number = self._remaining_agents().index(agent)
        master = sim.leading_host() or rng.choice(sim.masters)
        schedulers = [sim.frameworks.index(mine) for mine in sim.own_frameworks]
        scheduler_number = rng.choice(schedulers or [number])

        def restart(crash: Callable[[int], None], start: Callable[[int], None], victim: int) -> None:
            crash(victim)
            sim.world.schedule.after(outage_us, partial(start, victim))

        host = agent.name
        planned: dict[str, faults.Timed] = {
            "a host loses power": faults.Crash(host, at_us, outage_us, machine=True),
            "a host is cut off": faults.Isolate(host, at_us, isolation_us),
            "a host is drained": faults.Drain(host, at_us, 10 * SECOND_US),
            "a host is maintained": faults.Maintain(host, at_us, 20 * SECOND_US, 2 * SECOND_US),
            "tasks are preempted": faults.Preempt(host, at_us, 10 * SECOND_US),
            "a master restarts": faults.Crash(master.name, at_us, outage_us),
        }
        if schedulers:
            # For longer than an offer lasts, so that the scheduler may accept one that is rescinded.
            scheduler = sim.frameworks[scheduler_number]
            planned["a scheduler stands still"] = faults.Pause(scheduler.name, at_us, 8 * SECOND_US)
        return {
            "a batch is submitted": partial(self.submit, rng.randint(1, 8), rng.choice((100, 2_000))),
            "an operator kills a task": partial(self.kill, number),
            "a task crashes": partial(self.crash_task, number),
            "a server exits with 0": partial(self.finish_task, number),
            "an agent restarts": partial(restart, self.crash_agent, self.start_agent, agent_number),
            "a scheduler restarts": partial(restart, self.crash_framework, self.start_framework, scheduler_number),
            "a host is added": self.add_agent,
            "a host is replaced": partial(self.replace_agent, agent_number),
            "a host is replaced, and marked gone": partial(self.replace_agent, agent_number, marks_gone=True),
            **{kind: partial(self.inject, fault) for kind, fault in planned.items()},
        }

    @rule()
    def skip_step(self) -> None:
        """Do nothing. Hypothesis needs a rule that it can always run."""

    def let_pass(self, seconds: float) -> None:
        """Advance virtual time.

        Args:
            seconds: By how much.
        """
        self.sim.run(seconds)

    def submit(self, tasks: int, milliseconds: int) -> None:
        """Submit a batch.

        Args:
            tasks: The number of its tasks.
            milliseconds: How long each of them runs.
        """
        self.sim.play([RunJob(0, sleepers(tasks, milliseconds / 1_000), attached=True)])

    def inject(self, fault: faults.Timed) -> None:
        """Add a fault to the plan, such as a power cut or a drain.

        Args:
            fault: A value of `mesos_actor.testing.faults`.
        """
        self.sim.world.add_fault(fault)

    def kill(self, nth: int) -> None:
        """An operator kills a task.

        Args:
            nth: Any number; it chooses among the live tasks.
        """
        self.sim.play([KillTask(0, nth)])

    def crash_agent(self, number: int) -> None:
        """Kill an agent with SIGKILL. It stays down until `start_agent`, or until faults end.

        Args:
            number: Any number; it chooses which.
        """
        self._agent(number).crash()

    def start_agent(self, number: int) -> None:
        """Restart an agent that is down, unless its host is lost for good.

        Args:
            number: Any number; it chooses which.
        """
        self._agent(number).start()

    def replace_agent(self, number: int, *, marks_gone: bool = False) -> None:
        """A host loses power and never returns. A new host with the same resources and attributes joins.

        Args:
            number: Any number; it chooses which.
            marks_gone: Whether an operator tells the cluster so, which makes the host's tasks GONE_BY_OPERATOR.
        """
        lost = self._agent(number)
        agent_id = lost.agent_id
        if marks_gone and agent_id:
            self.sim.clients.ask(lambda operation_id: MarkAgentGone(operation_id, agent_id))
        lost.host.gone = True
        lost.crash(machine=True)

        settings = {**self.sim.agent_settings, "attributes": lost.settings.attributes}
        self.sim.add_agent(lost.settings.resources, settings=settings, runs=lost.runs)

    def crash_task(self, nth: int) -> None:
        """A running process of one of your own frameworks dies of SIGSEGV.

        Args:
            nth: Any number; it chooses among those processes.
        """
        running = self._own_processes()
        if running:
            agent, container_id = running[nth % len(running)]
            agent.crash_container(container_id)

    def finish_task(self, nth: int) -> None:
        """A server of one of your own frameworks exits with 0. A server is a command that would outlast the example.

        Args:
            nth: Any number; it chooses among the servers.
        """
        servers = [process for process in self._own_processes() if _is_server(*process)]
        if servers:
            agent, container_id = servers[nth % len(servers)]
            agent.finish_container(container_id)

    def add_agent(self) -> None:
        """Add an agent, unless the cluster has six."""
        if len(self._remaining_agents()) < MAX_MACHINE_AGENTS:
            self.sim.add_agent(settings=self.sim.agent_settings)

    def crash_framework(self, number: int) -> None:
        """Kill one of the frameworks that can restart.

        Args:
            number: Any number; it chooses which.
        """
        mine = self._framework(number)
        if mine is not None and mine.host.restartable:
            mine.crash()

    def start_framework(self, number: int) -> None:
        """Restart a framework.

        Args:
            number: Any number; it chooses which.
        """
        mine = self._framework(number)
        if mine is not None and not mine.ended and not mine.host.gone:
            mine.start()

    def _own_processes(self) -> list[tuple[SimAgent, ContainerId]]:
        own_ids = {mine.framework_id for mine in self.sim.own_frameworks}
        return [
            (agent, container_id)
            for agent in self._remaining_agents()
            for container_id, container in agent.survivors.containers.items()
            if not container.ended and container.launch.framework_id in own_ids
        ]

    def _remaining_agents(self) -> list[SimAgent]:
        return [agent for agent in self.sim.agents if not agent.host.gone]

    def _agent(self, number: int) -> SimAgent:
        agents = self._remaining_agents()
        return agents[number % len(agents)]

    def _framework(self, number: int) -> SimFramework | None:
        found = self.sim.frameworks
        return found[number % len(found)] if found else None

    def teardown(self) -> None:
        """Let the plan's remaining faults strike, end all faults, and let all work complete. If a step has failed,
        raise that step's error again, so that no check of a subclass takes its place."""
        __tracebackhide__ = True
        error = sys.exception()
        if error is not None and error is not self._unrelated_error:
            raise error
        sim = getattr(self, "sim", None)
        if sim is None or sim.world.violation is not None:
            return

        if self._injects_faults:
            for _ in range(LAST_GAPS):
                self.pass_time_after_step()
            sim.run(self._gap_rng.choice(LAST_WAITS_S))
        sim.run(max(0, MACHINE_FAULTS_S - sim.now_s))
        sim.calm()

        # An idle moment shows nothing while a scheduler runs, since that may still wait for an offer or a timer.
        with suppress(NotReached):
            sim.until(lambda: not _has_running_scheduler(sim), CALM_BOUND_S)
        _cancel_abandoned_jobs(sim)
        if not _has_running_scheduler(sim):
            sim.settle(CALM_BOUND_S)
            return

        try:
            sim.until(sim.is_steady, STEADY_WITHIN_S)
        except NotReached as error:
            waits = "; ".join(sim.unrest()[:MAX_UNREST])
            raise NotReached(f"{CALM_BOUND_S:g} s after all went well: {waits}\n{error}") from error
        sim.check()
