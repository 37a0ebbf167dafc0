"""Silent connections: left alone while there are descriptors, the oldest closed when these run short."""

from mesos_actor.transport.handshakes import Handshakes


def test_ten_thousand_may_connect_at_once_while_there_are_descriptors() -> None:
    handshakes = Handshakes(20_000)

    assert not any(handshakes.accepted(descriptor) for descriptor in range(10, 10_010))
    assert handshakes.surplus() == []


def test_the_oldest_silent_connections_are_closed_when_descriptors_run_low() -> None:
    handshakes = Handshakes(128)
    for descriptor in range(10, 112):
        assert not handshakes.accepted(descriptor)
    handshakes.remove(10)  # it has said who it is

    assert handshakes.accepted(112)
    surplus = handshakes.surplus()
    assert [descriptor for descriptor, _ in surplus] == [11, 12]
    handshakes.remove(11)
    handshakes.remove(12)
    assert handshakes.surplus() == []


def test_a_shortage_lasts_although_the_freed_descriptors_are_low_ones() -> None:
    """Otherwise the table fills up again unnoticed, and then nothing is accepted until the handshakes time out."""
    handshakes = Handshakes(128)
    for descriptor in range(10, 113):
        handshakes.accepted(descriptor)
    for _ in range(1_000):
        (oldest, _number), *_ = surplus = handshakes.surplus()
        for descriptor, _number in surplus:
            handshakes.remove(descriptor)
        assert handshakes.accepted(oldest)

    for descriptor in handshakes.numbers():
        handshakes.remove(descriptor)
    assert not any(handshakes.accepted(descriptor) for descriptor in range(10, 112))


def test_a_descriptor_that_is_another_connections_by_now_is_not_taken_for_the_old_one() -> None:
    handshakes = Handshakes(16)
    handshakes.accepted(5)
    ((descriptor, number),) = handshakes.surplus()
    assert handshakes.is_still(descriptor, number)
    handshakes.remove(5)
    handshakes.accepted(5)

    assert not handshakes.is_still(descriptor, number)
