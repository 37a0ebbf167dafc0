"""The commands `sim` and `replay`, which run simulated clusters."""

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Annotated

from msgspec.structs import replace
from typer import Argument, BadParameter, Option

from mesos_actor.apps.cli.options import FileVars, number_option, parse_variables, seconds_option
from mesos_actor.apps.cli.output import note, write_file
from mesos_actor.apps.cli.simulate_files import simulate_files
from mesos_actor.protocol.errors import ConfigError
from mesos_actor.protocol.resources.bundle import Attributes
from mesos_actor.runtime.progress import activity
from mesos_actor.simulation.cluster.cluster import BrokenPromise
from mesos_actor.simulation.judge.promises import SLOW_CAUSES
from mesos_actor.simulation.runs import failure_report as diagram
from mesos_actor.simulation.runs import fuzzer
from mesos_actor.simulation.runs.failure_report import concerning, first_difference, tell
from mesos_actor.simulation.runs.fuzzer import Seen
from mesos_actor.simulation.runs.reach import format_missed, format_shares, measure_functions
from mesos_actor.simulation.runs.replay import DIRECTORY, read_replay
from mesos_actor.simulation.runs.shrink import LIMIT_S
from mesos_actor.simulation.runs.story import tell_story, tell_workload
from mesos_actor.simulation.runs.trial import Machine, Trial, TrialRun

TOLD_EVERY_S = 5.0
"""The interval between the progress lines of `sim`."""
MAX_JOBS = 256
"""The most simulations that run in parallel."""
MAX_SEEDS_PER_CAUSE = 10
"""The most seeds that are listed for one cause."""
RUNS = 100
"""The default number of simulations without job files."""
BAD_DAYS = 20
"""The default number of simulations with job files."""
HOSTS = 3
"""The default number of simulated hosts for job files."""
MAX_HOSTS = 100
"""The most simulated hosts for job files."""
RESOURCES = "cpus:8;mem:32GiB;disk:500GiB;ports:[31000-32000]"
"""The default resources of a simulated host."""
TASK_S = 120.0
"""The default run time of a simulated batch's task."""


