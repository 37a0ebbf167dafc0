"""Limits the time that reading and parsing take from the event loop, for each account (accounts.py).

The cost of input depends on its form: a read of one-byte chunks takes a thousand times as long as a plain one. So input
is parsed in slices and timed. An account gets at most half of the time, and BURST_S at once. Beyond that, its
connections are not read, and take turns with what they have received. Unless there are several teams, this applies only
to strangers, because it doubles the cost of plain input.
"""

from __future__ import annotations

import asyncio
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import Any, cast

from ....transport.clock import work_ns

BURST_S = 0.002
"""CPU time that an account may use without a pause."""
SLICE_BYTES = 4 << 10
"""Parsed without interruption, in less than a millisecond."""
READ_BYTES, SHORT_READ_BYTES = 256 << 10, 1 << 10
"""The size of a read (as in asyncio), and of one for an account that must wait, which bounds its unparsed input."""
MAX_SLICES_PER_TURN = 16
"""Each slice may resume a connection, and the cost of its next read is known only afterwards."""


class InputTurns:
    """The input time of all accounts of one server. `account_of` returns the account of a connection."""

    def __init__(self, account_of: Callable[[Any], str], has_teams: Callable[[], bool]) -> None:
        self.account_of = account_of
        self._has_teams = has_teams
        self.buffer = memoryview(bytearray(READ_BYTES))
        """Shared by all connections; each copies what it has read."""
        #: When each account will have paused for as long as it has worked, by the monotonic clock.
        self._rested_s: dict[str, float] = {}
        #: What each account has used in this iteration of the loop. Others' work in it is no rest.
        self._used_s: dict[str, float] = {}
        #: The connections with unparsed input, in order. An account is listed while its next turn is scheduled.
        self._waiting: dict[str, dict[PacedInput, None]] = {}

    def is_exempt(self, account: str) -> bool:
        """Whether input of `account` is neither sliced nor timed."""
        return bool(account) and not self._has_teams()

    def is_free(self, account: str) -> bool:
        """Whether input of `account` may be parsed now."""
        return self.is_exempt(account) or (account not in self._waiting and self._pause_s(account) <= 0)

    def _pause_s(self, account: str) -> float:
        return max(self._rested_s.get(account, 0.0) - time.monotonic(), self._used_s.get(account, 0.0)) - BURST_S

    def charge(self, account: str, since_ns: int) -> None:
        """Count the CPU time since `since_ns`, a value of `work_ns`."""
        if self.is_exempt(account):
            return
        now_s, used_s = time.monotonic(), (work_ns() - since_ns) / 1e9
        if not self._used_s:
            asyncio.get_running_loop().call_soon(self._used_s.clear)
        self._used_s[account] = self._used_s.get(account, 0.0) + used_s
        if account not in self._rested_s:
            self._rested_s = {one: rested_s for one, rested_s in self._rested_s.items() if rested_s > now_s}
        self._rested_s[account] = max(self._rested_s.get(account, 0.0), now_s - used_s) + 2 * used_s

    def wait(self, connection: PacedInput) -> None:
        """Parse a slice of the connection's input in a later turn of its account."""
        account = self.account_of(connection)
        if account not in self._waiting:
            self._waiting[account] = {}
            self._schedule(account)
        self._waiting[account][connection] = None

    def _schedule(self, account: str) -> None:
        pause_s = self._pause_s(account)
        asyncio.get_running_loop().call_later(pause_s + BURST_S if pause_s > 0 else 0, self._turn, account)

    def _turn(self, account: str) -> None:
        waiting = self._waiting[account]
        try:
            for _ in range(MAX_SLICES_PER_TURN):
                if not waiting or self._pause_s(account) > 0:
                    break
                del waiting[connection := next(iter(waiting))]
                connection.take_turn()
        finally:
            if waiting:
                self._schedule(account)
            else:
                del self._waiting[account]


class PacedInput(asyncio.BufferedProtocol, ABC):
    """A connection whose input goes to `parse` as `turns` allows. The subclass sets `transport`."""

    def __init__(self, turns: InputTurns) -> None:
        self.transport: asyncio.Transport = cast(asyncio.Transport, None)
        self.unparsed = bytearray()
        self._turns = turns
        self._holds: set[str] = set()
        self._is_new = True
        self._read_since_ns = 0

    @abstractmethod
    def parse(self, data: bytearray) -> None:
        """Handle the next slice. `unparsed` has what follows it."""

    def hold(self, reason: str) -> None:
        """Read nothing until `reason`, and every other one, is released."""
        if not self._holds and not self.transport.is_closing():
            self.transport.pause_reading()
        self._holds.add(reason)

    def release(self, reason: str) -> None:
        """End the hold for `reason`, if there is one."""
        if reason in self._holds:
            self._holds.remove(reason)
            if not self._holds and not self.transport.is_closing():
                self.transport.resume_reading()

    def get_buffer(self, sizehint: int) -> memoryview:
        self._read_since_ns = work_ns()  # TLS decrypts into the buffer
        is_free = self._turns.is_free(self._turns.account_of(self))
        return self._turns.buffer if is_free else self._turns.buffer[:SHORT_READ_BYTES]

    def buffer_updated(self, nbytes: int) -> None:
        self._turns.charge(self._turns.account_of(self), self._read_since_ns)
        self.data_received(bytes(self._turns.buffer[:nbytes]))

    def data_received(self, data: bytes) -> None:
        """Parse `data` now, or in later turns."""
        self.unparsed += data
        # The first slice has the credentials. If it waited among strangers, newer ones could displace the connection.
        while self.unparsed and (self._is_new or self._turns.is_free(self._turns.account_of(self))):
            self._is_new = False
            self._parse_slice()
        if self.unparsed and "turn" not in self._holds:
            self.hold("turn")
            self._turns.wait(self)

    def take_turn(self) -> None:
        """Parse one slice, and then wait for another turn or read again."""
        self._parse_slice()
        if self.unparsed:
            self._turns.wait(self)
        else:
            self.release("turn")

    def _parse_slice(self) -> None:
        if self.transport.is_closing():
            self.unparsed.clear()
            return
        account = self._turns.account_of(self)
        if self._turns.is_exempt(account):
            data, self.unparsed = self.unparsed, bytearray()
            self.parse(data)
            return
        since_ns, data = work_ns(), self.unparsed[:SLICE_BYTES]
        del self.unparsed[:SLICE_BYTES]
        self.parse(data)
        # A connection that was closed has no account, and one that was identified has a new one.
        self._turns.charge(self._turns.account_of(self) or account, since_ns)
