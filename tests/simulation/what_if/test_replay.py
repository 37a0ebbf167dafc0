"""Replays through the real master, also of what a cluster has recorded itself."""

from typing import Any

import pytest

from mesos_actor.protocol.messages.history import TaskHistory
from mesos_actor.simulation.what_if.history import HistoryReader
from mesos_actor.simulation.what_if.replay import Replay
from mesos_actor.simulation.what_if.workload import LoggedJob, Size, Workload, parse_hosts


def job(submit_s: float, *run_times_s: float, **fields: Any) -> LoggedJob:
    return LoggedJob(
        source="", user="ada", submit_s=submit_s, run_times_s=run_times_s, size=Size(1000, 64, 0), **fields
    )


def workload_of(*jobs: LoggedJob) -> Workload:
    workload = Workload()
    workload.hosts = parse_hosts(["2x1,1024"])
    workload.jobs = list(jobs)
    workload.prepare()
    return workload


def test_a_preempted_job_runs_again_and_is_counted() -> None:
    workload = workload_of(job(0, 100, ranks=2), job(40, 10, priority=5))

    victim, urgent = Replay(workload).run()

    assert [period.end_s - period.start_s for period in victim.periods] == pytest.approx([40, 100], abs=2)
    assert urgent.wait_s < 2
    assert workload.oddities["killed"].count == 1


@pytest.mark.slow
def test_the_history_gives_back_gangs_arrays_limits_and_priorities() -> None:
    jobs = [job(0, 30, ranks=2, limit_s=50, priority=3, role="lab"), job(10, 5, 6, 7)]
    replay = Replay(workload_of(*jobs), {"history_max_age_ms": 10**9})
    replay.run()
    columns = TaskHistory.__struct_fields__
    rows = replay.sim.masters[0].read_history(f"SELECT {', '.join(columns)} FROM tasks ORDER BY launched_us")

    reader = HistoryReader()
    reader.add_rows(dict(zip(columns, row, strict=True)) for row in rows)
    gang, array = reader.finish().jobs

    assert gang.ranks == 2
    assert gang.limit_s == 50
    assert gang.priority == 3
    assert gang.role == "lab"
    assert gang.size == jobs[0].size
    assert [*gang.run_times_s, *sorted(array.run_times_s)] == pytest.approx([30, 5, 6, 7], abs=0.1)
    assert (array.ranks, array.submit_s - gang.submit_s, array.logged_wait_s) == pytest.approx((1, 10, 20), abs=0.5)


@pytest.mark.slow
def test_weeks_of_running_waiting_and_idling_take_few_events() -> None:
    week_s = 7 * 86_400
    replay = Replay(workload_of(job(0, week_s, ranks=2), job(1, 60), job(2 * week_s, 60)))

    waits_s = [outcome.wait_s for outcome in replay.run()]

    assert waits_s == pytest.approx([0, week_s, 0], abs=2)
    assert replay.sim.world.events < 5_000


@pytest.mark.slow
def test_sweeping_dead_timers_frees_them_and_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    jobs = [job(index, 10, limit_s=20) for index in range(12)]
    plain = Replay(workload_of(*jobs))
    expected = plain.run()

    monkeypatch.setattr("mesos_actor.simulation.what_if.replay.SWEEP_EVERY_JOBS", 1)
    swept = Replay(workload_of(*jobs))

    assert swept.run() == expected
    assert swept.sim.world.events == plain.sim.world.events
    assert len(swept.sim.world.schedule.heap) < len(plain.sim.world.schedule.heap) - len(jobs)
