"""Exponential back-off for retries.

`Backoff` is one sequence of doubling delays; `Repeats` keeps one sequence per request. Pure: the caller reads the clock
and adds jitter.
"""

from collections.abc import Hashable


class Backoff[Time: (int, float)]:
    """An exponential back-off: delays that double from `first` to `longest`. `failures` skips that many
    initial delays.
    """

    __slots__ = ("first", "longest", "wait")

    def __init__(self, first: Time, longest: Time, failures: int = 0) -> None:
        self.first: Time = first
        self.longest: Time = longest
        self.wait: Time = min(longest, first * (1 << min(failures, 62)))
        """The current delay."""

    def next(self) -> Time:
        """Return the current delay and double the next one."""
        wait = self.wait
        self.wait = min(self.longest, wait * 2)
        return wait

    def reset(self) -> None:
        """Go back to the first delay, after a success."""
        self.wait = self.first


class Repeats[K: Hashable]:
    """A table of unanswered requests, each with an exponential back-off for its retries. The caller limits the number
    of keys.
    """

    def __init__(self, first_us: int, longest_us: int) -> None:
        self._first_us = first_us
        self._longest_us = longest_us
        #: key -> time of the next retry, and its back-off
        self._waiting: dict[K, tuple[int, Backoff[int]]] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    def expect(self, key: K, now_us: int) -> None:
        """Record that request `key` was just sent. If it is already pending, its back-off restarts."""
        waits = Backoff(self._first_us, self._longest_us)
        self._waiting[key] = (now_us + waits.next(), waits)

    def admit(self, key: K, now_us: int) -> bool:
        """Return whether the request is new or due, and if so record it as sent. For callers with their own timer."""
        if key not in self._waiting:
            self.expect(key, now_us)
            return True

        at_us, waits = self._waiting[key]
        if at_us <= now_us:
            self._waiting[key] = (now_us + waits.next(), waits)
        return at_us <= now_us

    def settle(self, key: K) -> None:
        """Stop retrying `key`."""
        self._waiting.pop(key, None)

    def clear(self) -> None:
        self._waiting.clear()

    def due(self, now_us: int) -> list[K]:
        """Return the keys to retry now, in insertion order, and schedule their next retry."""
        due = [(key, waits) for key, (at_us, waits) in self._waiting.items() if at_us <= now_us]
        for key, waits in due:
            self._waiting[key] = (now_us + waits.next(), waits)
        return [key for key, _ in due]
