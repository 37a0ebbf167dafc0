"""Runs tests with and without a mutant, in the current directory, which is a copy of the checkout.

Importing and collecting take longer than killing most mutants. So they are done once, each run is a fork, and a mutant
in a function's body replaces that function's code. The other mutants, and those for code that tests run in
subprocesses, are written to their file, for a new pytest.
"""

import contextlib
import gc
import multiprocessing
import os
import re
import resource
import signal
import subprocess
import sys
import time
import zlib
from collections.abc import Callable, Iterator, Sequence
from multiprocessing.connection import Connection
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

import coverage
import msgspec
import pytest
from _pytest.runner import runtestprotocol

from .draw import Mutant

OPTIONS = ("-qx", "--assert=plain", "-p", "no:cacheprovider", "--basetemp=../tmp")
ENDLESS_CPU_S = 10
"""After this, a quick test is taken to loop forever."""
ENDLESS_PROCESS_CPU_S = 60
"""The same for a new pytest, and for each process that it starts."""
SILENCE_S = 600
MEMORY_BYTES = 4 << 30
BROKEN = "(import)"
"""In the place of a test: the mutant lets no test begin."""


class Measured(msgspec.Struct):
    """A test that passes, with its time and the lines that it reaches in each file."""

    test: str
    cpu_s: float
    lines: dict[str, set[int]]


class Runner:
    """Runs the collected tests, by their ids."""

    def __init__(self, items: Sequence[pytest.Item], files: Sequence[str]) -> None:
        self.files = files
        self.items = {item.nodeid: item for item in items}
        gc.unfreeze()  # by tests/conftest.py
        functions = [one for one in gc.get_objects() if type(one) is FunctionType]
        gc.freeze()
        self._functions = {
            file: [one for one in functions if one.__code__.co_filename.endswith(f"/{file}")] for file in files
        }

    def measure(self, tests: Sequence[str]) -> list[Measured]:
        """Run the tests without a mutant. Exits unless all pass."""

        def work(pipe: Connection) -> None:
            tracer = coverage.Coverage(data_file=None, config_file=False, include=self.files)
            tracer.set_option("run:disable_warnings", ["no-data-collected"])
            times_s = {}
            with tracer.collect():
                for test in tests:
                    tracer.switch_context(test)
                    began_s = time.process_time()
                    if problem := self._problem(test):
                        sys.exit(f"{problem}\nscripts/mutants: {test} fails without a mutant")
                    times_s[test] = time.process_time() - began_s
            data = tracer.get_data()
            for test, cpu_s in times_s.items():
                data.set_query_context(test)
                lines = {file: set(found) for file in self.files if (found := data.lines(str(Path(file).resolve())))}
                pipe.send(Measured(test, cpu_s, lines))

        results = fork(work, None)
        return results if len(results) == len(tests) else sys.exit(1)

    def killer(self, tests: Sequence[str], mutant: Mutant | None) -> str:
        """Return the first test that fails or does not end, or BROKEN; empty if all pass."""
        if mutant is not None and not mutant.body_line:
            return killer_in_new_process(tests, mutant)

        def work(pipe: Connection) -> None:
            if mutant is not None:
                self.plant(mutant)
            limit_memory()
            for test in tests:
                pipe.send(test)
                signal.setitimer(signal.ITIMER_PROF, ENDLESS_CPU_S)
                if self._problem(test):
                    return
            pipe.send("")

        begun = fork(work, SILENCE_S)
        return begun[-1] if begun else sys.exit(1)

    def plant(self, mutant: Mutant) -> None:
        """Replace the code of the mutant's function in this process."""
        live = [one for one in self._functions[mutant.file] if one.__code__.co_firstlineno == mutant.body_line]
        (function,) = (one for one in live if one.__code__.co_name == mutant.function)
        old = function.__code__
        codes = _codes(compile(mutant.source, old.co_filename, "exec", dont_inherit=True))
        (new,) = (
            one for one in codes if (one.co_qualname, one.co_firstlineno) == (old.co_qualname, old.co_firstlineno)
        )
        function.__code__ = new

    def _problem(self, test: str) -> str:
        reports = runtestprotocol(self.items[test], log=False)
        return next((report.longreprtext or "failed" for report in reports if report.failed), "")


def _codes(code: CodeType) -> Iterator[CodeType]:
    yield code
    for inner in code.co_consts:
        if isinstance(inner, CodeType):
            yield from _codes(inner)


def limit_memory() -> None:
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))


def _limit_memory_and_cpu() -> None:
    limit_memory()
    resource.setrlimit(resource.RLIMIT_CPU, (ENDLESS_PROCESS_CPU_S, ENDLESS_PROCESS_CPU_S))


def fork(work: Callable[[Connection], None], silence_s: float | None) -> list[Any]:
    """Return all that `work` sends from a process of its own, until that ends or falls silent."""
    reader, writer = multiprocessing.Pipe(duplex=False)
    child = multiprocessing.get_context("fork").Process(target=work, args=(writer,))
    child.start()
    writer.close()
    sent = []
    try:
        with reader, contextlib.suppress(EOFError):
            while reader.poll(silence_s):
                sent.append(reader.recv())
    finally:
        child.join(1)
        child.kill()
    return sent


def killer_in_new_process(tests: Sequence[str], mutant: Mutant | None) -> str:
    """Like `Runner.killer`, but the mutant also reaches every process that the tests start."""
    if mutant is None:
        return _run_pytest(tests)

    path = Path(mutant.file)
    original = path.rename(path.with_suffix(".original"))
    path.write_text(mutant.source)
    os.utime(path, (0, zlib.crc32(mutant.source.encode())))  # Python tells versions of a file only by second and size
    module = ".".join(("mesos_actor", *path.with_suffix("").parts))
    try:
        imported = subprocess.run(
            [sys.executable, "-c", f"import {module}"], capture_output=True, preexec_fn=_limit_memory_and_cpu
        )
        return BROKEN if imported.returncode else _run_pytest(tests)
    finally:
        original.replace(path)


def _run_pytest(tests: Sequence[str]) -> str:
    command = [sys.executable, "-m", "pytest", *OPTIONS, "-vv", "--tb=short", *tests]
    try:
        done = subprocess.run(command, capture_output=True, timeout=SILENCE_S, preexec_fn=_limit_memory_and_cpu)
        output, status = done.stdout, done.returncode
    except subprocess.TimeoutExpired as error:
        print(f"    no end within {SILENCE_S} s")
        output, status = error.stdout or b"", None

    # Tests in real time can also fail because the host is too busy, so the reader needs the cause.
    for cause in re.findall(r"^E +(.*)", output.decode(), re.MULTILINE)[-3:]:
        print(f"    {cause[:200]}")

    lines = re.findall(r"^tests/.*", output.decode(), re.MULTILINE)
    begun = [test for line in lines for test in tests if line.startswith(f"{test} ")]
    return "" if status == 0 else begun[-1] if begun else BROKEN
