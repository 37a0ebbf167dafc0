"""A simulated containerizer whose launcher can freeze. Models how launcher/client.py handles that."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from ...isolation.launcher.wire import LATE_PROBES, PROBE_US, SILENT_PROBES
from ...protocol.ids import Address, ContainerId, Principal, local
from ...protocol.messages.base import Message
from ...protocol.messages.containers import LaunchContainer, ReportCondition
from .containers import FakeContainerizer


class StoppableContainerizer(FakeContainerizer):
    """Queues requests while the launcher is stopped. A launch that waits too long is rejected."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._stopped = False
        self._probes = 0
        #: queued requests in order, each with the container that it would launch
        self._waiting: list[tuple[ContainerId | None, Callable[[], None]]] = []

    def stop(self) -> None:
        """SIGSTOP."""
        if not self._stopped:
            self._stopped, self._probes = True, 0
            self._outlet.call_later(PROBE_US, self._probe)

    def resume(self) -> None:
        """SIGCONT: handle all queued requests."""
        if self._stopped:
            self._stopped = False
            self._outlet.send(local("agent"), ReportCondition("launcher"))
            waiting, self._waiting = self._waiting, []
            for _, call in waiting:
                call()

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        def receive() -> None:
            FakeContainerizer.on_message(self, sender, cause, principal, message)

        if self._stopped:
            self._waiting.append((message.container_id if isinstance(message, LaunchContainer) else None, receive))
        else:
            receive()

    def _later(self, delay_us: int, call: Callable[[], None]) -> None:
        super()._later(delay_us, lambda: self._waiting.append((None, call)) if self._stopped else call())

    def _probe(self) -> None:
        if not self._stopped:
            return
        self._probes += 1
        if self._probes >= SILENT_PROBES:
            self._outlet.send(local("agent"), ReportCondition("launcher", "it does not answer", blocks_launches=True))
        if self._probes >= LATE_PROBES:
            for container_id in [container_id for container_id, _ in self._waiting if container_id is not None]:
                self._ends.tell_failed(container_id, "host", "the launcher does not answer; nothing was started")
            self._waiting = [(container_id, call) for container_id, call in self._waiting if container_id is None]
        self._outlet.call_later(PROBE_US, self._probe)
