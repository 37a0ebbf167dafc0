"""When a follower campaigns: after the silence that the operator allows a leader, or at once if told to take over."""

import pytest

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.raft import RequestVote, TakeOver, TransferLeadership
from mesos_actor.raft.pysyncobj_core import Timing
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.testing import NodeSettings, SimCluster, cluster
from tests.raft.group import NO_OP, Group, Lone, entry
from tests.raft.led_group import led
from tests.repetitions import thorough

ELECTION_S = 0.7
"""The random part of the timeout, a heartbeat's interval and the votes."""
CASES = pytest.mark.parametrize(("teams", "setting_ms", "timeout_s"), [(0, 0, 0.5), (2, 0, 0.5), (0, 5_000, 5.0)])
FROZEN = pytest.mark.parametrize(
    ("teams", "setting_ms", "timeout_s"), [(0, 0, 5.0), (2, 0, 5.0), (0, 500, 0.5), (0, 5_000, 5.0)]
)
"""For masters whose hosts still accept connections."""


def has_successor(sim: SimCluster, leader: SimMaster) -> bool:
    return any(master.leads for master in sim.masters if master is not leader)


@FROZEN
def test_a_leader_stays_through_steps_shorter_than_the_timeout(teams: int, setting_ms: int, timeout_s: float) -> None:
    sim, leader = led(teams, setting_ms)
    term, step_s = leader.replica.engine.term, timeout_s - (0.15 if setting_ms else 0.4)
    for _ in range(5):
        leader.host.pause(int(step_s * 1e6))
        sim.run(step_s + 0.05)
    assert leader.leads and {master.replica.engine.term for master in sim.masters} == {term}


@FROZEN
def test_a_frozen_leader_is_replaced_after_the_timeout(teams: int, setting_ms: int, timeout_s: float) -> None:
    sim, leader = led(teams, setting_ms)
    leader.host.hang()
    sim.until(lambda: has_successor(sim, leader), within_s=timeout_s + ELECTION_S)


@CASES
def test_a_killed_leader_is_replaced_at_once(teams: int, setting_ms: int, timeout_s: float) -> None:
    sim, leader = led(teams, setting_ms)
    leader.crash()
    sim.until(lambda: has_successor(sim, leader), within_s=0.3)


@CASES
@pytest.mark.parametrize("how", ["both ways", "deaf"])
def test_a_leader_that_is_cut_off_steps_down_and_is_replaced_without_the_time_for_a_busy_one(
    teams: int, setting_ms: int, timeout_s: float, how: str
) -> None:
    sim, leader = led(teams, setting_ms)
    for master in sim.masters:
        if master is not leader:
            sim.world.cut(master.name, leader.name, one_way=how == "deaf")
    limit_s = timeout_s + ELECTION_S
    if how == "both ways":
        sim.until(lambda: has_successor(sim, leader), within_s=limit_s)
    sim.until(lambda: not leader.leads, within_s=limit_s + 0.1)
    sim.until(lambda: has_successor(sim, leader), within_s=limit_s)


def test_masters_that_all_stall_keep_their_leader() -> None:
    sim, leader = led(0, 0)
    term = leader.replica.engine.term
    for master in sim.masters * 2:
        master.host.pause(3_000_000)
        sim.run(1.7)
    assert leader.leads and {master.replica.engine.term for master in sim.masters} == {term}


@FROZEN
def test_a_leader_without_a_majority_steps_down(teams: int, setting_ms: int, timeout_s: float) -> None:
    sim, leader = led(teams, setting_ms)
    for master in sim.masters:
        if master is not leader:
            master.host.hang()
    sim.until(lambda: not leader.leads, within_s=timeout_s + ELECTION_S)


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, *thorough([5])])
def test_an_idle_leader_may_stall_as_long_as_a_busy_one_and_is_replaced_as_soon(size: int) -> None:
    took_s = []
    for seed in range(18):
        group = Group(size, seed)
        term = group.elect("a").engine.term
        group.run(2 + seed * 0.02)  # at each point between two heartbeats
        group.isolate("a")
        began_s = group.now_s
        group.until(lambda: any(one.engine.term > term for one in group.up.values()))  # noqa: B023
        took_s.append(group.now_s - began_s)
        group.run(0.1)
        assert group.leader.engine.term == term + 1, "the votes were split"
    assert min(took_s) > 0.4 and max(took_s) < 0.85
    assert sum(took_s) / len(took_s) < 0.64  # two timeouts of 0.5 to 1 s, half a heartbeat later, and the pre-vote


