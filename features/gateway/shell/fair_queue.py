"""Fair queuing of HTTP requests: principals are served round-robin, however many connections each has.

Most schedulers send one call at a time, so round-robin alone would put one expensive request before each of their
calls. While other principals are active, one is therefore paused for as long as its expensive request took.
"""

import asyncio
import time
from collections.abc import Callable

from mesos_actor.features.gateway.shell.cpu_time import work_ns
from mesos_actor.protocol.ids import Principal

QUANTUM_S = 0.005
"""The CPU time above which an HTTP request counts as expensive."""
ACTIVE_S = 1.0
"""How long an account counts as active after it was served."""

type Serve = Callable[[], None]
"""Passes the next request of one connection to the actors, which handle it in the loop's next iteration."""


class FairQueue:
    """A round-robin queue of HTTP requests by principal, with at most one entry for each connection. `cpu_s` returns
    this thread's CPU time.
    """

    def __init__(self, cpu_s: Callable[[], float] = lambda: work_ns() / 1e9) -> None:
        self._cpu_s = cpu_s
        self._waiting: dict[str, dict[Serve, None]] = {}
        #: The principal of each entry.
        self._accounts: dict[Serve, str] = {}
        self._paused: set[str] = set()
        self._serving: Serve | None = None
        self._started_cpu_s = 0.0
        #: When each of the two latest authenticated accounts was served.
        self._served_s: dict[str, float] = {}

    @property
    def waiting(self) -> int:
        """The number of connections with a request that waits."""
        return len(self._accounts)

    def add(self, principal: Principal, serve: Serve) -> None:
        """Call `serve` when `principal` is next, which may be immediately."""
        account = self._accounts.setdefault(serve, principal)
        self._waiting.setdefault(account, {})[serve] = None
        self._serve_next()

    def discard(self, serve: Serve) -> None:
        """Remove the entry of a closed connection, if it has one."""
        if (account := self._accounts.pop(serve, None)) is not None:
            del self._waiting[account][serve]
            if not self._waiting[account]:
                del self._waiting[account]

    def _resume(self, account: str) -> None:
        self._paused.remove(account)
        self._serve_next()

    def _serve_next(self) -> None:
        if self._serving is not None or not self._waiting:
            return
        account = next((account for account in self._waiting if account not in self._paused), None)
        if account is None:
            return
        serve = next(iter(self._waiting[account]))
        self.discard(serve)
        self._serving = serve
        self._started_cpu_s = self._cpu_s()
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
        active = {*self._waiting, *(account for account, served_s in self._served_s.items() if served_s > since_s)}
        if active - {account, ""}:
            self._paused.add(account)
            asyncio.get_running_loop().call_later(self._cpu_s() - self._started_cpu_s, self._resume, account)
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
