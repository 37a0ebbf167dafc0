"""The log of steps is a user's file."""

import pytest

from mesos_actor.features.slurm.step_log import StepRecord, TaskExit, parse_log

BEGUN = StepRecord(0, "a", "n1", node_count=1, tasks=2, cpus=2, gpus=0, limit_s=0, started_s=10)


@pytest.mark.parametrize(
    ("status", "code", "ending"),
    [(0, 0, "COMPLETED 0:0"), (3, 3, "FAILED 3:0"), (137, -9, "CANCELLED 0:9"), (137, 137, "FAILED 137:0")],
)
def test_the_end_replaces_the_beginning(status: int, code: int, ending: str) -> None:
    ended = BEGUN.ended(20, status, [TaskExit(0, "n1", code, 5, 1, 100), TaskExit(1, "n1", 0, 7, 1, 300)])
    (record,) = parse_log(BEGUN.encode() + ended.encode())

    assert f"{record.state} {record.exit_code}" == ending
    assert record.user_ms == 12
    assert record.max_rss_bytes == 300
    assert record.max_rss_task == 1
    assert record.average_rss_bytes == 200


@pytest.mark.parametrize(
    "line", [b"[]", b"{}", b'{"name":"\xff"}', BEGUN.encode()[9:], BEGUN._replace(max_rss_bytes=10**400).encode()]
)
def test_other_lines_are_skipped(line: bytes) -> None:
    assert parse_log(BEGUN.encode() + line) == [BEGUN]
