"""Converts the ended jobs in the history, so that a rerun of a job of 0.4 gets that release's defaults.

The history's tables need no migration, because its store adds the columns that a file lacks.
"""

import sqlite3
import zlib
from contextlib import closing
from pathlib import Path

import msgspec
from msgspec.structs import replace

from mesos_actor.apps.migrations.former_defaults import KINDS_WITH_DEFAULTS, convert_submission
from mesos_actor.features.history.common_words import COMMON_WORDS
from mesos_actor.features.history.job_rows import LENGTH_BYTES
from mesos_actor.features.jobs.hosting.condensed import CondensedLog
from mesos_actor.protocol.messages.history import MAX_RECORD_BYTES, HistoryRows


def migrate_history(path: Path) -> None:
    """Convert the history's file in one transaction. Raises sqlite3.Error."""
    with closing(sqlite3.connect(path)) as database, database:
        columns = {row[1] for row in database.execute("PRAGMA table_info(frameworks)")}
        (named_format,) = database.execute("PRAGMA user_version").fetchone()
        # 0.4 itself kept no definitions. A file that names its format has been migrated, and may have newer jobs.
        if "record" in columns and not named_format:
            database.create_function("converted", 1, _convert_record, deterministic=True)
            database.execute(
                "UPDATE frameworks SET record = converted(record) WHERE kind IN (?, ?) AND record != converted(record)",
                KINDS_WITH_DEFAULTS,
            )


def convert_rows(rows: HistoryRows) -> HistoryRows:
    """Convert a page of a backup's history."""
    jobs = (
        replace(row, record=_convert_record(row.record)) if row.kind in KINDS_WITH_DEFAULTS else row
        for row in rows.frameworks
    )
    return replace(rows, frameworks=tuple(jobs))


def _convert_record(packed: bytes) -> bytes:
    """See features/history/job_rows.py for the layout. A record without a readable submission stays as it is."""
    try:
        inflated = zlib.decompressobj(zdict=COMMON_WORDS).decompress(packed)
        log_offset = LENGTH_BYTES + int.from_bytes(inflated[:LENGTH_BYTES])
        log = msgspec.msgpack.decode(inflated[log_offset:], type=CondensedLog)
        submission = convert_submission(log.submission)
    except zlib.error, msgspec.DecodeError, RecursionError:
        return packed
    if submission == log.submission:
        return packed

    deflater = zlib.compressobj(zdict=COMMON_WORDS)
    converted = deflater.compress(inflated[:log_offset] + msgspec.msgpack.encode(log._replace(submission=submission)))
    converted += deflater.flush()
    return converted if len(converted) <= MAX_RECORD_BYTES else packed
