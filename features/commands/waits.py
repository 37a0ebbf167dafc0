"""Reports why commands have not started: no master answers, no agent suits them, or their image is being fetched."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable

from mesos_actor.features.jobs.batch.engine import Engine
from mesos_actor.protocol.resources.text import printable_text

WAITS = "waits"
"""The name of the timer and of the query that find out why commands wait."""
FIRST_LOOK_S = 5.0
"""How long commands wait before the leader is first asked for the reason."""
NEXT_LOOK_S = 30.0
"""The interval at which the leader is asked again why commands wait."""
PROGRESS_S = 10.0
"""The time between two lines about fetches."""
MAX_ASKED = 10
"""Limit on the queues that the leader is asked about, and on the reasons that are reported."""


class Waits:
    """A reporter of the reasons why commands have not started. It calls `tell` with each reason once."""

    def __init__(self, engine: Engine, tell: Callable[[str], None]) -> None:
        self._engine = engine
        self._tell = tell
        self._looking = False
        self._next_progress_s = 0.0
        self.told: set[str] = set()

    def watch(self) -> None:
        """Begin to check the queues periodically, until they are empty."""
        if not self._looking:
            self._looking = True
            self._engine.set_timer(WAITS, FIRST_LOOK_S)

    def on_timer(self) -> None:
        """Ask the leader about the oldest command of each queue, if commands still wait."""
        waiting = self._engine.state.waiting()
        # A command is in no queue until the leader has told its default memory.
        unlaunched = (group.ready and not group.running for group in self._engine.state.groups.values())
        self._looking = bool(waiting) or any(unlaunched)
        if not self._looking:
            self.told.clear()
            return
        self._engine.set_timer(WAITS, NEXT_LOOK_S)
        if not self._engine.connected:
            self.say("no master answers; see: mesos-actor status")
            return
        for queue in waiting[:MAX_ASKED]:
            self._engine.query("fit", queue.head.spec.needs(self._engine.roles[0]).match(), WAITS)

    def on_rows(self, rows: Iterable[str]) -> None:
        """Report the leader's answer."""
        for row in rows:
            self.say(json.loads(row)["text"])

    def tell_progress(self, text: str) -> None:
        """Report how far a fetch has come, unless that was reported a moment ago."""
        if self._engine.now_s >= self._next_progress_s:
            self._next_progress_s = self._engine.now_s + PROGRESS_S
            self._tell(printable_text(text))  # it may quote a server

    def say(self, why: str) -> None:
        """Report a reason, unless it was reported since commands began to wait."""
        if why not in self.told and len(self.told) < MAX_ASKED:
            self.told.add(why)
            self._tell(why)
