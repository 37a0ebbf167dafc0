"""The verdict on routines can be bad."""

import pytest

from tests.rig.premises import Mark
from tests.rig.work.routines import Outcome, judge_outcomes


@pytest.mark.parametrize(("errors", "holds"), [([], False), (["", "wrong sum"], False), ([""], True)])
def test_each_kind_of_job_must_have_run_and_always_be_right(errors: list[str], holds: bool) -> None:
    jobs = [Outcome("mpi", 0, 1, error) for error in errors]
    assert judge_outcomes("mpi", jobs, []).holds == holds


@pytest.mark.parametrize(
    ("kind", "at_s", "holds"), [("orders", 120, True), ("orders", 200, False), ("mpi", 120, False)]
)
def test_an_incident_excuses_only_its_own_requests_for_a_while(kind: str, at_s: int, holds: bool) -> None:
    jobs = [Outcome(kind, 0, 1, ""), Outcome(kind, at_s, 1, "no answer")]
    marks = [Mark(100, "databases crash", 101, ("orders",))]
    assert judge_outcomes(kind, jobs, marks).holds == holds
