"""A job does not go on waiting when its masters are quick again."""

import pytest

from mesos_actor.testing import cluster
from tests.features.jobs.job_cluster import submit


@pytest.mark.slow
def test_a_service_whose_offers_have_expired_starts_soon_after_the_master_has_recovered() -> None:
    sim = cluster(agents=1, master={"offer_timeout_ms": 500})
    sim.run(3)
    recovery_s = sim.now_s + 100
    sim.faults.slow("master", sync_s=1, handler_s=0.02, at_s=sim.now_s, for_s=100)

    job = submit(sim, "service", {"name": "web", "command": ["serve"], "cpus": 1, "mem": "64MiB"})
    sim.until(lambda: bool(sim.leader.cluster.frameworks[job].tasks), 500)

    assert sim.world.logged("offers_not_answered")
    assert sim.now_s < recovery_s + 15


@pytest.mark.slow
def test_a_service_that_has_missed_an_offer_starts_on_a_disk_that_stays_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mesos_actor.actors.master_parts.offers.BACKOFF_TURN_US", 100_000)
    sim = cluster(agents=1, master={"offer_timeout_ms": 900, "allocation_interval_ms": 200})
    sim.run(3)
    sim.faults.slow("master", sync_s=1, at_s=sim.now_s, for_s=20)
    sim.faults.slow("master", sync_s=0.6, at_s=sim.now_s + 21)

    job = submit(sim, "service", {"name": "web", "command": ["serve"], "cpus": 1, "mem": "64MiB"})
    sim.until(lambda: bool(sim.leader.cluster.frameworks[job].tasks), 60)

    assert sim.world.logged("offers_not_answered")
