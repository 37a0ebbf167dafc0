"""Generates a random trial called a storm: short work of every kind of framework, under as many faults as the nemesis
(the fault injector) finds occasions for.

Such a trial searches the protocols: replication, recovery, and the delivery of updates.
"""

import random
from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.simulation.cluster import workload
from mesos_actor.simulation.cluster.workload import AnyStep
from mesos_actor.simulation.drawing import short_work
from mesos_actor.simulation.drawing.job_files import command
from mesos_actor.simulation.runs.trial import ClusterShape, Trial
from mesos_actor.simulation.world.faults import (
    BREAKDOWNS,
    BitRot,
    Clock,
    Copy,
    Crash,
    Pause,
    RandomFaults,
    Stall,
    Timed,
)
from mesos_actor.simulation.world.plan import Chances, SeededPlan

STORM = 14
"""Number of leader changes, and of stalls, in `storm`."""
ROUND_US = 6 * SECOND_US
"""Duration of one cycle in `seesaw`, in which a master loses and regains leadership."""
type Situation = tuple[list[AnyStep], list[Timed]]
"""The workload steps and the faults that a scenario adds to a trial."""
WITH_HISTORY = 0.25
"""Probability that the masters of a random run keep a history."""
OVERTIME_SHARES = {0: 0.69, 60 * SECOND_US: 0.3, 750 * SECOND_US: 0.01}
"""How long faults go on after the time in which work arrives -> the share of runs. A minute outlasts the timeouts
of pings and executors; the longest also outlasts the ten minutes in which agents and frameworks may return."""
ENABLING_CHANCE = {"crash": 0.8, "lose": 0.2}
"""The probability that a run enables each of these kinds of fault. Every other kind of fault is enabled in half of the
runs. A host that is lost for good makes a run long.
"""
MAX_REGISTRY_CALLS = 1_000
"""About how many calls the registry's users make in a drawn run at most. Each call copies the audit log of the earlier
writes into a message that the trace keeps, so ten thousand take minutes and gigabytes."""


# Scenarios: combinations of faults and workload steps that independent random draws rarely produce.
#
# Real faults are correlated: a bad link causes a leader change, and the old leader returns while messages from its
# first term are still in flight. With independent draws, only one run in ten thousand shows the combination. A random
# trial includes each scenario here with a given probability.


class Scene(NamedTuple):
    """The description of the simulated cluster for which a scenario of leader changes is generated."""

    masters: list[str]
    agents: list[str]
    frameworks: dict[str, int]
    """Framework name -> start time."""
    bad_us: int


def storm(rng: random.Random, scene: Scene) -> Situation:
    """Change leaders repeatedly while their links stall, so that messages to one leader arrive in later terms."""
    steps: list[AnyStep] = []
    faults: list[Timed] = []
    for _ in range(STORM):
        at_us = rng.randrange(scene.bad_us)
        master = rng.choice(scene.masters)
        if rng.random() < 0.5:
            steps.append(workload.Transfer(at_us))
        else:
            faults.append(Crash(master, at_us, round(rng.choice((0.3, 1.0)) * SECOND_US)))
        at_us = rng.randrange(scene.bad_us)
        lasts_us = round(rng.choice((2.0, 5.0)) * SECOND_US)
        faults.append(Stall(rng.choice(scene.agents), rng.choice(scene.masters), at_us, lasts_us))
    return steps, faults


