"""The times that a cron job with a queue or a backfill owes, as `status`, the commands and a wait see them."""

import random
import re
from types import SimpleNamespace

import msgspec
import pytest

from mesos_actor.features.job_client.shell import backfills
from mesos_actor.features.jobs import cron, cron_owed, cron_times
from mesos_actor.features.jobs.cron_times import FinishedRecord, TimeSet
from mesos_actor.features.jobs.shell.cron_schedule import CronSchedule
from mesos_actor.features.jobs.specs.cron import CronTiming
from mesos_actor.protocol.ids import id_number
from tests.features.history.old_cluster import team_cluster, type_command
from tests.features.jobs.cron_cluster import FAILING, NIGHTLY, advice, batches, last_days, now_s, outage, spec, started
from tests.features.jobs.job_cluster import instruct, rows, submit

pytestmark = pytest.mark.slow


def owed(sim, job):
    return [(entry["scheduled"], entry["state"]) for entry in instruct(sim, job)["owed"]]


def with_a_failed_time(**keys):
    """Return a queue whose first time has failed and whose next two have finished, and that first time."""
    keys |= {"overlap": "queue", "history": 1}
    sim, job = started(task=FAILING, **keys)
    sim.run(40)
    [(failed, _)] = owed(sim, job)
    instruct(sim, job, "apply", spec=spec(**keys))
    sim.run(120)
    return sim, job, failed


@pytest.mark.parametrize("event", ["nothing", "restart", "suspend", "skip", "new schedule", "cancelled repeat"])
def test_a_failed_time_stays_owed_until_it_has_finished(event):
    sim, job, failed = with_a_failed_time()
    first_s = backfills._time_s(failed)
    if event == "restart":
        outage(sim, 1)
    elif event == "suspend":
        instruct(sim, job, "suspend")
    elif event == "skip":
        instruct(sim, job, "apply", spec=spec(history=1))
    elif event == "new schedule":
        instruct(sim, job, "apply", spec=spec(schedule="0 0 29 2 *", overlap="queue", history=1))
    elif event == "cancelled repeat":
        instruct(sim, job, "backfill", since_s=first_s, until_s=first_s)
        instruct(sim, job, "cancelbackfill")
    sim.run(70)

    assert owed(sim, job) == [(failed, "failed")]
    assert advice(sim) == {"cron-run-failed": f"submit --again {id_number(batches(sim)[0].framework_id)}"}

    instruct(sim, job, "backfill", since_s=first_s, until_s=first_s)
    sim.run(15)
    assert owed(sim, job) == []
    assert advice(sim) == {}


def test_a_failed_day_of_a_backfill_outlasts_the_next_good_run():
    sim, job = started(task=FAILING, history=1)
    failed = instruct(sim, job, "backfill", since_s=now_s(sim) - 120, until_s=now_s(sim))["backfill"]["added"]
    sim.run(15)
    instruct(sim, job, "apply", spec=spec(history=1))
    sim.run(90)

    assert owed(sim, job) == [(time, "failed") for time in failed]
    assert advice(sim) == {"cron-run-failed": f"cron backfill {id_number(job)} --since {failed[0]} --until {failed[1]}"}


def test_the_times_for_which_a_queue_has_no_place_are_owed(monkeypatch):
    monkeypatch.setattr(cron, "MAX_QUEUED_RUNS", 2)
    sim, job = started(overlap="queue", history=1)
    outage(sim, 300)
    instruct(sim, job, "suspend")  # the judge knows no smaller queue, and would object to the next run
    sim.run(60)
    missed = owed(sim, job)
    assert [state for _, state in missed] == ["missed"] * 3

    middle_s = backfills._time_s(missed[1][0])
    instruct(sim, job, "giveup", since_s=middle_s, until_s=middle_s)
    outage(sim, 1)

    assert owed(sim, job) == [missed[0], missed[2]]
    assert advice(sim) == {"cron-run-missed": f"cron backfill {id_number(job)} {missed[0][0]}"}


def test_the_failures_that_release_0_8_has_stored_are_owed(monkeypatch):
    with monkeypatch.context() as old:
        old.setattr(cron, "_ARREARS", "unknown")
        sim, job, failed = with_a_failed_time()
    outage(sim, 1)

    assert owed(sim, job) == [(failed, "failed")]


def test_more_failures_than_can_be_listed_or_kept_are_still_told(monkeypatch):
    monkeypatch.setattr(cron_owed, "MAX_LISTED_ARREARS", 1)
    monkeypatch.setattr(cron_times, "MAX_PERIODS", 2)
    sim, job = started(schedule=NIGHTLY, task=FAILING)
    for days in (5, 3, 1):
        since_s = last_days(sim, days)["since_s"]
        instruct(sim, job, "backfill", since_s=since_s, until_s=since_s + 86_399)
    sim.run(20)
    assert "more times are owed" in rows(sim, "problems")[0]["text"].lower()

    instruct(sim, job, "giveup", **last_days(sim, 3))
    sim.run(3)
    assert "more times are owed" in rows(sim, "problems")[0]["text"].lower()

    instruct(sim, job, "giveup", **last_days(sim, 5))
    sim.run(3)
    assert advice(sim) == {}
    assert not instruct(sim, job)["owes_more"]


