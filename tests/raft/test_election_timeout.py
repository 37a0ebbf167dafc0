"""When a follower campaigns: after the silence that the operator allows a leader, or at once if told to take over."""

from __future__ import annotations

import pytest

from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.access import AccessRule, ChangeAccess
from mesos_actor.protocol.messages.raft import RequestVote, TakeOver
from mesos_actor.simulation.cluster.masters import SimMaster
from mesos_actor.testing import SimCluster, cluster
from tests.raft.group import Lone, entry

ELECTION_S = 0.7
"""The random part of the timeout, a heartbeat's interval and the votes."""
CASES = pytest.mark.parametrize(("teams", "setting_ms", "timeout_s"), [(0, 0, 0.5), (2, 0, 0.5), (0, 5_000, 5.0)])


def led(teams: int, setting_ms: int) -> tuple[SimCluster, SimMaster]:
    sim = cluster(agents=1, masters=3, master={"election_timeout_ms": setting_ms})
    sim.until(lambda: sim.leading() is not None)
    rules = tuple(AccessRule(name, roles=(Role(name),), users=(":agent",)) for name in ("ads", "web")[:teams])
    if rules:
        sim.clients.ask(lambda operation_id: ChangeAccess(operation_id, rules, enforced=True))
    sim.run(2)
    leader = sim.leading_host()
    assert leader is not None and len(sim.leader.cluster.access.table.rules) == teams
    return sim, leader


def has_successor(sim: SimCluster, leader: SimMaster) -> bool:
    return any(master.leads for master in sim.masters if master is not leader)


@CASES
def test_a_leader_stays_through_steps_shorter_than_the_timeout(teams: int, setting_ms: int, timeout_s: float) -> None:
    sim, leader = led(teams, setting_ms)
    term, step_s = leader.replica.engine.term, timeout_s - 0.15
    for _ in range(5):
        leader.host.pause(int(step_s * 1e6))
        sim.run(step_s + 0.05)
    assert leader.leads and {master.replica.engine.term for master in sim.masters} == {term}


@CASES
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
def test_a_leader_without_a_majority_steps_down(teams: int, setting_ms: int, timeout_s: float) -> None:
    sim, leader = led(teams, setting_ms)
    for master in sim.masters:
        if master is not leader:
            master.host.hang()
    sim.until(lambda: not leader.leads, within_s=timeout_s + ELECTION_S)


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
