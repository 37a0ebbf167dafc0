"""Frameworks that do not use their offers delay others only briefly, and working frameworks are not held back."""

import pytest

from mesos_actor.actors.master_parts.scheduling.offers.backoff import FREE_RETURNS, OfferBackoff
from mesos_actor.actors.settings import MasterSettings
from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.messages.scheduler import Decline
from mesos_actor.protocol.messages.values import Filters
from tests.actors.master_world import World, task


@pytest.fixture
def world() -> World:
    made = World(MasterSettings(max_missed_pings=100))
    made.agent()
    return made


@pytest.mark.slow
@pytest.mark.parametrize("silent", [1, 120])
def test_another_principal_waits_half_a_second_for_silent_frameworks(world: World, silent: int) -> None:
    for number in range(silent):
        world.framework(f"silent{number}", principal="bob")
    world.framework("f", principal="alice")

    world.advance(300)
    assert world.offers("f") == []
    world.advance(200)
    assert len(world.offers("f")) == 1


@pytest.mark.parametrize(("waiting", "has_answered"), [("bob", False), ("alice", True)])
def test_the_own_principal_and_a_framework_that_has_answered_have_the_usual_time(
    world: World, waiting: str, has_answered: bool
) -> None:
    slow = world.framework("slow", principal="bob")
    if has_answered:
        (offer,) = world.offers("slow")
        world.deliver("peer:slow/framework", Decline(slow, (offer.offer_id,), Filters(0)), "bob")
    world.framework("f", principal=waiting)

    world.advance(4_900)
    assert world.master.offers.of_framework(slow)
    world.advance(200)
    assert not world.master.offers.of_framework(slow)


def test_a_slow_framework_keeps_its_next_offer_when_nobody_waits(world: World) -> None:
    world.framework("slow", principal="bob")
    other = world.framework("f", principal="alice")
    world.advance(500)
    (offer,) = world.offers("f")
    world.deliver("peer:f/framework", Decline(other, (offer.offer_id,), Filters(60_000)), "alice")

    world.advance(9_000)

    assert len(world.offers("slow")) == 1


@pytest.mark.slow
def test_a_slow_framework_gets_its_time_although_another_principal_always_waits(world: World) -> None:
    slow, other = world.framework("slow", principal="bob"), world.framework("f", principal="alice")
    held_ms = longest_ms = 0
    for _ in range(400):
        world.advance(100)
        for offer in world.offers("f"):
            world.deliver("peer:f/framework", Decline(other, (offer.offer_id,), Filters(100)), "alice")
        held_ms = held_ms + 100 if world.master.offers.of_framework(slow) else 0
        longest_ms = max(longest_ms, held_ms)

    assert longest_ms >= 4_500


def test_offers_that_came_together_and_are_declined_one_by_one_count_once() -> None:
    backoff, framework = OfferBackoff(), FrameworkId("f")
    paused = []
    for _ in range(FREE_RETURNS + 1):
        backoff.offered(framework)
        paused.append(sum(backoff.declined(framework, 0) for _ in range(100)))

    assert paused == [0] * FREE_RETURNS + [1]


def test_a_launch_ends_the_pause_that_declines_have_earned(world: World) -> None:
    world.agent("b")
    framework = world.framework()
    kept, *others = world.offers()
    for _ in range(FREE_RETURNS + 1):
        world.deliver("peer:f/framework", Decline(framework, (others[0].offer_id,), Filters(0)))
        others = world.offers()
    assert others == []

    world.launch(framework, [kept], task("t"))

    assert world.offers()
