"""Settings of a registry replica."""

from typing import Protocol

import msgspec

from mesos_actor.raft.log import SEGMENT_BYTES
from mesos_actor.raft.pysyncobj_core import Timing


class MasterChoices(Protocol):
    """The part of `MasterSettings` that concerns the replica."""

    @property
    def election_timeout_ms(self) -> int: ...


class NodeSettings(msgspec.Struct, frozen=True, kw_only=True):
    """Timing, log and snapshot settings of a replica."""

    timing: Timing = Timing()
    """Raft's timeouts."""
    compact_entries: int = 20_000
    """A snapshot is taken after this many entries at the latest."""
    keep_entries: int = 5_000
    """Entries kept in the log although a snapshot covers them, for followers that lag slightly."""
    segment_bytes: int = SEGMENT_BYTES
    """The size at which the log begins a new file."""
    compact_bytes: int = 64 << 20
    """A snapshot is also taken after entries of this total size, because the log is held in memory."""
    snapshot_step_bytes: int = 4 << 20
    """A larger snapshot is written in steps of this size."""
    election_timeout_ms: int = 0
    """How long a leader may be silent; 0: as `timing` says."""

    def with_master(self, master: MasterChoices) -> NodeSettings:
        """Return a copy with the values that the master's settings give; a 0 there changes nothing.

        Args:
            master: The master's settings.
        """
        return msgspec.structs.replace(
            self,
            election_timeout_ms=master.election_timeout_ms or self.election_timeout_ms,
        )

    def compaction(self, entries: int, size_bytes: int, state_bytes: int = 0) -> tuple[bool, int]:
        """Return whether a snapshot is due after so many entries of this total size, and how many entries to keep.
        It comes after a quarter of `compact_entries` if it is smaller than they are (Ongaro's dissertation, 5.1.2).

        Args:
            entries: The number of entries since the last snapshot.
            size_bytes: Their total size.
            state_bytes: The size that a snapshot would have.
        """
        if size_bytes >= self.compact_bytes:
            return True, min(self.keep_entries, entries // 4)
        is_cheap = entries >= max(self.compact_entries // 4, self.keep_entries) and size_bytes > state_bytes
        return is_cheap or entries >= self.compact_entries, self.keep_entries
