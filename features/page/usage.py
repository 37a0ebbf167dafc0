"""The use of resources by role over time: every 10 s for an hour, and every 5 minutes for a day. Kept in memory."""

from __future__ import annotations

from collections import deque
from typing import Any, NamedTuple

from ...actors.actor import SECOND_US
from ...protocol.resources.bundle import MILLI
from ..gateway.mirroring.mirrored_state import MirroredState
from .sight import OTHERS, Sight
from .tiles import Load, Tiles, add, by_role, load_of

SAMPLE_US, COARSE_US = 10 * SECOND_US, 300 * SECOND_US
HOUR_SAMPLES, DAY_SAMPLES = 360, 288
MAX_ROLES = 100
"""Roles in one sample; the smaller ones are summed under OTHERS."""


class Sample(NamedTuple):
    """The use at one time."""

    time_us: int
    roles: dict[str, Load]


class Usage:
    """The samples. The time before the first is reconstructed from the tasks that the leader remembers."""

    def __init__(self) -> None:
        self.hour: deque[Sample] = deque(maxlen=HOUR_SAMPLES)
        self.day: deque[Sample] = deque(maxlen=DAY_SAMPLES)
        self.measured_since_us = 0

    def sample(self, now_us: int, state: MirroredState, tiles: Tiles) -> None:
        """Record the present use."""
        if not self.measured_since_us:
            self.measured_since_us = now_us
            self.hour.extend(_reconstructed(state, now_us))
            self.day.extend(list(self.hour)[:: COARSE_US // SAMPLE_US])
        self.hour.append(Sample(now_us, _largest(tiles.roles)))
        if not self.day or now_us - self.day[-1].time_us >= COARSE_US:
            self.day.append(self.hour[-1])

    def series(self, sight: Sight, kind: int, of_day: bool) -> dict[str, Any]:
        """Return `times` in seconds, and for each role its amounts of the resource `KINDS[kind]` at these times."""
        samples = self.day if of_day else self.hour
        roles: dict[str, list[float]] = {}
        for index, sample in enumerate(samples):
            for role, load in by_role(sample.roles.items(), sight).items():
                if load[kind]:
                    shown = role if role in roles or len(roles) < MAX_ROLES else OTHERS
                    if shown not in roles:
                        roles[shown] = [0] * len(samples)
                    roles[shown][index] += load[kind] / MILLI
        times = [sample.time_us // SECOND_US for sample in samples]
        return {"times": times, "roles": roles, "measured_since_us": self.measured_since_us}


def _largest(roles: dict[str, Load]) -> dict[str, Load]:
    if len(roles) <= MAX_ROLES:
        return dict(roles)
    kept: dict[str, Load] = {}
    for rank, (role, load) in enumerate(sorted(roles.items(), key=lambda pair: pair[1], reverse=True)):
        add(kept, role if rank < MAX_ROLES else OTHERS, load)
    return kept


def _reconstructed(state: MirroredState, now_us: int) -> list[Sample]:
    """Samples of the last hour from the launch and end times of the known tasks. Forgotten tasks are missing."""
    start_us = now_us - HOUR_SAMPLES * SAMPLE_US
    steps: list[dict[str, Load]] = [{} for _ in range(HOUR_SAMPLES + 1)]

    def step_at(time_us: int) -> dict[str, Load]:
        return steps[min(HOUR_SAMPLES, max(0, -((start_us - time_us) // SAMPLE_US)))]

    for task in state.tasks.values():
        load = load_of(task.resources)
        add(step_at(task.history[0][0]), task.role, load)
        if task.place:
            add(step_at(task.history[-1][0]), task.role, load, -1)
    samples: list[Sample] = []
    roles: dict[str, Load] = {}
    for index, step in enumerate(steps[:-1]):
        for role, load in step.items():
            add(roles, role, load)
        if roles or samples:
            samples.append(Sample(start_us + index * SAMPLE_US, _largest(roles)))
    return samples
