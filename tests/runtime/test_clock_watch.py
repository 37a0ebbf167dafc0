"""A step of the wall clock and a sleep of the host are noticed, and told apart."""

import pytest

from mesos_actor.actors.wall_clock import MAX_PERIODS
from mesos_actor.runtime.clock_watch import ClockWatch, Reading

SECOND_US = 1_000_000
HOUR_US = 3_600 * SECOND_US
START_US = 500_000 * HOUR_US


class Host:
    """Three clocks that a test moves."""

    def __init__(self) -> None:
        self.now = Reading(HOUR_US, HOUR_US, START_US)
        self.jumps_us: list[int] = []
        self.watch = ClockWatch(self.jumps_us.append, lambda: self.now)

    def go_on(self, awake_us: int = 0, asleep_us: int = 0, step_us: int = 0) -> None:
        monotonic_us, boot_us, wall_us = self.now
        passed_us = awake_us + asleep_us
        self.now = Reading(monotonic_us + awake_us, boot_us + passed_us, wall_us + passed_us + step_us)
        self.watch.look()


@pytest.mark.parametrize("step_us", [8 * HOUR_US, -8 * HOUR_US])
def test_a_step_moves_all_times_of_the_process_and_no_earlier_ones(step_us: int) -> None:
    host = Host()
    host.go_on(awake_us=HOUR_US)
    host.go_on(step_us=step_us)

    clock = host.watch.look()
    assert host.jumps_us == [step_us]
    assert [clock.to_wall_us(time_us) for time_us in (0, START_US - 1, START_US)] == [
        0,
        START_US - 1,
        START_US + step_us,
    ]


def test_a_sleep_moves_only_later_times() -> None:
    host = Host()
    host.go_on(awake_us=HOUR_US)
    host.go_on(awake_us=SECOND_US, asleep_us=8 * HOUR_US)

    clock = host.watch.look()
    assert clock.to_wall_us(START_US + SECOND_US) == START_US + SECOND_US
    assert clock.to_wall_us(START_US + HOUR_US + SECOND_US) == host.now.wall_us


def test_small_steps_count_once_they_add_up() -> None:
    host = Host()
    host.go_on(step_us=SECOND_US)
    assert host.jumps_us == []

    host.go_on(step_us=SECOND_US)
    assert host.jumps_us == [2 * SECOND_US]


def test_the_memory_of_sleeps_is_bounded() -> None:
    host = Host()
    for _ in range(2 * MAX_PERIODS):
        host.go_on(awake_us=SECOND_US, asleep_us=HOUR_US)

    clock = host.watch.look()
    assert len(clock.periods) == MAX_PERIODS
    assert clock.to_wall_us(host.now.monotonic_us + clock.origin_us) == host.now.wall_us
