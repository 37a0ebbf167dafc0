"""Deduplicates reliable updates, so that a retry is acknowledged but not delivered twice.

Updates arrive at least once, in the order of their numbers (agent_parts/update_streams.py: an id is `<run>:<n>`, and
acknowledgements are cumulative). Memory is bounded: a duplicate that arrives after its run was evicted is delivered
again, which receivers must tolerate after a restart anyway.
"""

from functools import lru_cache

MAX_REMEMBERED = 100_000
"""Limit on remembered runs; the oldest is evicted."""

NONE = -1
"""The update number that stands for "none acknowledged yet"."""


class Deliveries:
    """A duplicate filter for status updates: for each run of a task, the newest update seen and the newest
    acknowledged.
    """

    def __init__(self, limit: int = MAX_REMEMBERED) -> None:
        self._limit = limit
        #: run -> [number seen, number acknowledged]
        self._runs: dict[str, list[int]] = {}

    def __len__(self) -> int:
        return len(self._runs)

    def is_new(self, update_id: str) -> bool:
        """Whether the update is newer than all seen of its run; if so, record it as unacknowledged. An older update may
        still arrive after the receiver has restarted, and is stale."""
        run, number = _parts(update_id)
        known = self._runs.get(run)
        if known is None:
            if len(self._runs) >= self._limit:
                del self._runs[next(iter(self._runs))]
            self._runs[run] = [number, NONE]
            return True
        if number <= known[0]:
            return False
        known[0] = number
        return True

    def follows(self, after_update_id: str) -> bool:
        """Whether an update with this predecessor may be accepted: the id is empty or was seen. Otherwise the
        predecessor was lost, and both are resent in order (agent_parts/update_streams.py)."""
        if not after_update_id:
            return True
        run, number = _parts(after_update_id)
        known = self._runs.get(run)
        return known is not None and number <= known[0]

    def acknowledge(self, update_id: str) -> None:
        """Record that the update was acknowledged. Unknown ids are ignored."""
        run, number = _parts(update_id)
        known = self._runs.get(run)
        if known is not None and known[1] < number <= known[0]:
            known[1] = number

    def is_acknowledged(self, update_id: str) -> bool:
        run, number = _parts(update_id)
        known = self._runs.get(run)
        return known is not None and number <= known[1]


@lru_cache(maxsize=4)  # an update's id is looked up three times in a row
def _parts(update_id: str) -> tuple[str, int]:
    """Split an id into (run, number). An id in another format counts as a separate run."""
    run, _, number = update_id.rpartition(":")
    return (run, int(number)) if number.isdecimal() and len(number) < 19 else (update_id, 0)
