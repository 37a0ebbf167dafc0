"""Commands are written, and applied, by the previous release's rules until the upgrade is finished."""

from __future__ import annotations

import pytest

from mesos_actor.protocol import releases
from mesos_actor.protocol.errors import StorageError
from mesos_actor.protocol.ids import OperationId, Role, Term
from mesos_actor.protocol.messages.registry import BASE_VERSION, Propose, RaiseRelease, SetWeight
from mesos_actor.raft.state_machine import Proposal, RegistryStateMachine, encode_proposal, proposal_of
from tests.raft.group import founded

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
    finish = encode_proposal(Proposal(OperationId("x-P1"), Term(1), RaiseRelease(str(following)), version=BASE_VERSION))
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


def apply_with(machine: RegistryStateMachine, number: int, version: int) -> None:
    message = Propose(OperationId(f"x-P{number}"), Term(1), SetWeight(Role("r"), number))
    machine.apply(1, encode_proposal(proposal_of(message, version)))


def test_the_rules_never_go_back_and_are_part_of_a_snapshot() -> None:
    machine = founded(1).up["a"].machine
    apply_with(machine, 1, NEXT_VERSION)
    apply_with(machine, 2, BASE_VERSION)

    again = RegistryStateMachine()
    again.restore(machine.image())
    assert again.state.version == NEXT_VERSION


@pytest.mark.parametrize("version", range(1, BASE_VERSION))
def test_a_command_of_older_rules_is_refused_and_not_applied_by_others(version: int) -> None:
    machine = founded(1).up["a"].machine
    before = machine.image()

    with pytest.raises(StorageError, match="export a backup"):
        apply_with(machine, 1, version)
    assert machine.image() == before
