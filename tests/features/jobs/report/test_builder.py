"""A report says nothing false, whatever its sources lack."""

from collections.abc import Sequence
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.features.jobs.batch.attempts import InstanceRecord
from mesos_actor.features.jobs.batch.records import Records
from mesos_actor.features.jobs.report.builder import MAX_SAMPLES, ReportBuilder, Sources
from mesos_actor.features.jobs.report.failures import MAX_GROUPS, NOT_READ, Sample, last_line, pattern_of
from mesos_actor.features.jobs.report.instances import BatchLog
from mesos_actor.features.jobs.report.origin import Origin
from mesos_actor.features.jobs.report.record import TaskTotals
from mesos_actor.features.jobs.report.sums import Ending, TaskSums
from mesos_actor.features.jobs.specs.fields import parse_indexes
from mesos_actor.features.jobs.specs.jobs import batch_spec

STATES = {"+": "done", "x": "failed", "c": "cancelled", "s": "skipped", "r": "launched"}


def log(number: int, outcome: str, groups: dict[str, str], attempt: int = 0, **keys: Any) -> BatchLog:
    """Each letter of a group is an instance, with a key of STATES, or `.` if it was never launched."""
    tables = [{"name": name, "shell": "true", "instances": len(letters), **keys} for name, letters in groups.items()]
    spec = batch_spec({"name": "sweep", "task": tables})
    records = Records(spec.row(), {})
    for name, letters in groups.items():
        for index, letter in enumerate(letters):
            if letter != ".":
                records.put((name, index), InstanceRecord(STATES[letter], attempt, failures=0))

    job: Any = {"framework_id": f"j{number}", "number": number, "name": "sweep", "labels": {}, "outcome": outcome}
    job["state"] = "removed" if outcome else "active"
    return BatchLog(job, spec, {key: data for key, data in records.take_changes() if data})


def exited(*task_ids: str, job: str = "j1", status: int = 1) -> Ending:
    return Ending(job, "FAILED", "COMMAND_FAILED", f"Command exited with status {status}", task_ids=task_ids)


def builder(logs: Sequence[BatchLog], *endings: Ending, recent: Sequence[Any] = ()) -> ReportBuilder:
    count = sum(len(ending.task_ids) for ending in endings)
    sums = TaskSums(TaskTotals(tasks=count, ended=count, failed=count), endings)
    return ReportBuilder(Sources([one.job for one in logs], logs, sums, recent, Origin(logs[-1].job, logs[-1].spec)))


def test_instances_without_any_row_count_too() -> None:
    report = builder([log(1, "cancelled", {"t": "++xcsr.."})]).build({})

    assert "2 of 8 finished, 1 failed, 1 cancelled, 1 skipped, 1 stopped, 2 not started" in str(report)
    assert [group.indexes for group in report.failures] == ["2", "3", "4", "5", "6-7"]
    assert "The history has 0 of at least 3 ended tasks" in str(report)


def test_the_cause_of_an_earlier_attempt_is_not_taken_for_that_of_the_last() -> None:
    logs = [log(1, "failed", {"t": "x"}), log(2, "failed", {"t": "x"}, attempt=1)]
    earlier = (exited("t.0.1"), exited("t.0", job="j2"))
    last = {"framework_id": "j2", "task_id": "t.0.1", "state": "ERROR", "reason": "", "message": "no such secret"}

    assert builder(logs, *earlier).build({}).failures[0].cause == "the cause is not known"
    with_leader = builder(logs, *earlier, recent=[{**last, "resources": {}, "container_id": ""}])
    assert with_leader.build({}).failures[0].cause == "no such secret"


def test_a_job_has_still_failed_when_a_rerun_of_some_failures_has_finished() -> None:
    logs = [log(1, "failed: t.1", {"t": "+xx"}), log(2, "finished", {"t": "+++"}, indexes=[1])]

    report = builder(logs, exited("t.1", "t.2")).build({})

    assert report.state == "failed"
    assert report.outcome == ""
    assert report.instances == {"finished": 2, "failed": 1}
    assert [group.rerun for group in report.failures] == ["mesos-actor submit --again 2 --indexes 2"]


