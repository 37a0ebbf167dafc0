"""A job of 0.4 that has ended under 0.5 or 0.6 is in the history, and its rerun keeps the defaults of 0.4."""

import sqlite3
import zlib
from contextlib import closing

import msgspec
import pytest

from mesos_actor.apps.migrations.history import convert_rows, migrate_history
from mesos_actor.features.history.common_words import COMMON_WORDS
from mesos_actor.features.history.job_rows import LENGTH_BYTES
from mesos_actor.features.jobs.hosting.condensed import CondensedLog
from mesos_actor.protocol.messages.history import FrameworkHistory, HistoryRows

GROUP = {"name": "t", "shell": "true"}


def record_of(**marks):
    submission = msgspec.json.encode({"kind": "batch", "spec": {"task": [GROUP]}, **marks})
    deflater = zlib.compressobj(zdict=COMMON_WORDS)
    return deflater.compress(bytes(LENGTH_BYTES) + msgspec.msgpack.encode(CondensedLog(submission))) + deflater.flush()


def group_in(record):
    log = zlib.decompressobj(zdict=COMMON_WORDS).decompress(record)[LENGTH_BYTES:]
    return msgspec.json.decode(msgspec.msgpack.decode(log, type=CondensedLog).submission)["spec"]["task"][0]


@pytest.mark.parametrize(
    ("marks", "named_format", "added"),
    [({}, 0, {"mem": 128, "max_failures": 0}), ({"has_new_defaults": True}, 0, {}), ({}, 1, {})],
    ids=["of 0.4", "of 0.5", "after the migration"],
)
def test_only_a_job_of_0_4_gets_the_former_defaults(tmp_path, marks, named_format, added):
    path = tmp_path / "history.db"
    with closing(sqlite3.connect(path, isolation_level=None)) as database:
        database.execute("CREATE TABLE frameworks (kind, record)")
        database.execute("INSERT INTO frameworks VALUES ('batch', ?)", (record_of(**marks),))
        database.execute(f"PRAGMA user_version = {named_format}")

        migrate_history(path)
        migrate_history(path)

        (record,) = database.execute("SELECT record FROM frameworks").fetchone()
    assert group_in(record) == GROUP | added


def test_a_backups_history_is_converted_and_an_unreadable_record_stays():
    rows = [FrameworkHistory("c-0000", kind="batch", record=record) for record in (record_of(), b"damaged")]

    converted, damaged = convert_rows(HistoryRows(frameworks=tuple(rows))).frameworks

    assert group_in(converted.record) == GROUP | {"mem": 128, "max_failures": 0}
    assert damaged == rows[1]
