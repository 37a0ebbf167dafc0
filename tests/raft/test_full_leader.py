"""A leader whose disk fills up leaves the lead to another master, and nobody's request fails for that."""

from mesos_actor.protocol.ids import Role
from mesos_actor.protocol.messages.clients import SetRoleWeight
from mesos_actor.raft.disk_status import DiskStatus
from tests.raft.led_group import led


def test_what_comes_during_the_hand_over_is_left_to_the_next_leader(monkeypatch) -> None:
    refusals = []
    refusal = DiskStatus.refusal
    monkeypatch.setattr(DiskStatus, "refusal", lambda *given: refusals.append(refusal(*given)) or refusals[-1])
    sim, leader = led(1, 0)  # with a team, the operator has found the leader
    for follower in sim.masters:
        if follower is not leader:
            sim.faults.pause(follower, at_s=sim.now_s, for_s=1.2)
    leader.host.fill_disk(True)
    sim.until(lambda: leader.replica.leadership.transferring)
    request = sim.clients.ask(lambda operation_id: SetRoleWeight(operation_id, Role("ads"), 2_000))
    sim.until(lambda: sim.clients.answer(request) is not None)

    assert sim.clients.answer(request).ok
    assert not leader.leads
    assert not any(refusals)
