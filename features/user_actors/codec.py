"""Encodes the arguments and results of calls as msgpack, and checks them against the handlers' annotations."""

import contextlib
import dataclasses
import enum
import hashlib
import inspect
import re
import typing
from collections import Counter, deque
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from itertools import filterfalse
from types import LazyImportType
from typing import Any

import msgspec
import msgspec.inspect
from msgspec.msgpack import Decoder, Encoder, Ext

from mesos_actor.features.user_actors.api import Actor, Group, Handler, Ref, Sender, checked_name, error_of
from mesos_actor.features.user_actors.frames import (
    MANIFEST,
    MAX_RECORD_BYTES,
    Outcome,
    encode,
    split_layout,
    with_layout,
)
from mesos_actor.features.user_actors.layouts import encode_layout, retype, type_info
from mesos_actor.features.user_actors.state import StoredValue
from mesos_actor.features.user_actors.value_types import NATIVE, TEXT_TYPES, Layout, flatten, restore
from mesos_actor.features.workers.inbox import Store
from mesos_actor.features.workers.values import (
    INLINE_BYTES,
    MAX_VALUE_BYTES,
    MIN_BUFFER_BYTES,
    PART_BYTES,
    Handle,
    Manifest,
    Outbox,
    Packer,
    Parcel,
)
from mesos_actor.protocol.errors import InvalidInput

MAX_CACHED = 1_024
"""Limit on each cache of signatures and decoders."""
MAX_LAYOUT_BYTES = MAX_RECORD_BYTES // 4
"""Limit on the layouts of a call's arguments, which share a frame or a record with the arguments."""
_REF = 1
"""The number of the msgpack extension type for references to actors."""
_GROUP = 2
"""The number of the msgpack extension type for groups."""
_ARRAY = 3
"""The number of the msgpack extension type for arrays."""
_TEXT = 4
"""The number of the msgpack extension type for values that travel as text."""
_RANGE = 5
"""The number of the msgpack extension type for ranges."""
_DEQUE = 6
"""The number of the msgpack extension type for deques."""
_LARGE_ARRAY = 7
"""The number of the msgpack extension type for large arrays."""
_HANDLE = 8
"""The number of the msgpack extension type for handles."""
_ARGUMENTS = Decoder(tuple[list[msgspec.Raw], dict[str, msgspec.Raw]])
_ARRAYS = Decoder(tuple[str, tuple[int, ...], bytes])
_LARGE_ARRAYS = Decoder(tuple[str, tuple[int, ...], int])
_MANIFESTS = Decoder(Manifest)
_EXTENSIONS = Decoder(Ext)
_PUT_LIBRARIES = ("pandas", "pyarrow", "torch")
"""The libraries with whose classes a parameter may be annotated, although their values arrive only by `put`."""
_LAYOUTS = Decoder(tuple[bytes, Layout])
_CALL_LAYOUTS = Decoder(Layout)
_ARGUMENT_LAYOUTS = Decoder(list[bytes])
_ARRIVING = (*NATIVE, *TEXT_TYPES.values(), list, dict, range, deque, Counter, Ref, Group)
"""The classes of which a value can arrive for an annotation that msgspec does not know."""
_SUPPORTED = (
    "use None, bool, numbers, str, bytes, list, tuple, set, dict, deque, Counter, range, dates and times, Path, UUID, "
    "IP addresses, enums, dataclasses, msgspec.Struct, NumPy arrays of numbers, Ref or Group; "
    "any other argument can be passed as `cluster.put(value)`, to a parameter that is annotated with `Any`"
)
_DECODING_ERRORS = (
    msgspec.DecodeError,
    ValueError,
    TypeError,
    ArithmeticError,
    LookupError,
    AttributeError,
    RecursionError,
)
type MakeArray = Callable[[str, tuple[int, ...], bytes | memoryview], Any]
type _Plan = tuple[list[Decoder[Any]], list[Decoder[Any]]]
"""The decoders of a call's positional and keyword arguments."""


def _is_numpy(value: Any) -> bool:
    return type(value).__module__ == "numpy" and getattr(getattr(value, "dtype", None), "kind", "O") not in "OV"


