"""Progress tracking and the retry rule for every **fetch**: an image pull, a download, or a workdir's transfer. Pure;
the simulator uses it too.

A fetch may take any time while it advances. After a temporary error it is repeated, until it has got no further for
`fetcher_stall_timeout`. Any other error, such as a missing file or a wrong digest, fails the fetch at once.
"""

from collections.abc import Callable
from typing import NamedTuple

from mesos_actor.protocol.messages.containers import FetchState

READ_TIMEOUT_S = 60.0
"""The read timeout of a fetch's connection. Reaching it is a temporary error."""
SILENT_S = 20.0
"""The time without a new byte after which a fetch is shown as stalled, even without an error."""
_MIB = 1 << 20


class FetchReport(NamedTuple):
    """The state of an image pull or a download, with a progress text for its user."""

    state: FetchState
    text: str


class Progress:
    """The progress tracker of one image pull or download. `activity` is a phrase such as `pulling the image web:3`.

    Each part, such as a layer, may be counted by a thread of its own, while another thread asks for reports.
    """

    def __init__(self, activity: str, stall_timeout_s: float, now_s: Callable[[], float]) -> None:
        self.total_bytes = 0
        """The size of the whole fetch; 0 while it is not known."""
        self._activity = activity
        self._stall_timeout_s = stall_timeout_s
        self._now_s = now_s
        self._parts_bytes: dict[str, int] = {}
        self._furthest_bytes: dict[str, int] = {}
        #: When the latest byte came, and the latest that no earlier attempt had brought. Only the latter renews the
        #: patience, or a server that always breaks off half-way would be asked for ever.
        self._received_s = self._advanced_s = now_s()
        self._error = ""

    def count(self, done_bytes: int, part: str = "") -> bool:
        """Record how much of a part has arrived, and return whether that has grown. A part may begin again."""
        has_grown = done_bytes > self._parts_bytes.get(part, 0)
        if has_grown:
            self._received_s = self._now_s()
            self._error = ""
        if done_bytes > self._furthest_bytes.get(part, 0):
            self._advanced_s = self._now_s()
            self._furthest_bytes[part] = done_bytes
        self._parts_bytes[part] = done_bytes
        return has_grown

    def record_error(self, error: str) -> str:
        """Record a temporary error. Returns the message with which the fetch fails; empty if the fetch goes on."""
        self._error = error
        if self._now_s() - self._advanced_s < self._stall_timeout_s:
            return ""
        return f"{error}; gave up after {self._stall_timeout_s:g} s without progress (fetcher_stall_timeout)"

    def report(self) -> FetchReport:
        """Return the fetch's current state and progress text."""
        done_bytes = sum(self._parts_bytes.copy().values())
        of_total = f" of {self.total_bytes / _MIB:,.1f}" if self.total_bytes else ""
        text = f"{self._activity}: {done_bytes / _MIB:,.1f}{of_total} MiB"

        silent_s = self._now_s() - self._received_s
        is_being_stored = 0 < self.total_bytes <= done_bytes and silent_s < self._stall_timeout_s
        if not self._error and (silent_s < SILENT_S or is_being_stored):
            return FetchReport(FetchState.ADVANCING, text)

        text = f"{text}, no progress for {self._now_s() - self._advanced_s:.0f} s"
        return FetchReport(FetchState.STALLED, f"{text}: {self._error}" if self._error else text)
