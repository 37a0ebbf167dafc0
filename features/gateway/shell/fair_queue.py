"""Fair queuing of HTTP requests: accounts are served round-robin, however many connections each has. An **account** is
a team, or a principal that has none.

Most schedulers send one call at a time, so round-robin alone would put one expensive request before each of their
calls. While other accounts are active, an account is therefore paused for as long as its expensive request took. A team
is also paused for its time here (team_meter.py), and on the leader's request for its time there.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

from ....protocol.ids import Principal
from ....transport.clock import work_ns

QUANTUM_S = 0.005
"""CPU time for which one connection's pipelined requests are served in a row. A longer service is expensive."""
ACTIVE_S = 1.0
"""How long an account counts as active after it was served."""

Serve = Callable[[], None]
"""Passes the next request of one connection to the actors, which handle it in the loop's next iteration."""


class FairQueue:
    """Holds at most one entry for each connection. `cpu_s` returns this thread's CPU time, and `team_of` a principal's
    team, or an empty one. `has_teams` returns whether there are several."""

    def __init__(
        self,
        cpu_s: Callable[[], float] = lambda: work_ns() / 1e9,
        team_of: Callable[[Principal], str] = lambda _: "",
        has_teams: Callable[[], bool] = lambda: False,
    ) -> None:
        self.has_teams = has_teams
        self._cpu_s = cpu_s
        self._team_of = team_of
        self._waiting: dict[str, dict[Serve, None]] = {}
        #: The account of each entry, which a new access table does not change.
        self._accounts: dict[Serve, str] = {}
        #: The timer that ends each pause.
        self._paused: dict[str, asyncio.TimerHandle] = {}
        self._serving: Serve | None = None
        self._started_cpu_s = 0.0
        #: When each of the two latest authenticated accounts was served.
        self._served_s: dict[str, float] = {}

    @property
    def waiting(self) -> int:
        """The number of connections with a request that waits."""
        return len(self._accounts)

    def account_of(self, principal: Principal) -> str:
        """The principal's team, or without one the principal."""
        return self._team_of(principal) or principal

    def add(self, principal: Principal, serve: Serve) -> None:
        """Call `serve` when the account of `principal` is next, which may be immediately."""
        if serve == self._serving and self._cpu_s() - self._started_cpu_s < QUANTUM_S:
            serve()
        else:
            account = self._accounts.setdefault(serve, self.account_of(principal))
            self._waiting.setdefault(account, {})[serve] = None
            self._serve_next()

    def discard(self, serve: Serve) -> None:
        """Remove the entry of a closed connection, if it has one."""
        if (account := self._accounts.pop(serve, None)) is not None:
            del self._waiting[account][serve]
            if not self._waiting[account]:
                del self._waiting[account]

    def pause(self, account: str, pause_s: float) -> None:
        """Serve no request of `account` for `pause_s`, or until the end of a longer pause that it already has."""
        loop = asyncio.get_running_loop()
        if timer := self._paused.get(account):
            if timer.when() >= loop.time() + pause_s:
                return
            timer.cancel()
        self._paused[account] = loop.call_later(pause_s, self._resume, account)

    def _resume(self, account: str) -> None:
        del self._paused[account]
        self._serve_next()

    def _serve_next(self) -> None:
        if self._serving is not None or not self._waiting:
            return
        account = next((one for one in self._waiting if one not in self._paused), None)
        if account is None:
            return
        serve = next(iter(self._waiting[account]))
        self.discard(serve)
        self._serving, self._started_cpu_s = serve, self._cpu_s()
        try:
            serve()
        finally:
            asyncio.get_running_loop().call_soon(self._served, account)

    def _served(self, account: str) -> None:
        if self._cpu_s() - self._started_cpu_s < QUANTUM_S:
            self._finish(account)
        else:
            # The runtime yields after a slow handler. It compresses and writes the response one iteration later.
            asyncio.get_running_loop().call_soon(self._served_slowly, account)

    def _served_slowly(self, account: str) -> None:
        since_s = time.monotonic() - ACTIVE_S
        active = {*self._waiting, *(one for one, served_s in self._served_s.items() if served_s > since_s)}
        if active - {account, ""}:
            self.pause(account, self._cpu_s() - self._started_cpu_s)
        self._finish(account)

    def _finish(self, account: str) -> None:
        if account in self._waiting:
            self._waiting[account] = self._waiting.pop(account)
        if account:
            self._served_s.pop(account, None)
            self._served_s[account] = time.monotonic()
            if len(self._served_s) > 2:
                del self._served_s[next(iter(self._served_s))]
        self._serving = None
        self._serve_next()
