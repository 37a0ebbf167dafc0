"""Runs the top of a script in a worker, as the start method spawn does, so that what it sets up holds in the calls.

The worker may lack the program's files and variables, and must not repeat what the top did to the world. So each
statement runs by itself, and one that fails or would act is **left out**. The data that it sets still arrive with the
calls.
"""

from __future__ import annotations
import __future__

import ast
import contextlib
import io
import linecache
import logging
import os
import pickle
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from mesos_actor.features.job_client.shell_variables import holds_credential
from mesos_actor.features.workers.shell.namespace import ABSENT, Namespace, own_script
from mesos_actor.features.workers.shell.output import notify
from mesos_actor.features.workers.shell.parcels import short_pickle
from mesos_actor.features.workers.shell.script import Top, bound_names, unseeded_generators
from mesos_actor.features.workers.shell.side_effects import Guard, Stopped, acts_unannounced
from mesos_actor.features.workers.shell.unpacking import MODULES_DIRECTORY
from mesos_actor.features.workers.values import SCALARS

MAX_STAND_IN_BYTES = 64 << 10
"""Limit on a value that stands in for the result of a statement that is left out."""
LARGE_BYTES = 16 << 20
"""A worker does not compute a value of this size again. The program's own arrives in shared memory."""


class Plan(NamedTuple):
    """What a worker needs to run a top."""

    top: Top
    stand_ins: dict[str, bytes]
    """Pickles of the small globals that the top's settings depend on, as in `seed(CONFIG["seed"])`."""
    large: frozenset[str]
    """The globals that are only computed at home."""
    own_generators: frozenset[str]
    """The unseeded generators, of which each process has its own."""


def plan(top: Top) -> Plan:
    """Look at the values that the top has made, at home."""
    script = own_script()
    statements = top.statements()
    assigned = set().union(*(bound_names(node) for node in statements if not _is_declaration(node)))
    settings = [node for node in statements if not _is_declaration(node) and not _only_assigns(node)]
    read = {name.id for node in settings for name in ast.walk(node) if isinstance(name, ast.Name)}

    stand_ins = {}
    for name in sorted(assigned & read & script.globals.keys()):
        data = short_pickle(script.find(name), script, (), MAX_STAND_IN_BYTES)
        if data and not holds_credential(name, data):
            stand_ins[name] = data

    # After a seed, computing a value may move the generator from which the calls go on.
    is_seeded = any("seed" in ast.unparse(node) for node in settings)
    computed = set().union(*(bound_names(node) for node in statements if _only_assigns(node) and not is_seeded))
    values = ((name, script.find(name)) for name in computed)
    large = (name for name, value in values if type(value) not in SCALARS or sys.getsizeof(value) > LARGE_BYTES)
    sent = top._replace(source="".join(io.StringIO(top.source).readlines()[: top.guard_line - 1]))
    return Plan(sent, stand_ins, frozenset(filter(_is_large, large)), frozenset(unseeded_generators(top)))


def _is_large(name: str) -> bool:
    script = own_script()
    return script.find(name) is not ABSENT and short_pickle(script.find(name), script, (), LARGE_BYTES) == b""


def _is_declaration(node: ast.stmt) -> bool:
    return isinstance(node, ast.Import | ast.ImportFrom | ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef)


def _only_assigns(node: ast.stmt) -> bool:
    match node:
        case ast.Assign(targets):
            return not any(isinstance(part, ast.Attribute | ast.Subscript) for t in targets for part in ast.walk(t))
        case ast.AnnAssign(ast.Name()) | ast.AugAssign(ast.Name()):
            return True
    return False


def _only_reports(node: ast.stmt) -> bool:
    match node:
        case ast.Expr(ast.Call(ast.Name("print"))) | ast.Assert():
            return True
    return False


def run(plan: Plan, namespace: Namespace, sandbox: Path) -> None:
    """Run a top in the namespace that has become `__main__`."""
    top = plan.top
    linecache.cache[top.file] = (len(top.source), None, io.StringIO(top.source).readlines(), top.file)
    statements = top.statements()
    functions: dict[str, ast.stmt] = {node.name: node for node in statements if isinstance(node, ast.FunctionDef)}
    futures = (alias.name for node in statements if getattr(node, "module", "") == "__future__" for alias in node.names)  # type: ignore[attr-defined]
    flags = sum({getattr(__future__, name).compiler_flag for name in futures})
    guard = Guard(sandbox)
    sent_modules = [entry for entry in sys.path if Path(entry) == sandbox / MODULES_DIRECTORY]

    notices = []
    with _silenced():
        for statement in statements:
            names = bound_names(statement)
            try:
                if _only_assigns(statement) and not names.isdisjoint(plan.large):
                    raise Stopped("makes a large value")
                if acts_unannounced(statement, functions):
                    raise Stopped("may write files or data", is_inside_own_code=_calls_any(statement, functions))
                code = compile(ast.Module([statement], []), top.file, "exec", flags, dont_inherit=True)
                with guard.watching():
                    exec(code, namespace.script.globals)  # noqa: S102 - the user's own script, in the user's own task
            except BaseException as error:  # noqa: BLE001 - also SystemExit; the program has passed this statement
                how = str(error) if isinstance(error, Stopped) else f"raises {error!r}"
                why = f"line {statement.lineno} of {top.file} {how} in a worker, and is left out there"
                if _may_change_calls(statement, error, namespace):
                    notices.append(why)
                namespace.missing |= dict.fromkeys(names, why)
                for name in names & plan.stand_ins.keys():
                    with contextlib.suppress(Exception):  # the name stays missing, for the reason that is noted
                        namespace.script.globals[name] = pickle.loads(plan.stand_ins[name])  # noqa: S301 - as above

            # The script may put its folder first, whose modules have perhaps been edited since they were sent.
            sys.path[:] = dict.fromkeys([*sent_modules, *sys.path])

    namespace.pin(plan.own_generators)
    for notice in notices:
        notify(notice)


def _calls_any(statement: ast.stmt, functions: dict[str, ast.stmt]) -> bool:
    return any(isinstance(node, ast.Name) and node.id in functions for node in ast.walk(statement))


def _may_change_calls(statement: ast.stmt, error: BaseException, namespace: Namespace) -> bool:
    """Whether a statement that is left out may have set up something that does not arrive with the calls."""
    if isinstance(error, Stopped):
        return error.is_inside_own_code
    is_consequence = isinstance(error, NameError) and error.name in namespace.missing
    is_done_already = isinstance(error, FileExistsError) and isinstance(statement, ast.Expr)
    return not (is_consequence or is_done_already or _only_assigns(statement) or _only_reports(statement))


@contextlib.contextmanager
def _silenced() -> Iterator[None]:
    """Discard what the block prints and logs. The streams stay the same objects, since handlers may keep them."""
    saved = {number: os.dup(number) for number in (1, 2)}
    with Path(os.devnull).open("wb") as null:
        for number in saved:
            os.dup2(null.fileno(), number)
    logging.disable()
    try:
        yield
    finally:
        logging.disable(logging.NOTSET)
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(OSError, ValueError, AttributeError):  # the top has closed or replaced it
                stream.flush()
        for number, copy in saved.items():
            os.dup2(copy, number)
            os.close(copy)
