"""The environment variables that a program's workers get: those that its code names, except credentials."""

import ast
import os
import re
import sys
import zlib
from collections.abc import Callable, Collection, Iterable, Iterator
from types import FunctionType
from typing import NamedTuple

from mesos_actor.features.job_client.shell_variables import describes_machine, looks_like_credential
from mesos_actor.features.workers.shell.modules import is_own_code, parse
from mesos_actor.features.workers.shell.namespace import own_script
from mesos_actor.features.workers.shell.output import notify
from mesos_actor.features.workers.shell.script import Top

_LAZY_IMPORTS = "PYTHON_LAZY_IMPORTS"
"""A worker does not start with this variable, but obeys it later: our audit hooks cannot import while they run."""
_QUOTED_WORDS = re.compile(r"""["'](\w+)["'{%]""").findall


class SentVariables(NamedTuple):
    """The variables for a worker."""

    values: dict[str, str]
    own: frozenset[str]
    """The names of those that the user has set for the workers, which no statement of the top may change."""
    left_at_home: frozenset[int]
    """The checksums of the other names."""


def describe_variables(source: str, top: Top | None, modules: Iterable[str], own: Collection[str]) -> SentVariables:
    """Choose the variables that the script's `source`, or the source of one of the program's `modules`, names. A word
    that ends in `_` stands for all names that begin with it."""
    words = {word for text in (*_code_for_workers(source, top), *modules) for word in _QUOTED_WORDS(text)}
    prefixes = tuple(word for word in words if word.endswith("_") and word.isupper())
    portable = {name: value for name, value in os.environ.items() if not describes_machine(name, value)}
    values = {
        name: value
        for name, value in sorted(portable.items())
        if (name in words or name.startswith(prefixes)) and name not in own and not looks_like_credential(name, value)
    }
    is_all_lazy = sys.flags.lazy_imports > 0  # type: ignore[attr-defined]  # also after `-X lazy_imports=all`
    if is_all_lazy and _LAZY_IMPORTS not in own:
        values[_LAZY_IMPORTS] = "all"
    return SentVariables(values, frozenset(own), frozenset(map(_checksum, portable.keys() - values.keys())))


def _code_for_workers(source: str, top: Top | None) -> Iterator[str]:
    """Yield what may run in a worker, and the statements that set variables. The rest reads them only at home."""
    if not source:  # a notebook
        main = own_script().globals
        for value in list(main.values()):
            members = vars(value).values() if isinstance(value, type) and value.__module__ == "__main__" else [value]
            yield from (repr(member.__code__.co_consts) for member in members if type(member) is FunctionType)
        return

    yield from map(ast.unparse, top.statements() if top else ())
    for node in ast.walk(parse(source)):
        match node:
            case ast.FunctionDef() | ast.AsyncFunctionDef() | ast.Lambda() | ast.Subscript(ctx=ast.Store()):
                yield ast.unparse(node)
            case ast.Call(ast.Attribute(attr="setdefault" | "update" | "putenv")):
                yield ast.unparse(node) + repr([keyword.arg for keyword in node.keywords])


def _checksum(name: str) -> int:
    return zlib.crc32(os.fsencode(name))


def take_variables(sent: SentVariables) -> Callable[[], None]:
    """Set the variables in a worker, and tell the user if the code looks for one that has stayed at home. Returns
    what to call after the top, which may have set other values, and whose output nobody sees."""
    os.environ.update(sent.values)
    if sent.values.get(_LAZY_IMPORTS) == "all":
        sys.set_lazy_imports("all")
    told: set[str] = set()

    class Watched(type(os.environ)):  # type: ignore[misc]
        def __getitem__(self, name: str) -> str:
            try:
                return super().__getitem__(name)  # type: ignore[no-any-return]
            except KeyError:
                if name not in told and _checksum(name) in sent.left_at_home and _is_asked_by_program():
                    told.add(name)
                    notify(f"your variable {name} has stayed at home; pass it with env=, or as a secret")
                raise

    os.environ.__class__ = Watched
    values = sent.values | {name: os.environ[name] for name in sent.own & set(os.environ)}

    def after_top() -> None:
        os.environ.update(values)
        told.clear()

    return after_top


def _is_asked_by_program() -> bool:
    frame = sys._getframe(2)  # noqa: SLF001 - documented
    while frame.f_back and frame.f_globals.get("__name__") in ("os", "collections.abc"):
        frame = frame.f_back
    return frame.f_globals.get("__name__") == "__main__" or is_own_code(frame.f_globals)
