"""Shrinks a failing run by delta debugging (Zeller and Hildebrandt 2002): first the workload, then the faults. Faults
are first removed in groups: by host, by kind and by link.

A smaller run is accepted if it fails the same check for the same cause. Faults are indexed per link and per
disk, so removing one does not move the others, and usually one or two remain. If more remain, many small delays are
having the effect of one well-placed fault. The shrinker then tries random runs with one or two faults derived from the
remaining ones: similar faults elsewhere, or simpler faults on the same hosts. It also tries such runs at the start,
because removing many faults step by step takes many runs.
"""

import random
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import Address, node_of
from mesos_actor.simulation.cluster.workload import AnyStep, ApplyPool, RunJob
from mesos_actor.simulation.runs.trial import Broken, ClusterShape, Trial, TrialRun, play
from mesos_actor.simulation.world.faults import (
    AnyFault,
    Break,
    Crash,
    Cut,
    Delay,
    DieAtSync,
    Duplicate,
    FailSync,
    LinkFault,
    Reorder,
    SlowSync,
    Stall,
    Timed,
    hosts_of,
    place_of,
)
from mesos_actor.simulation.world.schedule import START_US

MAX_RUNS = 600
"""Maximum runs per shrink. After that, the smallest trial so far is returned."""
LIMIT_S = 120.0
"""The time after which the shrinker begins no further run. A run that never settles is hundreds of times longer than
one that fails early, so the number of runs alone bounds nothing.
"""
FEW = 2
"""The number of faults at which a trial is small enough."""
DRAWS = 100
"""Random runs for each fault count from 1 to FEW, when nothing else helps."""
FIRST_DRAWS = 25
"""The number of random runs for each fault count that are tried before anything else."""
DIRECTED = 120
"""Number of messages of the fault-free run that are targeted with a single fault, one per run."""
BEFORE_US = 2_000
"""How long before the message's arrival the fault starts, so that it is in flight or about to be sent."""
STRETCHES = (0.25, 1, 1, 4, 16)
"""Factors by which a derived partition, pause or delay is longer than the original."""
LASTING_S = (0.05, 0.3, 1.0, 4.0, 15.0)
"""Durations of a partition or host outage that replaces a message or sync fault."""
NEEDED_KEYS = ("name", "task", "command", "schedule", "resources", "max", "commands")
"""The keys that are never removed, since a job file or a pool's file would become invalid, or of another kind."""


class Spent(Exception):
    """The exception that ends shrinking when its budget of runs or of time is used up."""


