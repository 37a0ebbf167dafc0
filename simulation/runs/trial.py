"""Defines, runs and checks a trial: one whole run as plain data, with a cluster, a workload, faults and a seed.

In the first phase faults are injected and invariants are checked. Then faults end, and all work must complete in
bounded virtual time (as in TigerBeetle's VOPR: safety, then liveness). After each phase the judge reads the ledger.
"""

import re

import msgspec
from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.messages.health import GpuReading, GpusMeasured
from mesos_actor.protocol.messages.scheduler import EXPIRED
from mesos_actor.raft.node_settings import NodeSettings
from mesos_actor.simulation.build import cluster
from mesos_actor.simulation.cluster.agents import SimAgent
from mesos_actor.simulation.cluster.cluster import SimCluster
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.judge.promises import SLOW_CAUSES
from mesos_actor.simulation.world.faults import (
    AnyFault,
    Crash,
    Cut,
    FullDisk,
    Isolate,
    Pause,
    Stall,
    Stop,
    hosts_of,
)
from mesos_actor.simulation.world.kernel import ActorFailed, WorldSettings
from mesos_actor.simulation.world.network import NetworkSettings
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.simulation.world.world import InvariantViolation, NotReached

HISTORY_MS = 400 * 24 * 3_600_000
"""The retention of the task history, in a trial that keeps one."""
HEALTH_CHECK_SETTINGS = {"health_check_interval_ms": 10_000, "health_check_timeout_ms": 5_000}
"""The agent settings for the interval and the timeout of a host's health check."""
CALM_BOUND_S = 1_500.0
"""Virtual time after the last fault in which all work must complete: 15 minutes until a framework reconciles all tasks,
10 minutes for an agent to return, and the work itself."""
OVERTIME_S = 1_200.0
"""For how long late work may go on without faults before it counts as never done. One reconciliation fits in."""

FORGETFUL_MASTER = {"max_completed_frameworks": 2, "max_completed_tasks_per_framework": 20}
"""The settings of a master that remembers only a few ended jobs and tasks."""
FORGETFUL_AGENT = {"gc_interval_ms": 5_000, "max_completed_tasks": 5}
"""The settings of an agent that collects garbage often, and remembers only a few ended tasks."""
GPUS_BY_RACK = {"a": {"gpu": "a100", "gpu_mem": "40960"}, "b": {"gpu": "v100", "gpu_mem": "16384"}}
"""A rack -> the attributes of its machines that have GPUs."""


