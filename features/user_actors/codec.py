"""Encodes the arguments and results of calls as msgpack, and checks them against the handlers' annotations."""

from __future__ import annotations

import dataclasses
import enum
import hashlib
import inspect
import typing
from collections import Counter, deque
from collections.abc import Callable, Iterable
from functools import lru_cache
from typing import Any

import msgspec
import msgspec.inspect
from msgspec.msgpack import Decoder, Encoder, Ext

from ...protocol.errors import InvalidInput
from .api import Actor, Group, Handler, Ref, Sender, checked_name, error_of
from .frames import MAX_MESSAGE_BYTES, MAX_RECORD_BYTES, Outcome, encode
from .state import StoredValue
from .value_types import NATIVE, TEXT_TYPES, Layout, flatten, restore

MAX_CACHED = 1_024
"""Limit on each cache of signatures and decoders."""
_REF = 1
_GROUP = 2
_ARRAY = 3
_TEXT = 4
_RANGE = 5
_DEQUE = 6
"""The msgpack extension types."""
_ARGUMENTS = Decoder(tuple[list[msgspec.Raw], dict[str, msgspec.Raw]])
_ARRAYS = Decoder(tuple[str, tuple[int, ...], bytes])
_LAYOUTS = Decoder(tuple[bytes, Layout])
_ARRIVING = (*NATIVE, *TEXT_TYPES.values(), list, dict, range, deque, Counter, Ref, Group)
"""The classes of which a value can arrive for an annotation that msgspec does not know."""
_SUPPORTED = (
    "use None, bool, numbers, str, bytes, list, tuple, set, dict, deque, Counter, range, dates and times, Path, UUID, "
    "IP addresses, enums, dataclasses, msgspec.Struct, NumPy arrays of numbers, Ref or Group"
)
_DECODING_ERRORS = (msgspec.DecodeError, ValueError, TypeError, ArithmeticError, RecursionError)
MakeArray = Callable[[str, tuple[int, ...], bytes], Any]
_Plan = tuple[list[Decoder[Any]], list[Decoder[Any]]]
"""The decoders of a call's positional and keyword arguments."""


def _extension(value: Any) -> Any:
    if isinstance(value, Ref):
        return Ext(_REF, value.name.encode())
    if isinstance(value, Group):
        return Ext(_GROUP, " ".join(member.name for member in value.members).encode())
    if type(value).__module__ == "numpy" and getattr(getattr(value, "dtype", None), "kind", "O") not in "OV":
        if type(value).__name__ != "ndarray":
            return value.item()
        return Ext(_ARRAY, encode((value.dtype.str, value.shape, value.tobytes())))
    if isinstance(value, range):
        return Ext(_RANGE, encode((value.start, value.stop, value.step)))
    if isinstance(value, deque):
        return Ext(_DEQUE, _ENCODER.encode((list(value), value.maxlen)))

    name = type(value).__name__
    if TEXT_TYPES.get(name) is type(value):
        return Ext(_TEXT, f"{name} {value}".encode(errors="surrogateescape"))
    raise TypeError(f"{name} cannot be sent; {_SUPPORTED}")


_ENCODER = Encoder(enc_hook=_extension)


def encoded(what: str, value: Any, max_bytes: int = MAX_MESSAGE_BYTES) -> bytes:
    """Encode a value. Raises InvalidInput, naming `what`, if that is impossible or exceeds `max_bytes`."""
    try:
        data = _ENCODER.encode(value)
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise InvalidInput(f"{what}: {error}") from None
    if len(data) > max_bytes:
        raise InvalidInput(f"{what}: has {len(data)} bytes, and at most {max_bytes} are allowed; split it")
    return data


def encode_stored(what: str, value: Any) -> StoredValue:
    """Encode a value that is persisted. Raises InvalidInput, naming `what`, as `encoded` does."""
    try:
        flat, layout = flatten(value)
    except (TypeError, RecursionError) as error:
        raise InvalidInput(f"{what}: {error}") from None

    data = encoded(what, flat, MAX_RECORD_BYTES)
    if layout is None:
        return StoredValue(data)
    return StoredValue(data, encoded(what, (_digest(data), layout), MAX_RECORD_BYTES))


def _layout_of(stored: StoredValue) -> Layout | None:
    """Return the value's layout; None if it has none, or if the stored layout was written for other data."""
    if stored.layout is None:
        return None
    digest, layout = _LAYOUTS.decode(stored.layout)
    return layout if digest == _digest(stored.data) else None


def _digest(data: bytes) -> bytes:
    return hashlib.blake2b(data, digest_size=8).digest()


