"""A backup's history comes back whole, or is refused."""

import io
import json
from pathlib import Path

import pytest

from mesos_actor.apps.backups.file import BackupWriter, read_backup
from mesos_actor.apps.backups.history import read_history, restore_history
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import ClusterId
from mesos_actor.protocol.messages.history import HistoryRows, TaskHistory, UsageHistory
from mesos_actor.protocol.messages.registry import ClusterRecord
from mesos_actor.raft.backup import encode_backup

PAGES = [
    HistoryRows(tasks=(TaskHistory("r", "a", name="two\nlines"),)),
    HistoryRows(usage=(UsageHistory(1, "ann", "ads", "a"),)),
]


def encode(pages: list[HistoryRows]) -> bytes:
    file = io.BytesIO()
    writer = BackupWriter(file, encode_backup([ClusterRecord(ClusterId("c"), 1, 2)], 4, 3, 9))
    for rows in pages:
        writer.add(rows)
    writer.finish()
    return file.getvalue()


def decode(text: bytes) -> list[HistoryRows]:
    return list(read_backup(io.BytesIO(text))[1])


@pytest.mark.parametrize("count", [0, 1, 2])
def test_a_backup_is_json_and_gives_its_pages_back(count: int) -> None:
    text = encode(PAGES[:count])

    assert json.loads(text)["cluster_id"] == "c"
    assert decode(text) == PAGES[:count]


def test_a_file_that_was_cut_changed_or_reformatted_is_refused() -> None:
    text = encode(PAGES)
    cut = [text[:length] for length in range(len(text))]

    for damaged in (*cut, text.replace(b"ann", b"bob"), json.dumps(json.loads(text)).encode()):
        with pytest.raises(InvalidInput):
            decode(damaged)


def test_a_disk_gives_back_more_rows_than_a_page_holds(tmp_path: Path) -> None:
    usage = tuple(UsageHistory(day, "ann", "ads", "a") for day in range(2_200))
    restore_history(tmp_path / "history.db", [HistoryRows(usage=usage)])
    pages: list[HistoryRows] = []

    read_history(tmp_path / "history.db", pages.append)

    assert tuple(row for page in pages for row in page.usage) == usage
