"""A host that is much slower than the others is named, and one with a slow disk is the last to get work."""

import re
from collections.abc import Sequence

import pytest

from mesos_actor import Framework, Offer, Resources, command_task
from mesos_actor.actors.agent_parts.speed import Speed
from mesos_actor.testing import SimCluster, faults
from tests.actors.master_parts.problems import listing
from tests.simulation.judge.scenes import batch, hosts, problems, runs_of, service

pytestmark = pytest.mark.slow


def sweeping(count: int = 2) -> tuple[SimCluster, str]:
    """Return a cluster whose sweep fits on one host, and that host."""
    sim = hosts(*["cpus:4"] * count)
    sim.play([batch(1, "sweep", 2, instances=10_000, max_running=3)])
    sim.run(10)
    (host,) = {run.host for run in runs_of(sim, "")[-3:]}
    return sim, host


def starts_within(sim: SimCluster, for_s: float) -> int:
    before = len(runs_of(sim, ""))
    sim.run(for_s)
    return len(runs_of(sim, "")) - before


@pytest.mark.parametrize(("sync_s", "notice_s"), [(0.4, 35), (2, 35), (10, 110)])
def test_one_slow_host_does_not_stop_a_sweep(sync_s: float, notice_s: float) -> None:
    sim, host = sweeping()
    healthy = starts_within(sim, 20)
    sim.faults.slow(host, sync_s=sync_s, at_s=sim.now_s)
    sim.run(notice_s)

    assert starts_within(sim, 20) >= 0.9 * healthy
    assert "has a slow disk" in problems(sim)
    figure = re.search(r"writes took ([\d,]+)", problems(sim))
    assert figure and sync_s <= int(figure[1].replace(",", "")) / 1_000 <= 2.1 * sync_s  # it may wait for another
    assert not sim.breaches()


def test_a_slow_host_gets_the_work_that_fits_nowhere_else_and_is_forgiven_when_it_recovers() -> None:
    sim, host = sweeping()
    sim.faults.slow(host, sync_s=1, at_s=sim.now_s, for_s=60)
    sim.run(40)
    sim.play([batch(sim.now_s + 1, "wide", 1, cpus=4)])
    sim.run(15)
    assert [run.host for run in runs_of(sim, "") if run.amounts["cpus"] == 4_000] == [host]
    assert "agent-slow-disk" in problems(sim)

    sim.run(35)
    assert not problems(sim)
    assert not sim.leader.cluster.speeds.disks.timings, "nobody goes on measuring"


@pytest.mark.parametrize("count", [1, 3])
def test_hosts_that_are_slow_alike_are_never_named(count: int) -> None:
    sim, _ = sweeping(count)
    for agent in sim.agents:
        sim.faults.slow(agent, sync_s=0.6, at_s=sim.now_s)
    for _ in range(60):
        sim.run(1)
        assert not sim.leader.cluster.speeds.disks.slow
    assert len(sim.leader.cluster.speeds.disks.timings) == count


def test_a_single_long_sync_marks_no_host() -> None:
    sim, host = sweeping()
    sim.faults.slow_sync(host, nth=sim.world.plan.asked(faults.DieAtSync(host, 0)), by_s=20)
    for _ in range(60):
        sim.run(1)
        assert not sim.leader.cluster.speeds.disks.slow


def test_writes_that_wait_behind_one_large_file_mark_no_host() -> None:
    sim = hosts("cpus:4", "cpus:4")
    sim.play([batch(1, "model", 5, command=["sim-task", "5", "0", "writes"]), batch(1, "other", 1_000)])
    sim.run(3)
    (agent,) = {agent for agent in sim.agents for run in runs_of(sim, "") if run.host == agent.name}
    agent.survivors.file_sync_us = 100_000_000
    sim.faults.slow(agent, sync_s=2, at_s=6, for_s=100)
    has_measured = False
    for _ in range(120):
        sim.run(1)
        has_measured |= bool(sim.leader.cluster.speeds.disks.timings)
        assert not sim.leader.cluster.speeds.disks.slow
    assert has_measured


def test_a_slow_processor_is_only_named() -> None:
    sim = hosts("cpus:4", "cpus:4")
    sim.play([batch(1, "first", 1_000)])
    sim.run(10)
    (first,) = runs_of(sim, "")
    sim.faults.slow(first.host, handler_s=0.6, at_s=sim.now_s)
    sim.run(40)
    assert "has a slow processor" in problems(sim)
    assert "slow disk" not in problems(sim)

    sim.play([batch(sim.now_s + 1, "second", 1_000)])
    sim.run(15)
    assert [run.host for run in runs_of(sim, "")] == [first.host] * 2
    assert not sim.breaches()


def test_a_host_is_not_compared_with_agents_that_report_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    sim, host = sweeping()
    own = next(agent for agent in sim.agents if agent.name == host).actor.speed
    measure = Speed.measure
    monkeypatch.setattr(Speed, "measure", lambda speed, *rest: measure(speed, *rest) if speed is own else None)
    sim.faults.slow(host, sync_s=1, at_s=sim.now_s)
    sim.run(50)
    assert len(sim.leader.cluster.speeds.disks.timings) == 1
    assert not problems(sim)


