"""A directed case of the state machine. It must pass as the code is, and fail with a planted bug."""

import msgspec

from mesos_actor.protocol.ids import ClusterId, OperationId, Role, Term
from mesos_actor.protocol.messages.registry import Command, FoundCluster, SetWeight
from mesos_actor.raft.rules.registry_records import Applied
from mesos_actor.raft.state_machine import (
    PROPOSAL,
    Proposal,
    RegistryStateMachine,
    encode_proposal,
)

CLUSTER = ClusterId("c")
FOUND = FoundCluster(CLUSTER, (("a", "1" * 32),), "", 0)


def weight(operation: str, milli: int, term: int = 1) -> bytes:
    return encode_proposal(Proposal(OperationId(operation), Term(term), SetWeight(Role("r"), milli)))


def founded() -> RegistryStateMachine:
    machine = RegistryStateMachine()
    machine.apply(1, encode_proposal(Proposal(OperationId("found"), Term(1), FOUND)))
    return machine


def value(machine: RegistryStateMachine) -> int:
    return machine.state.weights[Role("r")].weight_milli


def check_a_repeat_gets_the_records_as_they_stand_now() -> None:
    machine = founded()
    machine.apply(1, weight("x-P1", 10))
    machine.apply(1, weight("x-P2", 20))
    again = machine.apply(1, weight("x-P1", 10))
    assert again is not None and isinstance(again.outcome, Applied)
    assert value(machine) == 20
    assert again.outcome.records == (machine.state.weights[Role("r")],)


def with_version(command: Command, version: int) -> bytes:
    """An entry of term 1, as a release with another format has written it."""
    return PROPOSAL + msgspec.msgpack.encode(Proposal(OperationId("x-P1"), Term(1), command, version=version))
