"""Checks of a user's `Framework` or `Executor` class: finds callbacks that would never run, and attributes whose names
the library needs.
"""

import inspect
from collections.abc import Callable, Iterator
from types import CodeType
from typing import Any
lazy import difflib

from mesos_actor.protocol.errors import LocalError

SIMILARITY = 0.75
"""How close, from 0 to 1, a method's name must be to a callback's to count as its misspelling."""


class _Provided:
    """A descriptor that refuses assignments. It has no `__get__`, so a read finds the value in the instance at the
    usual speed.
    """

    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name

    def __set__(self, author: object, value: object) -> None:
        raise _collision(author, self._name)


def provided() -> Any:
    """Declare an attribute that an author may read, and that only `provide` sets."""
    return _Provided()


def provide(author: object, **values: object) -> None:
    """Set attributes that are declared with `provided`."""
    vars(author).update(values)


def check_attributes(author: object) -> None:
    """Raise LocalError if the author has redefined a provided attribute, or has hidden a method behind a value."""
    kind = type(author)
    for base in kind.__mro__:
        if not base.__module__.startswith(f"{__package__}."):
            continue
        for name, ours in vars(base).items():
            if isinstance(ours, _Provided) and getattr(kind, name) is not ours:
                raise _collision(author, name)
            if inspect.isfunction(ours) and not name.startswith("__") and not callable(getattr(author, name)):
                raise _collision(author, name)


def _collision(author: object, name: str) -> LocalError:
    return LocalError(f"{type(author).__name__}.{name}: the library uses this name itself; give yours another name")


def check_callbacks(kind: type, base: type, may_be_async: bool = False) -> None:
    """Raise LocalError if `kind` misspells one of the `on_…` callbacks of `base`, or makes one `async def`.

    A method with a similar name is a helper if its class also has the callback, if it takes other arguments, or if
    another method uses it.
    """
    callbacks = {name[3:]: name for name in dir(base) if name.startswith("on_")}
    owners = [ancestor for ancestor in kind.__mro__ if ancestor not in base.__mro__]
    methods = [(owner, *pair) for owner in owners for pair in vars(owner).items() if inspect.isfunction(pair[1])]
    for owner, name, method in methods:
        if name in callbacks.values():
            if not may_be_async and inspect.iscoroutinefunction(getattr(kind, name)):
                fix = "remove `async`, and let a coroutine pass its results to `post`"
                raise LocalError(f"{owner.__name__}.{name}: callbacks of {base.__name__} are not awaited; {fix}")
        elif name.startswith("on") and (meant := _closest(name, callbacks)) and meant not in vars(owner):
            others = (
                getattr(inspect.unwrap(method), "__code__", None) for _, other, method in methods if other != name
            )
            if _fits(method, getattr(base, meant)) and not any(name in names_in(code) for code in others if code):
                fix = f"rename it to {meant}, or to _{name} if it is a helper"
                raise LocalError(f"{owner.__name__}.{name}: {base.__name__} has no such callback; {fix}")


def _closest(name: str, callbacks: dict[str, str]) -> str:
    close = difflib.get_close_matches(name[2:].lstrip("_").lower(), callbacks, 1, SIMILARITY)
    return callbacks[close[0]] if close else ""


def _fits(method: Callable[..., object], callback: Callable[..., object]) -> bool:
    try:
        inspect.signature(method).bind(*inspect.signature(callback).parameters)
    except TypeError:
        return False
    return True


def names_in(code: CodeType) -> Iterator[str]:
    """Yield the names in a function and its nested functions: a superset of the globals that they use."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from names_in(constant)
