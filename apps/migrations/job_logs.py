"""Converts the logs of the jobs in the registry, transaction by transaction.

A record's conversion depends on nothing but that record, so all masters get the same result.
"""

from collections.abc import Iterator

import msgspec
from msgspec.structs import replace

from mesos_actor.apps.migrations.actor_modules import ActorModules
from mesos_actor.apps.migrations.former_defaults import (
    KINDS_WITH_DEFAULTS,
    convert_applied_cron,
    convert_submission,
    is_unconverted,
)
from mesos_actor.apps.migrations.identities import missing_identities
from mesos_actor.features.jobs.hosting.log import BEGINS, JobLog, chunks_of
from mesos_actor.features.jobs.hosting.submission import SUBMISSION
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.jobs import StoredJob
from mesos_actor.protocol.messages.registry import AnyClusterRecord, FrameworkRecord
from mesos_actor.protocol.validation.workdirs import WorkdirName

type Chunks = tuple[bytes, ...]
_MALFORMED = (InvalidInput, msgspec.DecodeError, ValueError, RecursionError)
"""A user has written a job's log. What is malformed stays as it is, and its scheduler reports that."""
_TRANSACTION = msgspec.msgpack.Decoder(dict[str, bytes | None])


class JobConverter:
    """Converts registry records. A log's entries lead to the same job again and again, so it remembers its work."""

    def __init__(self) -> None:
        #: job -> each transaction of its log, when it was last converted -> the result
        self._converted: dict[FrameworkId, dict[Chunks, Chunks]] = {}
        self._modules: dict[FrameworkId, ActorModules] = {}
        self._with_former_defaults: set[FrameworkId] = set()

    @property
    def archives(self) -> dict[WorkdirName, bytes]:
        """The workdirs that the converted records name, and that must be stored before them."""
        return {name: data for modules in self._modules.values() for name, data in modules.archives.items()}

    def convert(self, record: AnyClusterRecord) -> AnyClusterRecord:
        """Return the record in today's format."""
        if not isinstance(record, FrameworkRecord) or record.job is None or not record.job.is_complete:
            return record
        job = record.job
        if not job.chunks:
            return record

        before = self._converted.get(record.framework_id, {})
        now = self._converted[record.framework_id] = {}
        transactions = []
        for chunks in _split(job):
            now[chunks] = before.get(chunks) or self._convert_transaction(record, job, chunks)
            transactions.append(now[chunks])

        converted = tuple(chunk for chunks in transactions for chunk in chunks)
        if job.kind == "service" and not record.removed:
            converted += _identity_chunks(converted)
        if converted == job.chunks:
            return record

        next_index = job.next_index + len(converted) - len(job.chunks)
        job = replace(job, chunks=converted, submitted_chunks=len(transactions[0]), next_index=next_index)
        return replace(record, job=job)

    def _convert_transaction(self, record: FrameworkRecord, job: StoredJob, chunks: Chunks) -> Chunks:
        changes: dict[str, bytes | None] = {}
        try:
            transaction = _TRANSACTION.decode(b"".join(chunk[1:] for chunk in chunks))
            submission = transaction.get(SUBMISSION)
            if submission and job.kind in KINDS_WITH_DEFAULTS and is_unconverted(submission):
                self._with_former_defaults.add(record.framework_id)
                changes[SUBMISSION] = convert_submission(submission)

            if job.kind == "cron" and record.framework_id in self._with_former_defaults:
                changes |= convert_applied_cron(transaction)
            elif job.kind == "actors":
                changes |= self._modules.setdefault(record.framework_id, ActorModules(record.info)).convert(transaction)
        except _MALFORMED:
            return chunks

        return chunks if changes.items() <= transaction.items() else chunks_of(transaction | changes)


def _split(job: StoredJob) -> Iterator[Chunks]:
    """Yield the chunks of the submission, and then those of each further transaction, whether or not that is whole."""
    yield job.chunks[: job.submitted_chunks]

    pending: list[bytes] = []
    for chunk in job.chunks[job.submitted_chunks :]:
        flags = int.from_bytes(chunk[:1])
        if pending and flags & BEGINS:
            yield tuple(pending)
            pending.clear()
        pending.append(chunk)
    if pending:
        yield tuple(pending)


def _identity_chunks(chunks: Chunks) -> Chunks:
    """Return a transaction with the identities that a service lacks; nothing if it lacks none."""
    log = JobLog()
    try:
        log.replay(chunks)
        added = missing_identities(log.state)
    except _MALFORMED:
        return ()
    return chunks_of(added) if added else ()