def test_heartbeats_are_rare_only_while_nothing_is_written_and_all_answer() -> None:
    group = Group()
    leader = group.elect("a")

    def rounds(seconds: float) -> int:
        before = leader.leadership.round
        group.run(seconds)
        return leader.leadership.round - before

    group.run(1)
    assert rounds(3) <= 9
    last = leader.leadership.round
    group.until(lambda: leader.leadership.round > last)
    index = leader.submit(NO_OP)
    group.until(lambda: all(one.engine.commit_index == index for one in group.up.values()), within_s=0.15)
    group.isolate("c")
    assert rounds(3) >= 22


def test_a_follower_that_has_lost_its_own_link_does_not_depose_a_busy_leader() -> None:
    sim, leader = led(0, 3_000)
    term = leader.replica.engine.term
    leader.host.pause(2_500_000)
    sim.world.break_links(leader.name, next(master.name for master in sim.masters if master is not leader))
    sim.run(3)
    assert leader.leads and leader.replica.engine.term == term


@pytest.mark.parametrize("entries", [0, 1])
@pytest.mark.parametrize("appends_after", [0, 1, 2])
def test_messages_behind_a_take_over_do_not_cancel_it(appends_after: int, entries: int) -> None:
    lone = Lone()
    append = lone.append("b", 1, (2, 1), [entry(3, 1)][:entries])
    lone.hear("b", append)
    lone.settle()

    lone.hear("b", TakeOver(lone.origin("b", 1)))
    for _ in range(appends_after):
        lone.hear("b", append)

    asked = [(one.origin.term, one.transfer) for _, one in lone.settle() if isinstance(one, RequestVote)]
    assert asked == [(2, True), (2, True)]


# -- elections that do not last ---------------------------------------------------------------------------------------


def stall_leaders(sim: SimCluster, for_s: int) -> int:
    """Whoever leads stalls for 1.5 s again and again, as on an overloaded host. Returns the number of terms."""
    before = max(master.replica.engine.term for master in sim.masters)
    for _ in range(for_s // 2):
        if (leader := sim.leading_host()) is not None:
            leader.host.pause(1_500_000)
        sim.run(2)
    return max(master.replica.engine.term for master in sim.masters) - before


@pytest.mark.slow
def test_elections_that_do_not_last_lengthen_the_timeout_until_one_does_and_it_shrinks_again() -> None:
    sim, _ = led(0, 500)
    assert stall_leaders(sim, 60) <= 6
    leader = sim.leading_host()
    assert leader is not None and leader.replica.engine.slowdown > 1
    leader.crash()
    sim.until(lambda: has_successor(sim, leader), within_s=0.3)
    leader.start()
    sim.run(100)
    hung = sim.leading_host()
    assert hung is not None
    hung.host.hang()
    sim.until(lambda: has_successor(sim, hung), within_s=0.5 + ELECTION_S)


def test_a_fixed_timeout_causes_an_election_storm() -> None:
    sim = cluster(agents=0, masters=3, registry=NodeSettings(timing=Timing(max_doublings=0), election_timeout_ms=500))
    assert stall_leaders(sim, 30) > 10


def test_crashes_and_transfers_do_not_lengthen_the_timeout() -> None:
    sim, _ = led(0, 0)
    for number in range(8):
        leader = sim.leading_host()
        assert leader is not None
        if number % 2:
            leader.host.post("registry", TransferLeadership(OperationId(f"{number}")))
        else:
            leader.crash()
        sim.run(1)
        leader.start()
        sim.run(1)
    assert max(master.replica.engine.slowdown for master in sim.masters) == 1
