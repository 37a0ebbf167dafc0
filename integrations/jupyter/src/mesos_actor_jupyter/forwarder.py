"""Forwards local TCP ports to the ports of a kernel on an agent.

Jupyter's clients keep a kernel's address across a restart, but a restarted kernel is a new task, with other ports and
perhaps on another host. So the clients get local ports that stay the same.
"""

import asyncio
import contextlib
import socket
import threading
from collections.abc import Mapping
from functools import partial

CHUNK_BYTES = 256 * 1024
CONNECT_TIMEOUT_S = 10


class Forwarder:
    """Listens on `local_ip` until `close`. `ports` maps each local port to a port of `remote_ip`. Raises OSError.

    It has a thread of its own, because the loop of a blocking KernelManager runs only during the manager's calls.
    """

    def __init__(self, local_ip: str, remote_ip: str, ports: Mapping[int, int]) -> None:
        self._remote_ip = remote_ip
        with contextlib.ExitStack() as opened:
            listeners = {
                there: opened.enter_context(socket.create_server((local_ip, here))) for here, there in ports.items()
            }
            opened.pop_all()
        self._loop = asyncio.new_event_loop()
        self._closing = asyncio.Event()
        self._thread = threading.Thread(target=self._run, args=(listeners,), name="kernel forwarder", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End all connections, and free the local ports."""
        self._loop.call_soon_threadsafe(self._closing.set)
        self._thread.join()

    def _run(self, listeners: Mapping[int, socket.socket]) -> None:
        with asyncio.Runner(loop_factory=lambda: self._loop) as runner:  # cancels the connections' tasks at its end
            runner.run(self._serve(listeners))

    async def _serve(self, listeners: Mapping[int, socket.socket]) -> None:
        servers = [
            await asyncio.start_server(partial(self._forward, port), sock=one) for port, one in listeners.items()
        ]
        await self._closing.wait()
        for server in servers:
            server.close()

    async def _forward(self, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Closing is the only report that is needed: ZeroMQ connects again, as it does while a local kernel starts.
        with contextlib.closing(writer), contextlib.suppress(OSError):
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                kernel_reader, kernel_writer = await asyncio.open_connection(self._remote_ip, port)
            await asyncio.gather(_copy(reader, kernel_writer), _copy(kernel_reader, writer))


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    # asyncio sets this only on sockets that name their protocol. Without it, each small reply waits 40 ms.
    writer.get_extra_info("socket").setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.closing(writer):
        while data := await reader.read(CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
