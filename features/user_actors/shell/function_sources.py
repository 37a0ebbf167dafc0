"""Finds the source of a function in a program, and compiles that source in a worker that has a later Python.

Only the function's own text is stored, without its comments, since those and the rest of a script may have passwords.
A text counts as the source only if compiling it gives the very byte code that the function has. So a file that was
edited since its import is noticed, and two lambdas in one line are told apart.
"""

import __future__  # noqa: TID251 - the user's code may have its annotations as text

import ast
import contextlib
import inspect
import linecache
import tokenize
import warnings
from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import pairwise
from types import CodeType, FunctionType
from typing import NamedTuple

import msgspec

from mesos_actor.features.user_actors.stored_code import FunctionSource
from mesos_actor.features.workers.environment import digest_of
from mesos_actor.features.workers.shell.modules import parse
from mesos_actor.protocol.errors import ConfigError, InvalidInput

type _Function = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda

SOURCES: dict[str, FunctionSource] = {}
"""Digest -> source, for those that this process has found, and those that have come with its actors."""


class NoSource(InvalidInput):
    """The error for a function whose source cannot be found. Unlike a pickling error, it ends the search for a script's
    variables, so that no variable is silently left out."""


class _Text(NamedTuple):
    """Parsed lines of a file, which begin at the line `line`."""

    lines: Sequence[str]
    line: int
    tree: ast.AST
    imported_names: frozenset[str]


# -- in the program ----------------------------------------------------------------------------------------------------


def find_source(function: FunctionType) -> str:
    """Add the function's source to SOURCES, and return its digest. Raises NoSource."""
    code = function.__code__
    for text in _texts_of(function):
        for source in _candidates(text, code):
            if _compiles_to(source, code):
                return add_source(source)
    raise NoSource(f"the source of {code.co_qualname} is not in {code.co_filename}, line {code.co_firstlineno}")


def add_source(source: FunctionSource) -> str:
    """Add a source to SOURCES, and return its digest."""
    digest = digest_of(msgspec.msgpack.encode(source))
    SOURCES[digest] = source
    return digest


def _texts_of(function: FunctionType) -> Iterator[_Text]:
    """A worker that spawns a child lacks the program's files, and has the sources that have come with the parent."""
    file = function.__code__.co_filename
    lines = linecache.getlines(file, function.__globals__)
    if not lines:
        with contextlib.suppress(OSError):  # there is none
            lines, _ = inspect.findsource(function)  # this knows what was typed at Python's prompt
    if text := _parse_file(tuple(lines)):
        yield text

    for source in [source for source in SOURCES.values() if source.file == file]:
        yield _Text(source.text.split("\n"), source.line, parse_function(source), frozenset(source.imported_names))


@lru_cache(16)
def _parse_file(lines: tuple[str, ...]) -> _Text | None:
    try:
        tree = parse("".join(lines))
    except SyntaxError, ValueError:  # it has been edited since its import
        return None
    return _Text(_without_comments(lines), 1, tree, frozenset(_imported_in(tree)))


def _without_comments(lines: Sequence[str]) -> list[str]:
    """A comment ends its line, so all code keeps its position."""
    bare = [line.removesuffix("\n") for line in lines]
    with warnings.catch_warnings(action="ignore"):  # the program has shown them
        for token in tokenize.generate_tokens(iter(lines).__next__):
            if token.type == tokenize.COMMENT:
                row, column = token.start
                bare[row - 1] = bare[row - 1][:column].rstrip()
    return bare


def _imported_in(node: ast.AST) -> Iterator[str]:
    if isinstance(node, ast.alias):
        yield node.asname or node.name.partition(".")[0]
    elif not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef | ast.expr):
        for child in ast.iter_child_nodes(node):
            yield from _imported_in(child)


