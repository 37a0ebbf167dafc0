"""The sum that the backlogs of an agent's executors share."""

from mesos_actor.features.mesos_api.agent.executor_events import MAX_WAITING_BYTES, BacklogTotal, EventBacklog


def test_backlogs_are_full_together_until_their_messages_have_gone() -> None:
    total = BacklogTotal()
    first, second = EventBacklog[int](total), EventBacklog[int](total)
    first.add(1, MAX_WAITING_BYTES)
    second.add(2, 1)
    assert all(backlog.is_full for backlog in (first, second))

    assert second.pop() == 2
    assert not first.is_full
    first.clear()
    assert total.size_bytes == 0
