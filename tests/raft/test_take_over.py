"""A follower that is told to take over campaigns at once, whatever else its leader sends in the same turn."""

from __future__ import annotations

import pytest

from mesos_actor.protocol.messages.raft import RequestVote, TakeOver
from tests.raft.group import Lone, entry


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
