"""Plays drawn stores, in a process that may have a planted bug."""

from collections.abc import Iterable
from typing import NamedTuple

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol import instructions
from mesos_actor.simulation.drawing.stores import draw_store_run
from mesos_actor.simulation.runs.trial import play
from mesos_actor.simulation.world.plan import Plan
from mesos_actor.testing import workload
from tests.simulation.judge.scenes import hosts, service


class SeedsBreach(NamedTuple):
    seed: int
    promise: str


def first_breach(seeds: Iterable[int]) -> SeedsBreach | None:
    for seed in seeds:
        trial = draw_store_run(seed)
        error = play(trial, Plan.of(trial.faults)).error
        if error is not None:
            return SeedsBreach(seed, str(error).partition(":")[0])
    return None


def broken_by_restart_after_power_cut() -> set[str]:
    """Return the promises that a restart breaks while a dead host still looks alive."""
    sim = hosts(*["cpus:1;disk:1024"] * 3)
    store = service(0, "db", role="shop", instances=3, volume={"name": "data", "size": 64})
    sim.play([store, workload.OrderJob(108 * SECOND_US, "db", instructions.Restart())])
    sim.run(90)

    (last,) = (process for process in sim.ledger() if process.index == 2)
    sim.faults.crash(last.host, at_s=100, machine=True, restart_after_s=60)
    sim.run(110)
    return {breach.promise for breach in sim.breaches()}