class Shrinker:
    """A test-case reducer that shrinks one failing trial by delta debugging. `best` is the smallest trial so far that
    reproduces `broken`.
    """

    def __init__(
        self,
        trial: Trial,
        broken: Broken,
        *,
        max_runs: int = MAX_RUNS,
        limit_s: float = LIMIT_S,
        run: Callable[[Trial], TrialRun] = play,
        told: Callable[[int, Trial], None] = lambda runs, best: None,
    ) -> None:
        """`told` is called with the runs spent and the best trial, before each run."""
        self.best = trial
        self.broken = broken
        self._original = broken
        self.runs = 0
        #: when the best trial fails; later faults cannot be the cause
        self._end_us = trial.bad_us
        #: the latest trial from which no single fault could be removed
        self._minimized: Trial | None = None
        self._max_runs = max_runs
        self._deadline_s = time.monotonic() + limit_s
        self._run = run
        self._told = told

    @property
    def is_minimal(self) -> bool:
        """Whether each fault of `best` was shown to be needed, which the budget may have prevented."""
        return self.best == self._minimized

    def shrink(self) -> Trial:
        """The smallest trial found."""
        try:
            before = None
            self._groups()
            if self.best.cancels_jobs:  # a busy day has few faults, and much work
                self._work()
            self._draw(FIRST_DRAWS)
            self._direct()
            while before != self.best:  # a smaller workload may need fewer faults, and the other way round
                before = self.best
                self._shape()
                self._work()
                self._groups()
                self._direct()
                minimize(self.best.faults, self._with_faults)
                self._minimized = self.best
                self._values()
                if before == self.best:
                    self._draw(DRAWS)
        except Spent:
            pass
        return self.best

    def still_breaks(self, trial: Trial) -> bool:
        """Run the trial, and make it the best one if it fails in the same way."""
        if self.runs >= self._max_runs or time.monotonic() >= self._deadline_s:
            raise Spent
        self._told(self.runs, self.best)
        self.runs += 1
        try:
            run = self._run(trial)
        except InvalidInput:
            return False  # a job file needs the key that was left out
        broken = run.broken
        if broken is None or not broken.has_cause_of(self._original):
            return False
        self.best = trial
        self.broken = broken
        self._end_us = run.sim.world.elapsed_us if run.sim is not None else trial.bad_us
        return True

    def _with_faults(self, faults: Sequence[AnyFault]) -> bool:
        return self.still_breaks(replace(self.best, faults=tuple(faults)))

    def _groups(self) -> None:
        """Try removing all faults, then all of one host, kind or link. Most are unrelated to the failure."""
        if self.best.faults and self._with_faults(()):
            return
        for groups_of in (hosts_of, lambda fault: (fault.kind,), lambda fault: (hosts_of(fault),)):
            tried: set[object] = set()
            while group := min(
                {group for fault in self.best.faults for group in groups_of(fault)} - tried, key=repr, default=None
            ):
                tried.add(group)
                self._with_faults([fault for fault in self.best.faults if group not in groups_of(fault)])

    def _direct(self) -> None:
        """Aim a single fault at each kind of message on each link of the fault-free run. Many small faults often amount
        to one late message (compare Alvaro, Rosen and Hellerstein 2015, who search for the messages that matter)."""
        if len(self.best.faults) <= FEW or self.best.cancels_jobs:
            return
        self.runs += 1
        calm = self._run(replace(self.best, faults=()))
        sent = _sent(calm)
        rng = random.Random(f"direct {self.best.seed} {self.runs}")
        for kind in rng.sample(sorted(sent), min(len(sent), DIRECTED)):
            _, source, destination = kind
            at_us = max(0, rng.choice(sent[kind]) - BEFORE_US)
            lasts_us = rng.choice((1_000_000, 4_000_000))
            fault = rng.choice(
                (
                    *(Stall(source, destination, at_us, lasts_us), Stall(source, destination, at_us, 5_000_000)),
                    *(Cut(source, destination, at_us, lasts_us, one_way=True), Break(source, destination, at_us)),
                )
            )
            if self._with_faults((fault,)):
                return

    def _draw(self, draws: int) -> None:
        """Try random runs with fewer faults, derived from the remaining ones, until one fails in the same way."""
        left = self.best.faults
        if self.best.cancels_jobs:
            return  # its faults come together for a reason, and each run is long
        rng = random.Random(f"shrink {self.best.seed} {draws}")
        where: dict[tuple[str, ...], list[AnyFault]] = {}
        for fault in left:  # most are between masters, which send the most messages
            where.setdefault(hosts_of(fault), []).append(fault)
        places = list(where.values())
        bad_us = max(1, min(self.best.bad_us, self._end_us))
        for size in range(1, min(FEW, len(left) - 1) + 1):
            for _ in range(draws):
                alike = [rng.choice(rng.choice(places)) for _ in range(size)]
                drawn = tuple(likened(rng, fault, bad_us) for fault in alike)
                seed = rng.choice((self.best.seed, rng.randrange(1_000)))
                struck = set(map(place_of, drawn))
                if len(struck) == size and self.still_breaks(replace(self.best, seed=seed, faults=drawn)):
                    return

    def _shape(self) -> None:
        """Reset cluster settings to their defaults where possible. FIFO links come first, to make reordering
        explicit."""
        plain = ClusterShape()
        for name in ("fifo", "sync_us", "compact_entries", "cpus", "event_write_delay_ms", "history"):
            value = getattr(plain, name)
            if getattr(self.best.shape, name) != value:
                shape = replace(self.best.shape, **{name: value})
                self.still_breaks(replace(self.best, shape=shape))

        # Only the last machine can go, because faults name the others by their numbers.
        while len(machines := self.best.shape.machines) > 1:
            if not self.still_breaks(replace(self.best, shape=replace(self.best.shape, machines=machines[:-1]))):
                break

    def _work(self) -> None:
        def attempt(work: Sequence[AnyStep]) -> bool:
            return self.still_breaks(replace(self.best, work=tuple(work)))

        minimize(self.best.work, attempt)
        for place in range(len(self.best.work)):
            self._file(place)

    def _file(self, place: int) -> None:
        """Simplify the file of one step, trying each simplification once."""
        tried = 0
        while isinstance(step := self.best.work[place], RunJob | ApplyPool):
            files = list(simpler_files(step.file))
            if tried >= len(files):
                return
            work = (*self.best.work[:place], replace(step, file=files[tried]), *self.best.work[place + 1 :])
            tried += not self.still_breaks(replace(self.best, work=work))

    def _values(self) -> None:
        """Reduce delays to the smallest round number of milliseconds that still fails."""
        for place, fault in enumerate(self.best.faults):
            for simpler in _simpler(fault):
                faults = (*self.best.faults[:place], simpler, *self.best.faults[place + 1 :])
                if self.still_breaks(replace(self.best, faults=faults)):
                    break


