"""Encodes the arguments and results of calls as msgpack, and checks them against the handlers' annotations."""

from __future__ import annotations

import inspect
import typing
from collections.abc import Callable
from functools import lru_cache
from typing import Any

import msgspec
from msgspec.msgpack import Decoder, Encoder, Ext

from ...protocol.errors import InvalidInput
from .api import Actor, Group, Handler, Ref, Sender, checked_name, error_of
from .frames import MAX_MESSAGE_BYTES, Outcome, encode

MAX_CACHED = 1_024
"""Limit on each cache of signatures and decoders."""
_REF = 1
_GROUP = 2
_ARRAY = 3
"""The msgpack extension types."""
_ARGUMENTS = Decoder(tuple[list[msgspec.Raw], dict[str, msgspec.Raw]])
_ARRAYS = Decoder(tuple[str, tuple[int, ...], bytes])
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
    raise TypeError(
        f"{type(value).__name__} cannot be sent; use None, bool, numbers, str, bytes, list, tuple, set, dict, "
        "datetime, enums, dataclasses, msgspec.Struct, NumPy arrays of numbers, Ref or Group"
    )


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

    def decode(self, what: str, data: bytes, kind: Any) -> Any:
        """Return the value in `data` as `kind`."""
        try:
            return self._decoder(kind).decode(data)
        except (msgspec.DecodeError, ValueError, TypeError, RecursionError) as error:
            raise InvalidInput(f"{what}: {error}") from None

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
                [codec.decode(raw) for codec, raw in zip(positional, args, strict=True)],
                {key: codec.decode(kwargs[key]) for codec, key in zip(named, kwargs, strict=True)} if kwargs else {},
            )
        except (msgspec.DecodeError, ValueError, TypeError, RecursionError) as error:
            raise InvalidInput(f"the arguments of {function.__qualname__}: {error}") from None

    def check(self, kind: type[Actor], arguments: bytes) -> None:
        """Check that all annotations of the handlers can be decoded, and that the constructor takes `arguments`."""
        for function in handlers_of(kind).values():
            for name, annotation in annotations_of(function).items():
                try:
                    self._decoder(annotation)
                except (TypeError, NameError) as error:
                    raise InvalidInput(f"{function.__qualname__}, {name}: {error}") from None
        self.arguments(constructor_of(kind), arguments)

    def _new_plan(self, function: Callable[..., Any], count: int, keywords: tuple[str, ...]) -> _Plan:
        signature = inspect.signature(function)
        kinds = annotations_of(function)
        bound = signature.bind(None, *range(count), **{key: key for key in keywords})
        decoders: dict[int | str | None, Decoder[Any]] = {}
        for name, places in bound.arguments.items():
            several = places.values() if isinstance(places, dict) else places if isinstance(places, tuple) else [places]
            decoders |= dict.fromkeys(several, self._decoder(kinds.get(name, Any)))
        return [decoders[at] for at in range(count)], [decoders[key] for key in keywords]

    def _new_decoder(self, kind: Any) -> Decoder[Any]:
        return Decoder(kind, ext_hook=self._extension, dec_hook=_as_annotated)

    def _extension(self, code: int, data: memoryview) -> Any:
        if code == _ARRAY:
            return self._make_array(*_ARRAYS.decode(data))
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


def _as_annotated(kind: type, value: Any) -> Any:
    """Restore a NumPy scalar, which travels as a plain number. msgspec then checks the value's class."""
    if kind.__module__ == "numpy" and kind.__name__.lstrip("u").rstrip("_0123456789") == type(value).__name__:
        try:
            return kind(value)
        except OverflowError as error:
            raise ValueError(error) from None
    return value
