"""How often containers are measured."""

import pytest

from mesos_actor.features.curves.sampler import interval_us


@pytest.mark.parametrize(
    ("age_s", "containers", "interval_s"), [(3, 1, 2), (60, 8, 8), (86_400, 8, 32), (3, 256, 64), (86_400, 1_000, 256)]
)
def test_old_tasks_and_full_hosts_are_measured_rarely(age_s: int, containers: int, interval_s: int) -> None:
    assert interval_us(age_s * 10**6, containers) == interval_s * 10**6


@pytest.mark.parametrize(("containers", "interval_s"), [(1, 32), (256, 128)])
def test_idle_tasks_wait_longer_only_on_a_full_host(containers: int, interval_s: int) -> None:
    assert interval_us(3_600 * 10**6, containers, is_idle=True) == interval_s * 10**6
