"""The verdict on shares can be bad."""

import pytest

from tests.rig.lab.shares import Sample, judge_shares


@pytest.mark.parametrize(("unfair_minutes", "is_fair"), [(range(0), True), (range(9, 10), True), (range(9, 12), False)])
def test_unfair_minutes_do_not_hide_in_a_fair_day(unfair_minutes: range, is_fair: bool) -> None:
    samples = []
    for minute in range(30):
        cpus = 2 if minute in unfair_minutes else 5
        samples.append(Sample(60 * minute, 10, {"ads": cpus, "bio": 10 - cpus}, do_all_teams_wait=True))

    assert [claim.holds for claim in judge_shares(samples)] == [True, is_fair]