def test_a_cancelled_backfill_gives_the_times_of_a_suspended_queue_back():
    sim, job = started(100, overlap="queue")
    sim.run(170)
    instruct(sim, job, "suspend")
    before = owed(sim, job)

    instruct(sim, job, "backfill", since_s=backfills._time_s(before[0][0]), until_s=now_s(sim))
    instruct(sim, job, "cancelbackfill")

    assert len(before) == 2
    assert owed(sim, job) == before


def test_the_replacement_of_a_run_owes_its_time_under_a_new_schedule():
    sim, job = started(overlap="queue", task=[{"name": "t", "command": ["true"], "cpus": 999}])
    sim.run(40)
    [(time, _)] = owed(sim, job)

    instruct(sim, job, "apply", spec=spec(overlap="queue", schedule="0 0 29 2 *", task=FAILING))
    sim.run(30)

    assert owed(sim, job) == [(time, "failed")]


def test_the_advice_to_give_up_a_gap_works():
    sim, job = started(starting_deadline="10s")
    outage(sim, 240)
    [problem] = rows(sim, "problems")
    since, until = map(
        backfills._time_s, re.search(r"give-up 0 --since (\S+) --until ([^`]+)", problem["remedy"]).groups()
    )

    assert len(instruct(sim, job, "giveup", since_s=since, until_s=until)["given_up"]) == 4
    sim.run(3)
    assert advice(sim) == {}


@pytest.fixture
def sim(monkeypatch):
    sim = team_cluster()
    monkeypatch.setattr(backfills, "time", SimpleNamespace(sleep=sim.run))
    return sim


def test_a_member_gives_up_what_has_failed_or_waits_and_nothing_else(sim):
    job = submit(sim, "cron", spec(schedule=NIGHTLY, role="ads", task=FAILING))
    waited = type_command(sim, "cron backfill c --since 2001-01-01 --until 2001-01-03 --wait")
    days = [f"2001-01-0{day}T03:00:00+00:00" for day in (1, 2, 3)]
    assert waited.status == 1
    assert f"did not finish 3 times: {', '.join(days)}" in waited.text

    assert type_command(sim, "cron give-up c 2001-01-02").text == f"c: gave up 1 time: {days[1]}\n"
    assert type_command(sim, "cron give-up c 2001-01-02").status == 2
    assert f"c still owes 2 times: {days[0]}, {days[2]}" in type_command(sim, "cron history c").text

    instruct(sim, job, "apply", spec=spec(500, schedule=NIGHTLY, role="ads"))
    type_command(sim, "cron backfill c --since 2001-01-04 --until 2001-01-06")
    sim.run(3)
    assert "gave up 4 times" in type_command(sim, "cron give-up c --since 2001-01-01 --until 2001-01-31").text
    sim.run(3)
    assert owed(sim, job) == [("2001-01-04T03:00:00+00:00", "running")]
    assert advice(sim) == {}


def test_a_wait_ends_if_the_schedule_leaves_no_gap(sim):
    submit(sim, "cron", spec(70, role="ads", overlap="queue"))
    sim.run(70)

    waited = type_command(sim, "cron backfill c 2001-01-01T03:00 --wait")

    assert waited.status == 1
    assert "--max-running 2" in waited.text


def test_a_wait_ends_if_a_run_fits_no_host(sim):
    submit(sim, "cron", spec(schedule=NIGHTLY, role="ads", task=[{"name": "t", "command": ["true"], "cpus": 999}]))

    waited = type_command(sim, "cron backfill c 2001-01-01 --wait")

    assert waited.status == 1
    assert "mesos-actor status" in waited.text


@pytest.mark.parametrize(("when", "status"), [("before", 0), ("during", 1)])
def test_a_wait_for_queued_times_ends_although_the_job_is_suspended(sim, monkeypatch, when, status):
    job = submit(sim, "cron", spec(100, role="ads", overlap="queue"))
    sim.run(190)
    first, *_, last = (time for time, _ in owed(sim, job))

    def suspend_and_go_on(pause_s):
        instruct(sim, job, "suspend")
        sim.run(10 * pause_s)

    monkeypatch.setattr(backfills, "time", SimpleNamespace(sleep=suspend_and_go_on))
    if when == "before":
        instruct(sim, job, "suspend")
    waited = type_command(sim, f"cron backfill c --since {first} --until {last} --wait")

    assert waited.status == status, waited.text
    assert ("cron resume" in waited.text) == bool(status)


@pytest.mark.parametrize("seed", range(20))
def test_a_set_of_times_agrees_with_a_plain_set(seed):
    rng = random.Random(seed)
    timings = {step: CronTiming(schedule=f"*/{step} * * * *") for step in (2, 3)}
    times = TimeSet(FinishedRecord(), CronSchedule)
    plain = set()
    for _ in range(40):
        step, timing = rng.choice(list(timings.items()))
        first = step * rng.randrange(1, 15)
        last = first + rng.choice((0, 0, 1, 7))
        match rng.randrange(3):
            case 0:
                times.add(last * 60, timing)
                plain.add(last * 60)
            case 1:
                times.add_period(first * 60, last * 60, timing)
                plain.update(range(first * 60, last * 60 + 1, step * 60))
            case _:
                times.discard(first * 60, last * 60)
                plain.difference_update(range(first * 60, last * 60 + 1))

        times.record = msgspec.json.decode(msgspec.json.encode(times.record), type=FinishedRecord)
        assert list(times.since()) == sorted(plain)
        assert {time_s for time_s in range(60, 3_600, 60) if time_s in times} == plain
