"""The fuzzer: generates a trial for each seed, runs and checks it, collects coverage, and shrinks failures."""

import concurrent.futures
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from functools import partial
from pathlib import Path

import msgspec

from mesos_actor.protocol.errors import InternalError, MesosActorError
from mesos_actor.protocol.suggestions import command
from mesos_actor.simulation.cluster.cluster import BrokenPromise
from mesos_actor.simulation.drawing.queues import draw_queue_scene
from mesos_actor.simulation.drawing.tiny_runs import draw_tiny_runs
from mesos_actor.simulation.drawing.trials import draw_trial
from mesos_actor.simulation.runs.failure_report import first_difference, tell
from mesos_actor.simulation.runs.reach import Lines, record_lines
from mesos_actor.simulation.runs.replay import DIRECTORY, Replay
from mesos_actor.simulation.runs.shrink import LIMIT_S, MAX_RUNS, Shrinker
from mesos_actor.simulation.runs.story import tell_story, tell_workload
from mesos_actor.simulation.runs.trial import Broken, Trial, TrialRun, play

CHUNK = 8
"""The most seeds that one process is given at a time."""
AHEAD = 4
"""The number of chunks of seeds that are queued for each process, so that no process is idle."""
HASH_SEEDS = ("0", "1", "2", "3")
"""The values of PYTHONHASHSEED under which `check` compares the runs of a seed."""
CHECK_LIMIT_S = 600
"""How long one process of `check` may take."""


class Seen(msgspec.Struct):
    """The statistics of a set of fuzzer runs: faults, rare branches, failures and reached lines."""

    runs: int = 0
    events: int = 0
    virtual_us: int = 0
    faults: dict[str, int] = {}
    """Fault kind -> how often it occurred."""
    sites: dict[str, list[int]] = {}
    """Rare branch -> how often it was reached, taken, and in how many runs it was taken."""
    failures: dict[int, str] = {}
    """Seed -> the first line of what it broke."""
    slowness: dict[str, dict[int, str]] = {}
    """Promise or invariant -> seed -> its failure of the grade *slow*, in a run that has broken nothing else."""
    lines: Lines = {}
    """The lines that the runs have reached, if those were recorded."""

    def add(self, run: TrialRun) -> None:
        """Count what has happened in one run. `runs` counts seeds, so the caller raises that."""
        world = None if run.sim is None else run.sim.world
        sites = {site: [asked, taken, int(taken > 0)] for site, (asked, taken) in run.plan.sites.items()}
        events, virtual_us = (world.events, world.elapsed_us) if world else (0, 0)
        self.join(Seen(0, events, virtual_us, run.plan.coverage(), sites))

    def join(self, other: Seen) -> None:
        """Merge the statistics of another process."""
        self.runs += other.runs
        self.events += other.events
        self.virtual_us += other.virtual_us
        self.faults = dict(Counter(self.faults) + Counter(other.faults))
        for site, counts in other.sites.items():
            mine = self.sites.setdefault(site, [0, 0, 0])
            self.sites[site] = [a + b for a, b in zip(mine, counts, strict=True)]
        self.failures |= other.failures
        for cause, texts in other.slowness.items():
            self.slowness.setdefault(cause, {}).update(texts)
        for path, numbers in other.lines.items():
            self.lines.setdefault(path, set()).update(numbers)


def play_seed(seed: int, *, queues: bool = False, strict: bool = True) -> TrialRun:
    """Run the trial of a seed, or with `queues` its queue scene. Without `strict`, the run tolerates failures of the
    grade *slow*. Raises InternalError if what was drawn is refused."""
    with _naming_seed(seed, queues=queues, strict=strict):
        trial, plan = (draw_queue_scene(seed), None) if queues else draw_trial(seed)
        return play(msgspec.structs.replace(trial, tolerates_slowness=not strict), plan)


def play_runs(seed: int, *, queues: bool = False, strict: bool = True) -> Iterator[TrialRun]:
    """Yield the runs that the search makes for a seed: that of `play_seed`, and then the tiny runs, unless `queues`."""
    yield play_seed(seed, queues=queues, strict=strict)
    if queues:
        return
    with _naming_seed(seed, queues=queues, strict=strict):
        for trial in draw_tiny_runs(seed):
            yield play(msgspec.structs.replace(trial, tolerates_slowness=not strict))


def first_failure(seed: int, *, queues: bool = False, strict: bool = True) -> TrialRun | None:
    """Return the first of a seed's runs that fails; None if all pass."""
    return next((run for run in play_runs(seed, queues=queues, strict=strict) if run.broken is not None), None)