def sim(
    files: Annotated[
        list[Path] | None,
        Argument(metavar="[FILE]...", help="Your own services, batches and cron jobs. Default: random jobs."),
    ] = None,
    runs: Annotated[
        int | None, number_option(f"How many simulations to run. Default: {RUNS}, or {BAD_DAYS} with files.", 1)
    ] = None,
    jobs: Annotated[
        int | None, number_option("How many simulations to run in parallel. Default: one for each core.", 1, MAX_JOBS)
    ] = None,
    seed: Annotated[int, number_option("The first seed.", 0)] = 0,
    queues: Annotated[
        bool, Option("--queues", help="Draw only queues, offers and preemption. Such runs are about ten times faster.")
    ] = False,
    strict: Annotated[bool, Option("--strict", help="Fail also if the cluster was only slower than promised.")] = False,
    check: Annotated[
        bool,
        Option(
            "--check",
            help="Check determinism instead: run each seed under four values of PYTHONHASHSEED, and compare the runs.",
        ),
    ] = False,
    output: Annotated[
        Path, Option("--output", metavar="DIR", help="Where a failing run is written.", file_okay=False)
    ] = Path(".sim-failures"),
    keep_going: Annotated[
        bool, Option("--keep-going", help="Run all seeds, and list those that fail instead of shrinking the first.")
    ] = False,
    reach: Annotated[
        Path | None,
        Option(
            "--reach",
            metavar="FILE",
            help="Print which share of the pure code the runs have reached, and list the other lines in this file.",
            dir_okay=False,
        ),
    ] = None,
    shrink_time: Annotated[float, seconds_option("How long a failing run may be shrunk.", 0)] = LIMIT_S,
    hosts: Annotated[int, number_option("With files: how many hosts the cluster has.", 1, MAX_HOSTS)] = HOSTS,
    resources: Annotated[str, Option(metavar="TEXT", help="With files: what each host has.")] = RESOURCES,
    attributes: Annotated[
        list[str] | None,
        Option(
            metavar="TEXT", help="With files: a host's attributes, such as zone:a. Repeat it, and hosts take turns."
        ),
    ] = None,
    task_time: Annotated[float, seconds_option("With files: how long each task of a batch runs.", 1)] = TASK_S,
    var: FileVars = None,
) -> None:
    """Run simulated clusters with random faults, one for each seed.

    With files, play those jobs through bad days, and print how long each service was down and how much work each batch
    repeated. The exit status is 1 if a job can never start.

    Without files, search for bugs in the cluster until a run fails. A run in which the cluster does something wrong
    is shrunk, summarised, and written to a replay file; the exit status is 1. Runs in which the cluster was only slower
    than promised are listed by cause, and fail only with --strict.

    \b
    Example: mesos-actor sim web.toml sweep.toml --hosts 4
    """
    default_runs = BAD_DAYS if files else RUNS
    seeds = range(seed, seed + (runs or default_runs))
    of_shrinking = {"--shrink-time": shrink_time != LIMIT_S, "--output": output != Path(DIRECTORY)}
    of_search = {
        "--jobs": jobs is not None,
        "--queues": queues,
        "--strict": strict,
        "--keep-going": keep_going,
        "--reach": reach is not None,
    }
    if files:
        others = {"--check": check, "--shrink-time": shrink_time != LIMIT_S}
        _refuse_options(of_search | others, "with files")
        machines = _describe_hosts(hosts, resources, attributes or [""])
        simulate_files(files, parse_variables(var), machines, task_time, seeds, output)
        return

    of_hosts = {"--hosts": hosts != HOSTS, "--resources": resources != RESOURCES, "--attributes": bool(attributes)}
    _refuse_options(of_hosts | {"--task-time": task_time != TASK_S, "--var": bool(var)}, "without job files")
    if check:
        _refuse_options(of_search | of_shrinking, "with --check")
        _check_determinism(seeds)
        return
    if keep_going:
        _refuse_options(of_shrinking, "with --keep-going")

    seen = _search(seeds, jobs or _count_cores(), keep_going, reach, queues=queues, strict=strict)
    if seen.slowness:
        _print_slowness(seen, queues=queues)
    if not seen.failures:
        print("no work or data was harmed" if seen.slowness else "no invariant or promise was broken")
        return
    if keep_going:
        _print_failures(seen, queues=queues, strict=strict)
    else:
        _shrink_and_tell(fuzzer.as_drawn(min(seen.failures), queues=queues, strict=strict), shrink_time, output)
    raise SystemExit(1)


def _count_cores() -> int:
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def _refuse_options(given: dict[str, bool], when: str) -> None:
    for option, is_given in given.items():
        if is_given:
            raise BadParameter(f"has no effect {when}; leave it out", param_hint=option)


def _describe_hosts(count: int, resources: str, attributes: list[str]) -> list[Machine]:
    if len(attributes) > count:
        raise BadParameter(
            f"is given more often than there are hosts ({count}); raise --hosts", param_hint="--attributes"
        )
    tables = [{attribute.name: attribute.value for attribute in Attributes.parse(text)} for text in attributes]
    return [Machine(resources=resources, attributes=tables[number % len(tables)]) for number in range(count)]


def _check_determinism(seeds: range) -> None:
    with activity(f"playing {len(seeds)} seeds four times"):
        difference = fuzzer.check(seeds)
    if difference:
        print(difference)
        raise SystemExit(1)
    print(f"{len(seeds)} seeds: each is the same run under four values of PYTHONHASHSEED")


class _ProgressNotes:
    """Writes a line every TOLD_EVERY_S, so that a log without a terminal shows progress too."""

    def __init__(self) -> None:
        self.began_s = time.perf_counter()
        self._last_s = self.began_s

    def offer(self, text: str) -> None:
        if time.perf_counter() - self._last_s > TOLD_EVERY_S:
            self._last_s = time.perf_counter()
            note(text)


