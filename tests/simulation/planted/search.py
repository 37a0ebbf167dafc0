"""Measures the search of `mesos-actor sim`: how many of the planted bugs it finds within 200 seeds.

    python -m tests.simulation.planted.search [--jobs 2] [--first-seed 0] [NAME ...]

Playing every seed for every bug would take hours. So each seed is played once with all bugs that are still missing, and
only if that run fails, with halves of them (group testing). A bug is found when a seed fails with that bug alone,
and passes without any. Bugs may hide each other, so the count can be too low, but never too high. Each find is
printed with the CPU time that the whole search has used until then.

No run begins after 55 minutes of CPU, so two cores need at most half an hour. The exit status is 1 if less than nine in
ten were found by then.
"""

import argparse
import importlib.machinery
import os
import random
import resource
import subprocess
import sys
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import CodeType

from tests.simulation.planted.bugs import BUGS, PLANTABLE, Bug

ROOT = Path(__file__).parents[3]
SEEDS = 200
MIN_FOUND_SHARE = 0.9
TOTAL_CPU_S = 55 * 60
RUN_CPU_S = 90
"""A bug may make a run endless."""
NO_VERDICT = "no verdict"
"""The outcome of a run whose process has crashed or was ended. Such a run finds nothing."""


def plant(*bugs: Bug) -> None:
    """Change the bugs' modules when they are imported. Raises ValueError if that is too late, or a text is missing."""
    for bug in bugs:
        if f"mesos_actor.{bug.module}" in sys.modules:
            raise ValueError(f"{bug.module} is imported already; plant {bug.name} in a new process")
    get_code = importlib.machinery.SourceFileLoader.get_code

    def get_changed_code(loader: importlib.machinery.SourceFileLoader, name: str) -> CodeType | None:
        of_module = [bug for bug in bugs if name == f"mesos_actor.{bug.module}"]
        if not of_module:
            return get_code(loader, name)
        original = source = loader.get_source(name) or ""
        for bug in of_module:
            if original.count(bug.old) != 1:
                raise ValueError(f"{name} does not have the text of {bug.name} once; write the bug anew")
            source = source.replace(bug.old, bug.new)  # of two bugs in the same text, the first is planted
        return compile(source, loader.path, "exec")

    importlib.machinery.SourceFileLoader.get_code = get_changed_code


def play_here(seed: int, names: Sequence[str]) -> None:
    """Plant the bugs in this process, play the seed, and print what it has broken."""
    resource.setrlimit(resource.RLIMIT_CPU, (RUN_CPU_S, RUN_CPU_S))
    plant(*(PLANTABLE[name] for name in names))
    from mesos_actor.simulation.runs.fuzzer import first_failure

    run = first_failure(seed)
    if run is not None and run.broken is not None:
        print(run.broken.what)


def play_in_new_process(seed: int, names: Sequence[str]) -> str:
    """Return what the seed breaks with these bugs: a name, NO_VERDICT, or an empty string."""
    program = f"from tests.simulation.planted.search import play_here; play_here({seed}, {list(names)})"
    env = os.environ | {"PYTHONDONTWRITEBYTECODE": ""}  # compiling the product would cost more than most runs
    done = subprocess.run(
        [sys.executable, "-c", program], cwd=ROOT, env=env, capture_output=True, text=True, check=False
    )
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2]
        print(f"seed {seed} with {len(names)} bugs ended with status {done.returncode}: {last_line}", flush=True)
        return NO_VERDICT
    return done.stdout.strip()


def used_cpu_s() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class GroupSearch:
    """Finds the bugs that break a seed by themselves. Several threads may try different seeds."""

    def __init__(
        self, names: Iterable[str], play: Callable[[int, Sequence[str]], str], has_time: Callable[[], bool]
    ) -> None:
        self.missing = set(names)
        self.seeds: list[int] = []
        self._play = play
        self._has_time = has_time

    def try_seed(self, seed: int) -> None:
        """Remove from `missing` the bugs that this seed finds."""
        group = sorted(self.missing)
        if not group or not self._has_time():
            return
        random.Random(seed).shuffle(group)  # so that no bug always hides the same other one
        self.seeds.append(seed)
        if not self._play(seed, group) or not self._has_time():
            return

        if broken := self._play(seed, []):
            print(f"seed {seed} fails without any bug, so it shows nothing: {broken}", flush=True)
        else:
            self._narrow(seed, group, is_suspect=True)

    def _narrow(self, seed: int, group: Sequence[str], *, is_suspect: bool) -> bool:
        """Return whether the group breaks the seed. A suspect group is halved without a run of its own."""
        if self.missing.isdisjoint(group) or not self._has_time():
            return False
        if len(group) == 1:
            return self._try_alone(seed, group[0])
        if not is_suspect and not self._play(seed, group):
            return False

        middle = len(group) // 2
        is_in_first_half = self._narrow(seed, group[:middle], is_suspect=False)
        self._narrow(seed, group[middle:], is_suspect=not is_in_first_half)
        return True

    def _try_alone(self, seed: int, name: str) -> bool:
        broken = self._play(seed, [name])
        if broken and broken != NO_VERDICT:
            self.missing.discard(name)
            print(f"{name:34} seed {seed:3}, after {used_cpu_s():4.0f} s of CPU: {broken}", flush=True)
        return bool(broken)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("names", nargs="*", metavar="NAME")
    options = parser.parse_args()
    names = set(options.names or BUGS)
    if unknown := names - set(PLANTABLE):
        parser.error(f"{min(unknown)} is not in tests/simulation/planted/bugs.py")

    search = GroupSearch(names, play_in_new_process, lambda: used_cpu_s() < TOTAL_CPU_S)
    with ThreadPoolExecutor(options.jobs) as pool:
        list(pool.map(search.try_seed, range(options.first_seed, options.first_seed + SEEDS)))

    for name in sorted(search.missing):
        print(f"{name:34} NOT FOUND")
    found = len(names) - len(search.missing)
    cost = f"{len(search.seeds)} seeds and {used_cpu_s() / 60:.0f} minutes of CPU"
    print(f"{found} of {len(names)} planted bugs were found, in {cost}")
    return int(found < MIN_FOUND_SHARE * len(names))


if __name__ == "__main__":
    sys.exit(main())
