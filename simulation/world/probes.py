"""Simulated probes for the real port `checks`."""

from __future__ import annotations

from collections.abc import Callable

from ...isolation.checks.port import Probe
from ...protocol.messages.check_values import HTTP, HTTPS
from ...protocol.messages.checks import StartCheck

Probes = Callable[[StartCheck], bool | None]
"""Decides whether a probe passes now. None: the task does not answer."""


def passes_by_default(order: StartCheck) -> bool:
    """Return True, except for the command `false` and the path `/false`."""
    return "false" not in order.check.argv and order.check.path != "/false"


class FakeProber:
    """Asks `probes` for each result."""

    def __init__(self, order: StartCheck, probes: Probes) -> None:
        self._order = order
        self._probes = probes

    def probe(self) -> Probe:
        while (passes := self._probes(self._order)) is None:
            yield True
        good, bad = (200, 503) if self._order.check.kind in (HTTP, HTTPS) else (0, 1)
        code = good if passes else bad
        return code, f"status {code}"

    def close(self) -> None:
        """Do nothing: there are no resources."""