def name_of(handler: Handler) -> str:
    """Return the name under which a handler is called."""
    return handler if isinstance(handler, str) else handler.__name__


def handlers_of(kind: type[Actor]) -> dict[str, Callable[..., Any]]:
    """Return the handlers of an actor's class by name."""
    names = (name for name in dir(kind) if not name.startswith(("_", "on_")) and name not in vars(Actor))
    return {name: attribute for name in names if inspect.isfunction(attribute := inspect.getattr_static(kind, name))}


@lru_cache(MAX_CACHED)
def annotations_of(function: Callable[..., Any]) -> dict[str, Any]:
    """Return a handler's annotations as types. Raises InvalidInput if one cannot be resolved."""
    try:
        return typing.get_type_hints(function, include_extras=True)
    except (NameError, TypeError, AttributeError, SyntaxError) as error:
        fix = "define the type at the top level of its module, or remove the annotation"
        raise InvalidInput(f"{function.__qualname__}: an annotation cannot be resolved ({error}); {fix}") from None


class Codec:
    """Decodes values for `sender`, who then holds the references in them. Its methods raise InvalidInput."""

    def __init__(self, sender: Sender, make_array: MakeArray) -> None:
        self._make_array = make_array
        self._sender = sender
        self._decoder = lru_cache(MAX_CACHED)(self._new_decoder)
        self._plan = lru_cache(MAX_CACHED)(self._new_plan)
        self._check_type = lru_cache(MAX_CACHED)(self._check_new_type)

    def decode(self, what: str, data: bytes, kind: Any) -> Any:
        """Return the value in `data` as `kind`."""
        try:
            return self._decoder(kind).decode(data)
        except _DECODING_ERRORS as error:
            raise InvalidInput(f"{what}: {error}") from None

    def decode_stored(self, what: str, stored: StoredValue | None, default: Any, kind: Any) -> Any:
        """Return a persisted value, as `Actor.persisted` describes it."""
        if kind is Any and _is_user_defined(default):
            kind = type(default)
        if stored is None:
            try:
                self._check_type(kind)  # or else only a restart would show that the state cannot be read
            except (TypeError, NameError) as error:
                raise InvalidInput(f"{what}: {error}") from None
            return default
        if kind is not Any:
            return self.decode(what, stored.data, kind)

        flat = self.decode(what, stored.data, Any)
        layout = _layout_of(stored)
        try:
            return restore(flat, layout)
        except TypeError as error:
            raise InvalidInput(f"{what}: {error}; name the class of its items, as in type=set[Point]") from None

    def ending(self, handler: Handler, outcome: Outcome, data: bytes) -> tuple[Any, Exception | None]:
        """Return a call's result, as the type of the handler's return annotation, and None; or None and its error."""
        if outcome is not Outcome.OK:
            return None, error_of(outcome, data)
        try:
            kind = Any if isinstance(handler, str) else annotations_of(handler).get("return", Any)
            return self.decode("the handler has run, but its result does not match its annotation", data, kind), None
        except InvalidInput as error:
            return None, error

    def arguments(self, function: Callable[..., Any], data: bytes) -> tuple[list[Any], dict[str, Any]]:
        """Return the positional and keyword arguments for a handler or constructor, without `self`."""
        try:
            args, kwargs = _ARGUMENTS.decode(data)
            positional, named = self._plan(function, len(args), tuple(kwargs))
            return (
                [decoder.decode(raw) for decoder, raw in zip(positional, args, strict=True)],
                {key: decoder.decode(kwargs[key]) for decoder, key in zip(named, kwargs, strict=True)}
                if kwargs
                else {},
            )
        except _DECODING_ERRORS as error:
            raise InvalidInput(f"the arguments of {function.__qualname__}: {error}") from None

    def check(self, kind: type[Actor], arguments: bytes) -> None:
        """Check that all annotations of the handlers can be decoded, and that the constructor takes `arguments`."""
        for function in handlers_of(kind).values():
            for name, annotation in annotations_of(function).items():
                try:
                    self._check_type(annotation)
                except (TypeError, NameError) as error:
                    fix = "If this is no handler, begin its name with _"
                    raise InvalidInput(f"{function.__qualname__}, {name}: {error}. {fix}") from None
        self.arguments(constructor_of(kind), arguments)

    def _check_new_type(self, kind: Any) -> None:
        self._decoder(kind)
        _check_arrival(msgspec.inspect.type_info(kind), set())

    def _new_plan(self, function: Callable[..., Any], count: int, keywords: tuple[str, ...]) -> _Plan:
        signature = inspect.signature(function)
        kinds = annotations_of(function)
        bound = signature.bind(None, *range(count), **{key: key for key in keywords})
        decoders: dict[int | str | None, Decoder[Any]] = {}
        for name, places in bound.arguments.items():
            if isinstance(places, dict):  # **kwargs
                several = list(places.values())
            elif isinstance(places, tuple):  # *args
                several = list(places)
            else:
                several = [places]
            decoders |= dict.fromkeys(several, self._decoder(kinds.get(name, Any)))
        return [decoders[at] for at in range(count)], [decoders[key] for key in keywords]

    def _new_decoder(self, kind: Any) -> Decoder[Any]:
        return Decoder(kind, ext_hook=self._extension, dec_hook=self._as_annotated)

    def _as_annotated(self, kind: Any, value: Any) -> Any:
        """Convert a value for an annotation that msgspec does not know. msgspec then checks the result's class."""
        origin = typing.get_origin(kind) or kind
        if origin is deque and isinstance(value, deque | list):
            return deque(self._typed_items(kind, value), getattr(value, "maxlen", None))
        if origin is Counter and isinstance(value, dict):
            return Counter(dict(zip(self._typed_items(kind, value), value.values(), strict=True)))
        return _as_numpy_scalar(kind, value)

    def _typed_items(self, container: Any, items: Iterable[Any]) -> list[Any]:
        (item_type,) = typing.get_args(container) or (Any,)
        decoder = self._decoder(item_type)
        return [decoder.decode(_ENCODER.encode(item)) for item in items]

    def _extension(self, code: int, data: memoryview) -> Any:
        if code == _ARRAY:
            return self._make_array(*_ARRAYS.decode(data))
        if code == _RANGE:
            return range(*msgspec.msgpack.decode(data))
        if code == _DEQUE:
            return deque(*self._decoder(Any).decode(data))
        if code == _TEXT:
            name, _, text = str(data, "utf-8", "surrogateescape").partition(" ")
            if name not in TEXT_TYPES:
                raise ValueError(f"the type {name!r:.60} is not known here")
            return TEXT_TYPES[name](text)

        members = [Ref[Any](checked_name("reference", name), self._sender) for name in str(data, "utf-8").split()]
        if code == _GROUP:
            return Group(members)
        if code != _REF or len(members) != 1:
            raise ValueError(f"the msgpack extension {code} is not a reference")
        return members[0]


