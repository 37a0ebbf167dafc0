"""An isolator that checks or repairs the host's state periodically, on a thread of its own."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from ...protocol.errors import MesosActorError
from .isolator import BaseIsolator, IsolatorContext
from .threads import Threads

INTERVAL_S = 2.0

Action = Callable[[IsolatorContext], None]
"""What a repair leaves for the loop's thread: a log line, or the termination of a container."""


class PeriodicIsolator(BaseIsolator):
    """Calls `repair` every `interval_s`, and runs the actions that it returns. A MesosActorError or OSError is
    logged as `failure_event`, unless the previous call raised the same."""

    name = "periodic"

    def __init__(
        self, repair: Callable[[], Sequence[Action]], failure_event: str, interval_s: float = INTERVAL_S
    ) -> None:
        self._repair = repair
        self._failure_event = failure_event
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

    def _try(self) -> tuple[Sequence[Action], str]:
        try:
            return self._repair(), ""
        except (MesosActorError, OSError) as error:
            return (), str(error)

    def _on_tried(self, result: tuple[Sequence[Action], str]) -> None:
        actions, error = result
        if error and error != self._error:
            self._watch.log(self._failure_event, level="warning", text=error)
        self._error = error
        for action in actions:
            action(self._watch)
        self._loop.call_later(self._interval_s, self._on_timer)
