"""Tracks connections that have sent no frame yet. ZeroMQ accepts all, and allows ten seconds for authentication.

Each takes a descriptor. They are left open while descriptors suffice, so ten thousand agents can reconnect at once.
When descriptors run short, the oldest are closed: a legitimate peer identifies itself right after connecting. Pure.
"""

from itertools import islice


class Handshakes:
    """The inbound connections that have sent no frame yet, in a process whose descriptor limit is `limit`."""

    def __init__(self, limit: int) -> None:
        self._short = limit - max(16, limit // 8)
        #: descriptor -> the number of its connection, oldest first
        self._silent: dict[int, int] = {}
        self._number = 0
        self._limit = self._current_limit = limit
        """How many silent connections fit, as last seen. Closing them frees low descriptors, which show no shortage."""

    def __len__(self) -> int:
        return len(self._silent)

    def accepted(self, descriptor: int) -> bool:
        """Record a new connection, and return whether some should be closed. The kernel assigns the lowest free
        descriptor, so a high one shows how many the whole process has open."""
        self._silent.pop(descriptor, None)
        if not self._silent:
            self._current_limit = self._limit
        self._number += 1
        self._silent[descriptor] = self._number
        if descriptor >= self._short:
            self._current_limit = max(0, min(self._current_limit, len(self._silent) - 2))
        return len(self._silent) > self._current_limit

    def remove(self, descriptor: int) -> None:
        """Stop tracking a connection that has sent a frame or has closed."""
        self._silent.pop(descriptor, None)

    def clear(self) -> None:
        """Stop tracking all connections."""
        self._silent.clear()

    def numbers(self) -> dict[int, int]:
        """Descriptor -> the number of its connection, oldest first."""
        return dict(self._silent)

    def is_still(self, descriptor: int, number: int) -> bool:
        """Whether the descriptor is still that silent connection's."""
        return self._silent.get(descriptor) == number

    def surplus(self) -> list[tuple[int, int]]:
        """The connections to close now, oldest first, as `(descriptor, number)`."""
        return list(islice(self._silent.items(), max(0, len(self._silent) - self._current_limit)))