def _candidates(text: _Text, code: CodeType) -> Iterator[FunctionSource]:
    for node in ast.walk(text.tree):
        if not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            continue
        if getattr(node, "name", "<lambda>") != code.co_name or node.lineno < code.co_firstlineno:
            continue
        if node.lineno > code.co_firstlineno and isinstance(node, ast.Lambda):
            continue

        used = {part.id for part in ast.walk(node) if isinstance(part, ast.Name)}
        # A notebook, and a worker that runs a script's top, compile each statement without the imports before it.
        for imported_names in dict.fromkeys([tuple(sorted(used & text.imported_names)), ()]):
            yield FunctionSource(
                text=_cut_out(text, node),
                file=code.co_filename,
                line=node.lineno,
                first_line=code.co_firstlineno,
                qualified_name=code.co_qualname,
                free_names=code.co_freevars,
                imported_names=imported_names,
                future_flags=code.co_flags & __future__.annotations.compiler_flag,
            )


def _cut_out(text: _Text, node: _Function) -> str:
    """A node's columns count bytes."""
    assert node.end_lineno is not None
    lines = [line.encode() for line in text.lines[node.lineno - text.line : node.end_lineno - text.line + 1]]
    lines[-1] = lines[-1][: node.end_col_offset]
    if isinstance(node, ast.Lambda):
        lines[0] = b" " * node.col_offset + lines[0][node.col_offset :]
    return b"\n".join(lines).decode()


def _compiles_to(source: FunctionSource, code: CodeType) -> bool:
    try:
        compiled = compile_function(source)
    except SyntaxError:  # another function's text, which does not fit this closure
        return False
    return compiled.replace(co_flags=code.co_flags) == code  # one flag says whether the function is nested


# -- in both -----------------------------------------------------------------------------------------------------------


def parse_function(source: FunctionSource) -> _Function:
    """Return a new tree of the function. Raises SyntaxError."""
    if source.qualified_name.endswith("<lambda>"):
        tree = parse(f"(\n{source.text})")
    else:
        header = "if True:" if source.text[0].isspace() else ""
        tree = parse(f"{header}\n{source.text}")

    ast.increment_lineno(tree, source.line - 2)
    return next(
        node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda)
    )


def _without_header(node: _Function, first_line: int) -> ast.stmt:
    """Remove all that the function's statement evaluates. The pickle has the values, and the statement never runs."""
    node.args.defaults = []
    node.args.kw_defaults = [None] * len(node.args.kwonlyargs)
    if isinstance(node, ast.Lambda):
        return ast.Expr(node)

    for part in ast.walk(node.args):
        if isinstance(part, ast.arg):
            part.annotation = None
    node.returns = None
    node.type_params = []
    decorator = ast.Constant(None, lineno=first_line, end_lineno=first_line, col_offset=0, end_col_offset=0)
    node.decorator_list = [decorator]  # the code begins in its line
    return node


@lru_cache(1_024)
def compile_function(source: FunctionSource) -> CodeType:
    """Compile the function inside empty classes and functions that are named like those around the original. They give
    it its closure, its `super()` and its private names. Raises SyntaxError."""
    statement = _without_header(parse_function(source), source.first_line)
    names = source.qualified_name.split(".")
    depth = 2
    for name, following in reversed(list(pairwise(names))):
        if name == "<locals>":
            continue
        if following == "<locals>" or name.startswith("<"):
            statement = ast.FunctionDef(name, ast.arguments(), [statement])
        else:
            statement = ast.ClassDef(name, body=[statement])
        depth += 1

    body = [statement] if names[0] in source.free_names else [ast.Global([names[0]]), statement]
    closure = ast.FunctionDef("<closure>", ast.arguments(args=[ast.arg(name) for name in source.free_names]), body)
    imports = [ast.Import([ast.alias(name)]) for name in source.imported_names]
    module = ast.fix_missing_locations(ast.Module([*imports, closure]))
    with warnings.catch_warnings(action="ignore"):  # the program has shown them
        code: CodeType = compile(module, source.file, "exec", source.future_flags, dont_inherit=True)

    for _ in range(depth):
        code = next(constant for constant in code.co_consts if isinstance(constant, CodeType))
    return code.replace(co_qualname=source.qualified_name)


# -- in a worker -------------------------------------------------------------------------------------------------------


def compile_source(digest: str) -> CodeType:
    """Return the byte code of one of SOURCES. Portable pickles call this. Raises SyntaxError and ConfigError."""
    source = SOURCES[digest]
    code = compile_function(source)
    if code.co_freevars != source.free_names:  # the pickle fills the cells by their positions
        raise ConfigError(f"this Python gives {source.qualified_name} another closure than the one that was stored")
    return code