@contextmanager
def _naming_seed(seed: int, *, queues: bool, strict: bool) -> Iterator[None]:
    try:
        yield
    except MesosActorError as error:
        again = command_for(seed, queues=queues, strict=strict)
        raise InternalError(f"seed {seed} cannot be played: {error}; repeat it with: {again}") from error


def command_for(seed: int, *, queues: bool, strict: bool) -> str:
    """Return the command that runs one seed again."""
    flags = [flag for flag, is_set in (("--queues", queues), ("--strict", strict)) if is_set]
    return command("sim", "--seed", seed, "--runs", 1, *flags)


def play_seeds(
    seeds: Iterable[int],
    *,
    queues: bool = False,
    strict: bool = True,
    keep_going: bool = False,
    with_lines: bool = False,
) -> Seen:
    """Run the seeds until one fails. With `keep_going` run all, and count an error of the simulator as a failure."""
    seen = Seen()
    with record_lines(seen.lines) if with_lines else nullcontext():
        for seed in seeds:
            seen.runs += 1
            try:
                _play_and_count(seed, seen, queues=queues, strict=strict)
            except Exception as error:
                if not keep_going:
                    raise
                seen.failures[seed] = f"the simulator has raised {error!r}"
            if seen.failures and not keep_going:
                break
    return seen


def _play_and_count(seed: int, seen: Seen, *, queues: bool, strict: bool) -> None:
    for run in play_runs(seed, queues=queues, strict=strict):
        seen.add(run)
        if run.broken is not None:
            seen.failures[seed] = run.broken.text.partition("\n")[0]
            return
        seen.join(Seen(slowness={str(cause): {seed: text} for cause, text in run.slowness.items()}))


def search(
    seeds: range,
    jobs: int,
    told: Callable[[Seen], None],
    *,
    queues: bool = False,
    strict: bool = True,
    keep_going: bool = False,
    with_lines: bool = False,
) -> Seen:
    """Like `play_seeds`, in `jobs` processes. `told` is the progress callback."""
    seen = Seen()
    play_chunk = partial(play_seeds, queues=queues, strict=strict, keep_going=keep_going, with_lines=with_lines)
    for part in _parts(seeds, jobs, play_chunk):
        seen.join(part)
        told(seen)
        if seen.failures and not keep_going:
            break
    return seen


