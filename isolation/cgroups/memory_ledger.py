"""The ledger of an agent's memory: grants a request only while all containers together cannot exceed its `mem`. Pure.

The master offers a task's `mem` again when the task ends. Its executor or its shared memory may still hold that memory.
So each account has a request, which the master counts, and a ceiling: the most that the kernel lets it hold. An account
whose request is above its ceiling waits. One whose ceiling is above its request has an excess.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

FREE_BYTES = 32 << 20
"""The excess of each team that is not counted, such as the unsent data of closed connections."""


class Account(NamedTuple):
    """One container's memory. An ended container requests none."""

    team: str
    request_bytes: int
    ceiling_bytes: int

    @property
    def excess_bytes(self) -> int:
        return max(0, self.ceiling_bytes - self.request_bytes)


class MemoryLedger:
    """`capacity_bytes` is the agent's `mem`; with None, all requests are granted. Not thread-safe."""

    def __init__(self, capacity_bytes: int | None) -> None:
        self._capacity_bytes = capacity_bytes
        self.accounts: dict[str, Account] = {}
        #: The accounts that wait, oldest first, and those with an excess.
        self.waiting: dict[str, None] = {}
        self.exceeding: dict[str, None] = {}
        self._granted_bytes = 0
        self._excess_bytes: Counter[str] = Counter()
        self.ceilings_bytes: Counter[str] = Counter()
        """The sum of each team's ceilings."""

    def set(self, name: str, account: Account | None) -> None:
        """Replace an account, or remove it with None. A waiting account keeps its place."""
        if (before := self.accounts.pop(name, None)) is not None:
            self._count(before, -1)
        if account is not None:
            self.accounts[name] = account
            self._count(account, 1)
        missing_bytes = 0 if account is None else account.request_bytes - account.ceiling_bytes
        for names, belongs in ((self.waiting, missing_bytes > 0), (self.exceeding, missing_bytes < 0)):
            if belongs:
                names[name] = None
            else:
                names.pop(name, None)

    def _count(self, account: Account, sign: int) -> None:
        self._granted_bytes += sign * min(account.request_bytes, account.ceiling_bytes)
        team = account.team
        for sums, size in ((self._excess_bytes, account.excess_bytes), (self.ceilings_bytes, account.ceiling_bytes)):
            sums[team] += sign * size
            if not sums[team]:
                del sums[team]

    def raise_ceiling(self, name: str) -> None:
        """Grant a waiting account's request, whether or not it fits."""
        account = self.accounts[name]
        self.set(name, account._replace(ceiling_bytes=account.request_bytes))

    def grant(self) -> list[str]:
        """Grant the waiting requests that fit, and return their names. They go in order, so that a team cannot delay
        another by taking back what it has just freed."""
        granted = []
        while self.waiting and not self._lacks(self._next_bytes()):
            granted.append(next(iter(self.waiting)))
            self.raise_ceiling(granted[-1])
        return granted

    def debtors(self) -> list[str]:
        """The teams that must give up their excess: all that have one, if the ceilings and the next request do not
        fit; else none."""
        if not self._lacks(self._next_bytes()):
            return []
        return [team for team, size in self._excess_bytes.items() if size > FREE_BYTES]

    def _next_bytes(self) -> int:
        account = self.accounts[next(iter(self.waiting))] if self.waiting else None
        return 0 if account is None else account.request_bytes - account.ceiling_bytes

    def _lacks(self, more_bytes: int) -> bool:
        """False if nobody has an excess: requests alone are the master's decision."""
        excess_bytes = sum(max(0, size - FREE_BYTES) for size in self._excess_bytes.values())
        if self._capacity_bytes is None or not excess_bytes:
            return False
        return self._granted_bytes + excess_bytes + more_bytes > self._capacity_bytes
