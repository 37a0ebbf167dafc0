"""The judge finds broken promises in a ledger of real tasks."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from mesos_actor.simulation.judge.files import read_file
from mesos_actor.simulation.judge.record import Host, JobTrace, Record, Trouble, TroubleKind, Version
from mesos_actor.simulation.judge.verdict import judge
from tests.rig.ledger import HistoryRow, add_launches, add_lost_launches, add_pulls, read_ledger

FIRST = "1 c1 start a1 job t.0 0"
SECOND = ["30 c2 start a1 job t.0 0", "39 c2 end 0"]


def one_batch(ended_s: float = 40, **keys: object) -> Record:
    version = Version(sent_s=0, done_s=0, file=read_file({"name": "b", "task": [{"name": "t", **keys}]}))
    job = JobTrace(ids=["job"], user="ada", versions=[version], ended_s=ended_s, outcome="finished")
    return Record(end_s=200, hosts=[Host(name="a1", amounts={"cpus": 1_000, "mem": 128_000})], jobs=[job])


def broken_promises(lines: list[str], record: Record) -> list[str]:
    record.processes = read_ledger(lines, record)
    return [breach.promise for breach in judge(record)]


@pytest.mark.parametrize(
    ("lines", "promises"),
    [
        ([FIRST, "9 c1 end 0"], []),
        ([FIRST, "9 c1 end 0", *SECOND], ["success-counts-once"]),
        ([FIRST, "9 c1 end 1"], ["outcomes-are-true"]),
        ([FIRST, "9 c1 signal", "9 c1 end -15", *SECOND], ["kills-have-causes"]),
        ([FIRST, "9 c1 alive", *SECOND], ["kills-have-causes"]),
    ],
)
def test_the_judge_reads_the_witnesses_lines(lines: list[str], promises: list[str]) -> None:
    assert broken_promises(lines, one_batch()) == promises


def test_a_task_must_not_wait_beside_free_capacity() -> None:
    assert broken_promises(["150 c1 start a1 job t.0 0", "159 c1 end 0"], one_batch(160)) == ["work-starts"]


@pytest.mark.parametrize(
    ("container", "launched_s", "promises"),
    [({"image": "large"}, 1, []), ({"image": "large"}, 140, ["work-starts"]), (None, 1, ["work-starts"])],
)
def test_only_the_pull_of_an_image_explains_a_late_start(
    container: object, launched_s: int, promises: list[str]
) -> None:
    record = one_batch(160, container=container)
    times_us = {"launched_us": launched_s * 10**6, "started_us": 150 * 10**6, "ended_us": 159 * 10**6}
    add_pulls(record, [HistoryRow("job", "t.0", "a1", cpus_milli=1_000, message="", **times_us)], {})

    assert broken_promises(["150 c1 start a1 job t.0 0", "159 c1 end 0"], record) == promises


@pytest.mark.parametrize(
    ("next_id", "other_back_s", "is_broken"), [("t.0.2", 70, False), ("t.0.1", 70, True), ("t.0.2", 59, True)]
)
def test_a_kill_at_a_return_needs_a_launch_that_another_host_has_lost(
    next_id: str, other_back_s: float, is_broken: bool
) -> None:
    record = one_batch(80)
    record.hosts.append(Host(name="a2", amounts=record.hosts[0].amounts))
    record.troubles += [Trouble(TroubleKind.AWAY, "a1", 2, 60), Trouble(TroubleKind.AWAY, "a2", 58, other_back_s)]
    lines = [FIRST, "61 c1 signal", "61 c1 end -15", f"70 c2 start a1 job {next_id} 0", "79 c2 end 0"]
    record.processes = read_ledger(lines, record)
    add_lost_launches(record)

    assert ("kills-have-causes" in [breach.promise for breach in judge(record)]) is is_broken


def test_a_power_cut_explains_a_silent_witness() -> None:
    record = one_batch()
    record.troubles.append(Trouble(TroubleKind.AWAY, "a1", 9.5, 20, is_power_cut=True))

    assert broken_promises([FIRST, "9 c1 alive", *SECOND], record) == []


@pytest.mark.parametrize(("back_s", "is_broken"), [(19.9, True), (20.1, False)])
def test_a_success_is_not_repeated_once_its_agent_has_had_time_to_dial(back_s: float, is_broken: bool) -> None:
    record = one_batch()
    record.troubles.append(Trouble(TroubleKind.AWAY, "a1", 2, back_s))
    record.outage_window_s = 0

    assert broken_promises([FIRST, "9 c1 end 0", *SECOND], record) == ["success-counts-once"] * is_broken


@pytest.mark.parametrize(("accepted_s", "promises"), [(27, []), (29, ["kills-have-causes"])])
def test_a_returned_task_is_killed_only_after_its_replacements_launch(accepted_s: int, promises: list[str]) -> None:
    record = one_batch()
    record.troubles.append(Trouble(TroubleKind.AWAY, "a1", 2, 27))
    record.outage_window_s = 0
    lines = [FIRST, "28 c1 signal", "28 c1 end -15", "30 c2 start a1 job t.0.1 0", "39 c2 end 0"]
    record.processes = read_ledger(lines, record)

    add_launches(record, [HistoryRow("job", "t.0.1", "a1", 0, 0, 0, 1_000, accepted_us=accepted_s * 10**6)])

    assert [breach.promise for breach in judge(record)] == promises


def test_a_witness_records_a_signal_and_passes_it_on(tmp_path: Path) -> None:
    ledger = tmp_path / "ledger"
    env = {"MESOS_CONTAINER_ID": "c", "MESOS_FRAMEWORK_ID": "job", "MESOS_TASK_ID": "t.0", "MESOS_ACTOR_INDEX": "0"}
    witness = (sys.executable, Path(__file__).with_name("programs") / "witness.py", ledger)

    ended = subprocess.run([*witness, "sh", "-c", "kill $PPID; exec sleep 99"], env=os.environ | env, check=False)

    (process,) = read_ledger(ledger.read_text().splitlines(), one_batch())
    assert ended.returncode == 143 and process.start_s <= process.signalled_s <= process.end_s
