"""Who is offered something after silence, and after giving everything back again and again."""

from itertools import pairwise

from mesos_actor.actors.master_parts.scheduling.offers.backoff import (
    FIRST_PAUSE_US,
    FREE_RETURNS,
    MAX_PAUSE_US,
    MAX_REST_US,
    OfferBackoff,
)
from mesos_actor.protocol.ids import FrameworkId, Principal

BOB, ALICE = Principal("bob"), Principal("alice")
CROWD = [FrameworkId(f"f{number}") for number in range(5)]
A, B = FrameworkId("a"), FrameworkId("b")


def silent() -> OfferBackoff:
    """The first of a crowd has let an offer run out at the time 0."""
    backoff = OfferBackoff()
    backoff.lapsed(CROWD[0], BOB, CROWD, 0)
    return backoff


def test_an_expired_offer_backs_off_only_new_frameworks_of_the_same_principal() -> None:
    backoff = silent()
    backoff.joined(A, ALICE)

    assert not any(backoff.is_eligible(framework, BOB) for framework in CROWD)
    assert backoff.is_eligible(A, ALICE)


def test_a_framework_that_has_answered_before_is_not_backed_off() -> None:
    backoff = OfferBackoff()
    assert not backoff.answered(CROWD[1], BOB)

    backoff.lapsed(CROWD[0], BOB, CROWD, 0)

    assert backoff.is_eligible(CROWD[1], BOB)


def test_backed_off_frameworks_take_turns_with_growing_delays() -> None:
    backoff = silent()
    times = []

    for _ in range(12):
        now_us = backoff.next_us()
        assert now_us is not None
        (turn,) = backoff.due(now_us)
        assert backoff.is_eligible(turn, BOB) and backoff.is_backed_off(turn, BOB)
        times.append(now_us)
        backoff.lapsed(turn, BOB, CROWD, now_us)

    pauses = [after - before for before, after in pairwise(times)]
    assert max(pauses) == MAX_PAUSE_US
    assert pauses[0] == FIRST_PAUSE_US
    assert pauses[-1] == MAX_PAUSE_US


def test_an_answer_ends_the_backoff() -> None:
    backoff = silent()
    assert backoff.due(FIRST_PAUSE_US - 1) == []
    (turn,) = backoff.due(FIRST_PAUSE_US)
    assert turn == CROWD[-1]  # who came last

    assert backoff.answered(turn, BOB)

    assert not backoff.is_backed_off(turn, BOB)
    assert backoff.due(FIRST_PAUSE_US) == [CROWD[-2]]


def test_a_new_framework_beside_one_that_hangs_is_served_at_once() -> None:
    backoff = OfferBackoff()
    backoff.answered(A, BOB)
    last_us = 3 * MAX_PAUSE_US
    for now_us in range(0, last_us + 1, MAX_PAUSE_US):
        backoff.due(now_us)
        backoff.lapsed(A, BOB, [A], now_us)

    backoff.joined(B, BOB)

    assert backoff.due(last_us) == [B]


def test_a_silent_framework_cannot_escape_backoff_under_another_name() -> None:
    backoff = OfferBackoff()
    backoff.lapsed(A, BOB, [A], 0)
    backoff.left(A, BOB)

    backoff.joined(B, BOB)
    assert backoff.is_backed_off(B, BOB)
    backoff.left(B, BOB)

    assert backoff.due(MAX_PAUSE_US) == []
    assert not backoff


def test_a_framework_that_declines_everything_is_delayed_until_it_launches() -> None:
    backoff = OfferBackoff()

    assert not any(backoff.returned(A, 0) for _ in range(FREE_RETURNS))
    rests = []
    for _ in range(12):
        assert backoff.returned(A, 0)
        assert not backoff.is_eligible(A, BOB)
        next_us = backoff.next_us()
        assert next_us is not None
        rests.append(next_us)
        assert backoff.due(next_us) == [A]

    assert rests == sorted(rests)
    assert rests[-1] == MAX_REST_US
    backoff.used(A)
    assert not backoff.returned(A, 0)


def test_frameworks_that_want_no_offers_do_not_block_the_others() -> None:
    backoff = silent()
    while not backoff.is_eligible(CROWD[0], BOB):
        now_us = backoff.next_us()
        assert now_us is not None and now_us <= 2 * FIRST_PAUSE_US
        backoff.due(now_us, has_offer=lambda _: False)

    assert all(backoff.is_backed_off(framework, BOB) for framework in CROWD)
