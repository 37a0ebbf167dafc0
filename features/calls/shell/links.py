"""Tracks the lane's links to workers: learns their addresses, detects silence, and chooses the route of each frame."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial
from typing import NamedTuple, Protocol

import msgspec

from ....actors.framework import Framework
from ....protocol.errors import LocalError
from ..lane.frames import Request
from .state import Worker
from .wire import ADDRESS, RELAYED, LaneAddress

TICK_S = 0.5
"""The unit of the lane's timeouts. They count ticks, so a client that was suspended does not see them all expire."""
SILENT_TICKS = 6
"""A link is down after this many ticks without a frame, and is dialled again at the same interval."""
REPORT_TICKS = 30
"""The user is told about the first link that has never worked after this many ticks."""
MAX_LINKS = 256
"""Limit on links, each of which takes two file descriptors. Further workers get their calls as tasks."""


class Dialer(Protocol):
    """The client's sockets; see `LaneDialer` in transport/lane.py."""

    def dial(self, name: str, endpoint: str, key: str, on_frame: Callable[[bytes], None]) -> str: ...
    def send(self, name: str, frame: bytes) -> None: ...
    def hang_up(self, name: str) -> None: ...


class Received(NamedTuple):
    """Posted: a frame has arrived over the link to `worker`."""

    worker: Worker
    frame: bytes


class _Link:
    __slots__ = ("error", "has_worked", "silent_ticks")

    def __init__(self) -> None:
        self.error = ""
        self.has_worked = False
        self.silent_ticks = 0


class Links:
    """The links of `framework`. Without a `dialer` there are none. `tell` shows a line to the user."""

    def __init__(self, framework: Framework, dialer: Dialer | None, tell: Callable[[str], None]) -> None:
        self._framework = framework
        self._dialer = dialer
        self._tell = tell
        self._told = False
        self._links: dict[Worker, _Link] = {}

    def is_up(self, worker: Worker) -> bool:
        link = self._links.get(worker)
        return link is not None and link.has_worked and link.silent_ticks < SILENT_TICKS

    def send(self, worker: Worker, request: Request) -> None:
        """Send a request over the worker's link, or through the master while that link is down."""
        frame = msgspec.msgpack.encode(request)
        if self._dialer is not None and (self.is_up(worker) or not request.task_id):
            self._dialer.send(worker.info.executor_id, frame)
        else:
            self._framework.message(worker.agent_id, worker.info.executor_id, RELAYED + frame)

    def on_address(self, worker: Worker, address: LaneAddress) -> None:
        """Dial a worker that has told its address for the first time."""
        if worker.address is not None:
            return
        worker.address = address
        if address.error:
            self._report(worker, address.error)
        elif len(self._links) >= MAX_LINKS:
            self._report(worker, f"{MAX_LINKS} workers have a link already; give the executor more `slots`")
        else:
            self._links[worker] = _Link()
            self._dial(worker, address)

    def on_frame(self, worker: Worker) -> None:
        """Record that the worker's link works."""
        if link := self._links.get(worker):
            link.has_worked, link.silent_ticks = True, 0

    def on_tick(self, worker: Worker) -> None:
        """Ask for a missing address, ping a quiet link, and dial a link that is down."""
        if worker.address is None:
            if self._dialer is not None:
                self._framework.message(worker.agent_id, worker.info.executor_id, ADDRESS)
        elif link := self._links.get(worker):
            link.silent_ticks += 1
            if link.silent_ticks == REPORT_TICKS and not link.has_worked:
                why = link.error or "it does not answer; name ports that the firewall admits in `lane_ports`"
                self._report(worker, f"{worker.address.endpoint}: {why}")
            if link.silent_ticks % SILENT_TICKS == 0:
                self._dial(worker, worker.address)
            elif link.silent_ticks > 1:
                self.send(worker, Request())

    def close(self, worker: Worker) -> None:
        """Close the link to a worker that gets no more calls."""
        if self._links.pop(worker, None) is not None and self._dialer is not None:
            self._dialer.hang_up(worker.info.executor_id)

    def close_all(self) -> None:
        """Close all links, so that no frame is posted to a framework that has stopped."""
        for worker in list(self._links):
            self.close(worker)

    def _dial(self, worker: Worker, address: LaneAddress) -> None:
        if self._dialer is not None:
            name, on_frame = worker.info.executor_id, partial(self._post, worker)
            self._links[worker].error = self._dialer.dial(name, address.endpoint, address.key, on_frame)
            self.send(worker, Request())

    def _post(self, worker: Worker, frame: bytes) -> None:
        with contextlib.suppress(LocalError):  # the run is over, or its queue is full and the next poll asks again
            self._framework.post(Received(worker, frame))

    def _report(self, worker: Worker, why: str) -> None:
        if not self._told:
            self._told = True
            self._tell(f"a worker on agent {worker.agent_id} has no direct link, so small calls are slower: {why}")
