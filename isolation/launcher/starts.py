"""The forked children that have not executed their programs yet. Standard library only.

A task can delay its child for any time: by a low CPU limit, a FIFO in place of its output file, or SIGSTOP from another
of its user's processes. So the launcher waits only briefly, and reads the child's report when it arrives.
"""

from __future__ import annotations

import select

from .container import Container
from .spawn import read_report

PATIENCE_S = 0.02
"""How long a launch waits for reports. Most children need less, so that few are starting at once."""


class Starts:
    """The containers that have a `report`. `fileno` is readable when a report has arrived."""

    def __init__(self) -> None:
        self._poll = select.epoll()
        self._containers: dict[int, Container] = {}
        self.fileno = self._poll.fileno

    def add(self, container: Container, report: int) -> None:
        """Await the report that `spawn` has returned for the container."""
        container.report = report
        self._containers[report] = container
        self._poll.register(report, select.EPOLLIN)

    def take(self, timeout_s: float = 0) -> list[Container]:
        """Read the reports that have arrived, and return their containers. A failed one has a `failure`."""
        found = [self._containers[report] for report, _ in self._poll.poll(timeout_s)]
        for container in found:
            container.failure = read_report(self.drop(container))
        return found

    def drop(self, container: Container) -> int:
        """Stop awaiting the container's report, and return its descriptor."""
        report, container.report = container.report, -1
        self._poll.unregister(report)
        del self._containers[report]
        return report