def simpler_files(table: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the job file without one key or one group, or with fewer instances."""
    for key, value in table.items():
        if key not in NEEDED_KEYS:
            yield {other: kept for other, kept in table.items() if other != key}
        if key == "instances" and value > 2:
            yield table | {key: value // 2}
        if key == "task" and len(value) > 1:
            yield table | {key: value[:-1]}
        for place, group in enumerate(value if key == "task" else ()):
            yield from (
                table | {key: [*value[:place], simpler, *value[place + 1 :]]} for simpler in simpler_files(group)
            )


def _sent(run: TrialRun) -> dict[tuple[str, str, str], list[int]]:
    """Map (class, source, destination) to arrival times since the start. Omits periodic messages and those between
    masters."""
    sent: dict[tuple[str, str, str], list[int]] = {}
    for event in run.sim.world.history() if run.sim is not None else ():
        if event.message is not None and event.tells and run.sim is not None:
            source = run.sim.world.nodes.get(node_of(Address(event.sender)), event.host)
            if source != event.host and not (run.sim.is_master(source) and run.sim.is_master(event.host)):
                key = (type(event.message).__name__, source, event.host)
                sent.setdefault(key, []).append(event.time_us - START_US)
    return sent


def _simpler(fault: AnyFault) -> list[AnyFault]:
    if isinstance(fault, Duplicate) and fault.late_us != (0, 0):
        return [replace(fault, late_us=(0, 0))]
    if isinstance(fault, Delay | Reorder | SlowSync):
        rounded = [by_us for by_us in (10_000, 100_000, 1_000_000) if by_us < fault.by_us]
        return [replace(fault, by_us=by_us) for by_us in rounded]
    return []


def likened(rng: random.Random, fault: AnyFault, bad_us: int) -> AnyFault:
    """Return a fault that may have the same effect: a moved one, or a stronger one on the same link or host."""
    if isinstance(fault, Timed) or rng.random() < 0.5:
        return moved(rng, fault, bad_us)
    at_us = rng.randrange(bad_us)
    if isinstance(fault, LinkFault):
        first = fault.source
        other = fault.destination
        lasts_us = round(rng.choice(LASTING_S) * 1_000_000)
        cut = Cut(first, other, at_us, lasts_us, one_way=rng.random() < 0.5)
        return rng.choice((Break(first, other, at_us), Stall(first, other, at_us, lasts_us), cut))
    if isinstance(fault, DieAtSync | SlowSync | FailSync):
        return Crash(fault.host, at_us, round(rng.choice(LASTING_S) * 1_000_000))
    return moved(rng, fault, bad_us)


def moved(rng: random.Random, fault: AnyFault, bad_us: int) -> AnyFault:
    """Return a similar fault elsewhere on its link, disk or host, or at another time, and perhaps longer."""
    changes: dict[str, Any] = {}
    if isinstance(fault, Timed):
        changes["at_us"] = rng.choice((fault.at_us, rng.randrange(bad_us)))
    else:
        changes["nth"] = rng.choice((fault.nth, rng.randrange(fault.nth + 1), rng.randrange(2 * fault.nth + 10)))
    for name in ("lasts_us", "restart_after_us", "by_us"):
        if (value := getattr(fault, name, None)) is not None:
            changes[name] = max(1, min(bad_us, round(value * rng.choice(STRETCHES))))
    return replace(fault, **changes)


def minimize[T](items: Sequence[T], attempt: Callable[[Sequence[T]], bool]) -> list[T]:
    """Return a minimal subsequence of `items` for which `attempt` is true, by delta debugging: no single item can be
    removed. Assumes that `attempt(items)` is true."""
    kept = list(items)
    if kept and attempt([]):
        return []
    size = -(-len(kept) // 2)
    while len(kept) > 1:
        begin = 0
        before = len(kept)
        while begin < len(kept) and len(kept) > 1:
            rest = kept[:begin] + kept[begin + size :]
            if rest and attempt(rest):
                kept = rest  # the next chunk is now at this position
            else:
                begin += size
        if size == 1 and len(kept) == before:
            break
        size = max(1, size // 2)
    return kept
