"""The rule of the registry's command RewriteRecords, which only migrations write."""

import contextlib

from msgspec.structs import replace

from mesos_actor.protocol.messages.registry import (
    AnyClusterRecord,
    ClusterRecord,
    FrameworkRecord,
    RewriteRecords,
    read_key,
)
from mesos_actor.raft.rules.registry_records import Applied, RegistryState


def rewrite_records(state: RegistryState, _cluster: ClusterRecord, command: RewriteRecords) -> Applied:
    """Set and delete the records. No limit applies, because the command repeats what the registry has once done."""
    for key in command.removed:
        with contextlib.suppress(KeyError):  # no record has such a key
            if record := state.known(*read_key(key)):
                state.drop(record)

    records = tuple(_with_kept_chunks(state, record, command) for record in command.records)
    for record in records:
        state.put(record)
    return Applied(records, command.removed)


def _with_kept_chunks(state: RegistryState, record: AnyClusterRecord, command: RewriteRecords) -> AnyClusterRecord:
    if not isinstance(record, FrameworkRecord) or record.job is None:
        return record

    present = state.frameworks.get(record.framework_id)
    if present is None or present.job is None:
        return record
    kept = present.job.chunks[: command.kept_chunks.get(record.framework_id, 0)]
    return replace(record, job=replace(record.job, chunks=(*kept, *record.job.chunks)))
