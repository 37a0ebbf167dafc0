"""The times of a cron job that wait or are made up for: late runs, queues, backfills, and what `status` advises."""

import json
from datetime import date, datetime
from types import SimpleNamespace
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from mesos_actor.features.job_client.shell import backfills
from mesos_actor.features.job_client.shell.backfills import span_s
from mesos_actor.features.jobs import cron_times
from mesos_actor.features.jobs.cron import MAX_QUEUED_RUNS
from mesos_actor.features.jobs.cron_times import FinishedRecord, TimeSet
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.specs.cron import CronTiming
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.ids import FrameworkId, OperationId, id_number
from mesos_actor.protocol.messages.clients import Instruct
from mesos_actor.testing import SimCluster
from tests.features.history.old_cluster import team_cluster, type_command
from tests.features.jobs.cron_cluster import (
    DAY_S,
    FAILING,
    NIGHTLY,
    advice,
    batches,
    last_days,
    now_s,
    outage,
    outcomes,
    spec,
    started,
)
from tests.features.jobs.job_cluster import ask, instruct, submit


def counts(answer: Any) -> tuple[int, ...]:
    """Return how many times a backfill has added, and how many were active and finished."""
    return tuple(len(answer["backfill"][key]) for key in ("added", "active", "finished"))


def run_counting(sim: SimCluster, lasts_s: int) -> int:
    """Let time pass, and return the most batches that were live at once."""
    most = 0
    for _ in range(lasts_s):
        sim.run(1)
        most = max(most, len(sim.leader.cluster.frameworks) - 1)
    return most


def refusal(sim: SimCluster, job: FrameworkId, **request: Any) -> str:
    data = json.dumps({"do": "backfill", **request}).encode()
    return ask(sim, Instruct(OperationId(f"refused-{len(sim.world.hosts)}"), job, data)).text


def test_a_backfill_longer_than_the_history_runs_each_time_once_across_a_restart() -> None:
    sim, job = started(4, schedule=NIGHTLY, history=2)
    period = last_days(sim, 8)
    assert counts(instruct(sim, job, "backfill", **period, dry_run=True)) == (8, 0, 0)
    assert counts(instruct(sim, job, "backfill", **period, max_running=3)) == (8, 0, 0)
    assert counts(instruct(sim, job, "backfill", **period, max_running=3)) == (0, 8, 0)
    assert run_counting(sim, 3) == 3
    outage(sim, 1)
    assert run_counting(sim, 20) <= 3

    assert counts(instruct(sim, job, "backfill", **period)) == (0, 0, 8)
    assert [batch.outcome for batch in batches(sim)] == ["finished"] * 8
    assert counts(instruct(sim, job, "backfill", **last_days(sim, 1), again=True)) == (1, 0, 0)
    sim.run(10)
    assert len(batches(sim)) == 9
    sim.check()


def test_a_backfill_of_short_runs_hardly_pauses_between_them() -> None:
    sim, job = started(0, schedule=NIGHTLY)

    instruct(sim, job, "backfill", **last_days(sim, 10))
    sim.run(5)

    assert [batch.outcome for batch in batches(sim)] == ["finished"] * 10
    sim.check()


def test_a_cancelled_backfill_ends_its_runs_and_can_be_taken_up_again() -> None:
    sim, job = started(500, schedule=NIGHTLY)
    period = last_days(sim, MAX_QUEUED_RUNS)
    instruct(sim, job, "backfill", **period, max_running=2)
    sim.run(3)
    instruct(sim, job, "cancelbackfill")
    sim.run(15)

    assert [outcome.partition(":")[0] for outcome in outcomes(sim, job)] == ["cancelled"] * 3
    assert [batch.outcome for batch in batches(sim)] == ["cancelled: its backfill was cancelled"] * 2
    assert advice(sim) == {}
    assert counts(instruct(sim, job, "backfill", **period, dry_run=True)) == (MAX_QUEUED_RUNS, 0, 0)


def test_a_backfill_past_its_limits_is_refused_and_queues_nothing() -> None:
    sim, job = started()

    assert "at most 1,000 times; end this one at 1970-01-01T16:40" in refusal(sim, job, since_s=1, until_s=10**18)
    assert "no past time" in refusal(sim, job, since_s=10**18, until_s=10**19)
    assert "no past time" in refusal(sim, job, since_s=-(10**18), until_s=0)
    assert refusal(sim, job, **last_days(sim, 1), max_running=0).startswith("max_running: ")
    assert outcomes(sim, job) == []


@pytest.mark.parametrize("overlap", ["skip", "queue", "replace"])
def test_a_backfill_of_one_run_at_a_time_overlaps_nothing_and_lets_the_schedule_go_first(overlap: str) -> None:
    sim, job = started(18, overlap=overlap)
    instruct(sim, job, "backfill", since_s=now_s(sim) - 180, until_s=now_s(sim))

    assert run_counting(sim, 85) == 1
    runs = sorted(instruct(sim, job)["runs"], key=lambda run: id_number(run["framework_id"]))
    assert [(run["backfill"], run["outcome"]) for run in runs] == [(kind, "finished") for kind in (1, 1, 0, 1)]


def test_the_failures_of_a_backfill_are_reported_until_their_times_have_finished() -> None:
    sim, job = started(schedule=NIGHTLY, task=FAILING, history=1)
    period = last_days(sim, 3)
    first, _, last = instruct(sim, job, "backfill", **period)["backfill"]["added"]
    sim.run(20)
    assert advice(sim) == {"cron-run-failed": f"cron backfill {id_number(job)} --since {first} --until {last}"}

    instruct(sim, job, "apply", spec=spec(schedule=NIGHTLY, history=1))
    assert counts(instruct(sim, job, "backfill", **period)) == (3, 0, 0)
    sim.run(20)
    assert advice(sim) == {}


