"""Arranges the pickle of a class that goes by value, so that the class works before its first instance is unpickled.

cloudpickle makes an empty class, unpickles all attributes, and only then sets them. But an attribute may hold instances
of the class, and a dict of those would hash them without their `__hash__`. So the attributes are set in **stages**.

The pickles name no function of this module, so the workers of any release can read them.
"""

import operator
from abc import ABCMeta
from collections.abc import Callable, Sequence
from enum import Enum
from functools import partial
from types import MemberDescriptorType, get_original_bases
from typing import Any, NamedTuple

from mesos_actor.features.workers.values import SCALARS

type Attributes = dict[str, Any]
type Fill = Callable[[type, Any], object]

HASHED_TOO_EARLY = (
    "a dict or a set has keys whose class was not complete when they were unpickled. Define the class in a module, "
    'or make the executor or cluster under `if __name__ == "__main__":`'
)
"""Explains the failure of a key that needs more for its hash than the stages before it have brought."""
_FOR_UNPICKLING = ("__hash__", "__eq__", "__setstate__")


class _Call:
    def __init__(self, function: Callable[..., Any], *arguments: Any) -> None:
        self._reduced = function, arguments

    def __reduce__(self) -> tuple[Any, ...]:
        return self._reduced


def in_stages(kind: type, fill: Fill, states: Sequence[Any]) -> Any:
    """Return what is unpickled as the last of the `states`, after `fill` has been called with each earlier one."""
    *earlier, last = states
    return _Call(operator.getitem, (*(_Call(fill, kind, state) for state in earlier), last), -1)


def split_attributes(attributes: Attributes) -> list[Attributes]:
    """Return the stages: what unpickling an instance calls, then the other methods, and then the data."""
    first: Attributes = {}
    methods: Attributes = {}
    data: Attributes = {}
    for name, value in attributes.items():
        if name in _FOR_UNPICKLING or type(value) in SCALARS:
            first[name] = value
        elif hasattr(type(value), "__get__"):
            methods[name] = value
        else:
            data[name] = value

    if "__setstate__" in first and (fields := data.get("__dataclass_fields__")):
        # The `__setstate__` of a dataclass reads its fields. Those of class variables hold data, so they come later.
        of_instances = {name: field for name, field in fields.items() if not is_class_variable(field)}
        return [first, {"__dataclass_fields__": of_instances}, methods, data]
    return [first, methods, data]


def is_class_variable(field: Any) -> bool:
    """Whether the field of a dataclass is a `ClassVar`."""
    return bool(field._field_type.name == "_FIELD_CLASSVAR")  # noqa: SLF001 - nothing public tells


def prepare_empty_class(kind: type, arguments: tuple[Any, ...], attributes: Attributes) -> None:
    """Add to the `arguments` from which cloudpickle makes the empty class what cannot wait for the `attributes`."""
    if issubclass(kind, Enum):  # its arguments are its members
        return

    namespace = arguments[3]
    if attributes.get("__hash__"):  # if `__eq__` itself holds such a dict, no stage is early enough
        text = f"{kind.__qualname__}: {HASHED_TOO_EARLY}"
        namespace["__hash__"] = staticmethod(partial(exec, f"raise TypeError({text!r})", {}))

    # Another metaclass makes slots itself, as `NamedTuple` does. And 0.8 has set `__slots__` without making any.
    if "__slots__" in vars(kind) and type(kind) in (type, ABCMeta) and NamedTuple not in get_original_bases(kind):
        members = {name: value for name, value in vars(kind).items() if type(value) is MemberDescriptorType}
        slots = [name for name, member in members.items() if member.__objclass__ is kind and member.__name__ == name]
        if slots or "__dict__" not in vars(kind):
            namespace["__slots__"] = (
                *sorted(slots),
                *(name for name in ("__dict__", "__weakref__") if name in vars(kind)),
            )
