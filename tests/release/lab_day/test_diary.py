"""The day's verdict can be bad."""

from __future__ import annotations

import pytest

from tests.release.lab_day.diary import Diary, Job, Mark, Sample


@pytest.mark.parametrize(("unfair_minutes", "is_fair"), [(range(0), True), (range(9, 10), True), (range(9, 12), False)])
def test_unfair_minutes_do_not_hide_in_a_fair_day(unfair_minutes: range, is_fair: bool) -> None:
    diary = Diary()
    for minute in range(30):
        cpus = 2 if minute in unfair_minutes else 5
        diary.samples.append(Sample(60 * minute, 10, {"ada": cpus, "dee": 10 - cpus}, do_all_teams_wait=True))

    assert [claim.holds for claim in diary.judge_shares()] == [True, is_fair]


@pytest.mark.parametrize(("errors", "holds"), [([], False), (["", "wrong sum"], False), ([""], True)])
def test_each_kind_of_job_must_have_run_and_always_be_right(errors: list[str], holds: bool) -> None:
    diary = Diary(jobs=[Job("mpi", 0, 1, error) for error in errors])
    assert diary.judge_jobs("mpi").holds == holds


@pytest.mark.parametrize(
    ("kind", "at_s", "holds"), [("orders", 120, True), ("orders", 200, False), ("mpi", 120, False)]
)
def test_an_incident_excuses_only_its_own_requests_for_a_while(kind: str, at_s: int, holds: bool) -> None:
    jobs = [Job(kind, 0, 1, ""), Job(kind, at_s, 1, "no answer")]
    diary = Diary(jobs=jobs, marks=[Mark(100, "databases crash", 101, ("orders",))])
    assert diary.judge_jobs(kind).holds == holds
