"""Simulated clusters: sim, replay."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path
from typing import Annotated

from msgspec.structs import replace
from typer import Argument, BadParameter, Option

from ...protocol.errors import ConfigError
from ...runtime.progress import activity
from ...simulation.cluster.cluster import BrokenPromise
from ...simulation.runs import failure_report as diagram
from ...simulation.runs import fuzzer
from ...simulation.runs.failure_report import concerning, first_difference, tell
from ...simulation.runs.fuzzer import Seen
from ...simulation.runs.replay import DIRECTORY, read_replay
from ...simulation.runs.story import tell_story
from ...simulation.runs.trial import Trial, TrialRun
from .options import number_option, seconds_option
from .output import fail, note

TOLD_EVERY_S = 2.0
MAX_JOBS = 256


def sim(
    runs: Annotated[int, number_option("How many simulations to run.", 1)] = 100,
    jobs: Annotated[int, number_option("How many simulations to run in parallel.", 1, MAX_JOBS)] = 1,
    seed: Annotated[int, number_option("The first seed.", 0)] = 0,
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
) -> None:
    """Run simulated clusters with random faults, one for each seed, until a run fails.

    A run that breaks an invariant or a promise is shrunk, summarised, and written to a replay file; the exit
    status is 1.

    \b
    Example: mesos-actor sim --runs 1000 --jobs 2
    """
    seeds = range(seed, seed + runs)
    if check:
        with activity(f"playing {runs} seeds four times"):
            difference = fuzzer.check(seeds)
        if difference:
            print(difference)
            raise SystemExit(1)
        print(f"{runs} seeds: each is the same run under four values of PYTHONHASHSEED")
        return
    began_s = time.perf_counter()
    last_s = began_s

    def told(seen: Seen) -> None:
        nonlocal last_s
        shown.text = f"{seen.runs} of {runs} runs"
        shown.fraction = seen.runs / runs
        if time.perf_counter() - last_s > TOLD_EVERY_S:
            last_s = time.perf_counter()
            note(f"{seen.runs} of {runs} runs, {fuzzer.rate(seen, began_s)}")

    with activity(f"0 of {runs} runs") as shown:
        seen = fuzzer.search(seeds, jobs, told)
    print(f"{seen.runs} runs, {seen.virtual_us / 1e6:,.0f} virtual s, {fuzzer.rate(seen, began_s)}")
    _print_coverage(seen)
    if seen.failed is None:
        print("no invariant or promise was broken")
        return
    drawn = fuzzer.write_down(fuzzer.as_drawn(seen.failed), output)
    note(f"seed {seen.failed}, {drawn.drawn} faults: {drawn.broken.text}")
    note(f"the original run is in {drawn.file}; shrinking the run now, Ctrl-C stops that")
    with activity("making it smaller") as shown:

        def shrunk(spent: int, best: Trial) -> None:
            shown.text = f"{len(best.work)} steps and {len(best.faults)} faults after {spent} runs"

        found = fuzzer.write_down(fuzzer.shrink(drawn, told=shrunk), output)
    if found.file != drawn.file:
        Path(drawn.file).unlink()
    print(f"\n{found.story}")
    raise SystemExit(1)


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
        try:
            svg.write_text(diagram.svg(told))
        except OSError as error:
            fail(f"--svg {svg}: cannot be written: {error.strerror}")
        note(f"{svg}: {len(told)} events")
    is_told = not (mermaid or svg is not None or quiet)
    if is_told and isinstance(run.error, BrokenPromise):
        print(tell_story(run.sim, run.error.breach, trial.faults))
    elif is_told:
        print(tell(run.sim.world, text or "nothing is broken", trial.faults))
    sys.stdout.flush()
