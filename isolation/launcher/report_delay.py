"""Delays the launcher's reports briefly, so that the starts and exits of short tasks are sent together.

Each write to the agent costs a checkpoint, and a wake of the agent, the master and the framework, whatever it contains.
Only the launcher knows whether more is about to happen, so no other process waits to collect a batch.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .container import Container

START_DELAY_S = 0.005
"""How long after a container's start the report of that start waits for the exit."""
BATCH_DELAY_S = 0.002
"""How long the other reports wait for such an exit."""
QUEUE_DELAY_S = 0.025
"""How long reports wait behind a long queue of launches."""
EVENTS_A_CONTAINER = 2
"""Its start and its exit."""

Event = dict[str, Any]


class ReportDelay:
    """Decides which events are reported now. Times are on the monotonic clock."""

    def __init__(self) -> None:
        #: When to call `split` again; None if no event waits.
        self.until_s: float | None = None
        self._batch_since_s: float | None = None

    def split(
        self, events: list[Event], containers: Mapping[str, Container], now_s: float, queued: int
    ) -> tuple[list[Event], list[Event]]:
        """Return the events to report now and those that wait. Each container's events stay in order. While launches
        are `queued`, exits wait until they are as many as those: the agent can refill the queue while the rest runs."""
        due, starts, self.until_s = [], [], None
        for event in events:
            container = containers.get(event["id"])
            if container is None or container.ended or container.started_s + START_DELAY_S <= now_s:
                due.append(event)
            else:
                starts.append(event)
                self.until_s = self.until_s or container.started_s + START_DELAY_S
        if queued:
            delay_s = QUEUE_DELAY_S if len(due) < EVENTS_A_CONTAINER * queued else 0
        else:
            delay_s = 0 if self.until_s is None else BATCH_DELAY_S
        if due and delay_s:
            self._batch_since_s = self._batch_since_s or now_s
            if now_s < (until_s := self._batch_since_s + delay_s):
                self.until_s = min(self.until_s or until_s, until_s)
                return [], events
        self._batch_since_s = None
        return due, starts
