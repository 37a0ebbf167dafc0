"""Tracks the registry space used by each principal's frameworks, so that one client cannot fill the registry.

Accounts are derived from the records, so they are equal on every replica. Records of removed frameworks stay for a
while. When space is needed they are evicted first, oldest removal first, from the principal that has the most. A record
that the history has yet to take is *unarchived*, and is never evicted.
"""

from bisect import bisect_left, insort

import msgspec
from msgspec import Struct

from mesos_actor.protocol.ids import FrameworkId, Principal
from mesos_actor.protocol.messages.jobs import is_batch
from mesos_actor.protocol.messages.registry import FrameworkRecord

ENCODER = msgspec.msgpack.Encoder()
"""The msgpack encoder with which the sizes of records are measured."""
CHUNK_OVERHEAD_BYTES = 16
"""An upper bound on the bytes that encoding adds to a chunk of a job's log."""


def size_of(record: msgspec.Struct | None) -> int:
    """The size of a record in a snapshot, in bytes; 0 for None."""
    if isinstance(record, FrameworkRecord) and record.job is not None:  # encoding would copy the log at each write
        chunks = record.job.chunks
        rest = msgspec.structs.replace(record.job, chunks=())
        head_bytes = len(ENCODER.encode(msgspec.structs.replace(record, job=rest)))
        return head_bytes + sum(map(len, chunks)) + CHUNK_OVERHEAD_BYTES * len(chunks)
    return 0 if record is None else len(ENCODER.encode(record))


class RegistryUsage(Struct, eq=False):
    """The registry usage of one principal."""

    live: int = 0
    """Frameworks that are subscribed or may resubscribe."""
    batches: int = 0
    """The number of live frameworks that are batches."""
    live_bytes: int = 0
    removed: list[tuple[int, FrameworkId]] = []
    """The removed frameworks as (removal time, framework), oldest first."""
    removed_bytes: int = 0
    unarchived_bytes: int = 0

    @property
    def size_bytes(self) -> int:
        return self.live_bytes + self.removed_bytes + self.unarchived_bytes


class Accounts:
    """The registry space that each principal's frameworks use. Call `add` and `remove` for every change to a framework
    record.
    """

    def __init__(self) -> None:
        self.of: dict[Principal, RegistryUsage] = {}
        self.batches = 0
        self.live_bytes = 0
        self.removed_bytes = 0
        self.unarchived = 0
        self.unarchived_bytes = 0

    @property
    def size_bytes(self) -> int:
        """The total size of all framework records."""
        return self.live_bytes + self.removed_bytes + self.unarchived_bytes

    def add(self, record: FrameworkRecord) -> int:
        """Charge a record to its principal, and return its size."""
        size = size_of(record)
        account = self.of.get(record.info.principal)
        if account is None:
            account = self.of[record.info.principal] = RegistryUsage()
        if record.awaits_history:
            account.unarchived_bytes += size
            self.unarchived += 1
            self.unarchived_bytes += size
        elif record.removed:
            insort(account.removed, (record.since_us, record.framework_id))
            account.removed_bytes += size
            self.removed_bytes += size
        else:
            account.live += 1
            account.batches += is_batch(record.job)
            self.batches += is_batch(record.job)
            account.live_bytes += size
            self.live_bytes += size
        return size

    def remove(self, record: FrameworkRecord) -> int:
        """Remove a record from its principal's account, and return its size."""
        size = size_of(record)
        account = self.of[record.info.principal]
        if record.awaits_history:
            account.unarchived_bytes -= size
            self.unarchived -= 1
            self.unarchived_bytes -= size
        elif record.removed:
            del account.removed[bisect_left(account.removed, (record.since_us, record.framework_id))]
            account.removed_bytes -= size
            self.removed_bytes -= size
        else:
            account.live -= 1
            account.batches -= is_batch(record.job)
            self.batches -= is_batch(record.job)
            account.live_bytes -= size
            self.live_bytes -= size
        if not account.size_bytes:
            del self.of[record.info.principal]
        return size

    def next_evicted(self, *, by_bytes: bool) -> FrameworkId | None:
        """The removed framework to evict next, to reduce their size (`by_bytes`) or number; None if there is none."""
        having = [(principal, account) for principal, account in self.of.items() if account.removed]
        if not having:
            return None
        _, most = max(having, key=lambda item: (item[1].removed_bytes if by_bytes else len(item[1].removed), item[0]))
        return most.removed[0][1]
