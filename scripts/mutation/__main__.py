"""Plants random one-line bugs in a copy of the checkout, and shows those that the quick tests do not notice.

Exits with 1 if any survives. Give each survivor a test, or list it with its reason in scripts/mutation/equivalent.toml.
Results are kept in build/mutants while the mutated files stay the same, so a second run resumes, and tries only new
and changed test files on the survivors.
"""

from __future__ import annotations

import argparse
import contextlib
import hashlib
import itertools
import os
import shutil
import sys
import tempfile
import tomllib
from collections import Counter
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Any

import msgspec
import pytest

from .draw import AREAS, FILES, Mutant, draw
from .runner import BROKEN, OPTIONS, Measured, Runner

ROOT = Path(__file__).resolve().parents[2]
SUITES = {
    "protocol": "access ownership",
    "protocol/validation": "access",
    "actors": "*",
    "actors/access": "*",
    "actors/agent_parts": "*",
    "actors/framework_parts": "*",
    "actors/master_parts": "*",
    "actors/sharing": "*",
    "raft": "accounts backup command_rules files journal* log registry* room segment snapshot* state_machine versions",
    "runtime": "checksummed commits high_water store*",
    "damage": "*",
    "features/jobs/batch": "*",
    "features/jobs/hosting": "*",
    "features/jobs/service": "*",
    "simulation/cluster": "builtins life private_sandboxes reused_ids service* team* waiting_accepts",
}
"""Folder of tests/ -> its files, without `test_`."""
QUICK = "not slow and not thorough and not cluster and not zmq"


class Verdict(msgspec.Struct):
    """The test that killed a mutant, or else the digests of the test files that it survived."""

    killer: str = ""
    tried: set[str] = set()


def digest(*files: str) -> str:
    return hashlib.sha256(b"".join(file.encode() + Path(file).read_bytes() for file in files)).hexdigest()[:12]


class Trial:
    """Judges mutants, and keeps the results for the next run."""

    def __init__(self, runner: Runner, test_s: float) -> None:
        self._runner, self._test_s = runner, test_s
        self._kept = ROOT / "build" / "mutants" / digest(*FILES)
        self._kept.mkdir(parents=True, exist_ok=True)
        self._tests: dict[str, list[Measured]] = {}
        for file, tests in itertools.groupby(sorted(runner.items), lambda test: test.partition("::")[0]):
            if not (self._kept / (key := digest(file))).exists():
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
            verdict = self._verdicts[mutant.key] = Verdict(self._runner.killer(tests, mutant), set(self._tests))
            if verdict.killer:
                verdict.tried.clear()
            self._save("verdicts", self._verdicts)
        return verdict.killer

    def _tests_for(self, mutant: Mutant, tried: set[str]) -> list[str]:
        """The untried tests that reach the mutant's line, or its file if none does, as with a constant; the best, as
        far as the time goes."""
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


def judge(runner: Runner, options: argparse.Namespace) -> list[tuple[str, str, Mutant]]:
    """Return the area and the outcome of each mutant. One that breaks an import is replaced by the next."""
    listed = tomllib.loads(Path(__file__).with_name("equivalent.toml").read_text())
    equivalent = {f"{place}\n{one['diff'].strip()}" for place, entries in listed.items() for one in entries}
    trial, judged, killers = Trial(runner, options.test_seconds), [], set[str]()
    draws = {area: draw(Path(), area, options.seed) for area in AREAS}
    for area in itertools.islice(itertools.cycle(AREAS), options.count):
        for mutant in draws[area]:
            if (killer := trial.killer(mutant)) != BROKEN:
                outcome = "killed" if killer else "equivalent" if mutant.key in equivalent else "survived"
                judged.append((area, outcome, mutant))
                killers.add(killer)
                print(f"{len(judged)}/{options.count} {outcome:10} {mutant.file}:{mutant.line} {killer}", flush=True)
                break
    print("checking that the tests that killed pass without a mutant", flush=True)
    if test := runner.killer(sorted(killers - {""}), None):
        sys.exit(f"scripts/mutants: {test} also fails without a mutant; mend it, and delete build/mutants")
    return judged


def report(judged: list[tuple[str, str, Mutant]]) -> None:
    for _, outcome, mutant in sorted(judged):
        if outcome == "survived":
            print(f"\nline {mutant.line} of {mutant.key}")
    columns = ("killed", "equivalent", "survived")
    print(f"\n{'':16}", *(f"{name:>10}" for name in columns))
    for name in (*AREAS, "all"):
        counts = Counter(outcome for area, outcome, _ in judged if name in (area, "all"))
        print(f"{name:16}", *(f"{counts[column]:10}" for column in columns))


def with_tests(work: Callable[[Runner], int]) -> int:
    """Collect the quick tests in a copy of the checkout, and return the exit status of `work`."""

    class Plugin:
        status = 0

        def pytest_runtestloop(self, session: pytest.Session) -> bool:
            if session.testsfailed:
                raise session.Interrupted("the tests cannot be collected")
            assert Path(sys.modules["mesos_actor"].__path__[0]).parent == Path.cwd()
            self.status = work(Runner(session.items))
            return True

    with tempfile.TemporaryDirectory(prefix="mutants-") as copy, contextlib.chdir(copy):
        shutil.copytree(ROOT, copy, symlinks=True, ignore=shutil.ignore_patterns(".*", "build"), dirs_exist_ok=True)
        sys.path[0] = os.environ["PYTHONPATH"] = copy
        patterns = (f"tests/{folder}/test_{name}.py" for folder, names in SUITES.items() for name in names.split())
        files = sorted(str(path) for pattern in patterns for path in Path().glob(pattern))
        print("collecting the tests", flush=True)
        return pytest.main([*OPTIONS, "-qs", "--tb=line", "-m", QUICK, *files], [plugin := Plugin()]) or plugin.status


def main() -> int:
    parser = argparse.ArgumentParser("scripts/mutants", description=__doc__)
    parser.add_argument("--count", type=int, default=300, help=f"mutants, evenly over: {', '.join(AREAS)}")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--test-seconds", type=float, default=10, help="the CPU time of the tests for one mutant")
    options = parser.parse_args()
    if options.count < 1 or options.test_seconds <= 0:
        parser.error("--count and --test-seconds must be positive")

    def work(runner: Runner) -> int:
        report(judged := judge(runner, options))
        return int(any(outcome == "survived" for _, outcome, _ in judged))

    return with_tests(work)


sys.exit(main())
