"""Commands are written, and applied, by the previous release's rules until the upgrade is finished."""

from __future__ import annotations

import pytest

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.ids import OperationId, Principal, Role, Term
from mesos_actor.protocol.messages.registry import BASE_VERSION, Propose, RaiseRelease, SetWeight
from mesos_actor.raft.state_machine import Proposal, RegistryStateMachine, encode_proposal, proposal_of
from tests.raft.group import founded

ALICE = Principal("alice")
NEXT_VERSION = BASE_VERSION + 1


@pytest.fixture(autouse=True)
def newer_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    """A release need not have newer rules than the one before it."""
    monkeypatch.setattr("mesos_actor.raft.membership.FORMAT_VERSION", NEXT_VERSION)
    monkeypatch.setattr("mesos_actor.raft.state_machine.FORMAT_VERSION", NEXT_VERSION)


def test_newer_rules_begin_with_the_finish_and_stop_an_older_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    older = founded(1).up["a"].machine
    replica = founded(1).up["a"]
    following = releases.THIS._replace(minor=releases.THIS.minor + 1)
    finish = encode_proposal(Proposal(OperationId("x-P1"), Term(1), RaiseRelease(str(following))))
    with monkeypatch.context() as patch:
        patch.setattr(releases, "THIS", following)
        assert replica.members.version == BASE_VERSION
        replica.machine.apply(1, finish)
        assert replica.members.version == NEXT_VERSION

    before = older.image()
    with pytest.raises(StorageError, match=f"mesos-actor {following}"):
        older.apply(1, finish)
    with pytest.raises(StorageError, match=f"mesos-actor {following}"):
        older.restore(replica.machine.image())
    assert older.image() == before


def test_the_first_command_ends_the_old_rules_of_a_restored_registry() -> None:
    machine = RegistryStateMachine()
    message = Propose(OperationId("x-P1"), Term(1), SetWeight(Role("r"), 1))

    machine.apply(1, encode_proposal(proposal_of(message, BASE_VERSION)))

    assert machine.state.version == BASE_VERSION


def foreign(machine: RegistryStateMachine, number: int, version: int) -> str:
    """Why a client may not weigh a role, in a command of that version; empty when it may."""
    operation, command = OperationId(f"x-P{number}"), SetWeight(Role("r"), number)
    result = machine.apply(1, encode_proposal(Proposal(operation, Term(1), command, version=version, principal=ALICE)))
    assert result is not None
    return getattr(result.outcome, "reason", "")


def test_the_rules_never_go_back_and_are_part_of_a_snapshot() -> None:
    machine, again = RegistryStateMachine(), RegistryStateMachine()
    for entry in founded(1).applied["a"]:
        machine.apply(entry[1], entry[2])

    assert [foreign(machine, n, version) for n, version in enumerate((1, 2, 1), 1)] == ["", *["unauthorized"] * 2]
    again.restore(machine.image())
    assert again.state.version == 2
    assert foreign(again, 4, 1) == "unauthorized"