def _search(seeds: range, jobs: int, keep_going: bool, reach: Path | None, *, queues: bool, strict: bool) -> Seen:
    if reach is not None:
        write_file(reach, "", f"--reach {reach}")  # a wrong path should not show only after a long search
    notes = _ProgressNotes()
    told_seeds: set[int] = set()

    def told(seen: Seen) -> None:
        shown.text = f"{seen.runs} of {len(seeds)} runs"
        shown.fraction = seen.runs / len(seeds)
        notes.offer(f"{shown.text}, {fuzzer.rate(seen, notes.began_s)}")
        for failed in sorted(seen.failures.keys() - told_seeds):
            told_seeds.add(failed)
            note(f"seed {failed} fails: {seen.failures[failed]}")

    with activity(f"0 of {len(seeds)} runs") as shown:
        seen = fuzzer.search(
            seeds, jobs, told, queues=queues, strict=strict, keep_going=keep_going, with_lines=reach is not None
        )
    print(f"{seen.runs} runs, {seen.virtual_us / 1e6:,.0f} virtual s, {fuzzer.rate(seen, notes.began_s)}")
    _print_coverage(seen)

    if reach is not None:
        functions = measure_functions(seen.lines)
        print(f"\n{format_shares(functions)}")
        write_file(reach, format_missed(functions), f"--reach {reach}")
        print(f"the lines that no run has reached are listed in {reach}\n")
    return seen


def _print_slowness(seen: Seen, *, queues: bool) -> None:
    seeds = {seed for texts in seen.slowness.values() for seed in texts}
    print(f"in {len(seeds)} of {seen.runs} runs, the cluster was slower than promised:")
    for cause, texts in sorted(seen.slowness.items()):
        print(f"  {cause}: {SLOW_CAUSES[cause]}")
        for seed in sorted(texts)[:MAX_SEEDS_PER_CAUSE]:
            print(f"    seed {seed}: {texts[seed].removeprefix(f'{cause}: ')}")
        if len(texts) > MAX_SEEDS_PER_CAUSE:
            print(f"    and {len(texts) - MAX_SEEDS_PER_CAUSE} more")
    print(f"to look into one: {fuzzer.command_for(min(seeds), queues=queues, strict=True)}")


def _print_failures(seen: Seen, *, queues: bool, strict: bool) -> None:
    print(f"{len(seen.failures)} of {seen.runs} runs failed:")
    for seed, text in sorted(seen.failures.items()):
        print(f"  seed {seed}: {text}")
    print(f"to shrink one: {fuzzer.command_for(min(seen.failures), queues=queues, strict=strict)}")


def _shrink_and_tell(failing: fuzzer.FailingRun, limit_s: float, output: Path) -> None:
    drawn = fuzzer.write_down(failing, output)
    note(f"the original run is in {drawn.file}; shrinking the run for up to {limit_s:g} s, Ctrl-C stops that")
    notes = _ProgressNotes()

    def told(spent: int, best: Trial) -> None:
        shown.text = f"{len(best.work)} steps and {len(best.faults)} faults after {spent} runs"
        notes.offer(f"shrinking: {shown.text}, {time.perf_counter() - notes.began_s:.0f} of {limit_s:g} s")

    with activity("making it smaller") as shown:
        shrunk = fuzzer.shrink(drawn, told=told, limit_s=limit_s)
    if time.perf_counter() - notes.began_s >= limit_s:
        note("the time for shrinking is up; a longer --shrink-time may give a smaller run")

    found = fuzzer.write_down(shrunk, output)
    if found.file != drawn.file:
        Path(drawn.file).unlink()
    print(f"\n{found.story}")


def _print_coverage(seen: Seen) -> None:
    print("faults that occurred: " + (", ".join(f"{kind} {n}" for kind, n in sorted(seen.faults.items())) or "none"))
    sites = [f"{site} {taken} of {asked}" for site, (asked, taken, _) in sorted(seen.sites.items())]
    print("rare branches taken: " + (", ".join(sites) or "none"))


