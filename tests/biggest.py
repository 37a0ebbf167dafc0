"""Messages that are as big as their types allow, one field at a time: what `strategies.py` is to odd values, this is to
costly ones. A class that is declared is covered."""

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect

from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.bounds import MAX_DATA_BYTES, MAX_MANY
from mesos_actor.protocol.messages.values import Command, Task
from mesos_actor.protocol.resources.bundle import Resource, Resources

DEPTH = 4
"""How far down fields are made big: Accept, Launch, Task, Command, its arguments."""

Known = Mapping[str, Any]
"""Field's name -> a value that means something to the actor that gets the message."""


class Growth(NamedTuple):
    """One way for a message to be big. `make(n)` has n items, or n characters, in the field at `path`."""

    path: str
    bound: int
    make: Callable[[int], Message]


class Counted(str):
    """Text that is compared and hashed by Python code, so that a profiler sees what is done in one step of C: looking
    for it in a tuple of a thousand is a thousand comparisons."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return str.__eq__(self, other)

    def __hash__(self) -> int:
        return str.__hash__(self)


class Biggest:
    """Makes messages for an actor that knows `known`. `text` makes the ids in them: `str`, or `Counted`."""

    def __init__(self, known: Known, text: Callable[[str], str] = str) -> None:
        self.known = known
        self.text = text

    def growths(self, cls: type[Message]) -> Iterator[Growth]:
        """Every field of free length, lists with items that repeat and with items that differ."""
        for path, bound, grow in self._fields(cls, DEPTH):
            yield Growth(path, bound, grow)

    def sample(self, cls: type[Any], number: int = 0) -> Any:
        """The smallest good value of a struct; the `number`th differs from others in its ids."""
        if cls is Task:
            return Task(f"task-{number}", Resources((Resource("cpus", 1),)), Command(("true",)))
        text = self.text if issubclass(cls, Message) else str  # what is inside may be encoded again
        return cls(**{f.name: self._value(f.name, f.type, number, text) for f in _fields_of(cls) if self._is_set(f)})

    def _is_set(self, field: inspect.Field) -> bool:
        return field.required or field.name in self.known

    def _value(self, name: str, kind: inspect.Type, number: int, text: Callable[[str], str]) -> Any:
        if name in self.known:
            return self.known[name]
        match kind:
            case inspect.IntType():
                return number
            case inspect.StrType():
                return text(f"{name}-{number}")
            case inspect.BytesType():
                return b""
            case inspect.EnumType(cls):
                return next(iter(cls))
            case inspect.LiteralType(values):
                return values[0]
            case inspect.UnionType(types):
                return None if any(isinstance(t, inspect.NoneType) for t in types) else self.sample(types[0].cls)
            case inspect.BoolType():
                return True
            case inspect.VarTupleType():
                return ()
            case inspect.TupleType(item_types):
                return tuple(self._value(f"{name}-{at}", t, number, text) for at, t in enumerate(item_types))
            case inspect.DictType():
                return {}
            case inspect.StructType():
                return self.sample(kind.cls, number)
        raise TypeError(f"{name}: {kind} is new in a message: teach tests/biggest.py")

    def _known_item(self, name: str, text: Callable[[str], str]) -> Any:
        """The last of a list that the actor knows, which is found last; None when it knows none."""
        last = next(reversed(self.known.get(name, ())), None)
        return text(last) if isinstance(last, str) else last

    def _fields(self, cls: type[Any], depth: int) -> Iterator[tuple[str, int, Callable[[int], Any]]]:
        for field in _fields_of(cls):
            for path, bound, grow in self._grown(field.name, field.type, depth):
                yield path, bound, self._setting(cls, field.name, grow)

    def _setting(self, cls: type[Any], name: str, grow: Callable[[int], Any]) -> Callable[[int], Any]:
        return lambda n: msgspec.structs.replace(self.sample(cls), **{name: grow(n)})

    def _grown(self, name: str, kind: inspect.Type, depth: int) -> Iterator[tuple[str, int, Callable[[int], Any]]]:
        """(path, bound, value by size) for each way in which a value of this type can be big."""
        match kind:
            case inspect.StrType():
                yield name, kind.max_length or MAX_DATA_BYTES, lambda n: "x" * n
            case inspect.BytesType():
                yield name, kind.max_length or MAX_DATA_BYTES, bytes
            case inspect.VarTupleType(item_type):
                bound = min(kind.max_length or MAX_MANY, MAX_MANY)
                text = self.text if depth == DEPTH else str  # what is inside may be encoded again
                item = partial(self._value, f"{name}[]", item_type, text=text)
                yield f"{name} repeat", bound, lambda n: (self._known_item(name, text) or item(0),) * n
                yield f"{name} differ", bound, lambda n: tuple(item(i) for i in range(n))
                if isinstance(item_type, inspect.StructType) and depth:
                    for path, inner, grow in self._fields(item_type.cls, depth - 1):
                        yield f"{name}.{path}", inner, lambda n, grow=grow: (grow(n),)
            case inspect.DictType():
                bound = min(kind.max_length or MAX_MANY, MAX_MANY)
                yield f"{name} many", bound, lambda n: {f"k{i}": "" for i in range(n)}
                yield f"{name} long", MAX_DATA_BYTES, lambda n: {"k": "x" * n}
            case inspect.UnionType(types):
                for option in types:
                    yield from self._grown(name, option, depth)
            case inspect.StructType() if depth:
                for path, inner, grow in self._fields(kind.cls, depth - 1):
                    yield f"{name}.{path}", inner, grow


_known: dict[type[Any], tuple[inspect.Field, ...]] = {}


def _fields_of(cls: type[Any]) -> tuple[inspect.Field, ...]:
    if cls not in _known:
        kind = inspect.type_info(cls)
        assert isinstance(kind, inspect.StructType)
        _known[cls] = kind.fields
    return _known[cls]
