"""Converts a job's record in the registry to its row in the history, and back.

The column `record` holds what the other columns lack, as one deflated stream: the length of the header, the header, and
the condensed log. A listing inflates only the header.
"""

import zlib

import msgspec
from msgspec.structs import replace

from mesos_actor.features.history.common_words import COMMON_WORDS
from mesos_actor.features.history.usage import MAX_MESSAGE_CHARS, MAX_NAME_CHARS
from mesos_actor.features.jobs.hosting.condensed import CondensedLog, condense_log
from mesos_actor.features.jobs.hosting.log import chunks_of
from mesos_actor.features.jobs.hosting.submission import SUBMISSION
from mesos_actor.features.jobs.summary import AGAIN_LABEL, CRON_LABEL
from mesos_actor.protocol.ids import FrameworkId, Principal, Role
from mesos_actor.protocol.messages.bounds import MAX_ID_CHARS
from mesos_actor.protocol.messages.history import MAX_RECORD_BYTES, FrameworkHistory
from mesos_actor.protocol.messages.jobs import KIND_LABEL, JobKind, StoredJob
from mesos_actor.protocol.messages.registry import FrameworkRecord
from mesos_actor.protocol.messages.values import FrameworkInfo

LENGTH_BYTES = 4
"""The size of the field that holds the header's length."""
FIRST_INDEX = 1 << 40
"""The index of the first chunk of a condensed log. No log in the registry gets that far, so a reader notices when a job
has moved.
"""


class _Header(msgspec.Struct, array_like=True):
    info: FrameworkInfo
    outcome: str
    kind: JobKind | None


def to_row(record: FrameworkRecord) -> FrameworkHistory:
    """Return the row of a job's admission, or of its end."""
    info = record.info
    row = FrameworkHistory(
        record.framework_id,
        name=info.name[:MAX_NAME_CHARS],
        kind=info.labels.get(KIND_LABEL, "")[:MAX_NAME_CHARS],
        principal=info.principal,
        role=" ".join(info.roles)[:MAX_ID_CHARS],
        cron_id=info.labels.get(CRON_LABEL, "")[:MAX_NAME_CHARS],
        rerun_of=info.labels.get(AGAIN_LABEL, "")[:MAX_NAME_CHARS],
    )
    if not record.removed:
        return replace(row, submitted_us=record.since_us)
    return replace(row, outcome=record.outcome[:MAX_MESSAGE_CHARS], ended_us=record.since_us, record=_pack(record))


def _pack(record: FrameworkRecord) -> bytes:
    job = record.job
    header = msgspec.msgpack.encode(_Header(record.info, record.outcome, job.kind if job else None))
    log = condense_log(job) if job else CondensedLog()
    for kept in (log, log._replace(submission=b""), CondensedLog()):
        deflater = zlib.compressobj(zdict=COMMON_WORDS)
        packed = deflater.compress(len(header).to_bytes(LENGTH_BYTES) + header + msgspec.msgpack.encode(kept))
        packed += deflater.flush()
        if len(packed) <= MAX_RECORD_BYTES:
            return packed
    return b""


def to_record(row: FrameworkHistory, *, with_log: bool) -> FrameworkRecord:
    """Return the record of an ended job. A job that was too large to pack has neither labels nor a log."""
    labels = {KIND_LABEL: row.kind} if row.kind else {}
    roles = tuple(map(Role, row.role.split()))
    info = FrameworkInfo(row.name, roles=roles, labels=labels, principal=Principal(row.principal))
    record = FrameworkRecord(
        FrameworkId(row.framework_id), info, removed=True, since_us=row.ended_us, outcome=row.outcome
    )
    if not row.record:
        return record

    inflater = zlib.decompressobj(zdict=COMMON_WORDS)
    header_bytes = int.from_bytes(inflater.decompress(row.record, LENGTH_BYTES))
    header = msgspec.msgpack.decode(inflater.decompress(inflater.unconsumed_tail, header_bytes), type=_Header)
    record = replace(record, info=header.info, outcome=header.outcome)
    if header.kind is None:
        return record

    log = CondensedLog()
    if with_log:
        log = msgspec.msgpack.decode(inflater.decompress(inflater.unconsumed_tail), type=CondensedLog)
    return replace(record, job=_job_with(header.kind, log))


def _job_with(kind: JobKind, log: CondensedLog) -> StoredJob:
    submitted = chunks_of({SUBMISSION: log.submission})
    chunks = (*submitted, *chunks_of(log.records))
    return StoredJob(
        kind, digest="", submitted_chunks=len(submitted), chunks=chunks, next_index=FIRST_INDEX + len(chunks)
    )
