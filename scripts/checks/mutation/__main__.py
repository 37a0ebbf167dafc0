"""Plants random one-line bugs in a copy of the checkout, and shows those that the quick tests do not notice.

Exits with 1 if any survives. Give each survivor a test, or list it with its reason in
scripts/checks/mutation/equivalent.toml.
Results are kept in build/mutants while the mutated files stay the same, so a second run resumes, and tries only new
and changed test files on the survivors.
"""

import argparse
import contextlib
import hashlib
import itertools
import os
import shutil
import sys
import sysconfig
import tempfile
import tomllib
import venv
from collections import Counter
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import msgspec
import pytest

from .draw import AREAS, Mutant, draw, find_paths, list_files
from .runner import BROKEN, OPTIONS, Measured, Runner, killer_in_new_process

ROOT = Path(__file__).resolve().parents[3]
CORE_TESTS = {
    "protocol": "access",
    "actors": "*",
    "actors/master_parts/access": "*",
    "actors/agent_parts": "*",
    "actors/framework_parts": "*",
    "actors/master_parts": "*",
    "actors/master_parts/membership": "*",
    "actors/master_parts/sharing": "*",
    "actors/master_parts/state": "*",
    "raft": "backup command_rules files journal* log registry* disk_status segment snapshot* state_machine versions",
    "runtime": "commits store*",
    "damage": "*",
    "features/jobs/batch": "*",
    "features/jobs/hosting": "*",
    "features/jobs/service": "*",
    "simulation/cluster": "builtins life private_sandboxes reused_ids service* team* waiting_accepts",
}


class Suite(NamedTuple):
    """The tests that judge the mutants of some areas."""

    areas: tuple[str, ...]
    tests: dict[str, str]
    """Folder of tests/ -> its files, without `test_`."""
    without_marks: tuple[str, ...] = ("thorough",)
    uses_subprocesses: bool = False
    """Then the lines that a test reaches are unknown, so all tests run, in their order."""
    cluster_words: tuple[str, ...] = ("",)
    """Of the costly tests with a real cluster, only those run that have one of these in their name."""

    def list_test_files(self) -> list[str]:
        patterns = [f"tests/{folder}/test_{name}.py" for folder, names in self.tests.items() for name in names.split()]
        return [str(path) for path in find_paths(Path(), patterns)]

    def select(self, items: list[pytest.Item]) -> list[pytest.Item]:
        wanted = [item for item in items if self._wants(item)]
        return [item for file in self.list_test_files() for item in wanted if item.nodeid.startswith(f"{file}::")]

    def _wants(self, item: pytest.Item) -> bool:
        marks = {mark.name for mark in item.iter_markers()}
        if not marks.isdisjoint(self.without_marks):
            return False
        return "cluster" not in marks or any(word in item.name for word in self.cluster_words)


SUITES = (
    Suite(
        ("access rules", "registry", "stores", "launches", "status updates", "batch state", "service state"),
        CORE_TESTS,
        without_marks=("slow", "thorough", "cluster", "zmq"),
    ),
    Suite(
        ("queue",),
        {
            "actors/master_parts/scheduling/queue": "demand job_queue",
            "actors/master_parts/scheduling": "fit forecast",
            "actors/master_parts/inspection": "*",
            "actors/master_parts/sharing": "past_use time_limits",
            "features/slurm": "trial",
            "simulation/checks": "queue workers",
            "simulation/what_if": "replay",
        },
    ),
    Suite(("reuse",), {"isolation/reuse": "*"}, uses_subprocesses=True),
    Suite(
        ("scaling",),
        {
            "actors/master_parts/sharing": "elastic_victims",
            "features/jobs/service": "autoscaler",
            "features/jobs/specs": "scale",
            "simulation/checks": "elastic workers",
            "simulation/cluster": "autoscaling",
        },
    ),
    Suite(("pools",), {"features/pools": "*"}),
    Suite(
        ("steps",),
        {
            "features/slurm": "link step_log",
            "features/slurm/shell": "*",
            "cluster/slurm": "table lasting_steps everyday plain_jobs",
        },
        uses_subprocesses=True,
        cluster_words=("srun", "step", "each_signal"),
    ),
)


class Verdict(msgspec.Struct):
    """The test that killed a mutant, or else the digests of the test files that it survived."""

    killer: str = ""
    tried: set[str] = set()


