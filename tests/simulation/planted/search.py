"""Measures the search of `mesos-actor sim`: how many of the planted bugs it finds within 200 seeds.

    python -m tests.simulation.planted.search [--jobs 2] [--first-seed 0] [NAME ...]

The exit status is 1 if it finds less than nine in ten. The same seeds must pass without a bug, which the release check
shows in another row. So each find also shows that the bug has an effect.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import importlib.machinery
import multiprocessing
import sys
from types import CodeType
from typing import NamedTuple

from tests.simulation.planted.bugs import BUGS, PLANTABLE, Bug

SEEDS = 200
MIN_FOUND_SHARE = 0.9


class Find(NamedTuple):
    """The first run that a bug has broken."""

    runs: int
    what: str


def plant(bug: Bug) -> None:
    """Change the bug's module when it is imported. Raises ValueError if that is too late, or its text is not there."""
    module = f"mesos_actor.{bug.module}"
    if module in sys.modules:
        raise ValueError(f"{module} is imported already; plant {bug.name} in a new process")
    get_code = importlib.machinery.SourceFileLoader.get_code

    def get_changed_code(loader: importlib.machinery.SourceFileLoader, name: str) -> CodeType | None:
        if name != module:
            return get_code(loader, name)
        source = loader.get_source(name) or ""
        if source.count(bug.old) != 1:
            raise ValueError(f"{module} does not have the text of {bug.name} once; write the bug anew")
        return compile(source.replace(bug.old, bug.new), loader.path, "exec")

    importlib.machinery.SourceFileLoader.get_code = get_changed_code  # type: ignore[method-assign, assignment]


def find(name: str, first_seed: int) -> Find | None:
    """Plant the bug in this process, and play seeds until one fails."""
    plant(PLANTABLE[name])
    from mesos_actor.simulation.runs.fuzzer import play_seed

    for runs in range(1, SEEDS + 1):
        if broken := play_seed(first_seed + runs - 1).broken:
            return Find(runs, broken.what)
    return None


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--jobs", type=int, default=1)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("names", nargs="*", metavar="NAME")
    options = parser.parse_args()
    names = options.names or list(BUGS)
    if unknown := set(names) - set(PLANTABLE):
        parser.error(f"{min(unknown)} is not in tests/simulation/planted/bugs.py")

    found = 0
    context = multiprocessing.get_context("spawn")
    with concurrent.futures.ProcessPoolExecutor(options.jobs, context, max_tasks_per_child=1) as pool:
        searches = {pool.submit(find, name, options.first_seed): PLANTABLE[name] for name in names}
        for search in concurrent.futures.as_completed(searches):
            bug = searches[search]
            result = search.result()
            found += result is not None
            outcome = f"run {result.runs:3}: {result.what}" if result else "NOT FOUND"
            print(f"{bug.area:15} {bug.name:34} {outcome}", flush=True)

    print(f"{found} of {len(names)} planted bugs were found within {SEEDS} seeds")
    return int(found < MIN_FOUND_SHARE * len(names))


if __name__ == "__main__":
    sys.exit(main())