class Machine(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """The specification of one simulated host whose agent differs from the trial's equal agents."""

    resources: str
    """As for `mesos-actor start --resources`."""
    rack: str = "a"
    """The value of its attribute `rack`."""
    attributes: dict[str, str] = {}
    """Further attributes, which replace those of the same names."""
    isolation: str = "cgroups"
    """`cgroups` or `process`."""
    invited: bool = False
    """Whether it has joined by an invitation, so that no master can dial it."""
    has_health_check: bool = False
    """Whether its agent runs a health check, every 10 s and for at most 5 s."""
    cramped_us: int = 0
    """For how long from the start its disk has no space for a checkpoint from another host."""


class ClusterShape(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The specification of a trial's simulated cluster: its masters, agents and settings."""

    masters: int = 3
    """The number of masters."""
    agents: int = 3
    """The number of equal agents at the start."""
    machines: tuple[Machine, ...] = ()
    """Further agents at the start."""
    has_ports: bool = False
    """Whether the equal agents offer ports, which gangs need."""
    cpus: int = 4
    """The cpus of each agent."""
    fifo: bool = True
    """False: late messages are overtaken."""
    sync_us: int = 500
    """The time that one sync of a disk takes."""
    offer_timeout_ms: int = 5_000
    """The masters' setting of this name."""
    oversubscription_permille: int = 0
    """The agents' setting of this name."""
    compact_entries: int = 10_000
    """Entries of the registry's log between two snapshots."""
    event_write_delay_ms: int = 0
    """The masters' setting of this name."""
    disk_mb: int = 0
    """The disk that each agent offers, in MiB."""
    history: bool = False
    """Whether the masters keep the history of tasks and usage."""
    preemption_min_age_ms: int = 60_000
    """The masters' setting of this name."""
    boot_s: float = 30
    """The time from the launch of a pool's host until its agent starts."""
    gc_delay_ms: int = 0
    """If not 0, agents keep sandboxes only for this long, and agents and masters remember only a few ended tasks."""
    reads_gpus: bool = False
    """Whether the agents of `machines` count and measure their GPUs, as they do with a driver."""
    link_bytes_per_s: int = 0
    """The rate of the network between any two hosts; 0: no limit."""

    def build(self, plan: Plan, seed: int) -> SimCluster:
        """Build the initial cluster.

        Args:
            plan: The faults of the run.
            seed: Determines every random choice.
        """
        ports = ";ports:[1000-1099]" if self.has_ports else ""
        of_masters = FORGETFUL_MASTER if self.gc_delay_ms else {}
        of_agents = FORGETFUL_AGENT | {"gc_delay_ms": self.gc_delay_ms} if self.gc_delay_ms else {}
        sim = cluster(
            self.agents,
            seed,
            plan,
            f"cpus:{self.cpus};mem:1024;disk:{self.disk_mb}{ports}",
            masters=self.masters,
            registry=NodeSettings(compact_entries=self.compact_entries),
            master={
                "offer_timeout_ms": self.offer_timeout_ms,
                "event_write_delay_ms": self.event_write_delay_ms,
                "history_max_age_ms": HISTORY_MS if self.history else 0,
                "preemption_min_age_ms": self.preemption_min_age_ms,
                **of_masters,
            },
            agent={"oversubscription_permille": self.oversubscription_permille, **of_agents},
            settings=WorldSettings(
                network=NetworkSettings(fifo=self.fifo, bytes_per_s=self.link_bytes_per_s), sync_us=self.sync_us
            ),
        )
        sim.tolerates_unfit_jobs = True  # they are drawn on purpose
        sim.cloud.weather.boot_s = self.boot_s
        if self.reads_gpus:
            sim.when_agent_added.append(_install_gpu_driver)
        for machine in self.machines:
            settings = {"isolation": machine.isolation, **HEALTH_CHECK_SETTINGS}
            of_gpus = GPUS_BY_RACK.get(machine.rack, {}) if "gpus" in machine.resources else {}
            agent = sim.add_agent(
                machine.resources,
                {"rack": machine.rack} | of_gpus | machine.attributes,
                settings,
                invited=machine.invited,
                has_health_check=machine.has_health_check,
            )
            agent.checkpoints.cramped_until_us = sim.world.now_us + machine.cramped_us
        return sim

    def hosts(self) -> list[str]:
        """The names of its masters and agents."""
        masters = ["master"] if self.masters == 1 else [f"master{number}" for number in range(self.masters)]
        return masters + [f"agent{number}" for number in range(self.agents + len(self.machines))]


def _install_gpu_driver(agent: SimAgent) -> None:
    """Let the agent find the cards that its attributes describe. No simulated task computes on a card."""
    attributes = {attribute.name: attribute.value for attribute in agent.settings.attributes}
    if "gpu" in attributes:
        card = GpuReading(f"NVIDIA {attributes['gpu']}", int(attributes["gpu_mem"]) << 20, used_bytes=0, busy_percent=0)
        agent.health.gpus = agent.settings.resources.scalar("gpus") // 1_000
        agent.health.readings = GpusMeasured({str(number): card for number in range(agent.health.gpus)})


class Trial(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The specification of one simulation run as plain data: cluster, workload, faults and seed. With the code, it
    determines the run.
    """

    seed: int = 0
    """Determines the random choices of the world and its actors."""
    shape: ClusterShape = ClusterShape()
    """The cluster."""
    bad_us: int = 30 * SECOND_US
    """Duration of the fault phase."""
    work: tuple[AnyStep, ...] = ()
    """What its users and operators do."""
    faults: tuple[AnyFault, ...] = ()
    """What goes wrong meanwhile."""
    cancels_jobs: bool = False
    """Whether the operator cancels the jobs that are left after the fault phase. Otherwise all batches must end."""
    tolerates_slowness: bool = False
    """Whether the run goes on after a failure of the grade *slow*, and fails only for one of the grade *wrong*."""


class Broken(msgspec.Struct, frozen=True):
    """The description of the property that a failing simulation has violated. `what` is the name of an invariant or a
    promise, `liveness`, `actor-failed` or `outcome`.
    """

    what: str
    text: str

    def has_cause_of(self, original: Broken) -> bool:
        """Whether this is the same failure as `original`, as far as the two texts tell. One check has a wording for
        each cause, so this text must have no word that the original lacks. Numbers, and ids with digits, may differ."""
        return self.what == original.what and _plain_words(self.text) <= _plain_words(original.text)


def _plain_words(text: str) -> set[str]:
    """Return the words of the first line that have no digit."""
    words = re.findall(r"[\w.-]+", text.partition("\n")[0])
    return {word.rstrip(".") for word in words if not any(character.isdigit() for character in word)}


class TrialRun:
    """One execution of a trial on a simulated cluster. `error` is the error that ended it, if any."""

    def __init__(self, trial: Trial, plan: Plan | None = None) -> None:
        """`plan`, which draws faults at random, replaces the trial's own faults."""
        self.trial = trial
        self.plan = Plan.of(trial.faults) if plan is None else plan
        self.plan.must_strike = False  # shrinking removes hosts and work
        self.error: AssertionError | None = None
        self.sim: SimCluster | None = None
        """None if the run failed before the agents were created."""
        try:
            self.sim = trial.shape.build(self.plan, trial.seed)
            self.sim.tolerates_slowness = trial.tolerates_slowness
            self.played = self.sim.play(trial.work)
        except AssertionError as error:  # in the first moments, before there are agents
            self.error = error

    def finish(self) -> TrialRun:
        """Run the trial to its end and return self."""
        if self.error is None and self.sim is not None:
            try:
                self._play(self.sim)
            except AssertionError as error:
                self.error = error
        return self

    def play_until(self, elapsed_us: int) -> None:
        """Run until `elapsed_us` after the start."""
        if self.sim is None or self.error is not None:
            return
        sim = self.sim
        bad_us = self.trial.bad_us
        try:
            sim.world.run(max(0, min(elapsed_us, bad_us) - sim.world.elapsed_us))
            if elapsed_us > bad_us and self.trial.tolerates_slowness:
                _give_overtime(sim, min(OVERTIME_S, (elapsed_us - bad_us) / SECOND_US))
            if elapsed_us > sim.world.elapsed_us:
                sim.calm()
                sim.world.run(elapsed_us - sim.world.elapsed_us)
        except AssertionError as error:
            self.error = error

    def _play(self, sim: SimCluster) -> None:
        sim.run(max(0.0, self.trial.bad_us / SECOND_US - sim.now_s))
        if not self.trial.tolerates_slowness or _give_overtime(sim, OVERTIME_S):
            sim.check_promises()
        if self.trial.cancels_jobs:
            self.played.cancel_jobs()
        try:
            sim.settle(CALM_BOUND_S)
        except NotReached:
            sim.check_promises()  # a broken promise says better what is wrong
            raise
        for mine in sim.frameworks:
            if mine.failure is not None and not mine.host.gone:
                self._check_failure(mine.name, mine.failure, mine.framework.failover_timeout_s)

    def _check_failure(self, name: str, failure: BaseException, failover_timeout_s: float) -> None:
        """A framework may only fail by expiring, after faults that kept it away for its whole failover timeout."""
        own_faults = [fault for fault in met(self.plan) if name in hosts_of(fault)]
        away_us = sum(_outage_us(fault, self.trial.bad_us) for fault in own_faults)
        if EXPIRED not in str(failure) or away_us < failover_timeout_s * SECOND_US:
            raise WrongOutcome(f"{name} ended with {failure!r}")

    @property
    def broken(self) -> Broken | None:
        """The violated property, if any."""
        return None if self.error is None else broken_by(self.error)

    @property
    def slowness(self) -> dict[str, str]:
        """The tolerated failures of the grade *slow*, by the name of their promise or invariant."""
        return {} if self.sim is None else self.sim.slowness

    def recorded(self) -> Trial:
        """Return the trial with the faults that occurred, including randomly drawn ones."""
        return replace(self.trial, faults=met(self.plan))


class WrongOutcome(AssertionError):
    """The error for a simulation in which all work ended, but with the wrong result."""


def _give_overtime(sim: SimCluster, for_s: float) -> bool:
    """If work is late, let it go on without faults: once the jobs are cancelled, nobody can tell a late start from one
    that never comes. Returns whether anything had failed, of either grade."""
    breaches = sim.breaches()
    if not (breaches or sim.slowness):
        return False

    if all(breach.promise in SLOW_CAUSES for breach in breaches):
        # The judge looks at a longer run in longer steps, and could then overlook these.
        for breach in breaches:
            sim.slowness.setdefault(breach.promise, str(breach))
        sim.end_faults()
        sim.run(for_s)
    return True


def _outage_us(fault: AnyFault, calm_us: int) -> int:
    """For how long a fault can keep its host from the masters. One without an end lasts until `calm_us`."""
    if isinstance(fault, Crash | Stop):
        lasts_us = fault.restart_after_us
    elif isinstance(fault, Cut | Isolate | Stall | Pause | FullDisk):
        lasts_us = fault.lasts_us
    else:
        return 0
    return calm_us - fault.at_us if lasts_us is None else lasts_us


def met(plan: Plan) -> tuple[AnyFault, ...]:
    """Return the plan's faults that have occurred."""
    unmet = set(plan.unmet())
    return tuple(fault for fault in plan.faults() if fault not in unmet)


def broken_by(error: AssertionError) -> Broken:
    """Classify a simulation error by the property that was violated."""
    text = str(error)
    if isinstance(error, InvariantViolation):
        name, colon, _ = text.partition(": ")
        return Broken(name if colon and " " not in name else "invariant", text)
    if isinstance(error, NotReached):
        return Broken("liveness", text.partition("\n")[0])
    if isinstance(error, ActorFailed):
        return Broken("actor-failed", text)
    return Broken("outcome", text)


def play(trial: Trial, plan: Plan | None = None) -> TrialRun:
    """Play a trial to its end.

    Example:
        assert play(*draw_trial(seed=7)).error is None

    Args:
        trial: The cluster, its work and its faults.
        plan: A plan to use instead of the trial's faults.
    """
    return TrialRun(trial, plan).finish()
