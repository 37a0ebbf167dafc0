"""A master whose disk is slow is named, and does not go on leading if the others are quick."""

from typing import Any

import pytest

from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.raft import background_sync
from mesos_actor.raft.background_sync import Action, BackgroundSyncPort
from mesos_actor.simulation.cluster.workload import Transfer
from mesos_actor.testing import SimCluster, cluster, faults
from tests.raft.led_group import led
from tests.simulation.judge.scenes import problems

pytestmark = pytest.mark.slow


def write(sim: SimCluster) -> float:
    """Make one write, and return how many seconds that took."""
    began_s = sim.now_s
    sim.clients.ask(lambda operation_id: SetRoleWeight(operation_id, Role("ads"), 1_000 + round(began_s * 10)))
    return sim.now_s - began_s


def keep_writing(sim: SimCluster, for_s: float) -> None:
    end_s = sim.now_s + for_s
    while sim.now_s < end_s:
        write(sim)
        sim.run(0.5)


def newest_term(sim: SimCluster) -> int:
    return max(master.replica.engine.term for master in sim.masters)


@pytest.mark.parametrize("sync_s", [0.15, 0.35, 2])
def test_a_leader_with_a_slow_disk_hands_over_once(sync_s: float) -> None:
    sim, leader = led(0, 0)
    term = newest_term(sim)
    sim.faults.slow(leader, sync_s=sync_s, at_s=sim.now_s)
    keep_writing(sim, 40)

    assert not leader.leads
    assert newest_term(sim) == term + 1
    assert write(sim) < 0.1
    assert f"Master {leader.member} has a slow disk" in problems(sim)


def test_status_names_a_slow_follower_until_it_recovers_even_if_nobody_writes() -> None:
    sim, leader = led(0, 0)
    follower = next(master for master in sim.masters if master is not leader)
    sim.faults.slow(follower, sync_s=2, at_s=sim.now_s, for_s=30)
    keep_writing(sim, 20)
    assert f"Master {follower.member} has a slow disk" in problems(sim)
    assert "2,000 ms" in problems(sim)

    sim.run(50)
    assert not problems(sim)
    assert len(sim.world.logged("condition")) == 1
    last_index = leader.replica.journal.last_index
    sim.run(20)
    assert leader.leads and leader.replica.journal.last_index == last_index


@pytest.mark.parametrize("sync_s", [0.35, 2])
def test_disks_that_become_slow_and_quick_together_are_named_and_keep_their_leader(sync_s: float) -> None:
    sim, _ = led(0, 0)
    term = newest_term(sim)
    keep_writing(sim, 8)
    for master in sim.masters:
        sim.faults.slow(master, sync_s=sync_s, at_s=sim.now_s, for_s=30)
    keep_writing(sim, 25)
    assert all(f"Master {master.member} has a slow disk" in problems(sim) for master in sim.masters)

    sim.run(45)
    assert not problems(sim)
    assert newest_term(sim) == term


@pytest.mark.parametrize(("sync_s", "is_named"), [(0.15, False), (1.2, True)])
def test_status_names_the_slow_disk_of_an_only_master_until_it_recovers(sync_s: float, is_named: bool) -> None:
    sim = cluster(agents=1, masters=1)
    keep_writing(sim, 3)
    sim.faults.slow(sim.masters[0], sync_s=sync_s, at_s=sim.now_s, for_s=20)
    keep_writing(sim, 15)
    assert ("has a slow disk" in problems(sim)) == is_named

    sim.run(45)
    assert not problems(sim)


def test_a_short_stall_of_the_leaders_disk_changes_nothing() -> None:
    sim, leader = led(0, 0)
    keep_writing(sim, 8)
    sim.faults.slow(leader, sync_s=0.35, at_s=sim.now_s, for_s=3)
    keep_writing(sim, 15)
    assert leader.leads and not sim.world.logged("condition")


def test_a_leader_whose_sync_thread_waits_for_the_processor_has_no_slow_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    starved: list[object] = []

    class Starved(BackgroundSyncPort):
        """Only a sync on the leader's thread takes long."""

        def __init__(self, *arguments: Any, **options: Any) -> None:
            super().__init__(self._later, *arguments, **options)

        def _later(self, work: Action, _on_done: Action) -> Action:
            def starved_work() -> None:
                leader.host.slowness.append(faults.Slow(leader.name, 0, sync_us=150_000))
                starved.append(work())
                leader.host.slowness.clear()

            return starved_work if self is leader.registry else work

    monkeypatch.setattr("mesos_actor.simulation.cluster.masters.RegistryPort", Starved)
    sim, leader = led(0, 0)
    monkeypatch.setattr(background_sync, "SLOW_SYNC_US", 0)
    keep_writing(sim, 30)

    assert len(starved) > 5
    assert leader.leads and not sim.world.logged("condition")


def test_the_lead_does_not_circle_among_disks_that_are_slow_only_under_a_leader() -> None:
    sim, _ = led(0, 0)
    term = newest_term(sim)
    for _ in range(150):
        for master in sim.masters:
            master.host.slowness[:] = [faults.Slow(master.name, 0, sync_us=350_000)] if master.leads else []
        keep_writing(sim, 0.5)

    assert 1 <= newest_term(sim) - term <= len(sim.masters)
    assert "has a slow disk" in problems(sim)


def test_a_master_that_is_still_slow_hands_over_each_time_that_it_gets_the_lead() -> None:
    sim, slow = led(0, 0)
    sim.faults.slow(slow, sync_s=0.35, at_s=sim.now_s)
    keep_writing(sim, 15)
    sim.play([Transfer(0, sim.masters.index(slow))])
    sim.until(lambda: slow.leads)
    keep_writing(sim, 40)
    assert not slow.leads


def test_a_slow_master_that_falls_silent_is_no_longer_said_to_be_slow() -> None:
    sim, slow = led(0, 0)
    sim.faults.slow(slow, sync_s=0.35, at_s=sim.now_s)
    keep_writing(sim, 20)
    assert "has a slow disk" in problems(sim)

    sim.faults.pause(slow, at_s=sim.now_s, for_s=100)
    sim.run(15)
    assert "master-silent" in problems(sim)
    assert "slow disk" not in problems(sim)
    assert not any(slow.member in other.registry.slow_disks.timings() for other in sim.masters if other is not slow)


def test_a_follower_that_is_silent_only_during_its_syncs_stays_named() -> None:
    sim, leader = led(0, 0)
    follower = next(master for master in sim.masters if master is not leader)
    sim.faults.slow(follower, sync_s=8, at_s=sim.now_s)
    keep_writing(sim, 100)
    assert follower.member in leader.registry.slow_disks.reported
    assert "slow disk" not in str(sim.world.logged("condition_over"))
