"""Finds the **top** of the running script: its statements above the `if __name__ == "__main__":` that runs now."""

import ast
import sys
import sysconfig
import threading
import warnings
from functools import lru_cache
from importlib.util import decode_source
from pathlib import Path
from types import CodeType, FrameType
from typing import NamedTuple

from mesos_actor.features.workers.shell.modules import is_own_module, parse

GENERATORS = frozenset({"Random", "default_rng", "RandomState"})
"""The names of the functions that make a generator of random numbers, which is unseeded if they get no argument."""

inherited: list[Top] = []
"""In a worker: the top that this process has run. The workers of an executor inside a call run it too."""


class Top(NamedTuple):
    """A script, and the line at which its top ends."""

    file: str
    source: str
    guard_line: int

    def statements(self) -> list[ast.stmt]:
        """Return what a worker runs. Under an earlier guard, that is only the `else`."""
        above = [node for node in _parse(self.source).body if node.lineno < self.guard_line]
        return [inner for node in above for inner in (node.orelse if _is_guard(node) else [node])]  # type: ignore[attr-defined]


_parse = lru_cache(1)(parse)


def _is_guard(node: ast.stmt) -> bool:
    match node:
        case ast.If(test):
            words = ast.unparse(test)
            return "__name__" in words and "'__main__'" in words and "!=" not in words
    return False


def _script_frame() -> FrameType | None:
    main = vars(sys.modules["__main__"])
    frame = sys._current_frames().get(threading.main_thread().ident or 0)  # noqa: SLF001 - documented
    while frame is not None and not (frame.f_globals is main and frame.f_code.co_name == "<module>"):
        frame = frame.f_back
    return frame


def _is_installed_program(file: Path) -> bool:
    """The command of an installed program, such as pytest, lies beside the interpreter or in the user's `bin`."""
    schemes = (sysconfig.get_default_scheme(), sysconfig.get_preferred_scheme("user"))
    folders = {Path(sys.executable).parent, *(Path(sysconfig.get_path("scripts", scheme)) for scheme in schemes)}
    return file.parent in folders or not is_own_module(sys.modules["__main__"])


@lru_cache(1)
def _source_of(code: CodeType) -> str:
    """Return the source of the running script; empty if its file is gone or has been edited since the start."""
    try:
        source = decode_source(Path(code.co_filename).read_bytes())
        with warnings.catch_warnings(action="ignore"):
            compiled = compile(_parse(source), code.co_filename, "exec", dont_inherit=True)
    except OSError, SyntaxError, ValueError:
        return ""
    return source if compiled == code else ""


def running_source() -> str:
    """Return the source of the user's script; empty in a notebook or an installed program."""
    if inherited:
        return inherited[0].source
    frame = _script_frame()
    if frame is None or _is_installed_program(Path(frame.f_code.co_filename)):
        return ""
    return _source_of(frame.f_code)


def running_top() -> Top | None:
    """Return the top of the user's script, if the main thread is under its guard."""
    if inherited:
        return inherited[0]
    frame = _script_frame()
    if frame is None or not (source := running_source()):
        return None
    for node in _parse(source).body:
        if _is_guard(node) and node.lineno <= frame.f_lineno <= (node.end_lineno or 0):
            return Top(frame.f_code.co_filename, source, node.lineno)
    return None


def bound_names(node: ast.AST) -> set[str]:
    """Return the globals that a statement at the top of a module may set."""
    match node:
        case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name) | ast.ClassDef(name=name):
            return {name}
        case ast.Name(name, ast.Store()):
            return {name}
        case ast.alias(name, asname):
            return {asname or name.partition(".")[0]}
        case ast.Lambda() | ast.comprehension():
            return set()
    return set().union(*map(bound_names, ast.iter_child_nodes(node)))


def unseeded_generators(top: Top) -> set[str]:
    """Return the globals that the top makes as `rng = default_rng()`, and that the script neither seeds nor sets again.

    Each worker keeps its own, as under the start method spawn. With the program's, all would draw the same numbers.
    """
    nodes = list(ast.walk(_parse(top.source)))
    found = set()
    for statement in top.statements():
        match statement:
            case ast.Assign([ast.Name(name)], ast.Call(ast.Name(maker) | ast.Attribute(attr=maker), [], [])):
                if maker in GENERATORS and sum(_sets_generator(node, name) for node in nodes) == 1:
                    found.add(name)
    return found


def _sets_generator(node: ast.AST, name: str) -> bool:
    match node:
        case ast.Name(found, ast.Store()):
            return found == name
        case ast.Attribute(ast.Name(found), "seed" | "setstate" | "set_state" | "bit_generator"):
            return found == name
    return False
