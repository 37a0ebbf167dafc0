"""Pickles what Python evaluates late: annotations, `type` statements and lazy imports. And sentinels, which only have a
name.

cloudpickle drops the annotations of a class, fails on an annotation that names something undefined, and takes all of
the script's globals along with a forward reference.
"""

import contextlib
import typing
from collections.abc import Iterable, Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any
lazy import annotationlib

from mesos_actor.features.workers.shell.arrays import Reduced


def _annotations_as_text(owner: type | FunctionType) -> dict[str, str] | None:
    """None if the annotations can be evaluated."""
    try:
        owner.__annotations__  # noqa: B018 - evaluates them
    except Exception:  # noqa: BLE001 - an annotation is the user's code
        return annotationlib.get_annotations(owner, format=annotationlib.Format.STRING)
    return None


def annotations_of(kind: type) -> dict[str, Any]:
    """Return a class's annotations; as text, if one of them cannot be evaluated."""
    return _annotations_as_text(kind) or kind.__annotations__


@contextlib.contextmanager
def readable_annotations(function: FunctionType) -> Iterator[None]:
    """Let the block read the annotations of a function without an error, and leave the function as it was."""
    texts = _annotations_as_text(function)
    if texts is None:
        yield
        return

    annotate = function.__annotate__
    function.__annotations__ = texts
    try:
        yield
    finally:
        function.__annotate__ = annotate


def lazy_submodules(function: FunctionType, global_names: Iterable[str]) -> list[ModuleType]:
    """Return the submodules that a function reaches through a lazy import, as after `lazy import xml.dom`."""
    found = []
    for value in map(function.__globals__.get, sorted(global_names)):
        if type(value).__name__ == "lazy_import":
            with contextlib.suppress(ImportError):  # the variable itself reports that
                found.append(value.resolve())  # type: ignore[union-attr]

    for package in found:  # the list grows
        if isinstance(package, ModuleType) and hasattr(package, "__path__"):
            names = sorted(set(_names_in(function.__code__)))
            parts = {f"{package.__name__}.{name}": getattr(package, name, None) for name in names}
            found += (part for name, part in parts.items() if isinstance(part, ModuleType) and part.__name__ == name)
    return [module for module in found if isinstance(module, ModuleType)]


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)


def reduce_deferred(value: Any) -> Reduced:
    """Reduce a value of the kinds that this module is about. None for any other."""
    kind = type(value)
    match kind.__module__, kind.__name__:
        case "builtins", "lazy_import":
            return _itself, (value.resolve(),)
        case "annotationlib", "ForwardRef":
            return _forward_reference, (value.__forward_arg__, value.__forward_module__, value.__forward_is_class__)
        case "typing", "TypeVar" if getattr(value, "__infer_variance__", False):
            return _type_parameter, (value.__name__, value.__constraints__, value.__bound__)
        case "builtins", "sentinel" if value.__module__ == "__main__":
            return _sentinel, (value.__name__,)
        case "typing", "TypeAliasType" if value.__module__ == "__main__":
            # An alias may refer to itself, so it is made first and gets its value afterwards.
            slot: list[Any] = []
            parameters = [parameter.__name__ for parameter in value.__type_params__]
            return _alias, (value.__name__, parameters, slot), (slot, value.__value__), None, None, _fill_alias
    return None


def _itself(value: Any) -> Any:
    return value


def _forward_reference(text: str, module: str | None, is_class: bool) -> Any:
    return typing.ForwardRef(text, module=module, is_class=is_class)


def _type_parameter(name: str, constraints: tuple[Any, ...], bound: Any) -> Any:
    return typing.TypeVar(name, *constraints, bound=bound, infer_variance=True)  # noqa: TID251


def _sentinel(name: str) -> Any:
    return eval("sentinel(name)", {"__name__": "__main__", "name": name})  # noqa: S307 - it takes its caller's module


def _alias(name: str, parameters: list[str], slot: list[Any]) -> Any:
    scope = {"__name__": "__main__", "__slot__": slot}
    brackets = f"[{', '.join(parameters)}]" if parameters else ""
    exec(f"type {name}{brackets} = __slot__[0]", scope)  # noqa: S102 - only the statement evaluates late
    return scope[name]


def _fill_alias(_alias: Any, state: tuple[list[Any], Any]) -> None:
    slot, value = state
    slot.append(value)
