"""Plants random one-line bugs in the job schedulers, the agent and the leader, and shows what the fault search misses.

Some seeds are first played without a bug. Each mutant then gets those of them that reach its line, and after those
fresh seeds, until a run fails or its time is up. A mutant that changes a ledger and passes is printed with the
change. Read it: it is harmless, or else the judge has a gap.
"""

import argparse
import itertools
import random
import signal
import time
from collections import Counter
from multiprocessing.connection import Connection
from pathlib import Path
from typing import NamedTuple

import coverage

from mesos_actor.simulation.runs.fuzzer import play_seed
from mesos_actor.simulation.runs.trial import TrialRun

from .draw import Mutant, draw, find_paths
from .runner import SILENCE_S, Runner, fork, limit_memory

AREAS = {
    "job schedulers": "features/jobs/batch/*.py features/jobs/service/*.py features/jobs/cron.py"
    " features/jobs/lost_hosts.py features/jobs/placement.py",
    "agent": "actors/agent.py actors/agent_parts/*.py",
    "leader": "actors/master_parts/*.py actors/master_parts/state/*.py actors/master_parts/sharing/*.py"
    " actors/master_parts/scheduling/**/*.py",
}
ENDLESS_CPU_S = 20
"""After this, a run is taken to loop for ever."""
FRESH_SEEDS = 1_000_000
"""How far beyond the recorded seeds the fresh ones begin."""
SHOWN_ROWS = 4


class Baseline(NamedTuple):
    """The run of a seed without a mutant."""

    seed: int
    cpu_s: float
    ledger: Counter[str]
    lines: dict[str, set[int]]


def read_ledger(run: TrialRun) -> Counter[str]:
    """Return what users would see of the run, in whole seconds: the processes, the jobs' ends and the rented hosts."""
    assert run.sim is not None
    record = run.sim.read_record()
    names = {job_id: job.name for job in record.jobs for job_id in job.ids}
    rows = [
        f"{process.start_s:6.0f} to {process.end_s:.0f} s: {names.get(process.job_id, 'a framework')}.{process.index}"
        f" on {process.host}, ended by {process.ended_by} ({process.exit_status})"
        for process in record.processes
    ]
    rows += [f"{job.ended_s:6.0f} s: {job.name} ends: {job.outcome[:80]}" for job in record.jobs]
    rows += [f"{rental.start_s:6.0f} to {rental.end_s:.0f} s: rent of {rental.host}" for rental in record.rentals]
    return Counter(rows)


def record_baseline(seed: int, files: list[str]) -> Baseline | None:
    """Play a seed, and note the lines of `files` that it reaches. Returns None if it fails without a mutant."""
    paths = {file: str(Path(file).resolve()) for file in files}
    tracer = coverage.Coverage(data_file=None, config_file=False, include=list(paths.values()))
    began_s = time.process_time()
    with tracer.collect():
        run = play_seed(seed)
    cpu_s = time.process_time() - began_s
    if run.broken is not None:
        print(f"seed {seed} is left out, since it fails without a mutant: {run.broken.what}", flush=True)
        return None

    data = tracer.get_data()
    lines = {file: set(data.lines(path) or ()) for file, path in paths.items()}
    return Baseline(seed, cpu_s, read_ledger(run), lines)


def describe_change(baseline: Baseline, ledger: Counter[str]) -> str:
    lacking = sorted(baseline.ledger - ledger)
    added = sorted(ledger - baseline.ledger)
    rows = [f"- {row}" for row in lacking[:SHOWN_ROWS]] + [f"+ {row}" for row in added[:SHOWN_ROWS]]
    return "\n    ".join([f"seed {baseline.seed}: {len(lacking)} rows lack, and {len(added)} are new", *rows])


def try_mutant(runner: Runner, mutant: Mutant, reaching: list[Baseline], limit_s: float) -> tuple[str, str]:
    """Return `found`, `changed` or `same`, and the evidence. An exception and an endless run count as found."""
    # Cheap seeds tend to come first, but each mutant gets other ones.
    rng = random.Random(mutant.key)
    baselines = {
        baseline.seed: baseline for baseline in sorted(reaching, key=lambda run: run.cpu_s * rng.uniform(1, 4))
    }

    def work(pipe: Connection) -> None:
        runner.plant(mutant)
        limit_memory()
        changes = []
        for seed in itertools.chain(baselines, itertools.count(FRESH_SEEDS + min(baselines))):
            if time.process_time() > limit_s:
                break
            pipe.send(("found", f"seed {seed} raises or never ends"))
            signal.setitimer(signal.ITIMER_PROF, ENDLESS_CPU_S)
            run = play_seed(seed)
            if run.broken is not None:
                pipe.send(("found", f"after {time.process_time():.0f} s, seed {seed}: {run.broken.what}"))
                return
            if seed in baselines and (ledger := read_ledger(run)) != baselines[seed].ledger:
                changes.append(describe_change(baselines[seed], ledger))
        pipe.send(("changed" if changes else "same", "\n  ".join(changes[:2])))

    outcome, evidence = fork(work, SILENCE_S)[-1]
    return outcome, evidence


def main() -> None:
    parser = argparse.ArgumentParser("scripts/checks/mutants search", description=__doc__)
    parser.add_argument("--count", type=int, default=200, help="mutants, evenly over the three areas")
    parser.add_argument("--seed", type=int, default=1, help="draws the mutants, and is the first recorded seed")
    parser.add_argument("--runs", type=int, default=60, help="the seeds that are recorded without a mutant")
    parser.add_argument("--seconds", type=float, default=5, help="the CPU time after which a mutant gets no new seed")
    parser.add_argument("--only", type=int, nargs="+", metavar="NUMBER", help="try only these mutants of the draw")
    options = parser.parse_args()

    files = {area: list(map(str, find_paths(Path(), patterns.split()))) for area, patterns in AREAS.items()}
    all_files = [file for of_area in files.values() for file in of_area]
    recorded = (record_baseline(seed, all_files) for seed in range(options.seed, options.seed + options.runs))
    baselines = [baseline for baseline in recorded if baseline is not None]
    runner = Runner([], all_files)
    draws = {area: draw(Path(), of_area, options.seed) for area, of_area in files.items()}

    counts = Counter[str]()
    for number, area in zip(range(1, options.count + 1), itertools.cycle(AREAS)):
        for mutant in (mutant for mutant in draws[area] if mutant.body_line):
            reaching = [baseline for baseline in baselines if mutant.line in baseline.lines[mutant.file]]
            if reaching:
                break
            counts["drawn again, since no seed reaches the line"] += 1
        else:
            raise SystemExit(f"scripts/checks/mutants: the seeds reach too few places of the {area}; lower --count")
        if options.only and number not in options.only:
            continue

        outcome, evidence = try_mutant(runner, mutant, reaching, options.seconds)
        counts[outcome] += 1
        print(f"\n{number} {outcome}: line {mutant.line} of {mutant.key}\n  {evidence}".rstrip(), flush=True)
    print("", *(f"{count:4} {outcome}" for outcome, count in counts.items()), sep="\n")


if __name__ == "__main__":
    main()
