"""The leading master tells watchers what changes."""

import pytest

from mesos_actor.actors.master_parts import changes
from mesos_actor.actors.master_parts import changes as change_rows
from mesos_actor.features.gateway.mirroring.mirror import Mirror
from mesos_actor.protocol.ids import OperationId, Term
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.messages.values import Discovery
from mesos_actor.protocol.messages.watching import Changes, Watch
from mesos_actor.protocol.task_state import TaskState
from tests.actors.master_parts.watchers import among_teams, watch
from tests.actors.master_world import World, task
from tests.features.gateway.gateway_world import GATEWAY, follow


def test_many_changes_are_told_in_one_message() -> None:
    world, mirror = World(), Mirror()
    framework, agent_id = world.run()
    follow(world, mirror)
    world.agent("b")
    mirror.apply(world.one(GATEWAY, Changes))

    for number, state in enumerate((TaskState.STARTING, TaskState.RUNNING, TaskState.FINISHED)):
        world.update(framework, agent_id, state, number=number, after=number - 1 if number else None)
    world.deliver(GATEWAY, mirror.question)
    world.advance(50)

    (row,) = world.one(GATEWAY, Changes).tasks
    assert [state for _, state, _, _ in row.history] == ["STAGING", "STARTING", "RUNNING", "FINISHED"]


def test_a_large_batch_of_changes_is_followed_by_a_pause() -> None:
    world, mirror = World(), Mirror()
    framework = world.framework()
    world.agent()
    follow(world, mirror)
    world.launch(framework, world.offers(), *(task(f"t{n}") for n in range(4)))
    world.advance(0)
    (answer,) = world.take(GATEWAY, Changes)
    mirror.apply(answer)
    world.deliver(GATEWAY, mirror.question)
    world.agent("b")

    world.advance(0)
    assert world.take(GATEWAY, Changes) == []
    world.advance(changes.MAX_PAUSE_US // 1_000)
    assert len(world.take(GATEWAY, Changes)) == 1


@pytest.mark.slow
def test_nothing_is_noted_while_nobody_watches() -> None:
    world = World()
    world.run()
    log = world.master.led.tables.changes
    assert not log.notes

    follow(world, Mirror())
    world.agent("b")
    assert log.notes

    world.lose_link("peer:gateway")
    world.advance(2 * changes.AWAY_US // 1_000)
    world.agent("c")
    world.advance(2 * changes.AWAY_US // 1_000)
    world.agent("d")
    assert not log.notes


def test_a_watcher_that_comes_back_goes_on_where_it_was() -> None:
    world, mirror = World(), Mirror()
    world.run()
    follow(world, mirror)
    question = mirror.question
    world.agent("b")
    world.advance(50)
    world.take(GATEWAY, Changes)  # lost on its way
    world.lose_link("peer:gateway")
    world.advance(1_000)

    world.deliver(GATEWAY, question)
    world.advance(50)

    (answer,) = world.take(GATEWAY, Changes)
    assert not answer.restarted
    assert [row.info.hostname for row in answer.agents] == ["b"]


def test_a_watcher_that_is_too_far_behind_starts_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "MAX_NOTES", 5)
    world, mirror = World(), Mirror()
    follow(world, mirror)
    world.agent("a")
    world.advance(50)
    world.take(GATEWAY, Changes)
    for name in "bcdefg":
        world.agent(name)
    world.advance(5_000)
    assert not world.master.led.tables.changes.notes

    world.deliver(GATEWAY, mirror.question)

    answer = world.one(GATEWAY, Changes)
    assert answer.restarted
    assert len(answer.agents) == 7


def test_a_page_ends_after_the_row_that_fills_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_rows, "MAX_PAGE_BYTES", 10_000)
    world = World()
    world.agent()
    large = Discovery(labels=(("key", "x" * 6_000),))
    world.launch(world.framework(), world.offers(), *(task(name, discovery=large) for name in "tuv"))

    world.deliver(GATEWAY, Mirror().question)

    page = world.one(GATEWAY, Changes)
    assert len(page.tasks) == 2 and page.copied


def test_the_full_state_is_sent_in_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change_rows, "MAX_ROWS", 2)
    world, mirror = World(), Mirror()
    world.run()
    for name in "bcde":
        world.agent(name)

    told = []
    for _ in range(20):
        world.deliver(GATEWAY, mirror.question)
        answer = world.one(GATEWAY, Changes)
        told.append(answer.copied)
        mirror.apply(answer)
        if mirror.whole:
            break
        world.agent(f"late{len(told)}")

    assert len(told) > 3
    assert told[-1] == 0
    follow(world, mirror)  # what changed meanwhile


def test_a_question_that_comes_again_is_answered_at_once() -> None:
    world, mirror = World(), Mirror()
    follow(world, mirror)
    world.deliver(GATEWAY, Watch(OperationId("next"), mirror.question.term, mirror.question.position))
    assert world.take(GATEWAY, Changes) == []

    world.deliver(GATEWAY, Watch(OperationId("next"), mirror.question.term, mirror.question.position))

    assert world.one(GATEWAY, Changes).operation_id == "next"


def test_only_a_holder_of_the_clusters_key_may_watch() -> None:
    world = World()

    world.deliver("peer:bob/x", Watch(OperationId("w")), principal="bob")

    assert world.one("peer:bob/x", Refused).reason == "unauthorized"


def test_watchers_have_a_bound(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "MAX_WATCHERS", 1)
    world = World()
    world.deliver("peer:a/x", Watch(OperationId("w")))

    world.deliver("peer:b/x", Watch(OperationId("w")))

    assert world.one("peer:b/x", Refused).reason == "full"


def test_another_leader_tells_everything_anew() -> None:
    world, mirror = World(), Mirror()
    world.run()
    follow(world, mirror)
    assert mirror.question.term == Term(1)

    world.start()
    follow(world, mirror)

    assert mirror.question.term == Term(2)


def test_a_client_that_never_moves_on_starts_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(changes, "MAX_NOTES", 1)
    world = among_teams()
    (first,) = watch(world)
    world.agent()

    assert [one.restarted for one in watch(world, first.position)] == [True]
