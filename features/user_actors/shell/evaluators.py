"""Gives a source to an **evaluator**: the function in which Python keeps annotations, an alias's value or a bound.

An evaluator is pickled when it names an unresolved lazy import (features/workers/shell/deferred.py). The compiler has
made it, so no file has its text. But Python can say what it evaluates, without evaluating that.
"""

from annotationlib import Format, call_evaluate_function
from types import CellType, FunctionType

from mesos_actor.features.user_actors.shell.function_sources import add_source, compile_function
from mesos_actor.features.user_actors.stored_code import FunctionSource
from mesos_actor.features.workers.shell.lazy_imports import annotations_as_text, cells_of

_FILE = "<annotations>"
_TEMPLATE = """def __annotate__(format, /):
    if format > 2:
        raise NotImplementedError
    return {expression}"""
"""What the compiler makes (PEP 749). The higher formats are derived by running the function among fake globals."""


def is_evaluator(function: FunctionType) -> bool:
    """Whether the compiler has made this function. That of an alias or a bound has a parameter that no source could."""
    code = function.__code__
    is_compilers = code.co_name == "__annotate__" or code.co_varnames[:1] == (".format",)
    return is_compilers and code.co_filename != _FILE


def _expression_of(evaluator: FunctionType) -> str:
    if evaluator.__code__.co_name != "__annotate__":
        # `annotationlib` first tries to evaluate the function, so that gets no globals.
        blind = FunctionType(evaluator.__code__, {}, argdefs=evaluator.__defaults__, closure=evaluator.__closure__)
        return call_evaluate_function(blind, Format.STRING)

    items = []
    for name, text in annotations_as_text(evaluator).items():
        is_unpacked = text.startswith("*")  # `*args: *Ts` has the only annotation that is no expression
        items.append(f"{name!r}: [{text}][0]" if is_unpacked else f"{name!r}: {text}")
    return f"{{{', '.join(items)}}}"


def with_source(evaluator: FunctionType) -> FunctionType:
    """Return a function that evaluates the same, and whose source `find_source` knows."""
    # What the evaluator seeks in its class becomes a variable of the closure.
    cells = cells_of(evaluator)
    if "__classdict__" in cells:
        cells |= {name: CellType(value) for name, value in cells.pop("__classdict__").cell_contents.items()}

    text = _TEMPLATE.format(expression=_expression_of(evaluator))
    source = FunctionSource(text, _FILE, 1, 1, "__annotate__", tuple(sorted(cells)), (), 0)
    code = compile_function(source)
    add_source(source)
    closure = tuple(cells[name] for name in code.co_freevars)
    return FunctionType(code, evaluator.__globals__, argdefs=evaluator.__defaults__, closure=closure)
