"""TCP probes that distinguish a busy master from a lost one. The kernel of a master's host accepts a connection however
long a handler or a sync takes.

A probe can only lengthen a timeout. So where probes fail, as behind a relay, the ordinary timeouts hold.
"""

import math
from collections.abc import Callable
from functools import partial

from mesos_actor.protocol.ports import Outlet

PROBE_US = 100_000
"""How long a probed host has to accept the connection. Each election after a timeout is later by this."""
VALID_US = 500_000
"""How long the result of a probe stays valid."""

type Connect = Callable[[str], Callable[[], bool]]
"""Begins to connect to a master's `host:port`, without blocking. Returns a function that closes the connection, and
says whether it was accepted. Only the two kernels take part in between, so a stall of our process changes nothing."""


class HostProbes:
    """The TCP probes of other masters' hosts and their recent results, at most one for each master."""

    def __init__(self, connect: Connect, outlet: Outlet) -> None:
        self._connect = connect
        self._outlet = outlet
        #: master -> (whether it may be up, until when that counts)
        self._results: dict[str, tuple[bool, float]] = {}

    def may_be_up(self, name: str) -> bool:
        """Return False if a probe of this master has just failed. Starts a probe if none is recent."""
        _, until_us = self._results.get(name, (False, -math.inf))
        if self._outlet.now_us() > until_us:
            self._results[name] = (True, math.inf)
            self._outlet.call_later(PROBE_US, partial(self._finish, name, self._connect(name)))
        return self._results[name][0]

    def _finish(self, name: str, was_accepted: Callable[[], bool]) -> None:
        self._results[name] = (was_accepted(), self._outlet.now_us() + VALID_US)
