"""Runs the top of a script in a worker, as the start method spawn does, so that what it sets up holds in the calls.

The worker may lack the program's files and variables, and must not repeat what the top did to the world. So each
statement runs by itself, and one that fails or would act is **left out**. The data that it sets still arrive with the
calls.
"""

import __future__  # noqa: TID251 - for the flags of users' scripts

import ast
import contextlib
import io
import linecache
import logging
import os
import pickle
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from mesos_actor.features.job_client.shell_variables import holds_credential
from mesos_actor.features.workers.shell.namespace import Namespace, own_script
from mesos_actor.features.workers.shell.output import notify
from mesos_actor.features.workers.shell.parcels import short_pickle
from mesos_actor.features.workers.shell.script import Top, bound_names, unseeded_generators
from mesos_actor.features.workers.shell.side_effects import Guard, Stopped, acts_unannounced
from mesos_actor.features.workers.shell.unpacking import MODULES_DIRECTORY
from mesos_actor.features.workers.values import SCALARS

LARGE_BYTES = 16 << 20
"""A worker does not compute a value of this size again. The program's own arrives in shared memory."""
_ASKS_FOR_SECRET = re.compile(r"getpass|keyring|netrc").search


class Plan(NamedTuple):
    """What a worker needs to run a top."""

    top: Top
    stand_ins: dict[str, bytes]
    """Pickles of the globals that the top's settings depend on, as in `seed(CONFIG["seed"])`."""
    large: frozenset[str]
    """The globals that are only computed at home."""
    own_generators: frozenset[str]
    """The unseeded generators, of which each process has its own."""


def plan(top: Top, stand_in_bytes: int) -> Plan:
    """Look at the values that the top has made, at home. A stand-in may have `stand_in_bytes`."""
    script = own_script()
    statements = top.statements()
    assignments = list(filter(_only_assigns, statements))
    settings = [
        node for node in statements if not (_is_declaration(node) or _only_assigns(node) or _only_reports(node))
    ]
    assigned = set().union(*(bound_names(node) for node in statements if not _is_declaration(node)))
    asked = set().union(*(bound_names(node) for node in assignments if _ASKS_FOR_SECRET(ast.unparse(node))))
    read = set().union(
        *(_names_in(node) - {_changed_name(node) if _changed_name(node) in assigned else ""} for node in settings)
    )

    stand_ins = {}
    for name in sorted((assigned - asked) & read & script.globals.keys()):
        data = short_pickle(script.find(name), script, stand_in_bytes)
        if data and not holds_credential(name, data, os.environ):
            stand_ins[name] = data

    # A setting needs what it reads. And after a seed, computing a value may move the generator of the calls.
    needed = set(read)
    for node in reversed(assignments):
        if not needed.isdisjoint(bound_names(node)):
            needed |= _names_in(node)
    is_seeded = any("seed" in ast.unparse(node) for node in settings)
    unneeded = set() if is_seeded else set().union(*map(bound_names, assignments)) - needed
    large = frozenset(name for name in unneeded & script.globals.keys() if _is_large(script.find(name)))

    sent = top._replace(source="".join(io.StringIO(top.source).readlines()[: top.guard_line - 1]))
    return Plan(sent, stand_ins, large, frozenset(unseeded_generators(top)))


def _is_large(value: Any) -> bool:
    if type(value) in SCALARS:
        return sys.getsizeof(value) > LARGE_BYTES
    return short_pickle(value, own_script(), LARGE_BYTES) == b""


def _names_in(node: ast.AST) -> set[str]:
    return {part.id for part in ast.walk(node) if isinstance(part, ast.Name)}


def _changed_name(node: ast.AST) -> str:
    """Return the global whose method a statement calls, or of which it sets a part; empty if there is none."""
    match node:
        case ast.Name(name):
            return name
        case ast.Expr(ast.Call(ast.Attribute(inner))) | ast.Assign([inner]) | ast.AugAssign(inner):
            return _changed_name(inner)
        case ast.Attribute(inner) | ast.Subscript(inner):
            return _changed_name(inner)
    return ""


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
    runner = _Runner(plan, namespace, sandbox)
    with _silenced():
        for statement in top.statements():
            runner.run(statement)

    namespace.pin(plan.own_generators)
    for notice in runner.notices:
        notify(notice)


class _Runner:
    def __init__(self, plan: Plan, namespace: Namespace, sandbox: Path) -> None:
        self.notices: list[str] = []
        self._plan = plan
        self._namespace = namespace
        self._guard = Guard(sandbox)
        self._sent_modules = [entry for entry in sys.path if Path(entry) == sandbox / MODULES_DIRECTORY]
        self._functions: dict[str, ast.stmt] = {}
        self._flags = 0
        for node in plan.top.statements():
            if isinstance(node, ast.FunctionDef):
                self._functions[node.name] = node
            elif isinstance(node, ast.ImportFrom) and node.module == "__future__":
                self._flags |= sum(getattr(__future__, alias.name).compiler_flag for alias in node.names)

    def run(self, statement: ast.stmt) -> None:
        """Run a statement, or leave it out. The statements of an `if` run one by one too."""
        try:
            if isinstance(statement, ast.If):
                branch = statement.body if self._evaluate(ast.Expression(statement.test), "eval") else statement.orelse
                for inner in branch:
                    self.run(inner)
            else:
                self._execute(statement)
        except BaseException as error:  # noqa: BLE001 - also SystemExit; the program has passed this statement
            self._leave_out(statement, error)

        # The script may put its folder first, whose modules have perhaps been edited since they were sent.
        sys.path[:] = dict.fromkeys([*self._sent_modules, *sys.path])

    def _execute(self, statement: ast.stmt) -> None:
        if _only_assigns(statement) and not self._plan.large.isdisjoint(bound_names(statement)):
            raise Stopped("makes a large value")
        if acts_unannounced(statement, self._functions):
            calls_own_code = not _names_in(statement).isdisjoint(self._functions)
            raise Stopped("may write files or data", is_inside_own_code=calls_own_code)
        self._evaluate(ast.Module([statement], []), "exec")

    def _evaluate(self, tree: ast.Module | ast.Expression, mode: str) -> Any:
        code = compile(tree, self._plan.top.file, mode, self._flags, dont_inherit=True)
        with self._guard.watching():
            return eval(code, self._namespace.script.globals)  # noqa: S307 - the user's own script, in the user's task

    def _leave_out(self, statement: ast.stmt, error: BaseException) -> None:
        how = str(error) if isinstance(error, Stopped) else f"raises {error!r}"
        why = f"line {statement.lineno} of {self._plan.top.file} {how} in a worker, and is left out there"
        if self._may_change_calls(statement, error):
            self.notices.append(why)

        names = bound_names(statement)
        self._namespace.missing |= dict.fromkeys(names, why)
        for name in names & self._plan.stand_ins.keys():
            with contextlib.suppress(Exception):  # the name stays missing, for the reason that is noted
                self._namespace.script.globals[name] = pickle.loads(self._plan.stand_ins[name])  # noqa: S301 - as above

    def _may_change_calls(self, statement: ast.stmt, error: BaseException) -> bool:
        """Whether a statement that is left out may have set up something that does not arrive with the calls."""
        if isinstance(error, Stopped):
            return error.is_inside_own_code or isinstance(statement, ast.For | ast.While | ast.Try)
        changes_data = isinstance(error, NameError) and error.name == _changed_name(statement)
        is_done_already = isinstance(error, FileExistsError) and isinstance(statement, ast.Expr)
        return not (changes_data or is_done_already or _only_assigns(statement) or _only_reports(statement))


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
