"""Digests of an actor's code and arguments, by which a `spawn` of a name that is taken knows whether it means the same
actor. Pickles and the order of sets differ between two runs of one script, so neither goes into them."""

import hashlib
import inspect
from collections import deque
from collections.abc import Callable, Iterator
from types import CodeType, FunctionType, ModuleType
from typing import Any

from mesos_actor.features.user_actors.codec import constructor_of, encoded
from mesos_actor.features.user_actors.layouts import fields_of
from mesos_actor.features.user_actors.value_types import NATIVE
from mesos_actor.features.workers.own_code import is_users
from mesos_actor.features.workers.values import Handle

COMPILER = hashlib.sha256(inspect.getclosurevars.__code__.co_code).hexdigest()[:8]
"""Names this Python's compiler by a sample of its bytecode. Digests of code from two compilers cannot be compared."""
CODE = f"code {COMPILER}"
"""The key of the byte code's digest in a fingerprint."""

type IsDeclared = Callable[[dict[str, Any], str], bool]
"""Whether a name among a module's globals is that of an import that is not to be followed."""


def fingerprint_of(kind: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> dict[str, str]:
    """Return the `fingerprint` of a `Spec`, for arguments that the constructor takes."""
    named = inspect.signature(constructor_of(kind)).bind(None, *args, **kwargs).arguments
    return {"arguments": _digest_of(dict(named)).hex(), CODE: code_digest(own_parts(kind))}


def code_digest(parts: list[Any]) -> str:
    """Return the digest of the byte code of a class's `own_parts`."""
    return _digest_of(sorted(repr(_shape_of(part)) for part in parts if not isinstance(part, ModuleType))).hex()


def _digest_of(value: Any) -> bytes:
    parts: list[bytes | memoryview]
    if type(value) in (list, tuple) and NATIVE.issuperset(map(type, value)):
        parts = [encoded("arguments", value)]
    elif isinstance(value, set | frozenset):
        parts = [*sorted(map(_digest_of, value))]
    elif isinstance(value, dict):
        parts = [*sorted(map(_digest_of, value.items()))]  # one that was made from a set has the set's order
    elif isinstance(value, list | tuple | deque):
        parts = [*map(_digest_of, value)]
    elif (fields := fields_of(value)) is not None:
        parts = [_digest_of(fields)]
    elif isinstance(value, Handle):  # the data of its arrays; the rest is a pickle
        parts = [*sorted(encoded("arguments", part) for part in value.parcel.manifest.buffers)]
    elif type(value).__name__ == "ndarray":
        parts = [f"{value.dtype} {value.shape}".encode(), value.ravel().view("u1").data]
    else:
        parts = [value if type(value) is bytes else encoded("arguments", value)]

    digest = hashlib.sha256(type(value).__name__.encode())
    for part in parts:
        digest.update(part)
    return digest.digest()[:12]


def own_parts(kind: type, is_declared: IsDeclared = lambda _scope, _name: False) -> list[Any]:
    """Return the class, and the user's classes, functions and modules that it refers to, however indirectly."""
    found: dict[int, Any] = {id(kind): kind}
    unread = [kind]
    while unread:
        for part in _referred_by(unread.pop(), is_declared):
            part = _function_in(part)
            if id(part) not in found and _is_own(part):
                found[id(part)] = part
                unread.append(part)
    return list(found.values())


def names_in(code: CodeType) -> set[str]:
    """Return the names of the globals and attributes that a function uses."""
    return set(code.co_names).union(*(names_in(inner) for inner in code.co_consts if isinstance(inner, CodeType)))


def _function_in(part: Any) -> Any:
    """Return the function behind a property, or behind a library's decorator."""
    if isinstance(part, property):
        return part.fget
    if isinstance(part, staticmethod | classmethod):
        return part.__func__
    if callable(part) and not isinstance(part, type) and not _is_own(part):
        return inspect.getattr_static(part, "__wrapped__", part)
    return part


def _referred_by(part: Any, is_declared: IsDeclared) -> Iterator[Any]:
    if isinstance(part, type):
        yield from part.__bases__
        yield from _members_of(part).values()
    elif isinstance(part, FunctionType):
        yield getattr(part, "__wrapped__", None)
        names = names_in(part.__code__)
        scopes = [part.__globals__]
        for scope in scopes:
            for value in (scope[name] for name in names if name in scope and not is_declared(scope, name)):
                yield value
                if isinstance(value, ModuleType) and _is_own(value) and all(vars(value) is not old for old in scopes):
                    scopes.append(vars(value))


def _members_of(kind: type) -> dict[str, Callable[..., Any]]:
    """Return the methods and inner classes, without what Python adds when it first needs it."""
    members = {name: _function_in(value) for name, value in vars(kind).items() if not name.startswith("__annotate")}
    return {name: member for name, member in members.items() if isinstance(member, FunctionType | type)}


def _is_own(part: Any) -> bool:
    """Whether `part` is a function, class or module of the user's own."""
    if isinstance(part, FunctionType):
        scope = part.__globals__
    elif isinstance(part, type | ModuleType):
        scope = getattr(inspect.getmodule(part), "__dict__", {})
    else:
        return False
    return is_users(str(scope.get("__name__")), getattr(scope.get("__spec__"), "origin", None) or "")


def _shape_of(part: Any) -> Any:
    """Return what a class, a function or a constant of its code does, without the file and the lines where it is."""
    if isinstance(part, type):
        return part.__name__, [base.__name__ for base in part.__bases__], sorted(_members_of(part))
    if isinstance(part, FunctionType):
        return _shape_of(part.__code__)
    if isinstance(part, CodeType):
        return part.co_qualname, part.co_code, part.co_names, part.co_varnames, _shape_of(part.co_consts)
    if isinstance(part, frozenset):
        return sorted(repr(_shape_of(item)) for item in part)
    return [*map(_shape_of, part)] if isinstance(part, tuple) else part