def seesaw(rng: random.Random, scene: Scene) -> Situation:
    """Alternate leadership between two masters while new work arrives. One link of one master stalls for longer than a
    term, so that messages from and to that master arrive in a different term."""
    steps: list[AnyStep] = []
    faults: list[Timed] = []
    first, other = rng.sample(range(len(scene.masters)), 2)
    for begin_us in range(SECOND_US, scene.bad_us - ROUND_US + 1, ROUND_US):
        times = sorted(rng.randrange(ROUND_US) for _ in range(3))
        steps += [
            workload.Transfer(begin_us + at_us, to)
            for at_us, to in zip(times, rng.choice(((first, other, first), (other, first, other))), strict=True)
        ]
        file = workload.sleepers(rng.randrange(4, 25), rng.choice((0.1, 1)), f"seesaw{begin_us // SECOND_US}")
        steps.append(short_work.run_batch(rng, begin_us + rng.randrange(ROUND_US), file))
        line = [scene.masters[first], rng.choice(scene.agents)]
        rng.shuffle(line)
        lasts_us = rng.randrange(SECOND_US, ROUND_US)
        faults.append(Stall(line[0], line[1], begin_us + rng.randrange(ROUND_US), lasts_us))
    return steps, faults


def absence(rng: random.Random, scene: Scene) -> Situation:
    """Disconnect a framework for a few seconds during a leader change, with large clock skew between masters."""
    if not scene.frameworks:
        return [], []
    name, begin_us = rng.choice(list(scene.frameworks.items()))
    at_us = begin_us + rng.randrange(SECOND_US // 2, scene.bad_us // 2)
    away = Crash(name, at_us, rng.randrange(2, 6) * SECOND_US)
    clocks: list[Timed] = [
        Clock(master, 0, rng.choice((-1, 1)) * rng.randrange(1_000, 5_000) * SECOND_US, 0)
        for master in scene.masters
        if rng.random() < 0.5
    ]
    return [workload.Transfer(at_us + rng.randrange(SECOND_US // 2, away.restart_after_us or 1))], [away, *clocks]


SITUATIONS: dict[Callable[[random.Random, Scene], Situation], float] = {storm: 0.1, seesaw: 0.2, absence: 0.15}
"""Probability of each scenario in a run with several masters."""


# -- the whole trial --------------------------------------------------------------------------------------------------


def draw_storm(seed: int) -> tuple[Trial, SeededPlan]:
    """Return the trial of a seed, and the plan that draws its faults during the run. The enabled kinds of fault are
    also random (swarm testing), because enabling all of them hides bugs that a subset reveals."""
    rng = random.Random(f"trial {seed}")
    shape = ClusterShape(
        masters=rng.choice((1, 3, 3, 3, 5)),
        agents=rng.randrange(1, 6),
        cpus=rng.choice((2, 4, 8)),
        fifo=rng.random() < 0.8,
        sync_us=rng.choice((100, 500, 5_000)),
        compact_entries=rng.choice((5, 30, 10_000)),
        has_ports=True,
        history=random.Random(f"history {seed}").random() < WITH_HISTORY,
    )
    work = short_work.draw(rng, shape.agents)
    trial = Trial(seed=seed, shape=shape, bad_us=rng.choice((15, 30, 45)) * SECOND_US, work=work)
    timed = _draw_machines(random.Random(f"machines {seed}"), trial)
    trial, timed = _with_situations(rng, trial, timed)
    timed = _with_rot(random.Random(f"rot {seed}"), trial, timed)
    trial = _with_extras(trial, timed)

    (overtime_us,) = rng.choices(list(OVERTIME_SHARES), list(OVERTIME_SHARES.values()))
    bad_us = trial.bad_us + overtime_us
    timed += _draw_waves(rng, trial.work, bad_us)
    timed.sort(key=lambda fault: fault.at_us)

    plan = SeededPlan(seed, _draw_chances(rng), timed)
    work = tuple(_spread_calls(step, bad_us) for step in trial.work)
    return replace(trial, bad_us=bad_us, work=work, faults=tuple(timed)), plan


def _spread_calls(step: AnyStep, bad_us: int) -> AnyStep:
    """Slow the registry's users down until MAX_REGISTRY_CALLS last as long as the faults."""
    if not isinstance(step, workload.UseRegistry):
        return step
    min_pace_us = step.users * bad_us // MAX_REGISTRY_CALLS
    return replace(step, pace_us=max(step.pace_us, min_pace_us))


def _with_steps(trial: Trial, *steps: AnyStep) -> Trial:
    return replace(trial, work=tuple(sorted((*trial.work, *steps), key=lambda step: step.at_us)))


def _with_rot(rng: random.Random, trial: Trial, timed: list[Timed]) -> list[Timed]:
    """In a third of the runs, add a bit flip on a master's disk."""
    if rng.random() > 1 / 3:
        return timed
    master = trial.shape.hosts()[rng.randrange(trial.shape.masters)]
    restart_us = round(rng.choice((0.3, 1.0, 4.0)) * SECOND_US)
    rot = BitRot(master, rng.randrange(trial.bad_us), restart_us, rng.getrandbits(30))
    return sorted([*timed, rot], key=lambda fault: fault.at_us)


def _draw_chances(rng: random.Random) -> Chances:
    return Chances(
        drop=rng.choice((0, 0, 0.01, 0.05)),
        double=rng.choice((0, 0, 0.02)),
        delay=rng.choice((0, 0.1, 0.3)),
        delay_max_us=rng.choice((20_000, 200_000, 2_000_000)),
        reorder=rng.choice((0, 0.2)),
        disk_death=rng.choice((0, 0, 0.002, 0.01)),
        slow_disk=rng.choice((0, 0.05)),
        disk_failure=rng.choice((0, 0, 0.002)),
        launch=rng.choice((0, 0, 0.05)),
        site_active=rng.choice((0, 0.25)),
    )


def _draw_waves(rng: random.Random, work: Sequence[AnyStep], bad_us: int) -> list[Timed]:
    """Let faults be drawn from the start, and from two steps of the work. A single wave would often be spent before
    the later steps."""
    kinds = tuple(kind for kind in BREAKDOWNS if rng.random() < ENABLING_CHANCE.get(kind, 0.5))
    steps_us = [step.at_us for step in work if step.at_us < bad_us]

    waves: list[Timed] = []
    for at_us in (0, *rng.choices(steps_us or [0], k=2)):
        max_faults = rng.choice((1, 3, 8))
        waves.append(RandomFaults(rng.getrandbits(30), kinds or BREAKDOWNS, max_faults, at_us, bad_us - at_us))
    return waves


def _draw_machines(rng: random.Random, trial: Trial) -> list[Timed]:
    """Occasionally add what `RandomFaults` does not draw: a clock that drifts, a power cut that keeps only some writes,
    a process that hangs, and the clone of an agent that is away."""
    hosts = trial.shape.hosts()
    agents = hosts[trial.shape.masters :]
    away_us = rng.choice((1, 5, 15)) * SECOND_US

    drawn: list[Timed] = []
    if rng.random() < 0.2:
        offset_us = rng.randrange(-5_000 * SECOND_US, 5_000 * SECOND_US)
        at_us = rng.choice((0, rng.randrange(trial.bad_us)))
        drawn.append(Clock(rng.choice(hosts), at_us, offset_us, rng.choice((200, -200, 50_000))))
    if rng.random() < 0.2:
        at_us = rng.randrange(trial.bad_us)
        drawn.append(Crash(rng.choice(hosts), at_us, away_us, machine=True, keep_unsynced=rng.choice((1, 2))))
    if rng.random() < 0.2:
        host = rng.choice([*agents, *workload.framework_begins(trial.work)])
        drawn.append(Pause(host, rng.randrange(trial.bad_us), None))
    if rng.random() < 0.05:
        agent = rng.choice(agents)
        at_us = rng.randrange(trial.bad_us)
        drawn += [Crash(agent, at_us, away_us), Copy(agent, at_us + 1_000)]
    return drawn


def _with_situations(rng: random.Random, trial: Trial, timed: list[Timed]) -> tuple[Trial, list[Timed]]:
    """Add the steps and faults of random scenarios, all of which involve leader changes."""
    hosts = trial.shape.hosts()
    masters = trial.shape.masters
    if masters == 1:
        return trial, timed
    scene = Scene(hosts[:masters], hosts[masters:], workload.framework_begins(trial.work), trial.bad_us)
    work = list(trial.work)
    faults = list(timed)
    for situation, chance in SITUATIONS.items():
        if rng.random() < chance:
            steps, more = situation(rng, scene)
            work += steps
            faults += more
    work.sort(key=lambda step: step.at_us)
    return replace(trial, work=tuple(work)), sorted(faults, key=lambda fault: fault.at_us)


def _draw_teams_that_fit(rng: random.Random, trial: Trial) -> list[AnyStep]:
    steps = short_work.draw_teams(rng, trial.bad_us)
    has_chores = any(isinstance(step, workload.DoChores) for step in trial.work)
    if not has_chores or trial.shape.agents * trial.shape.cpus > 2:
        return steps

    # The chores need a whole cpu beside their idle executors, so of two cpus none can be held back for a guarantee.
    return [step for step in steps if not (isinstance(step, workload.SetQuota) and step.guarantee_cpus)]


def _with_extras(trial: Trial, timed: list[Timed]) -> Trial:
    """Add further kinds of work, each to a share of the runs. Each has its own random generator, so that a new kind
    leaves the draws of the others unchanged."""
    shape = trial.shape
    bad_us = trial.bad_us

    def sometimes(name: str, chance: float) -> random.Random | None:
        rng = random.Random(f"{name} {trial.seed}")
        return rng if rng.random() < chance else None

    if rng := sometimes("commands", 0.2):
        trial = _with_steps(trial, workload.RunCommands(3 * SECOND_US, rng.randrange(5, 25)))
    if rng := sometimes("teams", 0.2):  # quotas, priorities and gangs
        trial = _with_steps(trial, *_draw_teams_that_fit(rng, trial))
        if rng.random() < 0.5:
            lent = workload.sleepers(rng.randrange(1, 9), 8, "lent", cpus=0.5, revocable=True) | {"role": "ops"}
            trial = _with_steps(trial, short_work.run_batch(rng, rng.randrange(bad_us), lent, "ops"))
            shape = replace(shape, oversubscription_permille=900)
    if rng := sometimes("volumes", 0.2):
        trial = _with_steps(trial, *short_work.draw_volumes(rng))
        shape = replace(shape, disk_mb=1_024)
    if rng := sometimes("intruder", 0.15):
        trial = _with_steps(
            trial, workload.Intrude(rng.randrange(3 * SECOND_US), rng.choice((50_000, 200_000, 400_000)))
        )
    if rng := sometimes("operations", 0.35):  # jobs, checks, drains, and a replicated event journal
        trial = _with_steps(trial, *short_work.draw_operations(rng, shape.agents, bad_us))
        shape = replace(shape, event_write_delay_ms=1_000)
    if rng := sometimes("short tasks", 0.1):  # short enough to be queued, just before a fault
        fault_us = rng.choice(timed).at_us if timed else rng.randrange(bad_us)
        at_us = max(0, fault_us - rng.randrange(SECOND_US))
        keys = {"command": command(0.02)} if rng.random() < 0.5 else {}  # these write, so they wait for the disk
        trial = _with_steps(trial, workload.RunJob(at_us, workload.sleepers(150, 0.02, "short", **keys), "ann"))
    trial = _with_steps(trial, *short_work.draw_updates(random.Random(f"updates {trial.seed}"), trial.work, bad_us))
    if rng := sometimes("onlooker", 0.5):
        trial = _with_steps(trial, workload.LookAround(rng.randrange(bad_us)))
    if rng := sometimes("actors", 0.15):
        calls = 3 * bad_us // SECOND_US
        at_us = rng.randrange(3 * SECOND_US)
        step = workload.UseActors(at_us, calls, shared=rng.random() < 0.3, upgrades_python=rng.random() < 0.4)
        trial = _with_steps(trial, step)
    return replace(trial, shape=shape)
