"""Commands are written, and applied, by the newest rules that every master's release knows."""

from __future__ import annotations

import msgspec
import pytest

from mesos_actor.protocol.ids import OperationId, Principal, Role, Term
from mesos_actor.protocol.messages.registry import BASE_VERSION, Propose, SetWeight
from mesos_actor.raft.state_machine import Proposal, RegistryStateMachine, encode_proposal, proposal_of
from tests.raft.group import Group, Letter, founded

ALICE = Principal("alice")
NEXT_VERSION = BASE_VERSION + 1


@pytest.fixture(autouse=True)
def newer_rules(monkeypatch: pytest.MonkeyPatch) -> None:
    """A release need not have newer rules than the one before it."""
    monkeypatch.setattr("mesos_actor.raft.membership.FORMAT_VERSION", NEXT_VERSION)
    monkeypatch.setattr("mesos_actor.raft.state_machine.FORMAT_VERSION", NEXT_VERSION)


def of_older_release(group: Group, *names: str) -> None:
    """What these masters say is what the previous release says."""

    def grow_old(letter: Letter) -> bool:
        if letter.source in names:
            origin = msgspec.structs.replace(letter.message.origin, version=BASE_VERSION)  # type: ignore[attr-defined]
            letter.message = msgspec.structs.replace(letter.message, origin=origin)
        return False

    group.lose = grow_old


def test_newer_rules_begin_when_the_last_master_knows_them() -> None:
    group = founded()
    of_older_release(group, "b", "c")
    group.run(1)
    versions = [group.up["a"].members.version]
    of_older_release(group, "c")
    group.run(1)
    versions.append(group.up["a"].members.version)
    group.heal()
    group.run(1)

    assert list(versions) == [BASE_VERSION, BASE_VERSION]
    assert group.up["a"].members.version == NEXT_VERSION


def test_a_master_that_was_not_heard_of_may_be_of_the_previous_release() -> None:
    group = founded()
    group.crash("c")
    group.restart("b")
    group.restart("a")
    group.elect("a")

    assert group.up["a"].members.version == BASE_VERSION


@pytest.mark.parametrize("limit", [BASE_VERSION, BASE_VERSION - 1])
def test_one_master_holds_the_version_for_all(limit: int) -> None:
    group = founded()
    seen = []
    for name in "abc":
        for other in "abc":
            group.up[other].members.limit_version(limit if other == name else 0)
        group.run(1)
        seen.append(group.up["a"].members.version)

    assert seen == [BASE_VERSION] * 3


def test_a_single_master_uses_its_own_newest_version() -> None:
    assert founded(1).up["a"].members.version == NEXT_VERSION


def test_the_first_command_ends_the_old_rules_of_a_restored_registry() -> None:
    machine = RegistryStateMachine()
    message = Propose(OperationId("x-P1"), Term(1), SetWeight(Role("r"), 1))

    machine.apply(1, encode_proposal(proposal_of(message, NEXT_VERSION)))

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
