"""The sums that the backlogs of an agent's executors share."""

from __future__ import annotations

from collections import Counter

from mesos_actor.features.mesos_api.agent.event_backlog import MAX_WAITING_BYTES, EventBacklog


def test_a_teams_backlogs_are_full_together_until_their_messages_have_gone() -> None:
    totals_bytes = Counter[str]()
    first, second, other = (EventBacklog[int](totals_bytes, team.lower) for team in ("lab", "lab", "ads"))
    first.add(1, MAX_WAITING_BYTES)
    second.add(2, 1)
    assert [first.is_full, second.is_full, other.is_full] == [True, True, False]

    assert second.take() == 2 and not first.is_full
    first.clear()
    assert list(totals_bytes) == []
