"""Runs isolator cleanup on a thread for containers that are no longer needed."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from ...protocol.ids import ContainerId
from ...protocol.ports import Outlet
from .isolator import Isolation
from .threads import Threads

MAX_STUCK = 10_000
"""Maximum containers whose failed cleanup is retried. Further ones are found again at the agent's next start."""


class Cleaner:
    """Cleans up containers in order, on one thread. The containerizer's number of containers bounds the queue."""

    def __init__(
        self,
        isolation: Isolation,
        outlet: Outlet,
        loop: asyncio.AbstractEventLoop,
        repeat_us: int,
        closed: Callable[[], bool],
    ) -> None:
        self._isolation = isolation
        self._outlet = outlet
        self._repeat_us = repeat_us
        self._closed = closed
        self._threads = Threads(loop, 1, "isolators", closed)
        #: No duplicates: a second cleanup could destroy a new container that reuses the id.
        self._unclean: dict[ContainerId, None] = {}
        self._stuck: dict[ContainerId, None] = {}

    def add(self, container_id: ContainerId) -> None:
        """Queue a cleanup. Those queued in the same turn run as one batch."""
        if not self._isolation:
            return
        if not self._unclean:
            self._outlet.call_later(0, self._clean)
        self._unclean[container_id] = None

    def _clean(self) -> None:
        if self._closed() or not self._unclean:
            return
        unclean, self._unclean = self._unclean, {}
        self._threads.run(partial(self._work, list(unclean)), self._on_cleaned)

    def _work(self, names: list[ContainerId]) -> list[tuple[ContainerId, tuple[str, ...]]]:
        return [(name, lines) for name in names if (lines := self._isolation.cleanup(name))]

    def _on_cleaned(self, stuck: list[tuple[ContainerId, tuple[str, ...]]]) -> None:
        if stuck and not self._stuck:
            self._outlet.call_later(self._repeat_us, self._again)
        for container_id, lines in stuck:
            self._outlet.log("not_cleaned_up", level="warning", container=container_id, text="; ".join(lines))
            if any(line.startswith("root:") for line in lines):
                self._outlet.log("root_not_removed", level="warning", container=container_id)  # has a metric of its own
            if len(self._stuck) < MAX_STUCK:
                self._stuck[container_id] = None

    def _again(self) -> None:
        stuck, self._stuck = self._stuck, {}
        for container_id in stuck:
            self.add(container_id)

    def close(self) -> None:
        self._threads.close()
