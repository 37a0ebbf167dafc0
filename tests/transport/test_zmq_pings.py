"""The transport's pings. Silence is counted in sweeps, so the tests run the sweeps themselves."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import zmq

from mesos_actor.protocol.ids import Node, Term, address
from mesos_actor.protocol.messages.agents import Ping
from mesos_actor.transport import codec
from mesos_actor.transport.codec import Batch
from mesos_actor.transport.settings import TransportSettings
from mesos_actor.transport.tcp_progress import TcpProgress
from tests.transport.zmq_world import QUICK, ZmqEnd, ZmqWorld, cluster_keys

HOUR_MS = 3_600_000
MANUAL = TransportSettings(sweep_ms=HOUR_MS, heartbeat_interval_ms=2 * HOUR_MS, heartbeat_timeout_ms=6 * HOUR_MS)


class Link:
    """A client that is connected to a master."""

    def __init__(self, world: ZmqWorld, directory: Path) -> None:
        keys = cluster_keys(directory)
        self.world = world
        self.master, self.client = world.listening(keys, settings=MANUAL), world.end(keys, settings=MANUAL)
        self.client.send(address(self.master.node, "master"), Ping(Term(1)))
        world.run_until(lambda: bool(self.master.delivered))

    def sweep(self, end: ZmqEnd, times: int) -> None:
        """Run sweeps, while the loop and so the peer stand still."""
        for _ in range(times):
            end.transport._sweep()

    def wait_for_frame(self) -> None:
        counters = self.client.transport.counters
        before = counters["frames_received"]
        self.world.run_until(lambda: counters["frames_received"] > before)


@pytest.fixture
def link(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Link]:
    monkeypatch.setattr("mesos_actor.transport.zmq_sockets.keep_alive", lambda *_: None)  # TCP takes no such times
    world = ZmqWorld()
    yield Link(world, tmp_path)
    world.close()


def test_a_master_that_does_not_answer_is_lost_after_the_timeout(link: Link) -> None:
    link.sweep(link.client, 7)
    assert not link.client.lost

    link.sweep(link.client, 1)
    assert link.client.lost == [link.master.node]


def test_a_master_that_answers_stays_connected_and_pings_are_no_use_of_the_link(link: Link) -> None:
    state = link.client.transport._links[link.master.node]
    used_us = state.used_us
    for _ in range(5):
        link.sweep(link.client, 7)
        link.wait_for_frame()

    assert link.client.lost == []
    assert link.master.lost == []
    assert state.used_us == used_us
    # The release, one message, and the pings. An answer is not answered.
    assert link.client.transport.counters["frames_sent"] == 2 + 5


def test_a_client_whose_loop_is_blocked_stays_connected(link: Link) -> None:
    link.sweep(link.master, 100)

    assert not link.master.lost


@pytest.mark.parametrize("ping", [False, True])
def test_every_decoder_reads_whether_a_frame_is_a_ping(ping: bool) -> None:
    data, decoder = Batch(ping).frame(Node("peer:1"), 2, 3), codec._FrameDecoder()
    frames = [decoder.decode(data), codec.open_frame(data, late=True)[0], codec._read_frame_by_message(data)[0]]
    decoder.build()

    assert [frame.ping for frame in (*frames, decoder.decode(data))] == [ping] * 4


def test_tcp_watches_both_sides_and_the_heartbeats_of_zeromq_are_off(tmp_path: Path) -> None:
    world, keys = ZmqWorld(), cluster_keys(tmp_path)
    master, client = world.listening(keys), world.end(keys)
    client.transport.watch(master.node)
    ends = [master.transport._state.listener, client.transport._links[master.node].dialled]
    options = (zmq.HEARTBEAT_IVL, zmq.TCP_KEEPALIVE, zmq.TCP_MAXRT)

    found = [[end.socket.getsockopt(option) for option in options] for end in ends if end is not None]

    world.close()
    assert found == [[0, 1, QUICK.heartbeat_timeout_ms]] * 2


@pytest.mark.parametrize(
    ("step", "is_lost"),
    [
        (TcpProgress(0, 1, 0), False),
        (TcpProgress(1, 0, 1), False),
        (TcpProgress(1, 0, 0), True),
        (TcpProgress(0, 0, 1), True),
    ],
    ids=["a long frame arrives", "a long frame leaves", "a frozen peer's kernel acknowledges", "nothing gets through"],
)
def test_an_unanswered_ping_ends_no_link_while_bytes_move(
    link: Link, monkeypatch: pytest.MonkeyPatch, step: TcpProgress, is_lost: bool
) -> None:
    readings = (TcpProgress(*(number * value for value in step)) for number in range(1_000))
    monkeypatch.setattr("mesos_actor.transport.zmq.read_progress", lambda _: next(readings))

    link.sweep(link.client, 30)

    assert bool(link.client.lost) == is_lost


def test_both_sides_read_the_counters_of_their_real_connection(link: Link) -> None:
    ends = [(link.client.transport, link.master.node), (link.master.transport, link.client.node)]
    before = [transport._progress_of(transport._links[node]) for transport, node in ends]
    link.sweep(link.client, 2)
    link.wait_for_frame()

    after = [transport._progress_of(transport._links[node]) for transport, node in ends]
    assert all(map(TcpProgress.has_moved_since, after, before, strict=True))
