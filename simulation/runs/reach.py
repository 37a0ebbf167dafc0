"""Measures the line coverage of the simulator's random runs in the pure code, for `mesos-actor sim --reach`.

Only lines inside functions count, since importing a module runs all the others. A line costs time only when it first
runs.
"""

import inspect
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath
from types import CodeType
from typing import NamedTuple

PACKAGE = Path(__file__).parents[2]
"""The directory of the package `mesos_actor`."""
PURE_FOLDERS = ("actors", "features", "raft")
"""The folders whose coverage is measured, without the `shell/` of each feature."""
MONITORING_TOOL_ID = 4
"""The tool id for `sys.monitoring`. Python reserves 0 to 2 for debuggers, coverage.py and profilers."""

Lines = dict[str, set[int]]
"""A module's path, as the interpreter knows it -> numbers of lines."""


@contextmanager
def record_lines(reached: Lines) -> Iterator[None]:
    """Add the lines that run meanwhile to `reached`."""

    def on_line(code: CodeType, number: int) -> object:
        reached.setdefault(code.co_filename, set()).add(number)
        return sys.monitoring.DISABLE

    sys.monitoring.use_tool_id(MONITORING_TOOL_ID, "mesos-actor")
    sys.monitoring.register_callback(MONITORING_TOOL_ID, sys.monitoring.events.LINE, on_line)
    sys.monitoring.set_events(MONITORING_TOOL_ID, sys.monitoring.events.LINE)
    sys.monitoring.restart_events()
    try:
        yield
    finally:
        sys.monitoring.set_events(MONITORING_TOOL_ID, sys.monitoring.events.NO_EVENTS)
        sys.monitoring.free_tool_id(MONITORING_TOOL_ID)


class FunctionReach(NamedTuple):
    """The line coverage of one function, including the functions nested in it."""

    module: PurePosixPath
    """The path of the function's module, such as `actors/master.py`."""
    name: str
    lines: set[int]
    missed: set[int]


def measure_functions(reached: Lines) -> list[FunctionReach]:
    """Return every function of the pure code, in the order of the sources."""
    functions = []
    for path in sorted(path for folder in PURE_FOLDERS for path in (PACKAGE / folder).rglob("*.py")):
        module = PurePosixPath(path.relative_to(PACKAGE).as_posix())
        if "shell" in module.parts:
            continue
        for code in _functions_in(compile(path.read_bytes(), path, "exec")):
            lines = _lines_of(code)
            functions.append(FunctionReach(module, code.co_qualname, lines, lines - reached.get(str(path), set())))
    return functions


def _functions_in(code: CodeType) -> Iterator[CodeType]:
    for inner in code.co_consts:
        if not isinstance(inner, CodeType):
            continue
        if inner.co_flags & inspect.CO_OPTIMIZED:
            yield inner
        else:  # the body of a class
            yield from _functions_in(inner)


def _lines_of(function: CodeType) -> set[int]:
    lines = {number for _, _, number in function.co_lines() if number and number != function.co_firstlineno}
    return lines.union(*map(_lines_of, _functions_in(function)))


def format_shares(functions: Iterable[FunctionReach]) -> str:
    """Return a table with the share of the lines that were reached, for each folder down to the second level."""
    by_folder: dict[tuple[str, ...], list[FunctionReach]] = defaultdict(list)
    for function in functions:
        parts = function.module.parent.parts
        for folder in {parts[:1], parts[:2]}:
            by_folder[folder].append(function)

    rows = [f"{'FOLDER':28} {'LINES':>6} {'MISSED':>6} {'REACHED':>8}"]
    for folder, members in sorted(by_folder.items()):
        lines = sum(len(function.lines) for function in members)
        missed = sum(len(function.missed) for function in members)
        if lines:
            rows.append(f"{'/'.join(folder):28} {lines:6} {missed:6} {1 - missed / lines:8.1%}")
    return "\n".join(rows)


def format_missed(functions: Iterable[FunctionReach]) -> str:
    """Return a row for each function with lines that were not reached, in the form that editors can jump to."""
    rows = []
    for function in functions:
        if function.missed:
            place = f"{function.module}:{min(function.missed)}"
            numbers = " ".join(map(str, sorted(function.missed)))
            detail = "never called" if function.missed == function.lines else numbers
            rows.append(f"{place}: {function.name}: {len(function.missed)} missed: {detail}\n")
    return "".join(rows)
