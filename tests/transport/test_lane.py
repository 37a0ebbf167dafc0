"""The lane's sockets admit only their client, and listen where they are told to."""

import asyncio
import random
import socket
from contextlib import closing
from functools import partial

import pytest
import zmq

from mesos_actor.transport import lane
from mesos_actor.transport.lane import MAX_CONNECTIONS, PART_BYTES, LaneDialer, LaneListener, ReadableLaneListener

pytestmark = pytest.mark.zmq
LIMIT_S = 120


def test_only_the_client_is_admitted() -> None:
    async def main() -> None:
        frames: asyncio.Queue[bytes] = asyncio.Queue()
        with (
            closing(LaneDialer(1_000)) as client,
            closing(LaneListener("127.0.0.2", [0], client.key, 1_000, frames.put_nowait)) as worker,
            zmq.Context() as context,
            context.socket(zmq.DEALER) as stranger,
            stranger.get_monitor_socket(zmq.EVENT_HANDSHAKE_FAILED_AUTH) as refusals,
        ):
            stranger.linger, stranger.curve_serverkey = 0, worker.key.encode()
            stranger.curve_publickey, stranger.curve_secretkey = zmq.curve_keypair()
            stranger.connect(worker.endpoint)
            assert await asyncio.to_thread(refusals.poll, LIMIT_S * 1_000)
            stranger.disable_monitor()

            assert client.dial("w", worker.endpoint, worker.key, frames.put_nowait) == ""
            client.send("w", b"call")
            assert await asyncio.wait_for(frames.get(), LIMIT_S) == b"call"
            worker.send(b"result")
            assert await asyncio.wait_for(frames.get(), LIMIT_S) == b"result"

    asyncio.run(main())


def test_a_reader_can_only_read_and_never_gets_the_clients_frames() -> None:
    async def main() -> None:
        at_worker, at_client, at_reader = (asyncio.Queue[bytes]() for _ in range(3))
        with (
            closing(LaneDialer(1_000)) as client,
            closing(LaneDialer(1_000)) as reader,
            closing(
                ReadableLaneListener("127.0.0.1", [0], client.key, 1_000, at_worker.put_nowait, bytes.upper)
            ) as worker,
        ):
            client.dial("w", worker.endpoint, worker.key, at_client.put_nowait)
            client.send("w", b"call")
            assert await at_worker.get() == b"call"

            reader.dial("w", worker.endpoint, worker.key, at_reader.put_nowait, worker.reader_secret)
            reader.send("w", b"part")
            assert await at_reader.get() == b"PART"
            worker.send(b"result")
            assert await at_client.get() == b"result"
            assert at_worker.empty()

    asyncio.run(asyncio.wait_for(main(), LIMIT_S))


def test_connections_without_a_key_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        frames: asyncio.Queue[bytes] = asyncio.Queue()
        with (
            closing(LaneDialer(1_000)) as client,
            closing(LaneListener("127.0.0.1", [0], client.key, 1_000, frames.put_nowait)) as worker,
        ):
            client.dial("w", worker.endpoint, worker.key, frames.put_nowait)
            client.send("w", b"call")
            await frames.get()
            port, strangers = int(worker.endpoint.rpartition(":")[2]), []
            for _ in range(MAX_CONNECTIONS + 5):
                strangers.append(await asyncio.open_connection("127.0.0.1", port))
                await strangers[-1][0].read(1)  # the greeting shows that the connection was accepted
            for reader, _ in strangers[:5]:
                await reader.read()

            worker.send(b"on the first connection")
            assert await frames.get() == b"on the first connection"
            client.dial("w", worker.endpoint, worker.key, frames.put_nowait)
            client.send("w", b"on a new one")
            assert await frames.get() == b"on a new one"
            for _, writer in strangers:
                writer.close()
                await writer.wait_closed()

    monkeypatch.setattr(lane, "HANDSHAKE_LIMIT_MS", 0)
    asyncio.run(asyncio.wait_for(main(), LIMIT_S))