def digest(*files: str) -> str:
    return hashlib.sha256(b"".join(file.encode() + Path(file).read_bytes() for file in files)).hexdigest()[:12]


class Trial:
    """Judges mutants, and keeps the results for the next run."""

    def __init__(self, suite: Suite, items: list[pytest.Item], test_s: float) -> None:
        runner = Runner(suite.select(items), list_files(Path(), *suite.areas))
        self.run_tests = killer_in_new_process if suite.uses_subprocesses else runner.killer
        self._suite = suite
        self._test_s = test_s
        self._kept = ROOT / "build" / "mutants" / digest(*runner.files)
        self._kept.mkdir(parents=True, exist_ok=True)

        self._tests: dict[str, list[Measured]] = {}
        for file, tests in itertools.groupby(runner.items, lambda test: test.partition("::")[0]):
            key = digest(file)
            if suite.uses_subprocesses:
                self._tests[key] = [Measured(test, cpu_s=0, lines={}) for test in tests]
                continue
            if not (self._kept / key).exists():
                print(f"measuring {file}", flush=True)
                self._save(key, runner.measure(list(tests)))
            self._tests[key] = self._load(key, list[Measured])

        verdicts = self._load("verdicts", dict[str, Verdict]) if (self._kept / "verdicts").exists() else {}
        self._verdicts = {
            key: one for key, one in verdicts.items() if one.killer in ("", BROKEN) or one.killer in runner.items
        }
        self._ranked = cache(self._rank)

    def killer(self, mutant: Mutant) -> str:
        """The test that kills the mutant, or BROKEN; empty if it survives."""
        verdict = self._verdicts.get(mutant.key, Verdict())
        if not verdict.killer and (tests := self._tests_for(mutant, verdict.tried)):
            verdict = self._verdicts[mutant.key] = Verdict(self.run_tests(tests, mutant), set(self._tests))
            if verdict.killer:
                verdict.tried.clear()
            self._save("verdicts", self._verdicts)
        return verdict.killer

    def _tests_for(self, mutant: Mutant, tried: set[str]) -> list[str]:
        """The untried tests that reach the mutant's line, or its file if none does, as with a constant; the best, as
        far as the time goes."""
        if self._suite.uses_subprocesses:
            return [measured.test for key, tests in self._tests.items() if key not in tried for measured in tests]

        ranked = self._ranked(mutant.file)
        reaching = [(key, one) for key, one in ranked if mutant.line in one.lines[mutant.file]] or ranked
        tests = [one for key, one in reaching if key not in tried]
        before_s = itertools.accumulate((one.cpu_s for one in tests), initial=0.0)
        return [one.test for one, spent_s in zip(tests, before_s, strict=False) if spent_s < self._test_s]

    def _rank(self, file: str) -> list[tuple[str, Measured]]:
        """The tests that reach the file: the module's own first, then those with the rarest lines for their time."""
        tests = [(key, one) for key, measured in self._tests.items() for one in measured if file in one.lines]
        reached = Counter(line for _, one in tests for line in one.lines[file])
        own = f"tests/{Path(file).with_name('test_' + Path(file).stem)}"

        def rank(one: Measured) -> tuple[bool, float]:
            return not one.test.startswith(own), one.cpu_s / sum(1 / reached[line] for line in one.lines[file])

        return sorted(tests, key=lambda pair: rank(pair[1]))

    def _load(self, name: str, kind: Any) -> Any:
        return msgspec.json.decode((self._kept / name).read_bytes(), type=kind)

    def _save(self, name: str, value: object) -> None:
        (self._kept / "new").write_bytes(msgspec.json.encode(value))
        (self._kept / "new").replace(self._kept / name)


