"""Scenarios: combinations of faults and workload steps that independent random draws rarely produce.

Real faults are correlated: a bad link causes a leader change, and the old leader returns while messages from its first
term are still in flight. With independent draws, only one run in ten thousand shows the combination. A random trial
includes each scenario here with a given probability.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import NamedTuple

from ...actors.actor import SECOND_US
from ..cluster.workload import AnyStep, Submit, Transfer
from ..world.faults import Clock, Crash, Stall, Timed

STORM = 14
"""Number of leader changes, and of stalls, in `storm`."""
ROUND_US = 6 * SECOND_US
"""Duration of one cycle in `seesaw`, in which a master loses and regains leadership."""


class Scene(NamedTuple):
    """The cluster for which a scenario is generated."""

    masters: list[str]
    agents: list[str]
    frameworks: dict[str, int]
    """Framework name -> start time."""
    bad_us: int


Situation = tuple[list[AnyStep], list[Timed]]
"""Steps of the work, and faults, that are added to those of a trial."""


def storm(rng: random.Random, scene: Scene) -> Situation:
    """Change leaders repeatedly while their links stall, so that messages to one leader arrive in later terms."""
    steps: list[AnyStep] = []
    faults: list[Timed] = []
    for _ in range(STORM):
        at_us, master = rng.randrange(scene.bad_us), rng.choice(scene.masters)
        if rng.random() < 0.5:
            steps.append(Transfer(at_us))
        else:
            faults.append(Crash(master, at_us, round(rng.choice((0.3, 1.0)) * SECOND_US)))
        at_us, lasts_us = rng.randrange(scene.bad_us), round(rng.choice((2.0, 5.0)) * SECOND_US)
        faults.append(Stall(rng.choice(scene.agents), rng.choice(scene.masters), at_us, lasts_us))
    return steps, faults


def seesaw(rng: random.Random, scene: Scene) -> Situation:
    """Alternate leadership between two masters while new work arrives. One link of one master stalls for longer than a
    term, so that messages from and to that master arrive in a different term."""
    steps: list[AnyStep] = []
    faults: list[Timed] = []
    one, other = rng.sample(range(len(scene.masters)), 2)
    for begin_us in range(SECOND_US, scene.bad_us - ROUND_US + 1, ROUND_US):
        times = sorted(rng.randrange(ROUND_US) for _ in range(3))
        steps += [
            Transfer(begin_us + at_us, to)
            for at_us, to in zip(times, rng.choice(((one, other, one), (other, one, other))), strict=True)
        ]
        steps.append(Submit(begin_us + rng.randrange(ROUND_US), rng.randrange(4, 25), rng.choice((100, 1_000))))
        line = [scene.masters[one], rng.choice(scene.agents)]
        rng.shuffle(line)
        lasts_us = rng.randrange(SECOND_US, ROUND_US)
        faults.append(Stall(line[0], line[1], begin_us + rng.randrange(ROUND_US), lasts_us))
    return steps, faults


def absence(rng: random.Random, scene: Scene) -> Situation:
    """Disconnect a framework for a few seconds during a leader change, with large clock skew between masters."""
    name, begin_us = rng.choice(list(scene.frameworks.items()))
    at_us = begin_us + rng.randrange(SECOND_US // 2, scene.bad_us // 2)
    away = Crash(name, at_us, rng.randrange(2, 6) * SECOND_US)
    clocks: list[Timed] = [
        Clock(master, 0, rng.choice((-1, 1)) * rng.randrange(1_000, 5_000) * SECOND_US, 0)
        for master in scene.masters
        if rng.random() < 0.5
    ]
    return [Transfer(at_us + rng.randrange(SECOND_US // 2, away.restart_after_us or 1))], [away, *clocks]


SITUATIONS: dict[Callable[[random.Random, Scene], Situation], float] = {storm: 0.1, seesaw: 0.2, absence: 0.15}
"""Probability of each scenario in a run with several masters."""
