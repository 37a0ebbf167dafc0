"""Remembers when and why sandboxes were removed, so that their owners can be told."""

from __future__ import annotations

from mesos_actor.isolation.retention.tombstones import TombstoneFiles
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import Removal

MAX_UNSAVED = 100_000
"""Limit on the removals that wait for space on the disk. Readers of further ones are told no time and no cause."""
_FILES = TombstoneFiles("removed-sandboxes", "<IB11x")  # 32 bytes with the key, so no record straddles two blocks


class Removals:
    """The record of when and why sandboxes were removed. One thread may change it, while any thread reads. Sandboxes
    are named by their paths.
    """

    def __init__(self) -> None:
        self._unsaved: dict[str, tuple[int, bool]] = {}

    def add(self, sandbox: str, now_s: float, is_for_room: bool) -> None:
        """Note a removal in memory, since a full disk may have no space for the note yet."""
        if len(self._unsaved) < MAX_UNSAVED:
            self._unsaved[sandbox] = (int(now_s), is_for_room)

    def save(self) -> None:
        """Write the notes. Raises OSError, and keeps the rest for the next call."""
        while self._unsaved:
            sandbox = next(reversed(self._unsaved))
            _FILES.write(sandbox, self._unsaved[sandbox])
            del self._unsaved[sandbox]

    def has_begun(self, sandbox: str) -> bool:
        """Whether a removal was noted. What a crash has left of that sandbox must not be listed as if it were whole."""
        return sandbox in self._unsaved or _FILES.find(sandbox) is not None

    def find(self, sandbox: str, container_id: ContainerId) -> Removal:
        """Return what is known about a sandbox that does not exist."""
        removed_s, is_for_room = self._unsaved.get(sandbox) or _FILES.find(sandbox) or (0, False)
        return Removal(container_id, removed_s, bool(is_for_room))
