"""A list that lags by minutes neither leaves an instance running nor has one paid for twice."""

import pytest
from msgspec.structs import replace

from mesos_actor.features.pools.spec import read_pool
from mesos_actor.protocol.messages.hosts import ApplyPool, RemovePool
from mesos_actor.simulation.cluster.cloud import Weather
from mesos_actor.testing import SimCluster
from tests.features.jobs.job_cluster import ask, data_of, rows
from tests.features.pools.pool_cluster import FILE, apply, new_id, problems, restart_leader, with_pool

DEFAULTS = {"list_delay": "", "boot_timeout": "10m"}


def with_late_instances(weather: Weather, **keys: str) -> SimCluster:
    """Three instances that never boot, of a pool that was stored with a default of ten seconds."""
    sim = with_pool()
    sim.cloud.weather = replace(weather, dead_share=1)
    pool = replace(read_pool(FILE | DEFAULTS | {"min": 3} | keys), list_delay_ms=10_000)
    data_of(ask(sim, ApplyPool(new_id(sim), pool), "cluster"))
    sim.until(lambda: len(sim.cloud.running) == 3)
    sim.run(1)
    return sim


@pytest.mark.parametrize(("can_list", "has_ids"), [(True, False), (False, False), (True, True)])
def test_an_instance_that_is_listed_minutes_late_ends_with_its_pool(can_list: bool, has_ids: bool) -> None:
    sim = with_late_instances(Weather(max_list_delay_s=290, can_list=can_list, has_ids=has_ids))
    data_of(ask(sim, RemovePool(new_id(sim), "spot"), "cluster"))
    restart_leader(sim)  # the next one knows no ids
    sim.run(310)
    assert not sim.cloud.running

    sim.run(300)  # the ends are listed late too
    assert not rows(sim, "pools/list")


def test_an_instance_that_is_not_listed_yet_is_not_replaced() -> None:
    sim = with_late_instances(Weather(max_list_delay_s=290))
    sim.run(320)

    assert len(sim.cloud.instances) == 3
    assert not problems(sim)


def test_an_instance_with_an_id_ends_at_once_and_a_late_list_does_not_bring_it_back() -> None:
    sim = with_late_instances(Weather(max_list_delay_s=100, has_ids=True), boot_timeout="8s")
    apply(sim, **DEFAULTS | {"boot_timeout": "8s"})
    sim.run(25)
    assert not sim.cloud.running

    for _ in range(20):
        assert not rows(sim, "pools/list")[0]["hosts"]
        sim.run(5)


def test_a_refused_launch_frees_its_place_at_once() -> None:
    sim = with_pool(**DEFAULTS)
    sim.cloud.weather.capacity = 0
    apply(sim, min=1, max=1, **DEFAULTS)
    sim.until(lambda: "pool-launch" in problems(sim))

    sim.cloud.weather.capacity = None
    sim.until(lambda: bool(sim.cloud.running), within_s=10)