def test_a_host_whose_peers_have_left_is_no_longer_called_slower_than_they() -> None:
    sim, host = sweeping()
    sim.faults.slow(host, sync_s=1, at_s=sim.now_s)
    sim.run(40)
    assert "agent-slow-disk" in problems(sim)

    (peer,) = (agent for agent in sim.agents if agent.name != host)
    sim.faults.pause(peer, at_s=sim.now_s, for_s=1_000)
    for second in range(60):  # a worn disk is uneven
        sim.faults.slow(host, sync_s=3, at_s=sim.now_s + 10 * second, for_s=5)
    sim.until(lambda: len(sim.leader.cluster.speeds.disks.timings) == 1, 60)
    sim.run(2)
    assert "agent-slow-disk" not in problems(sim)


def with_slow_host(count: int = 2) -> tuple[SimCluster, str]:
    """Return a cluster with free capacity on every host, and the host that is known to be slow."""
    sim = hosts(*["cpus:4"] * count)
    sim.play([batch(1, "long", 10_000, cpus=0.5)])
    sim.run(5)
    (run,) = runs_of(sim, "")
    sim.faults.slow(run.host, sync_s=1, at_s=sim.now_s)
    sim.until(lambda: bool(sim.leader.cluster.speeds.disks.slow), 120)
    return sim, run.host


def later_hosts(sim: SimCluster) -> list[str]:
    """Return the host of each task after the first."""
    return [run.host for run in runs_of(sim, "")[1:]]


class Sweep(Framework):
    """Keeps three tasks running, on the first offers that come. With `only_host`, declines all other hosts."""

    def __init__(self, only_host: str = "") -> None:
        self.only_host = only_host
        self.launched = 0

    def on_offers(self, offers: Sequence[Offer]) -> None:
        for offer in offers:
            share = offer.resources.take(Resources.of(cpus=1, mem=32))
            if share and len(self.tasks) < 3 and self.only_host in ("", offer.hostname):
                self.launched += 1
                self.accept(offer, [command_task(f"t{self.launched}", "sleep 2", share)], refuse_s=0)
            else:
                self.decline(offer, refuse_s=0)


@pytest.mark.parametrize("max_running", [1, 3])
def test_a_spread_sweep_avoids_a_slow_host(max_running: int) -> None:
    sim, host = with_slow_host()
    sim.play([batch(sim.now_s + 1, "sweep", 2, instances=20, max_running=max_running, placement="spread")])
    sim.run(50)
    assert len(later_hosts(sim)) == 20
    assert host not in later_hosts(sim)
    assert not sim.breaches()


def test_a_framework_with_plain_offers_keeps_its_speed_beside_a_slow_host() -> None:
    healthy = hosts("cpus:4", "cpus:4")
    sim, _ = with_slow_host()
    for each in (healthy, sim):
        each.add_framework(Sweep())

    assert starts_within(sim, 60) >= 0.85 * starts_within(healthy, 60)


def test_a_framework_that_wants_only_the_slow_host_gets_it() -> None:
    sim, host = with_slow_host()
    sim.add_framework(Sweep(sim.leader.cluster.agents[min(sim.leader.cluster.speeds.disks.slow)].info.hostname))
    sim.run(15)
    assert set(later_hosts(sim)) == {host}


def test_why_does_not_say_that_a_framework_has_declined_the_slow_host() -> None:
    class Declining(Framework):
        def on_offers(self, offers: Sequence[Offer]) -> None:
            for offer in offers:
                self.decline(offer)

    sim, _ = with_slow_host()
    sim.add_framework(Declining())
    sim.run(2.5)
    job = max(sim.leader.cluster.frameworks.values(), key=lambda framework: framework.number)
    assert "disk is slow" in str(listing.rows(sim, "why", framework_id=job.framework_id))


@pytest.mark.parametrize(
    "keys", [{"cpus": 3}, {"constraints": ["hostname:UNIQUE"]}, {"constraints": ["hostname:UNIQUE"], "gang": True}]
)
def test_spread_tasks_that_need_the_slow_host_get_it(keys: dict[str, object]) -> None:
    sim, _ = with_slow_host()
    sim.play([batch(sim.now_s + 1, "pair", 100, "ann", instances=2, placement="spread", **keys)])
    sim.run(10)
    assert len(set(later_hosts(sim))) == 2
    assert not sim.breaches()


@pytest.mark.parametrize("instances", [1, 2, 3])
def test_a_service_stays_spread_and_takes_the_slow_host_last(instances: int) -> None:
    sim, host = with_slow_host(3)
    sim.play([service(sim.now_s + 1, "web", instances=instances)])
    sim.run(15)
    assert len(set(later_hosts(sim))) == instances
    assert (host in later_hosts(sim)) == (instances == 3)
