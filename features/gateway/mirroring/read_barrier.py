"""A read barrier for a gateway's mirror. Holds HTTP requests until the mirror has all that the leader had acknowledged
when they arrived.

This is Raft's "read index". A Watch that leaves after the request has arrived tells the leader's position, and the
request is served once the mirror has come that far. All requests that wait share these Watches.
"""

from collections import Counter
from collections.abc import Iterator

import msgspec

from mesos_actor.actors.actor import SECOND_US
from mesos_actor.protocol.messages.http import HttpRequest
from mesos_actor.protocol.messages.watching import Changes

MAX_WAIT_US = 5 * SECOND_US
"""The longest time that an HTTP request waits for the mirror to catch up."""
MAX_BYTES_PER_PRINCIPAL = 64 << 20
"""Limit on the total size of one principal's waiting HTTP requests."""
OVERHEAD_BYTES = 16 << 10
"""The size that is charged for each waiting request beside its body, so that their number is bounded too."""


class _Held(msgspec.Struct):
    request: HttpRequest
    deadline_us: int
    is_watch_newer: bool = False
    """Whether the pending Watch left after this request arrived. The answer to an older one may be stale."""
    goal: tuple[int, int] | None = None
    """The term and the position that the mirror must reach, once they are known."""


class ReadBarrier:
    """The queue of HTTP requests that wait until the mirror has caught up with the leader, oldest first."""

    def __init__(self) -> None:
        self._held: dict[int, _Held] = {}
        self._used_bytes: Counter[str] = Counter()

    def __len__(self) -> int:
        return len(self._held)

    def has_space_for(self, request: HttpRequest) -> bool:
        return self._used_bytes[request.principal] + _size_bytes(request) <= MAX_BYTES_PER_PRINCIPAL

    def hold(self, request: HttpRequest, now_us: int) -> None:
        self._held[request.exchange] = _Held(request, now_us + MAX_WAIT_US)
        self._used_bytes[request.principal] += _size_bytes(request)

    def discard(self, exchange: int) -> None:
        """Forget this request, if it waits."""
        held = self._held.pop(exchange, None)
        if held is not None:
            self._used_bytes -= Counter({held.request.principal: _size_bytes(held.request)})

    def release_ready(self, applied: Changes) -> Iterator[HttpRequest]:
        """Yield the requests that can be served, now that the mirror has this answer to the pending Watch."""
        for held in list(self._held.values()):
            if not held.is_watch_newer:
                held.is_watch_newer = True
                continue

            if held.goal is None:
                held.goal = (applied.term, applied.position + applied.remaining)
            if not applied.copied and (applied.term, applied.position) >= held.goal:
                self.discard(held.request.exchange)
                yield held.request

    def release_overdue(self, now_us: int) -> Iterator[HttpRequest]:
        """Yield the requests that have waited for `MAX_WAIT_US`."""
        for held in list(self._held.values()):
            if held.deadline_us <= now_us:
                self.discard(held.request.exchange)
                yield held.request


def _size_bytes(request: HttpRequest) -> int:
    return len(request.body) + OVERHEAD_BYTES
