"""The isolator that delays a launch until the containers that are killed to make room for it have ended.

Until then they have their GPUs, pinned processors and ports, so the launch would fail. It must be the first isolator.
"""

from __future__ import annotations

import asyncio
import threading

from ...protocol.ids import ContainerId
from ...protocol.messages.containers import LaunchContainer
from .isolator import BaseIsolator, Contribution, Ending, IsolatorContext

MAX_WAIT_S = 8.0
"""After this long, the launch goes ahead beside a process that the kernel has not ended."""


class PredecessorsIsolator(BaseIsolator):
    """Waits for `LaunchContainer.after`."""

    name = "predecessors"

    def __init__(self) -> None:
        self._running: set[ContainerId] = set()
        self._changed = threading.Condition()

    def start(self, watch: IsolatorContext) -> None:
        self._loop = asyncio.get_running_loop()

    def started(self, container_id: ContainerId, pid: int) -> None:
        self._running.add(container_id)

    def slow(self, launch: LaunchContainer) -> bool:
        return not self._running.isdisjoint(launch.after)

    def prepare(self, launch: LaunchContainer, sandbox: str) -> Contribution:
        with self._changed:
            if not self._changed.wait_for(lambda: not self.slow(launch), MAX_WAIT_S):
                self._running.difference_update(launch.after)  # no later launch waits for them again
                self._changed.notify_all()
        return Contribution()

    def ended(self, container_id: ContainerId) -> Ending:
        self._loop.call_soon(self.cleanup, container_id)  # by then, the other isolators have released what it had
        return Ending()

    def cleanup(self, container_id: ContainerId) -> None:
        with self._changed:
            self._running.discard(container_id)
            self._changed.notify_all()