def test_a_peer_without_a_key_cannot_begin_a_long_frame(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        with closing(LaneListener("127.0.0.1", [0], LaneDialer(1).key, 8 << 20, print)) as worker:
            reader, writer = await asyncio.open_connection("127.0.0.1", int(worker.endpoint.rpartition(":")[2]))
            greeting = b"\xff" + bytes(8) + b"\x7f\3\1" + b"CURVE".ljust(52, b"\0")  # ZeroMQ's RFC 23
            writer.write(greeting + b"\6" + (2 * PART_BYTES).to_bytes(8))
            await reader.read()  # until the worker closes the connection
            writer.close()
            await writer.wait_closed()

    monkeypatch.setattr(lane, "HANDSHAKE_LIMIT_MS", 0)
    asyncio.run(asyncio.wait_for(main(), LIMIT_S))


def test_frames_within_the_limit_arrive_whole_in_both_directions() -> None:
    async def main() -> None:
        frames: asyncio.Queue[bytes] = asyncio.Queue()
        longest = random.Random(1).randbytes(3 * PART_BYTES)
        with (
            closing(LaneDialer(len(longest))) as client,
            closing(LaneListener("127.0.0.1", [0], client.key, len(longest), frames.put_nowait)) as worker,
        ):
            client.dial("w", worker.endpoint, worker.key, frames.put_nowait)
            for send in (partial(client.send, "w"), worker.send):
                send(longest + b"too long")
                for size_bytes in (0, PART_BYTES, PART_BYTES + 1, len(longest)):
                    send(longest[:size_bytes])
                    assert await frames.get() == longest[:size_bytes]

    asyncio.run(asyncio.wait_for(main(), LIMIT_S))


def test_ports_in_use_are_skipped() -> None:
    async def main(port: int) -> None:
        key = LaneDialer(1_000).key
        with pytest.raises(OSError, match=f"{port} are in use"):
            LaneListener("127.0.0.1", [port], key, 1_000, print)
        with closing(LaneListener("127.0.0.1", [port, 0], key, 1_000, print)) as worker:
            assert not worker.endpoint.endswith((f":{port}", ":0"))

    with socket.create_server(("127.0.0.1", 0)) as taken:
        asyncio.run(main(taken.getsockname()[1]))


def test_on_a_teams_network_a_worker_has_the_agents_address_and_port(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        key = LaneDialer(1_000).key
        with pytest.raises(OSError, match=f"only port {port}"):
            LaneListener("192.0.2.1", [1], key, 1_000, print)
        with closing(LaneListener("192.0.2.1", [0], key, 1_000, print)) as worker:
            assert worker.endpoint == f"tcp://192.0.2.1:{port}"

    with socket.create_server(("", 0)) as free:
        port = free.getsockname()[1]
    monkeypatch.setenv("MESOS_ACTOR_EXECUTOR_PORT", str(port))
    asyncio.run(main())


def test_a_shared_listener_answers_more_clients_than_it_admits_unauthenticated_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def main() -> None:
        public, secret = (key.decode() for key in zmq.curve_keypair())
        requests: asyncio.Queue[tuple[bytes, bytes]] = asyncio.Queue()
        replies: asyncio.Queue[tuple[str, bytes]] = asyncio.Queue()
        names = [f"client-{number}" for number in range(lane.MAX_CONNECTIONS + 3)]
        listener = lane.SharedLaneListener("127.0.0.1", [0], public, 1_000, lambda *one: requests.put_nowait(one))
        with closing(LaneDialer(1_000)) as client, closing(listener) as worker:
            received = []
            for name in names:
                on_frame = partial(lambda own, frame: replies.put_nowait((own, frame)), name)
                client.dial(name, worker.endpoint, worker.key, on_frame, secret)
                client.send(name, name.encode())
                received.append(await asyncio.wait_for(requests.get(), LIMIT_S))
            for peer, frame in received:
                worker.reply(peer, frame)

            answered = {await asyncio.wait_for(replies.get(), LIMIT_S) for _ in names}
            assert answered == {(name, name.encode()) for name in names}

    monkeypatch.setattr(lane, "MAX_CONNECTIONS", 32)
    asyncio.run(main())
