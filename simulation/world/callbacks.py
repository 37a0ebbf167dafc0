"""A log of the calls that the callbacks of simulated frameworks and executors have really received.

The trace cannot tell that: a driver drops duplicates and stale updates, and makes some updates itself.
"""

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, NamedTuple

from mesos_actor.simulation.world.guards import guard_package_of
from mesos_actor.simulation.world.schedule import Schedule

MAX_CALLBACKS = 20_000
"""The most calls that the log keeps; the oldest are dropped."""


class Callback(NamedTuple):
    """One logged call of a callback of a simulated framework or executor."""

    time_us: int
    host: str
    name: str
    arguments: tuple[Any, ...]


class CallbackLog:
    """A log of the calls to the callbacks of frameworks and executors, on all hosts of a simulation."""

    def __init__(self, schedule: Schedule) -> None:
        self.newest: deque[Callback] = deque(maxlen=MAX_CALLBACKS)
        self.listeners: list[Callable[[Callback], None]] = []
        self.when_watched: list[Callable[[object], None]] = []
        """Called with each new framework or executor, before its first callback."""
        self._schedule = schedule

    def watch(self, host: str, author: object, names: Iterable[str]) -> None:
        """From now on, record each call of these methods of `author`."""
        guard_package_of(author)
        for listener in self.when_watched:
            listener(author)
        for name in names:
            setattr(author, name, partial(self._call, host, name, getattr(author, name)))

    def add(self, host: str, name: str, *arguments: Any) -> None:
        """Record a call that happens now."""
        callback = Callback(self._schedule.now_us, host, name, arguments)
        self.newest.append(callback)
        for listener in self.listeners:
            listener(callback)

    def _call(self, host: str, name: str, method: Callable[..., None], *arguments: Any) -> None:
        self.add(host, name, *arguments)
        method(*arguments)