def test_the_advice_for_a_failed_run_is_its_rerun_and_a_run_for_another_time_does_not_clear_it() -> None:
    sim, job = started(task=FAILING)
    sim.run(40)
    expected = {"cron-run-failed": f"submit --again {id_number(batches(sim)[0].framework_id)}"}
    assert advice(sim) == expected

    instruct(sim, job, "apply", spec=spec())
    instruct(sim, job, "trigger")
    sim.run(10)
    assert outcomes(sim, job)[-1] == "finished"
    assert advice(sim) == expected

    sim.run(50)
    assert advice(sim) == {}


def test_a_time_that_meets_a_run_until_its_deadline_is_reported_with_its_backfill() -> None:
    sim, job = started(50, starting_deadline="10s")
    instruct(sim, job, "trigger")
    sim.run(55)
    _, missed = instruct(sim, job)["runs"]

    assert missed["outcome"] == "skipped: run 1 was still active"
    assert advice(sim) == {"cron-run-missed": f"cron backfill {id_number(job)} {missed['scheduled']}"}
    instruct(sim, job, "apply", spec=spec(1))
    instruct(sim, job, "backfill", since_s=now_s(sim) - 40, until_s=now_s(sim))
    sim.run(10)
    assert advice(sim) == {}


def test_a_queue_runs_every_time_of_an_outage_in_order() -> None:
    sim, job = started(2, overlap="queue", starting_deadline="10s")
    outage(sim, 180)
    runs = instruct(sim, job)["runs"]

    assert [run["outcome"] for run in runs] == ["finished"] * 3
    assert [run["framework_id"] for run in runs] == [batch.framework_id for batch in batches(sim)]
    assert [run["scheduled"] for run in runs] == sorted({run["scheduled"] for run in runs})


def test_a_file_without_a_zone_keeps_the_stored_zone() -> None:
    sim, job = started(time_zone="Asia/Tokyo")

    assert instruct(sim, job, "apply", spec=spec(2))["time_zone"] == "Asia/Tokyo"


def test_finished_times_are_exact_across_a_new_schedule_until_they_are_too_scattered(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(cron_times, "MAX_PERIODS", 3)
    finished = TimeSet(FinishedRecord(), CronSchedule)
    daily = CronTiming(schedule="@daily")
    for day in (1, 3, 5, 2, 4):
        finished.add(day * DAY_S, daily)
    finished.add(DAY_S + 7, daily)
    assert finished.record.schedules[0].periods_s == [(DAY_S, 5 * DAY_S)]

    finished.add(DAY_S + 3_600, CronTiming(schedule="@hourly"))
    finished.discard(3 * DAY_S, 3 * DAY_S)
    hours = [hour for hour in range(200) if hour * 3_600 in finished]
    assert hours == [24, 25, 48, 96, 120]
    assert finished.record.forgotten_until_s == 0

    finished.add(7 * DAY_S, daily)
    assert 2 * DAY_S <= finished.record.forgotten_until_s < 3 * DAY_S


@pytest.mark.parametrize(
    ("moment", "first", "last"),
    [
        ("2026-03-29", "2026-03-29T00:00:00+01:00", "2026-03-29T23:59:59+02:00"),
        (date(2026, 3, 1), "2026-03-01T00:00:00+01:00", "2026-03-01T23:59:59+01:00"),
        ("2026-03-01T02:30", "2026-03-01T02:30:00+01:00", "2026-03-01T02:30:00+01:00"),
        ("2026-03-01T02:30:00+00:00", "2026-03-01T03:30:00+01:00", "2026-03-01T03:30:00+01:00"),
        ("2d", "2026-04-08T12:00:00+02:00", "2026-04-08T12:00:00+02:00"),
    ],
)
def test_a_moment_is_read_in_the_zone_of_the_job(moment: Any, first: str, last: str) -> None:
    now = datetime(2026, 4, 10, 12, tzinfo=ZoneInfo("Europe/Berlin"))

    assert tuple(map(CronSchedule("@daily", "Europe/Berlin").text, span_s(moment, now))) == (first, last)


@pytest.mark.parametrize("text", ["yesterday", "2026", "2026-13-01"])
def test_a_text_that_is_no_moment_is_refused(text: str) -> None:
    with pytest.raises(InvalidInput, match="is not a time"):
        span_s(text, datetime.now(ZoneInfo("UTC")))


@pytest.mark.parametrize("schedule", ["0 5 * * *", "0 5 29 2 *", "* * * * *"])
def test_a_wait_knows_the_times_that_finish_after_a_change_of_the_schedule(schedule: str, monkeypatch) -> None:
    sim = team_cluster()
    keys = spec(5, schedule=NIGHTLY, role="ads")
    job = submit(sim, "cron", keys)
    instruct(sim, job, "suspend")

    def change_and_go_on(pause_s: float) -> None:
        instruct(sim, job, "apply", spec=keys | {"schedule": schedule})
        sim.run(pause_s)

    monkeypatch.setattr(backfills, "time", SimpleNamespace(sleep=change_and_go_on))
    typed = type_command(sim, "cron backfill c --since 2001-01-01 --until 2001-01-02 --wait")

    assert outcomes(sim, job) == ["finished", "finished"]
    assert typed.status == 0, typed.text
