"""The memory of postponed messages is bounded per principal, over all of its frameworks."""

import pytest

from mesos_actor.actors.master_parts.sessions import Postponed
from mesos_actor.protocol.ids import AgentId, FrameworkId, OfferId, Principal, TaskId
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.scheduler import Accept, Decline, Reconcile
from mesos_actor.protocol.messages.values import Command, Launch, Task
from mesos_actor.protocol.resources.bundle import Resources

ANN, BOB = Principal("ann"), Principal("bob")
F, T = FrameworkId("f"), TaskId("t")
LARGE = {
    "many tasks": Accept(F, (), (Launch((Task(T, Resources()),) * 40_000),)),
    "long tasks": Accept(F, (), (Launch((Task(T, Resources(), data=bytes(15_000)),) * 1_000),)),
    "short arguments": Accept(F, (), (Launch((Task(T, Resources(), Command(("ab",) * 1_000)),) * 200),)),
    "offers": Decline(F, (OfferId("o"),) * 200_000),
    "questions": Reconcile(F, ((T, AgentId("")),) * 60_000),
}


def fill(postponed: Postponed, message: Message) -> list[FrameworkId]:
    return [name for name in map(FrameworkId, "0123456789") if postponed.put(name, ANN, message)]


@pytest.mark.parametrize("message", LARGE.values(), ids=LARGE)
def test_more_frameworks_give_a_principal_no_more_space(message: Message) -> None:
    postponed = Postponed()

    assert 4 <= len(fill(postponed, message)) <= 6
    assert not postponed.has_space(F, ANN) and postponed.has_space(F, BOB)


@pytest.mark.slow
def test_the_rest_of_a_message_keeps_its_place_and_all_space_returns() -> None:
    postponed, message = Postponed(), LARGE["many tasks"]
    queued = fill(postponed, message)

    assert postponed.pop() == (queued[0], message)
    assert postponed.put(queued[0], ANN, message, first=True) and not postponed.has_space(F, ANN)
    postponed.forget(queued[1])
    while postponed:
        postponed.pop()

    assert fill(postponed, message) == queued
