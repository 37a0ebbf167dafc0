"""Both ends of a link, over simulated connections that are cut at random bytes."""

import random

import pytest

from mesos_actor.features.slurm.link import WINDOW_BYTES, Frame, Kind, Link


class Direction:
    def __init__(self, sender: Link, receiver: Link) -> None:
        self.sender = sender
        self.receiver = receiver
        self.in_flight = b""
        self.sent: list[bytes] = []
        self.received: list[bytes] = []

    def move(self, written_bytes: int, read_bytes: int) -> None:
        self.in_flight += self.sender.pop_output(written_bytes)
        self.received += [frame.data for frame in self.receiver.feed(self.in_flight[:read_bytes])]
        self.in_flight = self.in_flight[read_bytes:]
        assert self.received == self.sent[: len(self.received)]


def simulate(kind: type[Link], seed: int) -> None:
    """What has arrived is always the beginning of what was sent, and in the end all of it."""
    chance = random.Random(seed)
    srun = kind()
    keeper = kind()
    directions = [Direction(srun, keeper), Direction(keeper, srun)]
    for _ in range(300):
        direction = chance.choice(directions)
        if chance.random() < 0.3:
            direction.sent.append(chance.randbytes(chance.randrange(30)))
            direction.sender.send(Kind.OUTPUT, direction.sent[-1])
        direction.move(chance.randrange(90), chance.randrange(90))

        if chance.random() < 0.1:
            for direction in directions:
                direction.in_flight = b""
                direction.sender.reconnect()

    for direction in directions:
        direction.move(WINDOW_BYTES, WINDOW_BYTES)
        assert direction.received == direction.sent


def test_nothing_is_lost_or_doubled() -> None:
    for seed in range(30):
        simulate(Link, seed)


class DoesNotRepeat(Link):
    def reconnect(self) -> None:
        super().reconnect()
        self._unsent.clear()


class KeepsHalfAFrame(Link):
    def reconnect(self) -> None:
        half = self._decoder
        super().reconnect()
        self._decoder = half


class TakesRepeats(Link):
    def reconnect(self) -> None:
        super().reconnect()
        self._received = max(0, self._received - 1)


@pytest.mark.parametrize("bug", [DoesNotRepeat, KeepsHalfAFrame, TakesRepeats])
def test_a_planted_bug_is_noticed(bug: type[Link]) -> None:
    with pytest.raises(AssertionError):
        simulate(bug, seed=0)


def test_the_window_opens_when_its_acknowledgement_is_repeated() -> None:
    keeper = Link()
    srun = Link()
    keeper.send(Kind.OUTPUT, bytes(WINDOW_BYTES))
    srun.feed(keeper.pop_output(2 * WINDOW_BYTES))
    srun.pop_output(100)
    was_full = keeper.is_full

    srun.reconnect()
    keeper.feed(srun.pop_output(100))

    assert was_full is True
    assert keeper.is_full is False


@pytest.mark.parametrize("size_bytes", [1_000, 64 << 10])
def test_a_stream_keeps_the_window_open_with_few_acknowledgements(size_bytes: int) -> None:
    keeper = Link()
    srun = Link()
    acknowledgements = 0
    for _ in range(2 * WINDOW_BYTES // size_bytes):
        keeper.send(Kind.OUTPUT, bytes(size_bytes))
        srun.feed(keeper.pop_output(WINDOW_BYTES))
        answer = srun.pop_output(100)
        acknowledgements += bool(answer)
        keeper.feed(answer)
        assert not keeper.is_full

    assert acknowledgements <= 10


def test_a_new_keeper_gets_no_start_from_a_link_that_is_closing() -> None:
    keeper = Link()
    srun = Link()
    srun.feed(keeper.pop_output(100))
    srun.send(Kind.START, b"command")
    keeper.feed(srun.pop_output(100))
    keeper.send(Kind.EXIT, b"0")
    srun.feed(keeper.pop_output(100))

    srun.close()
    srun.reconnect()

    assert Link().feed(srun.pop_output(100)) == [Frame(Kind.CLOSE)]


def test_a_link_can_be_closed_without_its_state() -> None:
    keeper = Link()
    keeper.feed(Frame(Kind.START, number=1).encode())
    shepherd = Link()
    shepherd.close()
    shepherd.reconnect()

    assert keeper.feed(shepherd.pop_output(100)) == [Frame(Kind.CLOSE)]
