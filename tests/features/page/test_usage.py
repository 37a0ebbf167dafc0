"""The chart of use over time."""

import pytest

from mesos_actor.features.page import server
from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import submit
from tests.features.page.page_scene import SHOP
from tests.simulation.gateways import SimPage, page_server


@pytest.mark.slow
@pytest.mark.parametrize(("wait_us", "cpus"), [(server.MAX_RECOVERY_US, {2}), (0, {0, 2})], ids=["waits", "planted"])
def test_the_chart_does_not_drop_while_the_agents_look_for_the_new_leader(
    monkeypatch: pytest.MonkeyPatch, wait_us: int, cpus: set[int]
) -> None:
    monkeypatch.setattr(server, "MAX_RECOVERY_US", wait_us)
    sim = cluster(2, masters=3)
    submit(sim, "service", SHOP)
    sim.run(5)
    page = SimPage(page_server(sim, "gateway"), "cluster", view="overview")
    sim.run(15)

    for agent in sim.agents:
        agent.host.pause(25_000_000)
    next(master for master in sim.masters if master.leads).crash()
    sim.run(45)

    usage = page.read()["usage"]
    assert usage["times"][-1] > sim.world.now_us // 1_000_000 - 15
    assert set(usage["roles"]["web"]) == cpus


@pytest.mark.slow
@pytest.mark.parametrize("is_watched", [True, False], ids=["measured", "reconstructed"])
def test_the_past_has_the_capacity_of_its_time(is_watched: bool) -> None:
    sim = cluster(2, resources="cpus:3;mem:1024", master={"reregister_window_ms": 5_000})
    submit(sim, "service", SHOP | {"instances": 6})
    sim.run(5)
    gateway = page_server(sim, "gateway") if is_watched else None
    sim.run(60)
    sim.agents[0].crash(machine=True)
    sim.run(60)
    page = SimPage(gateway or page_server(sim, "gateway"), "cluster", view="overview")
    sim.run(15)

    usage = page.read()["usage"]
    assert set(zip(usage["roles"]["web"], usage["capacity"], strict=True)) == {(6, 6), (3, 3)}
