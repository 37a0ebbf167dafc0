"""A provider's "not now" delays hosts, and neither fails them nor costs an instance."""

import pytest

from mesos_actor.features.pools.lifecycle import Lifecycle
from mesos_actor.features.pools.pacing import MAX_CALLS, Pace
from mesos_actor.features.pools.spec import read_pool
from mesos_actor.protocol.messages.hosts import PoolHost, PoolState, RemovePool
from mesos_actor.protocol.messages.registry import PoolRecord
from mesos_actor.simulation.cluster.cloud import THROTTLED, Weather
from mesos_actor.testing import InvariantViolation, SimCluster
from tests.features.jobs.job_cluster import ask, data_of, rows
from tests.features.pools.pool_cluster import (
    FILE,
    apply,
    batch,
    has_finished,
    new_id,
    problems,
    restart_leader,
    with_pool,
)

HOSTS = 16


def slow_provider() -> SimCluster:
    """The launches take longer together than `call_timeout`, `idle_time` and `boot_timeout`."""
    sim = with_pool(max=HOSTS)
    sim.cloud.weather = Weather(boot_s=2, launches_per_s=0.3)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("has_failover", [False, True])
def test_a_gang_gets_each_of_its_hosts_once(has_failover: bool) -> None:
    sim = slow_provider()
    job = batch(sim, HOSTS, run_s=1, cpus=2, gang=True)
    sim.until(lambda: len(sim.cloud.running) == 8)
    if has_failover:
        sim.run(0.9)
        restart_leader(sim)

    sim.until(lambda: has_finished(sim, job), within_s=90)
    assert len(sim.cloud.instances) == HOSTS
    assert 0 < sim.cloud.throttled_launches < 3 * HOSTS
    assert not problems(sim)
    sim.check()


@pytest.mark.parametrize("is_removed", [False, True])
def test_queued_hosts_are_not_launched_for_a_pool_that_shrinks(is_removed: bool) -> None:
    sim = slow_provider()
    batch(sim, HOSTS, cpus=2, gang=True)
    sim.until(lambda: sim.cloud.throttled_launches == 3)
    if is_removed:
        data_of(ask(sim, RemovePool(new_id(sim), "spot"), "cluster"))
    else:
        apply(sim, max=2)

    sim.run(40)
    assert len(sim.cloud.instances) == 5
    assert not sim.cloud.running
    assert not any(row["hosts"] for row in rows(sim, "pools/list"))
    sim.check()


def test_lists_and_terminations_are_repeated_too() -> None:
    sim = with_pool()
    sim.cloud.weather = Weather(boot_s=2, throttled_share=0.5)
    job = batch(sim, 6, run_s=1)
    for _ in range(30):
        sim.run(2)
        assert not problems(sim)
    assert has_finished(sim, job)
    assert not sim.cloud.running


def test_slow_terminations_that_fail_keep_no_other_host_running() -> None:
    hosts = tuple(PoolHost(f"h{number}", "stopping", 1, 1) for number in range(3 * MAX_CALLS))
    life = Lifecycle("cluster", PoolRecord("spot", read_pool(FILE), state=PoolState(hosts=hosts)))

    asked = []
    for minute in (1, 2, 3):
        for call in life.begin_due_calls(minute * 60_000_000):
            life.end_call(call.answer("timed out"), (minute + 1) * 60_000_000)
            if call.action == "terminate":
                asked.append(call.host)
    assert asked == [host.name for host in hosts]


def test_a_provider_that_takes_no_call_for_minutes_is_a_problem() -> None:
    sim = with_pool()
    sim.cloud.weather.throttled_share = 1
    sim.run(200)
    assert problems(sim) == {"pool-list": THROTTLED}


def test_a_pool_that_takes_not_now_for_no_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Pace, "is_patient", lambda _pace, _now_us: False)
    sim = slow_provider()
    batch(sim, HOSTS, cpus=2, gang=True)
    with pytest.raises(InvariantViolation, match="throttled launch"):
        sim.run(10)