def _parts(seeds: range, jobs: int, play_chunk: Callable[[range], Seen]) -> Iterator[Seen]:
    size = max(1, min(CHUNK, len(seeds) // jobs))
    chunks = (seeds[begin : begin + size] for begin in range(0, len(seeds), size))
    if jobs <= 1 or len(seeds) == 1:
        yield from map(play_chunk, chunks)
        return
    context = multiprocessing.get_context("spawn")
    others = set(multiprocessing.active_children())
    with concurrent.futures.ProcessPoolExecutor(jobs, context, signal.signal, (signal.SIGINT, signal.SIG_IGN)) as pool:
        waiting: set[concurrent.futures.Future[Seen]] = set()
        try:
            for chunk in chunks:
                waiting.add(pool.submit(play_chunk, chunk))
                if len(waiting) >= jobs * AHEAD:
                    done, waiting = concurrent.futures.wait(waiting, return_when=concurrent.futures.FIRST_COMPLETED)
                    yield from (future.result() for future in done)
            for future in concurrent.futures.as_completed(waiting):
                yield future.result()
        finally:
            # After a failure or Ctrl-C, the pool would play its chunks to their end.
            for worker in set(multiprocessing.active_children()) - others:
                worker.terminate()


# -- a failure --------------------------------------------------------------------------------------------------------


class FailingRun(msgspec.Struct):
    """A failing run of the simulator's fuzzer, and the result of shrinking that run."""

    trial: Trial
    broken: Broken
    drawn: int
    """How many faults there were at first."""
    runs: int
    """Number of runs spent on shrinking."""
    story: str = ""
    file: str = ""
    is_minimal: bool = False
    """Whether shrinking has shown each of the trial's faults to be needed."""


def as_drawn(seed: int, *, queues: bool = False, strict: bool = True) -> FailingRun:
    """Rerun a failing seed without shrinking. Raises InternalError if the failure does not recur."""
    run = first_failure(seed, queues=queues, strict=strict)
    if run is None or (broken := run.broken) is None:
        raise InternalError(f"seed {seed} failed before, and does not any more: the simulation is not deterministic")
    trial = run.recorded()
    again = play(trial).broken
    if again is None or again.what != broken.what:
        # Faults that never occurred still mattered, such as one drawn for a message that was never sent.
        trial = msgspec.structs.replace(run.trial, faults=run.plan.faults())
    return FailingRun(trial, broken, len(trial.faults), 1)


def shrink(
    found: FailingRun,
    max_runs: int = MAX_RUNS,
    told: Callable[[int, Trial], None] = lambda runs, best: None,
    limit_s: float = LIMIT_S,
) -> FailingRun:
    """Shrink a failing run. No further attempt begins after `limit_s` seconds."""
    shrinker = Shrinker(found.trial, found.broken, max_runs=max_runs, limit_s=limit_s, told=told)
    trial = shrinker.shrink()
    return FailingRun(trial, shrinker.broken, found.drawn, shrinker.runs, is_minimal=shrinker.is_minimal)


def write_down(found: FailingRun, directory: Path = Path(DIRECTORY)) -> FailingRun:
    """Write the replay file and add the failure report. Raises StorageError."""
    run = play(found.trial)
    replay = Replay(broken=found.broken, trial=found.trial, digest=run.sim.world.digest if run.sim else "")
    found.file = str(replay.write(directory))
    again = [command("replay", found.file)]
    if run.sim is not None and isinstance(run.error, BrokenPromise):
        found.story = tell_story(run.sim, run.error.breach, found.trial.faults, again)
    elif run.sim is not None:
        world = run.sim.world
        file = Path(found.file).with_suffix(".txt")
        drawn = found.drawn if found.is_minimal else None
        workload = tell_workload(run.sim)
        text = found.broken.text
        found.story = tell(world, text, found.trial.faults, drawn=drawn, workload=workload, again=again, file=file)
    return found


# -- is it deterministic? ---------------------------------------------------------------------------------------------


def digest_of(seed: int) -> str:
    """Return a digest of a seed's whole runs and their outcomes."""
    return ", ".join(map(_digest, play_runs(seed)))


def _digest(run: TrialRun) -> str:
    digest = run.sim.world.digest if run.sim is not None else ""
    return f"{digest} {run.broken.what if run.broken else 'well'}"


def check(seeds: range) -> str:
    """Check determinism by running each seed in processes with different PYTHONHASHSEED values. Returns where two runs
    diverge, or an empty string. Raises InternalError if a process fails."""
    digests = {hash_seed: _in_process(hash_seed, "digest", *map(str, seeds)) for hash_seed in HASH_SEEDS}
    for place, seed in enumerate(seeds):
        words = [digests[hash_seed][place] for hash_seed in HASH_SEEDS]
        if len(set(words)) > 1:
            other = next(at for at, word in enumerate(words) if word != words[0])
            mine = _in_process(HASH_SEEDS[0], "trace", str(seed))
            theirs = _in_process(HASH_SEEDS[other], "trace", str(seed))
            pair = f"PYTHONHASHSEED {HASH_SEEDS[0]} and {HASH_SEEDS[other]}"
            return f"seed {seed} is not the same run under {pair}:\n{first_difference(mine, theirs)}"
    return ""


def _in_process(hash_seed: str, what: str, *arguments: str) -> list[str]:
    command = [sys.executable, "-m", "mesos_actor.simulation.runs.fuzzer", what, *arguments]
    env = {**os.environ, "PYTHONHASHSEED": hash_seed}
    ended = subprocess.run(command, env=env, capture_output=True, text=True, timeout=CHECK_LIMIT_S, check=False)
    if ended.returncode:
        raise InternalError(f"{' '.join(command[1:])} ended with {ended.returncode}: {ended.stderr[-500:]}")
    return ended.stdout.splitlines()


def _main(what: str, seeds: list[int]) -> None:
    for seed in seeds:
        if what == "digest":
            print(digest_of(seed))
        else:
            for run in play_runs(seed):
                print("\n".join(run.sim.world.trace() if run.sim is not None else []))


def rate(seen: Seen, since_s: float) -> str:
    """Format the fuzzer's throughput."""
    took_s = max(1e-9, time.perf_counter() - since_s)
    virtual = seen.virtual_us / 1e6 / took_s
    return f"{seen.runs / took_s:.1f} runs/s, {seen.events / took_s:,.0f} events/s, {virtual:,.0f} virtual s/s"


if __name__ == "__main__":
    _main(sys.argv[1], [int(word) for word in sys.argv[2:]])