def _is_large_array(value: Any, least_bytes: int) -> bool:
    return type(value).__name__ == "ndarray" and _is_numpy(value) and value.nbytes >= least_bytes


def _is_large_bytes(value: Any) -> bool:
    return type(value) is bytes and len(value) > INLINE_BYTES


def _extension(value: Any) -> Any:
    if isinstance(value, Handle):
        raise TypeError("a handle of `put` ends with its program, so it cannot be stored; pass it to a method instead")
    if isinstance(value, Ref):
        return Ext(_REF, value.name.encode())
    if isinstance(value, Group):
        return Ext(_GROUP, " ".join(member.name for member in value.members).encode())
    if _is_numpy(value):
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


def encoded(what: str, value: Any, max_bytes: int = MAX_VALUE_BYTES) -> bytes:
    """Encode a value. Raises InvalidInput, naming `what`, if that is impossible or exceeds `max_bytes`."""
    try:
        data = _ENCODER.encode(value)
    except (TypeError, ValueError, OverflowError, RecursionError) as error:
        raise InvalidInput(f"{what}: {error}") from None
    if len(data) > max_bytes:
        raise InvalidInput(f"{what}: has {len(data)} bytes, and at most {max_bytes} are allowed; split it")
    return data


def encode_result(what: str, value: Any) -> bytes:
    """Like `encoded`, with the value's layout."""
    data = encoded(what, value)
    try:
        return with_layout(encode_layout(value, MAX_VALUE_BYTES - len(data)), data)
    except RecursionError as error:
        raise InvalidInput(f"{what}: {error}") from None


