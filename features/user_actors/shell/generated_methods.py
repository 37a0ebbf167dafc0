"""Pickles a dataclass or a named tuple without the methods that Python has generated for it, which have no source. The
worker's Python generates its own.
"""

import collections
import dataclasses
import inspect
from types import FunctionType
from typing import Any, ClassVar

from mesos_actor.features.workers.shell.classes import Attributes, Fill, is_class_variable, split_attributes

_OF_THE_COMPILER = ("__annotate_func__", "__annotations_cache__", "__classdictcell__")
_OF_DATACLASSES = ("__dataclass_fields__", "__dataclass_params__")
_CLASS_OPTIONS = ("init", "repr", "eq", "order", "unsafe_hash", "frozen", "match_args")
_FIELD_OPTIONS = ("default", "default_factory", "init", "repr", "hash", "compare", "kw_only")
_MARKERS = {"_FIELD": Any, "_FIELD_INITVAR": dataclasses.InitVar, "_FIELD_CLASSVAR": ClassVar}
"""The kind of a dataclass's field -> an annotation that makes a field of that kind."""


def without_generated(kind: type, fill: Fill, attributes: Attributes) -> list[tuple[Fill, Any]]:
    """Return the stages that fill a class, as `CodePickler.stages_of` does. The first generates the methods."""
    own = {name: value for name, value in attributes.items() if name not in _OF_THE_COMPILER}
    if "__annotations_cache__" in attributes:  # in a worker, for a class that has come by value
        own.setdefault("__annotations__", attributes["__annotations_cache__"])

    if "__dataclass_fields__" in vars(kind):
        return _stages_of_dataclass(kind, fill, own)
    if issubclass(kind, tuple) and "_field_defaults" in vars(kind):
        names = vars(kind)["_fields"]
        own = {name: value for name, value in own.items() if name not in names and not is_generated(value)}
        first, *later = split_attributes(own)
        defaults = list(vars(kind)["_field_defaults"].values())
        return [(fill_named_tuple, (fill, (first, {}), names, defaults)), *((fill, (stage, {})) for stage in later)]
    return [(fill, (stage, {})) for stage in split_attributes(own)]


def _stages_of_dataclass(kind: type, fill: Fill, attributes: Attributes) -> list[tuple[Fill, Any]]:
    own = {name: value for name, value in attributes.items() if name not in _OF_DATACLASSES and not is_generated(value)}
    # Only `slots=True` generates these two, and that option would make a second class.
    for name, method in (("__getstate__", get_field_values), ("__setstate__", set_field_values)):
        if is_generated(attributes.get(name)):
            own[name] = method

    first, *later = split_attributes(own)
    if "__post_init__" in own:  # `dataclass` only asks whether there is one
        first.setdefault("__post_init__", None)
    options = {name: getattr(vars(kind)["__dataclass_params__"], name) for name in _CLASS_OPTIONS}
    fields = list(map(_describe_field, vars(kind)["__dataclass_fields__"].values()))
    return [(fill_dataclass, (fill, (first, {}), options, fields)), *((fill, (stage, {})) for stage in later)]


def is_generated(attribute: Any) -> bool:
    """Whether Python has made this attribute of a dataclass or a named tuple."""
    function = attribute.__func__ if isinstance(attribute, classmethod | staticmethod) else attribute
    if not isinstance(function, FunctionType):
        return type(attribute).__module__ == "dataclasses" and hasattr(attribute, "__get__")  # a late docstring

    function = inspect.unwrap(function)
    if not isinstance(function, FunctionType):  # the user has wrapped something else
        return False
    module = str(function.__globals__.get("__name__"))
    is_evaluated = function.__code__.co_qualname.startswith("__create_fn__.") or module.startswith("namedtuple_")
    return is_evaluated or (module in ("dataclasses", "collections") and function.__name__.startswith("_"))


def _describe_field(field: dataclasses.Field[Any]) -> tuple[str, Any, str, dict[str, Any]]:
    values = {name: getattr(field, name) for name in _FIELD_OPTIONS}
    options = {name: value for name, value in values.items() if value is not dataclasses.MISSING}
    if is_class_variable(field):  # its value may hold instances, and comes with the class's data
        options.pop("default", None)
    field_kind = field._field_type.name  # type: ignore[attr-defined]  # noqa: SLF001 - nothing public tells an InitVar
    return field.name, field.type, field_kind, options | {"metadata": dict(field.metadata), "doc": field.doc}


# -- what portable pickles call ----------------------------------------------------------------------------------------


def fill_dataclass(kind: Any, state: tuple[Fill, Any, dict[str, bool], list[Any]]) -> None:
    """Set the attributes of a dataclass that comes by value. It declares its inherited fields too, because a base that
    refers to it is filled later."""
    fill, attributes, options, fields = state
    if "__hash__" in vars(kind):  # the empty class forbids hashing, which `dataclass` would take for the user's wish
        del kind.__hash__
    fill(kind, attributes)
    own = dict(vars(kind))
    evaluator = kind.__annotate__  # if the class has one, reading its annotations would resolve a lazy import
    annotations = None if evaluator else kind.__annotations__

    kind.__annotations__ = {name: _MARKERS[field_kind] for name, _, field_kind, _ in fields}
    for name, _, _, field_options in fields:
        setattr(kind, name, dataclasses.field(**field_options))
    dataclasses.dataclass(kind, **options)

    if evaluator:
        kind.__annotate__ = evaluator
    else:
        kind.__annotations__ = annotations
    for name, annotation, _, _ in fields:
        kind.__dataclass_fields__[name].type = annotation
        if name in own:
            setattr(kind, name, own[name])
        elif name in vars(kind):
            delattr(kind, name)


def get_field_values(instance: Any) -> list[Any]:
    """The `__getstate__` of a frozen dataclass with slots."""
    return [getattr(instance, field.name) for field in dataclasses.fields(instance)]


def set_field_values(instance: Any, values: list[Any]) -> None:
    """The `__setstate__` of a frozen dataclass with slots."""
    for field, value in zip(dataclasses.fields(instance), values, strict=True):
        object.__setattr__(instance, field.name, value)


def fill_named_tuple(kind: type, state: tuple[Fill, Any, tuple[str, ...], list[Any]]) -> None:
    """Set the attributes of a named tuple that comes by value."""
    fill, attributes, names, defaults = state
    twin = collections.namedtuple(kind.__name__, names, rename=True, defaults=defaults)  # type: ignore[misc]
    for name, value in vars(twin).items():
        if name != "__module__":
            setattr(kind, name, value)
    fill(kind, attributes)
