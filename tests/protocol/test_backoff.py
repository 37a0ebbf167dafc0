"""Waits double from the first to the longest."""

from mesos_actor.protocol.backoff import Backoff, Repeats

SECOND = 1_000_000


def test_waits_double_up_to_the_longest_and_begin_anew() -> None:
    waits = Backoff(2, 9)

    assert [waits.next() for _ in range(5)] == [2, 4, 8, 9, 9]
    waits.reset()
    assert waits.wait == 2
    assert waits.next() == 2
    assert waits.next() == 4


def test_failures_that_were_counted_elsewhere_are_made_up_for() -> None:
    waits = Backoff(0.25, 60.0)

    assert [Backoff(0.25, 60.0, failures).wait for failures in range(12)] == [waits.next() for _ in range(12)]
    assert Backoff(1, 1_000, 10**9).wait == 1_000


def test_the_pause_doubles_up_to_the_longest() -> None:
    repeats: Repeats[str] = Repeats(2 * SECOND, 5 * SECOND)
    repeats.expect("a", 0)

    asked = [now for now in range(20) if repeats.due(now * SECOND)]

    assert asked == [2, 6, 11, 16]


def test_a_poller_gets_through_ever_more_rarely_until_it_is_answered() -> None:
    repeats: Repeats[str] = Repeats(2 * SECOND, 5 * SECOND)

    assert [now for now in range(20) if repeats.admit("a", now * SECOND)] == [0, 2, 6, 11, 16]
    repeats.settle("a")
    assert repeats.admit("a", 20 * SECOND)


def test_what_is_settled_is_not_asked_for_again() -> None:
    repeats: Repeats[str] = Repeats(SECOND, SECOND)
    for key in "abc":
        repeats.expect(key, 0)

    repeats.settle("b")
    repeats.settle("never asked for")

    assert repeats.due(SECOND) == ["a", "c"]
    repeats.clear()
    assert repeats.due(10 * SECOND) == []
    assert len(repeats) == 0


def test_asking_anew_begins_with_the_first_pause() -> None:
    repeats: Repeats[str] = Repeats(SECOND, 8 * SECOND)
    repeats.expect("a", 0)
    assert repeats.due(SECOND) == ["a"]

    repeats.expect("a", SECOND)

    assert repeats.due(2 * SECOND) == ["a"]
