"""Connections that make ZeroMQ buffer too much are closed, and no others."""

import itertools
import socket
from contextlib import ExitStack

import psutil
import pytest
import zmq
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from mesos_actor.protocol.ids import AgentId, ExecutorId, FrameworkId, address
from mesos_actor.protocol.messages.scheduler import FromExecutor
from mesos_actor.transport import buffer_guard
from mesos_actor.transport.buffer_guard import FREE_BYTES, GROWTH_BYTES, Buffered, Growth, resident_bytes, to_close
from mesos_actor.transport.security import Keys
from mesos_actor.transport.zmq_sockets import Listener
from tests.features.gateway.shell.port_sharing.sharing import sharing
from tests.patience import PATIENCE_S
from tests.transport.team_peers import bob, connected
from tests.transport.zmq_world import QUICK, ZmqEnd, ZmqWorld

__all__ = ["bob"]

PART = bytes(200_000)
SMALL = replace(QUICK, max_buffered_bytes=5 * len(PART) // 2)
GREETING = b"\xff" + bytes(8) + b"\x7f\x03\x01" + b"CURVE".ljust(52, b"\0")


@given(st.lists(st.tuples(st.sampled_from(["", "ads", "lab"]), st.integers(0, 20))), st.integers(0, 60))
def test_the_rest_fits_and_an_account_within_its_equal_part_stays(drawn: list[tuple[str, int]], most: int) -> None:
    connections = [Buffered(account, number, size * FREE_BYTES) for number, (account, size) in enumerate(drawn)]
    closed = to_close(connections, most * FREE_BYTES)

    counted = [one for one in connections if one.size_bytes > FREE_BYTES]
    assert sum(one.size_bytes for one in counted if one not in closed) <= most * FREE_BYTES
    for account in {one.account for one in closed}:
        own, lost = ([one for one in some if one.account == account] for some in (counted, closed))
        assert lost == own[: len(lost)] and 3 * sum(one.size_bytes for one in own) > most * FREE_BYTES


def test_growth_counts_from_the_lowest_size() -> None:
    growth, sizes = Growth(), (4, 4.9, 5, 2, 2.5, 3)

    assert [growth.has_grown(int(size * GROWTH_BYTES)) for size in sizes] == [True, False, True, False, False, True]
    assert resident_bytes() == pytest.approx(psutil.Process().memory_info().rss, rel=0.1)


@pytest.fixture(params=["direct", "relayed"])
def master(request: pytest.FixtureRequest, world: ZmqWorld, keys: Keys, monkeypatch: pytest.MonkeyPatch) -> ZmqEnd:
    """A listener whose process seems to grow all the time."""
    monkeypatch.setattr(buffer_guard, "resident_bytes", itertools.count(0, GROWTH_BYTES).__next__)
    monkeypatch.setattr(buffer_guard, "CHECK_S", 0.005)
    if request.param == "direct":
        return world.listening(keys, settings=SMALL)
    request.addfinalizer((stack := ExitStack()).close)
    port = stack.enter_context(sharing())
    port.master.close()  # the transport takes its place
    listen, behind = f"tcp://127.0.0.1:{port.port}", f"ipc://@{port.name}"
    return world.end(keys, listen=listen, behind=behind, relayed_bytes=port.received_bytes, settings=SMALL)


@pytest.mark.zmq
def test_unfinished_frames_without_a_key_are_closed_oldest_first_and_once(
    world: ZmqWorld, master: ZmqEnd, monkeypatch: pytest.MonkeyPatch
) -> None:
    hang_up = Listener.hang_up  # takes several looks, as on a busy host
    monkeypatch.setattr(
        Listener, "hang_up", lambda self, descriptor, is_still, _: hang_up(self, descriptor, is_still, 0.05)
    )
    with ExitStack() as stack:
        strangers: list[socket.socket] = []
        for count in range(1, 4):
            strangers.append(
                stack.enter_context(socket.create_connection(("127.0.0.1", int(master.node.split(":")[2]))))
            )
            strangers[-1].sendall(GREETING + b"\x06" + (len(PART) + 1).to_bytes(8) + PART)
            world.run_until(lambda count=count: master.transport._guard.handshakes._number == count)
        world.run_until(lambda: len(master.transport._guard.handshakes) == 2)

        strangers[0].settimeout(PATIENCE_S)
        while strangers[0].recv(1_000):  # the master's greeting, and then the end
            pass
    assert master.transport.counters["buffering_connections_closed"] == 1


@pytest.mark.zmq
def test_a_client_is_cut_off_for_what_it_buffers_and_not_for_what_was_read(
    world: ZmqWorld, master: ZmqEnd, bob: Keys
) -> None:
    client, large = world.end(bob), FromExecutor(FrameworkId("f"), AgentId("a"), ExecutorId("e"), PART)
    for count in range(1, 9):
        client.send(address(master.node, "master"), large)
        world.run_until(lambda count=count: len(master.delivered) == count)
    world.settle()
    connected(world, client, master)
    assert not client.lost

    dialled = next(iter(client.transport._dialled.values())).dialled
    assert dialled is not None
    dialled.socket.send_multipart([PART] * 3, zmq.NOBLOCK)
    world.run_until(lambda: bool(client.lost and master.lost))


@pytest.mark.zmq
@pytest.mark.parametrize(
    ("greeting", "refusals"), [(b"", 0), (GREETING.replace(b"CURVE", b"PLAIN"), 1)], ids=["probe", "no-encryption"]
)
def test_a_peer_that_only_hangs_up_was_not_refused(world: ZmqWorld, keys: Keys, greeting: bytes, refusals: int) -> None:
    master = world.listening(keys)
    handshakes = master.transport._guard.handshakes
    with socket.create_connection(("127.0.0.1", int(master.node.split(":")[2]))) as stranger:
        world.run_until(lambda: len(handshakes) == 1)
        stranger.sendall(greeting)
        stranger.shutdown(socket.SHUT_WR)
        world.run_until(lambda: len(handshakes) == 0)

    assert master.transport.counters["handshakes_refused"] == refusals