def test_a_rerun_names_groups_and_doubles_the_limit_that_was_reached() -> None:
    memory = Ending("j1", "FAILED", "CONTAINER_LIMITATION_MEMORY", "", 512 << 20, 0, ("a.1", "a.2", "b.0"))
    time = Ending("j1", "FAILED", "MAX_COMPLETION_TIME_REACHED", "", 1, 45_000, ("b.1",))

    report = builder([log(1, "failed", {"a": "+xx", "b": "xx"})], memory, time).build({})

    options = [group.rerun.partition("--indexes ")[2] for group in report.failures]
    assert options == ["a.1-2,b.0 --mem 1GiB", "b.1 --time-limit 1m30s"]


@pytest.mark.parametrize(("outcome", "other"), [("failed", "x"), ("finished", "+")])
def test_a_group_that_awaited_a_failure_in_vain_is_not_unfinished(outcome: str, other: str) -> None:
    batch = log(1, outcome, {"work": "+", "other": other, "alarm": "."})
    *groups, alarm = batch.spec.task
    spec = replace(batch.spec, task=(*groups, replace(alarm, after=("work:failed",))))

    report = builder([batch._replace(spec=spec)]).build({})

    assert report.instances["not needed"] == 1 and "alarm.0" not in str(report)


def test_a_gang_is_rerun_whole_and_a_live_job_not_at_all() -> None:
    assert builder([log(1, "failed", {"t": "sxs"}, gang=True)]).build({}).failures[0].rerun.endswith(" 0-2")
    assert "--again" not in str(builder([log(1, "", {"t": "xr."})]).build({}))


def test_the_groups_of_a_large_batch_are_few_and_hold_each_failure_once() -> None:
    failed = range(0, 4 * MAX_SAMPLES, 2)
    *common, rare = (f"t.{index}" for index in failed)
    large = builder([log(1, "failed", {"t": "x+" * len(failed)})], exited(*common), exited(rare, status=2))
    wanted = large.wanted_samples()

    report = large.build({task.key: Sample("z" * (1 + place % 40)) for place, task in enumerate(wanted)})

    indexes = [index for group in report.failures for index in parse_indexes(tuple(group.indexes.split(",")), "")]
    assert sorted(indexes) == list(failed) and len(report.failures) <= MAX_GROUPS and len(str(report)) < 10_000
    assert [group.count for group in report.failures if group.remark == NOT_READ] == [len(failed) - MAX_SAMPLES]
    assert [bool(group.last_line) for group in report.failures if group.cause == "exit status 2"] == [True]


@pytest.mark.parametrize(
    ("first", "second", "is_alike"),
    [
        ("loss is -1.5e-3 in epoch 3", "loss is 7 in epoch 12", True),
        ("No such file: 'in/a.csv'", "No such file: 'in/b.csv'", True),
        ("tried to allocate 2.00 GiB at 0x7fab", "tried to allocate 512 MiB at 0x1c", True),
        ("HTTP Error 404", "HTTP Error 503", False),
        ("KeyError: 'lr'", "KeyError: 'width'", False),
    ],
)
def test_lines_are_alike_if_only_their_figures_and_paths_differ(first: str, second: str, is_alike: bool) -> None:
    assert (pattern_of(first) == pattern_of(second)) == is_alike


def test_the_last_line_is_the_last_that_says_something() -> None:
    assert last_line(b"10%\r20%\r\x1b[31mError in f()\x1b[0m\n-----\nExecution halted\n\n") == "Error in f()"


def test_a_task_controls_neither_the_terminal_nor_the_notebook() -> None:
    hostile = builder([log(1, "failed: \x07", {"t": "x"}, each=["\x07<b>"])], exited("t.0"))

    report = hostile.build({task.key: Sample("\x07<b>") for task in hostile.wanted_samples()})

    assert "\x07" not in str(report) and report._repr_html_().count("&lt;b>") == 2


def test_a_task_that_waits_for_its_image_does_not_run_yet() -> None:
    batch = log(1, "", {"t": "rrr"})
    job: Any = batch.job
    job["progress"] = {"wanted": 3, "running": 3, "ready": 0, "done": 0, "failed": 0, "skipped": 0}
    pulling = {"state": "STAGING", "message": "pulling the image ml: 1.0 MiB"}

    assert builder([batch], recent=[pulling, pulling]).build({}).instances == {"running": 1, "waiting": 2}