def judge(trial: Trial, areas: list[str], options: argparse.Namespace) -> list[tuple[str, str, Mutant]]:
    """Return the area and outcome of a mutant for each of `areas`. One that breaks an import is replaced."""
    listed = tomllib.loads(Path(__file__).with_name("equivalent.toml").read_text())
    equivalent = {f"{place}\n{one['diff'].strip()}" for place, entries in listed.items() for one in entries}
    judged = []
    killers = set[str]()
    draws = {area: draw(Path(), list_files(Path(), area), options.seed) for area in areas}
    for area in areas:
        for mutant in draws[area]:
            if (killer := trial.killer(mutant)) != BROKEN:
                outcome = "killed" if killer else "equivalent" if mutant.key in equivalent else "survived"
                judged.append((area, outcome, mutant))
                killers.add(killer)
                print(f"{len(judged)}/{len(areas)} {outcome:10} {mutant.file}:{mutant.line} {killer}", flush=True)
                break
    print("checking that the tests that killed pass without a mutant", flush=True)
    killers.discard("")
    if killers and (test := trial.run_tests(sorted(killers), None)):
        sys.exit(f"scripts/checks/mutants: {test} also fails without a mutant; mend it, and delete build/mutants")
    return judged


def report(judged: list[tuple[str, str, Mutant]]) -> None:
    for _, outcome, mutant in sorted(judged):
        if outcome == "survived":
            print(f"\nline {mutant.line} of {mutant.key}")
    columns = ("killed", "equivalent", "survived")
    print(f"\n{'':16}", *(f"{name:>10}" for name in columns))
    for name in (*dict.fromkeys(area for area, _, _ in judged), "all"):
        counts = Counter(outcome for area, outcome, _ in judged if name in (area, "all"))
        print(f"{name:16}", *(f"{counts[column]:10}" for column in columns))


def install_copy(copy: str) -> None:
    """Make this process and all that it starts import the copy. Those of Slurm's commands ignore PYTHONPATH."""
    environment = f"{copy}/.venv"
    venv.create(environment, symlinks=True)
    packages = sysconfig.get_path("purelib", "venv", {"base": environment})
    Path(packages, "copy.pth").write_text(f"{copy}\n{sysconfig.get_path('purelib')}\n")

    sys.executable = f"{environment}/bin/python"
    sys.path[0] = os.environ["PYTHONPATH"] = copy


@contextlib.contextmanager
def enter_copy() -> Iterator[None]:
    """The tests' files go beside the copy. In it, pytest's closed folder would keep members from their sandboxes."""
    with tempfile.TemporaryDirectory(prefix="mutants-") as top:
        Path(top).chmod(0o755)
        copy = f"{top}/checkout"
        shutil.copytree(ROOT, copy, symlinks=True, ignore=shutil.ignore_patterns(".*", "build"))
        install_copy(copy)
        with contextlib.chdir(copy):
            yield


def with_tests(suites: list[Suite], work: Callable[[list[pytest.Item]], int]) -> int:
    """Collect the tests in a copy of the checkout, and return the exit status of `work`."""

    class Plugin:
        status = 0

        def pytest_runtestloop(self, session: pytest.Session) -> bool:
            if session.testsfailed:
                raise session.Interrupted("the tests cannot be collected")
            assert Path(sys.modules["mesos_actor"].__path__[0]).parent == Path.cwd()
            self.status = work(session.items)
            return True

    with enter_copy():
        files = sorted({file for suite in suites for file in suite.list_test_files()})
        print("collecting the tests", flush=True)
        return pytest.main([*OPTIONS, "-qs", "--tb=line", *files], [plugin := Plugin()]) or plugin.status


def main() -> int:
    parser = argparse.ArgumentParser("scripts/checks/mutants", description=__doc__)
    parser.add_argument("--areas", nargs="+", choices=AREAS, default=list(AREAS), metavar="AREA", help="%(choices)s")
    parser.add_argument("--count", type=int, default=300, help="mutants, evenly over the areas")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--test-seconds",
        type=float,
        default=10,
        help="the CPU time of the tests for one mutant, but for reuse and steps",
    )
    options = parser.parse_args()
    if options.count < 1 or options.test_seconds <= 0:
        parser.error("--count and --test-seconds must be positive")

    areas = list(itertools.islice(itertools.cycle(options.areas), options.count))
    suites = [suite for suite in SUITES if set(suite.areas) & set(areas)]

    def work(items: list[pytest.Item]) -> int:
        judged = []
        for suite in suites:
            trial = Trial(suite, items, options.test_seconds)
            judged += judge(trial, [area for area in areas if area in suite.areas], options)

        report(judged)
        return int(any(outcome == "survived" for _, outcome, _ in judged))

    return with_tests(suites, work)


sys.exit(main())
