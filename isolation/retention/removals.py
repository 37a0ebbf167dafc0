"""Remembers when and why sandboxes were removed, so that their owners can be told."""

import enum

from mesos_actor.isolation.retention.tombstones import TombstoneFiles
from mesos_actor.protocol.ids import ContainerId
from mesos_actor.protocol.messages.containers import Removal

MAX_UNSAVED = 100_000
"""Limit on the removals that wait for space on the disk. Readers of further ones are told no time and no cause."""
_FILES = TombstoneFiles("removed-sandboxes", "<IB11x")  # 32 bytes with the key, so no record straddles two blocks


class Cause(enum.IntEnum):
    """Why a sandbox is removed. The numbers are stored."""

    AGE = 0
    FULL_DISK = 1
    REQUEST = 2


class Removals:
    """The record of when and why sandboxes were removed. One thread may change it, while any thread reads. Sandboxes
    are named by their paths.
    """

    def __init__(self) -> None:
        self._unsaved: dict[str, tuple[int, Cause]] = {}

    def add(self, sandbox: str, now_s: float, cause: Cause) -> None:
        """Note a removal in memory, since a full disk may have no space for the note yet."""
        if len(self._unsaved) < MAX_UNSAVED:
            self._unsaved[sandbox] = (int(now_s), cause)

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
        removed_s, cause = self._unsaved.get(sandbox) or _FILES.find(sandbox) or (0, Cause.AGE)
        return Removal(container_id, removed_s, is_for_room=cause == Cause.FULL_DISK, is_deleted=cause == Cause.REQUEST)
