"""The links from one process to the workers that it calls. A link is dialled by its first frame."""

import asyncio
from collections.abc import Callable

from mesos_actor.features.user_actors.frames import MAX_FRAME_BYTES, LaneAddress
from mesos_actor.features.workers.shell.outbox import OUTBOX
from mesos_actor.transport.lane import MAX_SHARED_FRAMES, LaneDialer
from mesos_actor.transport.routing.routes import Routes

MAX_LINKS = 256
"""Limit on links, each of which takes two file descriptors. Above it, the link that was idle longest is closed."""
SWEEP_S = 30.0
"""A link without a frame in one such interval is closed."""


class WorkerLinks:
    """A process's pool of connections to the workers of actors, which passes the frames from all of them to `on_frame`.
    Belongs to the thread of the running asyncio loop.
    """

    outbox = OUTBOX

    def __init__(self, on_frame: Callable[[bytes], None], log: Callable[[str], None], routes: Routes) -> None:
        self._log = log
        self._on_frame = on_frame
        self._dialer = LaneDialer(MAX_FRAME_BYTES, MAX_SHARED_FRAMES, routes)
        #: A worker's key -> whether its link was used since the last sweep; least recently used first.
        self._used: dict[str, bool] = {}
        self._sweep_timer: asyncio.TimerHandle | None = None

    def send(self, address: LaneAddress, frame: bytes) -> None:
        if self._used.pop(address.key, None) is None:
            if len(self._used) >= MAX_LINKS:
                self._close(next(iter(self._used)))
            if error := self._dialer.dial(address.key, address.endpoint, address.key, self._on_frame, address.secret):
                self.log(f"{address.endpoint} cannot be dialled: {error}")
                return
            self._sweep_timer = self._sweep_timer or asyncio.get_running_loop().call_later(SWEEP_S, self._sweep)
        self._used[address.key] = True
        self._dialer.send(address.key, frame)

    def log(self, text: str) -> None:
        self._log(text)

    def hang_up(self, address: LaneAddress) -> None:
        self._close(address.key)

    def close(self) -> None:
        self._dialer.close()

    def _close(self, key: str) -> None:
        self._used.pop(key, None)
        self._dialer.hang_up(key)

    def _sweep(self) -> None:
        for key in [key for key, is_used in self._used.items() if not is_used]:
            self._close(key)
        self._used = dict.fromkeys(self._used, False)
        self._sweep_timer = asyncio.get_running_loop().call_later(SWEEP_S, self._sweep) if self._used else None
