"""The relay: every byte arrives in order, ends are passed on, and an end that takes nothing holds up its peer."""

import select
import socket
import struct
from collections.abc import Iterator

import pytest

from mesos_actor.features.gateway.shell.port_sharing.relay import CHUNK_BYTES, Relay, shared_counters

pytestmark = pytest.mark.zmq

PATTERN = bytes(range(251)) * 300


class Bench:
    """A relay between `client`, by TCP, and `master`, by a unix socket, which the test moves on by `turn`."""

    client: socket.socket
    master: socket.socket

    def __init__(self) -> None:
        self.epoll = select.epoll()
        self.relay = Relay(self.epoll, shared_counters())
        with socket.create_server(("127.0.0.1", 0)) as server:
            self.client = socket.create_connection(server.getsockname())
            outer, _ = server.accept()
        self.master, inner = socket.socketpair()
        for one in (outer, inner, self.client, self.master):
            one.setblocking(False)
            one.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 14)
        self.relay.join(outer, inner)

    def turn(self) -> int:
        """Handle everything that epoll tells now; how much it was."""
        told = self.epoll.poll(0)
        for descriptor, events in told:
            if end := self.relay.ends.get(descriptor):
                self.relay.on_event(end, events)
        return len(told)

    def arrived(self, at: socket.socket, count: int = 1 << 20) -> bytes:
        """What arrives next; empty for an end."""
        for _ in range(10_000):
            try:
                return at.recv(count)
            except BlockingIOError:
                if not self.turn():
                    select.select([at.fileno(), self.epoll.fileno()], [], [], 5)
        raise AssertionError("nothing arrived")

    def settled(self) -> None:
        """Turn until nothing is told any more; fails when that never happens, which would be a busy loop."""
        for _ in range(1_000):
            if not self.turn() and not self.epoll.poll(0.01):
                return
        raise AssertionError("epoll tells of something for ever")

    def pending(self) -> int:
        return sum(len(end.pending) for end in self.relay.ends.values())


@pytest.fixture
def bench() -> Iterator[Bench]:
    bench = Bench()
    yield bench
    bench.relay.close()
    for one in (bench.client, bench.master, bench.epoll):
        one.close()


def fill(bench: Bench, source: socket.socket) -> int:
    """Send until nothing more is taken, all the way to the other end; how many bytes it was."""
    sent = 0
    while True:
        before = sent
        while True:
            try:
                sent += source.send(PATTERN[sent % 251 :][:CHUNK_BYTES])
            except BlockingIOError:
                break
        if sent == before:
            return sent
        bench.settled()


def test_bytes_pass_both_ways(bench: Bench) -> None:
    bench.client.send(b"\xffhello")
    assert bench.arrived(bench.master) == b"\xffhello"
    bench.master.send(b"welcome")
    assert bench.arrived(bench.client) == b"welcome"


@pytest.mark.parametrize("to_master", [True, False])
def test_an_end_that_takes_nothing_holds_up_its_peer_and_nothing_is_lost(bench: Bench, to_master: bool) -> None:
    source, sink = (bench.client, bench.master) if to_master else (bench.master, bench.client)

    sent = fill(bench, source)
    assert 0 < bench.pending() <= CHUNK_BYTES
    sink.send(b"the other way is free")
    assert bench.arrived(source) == b"the other way is free"
    source.shutdown(socket.SHUT_WR)

    got = bytearray()
    while data := bench.arrived(sink):
        got += data
    assert got == (PATTERN * (sent // len(PATTERN) + 1))[:sent]


def test_one_way_may_end_before_the_other(bench: Bench) -> None:
    bench.client.send(b"the last")
    bench.client.shutdown(socket.SHUT_WR)
    assert bench.arrived(bench.master) == b"the last"
    assert bench.arrived(bench.master) == b""

    bench.master.send(b"an answer")
    assert bench.arrived(bench.client) == b"an answer"
    bench.master.close()
    assert bench.arrived(bench.client) == b""
    bench.settled()
    assert bench.relay.ends == {}


def test_closing_the_masters_side_closes_the_peer_at_once(bench: Bench) -> None:
    bench.master.send(b"goodbye")
    bench.master.close()

    assert bench.arrived(bench.client) == b"goodbye"
    assert bench.arrived(bench.client) == b""
    bench.settled()
    assert bench.relay.ends == {}, "a peer that does not close its connection keeps none of ours"


def test_a_reset_ends_the_other_end(bench: Bench) -> None:
    bench.client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    bench.client.close()

    assert bench.arrived(bench.master) == b""
    bench.settled()
    assert bench.relay.ends == {}


def test_last_words_arrive_though_the_peer_still_sends(bench: Bench) -> None:
    bench.client.send(b"never read")
    bench.master.send(b"you are not admitted")
    bench.master.close()

    assert bench.arrived(bench.client) == b"you are not admitted"


@pytest.mark.parametrize("to_master", [True, False])
def test_a_sender_that_hangs_up_behind_a_full_end_costs_no_time(bench: Bench, to_master: bool) -> None:
    source, sink = (bench.client, bench.master) if to_master else (bench.master, bench.client)
    sent = fill(bench, source)
    source.close()

    bench.settled()
    got = 0
    while data := bench.arrived(sink):
        got += len(data)
    assert got == sent
    sink.close()
    bench.settled()
    assert bench.relay.ends == {}


@pytest.mark.parametrize("to_master", [True, False])
def test_a_full_end_that_hangs_up_ends_its_sender(bench: Bench, to_master: bool) -> None:
    source, sink = (bench.client, bench.master) if to_master else (bench.master, bench.client)
    fill(bench, source)
    sink.close()

    bench.settled()
    assert bench.relay.ends == {}
