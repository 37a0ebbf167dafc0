"""Pickles what Python evaluates late: lazy imports, annotations, `type` statements and the bounds of type parameters.
And sentinels, which only have a name.

Python keeps such an expression as a function, its **evaluator**. Usually the value travels. The evaluator travels
instead if it would resolve a lazy import (lazy_imports.py). Annotations that cannot be evaluated travel as text.

By itself, cloudpickle evaluates a function's annotations, drops those of a class, and takes all of the script's globals
along with a forward reference.
"""

import dis
import typing
from functools import lru_cache
from types import CellType, CodeType, FunctionType
from typing import Any

import cloudpickle

from mesos_actor.features.workers.shell.arrays import Reduced
from mesos_actor.features.workers.shell.lazy_imports import (
    annotations_as_text,
    cells_of,
    declaration_of,
    is_late,
    late_annotations,
    reduce_statement,
    submodules_for,
)


class DeferringPickler(cloudpickle.Pickler):  # type: ignore[misc]
    """A cloudpickle that resolves no lazy import."""

    def reducer_override(self, obj: Any) -> Any:
        reduced = reduce_deferred(obj) or super().reducer_override(obj)
        is_class_by_value = isinstance(obj, type) and reduced is not NotImplemented and len(reduced) > 2
        if is_class_by_value and vars(obj).get("__annotate_func__"):
            attributes = reduced[2][0]
            attributes.pop("__annotations_cache__", None)
            if evaluator := late_annotations(obj):
                attributes |= self.unevaluated(obj, evaluator)
            else:
                attributes["__annotations__"] = obj.__annotations__
        return reduced

    def unevaluated(self, owner: type | FunctionType, evaluator: FunctionType) -> dict[str, Any]:
        """Return the attributes that stand for annotations which may not be evaluated."""
        if is_late(evaluator):
            return {"__annotate__": _detached(evaluator)}
        return {"__annotations__": annotations_as_text(evaluator)}

    def _dynamic_function_reduce(self, function: FunctionType) -> Any:
        """cloudpickle calls this for a function that goes by value."""
        evaluator = late_annotations(function)
        reduced = super()._dynamic_function_reduce(_without_annotations(function) if evaluator else function)
        slots = reduced[2][1]
        if evaluator:
            del slots["__annotations__"]
            slots |= self.unevaluated(function, evaluator)

        names = _globals_behind_class(function.__code__)
        slots["__globals__"] |= {name: function.__globals__[name] for name in names if name in function.__globals__}
        slots["_cloudpickle_submodules"] += submodules_for(function.__code__, slots["__globals__"].values())
        return reduced


def _without_annotations(function: FunctionType) -> FunctionType:
    copy = FunctionType(function.__code__, function.__globals__, closure=function.__closure__)
    for name in ("__name__", "__qualname__", "__module__", "__doc__", "__defaults__", "__kwdefaults__", "__dict__"):
        setattr(copy, name, getattr(function, name))
    return copy


def _detached(evaluator: FunctionType) -> FunctionType:
    """An evaluator in a class holds the whole namespace of the class. Return one that holds only what it names."""
    cells = cells_of(evaluator)
    if "__classdict__" not in cells:
        return evaluator

    members = cells["__classdict__"].cell_contents
    names = _globals_behind_class(evaluator.__code__) + evaluator.__code__.co_freevars
    cells["__classdict__"] = CellType({name: members[name] for name in names if name in members})
    copy = FunctionType(evaluator.__code__, evaluator.__globals__, closure=tuple(cells.values()))
    copy.__defaults__ = evaluator.__defaults__
    return copy


@lru_cache(1_024)
def _globals_behind_class(code: CodeType) -> tuple[str, ...]:
    """Return the globals that an evaluator seeks in its class first. cloudpickle overlooks them."""
    if "__classdict__" not in code.co_freevars:
        return ()
    return tuple(step.argval for step in dis.get_instructions(code) if step.opname == "LOAD_FROM_DICT_OR_GLOBALS")


def reduce_deferred(value: Any) -> Reduced:
    """Reduce a value of the kinds that this module is about. None for any other."""
    kind = type(value)
    match kind.__module__, kind.__name__:
        case "builtins", "lazy_import":
            return declaration_of(value).__reduce__()
        case "annotationlib", "ForwardRef":
            return _forward_reference, (value.__forward_arg__, value.__forward_module__, value.__forward_is_class__)
        case "typing", "TypeVar" if value.__infer_variance__:
            return _reduce_type_parameter(value)
        case "builtins", "sentinel" if value.__module__ == "__main__":
            return _sentinel, (value.__name__,)
        case "typing", "TypeAliasType" if value.__module__ == "__main__":
            return _reduce_alias(value)
    return None


def _reduce_type_parameter(parameter: Any) -> Reduced:
    name = parameter.__name__
    evaluator = parameter.evaluate_bound or parameter.evaluate_constraints
    if not is_late(evaluator):
        return _type_parameter, (name, parameter.__constraints__, parameter.__bound__)

    limit = "__slot__[0]()"
    if parameter.evaluate_constraints:  # only a literal tuple makes constraints; the evaluator builds its own last
        *_, count = (step.argval for step in dis.get_instructions(evaluator) if step.opname == "BUILD_TUPLE")
        limit = f"({', '.join(f'{limit}[{position}]' for position in range(count))})"
    return _reduce_late(f"def owner[{name}: {limit}](): pass", "owner.__type_params__[0]", evaluator)


def _reduce_alias(alias: Any) -> Reduced:
    name = alias.__name__
    parameters = [parameter.__name__ for parameter in alias.__type_params__]
    if is_late(alias.evaluate_value):
        return _reduce_late(f"{_alias_head(name, parameters)} = __slot__[0]()", name, alias.evaluate_value)

    # An alias may refer to itself, so it is made first and gets its value afterwards.
    slot: list[Any] = []
    return _alias, (name, parameters, slot), (slot, alias.__value__), None, None, _fill_alias


def _reduce_late(statement: str, result: str, evaluator: FunctionType) -> Reduced:
    """The evaluator may refer to the result, so it comes into the statement's `__slot__` afterwards."""
    slot: list[Any] = []
    return *reduce_statement(statement, result, __slot__=slot), (slot, _detached(evaluator)), None, None, _fill_alias


def _alias_head(name: str, parameters: list[str]) -> str:
    return f"type {name}[{', '.join(parameters)}]" if parameters else f"type {name}"


# -- what pickles call; the code of actors is stored, so these names stay ----------------------------------------------


def _itself(value: Any) -> Any:
    """Only 0.8 has written this, around a lazy import that it had resolved."""
    return value


def _forward_reference(text: str, module: str | None, is_class: bool) -> Any:
    return typing.ForwardRef(text, module=module, is_class=is_class)


def _type_parameter(name: str, constraints: tuple[Any, ...], bound: Any) -> Any:
    return typing.TypeVar(name, *constraints, bound=bound, infer_variance=True)  # noqa: TID251


def _sentinel(name: str) -> Any:
    return eval("sentinel(name)", {"__name__": "__main__", "name": name})  # noqa: S307 - it takes its caller's module


def _alias(name: str, parameters: list[str], slot: list[Any]) -> Any:
    scope = {"__name__": "__main__", "__slot__": slot}
    exec(f"{_alias_head(name, parameters)} = __slot__[0]", scope)  # noqa: S102 - only the statement evaluates late
    return scope[name]


def _fill_alias(_alias: Any, state: tuple[list[Any], Any]) -> None:
    slot, value = state
    slot.append(value)
