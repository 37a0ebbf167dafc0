"""Masters know how far their clocks are apart, and say so."""

import pytest

from mesos_actor.raft.progress import APART_US, WINDOW, ClockOffset
from mesos_actor.testing import cluster

HOUR_US = 3_600_000_000


def test_no_offset_is_known_before_an_answer() -> None:
    offset = ClockOffset()
    assert offset.ahead_us is None
    assert offset.apart_us == 0


def test_the_quickest_answer_is_believed_until_it_is_old() -> None:
    offset = ClockOffset()
    offset.answered(0, HOUR_US + 4_000_000, 4_000_000)  # half of the 4 s, at most, it was on its way
    assert offset.ahead_us == HOUR_US + 2_000_000
    assert offset.apart_us == HOUR_US + 2_000_000
    offset.answered(10, HOUR_US + 15, 20)
    for _ in range(WINDOW):
        offset.answered(0, 5, 1_000)
        assert offset.ahead_us == HOUR_US
    offset.answered(0, 1_000, 1_000)
    assert offset.ahead_us == 500
    assert offset.apart_us == 0


def test_a_slow_answer_alone_is_no_proof() -> None:
    offset = ClockOffset()
    offset.answered(0, 3 * APART_US, 4 * APART_US)
    assert offset.ahead_us == APART_US
    assert offset.apart_us == 0


@pytest.mark.parametrize("off_s", [-7_200, 5])
def test_operators_are_told_of_a_master_whose_clock_is_off(off_s: int) -> None:
    sim = cluster(agents=0, masters=3)
    sim.run(3)
    leader = sim.leading_host()
    assert leader is not None and not sim.leader.led.operators.conditions.all
    other = next(master for master in sim.masters if master is not leader)
    other.host.crash()
    other.host.set_clock(off_s * 1_000_000)
    other.host.start()
    sim.run(10)

    (condition,) = sim.leader.led.operators.conditions.all
    how = "ahead of" if off_s > 0 else "behind"
    assert f"is {abs(off_s)} s {how} that of the leading master" in condition.text

    other.host.crash()
    other.host.set_clock(0)
    other.host.start()
    sim.run(10)
    assert not sim.leader.led.operators.conditions.all
