"""An agent's records of its checkpoint directories. checkpoints.py decides what happens to them."""

from collections.abc import Mapping

from mesos_actor.actors.actor import Context
from mesos_actor.protocol.messages.base import Record
from mesos_actor.protocol.messages.checkpoints import LIVE, CheckpointRecord, HeldPart

PREFIX = "checkpoint/"
"""The prefix of the keys of the agent's checkpoint records."""


class PartStore:
    """The parts and the scratch directories on one agent's disk, by key. Each change is persisted."""

    def __init__(self) -> None:
        self.records: dict[str, CheckpointRecord] = {}
        #: key -> when its parts have last changed, until the leader knows of that
        self.changed: dict[str, int] = {}
        #: The keys whose records have scratch.
        self.untidy: dict[str, None] = {}

    def load(self, records: Mapping[str, Record]) -> None:
        self.records = {record.key: record for record in records.values() if isinstance(record, CheckpointRecord)}
        self.untidy = {key: None for key, record in self.records.items() if record.scratch}

    def parts(self) -> list[HeldPart]:
        return [part for record in self.records.values() for part in record.parts]

    def record_of(self, key: str) -> CheckpointRecord:
        return self.records.get(key) or CheckpointRecord(key)

    def live_part(self, key: str) -> HeldPart | None:
        return next((part for part in self.record_of(key).parts if part.version == LIVE), None)

    def holds(self, part: HeldPart) -> bool:
        """Whether the part's directory still has the files of that attempt."""
        return any((own.version, own.number) == (part.version, part.number) for own in self.record_of(part.key).parts)

    def save(self, ctx: Context, record: CheckpointRecord) -> None:
        if record.parts != self.record_of(record.key).parts:
            self.changed[record.key] = ctx.now_us
        if record.scratch:
            self.untidy[record.key] = None
        else:
            self.untidy.pop(record.key, None)

        if record.parts or record.scratch:
            self.records[record.key] = record
            ctx.persist(PREFIX + record.key, record)
        elif self.records.pop(record.key, None) is not None:
            ctx.persist(PREFIX + record.key, None)

    def add_scratch(self, ctx: Context, key: str, version: str) -> None:
        """Give up the part in that directory, if there is one."""
        record = self.record_of(key)
        parts = tuple(part for part in record.parts if part.version != version)
        self.save(ctx, CheckpointRecord(key, parts, tuple(dict.fromkeys((*record.scratch, version)))))

    def put_part(self, ctx: Context, part: HeldPart) -> None:
        record = self.record_of(part.key)
        others = (other for other in record.parts if other.version != part.version)
        scratch = tuple(version for version in record.scratch if version != part.version)
        self.save(ctx, CheckpointRecord(part.key, (*others, part), scratch))