def arguments_layout(arguments: Arguments) -> bytes:
    """Return the layouts of the positional and then the keyword arguments, encoded; empty if none has one."""
    values = (*arguments[0], *arguments[1].values())
    if NATIVE.issuperset(map(type, values)):
        return b""
    layouts = [encode_layout(value, MAX_LAYOUT_BYTES // len(values)) for value in values]
    return encode(layouts) if any(layouts) else b""


class _NotInline(Exception):
    """Stops the encoding of arguments that turn out to need a manifest."""


def _inline_extension(value: Any) -> Any:
    if isinstance(value, Handle) or _is_large_array(value, INLINE_BYTES):
        raise _NotInline
    return _extension(value)


def _packed_extension(packer: Packer, value: Any) -> Any:
    if isinstance(value, Handle):
        if value.parcel.needs_credential:  # its calls would bypass the turn's commit
            raise TypeError("the value of this handle holds a Ref; pass the Ref as an argument of its own")
        if value.parcel.has_kept_parts:
            raise TypeError("a handle of `keep` works only in calls of its executor; fetch the value with such a call")
        packer.handles.append(value)
        return Ext(_HANDLE, value.encoded_manifest)
    if _is_large_array(value, MIN_BUFFER_BYTES):
        position = packer.add_buffer(value.ravel().view("u1").data)
        return Ext(_LARGE_ARRAY, encode((value.dtype.str, value.shape, position)))
    return _extension(value)


_INLINE_ENCODER = Encoder(enc_hook=_inline_extension)
type Arguments = tuple[tuple[Any, ...], dict[str, Any]]


def encode_arguments(
    what: str, arguments: Arguments, outbox: Outbox, inline_bytes: int = INLINE_BYTES
) -> tuple[bytes, Parcel | None]:
    """Return the arguments as they are sent, and the parcel to keep alive if they have large values or handles. Raises
    InvalidInput, naming `what`."""
    try:
        layout = arguments_layout(arguments)
        with contextlib.suppress(_NotInline):
            if any(map(_is_large_bytes, arguments[0])) or any(map(_is_large_bytes, arguments[1].values())):
                raise _NotInline
            data = _INLINE_ENCODER.encode(arguments)
            if len(data) <= inline_bytes:
                return with_layout(layout, data), None
            del data
        parcel = _pack_arguments(arguments, Packer(outbox))
    except (TypeError, ValueError, OverflowError, RecursionError, InvalidInput) as error:
        raise InvalidInput(f"{what}: {error}") from None
    return with_layout(layout, MANIFEST + encode(parcel.manifest)), parcel


def _pack_arguments(arguments: Arguments, packer: Packer) -> Parcel:
    """Each argument is encoded by itself, so that a large one gives the same part whatever the others are."""
    args, kwargs = arguments
    encoder = Encoder(enc_hook=partial(_packed_extension, packer))

    def encode_one(value: Any) -> tuple[bytes, ...]:
        """Large bytes are not copied behind their header."""
        return (b"\xc6" + len(value).to_bytes(4), value) if _is_large_bytes(value) else (encoder.encode(value),)

    pieces = deque([b"\x92\xdd" + len(args).to_bytes(4)])  # msgpack's headers of a pair, and of a list
    pieces += (piece for value in args for piece in encode_one(value))
    pieces.append(b"\xdf" + len(kwargs).to_bytes(4))  # that of a map
    pieces += (piece for item in kwargs.items() for value in item for piece in encode_one(value))
    return packer.finish([pieces], PART_BYTES)


def manifest_of(arguments: bytes) -> Manifest | None:
    """Return the manifest of encoded arguments, if they have one. Raises InvalidInput."""
    _, arguments = split_layout(arguments)
    if not arguments.startswith(MANIFEST):
        return None
    try:
        return _MANIFESTS.decode(arguments[1:])
    except msgspec.DecodeError as error:
        raise InvalidInput(f"the arguments are malformed: {error}") from None


def _encoding_of(parcel: Parcel) -> bytes:
    contents = {block.part: block.data for block in parcel.blocks}
    return parcel.manifest.inline or b"".join(contents[part] for part in parcel.manifest.stream)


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
    except (NameError, TypeError, AttributeError, SyntaxError, ImportError) as error:
        fix = "define the type at the top level of its module, or remove the annotation"
        raise InvalidInput(f"{function.__qualname__}: an annotation cannot be resolved ({error}); {fix}") from None


def _is_annotated_lazily(function: Callable[..., Any]) -> bool:
    """Whether a handler's annotations name a global that is an unresolved lazy import, in quotes or not."""
    function = inspect.unwrap(function)
    evaluator = getattr(function, "__annotate__", None)
    if not inspect.isfunction(evaluator):
        return False

    code = evaluator.__code__
    quoted = " ".join(constant for constant in code.co_consts if isinstance(constant, str))
    names = (*code.co_names, *re.findall(r"\w+", quoted))
    return any(type(evaluator.__globals__.get(name)) is LazyImportType for name in names)


class Codec:
    """A decoder of the arguments, results and stored values of actors. The references in them then belong to `sender`.
    Its methods raise InvalidInput.
    """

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
            layout, data = split_layout(data)
            value = self.decode("the handler has run, but its result does not match its annotation", data, kind)
            return _retyped(value, layout, kind), None
        except InvalidInput as error:
            return None, error
        except _DECODING_ERRORS as error:
            fix = "annotate the result, and give `ask` the method in place of its name"
            return None, InvalidInput(f"the handler has run, but its result is lost: {error}; {fix}")

    def arguments(self, function: Callable[..., Any], data: bytes) -> tuple[list[Any], dict[str, Any]]:
        """Return the positional and keyword arguments for a handler or constructor, without `self`."""
        try:
            layout, data = split_layout(data)
            args, kwargs = _ARGUMENTS.decode(data)
            positional, named = self._plan(function, len(args), tuple(kwargs))
            values = [decoder.decode(raw) for decoder, raw in zip(positional, args, strict=True)]
            keywords = {key: decoder.decode(kwargs[key]) for decoder, key in zip(named, kwargs, strict=True)}
            return _retyped_arguments(values, keywords, layout, (positional, named))
        except _DECODING_ERRORS as error:
            raise InvalidInput(f"the arguments of {function.__qualname__}: {error}") from None

    def large_arguments(
        self, function: Callable[..., Any], manifest: Manifest, layout: bytes, store: Store
    ) -> tuple[list[Any], dict[str, Any]]:
        """Like `arguments`, once `store` holds the parts of `manifest`."""

        def extension(code: int, data: memoryview) -> Any:
            if code == _HANDLE:
                return store.unpickle(_MANIFESTS.decode(data))
            if code == _LARGE_ARRAY:
                dtype, shape, position = _LARGE_ARRAYS.decode(data)
                return self._make_array(dtype, shape, store.map(manifest.buffers[position]))
            return self._extension(code, data)

        def decode(decoder: Decoder[Any], raw: msgspec.Raw) -> Any:
            if handle := _as_handle(raw):
                return _check_class(extension(_HANDLE, memoryview(handle.data)), decoder.type)
            return Decoder(decoder.type, ext_hook=extension, dec_hook=self._as_annotated).decode(raw)

        try:
            args, kwargs = _ARGUMENTS.decode(manifest.inline or b"".join(map(store.map, manifest.stream)))
            positional, named = self._plan(function, len(args), tuple(kwargs))
            keywords = dict(zip(kwargs, map(decode, named, kwargs.values()), strict=True))
            return _retyped_arguments(list(map(decode, positional, args)), keywords, layout, (positional, named))
        except Exception as error:  # noqa: BLE001 - a handle's pickle may raise anything
            raise InvalidInput(f"the arguments of {function.__qualname__}: {type(error).__name__}: {error}") from None

    def check(self, kind: type[Actor], arguments: bytes, parcel: Parcel | None = None) -> None:
        """Check that all annotations of the handlers can be decoded, and that the constructor takes `arguments`. A
        handler whose annotations name an unresolved lazy import is checked only at its first call."""
        for function in filterfalse(_is_annotated_lazily, handlers_of(kind).values()):
            for name, annotation in annotations_of(function).items():
                if name != "return" and _arrives_by_put(annotation):
                    continue
                try:
                    self._check_type(annotation)
                except (TypeError, NameError) as error:
                    fix = "If this is no handler, begin its name with _"
                    raise InvalidInput(f"{function.__qualname__}, {name}: {error}. {fix}") from None

        constructor = constructor_of(kind)
        if parcel is None:
            self.arguments(constructor, arguments)
            return
        args, kwargs = _ARGUMENTS.decode(_encoding_of(parcel))
        try:
            self._plan(constructor, len(args), tuple(kwargs))  # the worker checks the types, which needs the values
        except TypeError as error:
            raise InvalidInput(f"the arguments of {constructor.__qualname__}: {error}") from None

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


def _retyped(value: Any, layout: bytes, kind: Any) -> Any:
    return retype(value, _CALL_LAYOUTS.decode(layout), type_info(kind)) if layout else value


def _retyped_arguments(
    args: list[Any], kwargs: dict[str, Any], layout: bytes, plan: _Plan
) -> tuple[list[Any], dict[str, Any]]:
    if not layout:
        return args, kwargs
    kinds = (decoder.type for decoders in plan for decoder in decoders)
    values = list(map(_retyped, [*args, *kwargs.values()], _ARGUMENT_LAYOUTS.decode(layout), kinds, strict=True))
    return values[: len(args)], dict(zip(kwargs, values[len(args) :], strict=True))


def _as_handle(raw: msgspec.Raw) -> Ext | None:
    try:
        extension = _EXTENSIONS.decode(raw)
    except msgspec.ValidationError:
        return None
    return extension if extension.code == _HANDLE else None


def _check_class(value: Any, annotation: Any) -> Any:
    """Return a handle's value. Raises TypeError if the annotation names another class; its items are not checked."""
    kind = typing.get_origin(annotation) or annotation
    is_special = not isinstance(kind, type) or kind.__module__ in ("typing", "types") or typing.is_typeddict(kind)
    if not is_special and not isinstance(value, (int, float) if kind is float else kind):
        raise TypeError(f"Expected `{kind.__name__}`, got `{type(value).__name__}`")
    return value


def _arrives_by_put(annotation: Any) -> bool:
    bases = annotation.__mro__ if isinstance(annotation, type) else ()
    return any(base.__module__.partition(".")[0] in _PUT_LIBRARIES for base in bases)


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