def constructor_of(kind: type[Actor]) -> Callable[..., Any]:
    """Return the `__init__` of an actor's class, as a function with a signature."""
    function = inspect.getattr_static(kind, "__init__")
    return function if inspect.isfunction(function) else _without_arguments


def _without_arguments(self: Actor) -> None:
    """Stands for `object.__init__`."""


_without_arguments.__qualname__ = "__init__"


def _is_user_defined(value: Any) -> bool:
    """Whether `value` is a record or an enum's member, whose class no layout can name."""
    is_named_tuple = isinstance(value, tuple) and hasattr(value, "_fields")
    return is_named_tuple or dataclasses.is_dataclass(value) or isinstance(value, msgspec.Struct | enum.Enum)


def _check_arrival(node: object, seen: set[int]) -> None:
    """Raise TypeError if a part of an annotation, as `msgspec.inspect` describes it, can match no decoded value."""
    if isinstance(node, msgspec.inspect.UnionType) and node.includes_none and any(map(_is_opaque, node.types)):
        return  # None matches `Callable | None`, and a function is refused when it is sent

    if isinstance(node, msgspec.inspect.CustomType):
        is_numpy = node.cls.__module__ == "numpy"
        if not is_numpy and not any(issubclass(arriving, node.cls) for arriving in _ARRIVING):
            raise TypeError(f"{node.cls.__name__} cannot be sent; {_SUPPORTED}")
    elif isinstance(node, tuple):
        for part in node:
            _check_arrival(part, seen)
    elif isinstance(node, msgspec.inspect.Type | msgspec.inspect.Field) and id(node) not in seen:
        seen.add(id(node))  # a dataclass may contain itself
        _check_arrival(msgspec.structs.astuple(node), seen)


def _is_opaque(node: msgspec.inspect.Type) -> bool:
    """Whether msgspec knows neither this class nor, as with a defaultdict, a container that it derives from."""
    return isinstance(node, msgspec.inspect.CustomType) and not issubclass(node.cls, dict | list | set | tuple)


def _as_numpy_scalar(kind: type, value: Any) -> Any:
    """Restore a NumPy scalar, which travels as a plain number."""
    if kind.__module__ == "numpy" and kind.__name__.lstrip("u").rstrip("_0123456789") == type(value).__name__:
        try:
            return kind(value)
        except OverflowError as error:
            raise ValueError(error) from None
    return value
