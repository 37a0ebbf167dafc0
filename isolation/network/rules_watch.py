"""An isolator that restores the bridge network's nftables table. A reload of the host's firewall often deletes all
tables, which would end every published port and the separation of teams."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from mesos_actor.isolation.network.commands import NetworkError
from mesos_actor.isolation.pipeline.isolator import BaseIsolator, IsolatorContext
from mesos_actor.isolation.pipeline.threads import Threads

INTERVAL_S = 2.0


class RulesWatch(BaseIsolator):
    """Calls `restore` on a thread every `interval_s`. It returns whether it had to restore the table."""

    name = "network-rules"

    def __init__(self, restore: Callable[[], bool], interval_s: float = INTERVAL_S) -> None:
        self._restore = restore
        self._interval_s = interval_s
        self._threads: Threads | None = None
        self._closed = False
        self._error = ""

    def start(self, watch: IsolatorContext) -> None:
        self._watch = watch
        self._loop = asyncio.get_running_loop()
        self._threads = Threads(self._loop, 1, self.name, lambda: self._closed)
        self._loop.call_later(self._interval_s, self._on_timer)

    def close(self) -> None:
        self._closed = True
        if self._threads is not None:
            self._threads.close()

    def _on_timer(self) -> None:
        if self._threads is not None and not self._closed:
            self._threads.run(self._try, self._on_tried)

    def _try(self) -> bool | NetworkError:
        try:
            return self._restore()
        except NetworkError as error:
            return error

    def _on_tried(self, result: bool | NetworkError) -> None:
        error = str(result) if isinstance(result, NetworkError) else ""
        if error and error != self._error:
            self._watch.log("network_not_restored", level="warning", text=error)
        elif result is True:
            self._watch.log("network_restored", level="warning", text="another program deleted the agent's rules")
        self._error = error
        self._loop.call_later(self._interval_s, self._on_timer)