def replay(
    file: Annotated[Path, Argument(help="A replay file.")],
    until: Annotated[float | None, seconds_option("Stop at this simulated time.", 0)] = None,
    pdb: Annotated[bool, Option("--pdb", help="With --until: open Python's debugger there.")] = False,
    diff: Annotated[
        str, Option("--diff", metavar="calm", help="Show where this run first differs from the run without faults.")
    ] = "",
    trace: Annotated[bool, Option("--trace", help="Print every event.")] = False,
    mermaid: Annotated[bool, Option("--mermaid", help="Print a sequence diagram of the story.")] = False,
    svg: Annotated[
        Path | None, Option("--svg", metavar="FILE", help="Draw the sequence diagram.", dir_okay=False)
    ] = None,
) -> None:
    """Run a failed simulation again, and print what happened. The exit status is 1 if the run fails as before, 0 if it
    passes, and 3 if it fails in another way. A test's file is played by pytest, with --trace, --mermaid and --svg for
    the test's story; --diff, --until and --pdb are for the cluster's own runs.

    \b
    Example: mesos-actor replay .sim-failures/3f2a9c01.json --svg failure.svg
    """
    if diff not in ("", "calm"):
        raise BadParameter(f"{diff!r} is not 'calm', the run without faults", param_hint="--diff")
    if pdb and until is None:
        raise BadParameter("needs --until SECONDS to say where to stop", param_hint="--pdb")
    found = read_replay(file)
    if found.trial is None:
        if diff or until is not None:
            raise ConfigError(
                f"{file}: belongs to the test {found.test}, which pytest plays: --diff, --until and --pdb do not "
                "apply to tests"
            )
        raise SystemExit(_replay_test(found.test, file.absolute(), trace, mermaid, svg))
    run = _play(found.trial, until, pdb)
    if run.broken is None and run.slowness and until is None:  # a replay fails for both grades
        run = _play(replace(found.trial, tolerates_slowness=False), until, pdb)
    lines = run.sim.world.trace() if run.sim is not None else []
    if trace:
        print("\n".join(lines))
    if diff:
        calm = _play(replace(found.trial, faults=()), until, pdb=False)
        difference = first_difference(calm.sim.world.trace() if calm.sim is not None else [], lines)
        print(difference or "this run is the same as the run without faults")
    _show(run, found.trial, mermaid, svg, quiet=trace or bool(diff))
    if run.broken is not None:
        raise SystemExit(1 if run.broken.what == found.broken.what else 3)
    if until is None:
        planted = f", with the planted bug {found.bug}" if found.bug else ""
        note(f"the run ends well; {found.broken.what} was broken when the file was written{planted}")
        if not found.bug and found.digest and run.sim is not None:
            note(" ".join(found.explain_pass(run.sim.world.digest, Path.cwd())))


def _replay_test(test: str, file: Path, trace: bool, mermaid: bool, svg: Path | None) -> int:
    """Replay a test's failure with pytest, where it was found. Returns pytest's exit status."""
    command = [sys.executable, "-m", "pytest", test, "--sim-replay", str(file)]
    if trace:
        command.append("--sim-trace")
    if mermaid:
        command.append("--sim-mermaid")
    if svg is not None:
        command += ["--sim-svg", str(svg.absolute())]
    root = file.parent.parent if file.parent.name == DIRECTORY else Path.cwd()
    return subprocess.run(command, cwd=root, check=False).returncode


def _play(trial: Trial, until_s: float | None, pdb: bool) -> TrialRun:
    run = TrialRun(trial)
    if until_s is None:
        with activity("playing the run"):
            return run.finish()
    with activity("playing the run"):
        run.play_until(round(until_s * 1e6) - 1)
    if pdb:
        world = run.sim.world if run.sim is not None else None
        note("here: run, run.sim, world; world.step() goes on by one event")
        breakpoint()
        del world
    return run


def _show(run: TrialRun, trial: Trial, mermaid: bool, svg: Path | None, quiet: bool) -> None:
    if run.sim is None:
        print(run.error)
        return
    text = run.broken.text if run.broken is not None else ""
    told = concerning(run.sim.world, text)
    if mermaid:
        print(diagram.mermaid(told), end="")
    if svg is not None:
        write_file(svg, diagram.svg(told), f"--svg {svg}")
        note(f"{svg}: {len(told)} events")
    is_told = not (mermaid or svg is not None or quiet)
    if is_told and isinstance(run.error, BrokenPromise):
        print(tell_story(run.sim, run.error.breach, trial.faults))
    elif is_told:
        print(tell(run.sim.world, text or "nothing is broken", trial.faults, workload=tell_workload(run.sim)))
    sys.stdout.flush()
