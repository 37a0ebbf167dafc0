"""A linearizability checker for register histories (Wing and Gong 1993, with Lowe's cache).

An operation takes effect at one moment between its start and its end. One with an unknown outcome may have taken effect
at any moment after its start, or never. A history is linearizable when there is such an order in which every read
returns the last value written. Several registers are checked one by one, which is equivalent (Herlihy and Wing 1990,
theorem 1). Values written are unique, so that a read identifies which write it saw.
"""

from collections.abc import Iterable
from typing import Literal, NamedTuple

import msgspec

NEVER_US = 1 << 62
"""The end time that stands in for a call whose outcome is unknown."""
MAX_STEPS = 200_000
"""Maximum states searched, in addition to one per call, before raising TooHard."""


class Call(msgspec.Struct, frozen=True):
    """One read or write of a register, in a history that is checked for linearizability. `ended_us` is None if its
    outcome is unknown. Calls that definitely failed are omitted.
    """

    kind: Literal["write", "read"]
    value: int
    began_us: int
    ended_us: int | None
    who: str = ""

    @property
    def known_us(self) -> int:
        """The latest time at which the call can have taken effect."""
        return NEVER_US if self.ended_us is None else self.ended_us


class TooHard(Exception):
    """The error for a linearizability check that has reached its limit of steps without a result."""


def contradiction(history: Iterable[Call], initial: int = 0, max_steps: int = MAX_STEPS) -> str:
    """Describe why the history of a register starting at `initial` is not linearizable; empty if it is. Raises
    TooHard."""
    calls = [call for call in history if call.kind == "write" or call.ended_us is not None]
    written = {call.value for call in calls if call.kind == "write"}
    if len(written) != sum(call.kind == "write" for call in calls) or initial in written:
        raise ValueError("values written must be unique, and not the initial one")
    seen = {call.value for call in calls if call.kind == "read"}
    if strange := seen - written - {initial}:
        return f"{min(strange)} was read, and nobody ever wrote it"
    # A write with an unknown outcome that no read saw can be ignored.
    calls = [call for call in calls if call.ended_us is not None or call.value in seen]
    calls.sort(key=lambda call: (call.began_us, call.known_us))
    return _search(calls, initial, max_steps)


class _State(NamedTuple):
    """The calls that have taken effect and the resulting value. The done prefix and pending suffix use no memory."""

    first: int
    """All calls before this index have taken effect."""
    later: int
    """Bit mask of the calls from `first` on that have taken effect."""
    value: int

    def has(self, at: int) -> bool:
        return at < self.first or bool(self.later >> (at - self.first) & 1)

    def after(self, at: int, value: int) -> _State:
        later = self.later | 1 << (at - self.first)
        ones = (~later & (later + 1)).bit_length() - 1
        return _State(self.first + ones, later >> ones, value)

    @property
    def done(self) -> int:
        """The number of calls that have taken effect."""
        return self.first + self.later.bit_count()


def _search(calls: list[Call], initial: int, max_steps: int) -> str:
    begun = _with_reads(calls, _State(0, 0, initial))
    stack = [begun]
    known = {begun}
    furthest = begun
    while stack:
        state = stack.pop()
        if all(calls[at].ended_us is None or state.has(at) for at in range(state.first, len(calls))):
            return ""
        if state.done > furthest.done:
            furthest = state
        if len(known) > max_steps + len(calls):
            raise TooHard(f"{len(calls)} calls, {len(known)} states")
        for at in reversed(_enabled(calls, state)):
            if calls[at].kind == "write":
                after = _with_reads(calls, state.after(at, calls[at].value))
                if after not in known:
                    known.add(after)
                    stack.append(after)
    return _explained(calls, furthest)


def _enabled(calls: list[Call], state: _State) -> list[int]:
    """Return the calls that may come next: those that started before any other pending call ended."""
    found: list[int] = []
    first_end_us = NEVER_US
    for at in range(state.first, len(calls)):
        call = calls[at]
        if call.began_us > first_end_us:
            break
        if not state.has(at):
            found.append(at)
            first_end_us = min(first_end_us, call.known_us)
    return [at for at in found if calls[at].began_us <= first_end_us]


def _with_reads(calls: list[Call], state: _State) -> _State:
    """Apply all enabled reads of the current value. This never rules out a later order."""
    while True:
        reads = [at for at in _enabled(calls, state) if calls[at].kind == "read" and calls[at].value == state.value]
        if not reads:
            return state
        for at in reads:
            state = state.after(at, state.value)


def _explained(calls: list[Call], state: _State) -> str:
    waiting = [calls[at] for at in _enabled(calls, state)]
    shown = "; ".join(f"{c.who} {c.kind} {c.value} from {c.began_us} to {c.ended_us}" for c in waiting[:6])
    return f"after {state.done} of {len(calls)} calls the value is {state.value}, and none of these can follow: {shown}"
