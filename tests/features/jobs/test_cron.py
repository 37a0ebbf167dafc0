"""Cron jobs in a simulated cluster, their specs, and their schedules around changes of the clocks."""

from datetime import datetime
from typing import Any

import pytest

from mesos_actor.features.jobs.cron import Cron
from mesos_actor.features.jobs.hosting.runner import make_scheduler
from mesos_actor.features.jobs.hosting.submission import Submission
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.specs.cron import cron_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, id_number
from mesos_actor.protocol.messages.scheduler import Teardown
from mesos_actor.testing import InvariantViolation
from tests.features.jobs.cron_cluster import outage, outcomes, spec, started
from tests.features.jobs.job_cluster import instruct, rows


@pytest.mark.slow
@pytest.mark.parametrize(
    ("overlap", "expected"),
    [
        ("skip", ["finished", "finished", ""]),
        ("queue", ["finished", "finished", ""]),
        ("allow", ["finished", "finished", ""]),
        ("replace", ["cancelled: replaced by run 2", "cancelled: replaced by run 3", ""]),
    ],
)
def test_overlap_policy(overlap: str, expected: list[str]) -> None:
    sim, job = started(70, overlap=overlap)
    sim.run(180)

    assert outcomes(sim, job) == expected
    assert {one.info.principal for one in sim.leader.cluster.frameworks.values()} == {"ann"}


@pytest.mark.slow
@pytest.mark.parametrize(
    "fields",
    [{"history": 1}, {"task": [{"name": "t", "command": ["true"], "cpus": 999}]}],
    ids=["hangs", "waits"],
)
def test_status_names_the_run_that_keeps_later_runs_from_starting(fields: dict[str, Any]) -> None:
    sim, job = started(99_999, schedule="*/20 * * * *", **fields)

    def skip_problems() -> list[Any]:
        return [row for row in rows(sim, "problems") if row["kind"] == "cron-runs-skipped"]

    sim.run(-sim.world.now_us / 1e6 % 1_200 + 3_660)
    assert outcomes(sim, job)[-1] == "skipped: run 1 was still active"
    assert skip_problems() == []

    sim.run(1_200)
    run_id = FrameworkId(instruct(sim, job)["runs"][0]["framework_id"])
    (problem,) = skip_problems()
    assert problem["title"] == "A run of c holds the later runs back"
    assert problem["text"].startswith("Run 1 of ")
    assert problem["command"] == f"mesos-actor cancel {id_number(run_id)}"

    sim.clients.ask(lambda operation_id: Teardown(run_id, operation_id))
    sim.run(20)
    assert skip_problems() == []


@pytest.mark.parametrize(("deadline", "expected"), [("1h", ["missed", "finished"]), ("10s", ["missed"])])
def test_after_an_outage_only_the_latest_time_runs_within_its_deadline(deadline: str, expected: list[str]) -> None:
    sim, job = started(starting_deadline=deadline)
    outage(sim, 180)
    runs = instruct(sim, job)["runs"]

    assert [run["outcome"].partition(":")[0] for run in runs] == expected
    latest_s = sim.world.now_us // 60_000_000 * 60
    assert runs[0]["outcome"].endswith(CronSchedule("@daily", "UTC").text(latest_s))


def test_a_run_has_one_batch_if_the_answer_to_its_submission_is_lost() -> None:
    sim, job = started()
    sim.until(lambda: len(sim.leader.cluster.frameworks) == 2)
    outage(sim, 1)

    assert outcomes(sim, job) == ["finished"]
    assert len(sim.leader.cluster.frameworks) == 1
    assert len(sim.leader.cluster.removed) == 1
    sim.check()


def test_planted_bug_a_restart_forgets_the_handled_time(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, _ = started()
    sim.run(40)
    on_start = Cron.on_start

    def forgetful(cron: Cron) -> None:
        on_start(cron)
        cron.cursor.handled_s -= 60

    monkeypatch.setattr(Cron, "on_start", forgetful)
    with pytest.raises(InvariantViolation, match="second batch"):
        outage(sim, 1)


def test_suspension_changed_spec_and_bounded_history_survive_a_restart() -> None:
    sim, job = started()
    instruct(sim, job, "suspend")
    instruct(sim, job, "apply", spec=spec(history=2))
    instruct(sim, job, "trigger")
    outage(sim, 100)
    instruct(sim, job, "resume")
    assert outcomes(sim, job) == ["finished"]
    sim.run(120)

    assert [run["run"] for run in instruct(sim, job)["runs"]] == [2, 3]


@pytest.mark.parametrize(
    ("expression", "after", "expected"),
    [
        ("30 2 * * *", "2026-03-29T00:00:00+01:00", "2026-03-29T03:00:00+02:00"),
        ("30 2 * * *", "2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"),
        ("30 2 * * *", "2026-10-25T02:10:00+01:00", "2026-10-26T02:30:00+01:00"),
        ("@hourly", "2026-10-25T02:00:00+02:00", "2026-10-25T02:00:00+01:00"),
    ],
)
def test_daylight_saving_time_neither_drops_nor_doubles_a_run(expression: str, after: str, expected: str) -> None:
    schedule = CronSchedule(expression, "Europe/Berlin")

    assert schedule.text(schedule.next_s(int(datetime.fromisoformat(after).timestamp()))) == expected


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *(("schedule", text) for text in ("", "* * * * * *", "61 * * * *", "0 0 30 2 *", "*/0 * * * *", "@reboot")),
        *(("time_zone", text) for text in ("", "Mars/Olympus", "Europe", "/etc/passwd", "../UTC", "zone.tab")),
        ("overlap", "wait"),
        ("history", 0),
        ("starting_deadline", "1s"),
    ],
)
def test_an_invalid_field_is_named_with_its_value(field: str, value: object) -> None:
    with pytest.raises(InvalidInput) as raised:
        make_scheduler(CronSchedule, Submission("cron", spec() | {field: value}))

    assert str(raised.value).startswith(f"{field}: {value!r}")


@pytest.mark.parametrize("manual", [False, True])
def test_a_corrected_job_replaces_only_a_run_that_has_not_started(manual: bool) -> None:
    sim, job = started(task=[{"name": "t", "command": ["true"], "cpus": 1000}], history=9)
    instruct(sim, job, "trigger") if manual else sim.run(35)
    instruct(sim, job, "apply", spec=spec(15))
    outage(sim, 1) if manual else sim.run(10)
    instruct(sim, job, "apply", spec=spec(16))
    sim.run(20)

    assert outcomes(sim, job)[:2] == ["cancelled: replaced by run 2", "finished"]
    sim.check()


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("@midnight", "@daily"),
        ("@Annually", "@yearly"),
        ("0 0 * * sat-sun", "0 0 * * 0,6"),
        ("0 0 * * 5-1,WED", "0 0 * * 0,1,3,5,6"),
        ("0 0 1 NOV-FEB *", "0 0 1 1,2,11,12 *"),
    ],
)
def test_usual_spellings(written: str, meant: str) -> None:
    one, other = CronSchedule(written, "UTC"), CronSchedule(meant, "UTC")

    assert all(one.next_s(time_s) == other.next_s(time_s) for time_s in range(0, 400 * 86_400, 5 * 86_400))


@pytest.mark.parametrize("key", ["shell", "cpus", "time_limit"])
def test_a_key_of_a_task_at_the_top_is_told_its_place(key: str) -> None:
    with pytest.raises(InvalidInput, match=rf"{key}: unknown key; it belongs below \[\[task"):
        cron_spec(spec() | {key: "1"})
