"""What the registry's commands do to invitations, keys, members and agents."""

import pytest
from msgspec.structs import replace

from mesos_actor.protocol.ids import OperationId
from mesos_actor.protocol.messages.hosts import Cordon
from mesos_actor.protocol.messages.registry import (
    AddInvitation,
    AdmitAgent,
    AdmitFramework,
    ChangeMembers,
    RedeemInvitation,
    RemoveFramework,
    RemoveKeys,
    SetCordon,
    UpdateAgent,
)
from mesos_actor.raft.rules import key_rules
from mesos_actor.raft.rules.registry_records import Applied
from mesos_actor.raft.rules.registry_state import apply
from tests.raft.registry_samples import F0, FRAMEWORK, INFO, S0, denied, done, state


def invitation(letter: str, uses: int = 1, expires_us: int = 100, now_us: int = 1) -> AddInvitation:
    return AddInvitation(letter * 40, "ann", uses, expires_us, "alice", now_us)


def test_an_invitation_admits_as_many_keys_as_it_has_uses() -> None:
    new = state()
    name = done(apply(new, invitation("i", uses=2))).key_id
    for letter in "aab":  # a repetition is no use
        done(apply(new, RedeemInvitation(name, letter * 40, "h", 2)))

    assert denied(apply(new, RedeemInvitation(name, "c" * 40, "h", 2)))[0] == "invalid"


def test_only_a_spent_invitation_makes_space_for_another(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_rules, "MAX_INVITATIONS", 2)
    new = state()
    apply(new, invitation("a", expires_us=10))
    apply(new, invitation("b"))

    assert "2 invitations are open" in denied(apply(new, invitation("c", now_us=5)))[1]
    done(apply(new, invitation("c", now_us=20)))
    assert sorted(one.public[0] for one in new.invitations.values()) == ["b", "c"]


def test_each_change_of_the_members_is_counted() -> None:
    new = state()

    assert [done(apply(new, ChangeMembers((("h1:5050", disk),), 1))).member_changes for disk in "xy"] == [1, 2]


def test_removing_a_hosts_key_spares_the_other_hosts_and_the_users_who_work_there() -> None:
    new = state()
    for_hosts = done(apply(new, replace(invitation("h", uses=2), user=""))).key_id
    for_ann = done(apply(new, invitation("u"))).key_id
    for name, letter, host in ((for_hosts, "a", "h1"), (for_hosts, "b", "h2"), (for_ann, "c", "h1")):
        done(apply(new, RedeemInvitation(name, letter * 40, host, 2)))

    apply(new, RemoveKeys("h1"))

    assert sorted(one.public[0] for one in new.keys.values()) == ["b", "c"]


@pytest.mark.parametrize(("first", "second", "expected"), [("fan", "", "fan"), ("fan", "disk", "disk")])
def test_a_second_cordon_keeps_the_reason_unless_it_gives_one(first: str, second: str, expected: str) -> None:
    new = state()
    apply(new, AdmitAgent(INFO, "r", 1))
    apply(new, SetCordon(S0, Cordon(1, first)))

    assert done(apply(new, SetCordon(S0, Cordon(2, second)))).cordon == Cordon(1, expected)


def test_an_agent_that_is_as_it_was_evicts_nothing_from_a_full_registry() -> None:
    new = state()
    record = done(apply(new, AdmitAgent(INFO, "r", 1)))
    apply(new, AdmitFramework(FRAMEWORK, OperationId("o"), 1))
    apply(new, RemoveFramework(F0, 2))
    new.max_bytes = 1

    assert apply(new, UpdateAgent(S0, INFO, 3)) == Applied((record,))


def test_a_principal_above_a_bound_that_was_lowered_gets_no_more_frameworks() -> None:
    new = state()
    for name in "ab":
        apply(new, AdmitFramework(FRAMEWORK, OperationId(name), 1))

    assert denied(apply(new, AdmitFramework(FRAMEWORK, OperationId("c"), 1, max_frameworks=1)))[0] == "full"
